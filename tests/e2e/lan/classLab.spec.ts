// A teacher gives a class a lab, and two students on different hosts finish it, each in a browser of their own.

import { readFileSync } from 'node:fs';

import { expect, test, type Browser, type Page } from '@playwright/test';

import { findViolations } from '../support/axe.ts';
import { AppPage } from '../support/fixtures.ts';
import { variable } from './environment.ts';

const SOLUTION = {
  client: 'ip route add default via 10.0.1.1',
  router: 'sysctl -w net.ipv4.ip_forward=1',
  server: 'ip route add default via 10.0.2.1',
};

const press = (page: Page, name: string | RegExp) => page.getByRole('button', { name, exact: true }).click();
const saveScreenshot = (page: Page, name: string) => page.screenshot({ path: test.info().outputPath(`${name}.png`) });

class Student {
  private readonly loggedIn = new Set<string>();
  private commandCount = 0;

  constructor(readonly page: Page) {}

  static async signIn(browser: Browser, link: string): Promise<Student> {
    const page = await browser.newPage({ ignoreHTTPSErrors: true, viewport: { width: 1366, height: 768 } });
    await page.goto(link);
    await expect(page.getByRole('button', { name: /^(client|router|server) running/ })).toHaveCount(3);
    return new Student(page);
  }

  /** Types a command into an instance's console, and returns whether it has succeeded. */
  async run(node: string, command: string): Promise<boolean> {
    const app = new AppPage(this.page);
    await press(this.page, `${node} running`);
    await expect(app.consoleText()).toContainText(this.loggedIn.has(node) ? `${node}:` : `${node} login:`);
    await app.console().click();

    if (!this.loggedIn.has(node)) {
      await this.page.keyboard.type('root\n');
      await expect(app.consoleText()).toContainText(/:(\/root|~)#/);
      this.loggedIn.add(node);
    }

    const marker = `status-${String((this.commandCount += 1))}=`;
    await this.page.keyboard.type(`${command} >/dev/null; echo ${marker}$?\n`);
    await expect(app.consoleText()).toContainText(new RegExp(`${marker}\\d`));
    return (await app.consoleText().innerText()).includes(`${marker}0`);
  }

  async solve(): Promise<void> {
    for (const [node, command] of Object.entries(SOLUTION)) expect(await this.run(node, command), command).toBe(true);
  }

  async expectCheck(summary: string): Promise<void> {
    await press(this.page, 'Check');
    await expect(this.page.getByRole('region', { name: 'Checks' }).getByRole('status')).toContainText(summary);
  }
}

/** Creates the class, and returns its personal links in the order of the names. */
async function createClass(page: Page, names: readonly string[]): Promise<string[]> {
  const dialog = page.getByRole('dialog');
  await new AppPage(page).openPage('Users');
  await press(page, 'New class…');
  await dialog.getByLabel('Class name').fill('Networks');
  await dialog.getByLabel('Template').selectOption('None: only labs');
  await dialog.getByRole('textbox', { name: 'Roster' }).fill(names.join('\n'));
  await press(page, `Add ${String(names.length)} students`);

  // The hosts have a second address, which the test's desktop cannot reach. It may arrive in the field during the typing.
  const { origin } = new URL(page.url());
  const links = dialog.locator('li pre');
  await expect(async () => {
    await dialog.getByLabel('Sign-in address').fill(origin);
    await expect(links).toContainText(
      names.map(() => `${origin}/#key=`),
      { timeout: 1000 },
    );
  }).toPass();

  const texts = await links.allTextContents();
  await page.keyboard.press('Escape');
  return texts;
}

test('two students finish a lab without reaching each other’s', async ({ page, browser }) => {
  await page.goto(variable('LOGIN_LINK'));
  await page.getByRole('dialog', { name: 'Account' }).getByRole('button', { name: 'Close' }).click();
  const [adaLink = '', meiLink = ''] = await createClass(page, ['Ada', '李梅']);
  const rows = page.getByRole('table', { name: 'Results' }).locator('tbody tr');

  await test.step('the teacher assigns the lab, whose copies go to different hosts', async () => {
    await page.getByRole('listitem').filter({ hasText: 'Two networks and a router' }).getByRole('button', { name: 'Assign…' }).click();
    await expect(page.getByRole('dialog')).toContainText('There is room for 2 copies, on 2 hosts.');
    await saveScreenshot(page, 'assign');
    await press(page, 'Assign lab');

    await expect(rows).toContainText([/Ready/, /Ready/]);
    expect((await rows.locator('small').allTextContents()).sort()).toEqual(['atlas', 'borea']);
  });

  const ada = await Student.signIn(browser, adaLink);
  const mei = await Student.signIn(browser, meiLink);

  await test.step('one student’s work does not help the other', async () => {
    await ada.solve();
    await ada.expectCheck('You have completed the lab');
    await mei.expectCheck('0 of 3 passed');
    expect(await findViolations(mei.page)).toEqual([]);
    await saveScreenshot(mei.page, 'failed');
  });

  await test.step('an address in one copy does not exist in the other', async () => {
    await mei.solve();
    await ada.run('server', 'ip address add 10.0.2.77/24 dev eth0');

    expect(await ada.run('client', 'ping -c 2 -W 3 10.0.2.77')).toBe(true);
    expect(await mei.run('client', 'ping -c 2 -W 3 10.0.2.77')).toBe(false);
  });

  await test.step('a pulled cable fails the checks until it is plugged in', async () => {
    await press(mei.page, 'Pull the cable between router and servers');
    await expect(mei.page.getByRole('button', { name: 'Plug in the cable between router and servers' })).toBeEnabled();
    await mei.expectCheck('1 of 3 passed');
    await saveScreenshot(mei.page, 'cable');

    await press(mei.page, 'Plug in the cable between router and servers');
    expect(await mei.run('client', 'ping -c 3 -W 3 10.0.2.10')).toBe(true);
    await mei.expectCheck('You have completed the lab');
  });

  await test.step('the teacher exports the results', async () => {
    await expect(page.getByText('Completed by 2 of 2 students.')).toBeVisible();
    await saveScreenshot(page, 'results');

    const download = page.waitForEvent('download');
    await press(page, 'Export CSV');
    expect(readFileSync(await (await download).path(), 'utf8')).toMatch(/\n"Ada","ada",1,1,1,3,.*\r\n"李梅","limei",1,1,1,3,/);
  });
});
