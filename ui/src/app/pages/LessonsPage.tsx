import { LESSONS_TABS, type LessonsTab } from '../../domain/route';
import { ClassResults } from '../../features/lessons/ClassResults';
import { LessonList } from '../../features/lessons/LessonList';
import { OwnLessons } from '../../features/lessons/OwnLessons';
import { TeacherPages } from '../../features/lessons/TeacherPages';
import { useI18n } from '../../i18n/useI18n';
import { Page } from '../../primitives/Page';
import { Tabs } from '../../primitives/Tabs';
import { useSession } from '../../session';

/** The course, and the teacher's tools. */
export function LessonsPage({ tab }: { tab: LessonsTab }) {
  const { view } = useSession();
  const i18n = useI18n();
  const title = i18n.t('nav.lessons');
  return (
    <Page title={title} summary={i18n.t('lessons.summary')}>
      <Tabs
        label={title}
        tabs={LESSONS_TABS.map((id) => ({ id, label: i18n.t(`lessons.tab.${id}`) }))}
        selected={tab}
        onSelect={(id) => view.getState().navigate({ page: 'lessons', tab: id }, { replace: true })}
      >
        {tab === 'course' && <LessonList />}
        {tab === 'guides' && <TeacherPages />}
        {tab === 'results' && <ClassResults />}
        {tab === 'own' && <OwnLessons />}
      </Tabs>
    </Page>
  );
}
