// The practice pool's HTML file, opened from disk in a browser that has never seen Millpond. `make practice` builds it.

import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';

import { expect, test, type Locator } from '@playwright/test';

import { findViolations } from '../support/axe.ts';
import { tabTo } from '../support/keyboard.ts';
import { REPO_ROOT } from '../support/process.ts';

const PRACTICE_URL = pathToFileURL(join(REPO_ROOT, 'target/practice/millpond-practice.html')).href;
const TITLE = 'One instance, one host';

async function activate(control: Locator): Promise<void> {
  await tabTo(control);
  await control.page().keyboard.press('Enter');
}

test('a student completes the first lesson by keyboard, offline, and finds the progress after a reload', async ({ page, context }) => {
  const requests: string[] = [];
  const errors: string[] = [];
  context.on('request', (request) => requests.push(request.url()));
  page.on('websocket', (socket) => requests.push(socket.url()));
  page.on('pageerror', ({ message }) => errors.push(message));
  // A request that the content security policy blocks is reported only here.
  page.on('console', (message) => message.type() === 'error' && errors.push(message.text()));
  const { keyboard } = page;
  const button = (name: string | RegExp) => page.getByRole('button', { name, exact: true });
  const lesson = page.getByRole('complementary', { name: 'Lesson', exact: true });
  const dropBigOnAtlas = async () => {
    await activate(button(/^big/).first());
    await keyboard.press('ArrowRight');
    await keyboard.press('Enter');
  };

  await page.goto(PRACTICE_URL);
  await expect(button(`Start lesson: ${TITLE}`)).toBeVisible();
  expect(await findViolations(page)).toEqual([]);
  await activate(button(`Start lesson: ${TITLE}`));

  await expect(lesson.getByRole('heading', { name: /will it fit/i })).toBeFocused();
  await keyboard.press('Tab');
  await keyboard.press('Space');
  await activate(button('Submit prediction'));
  await expect(lesson.getByRole('heading', { name: /make room/i })).toBeFocused();

  await dropBigOnAtlas();
  await expect(lesson.getByRole('log')).toContainText('atlas has 2 GiB free, and the instance needs 3 GiB');
  expect(await findViolations(page)).toEqual([]);

  await tabTo(page.getByRole('main').getByRole('button', { name: /^atlas/ }));
  await keyboard.press('ArrowDown');
  await keyboard.press('Enter');
  await activate(button('Migrate…').first());
  await activate(page.getByRole('dialog').getByRole('button', { name: 'Migrate', exact: true }));
  await activate(page.getByRole('navigation', { name: 'Main navigation' }).getByRole('link', { name: 'Pool' }));
  await expect(button(/^small-\d, .*on borea/)).toHaveCount(3);
  await dropBigOnAtlas();

  await expect(lesson.getByRole('heading', { name: 'All goals met' })).toBeFocused();
  await expect(lesson).toContainText('Your prediction was wrong');
  expect(await findViolations(page)).toEqual([]);
  await activate(button('Close lesson'));

  await page.reload();
  await expect(button(`Review lesson: ${TITLE}`)).toBeVisible();
  await activate(button('Save progress…'));
  await expect(page.getByLabel('Your name')).toBeFocused();
  await keyboard.type('王小明');
  const [download] = await Promise.all([page.waitForEvent('download'), keyboard.press('Enter')]);
  const progress = await readFile(await download.path());
  expect(JSON.parse(progress.toString())).toMatchObject({ name: '王小明', lessons: [{ id: 'one-host', predictions: [0], failed_tries: 0 }] });

  // Playwright starts intercepting file choosers asynchronously, so a key press right after this call could open the real one.
  const opensChooser = page.waitForEvent('filechooser');
  await tabTo(page.getByRole('tab', { name: 'Course' }));
  for (let step = 0; step < 2; step += 1) await keyboard.press('ArrowRight');
  await activate(button('Add progress files…'));
  const chooser = await opensChooser;
  await chooser.setFiles({ name: 'wang.json', mimeType: 'application/json', buffer: progress });
  await expect(page.getByRole('row', { name: /王小明/ }).getByRole('img', { name: `${TITLE}: Completed` })).toBeVisible();

  expect(requests.filter((url) => !url.startsWith(PRACTICE_URL) && !/^(?:data|blob):/.test(url))).toEqual([]);
  expect(errors).toEqual([]);
});
