import { expect, test, type Page } from '@playwright/test';

import { bringPage, openScene } from '../support/views.ts';

/** Opens a console whose guest repeats what is typed. */
async function openConsole(page: Page): Promise<void> {
  await bringPage(page.context());
  await openScene(page, 'one_running');
  await page.getByRole('button', { name: /^tiny-1, / }).click();
  await page.getByRole('button', { name: 'Open console' }).click();
  await expect(page.getByRole('textbox', { name: 'Console of tiny-1' })).toBeFocused();
  await expect(lines(page)).toContainText('~ #');
}

const lines = (page: Page) => page.locator('.xterm-rows');

test('a word from an input method comes once, whatever was typed before it', async ({ page }) => {
  await openConsole(page);
  const input = await page.context().newCDPSession(page);
  await page.keyboard.type('Echo ');
  const field = page.getByRole('textbox', { name: 'Console of tiny-1' });
  for (const [letters, word] of [
    ['ni', '你'],
    ['hao', '好'],
  ] as const) {
    // What is left of earlier letters, WebKit finds again.
    await expect(field).toHaveValue('');
    await input.send('Input.imeSetComposition', { text: letters, selectionStart: letters.length, selectionEnd: letters.length });
    await input.send('Input.insertText', { text: word });
    await expect(lines(page)).toContainText(word);
  }
  await page.keyboard.type('!');
  await expect(lines(page)).toContainText('# Echo 你好!');
});

test('a sign from an emoji picker arrives, though no key was pressed for it', async ({ page }) => {
  await openConsole(page);
  await page.keyboard.type('a');
  // The picker has the keyboard before its key is let go.
  await page.keyboard.down('Shift');
  await page.keyboard.insertText('🐟');
  await page.keyboard.up('Shift');
  await page.keyboard.type('b');
  await expect(lines(page)).toContainText('# a🐟b');
});

test('there are eighty columns in every window, and the guest can be told how many', async ({ page }) => {
  await openConsole(page);
  for (const [width, height] of [
    [1920, 1080],
    [1280, 800],
    [1024, 600],
    [640, 400],
  ] as const) {
    await page.setViewportSize({ width, height });
    const button = page.getByRole('button', { name: /^Fix line wrapping / });
    await expect.poll(async () => Number(/(\d+) ×/.exec((await button.textContent()) ?? '')?.[1])).toBeGreaterThanOrEqual(80);
  }
  await page.setViewportSize({ width: 1280, height: 800 });
  await page.getByRole('button', { name: /^Fix line wrapping / }).click();
  await expect(lines(page)).toContainText(/stty rows \d+ cols \d+/);
  await expect(page.getByRole('textbox', { name: 'Console of tiny-1' })).toBeFocused();
});

test('Ctrl with plus, minus and 0 changes its letters alone', async ({ page }) => {
  await openConsole(page);
  const size = () => lines(page).evaluate((rows) => parseFloat(getComputedStyle(rows).fontSize));
  const heading = () => page.getByRole('heading', { name: 'tiny-1' }).evaluate((text) => getComputedStyle(text).fontSize);
  const [letters, title] = [await size(), await heading()];
  await page.keyboard.press('Control++');
  await page.keyboard.press('Control++');
  await expect.poll(size).toBeGreaterThan(letters + 1);
  await page.keyboard.press('Control+-');
  await page.keyboard.press('Control+0');
  await expect.poll(size).toBe(letters);
  expect(await heading()).toBe(title);
});
