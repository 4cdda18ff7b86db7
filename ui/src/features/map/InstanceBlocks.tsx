// The instance blocks inside a host's tank, their context menu, and the ghosts that preview incoming instances.

import { memo, useMemo, useState, type KeyboardEvent, type MouseEvent } from 'react';
import { useShallow } from 'zustand/react/shallow';

import type { Instance } from '../../api/generated/contract';
import { INSTANCE_ACTIONS, actionDisabledReason } from '../../domain/actions';
import { openAppDisabledReason } from '../../domain/apps';
import { reservedMib } from '../../domain/elastic';
import { formatPercent } from '../../domain/format';
import { holdsMemory, isTransitional, cpuLoadLevel, displayPhaseOf, phaseOf } from '../../domain/lifecycle';
import { totalDiskMib } from '../../domain/limits';
import { isMigrating } from '../../domain/migration';
import { formatNameWithNote } from '../../domain/displayNames';
import { INSTANCE_ACTION_FEATURES } from '../../domain/platformFeatures';
import { findInstance, largestInstanceCount, listDuplicateNotes } from '../../domain/pool';
import { layoutGhosts, layoutTank, maxBlockWidthFor, type BlockSpec, type PlacedBlock, type MapScale } from '../../domain/mapLayout';
import { SIMULATED_ACTIONS } from '../../domain/practiceRestrictions';
import { sealedReason } from '../../domain/rehearsal';
import { describeRestoreProgress, isRestoreStalled } from '../../domain/restoring';
import { useI18n, type I18n } from '../../i18n/useI18n';
import { Icon } from '../../primitives/Icon';
import { Menu } from '../../primitives/Menu';
import { TruncatedName } from '../../primitives/TruncatedName';
import { tooltipProps } from '../../primitives/Tooltip';
import { useSession } from '../../session';
import { openApp } from '../../session/openPort';
import { useRestrictions } from '../../session/usePractice';
import styles from './InstanceBlocks.module.css';
import { trackInstanceDrag } from './instanceDrag';
import { sortByLabel, buildBlockLabel, type BlockLabel } from './label';
import { useIncomingInstances } from './useIncomingInstances';
import { useStackPreview } from './useStackPreview';
import { usePlannedChanges } from './usePlannedChanges';

interface InstanceBlocksProps {
  instances: readonly Instance[];
  hostId: string;
  hostName: string;
  allocatableMib: number;
  /** Height of the tank, in CSS pixels. */
  height: number;
  scale: MapScale;
}

/** Gap between the tank's border and its blocks, for each scale. */
const INSET_PX = { hero: 12, roomy: 7, cosy: 7, snug: 5, dense: 4 } as const;

/** Lays out a host's instances as blocks sized by their reserved memory. */
export const InstanceBlocks = memo(function InstanceBlocks(props: InstanceBlocksProps) {
  const { instances, hostId, hostName, allocatableMib, height, scale } = props;
  const session = useSession();
  const i18n = useI18n();
  const duplicateNotes = session.pool(useShallow((state) => listDuplicateNotes(state.pool)));
  const labelled = useMemo(
    () =>
      sortByLabel(
        instances.map((instance) => ({ instance, label: buildBlockLabel(instance, duplicateNotes, i18n) })),
        i18n.locale,
      ),
    [instances, duplicateNotes, i18n],
  );
  const inset = INSET_PX[scale.name];
  const area = useMemo(
    // Exclude the insets, the tank's border and the margin reserved for tick marks.
    () => ({ width: scale.tankWidth - 2 * inset - 3 - scale.tickGutter, height: height - 2 * inset }),
    [scale, inset, height],
  );
  const maxInstancesPerHost = session.pool((state) => largestInstanceCount(state.pool));
  const maxBlockWidth = useMemo(
    () => maxBlockWidthFor(maxInstancesPerHost, { ...area, height: scale.heightMax - 2 * inset }, scale.block),
    [maxInstancesPerHost, area, scale, inset],
  );
  const { arriving: plannedArrivals, departing, stranded, isSimulated } = usePlannedChanges(hostId);
  const { members: stackMembers } = useStackPreview(hostId);
  const incoming = useIncomingInstances(hostId);
  const arriving = useMemo(() => {
    const migrating = incoming
      .filter(({ id }) => !plannedArrivals.some((planned) => planned.id === id))
      .map((instance) => ({ id: instance.id, name: instance.spec.name, memoryMib: reservedMib(instance), holdsMemory: holdsMemory(phaseOf(instance)) }));
    // During a simulation, ghosts are buttons that can be dragged again, so only the simulated ones are drawn.
    const arrivals = isSimulated
      ? plannedArrivals
      : [...migrating, ...plannedArrivals, ...stackMembers.map(({ name, memory_mib: memoryMib }) => ({ id: name, name, memoryMib, holdsMemory: true }))];
    const labelledArrivals = arrivals.map((item) => {
      const found = findInstance(session.pool.getState().pool, item.id);
      return { ...item, label: found ? buildBlockLabel(found.instance, duplicateNotes, i18n) : { beginning: item.name, ending: '', isNamesake: false } };
    });
    return sortByLabel(labelledArrivals, i18n.locale).map((item, index) => ({ ...item, rank: labelled.length + index }));
  }, [incoming, plannedArrivals, stackMembers, isSimulated, session, duplicateNotes, i18n, labelled.length]);
  const [blockLayout, ghosts] = useMemo(() => {
    const items = labelled.map(({ instance }, rank) => ({
      id: instance.id,
      rank,
      memoryMib: reservedMib(instance),
      holdsMemory: holdsMemory(phaseOf(instance)),
    }));
    const layOut = (subset: readonly BlockSpec[]) => layoutTank(subset, area, allocatableMib, scale.block, maxBlockWidth);
    const blocks = layOut(items);
    const ghostsAbove = layoutGhosts(arriving, blocks, area, allocatableMib, scale.block);
    // A simulated migration must stay visible. If its ghost does not fit above the blocks, lay everything out again,
    // with departing blocks at their minimum size.
    const shrinkIfDeparting = (item: BlockSpec) => (departing.has(item.id) ? { ...item, memoryMib: 0 } : item);
    const combinedLayout = isSimulated && ghostsAbove.length < arriving.length ? layOut([...items.map(shrinkIfDeparting), ...arriving]) : undefined;
    const isArriving = ({ id }: PlacedBlock) => arriving.some((item) => item.id === id);
    return [new Map((combinedLayout ?? blocks).map((block) => [block.id, block])), combinedLayout?.filter(isArriving) ?? ghostsAbove] as const;
  }, [labelled, arriving, departing, isSimulated, area, allocatableMib, scale, maxBlockWidth]);

  const [menu, setMenu] = useState<ContextMenuState | undefined>(undefined);

  return (
    <div className={styles.blocks} data-scale={scale.name} style={{ inset }}>
      {labelled.map(({ instance, label }) => {
        const rect = blockLayout.get(instance.id);
        return (
          rect && (
            <InstanceBlock
              key={instance.id}
              {...label}
              instance={instance}
              hostId={hostId}
              hostName={hostName}
              left={rect.left}
              bottom={rect.bottom}
              width={rect.width}
              height={rect.height}
              departing={departing.has(instance.id)}
              stranded={stranded.has(instance.id)}
              i18n={i18n}
              onMenu={setMenu}
            />
          )
        );
      })}
      {ghosts.map((rect) => {
        const item = arriving.find(({ id }) => id === rect.id);
        return (
          item && <GhostBlock key={rect.id} rect={rect} name={item.name} label={item.label} hostId={hostId} hostName={hostName} isSimulated={isSimulated} />
        );
      })}
      {menu && <InstanceContextMenu hostId={hostId} instance={menu.instance} at={menu.at} onClose={() => setMenu(undefined)} />}
    </div>
  );
});

interface GhostBlockProps {
  rect: PlacedBlock;
  name: string;
  label: BlockLabel;
  hostId: string;
  hostName: string;
  isSimulated: boolean;
}

/** Outline of an instance at its planned or simulated destination. */
function GhostBlock({ rect: { id, left, bottom, width, height }, name, label, hostId, hostName, isSimulated }: GhostBlockProps) {
  const session = useSession();
  const i18n = useI18n();
  const style = { left, bottom, width, height };
  const text = width >= LABEL_MIN_SIZE_PX.width && height >= LABEL_MIN_SIZE_PX.height && <BlockLabelText {...label} height={height} />;
  // Otherwise decorative: the plan panel or the instance's own block already names the migration.
  if (!isSimulated) {
    return (
      <span className={styles.ghost} style={style} data-namesake={label.isNamesake} aria-hidden="true">
        {text}
      </span>
    );
  }
  return (
    <button
      type="button"
      className={styles.ghost}
      style={style}
      tabIndex={-1}
      data-simulated="true"
      data-namesake={label.isNamesake}
      aria-label={i18n.t('simulation.ghost', { name, host: hostName })}
      {...tooltipProps()}
      onClick={() => session.view.getState().navigate({ page: 'instance', id })}
      onPointerDown={(event) => {
        const found = findInstance(session.pool.getState().pool, id);
        if (found) trackInstanceDrag(session, hostId, found.instance, event);
      }}
    >
      {text}
    </button>
  );
}

interface ContextMenuState {
  readonly instance: Instance;
  readonly at: { readonly x: number; readonly y: number };
}

interface InstanceBlockProps extends Omit<PlacedBlock, 'id'>, BlockLabel {
  instance: Instance;
  hostId: string;
  hostName: string;
  /** Whether the previewed plan migrates the instance away from this host. */
  departing: boolean;
  /** Whether the previewed plan finds no host for the instance. */
  stranded: boolean;
  /** Passed as a prop so that thousands of blocks do not each subscribe to language changes. */
  i18n: I18n;
  onMenu: (menu: ContextMenuState) => void;
}

/** Smallest block that shows a label. */
const LABEL_MIN_SIZE_PX = { width: 34, height: 12 } as const;
/** Narrower blocks reduce their padding so that more of the label fits. */
const PADDING_MIN_WIDTH_PX = 60;
const LOAD_INDICATOR_MIN_WIDTH_PX = 92;
const SECOND_LINE_MIN_SIZE_PX = { width: 84, height: 44 } as const;

const InstanceBlock = memo(function InstanceBlock(props: InstanceBlockProps) {
  const session = useSession();
  const { instance, beginning, ending, isNamesake, hostId, hostName, left, bottom, width, height, departing, stranded, i18n, onMenu } = props;
  const phase = phaseOf(instance);
  const shownPhase = displayPhaseOf(instance);
  const load = shownPhase === 'ready' && instance.usage ? cpuLoadLevel(instance.usage.cpu_percent, instance.spec.vcpus) : undefined;
  const { name, memory_mib: memory } = instance.spec;
  const description = i18n.t('map.block', { name: formatNameWithNote(instance.spec), phase: i18n.t(`phase.${shownPhase}`), memory, host: hostName });
  const [reserved, used] = [reservedMib(instance), instance.usage?.guest_memory_mib];
  const restoring = instance.restoring && i18n.format(describeRestoreProgress(instance.restoring, i18n.locale));
  const restoredPercent = instance.restoring?.percent;
  const ariaLabel = [
    load ? i18n.t('map.block.load', { block: description, load: i18n.t(`load.${load}`) }) : description,
    instance.rehearsal && i18n.t('rehearsal.copy_of', { name: instance.rehearsal.original_name }),
    restoring,
    reserved < memory && i18n.t('elastic.guaranteed', { size: reserved }),
    used !== undefined && i18n.t('elastic.used', { size: used }),
  ]
    .filter(Boolean)
    .join(' · ');
  const fitsLabel = width >= LABEL_MIN_SIZE_PX.width && height >= LABEL_MIN_SIZE_PX.height;
  const fitsSecondLine = width >= SECOND_LINE_MIN_SIZE_PX.width && height >= SECOND_LINE_MIN_SIZE_PX.height;

  const openMenu = (event: MouseEvent<HTMLElement>) => {
    event.preventDefault();
    const box = event.currentTarget.getBoundingClientRect();
    const position = event.clientX > 0 ? { x: event.clientX, y: event.clientY } : { x: box.left, y: box.bottom };
    onMenu({ instance, at: position });
  };
  const onKeyDown = (event: KeyboardEvent) => {
    const host = session.pool.getState().pool.hosts.get(hostId);
    if (event.key !== 'Delete' || !host || actionDisabledReason('delete', instance, host.link)) return;
    event.preventDefault();
    void session.instances.runAction(hostId, instance, 'delete');
  };

  return (
    <button
      type="button"
      className={styles.block}
      style={{ left, bottom, width, height }}
      tabIndex={-1}
      data-map-stop="block"
      data-instance-id={instance.id}
      data-instance-name={name}
      data-phase={shownPhase}
      data-moving={isTransitional(phase) || isMigrating(instance.moving) || restoring !== undefined}
      data-load={load}
      data-narrow={fitsLabel && width < PADDING_MIN_WIDTH_PX}
      data-namesake={isNamesake}
      data-departing={departing || isMigrating(instance.moving)}
      data-stranded={stranded}
      data-rehearsal={instance.rehearsal && true}
      aria-label={ariaLabel}
      {...tooltipProps()}
      onClick={() => session.view.getState().navigate({ page: 'instance', id: instance.id })}
      onContextMenu={openMenu}
      onKeyDown={onKeyDown}
      onPointerDown={(event) => trackInstanceDrag(session, hostId, instance, event)}
    >
      {fitsLabel && (
        <span className={styles.words}>
          <b>
            <BlockLabelText beginning={beginning} ending={ending} isNamesake={isNamesake} height={height} />
          </b>
          {fitsSecondLine && <small>{restoring ?? i18n.t(`phase.${shownPhase}`)}</small>}
        </span>
      )}
      {restoredPercent !== undefined && fitsLabel && !fitsSecondLine && (
        <small className={styles.restored}>{formatPercent(restoredPercent / 100, i18n.locale)}</small>
      )}
      {used !== undefined && fitsLabel && (
        <i className={styles.used} data-borrowing={used > reserved} style={{ scale: `${String(Math.min(1, used / reserved))} 1` }} />
      )}
      {(phase === 'failed' || shownPhase !== phase || stranded || isRestoreStalled(instance)) && <Icon name="warning" size={fitsLabel ? 14 : 10} />}
      {load && !stranded && fitsLabel && width >= LOAD_INDICATOR_MIN_WIDTH_PX && <LoadIndicator load={load} />}
    </button>
  );
});

/** Minimum block height at which a label's suffix can wrap onto a second line. */
const WRAP_MIN_HEIGHT_PX = 25;

/** Label of a block or ghost. Wraps the suffix if the height allows, to avoid truncating a person's name. */
function BlockLabelText({ beginning, ending, isNamesake, height }: BlockLabel & { height: number }) {
  return <TruncatedName parts={[beginning, ending]} wraps={isNamesake && height >= WRAP_MIN_HEIGHT_PX} />;
}

const BARS_BY_LOAD = { calm: 1, busy: 2, hot: 3 } as const;

/** Shows CPU load as one, two or three bars, so that it does not depend on colour. */
function LoadIndicator({ load }: { load: keyof typeof BARS_BY_LOAD }) {
  return (
    <span className={styles.load} aria-hidden="true">
      {[1, 2, 3].map((bar) => (
        <i key={bar} data-on={bar <= BARS_BY_LOAD[load]} />
      ))}
    </span>
  );
}

function InstanceContextMenu(props: { hostId: string; instance: Instance; at: ContextMenuState['at']; onClose: () => void }) {
  const session = useSession();
  const i18n = useI18n();
  const { hostId, instance, at, onClose } = props;
  const restrictionOn = useRestrictions();
  const connection = session.pool((state) => state.pool.hosts.get(hostId)?.link);
  const isSimulating = session.simulation.store((state) => state.on);
  if (!connection) return null;

  const openBlocker = openAppDisabledReason(instance, connection);
  const openItem = { id: 'open', label: i18n.t('apps.open_page'), ...(openBlocker && { note: i18n.format(openBlocker), blocked: true }) };
  const sealed = sealedReason(instance);
  const migrateItem = { id: 'move', label: i18n.t('migration.open'), ...(sealed && { note: i18n.format(sealed), blocked: true }) };
  return (
    <Menu
      label={i18n.t('action.menu')}
      header={formatNameWithNote(instance.spec)}
      position={at}
      onClose={onClose}
      items={[
        ...(instance.app ? [openItem] : []),
        ...(session.supports('consoles') ? [{ id: 'console', label: i18n.t('instance.open_console') }] : []),
        ...(totalDiskMib(instance.spec) > 0 || isSimulating ? [migrateItem] : []),
        ...INSTANCE_ACTIONS.filter((action) => session.supports(INSTANCE_ACTION_FEATURES[action])).map((action) => {
          const blocker = actionDisabledReason(action, instance, connection);
          const disabledReason = restrictionOn(SIMULATED_ACTIONS[action]) ?? (blocker && i18n.format(blocker));
          return {
            id: action,
            label: i18n.t(`action.${action}`),
            note: disabledReason ?? i18n.t(`action.${action}.title`),
            blocked: disabledReason !== undefined,
            separated: action === 'start' || action === 'delete',
          };
        }),
      ]}
      onSelect={(id) => {
        const action = INSTANCE_ACTIONS.find((candidate) => candidate === id);
        if (action) void session.instances.runAction(hostId, instance, action);
        else if (id === 'open') void openApp(session, instance.id);
        else if (id === 'move') session.view.getState().openDialog({ kind: 'migrate', id: instance.id, to: undefined });
        else session.view.getState().openConsole(instance.id);
      }}
    />
  );
}
