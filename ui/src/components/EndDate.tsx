// The date on which a user's access ends, as a form field and as text.

import { useI18n } from '../i18n/useI18n';
import { Field } from '../primitives/Field';
import { Status } from '../primitives/Page';
import { useNow } from '../primitives/useNow';

/** `day` is the value of a date input, and empty for no end. */
export function EndDateField({ day, onDay, isInvalid }: { day: string; onDay: (day: string) => void; isInvalid: boolean }) {
  const i18n = useI18n();
  return (
    <Field
      type="date"
      label={i18n.t('users.end')}
      hint={i18n.t('users.end.hint')}
      problem={isInvalid ? i18n.t('users.end.past') : undefined}
      value={day}
      onValue={onDay}
    />
  );
}

export function EndDate({ end }: { end: string | undefined }) {
  const i18n = useI18n();
  const now = useNow(60_000);
  if (end === undefined) return i18n.t('users.end.none');
  const date = new Date(end).toLocaleDateString(i18n.locale, { dateStyle: 'medium' });
  return Date.parse(end) > now ? date : <Status tone="warn">{i18n.t('users.end.ended', { date })}</Status>;
}
