import type { Lesson, PoolSetup } from '../../api/generated/practice';
import { formatList, formatMib } from '../../domain/format';
import { formatQuantity } from '../../domain/lessonFigures';
import { dayOf, formatClock } from '../../domain/simulatedTime';
import { useI18n, type I18n } from '../../i18n/useI18n';
import { LessonText } from './LessonText';

/** A lesson's hosts, templates and timeline, for the teacher's page. */
export function StartingPool({ lesson }: { lesson: Lesson }) {
  const i18n = useI18n();
  const { setup } = lesson;
  const size = (mib: number) => formatMib(mib, i18n.locale);
  const instancesOn = (host: string) =>
    setup.instances
      .filter((instance) => instance.host === host)
      .map(({ name, running, replication }) => {
        const notes = [
          ...(running ? [] : [i18n.t('lessons.pool.stopped')]),
          ...(replication ? [i18n.t('lessons.pool.replica', { host: replication.host })] : []),
        ];
        return notes.length === 0 ? name : `${name} (${notes.join(', ')})`;
      })
      .join(', ');
  const facts = listFacts(lesson, i18n);
  return (
    <>
      <Table
        header={(['host', 'threads', 'memory', 'disk', 'instances'] as const).map((column) => i18n.t(`lessons.pool.${column}`))}
        rows={setup.hosts.map((host) => [host.name, host.threads, size(host.memory_mib), size(host.disk_mib), instancesOn(host.name) || '–'])}
      />
      <Table
        header={(['template', 'vcpus', 'memory', 'disk', 'boot'] as const).map((column) => i18n.t(`lessons.pool.${column}`))}
        rows={setup.templates.map((template) => [
          template.name,
          template.vcpus,
          size(template.memory_mib),
          size(template.disk_mib),
          formatQuantity(template.boot_s, 'seconds', i18n.locale),
        ])}
      />
      {facts.length > 0 && (
        <LessonText blocks={[{ kind: 'list', ordered: false, items: facts.map((text) => [{ kind: 'paragraph', content: [{ kind: 'text', text }] }]) }]} />
      )}
    </>
  );
}

function Table({ header, rows }: { header: readonly string[]; rows: readonly (readonly (string | number)[])[] }) {
  if (rows.length === 0) return null;
  return (
    <table>
      <thead>
        <tr>
          {header.map((label) => (
            <th key={label} scope="col">
              {label}
            </th>
          ))}
        </tr>
      </thead>
      <tbody>
        {rows.map((cells, row) => (
          <tr key={row}>
            {cells.map((cell, column) => (
              <td key={column}>{cell}</td>
            ))}
          </tr>
        ))}
      </tbody>
    </table>
  );
}

function listFacts({ setup, end_s: end, pauses_s: pauses }: Lesson, i18n: I18n): string[] {
  const time = (seconds: number) => {
    const clock = formatClock(seconds, seconds % 60 !== 0);
    return dayOf(seconds) === 1 ? clock : i18n.t('lessons.pool.day', { day: dayOf(seconds), time: clock });
  };
  const automation = (Object.keys(setup.automation) as (keyof PoolSetup['automation'])[]).filter((name) => setup.automation[name]);
  return [
    ...setup.services.map(({ name, members_min: min, members_max: max }) => i18n.t('lessons.pool.service', { name, min, max })),
    ...automation.map((name) => i18n.t(`lessons.pool.${name}`)),
    ...setup.traffic.map(({ group, steps }) =>
      i18n.t('lessons.pool.traffic', { group, steps: steps.map(({ from_s, threads }) => `${time(from_s)} → ${threads}`).join(', ') }),
    ),
    ...setup.schedule.map(({ at_s, action }) => {
      const values = {
        time: time(at_s),
        host: 'host' in action && typeof action.host === 'string' ? action.host : '',
        hosts: 'hosts' in action ? formatList(action.hosts, i18n.locale) : '',
      };
      const kind = action.kind === 'partition' && action.hosts.length === 0 ? 'heal' : action.kind;
      return i18n.find(`lessons.pool.event.${kind}`, values) ?? i18n.t('lessons.pool.event.other', values);
    }),
    ...(pauses.length > 0 ? [i18n.t('lessons.pool.pauses', { times: formatList(pauses.map(time), i18n.locale) })] : []),
    ...(end === null ? [] : [i18n.t('lessons.pool.span', { start: time(setup.start_s), end: time(end) })]),
  ];
}
