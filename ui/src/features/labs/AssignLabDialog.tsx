import { useState } from 'react';

import type { ClassLab, Lab, LabCapacity } from '../../api/generated/contract';
import { formatNameList } from '../../domain/displayNames';
import { formatError } from '../../domain/errors';
import { localize } from '../../domain/labs';
import { useI18n } from '../../i18n/useI18n';
import { Select } from '../../primitives/Field';
import { Status } from '../../primitives/Page';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useQuery } from '../../session/useQuery';
import { describeSize } from './labSize';
import styles from './Labs.module.css';
import { RequestDialog } from './RequestDialog';

/** PCs may be switched on while the form is open. */
const REFRESH_INTERVAL_MS = 5_000;
const EXTRAS_MAX = 10;
const EXTRAS = Array.from({ length: EXTRAS_MAX + 1 }, (_, count) => ({ value: String(count), label: String(count) }));

interface AssignLabDialogProps {
  host: string;
  lab: Lab;
  classLab: ClassLab;
  onDone: () => void;
  onClose: () => void;
}

/** Gives a class a lab, once the hosts are known to have room for it. */
export function AssignLabDialog({ host, lab, classLab, ...dialog }: AssignLabDialogProps) {
  const { platform } = useSession();
  const i18n = useI18n();
  const [instances, setInstances] = useState(classLab.assignment?.extra_instances ?? 1);
  const [networks, setNetworks] = useState(classLab.assignment?.extra_networks ?? 1);

  const args = { host, name: lab.name, request: { class: classLab.class, extra_instances: instances, extra_networks: networks } };
  const { data: capacity, error } = useQuery('get_lab_capacity', args, REFRESH_INTERVAL_MS);
  const pendingReason = error ? formatError(error, i18n) : i18n.t('labs.capacity.checking');
  const refusalReason = capacity?.refusal ? i18n.t('labs.capacity.refused') : undefined;

  return (
    <RequestDialog
      title={localize(lab.title, i18n.locale)}
      subtitle={i18n.t('labs.assign.line')}
      submitLabel={i18n.t(classLab.assignment?.lab === lab.name ? 'labs.limits' : 'labs.assign')}
      disabledReason={capacity ? refusalReason : pendingReason}
      request={() => platform.call('assign_lab', args)}
      {...dialog}
    >
      <p>{describeSize(lab, i18n)}</p>
      <div className={styles.pair}>
        <Select label={i18n.t('labs.extra_instances')} value={String(instances)} options={EXTRAS} onValue={(value) => setInstances(Number(value))} />
        <Select label={i18n.t('labs.extra_networks')} value={String(networks)} options={EXTRAS} onValue={(value) => setNetworks(Number(value))} />
      </div>
      <div className={styles.verdict} aria-live="polite">
        {capacity ? <Verdict capacity={capacity} /> : error ? <Notice tone="no">{pendingReason}</Notice> : <p>{pendingReason}</p>}
      </div>
    </RequestDialog>
  );
}

function Verdict({ capacity }: { capacity: LabCapacity }) {
  const i18n = useI18n();
  const { copies_needed: needed, copies_that_fit: fitting, refusal, unfit_hosts: unfit, replaced_instances: replaced } = capacity;
  const [firstSkipped] = capacity.skipped_students;
  const skippedNames = capacity.skipped_students.map((student) => student.user_name);
  const room =
    needed === 0
      ? i18n.t('labs.capacity.none_needed')
      : i18n.t('labs.capacity.fits', { count: needed, hostCount: i18n.t('labs.hosts', { count: capacity.hosts }) });

  return (
    <>
      {refusal ? (
        <Notice tone="no">{i18n.join(i18n.t('labs.capacity.short', { fitting, needed }), formatError(refusal, i18n))}</Notice>
      ) : (
        <Status tone="ok">{room}</Status>
      )}
      {!refusal && !capacity.has_room_for_extras && <Notice tone="warn">{i18n.t('labs.capacity.extras')}</Notice>}
      {firstSkipped && (
        <Notice tone="warn">
          {i18n.join(i18n.t('labs.capacity.skipped', { names: formatNameList(skippedNames, i18n) }), formatError(firstSkipped.cause, i18n))}
        </Notice>
      )}
      {unfit.length > 0 && <Notice tone="warn">{i18n.t('labs.capacity.unfit', { hosts: formatNameList(unfit, i18n) })}</Notice>}
      {replaced > 0 && <Notice tone="warn">{i18n.t('labs.capacity.replaces', { count: replaced })}</Notice>}
    </>
  );
}
