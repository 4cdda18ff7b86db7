import { useMemo } from 'react';

import { totalGrades, type LessonGrade } from '../../domain/lessonGrades';
import { useI18n } from '../../i18n/useI18n';
import { Badge } from '../../primitives/Badge';
import { Button } from '../../primitives/Button';
import { Icon } from '../../primitives/Icon';
import { Card, Columns, Meter } from '../../primitives/Page';
import { Actions, Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useLessons } from '../../session/lessons';
import { editionFor, type CatalogueEntry } from '../../session/lessons/catalogue';
import { FileButton } from './FileButton';
import styles from './Lessons.module.css';

/** The course, with the student's progress. */
export function LessonList() {
  const { catalogue, progress: keeper } = useLessons();
  const i18n = useI18n();
  const entries = catalogue.store((state) => state.entries);
  const { progress, storageProblem } = keeper.store();
  const grades = useMemo(() => catalogue.grade(progress, entries), [catalogue, progress, entries]);
  const suggested = entries.find(({ id }) => grades.get(id)?.status !== 'completed');
  const list = (
    <Card>
      <ol className={styles.lessons} aria-label={i18n.t('nav.lessons')}>
        {entries.map((entry, index) => (
          <LessonRow key={entry.id} entry={entry} number={index + 1} grade={grades.get(entry.id)} isSuggested={entry === suggested} />
        ))}
      </ol>
    </Card>
  );
  return (
    <>
      {storageProblem && <Notice tone="warn">{i18n.t(`lessons.storage.${storageProblem}`)}</Notice>}
      <Columns
        main={list}
        aside={
          <>
            <ProgressCard completed={totalGrades(grades.values()).completed} total={entries.length} />
            <FreePracticeCard />
          </>
        }
      />
    </>
  );
}

function LessonRow({ entry, number, grade, isSuggested }: { entry: CatalogueEntry; number: number; grade: LessonGrade | undefined; isSuggested: boolean }) {
  const { play } = useLessons();
  const i18n = useI18n();
  const { title, concept, minutes, language } = editionFor(entry, i18n.locale).lesson;
  const status = grade?.status ?? 'not_started';
  const action = i18n.t(status === 'not_started' ? 'lessons.start' : status === 'completed' ? 'lessons.review' : 'lessons.continue');
  return (
    <li data-status={status}>
      <span className={styles.number} aria-hidden="true">
        {status === 'completed' ? <Icon name="check" /> : number}
      </span>
      <div>
        <b lang={language}>{title}</b>
        <small>{[concept, minutes === null ? null : i18n.t('lessons.minutes', { minutes })].filter(Boolean).join(' · ')}</small>
      </div>
      {!entry.isBuiltIn && <Badge>{i18n.t('lessons.from_file')}</Badge>}
      {status !== 'not_started' && (
        <Badge tone={status === 'completed' ? 'ok' : 'accent'}>{i18n.t(status === 'completed' ? 'lessons.status.completed' : 'lessons.status.started')}</Badge>
      )}
      <Button kind={isSuggested ? 'primary' : 'plain'} aria-label={`${action}: ${title}`} onClick={() => play(entry)}>
        {action}
      </Button>
    </li>
  );
}

function ProgressCard({ completed, total }: { completed: number; total: number }) {
  const { dialog, openProgress, progress: keeper } = useLessons();
  const i18n = useI18n();
  const { name, lessons } = keeper.store((state) => state.progress);
  const summary = i18n.t('lessons.progress.summary', { completed, total });
  const emptyReason = lessons.length === 0 ? i18n.t('lessons.progress.none') : undefined;
  return (
    <Card padded title={i18n.t('lessons.progress')} hint={name}>
      <div>
        <b>{summary}</b>
        <Meter label={summary} fraction={completed / total} warnsWhenFull={false} />
      </div>
      <p className={styles.quiet}>{i18n.t('lessons.progress.help')}</p>
      <Actions>
        <Button icon="import" disabledReason={emptyReason} onClick={() => dialog.setState({ open: { kind: 'save' } })}>
          {i18n.t('lessons.save')}
        </Button>
        <FileButton label={i18n.t('lessons.restore')} accept=".json" onFiles={([file]) => openProgress(file)} />
        <Button kind="quiet" icon="bin" disabledReason={emptyReason} onClick={() => dialog.setState({ open: { kind: 'clear' } })}>
          {i18n.t('lessons.clear')}
        </Button>
      </Actions>
    </Card>
  );
}

function FreePracticeCard() {
  const { view } = useSession();
  const { player } = useLessons();
  const i18n = useI18n();
  const open = () => {
    player.close();
    view.getState().navigate({ page: 'pool' });
  };
  return (
    <Card padded title={i18n.t('lessons.free')}>
      <p className={styles.quiet}>{i18n.t('lessons.free.help')}</p>
      <Actions>
        <Button icon="pool" onClick={open}>
          {i18n.t('lessons.free.open')}
        </Button>
      </Actions>
    </Card>
  );
}
