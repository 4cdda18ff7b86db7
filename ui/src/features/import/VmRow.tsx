import { useId } from 'react';

import type { PlacedTask, PlacementPreview, SourceVm } from '../../api/generated/contract';
import { Link } from '../../components/Link';
import { createHostNamer } from '../../domain/displayNames';
import { formatPercent } from '../../domain/format';
import { totalDiskMib } from '../../domain/limits';
import { isImportable, listBlockers, type ImportableVm } from '../../domain/vmImport';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Status } from '../../primitives/Page';
import { Progress } from '../../primitives/Progress';
import { useSession } from '../../session';
import type { LiftedItem } from '../../session/dragStore';
import { useDraggable } from '../../session/useDraggable';
import { CarryOver, Notes } from './CarryOver';
import { Fit } from './Fit';
import styles from './Import.module.css';
import { ImportError } from './ImportError';
import type { VmEntry } from './useSourceVms';

/** ID of the element that tells how to drag a VM. */
export const DRAG_HELP_ID = 'import-drag-help';

interface VmRowProps {
  entry: VmEntry;
  preview: PlacementPreview | undefined;
  isSelected: boolean;
  onSelect: (isSelected: boolean) => void;
}

/** A VM of the source: where it fits and what carries over, what blocks it, or how far its import is. */
export function VmRow({ entry: { vm, phase, task }, preview, isSelected, onSelect }: VmRowProps) {
  const i18n = useI18n();
  const isAvailable = phase === 'available' && isImportable(vm);
  return (
    <li className={styles.vm} aria-label={vm.name}>
      <input
        type="checkbox"
        aria-label={i18n.t('import.select', { name: vm.name })}
        disabled={!isAvailable}
        checked={isAvailable && isSelected}
        onChange={(event) => onSelect(event.target.checked)}
      />
      {isAvailable ? (
        <DraggableVm vm={vm} />
      ) : (
        <div className={styles.card}>
          <VmSummary vm={vm} />
        </div>
      )}
      <div className={styles.state}>
        {isAvailable && (
          <>
            <Fit preview={preview} />
            <CarryOver vm={vm} spec={vm.spec} />
          </>
        )}
        {phase === 'available' && <Notes notes={listBlockers(vm)} />}
        {task && phase === 'running' && <RunningImport placed={task} />}
        {task && phase === 'failed' && <FailedImport placed={task} />}
        {task && phase === 'done' && (
          <Status tone="ok">
            {i18n.t('import.done')} <Link to={{ page: 'instance', id: task.task.target.instance ?? '' }}>{task.task.target.name}</Link>
          </Status>
        )}
      </div>
    </li>
  );
}

function VmSummary({ vm: { name, spec }, sizeId }: { vm: SourceVm; sizeId?: string }) {
  const i18n = useI18n();
  return (
    <>
      <b>{name}</b>
      {spec && <small id={sizeId}>{i18n.t('templates.spec_disk', { vcpus: spec.vcpus, memory: spec.memory_mib, disk: totalDiskMib(spec) })}</small>}
    </>
  );
}

function DraggableVm({ vm }: { vm: ImportableVm }) {
  const session = useSession();
  const sizeId = useId();
  const matchesDrag = (lifted: LiftedItem) => lifted.kind === 'instance' && lifted.importedVm === vm.id;
  const isDragged = session.drag(({ lifted }) => lifted !== undefined && matchesDrag(lifted));
  const review = () => session.view.getState().openDialog({ kind: 'import_review', vms: [vm.id], host: null });
  const handlers = useDraggable(matchesDrag, (by) => session.dragController.liftVm(vm, by), review);
  return (
    <button
      type="button"
      className={styles.card}
      aria-label={vm.name}
      aria-describedby={`${sizeId} ${DRAG_HELP_ID}`}
      aria-pressed={isDragged}
      {...handlers}
      onClick={(event) => {
        // `detail` is 0 for a click that comes from a screen reader or voice control instead of a pointer.
        if (event.detail === 0 && !session.drag.getState().lifted) review();
      }}
    >
      <VmSummary vm={vm} sizeId={sizeId} />
    </button>
  );
}

function RunningImport({ placed }: { placed: PlacedTask }) {
  const session = useSession();
  const i18n = useI18n();
  const host = session.pool(({ pool }) => pool.hosts.get(placed.machine));
  const hostName = host ? createHostNamer(i18n).within(host) : '';
  const { percent, steps, can_cancel: canCancel } = placed.task;
  if (host?.link.state !== 'connected') return <Status tone="warn">{i18n.t('task.stale', { host: hostName })}</Status>;
  const step = steps.find(({ state }) => state === 'running');
  const parts = [
    i18n.t('import.running', { host: hostName }),
    step && i18n.t(`task.step.${step.kind}`),
    percent !== null && formatPercent(percent / 100, i18n.locale),
  ];
  return (
    <Progress text={parts.filter(Boolean).join(' · ')} percent={percent}>
      <Button small disabledReason={canCancel ? undefined : i18n.t('task.cancel.blocked')} onClick={() => void session.tasks.control(placed, 'cancel')}>
        {i18n.t('import.cancel')}
      </Button>
    </Progress>
  );
}

function FailedImport({ placed }: { placed: PlacedTask }) {
  const session = useSession();
  const i18n = useI18n();
  const { error } = placed.task;
  return (
    <>
      {error ? <ImportError error={error} /> : <Status tone="no">{i18n.t('task.interrupted')}</Status>}
      <div className={styles.buttons}>
        <Button small onClick={() => void session.imports.retry(placed)}>
          {i18n.t('import.resume')}
        </Button>
        <Button small onClick={() => void session.tasks.control(placed, 'dismiss')}>
          {i18n.t('task.dismiss')}
        </Button>
      </div>
    </>
  );
}
