import type { LabCheck, LabCheckResult, StudentLab } from '../../../api/generated/contract';
import { CheckMark } from '../../../components/CheckMark';
import { formatTimestamp } from '../../../domain/format';
import { countPassed, localize } from '../../../domain/labs';
import { useI18n } from '../../../i18n/useI18n';
import { Button } from '../../../primitives/Button';
import { useNow } from '../../../primitives/useNow';
import { InlineText } from './Instructions';
import styles from './Lab.module.css';

/** The lab's checks with their latest results, and the button that runs them. */
export function Checks({ copy: { lab, result, activity }, blocker, onCheck }: { copy: StudentLab; blocker: string | undefined; onCheck: () => void }) {
  const i18n = useI18n();
  const now = useNow(60_000);
  const isChecking = activity === 'checking';
  // After a reset, the result has no checks.
  const shown = isChecking || result?.checks.length === 0 ? null : result;

  const passed = countPassed(shown, lab);
  const total = lab.checks.length;
  const describe = () => {
    if (isChecking) return i18n.t('lab.checking');
    if (!shown) return i18n.t('lab.unchecked');
    if (passed === total) return i18n.t('lab.completed');
    return i18n.t('lab.passed_at', { passed, total, at: formatTimestamp(new Date(shown.checked_at), new Date(now), i18n.locale) });
  };

  return (
    <section className={styles.checks} aria-label={i18n.t('lab.checks')}>
      <div>
        <Button kind="primary" icon="check" disabledReason={blocker} onClick={onCheck}>
          {i18n.t('lab.check')}
        </Button>
        <p role="status">{describe()}</p>
      </div>
      <ul>
        {lab.checks.map((check) => (
          <Check key={check.name} check={check} result={shown?.checks.find(({ name }) => name === check.name)} />
        ))}
      </ul>
    </section>
  );
}

function Check({ check, result }: { check: LabCheck; result: LabCheckResult | undefined }) {
  const i18n = useI18n();
  const hint = localize(check.hint, i18n.locale);
  const hasAdvice = (result?.outcome === 'failed' || result?.outcome === 'timed_out') && (hint !== '' || result.output !== '');

  return (
    <li>
      <CheckMark outcome={result?.outcome} />
      <div>
        <span dir="auto">{localize(check.title, i18n.locale)}</span>
        {(result?.outcome === 'timed_out' || result?.outcome === 'not_running' || result?.outcome === 'not_responding') && (
          <p>{i18n.t(`lab.outcome.${result.outcome}.why`, { name: result.node })}</p>
        )}
        {hasAdvice && (
          <details>
            <summary>{i18n.t('lab.hint')}</summary>
            <p dir="auto">
              <InlineText text={hint} />
            </p>
            {result.output !== '' && <pre>{result.output}</pre>}
          </details>
        )}
      </div>
    </li>
  );
}
