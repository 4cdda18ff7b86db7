// What adding a roster would do: who was understood, and whether the pool has room.

import type { ClassPlan, Student } from '../../api/generated/contract';
import { countPerHost, describeBatchFailure } from '../../domain/batch';
import { createHostNamer, formatNameList } from '../../domain/displayNames';
import { formatList } from '../../domain/format';
import { useI18n } from '../../i18n/useI18n';
import { Badge } from '../../primitives/Badge';
import { Status } from '../../primitives/Page';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import styles from './Classes.module.css';

/** The students of a roster, and the lines that name none. */
export function StudentList({ plan: { students, skipped } }: { plan: ClassPlan }) {
  const i18n = useI18n();
  const title = i18n.t('classes.found', { count: students.length });
  const namesakes = students.filter((student) => student.is_namesake && !student.is_member).map((student) => student.display_name);
  return (
    <section className={styles.review} aria-label={title}>
      <h3>{title}</h3>
      {/* A scrollable region must be focusable for keyboard users. */}
      {/* oxlint-disable-next-line jsx-a11y/no-noninteractive-tabindex */}
      <ol tabIndex={0} aria-label={i18n.t('classes.students')}>
        {students.map((student) => (
          <li key={student.user_name}>
            <bdi>{student.display_name}</bdi>
            <StudentOutcome student={student} />
          </li>
        ))}
      </ol>
      {namesakes.length > 0 && <Notice tone="warn">{i18n.t('classes.namesakes', { names: formatNameList(namesakes, i18n) })}</Notice>}
      {skipped.length > 0 && (
        <small>
          {i18n.t('classes.skipped', {
            count: skipped.length,
            lines: formatNameList(
              skipped.map((line) => `“${line}”`),
              i18n,
            ),
          })}
        </small>
      )}
    </section>
  );
}

function StudentOutcome({ student: { instance, is_member, user_name } }: { student: Student }) {
  const i18n = useI18n();
  return instance || !is_member ? <code>{instance?.name ?? user_name}</code> : <Badge>{i18n.t('classes.enrolled')}</Badge>;
}

/** Where the instances would run, or why they do not fit. */
export function CapacityVerdict({ plan: { students, refusal } }: { plan: ClassPlan }) {
  const i18n = useI18n();
  const { hosts, order } = useSession().pool((state) => state.pool);
  const namer = createHostNamer(i18n);
  const hostName = (id: string) => {
    const host = hosts.get(id);
    return host ? namer.within(host) : id;
  };
  if (refusal) {
    return <Notice tone="no">{i18n.join(...describeBatchFailure(refusal, false, hostName).map(i18n.format), i18n.t('classes.no_room.remedy'))}</Notice>;
  }
  const counts = countPerHost(
    students.flatMap(({ instance }) => instance?.host ?? []),
    order,
  );
  if (counts.length === 0) return null;
  const places = formatList(
    counts.map(([id, count]) => i18n.t('classes.room.host', { count, host: hostName(id) })),
    i18n.locale,
  );
  const unfiltered = counts.filter(([id]) => hosts.get(id)?.host?.network !== 'pool').map(([id]) => hostName(id));
  return (
    <>
      <Status tone="ok">{i18n.t('classes.room', { places })}</Status>
      {unfiltered.length > 0 && <Notice tone="warn">{i18n.t('classes.user_mode', { hosts: formatNameList(unfiltered, i18n) })}</Notice>}
    </>
  );
}
