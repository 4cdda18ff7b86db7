import { expect, test } from '@playwright/test';

import { serveTestPage, openScene } from '../support/views.ts';

test('dragging an instance to another host migrates it after confirmation', async ({ page, context }) => {
  await serveTestPage(context);
  await openScene(page, 'replicated');
  const grabPoint = async (name: string | RegExp) => {
    const box = await page.getByRole('button', { name }).boundingBox();
    if (!box) throw new Error(`${String(name)} is not visible`);
    return { x: box.x + box.width / 2, y: box.y + Math.min(14, box.height / 2) };
  };
  const from = await grabPoint(/^shop/);
  const to = await grabPoint(/^This computer: /);
  await page.mouse.move(from.x, from.y);
  await page.mouse.down();
  await page.mouse.move(to.x, to.y, { steps: 10 });
  await expect(page.getByRole('region', { name: 'Placement details' })).toBeVisible();
  await page.mouse.up();
  const dialog = page.getByRole('dialog', { name: 'Migrate shop to another host?' });
  await expect(dialog.getByLabel('Target host')).toHaveValue(/.+/);
  await dialog.getByRole('button', { name: 'Migrate' }).click();
  await page.getByRole('button', { name: /^shop/ }).click();
  await expect(page.getByText('Migrating to this computer: copying disks.')).toBeVisible();
});
