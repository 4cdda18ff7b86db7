import { describeActionError } from '../../domain/practiceText';
import { describeRestriction, type Restrictions } from '../../domain/practiceRestrictions';
import { currentI18n } from '../../i18n/useI18n';
import { CommandRefused } from '../platform';
import { RestrictedError } from './controller';
import { PracticeError } from './requests';

/** Returns a command error that the UI shows verbatim. `message` must be translated. */
export function refusal(message: string): CommandRefused {
  return new CommandRefused({ error: { code: 'wrong_state', message, details: { why: 'simulated' } }, machine: null, request_id: '' });
}

/** Converts what a command handler threw to a command error. Rethrows anything that is not a refusal. */
export function toRefusal(thrown: unknown, restrictions: Restrictions): CommandRefused {
  return thrown instanceof CommandRefused ? thrown : refusal(explainRefusal(thrown, restrictions));
}

/** Says why the controller refused a request, in the UI's language. Rethrows anything that is not a refusal. */
export function explainRefusal(thrown: unknown, restrictions: Restrictions): string {
  const i18n = currentI18n();
  if (thrown instanceof RestrictedError) return describeRestriction(restrictions, thrown.kind, i18n) ?? thrown.message;
  if (!(thrown instanceof PracticeError)) throw thrown;
  const { error } = thrown;
  if (error.code === 'refused') return describeActionError(error.error, i18n);
  return i18n.t('practice.error.other', { message: 'message' in error ? error.message : error.code });
}
