import type { ApiError, ErrorCode, RestoreTestStatus } from '../../api/generated/contract';
import { describeError } from '../../domain/errors';
import { formatAge } from '../../domain/format';
import { restoreTestStateOf, type RestoreTestState } from '../../domain/restoreTests';
import { useI18n, type I18n } from '../../i18n/useI18n';
import { Status, type Tone } from '../../primitives/Page';
import styles from './RestoreTests.module.css';

const STATE_TONES: Readonly<Record<RestoreTestState, Tone>> = {
  restore_failed: 'no',
  boot_failed: 'no',
  overdue: 'no',
  postponed: 'warn',
  inconclusive: 'warn',
  unknown: 'plain',
  untested: 'plain',
  running: 'accent',
  passed: 'ok',
};

export function RestoreTestResult({ state }: { state: RestoreTestState }) {
  return <Status tone={STATE_TONES[state]}>{useI18n().t(`restore_tests.state.${state}`)}</Status>;
}

/** The state of an instance's tests, with the age of a pass. */
export function RestoreTestSummary({ tests, now }: { tests: RestoreTestStatus; now: Date }) {
  const i18n = useI18n();
  const state = restoreTestStateOf(tests);
  if (state !== 'passed' || !tests.last) return <RestoreTestResult state={state} />;
  return <Status tone="ok">{i18n.t('restore_tests.passed', { age: formatAge(new Date(tests.last.started_at), now, i18n.locale) })}</Status>;
}

/** The same as a second line in a table cell. */
export function RestoreTestNote({ tests, now }: { tests: RestoreTestStatus; now: Date }) {
  const i18n = useI18n();
  const state = restoreTestStateOf(tests);
  const age = tests.last ? formatAge(new Date(tests.last.started_at), now, i18n.locale) : '';
  return (
    <small className={styles.note} data-tone={STATE_TONES[state]}>
      {i18n.t(`restore_tests.note.${state}`, state === 'passed' ? { age } : {})}
    </small>
  );
}

/** The usual remedies for these codes are about starting an instance. */
const CODES_WITH_INSTANCE_REMEDY: readonly ErrorCode[] = ['guest_panicked', 'insufficient_memory', 'insufficient_disk'];

/** Words why a test failed or was skipped. */
export function describeTestError(error: ApiError, i18n: I18n): string {
  const { cause, remedy, details } = describeError(error, i18n);
  // This code's general message would blame the backup operation. The host's own has the cause.
  if (error.code === 'backup_failed') return i18n.join(remedy, details);
  return CODES_WITH_INSTANCE_REMEDY.includes(error.code) ? cause : i18n.join(cause, remedy, details);
}
