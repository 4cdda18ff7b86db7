// Lessons, progress and the teacher's tools, on the real simulator.

import { act, cleanup, fireEvent, screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';

import { emptyProgress, PROGRESS_FORMAT, type Progress } from '../domain/lessonProgress';
import { downloadFile } from '../session/download';
import { BUILT_IN_LESSONS } from '../session/lessons/builtIn';
import { openPractice } from '../testing/openPractice';

vi.mock('../session/download', () => ({ downloadFile: vi.fn() }));

const FIRST_TITLE = 'One instance, one host';
const FIRST_LESSON = BUILT_IN_LESSONS[0] as { lesson: string; translation: string };

const TIMED_LESSON = FIRST_LESSON.lesson
  .replace('id: one-host', 'id: timed')
  .replace(FIRST_TITLE, 'Against the clock')
  .replace('minutes: 10', 'start: 10:00\npause: [10:30]\nend: 11:00');

beforeEach(() => {
  localStorage.clear();
  sessionStorage.clear();
});
afterEach(() => vi.restoreAllMocks());

const panel = () => within(screen.getByRole('complementary', { name: /^(Lesson|课程)$/ }));
const button = (name: string | RegExp) => screen.findByRole('button', { name });
const lastDownload = () => vi.mocked(downloadFile).mock.lastCall?.[3] ?? '';

/** The files of jsdom have no `arrayBuffer`. */
function file(name: string, text: string, size = text.length): File {
  return { name, size, arrayBuffer: () => Promise.resolve(new TextEncoder().encode(text).buffer) } as File;
}

function drop(...files: File[]) {
  fireEvent.drop(document.body, { dataTransfer: { types: ['Files'], files } });
}

async function openLessons() {
  cleanup();
  const opened = await openPractice();
  const { session, practice, user } = opened;
  const showCourse = () => act(() => session.view.getState().navigate({ page: 'lessons' }));
  showCourse();
  await screen.findByRole('list', { name: 'Lessons' });
  const wait = (seconds: number) => act(() => practice.advanceTo(practice.store.getState().snapshot.now_s + seconds));
  const migrate = (instance: string, host: string) => {
    act(() => practice.apply({ kind: 'migrate_instance', instance, host }));
    wait(60);
  };
  const dropBigOnAtlas = async () => {
    (await button(/^big/)).focus();
    await user.keyboard('{Enter}{ArrowRight}{Enter}');
  };
  const predict = async (title = FIRST_TITLE) => {
    await user.click(await button(`Start lesson: ${title}`));
    await user.click(panel().getByRole('radio', { name: /^Yes, because/ }));
    await user.click(panel().getByRole('button', { name: 'Submit prediction' }));
    await waitFor(() => expect(panel().getAllByRole('heading', { level: 3 })).toContain(document.activeElement));
  };
  const solve = async () => {
    migrate('small-1', 'borea');
    await dropBigOnAtlas();
    await waitFor(() => expect(practice.store.getState().actions).toHaveLength(2));
    wait(120);
  };
  const save = async (name: string) => {
    showCourse();
    await user.click(await button('Save progress…'));
    fireEvent.change(screen.getByLabelText('Your name'), { target: { value: name } });
    await user.click(await button('Save file'));
    return JSON.parse(lastDownload()) as Progress;
  };
  return { ...opened, showCourse, wait, migrate, dropBigOnAtlas, predict, solve, save };
}

describe('a lesson', () => {
  it('ends without saving when another tab switches to another student', async () => {
    const { predict, migrate } = await openLessons();
    await predict();
    migrate('small-1', 'borea');
    const next = JSON.stringify(emptyProgress('next-student', new Date()));
    localStorage.setItem(PROGRESS_FORMAT, next);
    fireEvent(window, new StorageEvent('storage', { key: PROGRESS_FORMAT, newValue: next }));
    fireEvent(window, new Event('pagehide'));
    expect(screen.queryByRole('complementary', { name: 'Lesson' })).toBeNull();
    expect(localStorage.getItem(PROGRESS_FORMAT)).toBe(next);
  });

  it('locks the pool until the prediction, and gives the verdict only after the try', async () => {
    const { practice, user, solve } = await openLessons();
    await user.click(await button(`Start lesson: ${FIRST_TITLE}`));
    expect(() => practice.apply({ kind: 'migrate_instance', instance: 'small-1', host: 'borea' })).toThrow('not allowed');
    await user.click(panel().getByRole('radio', { name: /^Yes, because/ }));
    await user.click(panel().getByRole('button', { name: 'Submit prediction' }));
    await waitFor(() => expect(panel().getByRole('heading', { level: 3 })).toHaveFocus());
    expect(
      panel()
        .getAllByRole('listitem')
        .find((item) => item.textContent.includes('A big instance')),
    ).toHaveTextContent('Target: at least 1 0 not met');
    expect(screen.queryByText(/Your prediction was/)).toBeNull();
    expect(panel().getByText(/This pool has three hosts with 4 GiB/)).toBeVisible();

    await solve();
    expect(panel().getByRole('heading', { name: 'All goals met' })).toBeVisible();
    expect(panel().getByText('Your prediction was wrong')).toBeVisible();
    expect(panel().getByText(/The sum is right/)).toBeVisible();
    await user.click(panel().getByRole('button', { name: 'Next lesson' }));
    expect(panel().getByText(/^Lesson 2 of/)).toBeVisible();
  });

  it('gives one hint for each refused drop, and keeps its figures in the other language', async () => {
    const { user, predict, dropBigOnAtlas, migrate } = await openLessons();
    await predict();
    await dropBigOnAtlas();
    await waitFor(() => expect(panel().getByRole('log')).toHaveTextContent(/Hint 1.*atlas has 2 GiB free, and the instance needs 3 GiB/));
    expect(panel().queryByText('Hint 2')).toBeNull();
    expect(localStorage.getItem('millpond-progress/1')).toContain('"failed_tries":0');

    migrate('small-1', 'borea');
    await user.click(await button('简体中文'));
    await waitFor(() => expect(panel().getByRole('log')).toHaveTextContent('atlas 空闲 2 GiB，而实例需要 3 GiB'));
    await user.click(await button('English'));
    await user.click(await button('Check result'));
    expect(panel().getByRole('log')).toHaveTextContent(/Not every goal is met yet.*Hint 2/);
    expect(await button('Check result')).toHaveAttribute('aria-disabled', 'true');
  });

  it('counts a try that exceeds a limit once, and restarts it', async () => {
    const { practice, user, predict, migrate, wait, save } = await openLessons();
    await predict();
    migrate('small-1', 'borea');
    migrate('small-2', 'cygnus');
    wait(60);
    expect(panel().getByRole('log')).toHaveTextContent('can no longer meet every goal');
    await user.click(await button('Restart try'));
    expect(practice.store.getState().actions).toEqual([]);
    expect((await save('Sam')).lessons).toMatchObject([{ id: 'one-host', predictions: [0], failed_tries: 1, solution: null }]);
  });

  it('stops the clock at each pause and at the end', async () => {
    const { practice, user, showCourse, predict, wait } = await openLessons();
    drop(file('timed.md', TIMED_LESSON));
    await button('Play lesson: Against the clock');
    showCourse();
    await predict('Against the clock');
    wait(86_400);
    expect(practice.store.getState().snapshot.now_s).toBe(10.5 * 3600);
    await user.click(await button('Skip to end'));
    expect(panel().getByRole('log')).toHaveTextContent('can no longer meet every goal');
    act(() => practice.rewindTo(10 * 3600));
    expect(await button('Skip to 10:30')).toBeVisible();
    expect(practice.store.getState().restrictions.untilS).toBe(10.5 * 3600);
  });

  it('gives way to the free practice pool', async () => {
    const { practice, user, showCourse, predict } = await openLessons();
    const sandbox = practice.store.getState().setup;
    await predict();
    showCourse();
    await user.click(await button('Open practice pool'));
    expect(practice.store.getState()).toMatchObject({ setup: sandbox, actions: [] });
    expect(practice.store.getState().restrictions).toEqual({});
  });
});

describe('progress', () => {
  it('resumes an unfinished try after a reload', async () => {
    const before = await openLessons();
    await before.predict();
    before.migrate('small-1', 'borea');
    const { practice, user } = await openLessons();
    expect(practice.store.getState().actions).toMatchObject([{ action: { instance: 'small-1' } }]);
    await user.click(await button(`Continue lesson: ${FIRST_TITLE}`));
    expect(await button('Restart try')).toBeVisible();
  });

  it('travels in a file when the browser stores nothing, and replaces other progress only after asking', async () => {
    for (const method of ['getItem', 'setItem'] as const) {
      vi.spyOn(Storage.prototype, method).mockImplementation(() => {
        throw new DOMException('denied', 'SecurityError');
      });
    }
    const atSchool = await openLessons();
    expect(screen.getByText(/This browser cannot store your progress/)).toBeVisible();
    await atSchool.predict();
    await atSchool.solve();
    const saved = await atSchool.save('王小明');

    const { user } = await openLessons();
    drop(file('notes.json', '{}'));
    expect(await screen.findByText('This is not a Millpond progress file.')).toBeVisible();
    drop(file('progress.json', JSON.stringify(saved)));
    expect(await button(`Review lesson: ${FIRST_TITLE}`)).toBeVisible();
    drop(file('other.json', JSON.stringify({ ...saved, lessons: [] })));
    const replace = await button('Replace progress');
    expect(screen.getByText(/^1 of \d+ lessons completed/)).toBeVisible();
    await user.click(replace);
    expect(screen.getByText(/^0 of \d+ lessons completed/)).toBeVisible();
  });

  it('starts a lesson afresh if its stored recording is damaged', async () => {
    const before = await openLessons();
    await before.predict();
    const saved = await before.save('Sam');
    localStorage.setItem(saved.format, JSON.stringify({ ...saved, lessons: [{ ...saved.lessons[0], attempt: { actions: 3 }, solution: {} }] }));
    const { user } = await openLessons();
    await user.click(await button(`Continue lesson: ${FIRST_TITLE}`));
    expect(await button('Restart try')).toBeVisible();
  });
});

it('class results count only what replays, and name every file that is not used', async () => {
  const { user, predict, solve, save } = await openLessons();
  await predict();
  await solve();
  const honest = await save('王小明');
  const [record] = honest.lessons;
  const edited = {
    ...honest,
    origin: 'b',
    name: ' =1+1',
    lessons: [
      { ...record, solution: { ...record?.solution, actions: [] } },
      { ...record, id: 'unknown' },
    ],
  };
  const text = JSON.stringify(honest);
  drop(
    file('wang.json', text),
    file('wang (1).json', text),
    file('edited.json', JSON.stringify(edited)),
    file('cut.json', text.slice(0, 200)),
    file('notes.txt', 'Homework'),
    file('video.mp4', '', 2 ** 30),
  );

  expect(await screen.findByText('2 students. 4 files were not used.')).toBeVisible();
  const unused = within(screen.getByRole('region', { name: 'Files not used' })).getAllByRole('listitem');
  expect(unused.map(({ textContent }) => textContent)).toEqual([
    'cut.jsonThe file is incomplete or damaged. Save the progress again.',
    'video.mp4The file is larger than 16 MiB.',
    'notes.txtThis is not a Millpond progress file.',
    'wang (1).jsonDuplicate of wang.json.',
  ]);
  await user.click(await button('Export CSV'));
  expect(lastDownload().replaceAll(honest.saved_at, 'TIME').split('\r\n')).toEqual([
    '\uFEFF"Name","Student ID","Completed","Correct predictions","Predictions","Failed tries","one-host: Completed","one-host: Correct predictions","one-host: Failed tries","Saved","File","Notes"',
    expect.stringMatching(/^"' =1\+1","",0,0,1,0,0,0,0,"TIME","edited.json","Not counted, because .*: one-host\. Not counted until .*: unknown\."$/),
    '"王小明","",1,0,1,0,1,0,0,"TIME","wang.json",""',
    '',
  ]);
});

describe('a teacher’s lesson', () => {
  const lesson = FIRST_LESSON.lesson.replace('id: one-host', 'id: mine').replace(FIRST_TITLE, 'My lesson');
  const translation = FIRST_LESSON.translation.replace('translates: one-host', 'translates: mine').replace(/^title: .*/m, 'title: 我的课');

  it('has its mistakes listed by file and line', async () => {
    await openLessons();
    const broken = lesson.replace('measure: migrations', 'measure: migratons');
    const line = broken.split('\n').findIndex((text) => text.includes('migratons')) + 1;
    drop(file('mine.md', broken), file('other.zh-CN.md', translation));
    expect((await screen.findByText(`mine.md, line ${line}`)).parentElement).toHaveTextContent('Did you mean “migrations”?');
    expect(screen.getByText(/translation of the lesson “mine”/)).toBeVisible();
    expect(screen.queryByRole('button', { name: /^Play lesson/ })).toBeNull();
  });

  it('is played with its translation, and stays open after a reload until it is removed', async () => {
    const before = await openLessons();
    drop(file('中文.md', translation), file('mine.md', lesson));
    expect(await screen.findByText('No mistakes found.')).toBeVisible();
    await before.user.click(await button('Play lesson: My lesson'));
    await before.user.click(await button('简体中文'));
    expect(await screen.findByRole('heading', { name: '我的课' })).toBeVisible();

    const { user } = await openLessons();
    await user.click(screen.getByRole('tab', { name: 'Your own lessons' }));
    await user.click(await button('Remove lesson: My lesson'));
    expect(screen.queryByText('My lesson')).toBeNull();
  });
});

it('the teacher’s page prints the answers and the measured figures', async () => {
  const print = vi.spyOn(window, 'print').mockImplementation(() => undefined);
  const { user } = await openLessons();
  await user.click(screen.getByRole('tab', { name: 'Teacher’s pages' }));
  await user.click(await button('Print page'));
  expect(print).toHaveBeenCalledOnce();
  const sheet = screen.getByRole('region', { name: 'Teacher’s page' });
  for (const text of [
    'The free memory of several hosts adds up.',
    'small-1, small-2',
    'No (correct)',
    'at least 1✗ 0✓ 1✗ 0',
    'create big on atlas',
    '{available}',
    'Let students vote',
  ]) {
    expect(sheet).toHaveTextContent(text);
  }
});
