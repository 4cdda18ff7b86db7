// Placement and migration plans in a pool of two real agents.

import { join } from 'node:path';

import { Agent } from '../support/agent.ts';
import { SshServer } from '../support/sshd.ts';
import { expect, test } from '../support/fixtures.ts';

test('with two hosts, anti-affinity for three instances is refused and a drain plan goes out of date', { tag: '@long' }, async ({ app, page, backend }) => {
  // All specs share the backend, so each additional host needs its own subdirectory.
  const dir = join(backend.dir, 'boreas');
  const agent = await Agent.start(join(dir, 'agent'), 600);
  const server = await SshServer.start(join(dir, 'ssh'), agent.socket);
  await app.addHost('boreas', server);

  await test.step('refuses three instances with anti-affinity and creates nothing', async () => {
    const dialog = await app.openNewInstanceForm();
    await dialog.getByLabel('Count').fill('3');
    await dialog.getByLabel(/on a separate host/).check();
    await expect(dialog.getByText('Anti-affinity for 3 instances needs 3 hosts, but only 2 have capacity.')).toBeVisible();
    const start = dialog.getByRole('button', { name: 'Start 3' });
    await expect(start).toHaveAttribute('aria-disabled', 'true');
    await dialog.getByLabel('Count').fill('2');
    await expect(dialog.getByText('1 on boreas')).toBeVisible();
    await page.keyboard.press('Escape');
    await expect(app.instanceBlocks()).toHaveCount(0);
  });

  let name = '';
  await test.step('previews a plan that drains a host', async () => {
    await app.startInstance('Tiny Linux');
    const instance = app.instancePage();
    name = await instance.getByRole('heading', { name: /^tiny-\d+$/ }).innerText();
    // Stop the instance so that it needs no CPU: the spare CPU on boreas depends on what else the test host is
    // running.
    await instance.getByRole('button', { name: 'Shut down' }).click();
    await app.openPage('Pool');
    const block = app.instanceBlocks().filter({ hasText: name });
    await expect(block).toHaveAttribute('data-phase', 'stopped', { timeout: 60_000 });

    await app.hostButton('This computer').click({ position: { x: 12, y: 12 } });
    await page.getByRole('button', { name: 'Enter maintenance…' }).click();
    await page.getByRole('button', { name: 'Preview on map' }).click();
    const plan = app.panel('Plan');
    await expect(plan.getByText('this computer can be drained with 1 migration.')).toBeVisible();
    await expect(plan.getByRole('listitem').filter({ hasText: name }).last()).toContainText('boreas');
    await expect(block).toHaveAttribute('data-departing', 'true');
    const execute = plan.getByRole('button', { name: 'Execute plan' });
    await expect(execute).toHaveAttribute('aria-disabled', 'true');
    await expect(execute).toHaveAccessibleDescription(/^Migration needs the cluster network/);
  });

  await test.step('marks the plan as out of date when the pool changes', async () => {
    const block = app.instanceBlocks().filter({ hasText: name });
    await block.focus();
    await page.keyboard.press('Delete');
    await app.confirmDelete();
    await expect(app.instanceBlocks()).toHaveCount(0, { timeout: 30_000 });
    const plan = app.panel('Plan');
    await expect(plan.getByText('The pool has changed, so this plan is out of date.')).toBeVisible({ timeout: 30_000 });
    await expect(plan.getByText(`${name} no longer exists.`)).toBeVisible();
    await plan.getByRole('button', { name: 'Recalculate' }).click();
    await expect(plan.getByText('There are no instances on this computer to migrate.')).toBeVisible();
  });

  await app.removeHost('boreas');
  await server.stop();
  await agent.stop();
});
