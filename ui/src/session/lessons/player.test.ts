import { expect, it, onTestFinished } from 'vitest';

import { questionsOf } from '../../domain/lessonGrades';
import { createTestPractice } from '../../testing/openPractice';
import { BUILT_IN_LESSONS } from './builtIn';
import { createLessonCatalogue } from './catalogue';
import { createLessonPlayer } from './player';
import { createProgressKeeper } from './progress';

it('every built-in lesson has both languages, and can be completed within the player’s restrictions and pauses', async () => {
  const { practice } = await createTestPractice();
  const catalogue = createLessonCatalogue(practice, BUILT_IN_LESSONS);
  const progress = createProgressKeeper();
  const player = createLessonPlayer(practice, progress);
  onTestFinished(player.connect());
  const { entries } = catalogue.store.getState();
  expect(entries.map(({ translated }) => translated?.lesson.language)).toEqual(Array<string>(15).fill('zh-CN'));

  for (const entry of entries) {
    const { source, lesson } = entry.original;
    const { actions = [], until_s: end = 0 } = practice.request('lesson_check', { source }).solution ?? {};
    const advanceTo = (seconds: number) => {
      for (let stop = 0; stop <= lesson.pauses_s.length; stop += 1) practice.advanceTo(seconds);
    };
    player.open(entry);
    questionsOf(lesson).forEach(() => player.predict(0));
    for (const { at_s: time, action } of actions) {
      advanceTo(time);
      expect(player.store.getState().active, entry.id).toMatchObject({ phase: 'try', failures: 0 });
      practice.apply(action);
    }
    advanceTo(end);
    expect(player.store.getState().active?.phase, entry.id).toBe('explain');
  }
  expect([...catalogue.grade(progress.store.getState().progress).values()].map(({ status }) => status)).toEqual(entries.map(() => 'completed'));
});
