// Runs axe-core's WCAG checks while an instance is placed, booted and used. `page/accessibility.spec.ts` checks every page.

import { findViolations } from '../support/axe.ts';
import { expect, test } from '../support/fixtures.ts';

for (const theme of ['Light', 'Dark'] as const) {
  test(`the main views have no accessibility violations: ${theme.toLowerCase()}`, { tag: '@long' }, async ({ app, page }) => {
    await page.emulateMedia({ reducedMotion: 'reduce' });
    await app.openPage('Settings');
    await page.getByRole('radiogroup', { name: 'Theme' }).getByText(theme).click();
    await app.openPage('Pool');
    await expect(page.locator('html')).toHaveAttribute('data-theme', theme.toLowerCase());
    expect(await findViolations(page), 'pool map').toEqual([]);

    await app.dragOver('Tiny Linux, 1 GiB', 'This computer');
    expect(await findViolations(page), 'refused drag').toEqual([]);
    await page.keyboard.press('Escape');
    await app.drop();

    await page.getByRole('button', { name: /^Add host/ }).click();
    await expect(page.getByRole('dialog')).toBeVisible();
    expect(await findViolations(page), '“Add host” dialog').toEqual([]);
    await page.keyboard.press('Escape');

    await expect(await app.openNewInstanceForm()).toBeVisible();
    expect(await findViolations(page), '“New instance” form').toEqual([]);
    await page.keyboard.press('Escape');

    await page.keyboard.press('Control+k');
    await expect(page.getByRole('dialog')).toBeVisible();
    expect(await findViolations(page), 'command palette').toEqual([]);
    await page.keyboard.press('Escape');

    await app.dragOver('Tiny Linux', 'This computer');
    await expect(app.hostItem('This computer')).toHaveAttribute('data-fit', 'best');
    expect(await findViolations(page), 'accepted drag').toEqual([]);
    await app.drop();
    await app.instanceBlocks().click();
    await app.waitUntilBooted();
    expect(await findViolations(page), 'instance page').toEqual([]);
    await app.openTab('Console');
    await expect(app.consoleText()).toContainText('login:');
    expect(await findViolations(page), 'console').toEqual([]);
    await app.deleteOpenInstance();
  });
}
