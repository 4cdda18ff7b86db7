import { describeMistake } from '../../domain/lessonMistakes';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Card, EmptyState, Item, Items, Toolbar } from '../../primitives/Page';
import { Actions } from '../../primitives/Panel';
import { useSession } from '../../session';
import { downloadFile } from '../../session/download';
import { useLessons } from '../../session/lessons';
import { BUILT_IN_LESSONS } from '../../session/lessons/builtIn';
import { editionFor, type CatalogueEntry } from '../../session/lessons/catalogue';
import type { LessonReport } from '../../session/lessons/checker';
import type { ToastStore } from '../../session/toasts';
import { FileButton } from './FileButton';
import styles from './Lessons.module.css';
import { SkippedFiles } from './SkippedFiles';

/** Checks a teacher's lesson files, and lists the lessons that were opened from files. */
export function OwnLessons() {
  const { toasts } = useSession();
  const { catalogue, checker } = useLessons();
  const i18n = useI18n();
  const { reports, unreadable } = checker.store();
  const opened = catalogue.store((state) => state.entries).filter(({ isBuiltIn }) => !isBuiltIn);
  const isChecked = reports.length + unreadable.length > 0;
  const mistakeCount = reports.reduce((sum, { mistakes }) => sum + mistakes.length, unreadable.length);
  const actions = (
    <>
      <FileButton multiple primary label={i18n.t('lessons.own.open')} accept=".md,.markdown,.txt" onFiles={checker.check} />
      <Button icon="import" onClick={() => downloadExample(toasts)}>
        {i18n.t('lessons.own.example')}
      </Button>
    </>
  );
  return (
    <>
      <Toolbar actions={actions}>
        <p className={styles.quiet} role="status">
          {isChecked && (mistakeCount === 0 ? i18n.t('lessons.own.valid') : i18n.t('lessons.own.mistakes', { count: mistakeCount }))}
        </p>
      </Toolbar>
      {!isChecked && opened.length === 0 && (
        <Card>
          <EmptyState icon="edit" title={i18n.t('lessons.own.empty')}>
            {i18n.t('lessons.own.help')}
          </EmptyState>
        </Card>
      )}
      {reports.map((report, index) => (
        <ReportCard key={index} report={report} />
      ))}
      <SkippedFiles files={unreadable} />
      {opened.length > 0 && (
        <Card title={i18n.t('lessons.own.opened')} hint={i18n.t('lessons.own.opened.help')}>
          <Items>
            {opened.map((entry) => (
              <OpenedLesson key={entry.id} entry={entry} />
            ))}
          </Items>
        </Card>
      )}
    </>
  );
}

/** Saves the first built-in lesson under another ID, so that it does not take that lesson's place. */
function downloadExample(toasts: ToastStore) {
  const text = BUILT_IN_LESSONS[0]?.lesson;
  if (typeof text === 'string') downloadFile(toasts, 'my-lesson.md', 'text/markdown', text.replace(/^id: .*/m, 'id: my-lesson'));
}

function ReportCard({ report: { files, mistakes } }: { report: LessonReport }) {
  const i18n = useI18n();
  return (
    <Card title={files.join(' + ')}>
      <Items>
        {mistakes.length === 0 && (
          <Item icon="check" tone="ok" title={i18n.t('lessons.own.passed')}>
            {i18n.t('lessons.own.passed.help')}
          </Item>
        )}
        {mistakes.map(({ mistake, file, excerpt }, index) => (
          <Item key={index} icon="error" tone="no" title={i18n.t('lessons.own.place', { file, line: mistake.line })}>
            <div className={styles.mistake}>
              <p>{describeMistake(mistake.kind, i18n)}</p>
              {excerpt?.trim() && <code>{excerpt}</code>}
            </div>
          </Item>
        ))}
      </Items>
    </Card>
  );
}

function OpenedLesson({ entry }: { entry: CatalogueEntry }) {
  const { catalogue, play } = useLessons();
  const i18n = useI18n();
  const { title } = editionFor(entry, i18n.locale).lesson;
  const buttons = (
    <Actions>
      <Button icon="play" aria-label={`${i18n.t('lessons.own.play')}: ${title}`} onClick={() => play(entry)}>
        {i18n.t('lessons.own.play')}
      </Button>
      <Button kind="quiet" aria-label={`${i18n.t('lessons.own.remove')}: ${title}`} onClick={() => catalogue.remove(entry.id)}>
        {i18n.t('lessons.own.remove')}
      </Button>
    </Actions>
  );
  return (
    <Item icon="book" title={title} trailing={buttons}>
      {catalogue.hasBuiltIn(entry.id) ? i18n.t('lessons.own.replaces', { id: entry.id }) : entry.id}
    </Item>
  );
}
