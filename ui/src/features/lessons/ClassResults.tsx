import { DataTable, type Column } from '../../components/DataTable';
import { formatResultsCsv, lessonsInUse, type StudentResult } from '../../domain/classResults';
import { totalGrades, type LessonStatus } from '../../domain/lessonGrades';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Icon, type IconName } from '../../primitives/Icon';
import { Card, EmptyState, Item, Items, Toolbar } from '../../primitives/Page';
import { useSession } from '../../session';
import { downloadFile } from '../../session/download';
import { useLessons } from '../../session/lessons';
import { editionFor } from '../../session/lessons/catalogue';
import { FileButton } from './FileButton';
import styles from './Lessons.module.css';
import { SkippedFiles } from './SkippedFiles';

const CSV_FILE_NAME = 'millpond-results.csv';

const STATUS_ICONS: Readonly<Record<LessonStatus, IconName>> = { completed: 'check', started: 'clock', unverified: 'warning', not_started: 'dash' };

/** The table of the students' files, and its export as CSV. */
export function ClassResults() {
  const { toasts } = useSession();
  const { catalogue, gradebook } = useLessons();
  const i18n = useI18n();
  const entries = catalogue.store((state) => state.entries);
  const { results, unused, pending } = gradebook.store();
  const course = entries.map((entry) => editionFor(entry, i18n.locale).lesson);
  const lessons = lessonsInUse(course, results);
  const flagged = results.filter(({ notes }) => notes.length > 0);

  const total = ({ grades }: StudentResult) => totalGrades(grades.values());
  const columns: Column<StudentResult>[] = [
    { id: 'name', label: i18n.t('lessons.column.name'), cell: ({ progress }) => <bdi>{progress.name}</bdi>, sortKey: ({ progress }) => progress.name },
    {
      id: 'student_id',
      label: i18n.t('lessons.column.student_id'),
      width: 120,
      optional: true,
      cell: ({ progress }) => progress.student_id,
      sortKey: ({ progress }) => progress.student_id,
    },
    {
      id: 'completed',
      label: i18n.t('lessons.column.completed'),
      width: 104,
      align: 'end',
      cell: (row) => total(row).completed,
      sortKey: (row) => total(row).completed,
    },
    {
      id: 'predictions',
      label: i18n.t('lessons.column.predictions_correct'),
      width: 150,
      align: 'end',
      cell: (row) => `${total(row).predictionsCorrect} / ${total(row).predictionsAnswered}`,
      sortKey: (row) => total(row).predictionsCorrect,
    },
    {
      id: 'failed_tries',
      label: i18n.t('lessons.column.failed_tries'),
      width: 104,
      align: 'end',
      cell: (row) => total(row).failedTries,
      sortKey: (row) => total(row).failedTries,
    },
    ...lessons.map((lesson) => ({
      id: `lesson ${lesson.id}`,
      label: String(course.indexOf(lesson) + 1),
      width: 42,
      cell: ({ grades }: StudentResult) => <LessonMark title={lesson.title} status={grades.get(lesson.id)?.status ?? 'not_started'} />,
    })),
  ];

  const exportReason = pending > 0 ? i18n.t('lessons.results.pending', { count: pending }) : results.length === 0 ? i18n.t('lessons.results.empty') : undefined;
  const actions = (
    <>
      <FileButton multiple primary={results.length === 0} label={i18n.t('lessons.results.add')} accept=".json" onFiles={gradebook.add} />
      <Button
        kind="primary"
        icon="import"
        disabledReason={exportReason}
        onClick={() => downloadFile(toasts, CSV_FILE_NAME, 'text/csv', formatResultsCsv(results, lessons, i18n))}
      >
        {i18n.t('lessons.results.export')}
      </Button>
      <Button kind="quiet" disabledReason={unused.length > 0 && pending === 0 ? undefined : exportReason} onClick={gradebook.clear}>
        {i18n.t('lessons.results.clear')}
      </Button>
    </>
  );
  return (
    <>
      <Toolbar actions={actions}>
        <p className={styles.quiet} role="status">
          {pending > 0
            ? i18n.t('lessons.results.pending', { count: pending })
            : i18n.join(
                results.length > 0 ? i18n.t('lessons.results.count', { count: results.length }) : undefined,
                unused.length > 0 ? i18n.t('lessons.results.unused', { count: unused.length }) : undefined,
              )}
        </p>
      </Toolbar>
      <Card title={i18n.t('lessons.results.students')} hint={lessons.length > 0 ? i18n.t('lessons.results.key') : undefined}>
        <DataTable
          label={i18n.t('lessons.tab.results')}
          rows={results}
          rowId={({ progress }) => `${progress.origin} ${progress.name}`}
          columns={columns}
          initialSort={{ column: 'name', descending: false }}
          empty={
            <EmptyState icon="folder" title={i18n.t('lessons.results.empty')}>
              {i18n.t('lessons.results.help')}
            </EmptyState>
          }
        />
      </Card>
      <SkippedFiles files={unused} />
      {flagged.length > 0 && (
        <Card title={i18n.t('lessons.column.notes')}>
          <Items>
            {flagged.map(({ file, progress, notes }, index) => (
              <Item key={index} icon="info" title={`${progress.name} · ${file}`}>
                {i18n.join(...notes.map(i18n.format))}
              </Item>
            ))}
          </Items>
        </Card>
      )}
    </>
  );
}

function LessonMark({ title, status }: { title: string; status: LessonStatus }) {
  const label = `${title}: ${useI18n().t(`lessons.status.${status}`)}`;
  return (
    <span className={styles.mark} data-status={status} role="img" aria-label={label} data-tip={label}>
      <Icon name={STATUS_ICONS[status]} />
    </span>
  );
}
