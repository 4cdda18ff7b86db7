import { findLockedPeriod, toLocalMinute } from '../../domain/backupLocks';
import { formatError } from '../../domain/errors';
import { formatDateTime } from '../../domain/format';
import { useI18n } from '../../i18n/useI18n';
import { Checkbox, Field } from '../../primitives/Field';
import { useQuery } from '../../session/useQuery';

interface AsOfFieldProps {
  hostId: string;
  targetId: string;
  /** The value of a `datetime-local` input, or undefined for the target's present state. */
  minute: string | undefined;
  onMinute: (minute: string | undefined) => void;
}

/** Chooses an earlier state of an S3 target. Renders nothing if the target has none, which is what most have. */
export function AsOfField({ hostId, targetId, minute, onMinute }: AsOfFieldProps) {
  const i18n = useI18n();
  const { data, error } = useQuery('list_lock_points', { host: hostId, id: targetId });
  const period = data && findLockedPeriod(data.points);
  if (error) return <p>{i18n.join(i18n.t('backup_lock.as_of.failed'), formatError(error, i18n))}</p>;
  if (!data) return <p>{i18n.t('backup_lock.as_of.reading')}</p>;
  if (!period) return null;

  const format = (time: string) => formatDateTime(new Date(time), i18n.locale);
  return (
    <>
      <Checkbox
        label={i18n.t('backup_lock.as_of.enabled')}
        checked={minute !== undefined}
        onCheck={(isChecked) => onMinute(isChecked ? toLocalMinute(period.last) : undefined)}
      />
      {minute !== undefined && (
        <Field
          type="datetime-local"
          label={i18n.t('backup_lock.as_of')}
          hint={i18n.t('backup_lock.as_of.hint', { first: format(period.first), last: format(period.last) })}
          problem={minute === '' ? i18n.t('backup_lock.as_of.missing') : undefined}
          value={minute}
          onValue={onMinute}
        />
      )}
    </>
  );
}
