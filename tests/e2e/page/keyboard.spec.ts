// Navigation, tables, tabs, menus and forms, without a pointer.

import { expect, test } from '@playwright/test';

import { tabTo } from '../support/keyboard.ts';
import { SECTIONS, sidebarLink } from '../support/pages.ts';
import { openScene, serveTestPage } from '../support/views.ts';

test.beforeEach(async ({ page, context }) => {
  await serveTestPage(context);
  await openScene(page, 'office');
});

test('Tab and Enter open every page in the sidebar', async ({ page }) => {
  for (const section of SECTIONS) {
    await tabTo(sidebarLink(page, section));
    await page.keyboard.press('Enter');
    await expect(page.getByRole('heading', { level: 1 })).toHaveText(section);
    await expect(sidebarLink(page, section)).toHaveAttribute('aria-current', 'page');
  }
});

test('the keyboard leads from the instance table to a form, and the focus returns from it', async ({ page }) => {
  await tabTo(sidebarLink(page, 'Instances'));
  await page.keyboard.press('Enter');
  await tabTo(page.getByRole('grid', { name: 'Instances' }));
  for (const key of ['ArrowDown', 'ArrowDown', 'Enter']) await page.keyboard.press(key);
  await expect(page.getByRole('heading', { level: 1 })).toHaveText('db-01');
  await expect(page.getByRole('main')).toBeFocused();

  await tabTo(page.getByRole('tab', { name: 'Overview' }));
  for (const name of ['Console', 'Metrics', 'Hardware']) {
    await page.keyboard.press('ArrowRight');
    // The console must not take the focus from a user who only passes its tab.
    if (name === 'Console') await expect(page.locator('.xterm-rows')).toContainText('#');
    await expect(page.getByRole('tab', { name, selected: true })).toBeFocused();
  }

  const addDisk = page.getByRole('button', { name: 'Add disk…' });
  await tabTo(addDisk);
  await page.keyboard.press('Enter');
  await expect(page.getByRole('dialog').getByLabel('Size', { exact: true })).toBeFocused();
  await page.keyboard.press('Escape');
  await expect(addDisk).toBeFocused();
});

test('the keyboard leads from the palette to a host’s menu, and the focus returns from it', async ({ page }) => {
  await page.keyboard.press('Control+k');
  await expect(page.getByRole('dialog').getByRole('combobox')).toBeFocused();
  await page.keyboard.type('kvm-02');
  await page.keyboard.press('Enter');
  await expect(page.getByRole('heading', { level: 1 })).toHaveText('kvm-02');

  const more = page.getByRole('button', { name: 'More', exact: true });
  await tabTo(more);
  await page.keyboard.press('Enter');
  await page.keyboard.press('ArrowDown');
  await expect(page.getByRole('menuitem', { name: 'Add storage…' })).toBeFocused();
  await page.keyboard.press('Enter');
  await expect(page.getByRole('dialog', { name: 'Add storage on kvm-02' })).toBeVisible();
  await page.keyboard.press('Escape');
  await expect(more).toBeFocused();
});
