// The fields that say what a rehearsal is made of: which instances, and their data from when.

import type { RestorePoint } from '../../api/generated/contract';
import { setIncluded } from '../../domain/backups';
import { formatNameList } from '../../domain/displayNames';
import { formatDateTime } from '../../domain/format';
import { findInstance, type Pool } from '../../domain/pool';
import { listOriginals, listRestoreTimes, rehearseDisabledReason } from '../../domain/rehearsal';
import { useI18n } from '../../i18n/useI18n';
import { Checkbox, Select } from '../../primitives/Field';
import { Section } from '../../primitives/Panel';
import styles from './Rehearsals.module.css';

export interface RehearsalSource {
  readonly instances: readonly string[];
  /** Null for the present state. */
  readonly asOf: string | null;
}

interface SourceFieldProps {
  pool: Pool;
  points: readonly RestorePoint[];
  source: RehearsalSource;
  onChange: (source: RehearsalSource) => void;
}

/** Lists the instances to tick, beginning with those that the dialog was `openedFor`. */
export function OriginalsField({ pool, points, source, onChange, openedFor }: SourceFieldProps & { openedFor: readonly string[] }) {
  const i18n = useI18n();
  const { instances, asOf } = source;

  const isOffered = (id: string) => {
    const instance = findInstance(pool, id)?.instance;
    return instance ? !instance.rehearsal : asOf !== null;
  };
  const { compare } = new Intl.Collator(i18n.locale, { numeric: true });
  const originals = [...listOriginals(pool, points)]
    .filter(([id]) => openedFor.includes(id) || instances.includes(id) || isOffered(id))
    .map(([id, name]) => ({ id, name, rank: openedFor.includes(id) ? 0 : 1 }))
    .sort((a, b) => a.rank - b.rank || compare(a.name, b.name));

  return (
    <Section title={i18n.t('host.instances')}>
      <div className={styles.originals}>
        {originals.map(({ id, name }) => {
          const reason = rehearseDisabledReason(pool, id, asOf === null ? 'now' : 'restore_point');
          const isTicked = instances.includes(id);
          return (
            <Checkbox
              key={id}
              label={pool.places.has(id) ? name : i18n.t('rehearsal.deleted', { name })}
              hint={reason && i18n.format(reason)}
              checked={isTicked}
              disabled={reason !== undefined && !isTicked}
              onCheck={(isChecked) => onChange({ asOf, instances: setIncluded(instances, id, isChecked) })}
            />
          );
        })}
      </div>
    </Section>
  );
}

/** Chooses the present state, or the time of a restore point of any ticked instance. */
export function DataFromField({ pool, points, source, onChange, problem }: SourceFieldProps & { problem: string | undefined }) {
  const i18n = useI18n();
  const { instances, asOf } = source;
  const names = listOriginals(pool, points);

  const formatTime = (time: string) => formatDateTime(new Date(time), i18n.locale);
  const options = listRestoreTimes(points, instances).map(([time, ids]) => {
    const owners = ids.flatMap((id) => names.get(id) ?? []);
    return { value: time, label: instances.length > 1 ? `${formatTime(time)} · ${formatNameList(owners, i18n)}` : formatTime(time) };
  });

  // The chosen time outlasts the tick of the instance that it came from.
  if (asOf !== null && !options.some(({ value }) => value === asOf)) options.unshift({ value: asOf, label: formatTime(asOf) });

  return (
    <Select
      label={i18n.t('rehearsal.data')}
      value={asOf ?? ''}
      options={[{ value: '', label: i18n.t('rehearsal.data.now') }, ...options]}
      onValue={(value) => onChange({ instances, asOf: value === '' ? null : value })}
      hint={problem ?? i18n.t(asOf === null ? 'rehearsal.data.now.hint' : 'rehearsal.data.point.hint')}
    />
  );
}
