import { formatDateTime } from '../../domain/format';
import { useI18n } from '../../i18n/useI18n';
import { Select } from '../../primitives/Field';
import { useNow } from '../../primitives/useNow';

interface LifetimeFieldProps {
  /** In seconds. */
  choices: readonly number[];
  seconds: number;
  /** The present end of a running rehearsal, which no choice brings forward. */
  endMs?: number | undefined;
  onSeconds: (seconds: number) => void;
}

/** Chooses how long a rehearsal lasts from now, and says when that ends. */
export function LifetimeField({ choices, seconds, endMs = 0, onSeconds }: LifetimeFieldProps) {
  const i18n = useI18n();
  const now = useNow(60_000);

  const labelOf = (hours: number) => (hours < 24 ? i18n.t('rehearsal.hours', { count: hours }) : i18n.t('rehearsal.days', { count: hours / 24 }));
  return (
    <Select
      label={i18n.t('rehearsal.lifetime')}
      value={String(seconds)}
      options={choices.map((choice) => ({ value: String(choice), label: labelOf(choice / 3600) }))}
      onValue={(value) => onSeconds(Number(value))}
      hint={i18n.t('rehearsal.lifetime.hint', { time: formatDateTime(new Date(Math.max(endMs, now + seconds * 1000)), i18n.locale) })}
    />
  );
}
