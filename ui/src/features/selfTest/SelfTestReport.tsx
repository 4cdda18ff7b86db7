import type { CheckOutcome, SelfTest, SelfTestCheck } from '../../api/generated/contract';
import { formatDuration } from '../../domain/format';
import { listCheckRows, listFindings } from '../../domain/selfTest';
import { useI18n } from '../../i18n/useI18n';
import { Item, Items, Status, type Tone } from '../../primitives/Page';
import styles from './SelfTestReport.module.css';

const TONES: Readonly<Record<CheckOutcome, Tone>> = { running: 'accent', passed: 'ok', warning: 'warn', failed: 'no', skipped: 'plain', unknown: 'plain' };
/** A shorter time says nothing about the host. */
const SHOWN_DURATION_MS = 100;

/** The problems that a self-test has found, with their remedies, and the matrix of all checks. */
export function SelfTestReport({ test }: { test: SelfTest }) {
  const i18n = useI18n();
  const findings = listFindings(test);
  const label = ({ kind, subject }: Pick<SelfTestCheck, 'kind' | 'subject'>) => i18n.t(`self_test.check.${kind}`, { subject: subject ?? '' });
  const hostName = (id: string) => test.hosts.find((host) => host.id === id)?.name ?? '';
  const skipReasons = [...new Set(test.checks.flatMap(({ skip_reason: reason }) => reason ?? []))];
  return (
    <>
      {findings.length > 0 && (
        <div className={styles.findings}>
          <Items>
            {findings.map(({ kind, hasFailed, checks }) => (
              <Item key={kind} icon={hasFailed ? 'error' : 'warning'} tone={hasFailed ? 'no' : 'warn'} title={i18n.t(`self_test.remedy.${kind}`)}>
                {checks.map((check) => (
                  <p key={`${check.host} ${check.subject}`}>
                    {hostName(check.host)} · {label(check)} · <span lang="en">{check.problem}</span>
                  </p>
                ))}
              </Item>
            ))}
          </Items>
        </div>
      )}
      {/* oxlint-disable-next-line jsx-a11y/no-noninteractive-tabindex -- the keyboard must be able to scroll the matrix */}
      <div className={styles.scroller} role="region" aria-label={i18n.t('self_test.matrix')} tabIndex={0}>
        <table className={styles.matrix}>
          <thead>
            <tr>
              <th scope="col">{i18n.t('self_test.column')}</th>
              {test.hosts.map(({ id, name }) => (
                <th key={id} scope="col">
                  {name}
                </th>
              ))}
            </tr>
          </thead>
          <tbody>
            {listCheckRows(test).map((row) => (
              <tr key={`${row.kind} ${row.subject}`}>
                <th scope="row">{label(row)}</th>
                {row.cells.map((check, index) => (
                  <td key={test.hosts[index]?.id}>{check && <Cell check={check} />}</td>
                ))}
              </tr>
            ))}
          </tbody>
        </table>
      </div>
      {skipReasons.map((reason) => (
        <p key={reason} className={styles.skipped}>
          {i18n.t(`self_test.skipped.${reason}`)}
        </p>
      ))}
    </>
  );
}

function Cell({ check: { kind, outcome, value, duration_ms: durationMs } }: { check: SelfTestCheck }) {
  const i18n = useI18n();
  const format = (figure: number) => figure.toLocaleString(i18n.locale, { maximumFractionDigits: 1 });
  const describe = () => {
    if (outcome !== 'passed' && outcome !== 'warning') return undefined;
    if (value === null) return durationMs < SHOWN_DURATION_MS ? undefined : formatDuration(durationMs, i18n.locale);
    if (kind === 'mtu') return `${format(value)} B`;
    return kind === 'throughput' ? `${format(value)} Mbit/s` : `${format(value / 1000)} ms`;
  };
  const figure = describe();
  // A figure by itself says that the check has passed, which leaves room for more hosts.
  const word = outcome === 'passed' && figure ? undefined : i18n.t(`self_test.outcome.${outcome}`);
  return <Status tone={TONES[outcome]}>{[word, figure].filter(Boolean).join(' ')}</Status>;
}
