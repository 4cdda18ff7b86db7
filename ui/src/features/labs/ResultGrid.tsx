import type { Lab, LabStudent } from '../../api/generated/contract';
import { CheckMark } from '../../components/CheckMark';
import { formatError } from '../../domain/errors';
import { formatList, formatTimestamp } from '../../domain/format';
import { localize, outcomeOf, resultFor } from '../../domain/labs';
import { useI18n } from '../../i18n/useI18n';
import { MenuButton } from '../../primitives/MenuButton';
import { Status, type Tone } from '../../primitives/Page';
import { useNow } from '../../primitives/useNow';
import styles from './Labs.module.css';

const TONES: Record<LabStudent['state'], Tone> = { complete: 'ok', incomplete: 'warn', missing: 'plain', host_off: 'no', unknown: 'plain' };

interface ResultGridProps {
  lab: Lab;
  students: readonly LabStudent[];
  /** Whether the students' copies are of this lab. */
  showsCopies: boolean;
  /** Whether a host is going through the class. */
  isUpdating: boolean;
  actions: { readonly onCheck: (student: LabStudent) => void; readonly onReset: (student: LabStudent) => void } | undefined;
}

/** Students and checks. It is no `DataTable`, whose headers have one line: a check's title is a sentence. */
export function ResultGrid({ lab, students, showsCopies, isUpdating, actions }: ResultGridProps) {
  const i18n = useI18n();
  const now = new Date(useNow(60_000));
  const nameOf = (student: LabStudent) => student.display_name || student.user_name;
  const formatAt = (at: string | null | undefined) => (at ? formatTimestamp(new Date(at), now, i18n.locale) : undefined);

  const renderMenu = (student: LabStudent) => {
    const busyReason = student.activity === null ? undefined : i18n.t(`labs.activity.${student.activity}`);
    const checkReason = lab.checks.length === 0 ? i18n.t('labs.no_checks') : undefined;
    const items = actions && [
      { label: i18n.t('lab.check'), disabledReason: busyReason ?? checkReason, run: () => actions.onCheck(student) },
      { label: i18n.t('lab.reset.open'), isDanger: true, disabledReason: busyReason, run: () => actions.onReset(student) },
    ];
    return items && <MenuButton compact small label={i18n.t('labs.actions', { name: nameOf(student) })} actions={items} />;
  };

  return (
    // A scrollable region must be focusable for keyboard users.
    // oxlint-disable-next-line jsx-a11y/no-noninteractive-tabindex
    <section className={styles.grid} aria-label={i18n.t('labs.results')} tabIndex={0}>
      <table aria-label={i18n.t('labs.results')}>
        <thead>
          <tr>
            <th scope="col">{i18n.t('labs.column.student')}</th>
            {showsCopies && <th scope="col">{i18n.t('labs.column.copy')}</th>}
            {lab.checks.map((check) => (
              <th key={check.name} scope="col" dir="auto" className={styles.check}>
                {localize(check.title, i18n.locale)}
              </th>
            ))}
            <th scope="col">{i18n.t('labs.column.checked')}</th>
            <th scope="col">{i18n.t('labs.column.completed')}</th>
            {actions && <th scope="col" aria-label={i18n.t('classes.more')} />}
          </tr>
        </thead>
        <tbody>
          {students.map((student) => {
            const result = resultFor(student, lab);
            return (
              <tr key={student.user}>
                <th scope="row">
                  <bdi>{nameOf(student)}</bdi>
                </th>
                {showsCopies && <CopyCell student={student} isUpdating={isUpdating} />}
                {lab.checks.map(({ name }) => (
                  <td key={name} className={styles.check}>
                    <CheckMark outcome={outcomeOf(result, name)} />
                  </td>
                ))}
                <td>{formatAt(result?.checked_at)}</td>
                <td>{formatAt(result?.completed_at)}</td>
                {actions && <td>{renderMenu(student)}</td>}
              </tr>
            );
          })}
        </tbody>
      </table>
    </section>
  );
}

function CopyCell({ student: { state, activity, hosts, problem }, isUpdating }: { student: LabStudent; isUpdating: boolean }) {
  const i18n = useI18n();
  const isWaiting = isUpdating && state === 'missing' && problem === null;
  const work = activity ?? (isWaiting ? 'waiting' : undefined);

  return (
    <td className={styles.copy}>
      {work ? <Status tone="accent">{i18n.t(`labs.activity.${work}`)}</Status> : <Status tone={TONES[state]}>{i18n.t(`labs.state.${state}`)}</Status>}{' '}
      <small>{formatList(hosts, i18n.locale)}</small>
      {problem && !work && <p>{formatError(problem, i18n)}</p>}
    </td>
  );
}
