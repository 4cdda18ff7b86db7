// Importing a VM from files by dragging it onto a host.

import { execFileSync } from 'node:child_process';
import { copyFileSync, mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { expect, test } from '../support/fixtures.ts';
import { GRUB_RESCUE_ISO } from '../support/image.ts';

const VMX = `.encoding = "UTF-8"
displayName = "Old Shop"
guestOS = "debian12-64"
memsize = "128"
numvcpus = "1"
sata0.present = "TRUE"
sata0:0.present = "TRUE"
sata0:0.fileName = "shop.vmdk"
ethernet0.present = "TRUE"
ethernet0.virtualDev = "e1000"
ethernet0.addressType = "static"
ethernet0.address = "00:50:56:12:34:56"
`;

test('uploads a VMware VM, imports it by dragging and boots it', { tag: '@long' }, async ({ app, page, backend }) => {
  const folder = join(backend.dir, 'Old Shop');
  mkdirSync(folder);
  writeFileSync(join(folder, 'shop.vmx'), VMX);
  // The ISO is a hybrid image, so it also boots as a hard disk. This format has a descriptor and a separate extent.
  execFileSync('qemu-img', ['convert', '-f', 'raw', '-O', 'vmdk', '-o', 'subformat=monolithicFlat', GRUB_RESCUE_ISO, join(folder, 'shop.vmdk')]);

  await page.getByRole('button', { name: 'Import VMs…' }).first().click();
  const source = page.getByRole('dialog', { name: 'Import VMs' });
  await source.getByRole('radio', { name: 'Files on this computer' }).check();
  await source.getByLabel('File or folder').fill(join(folder, 'shop.vmx'));
  await expect(source.getByText(/^Upload 3 files/)).toBeVisible();
  // The browser's own files replace those at the path.
  await source.locator('input[type=file]').setInputFiles(['shop.vmx', 'shop.vmdk', 'shop-flat.vmdk'].map((name) => join(folder, name)));
  await source.getByRole('button', { name: 'Upload files' }).click();

  const vm = page.getByRole('region', { name: 'VMs to import' }).getByRole('listitem', { name: 'Old Shop' });
  await expect(vm).toContainText('Fits on this computer');
  await app.dragElementOver(vm.getByRole('button', { name: 'Old Shop' }), 'This computer');
  await expect(app.hostItem('This computer')).toHaveAttribute('data-fit', 'best');
  await app.drop();

  const review = page.getByRole('dialog', { name: 'Import Old Shop' });
  await expect(review.getByLabel('NIC 1 · 00:50:56:12:34:56')).toHaveValue('pool');
  await expect(review.getByRole('radio', { name: 'Test boot without network' })).toBeChecked();
  await review.getByRole('button', { name: 'Import VM' }).click();

  await vm.getByRole('link', { name: 'old-shop' }).click({ timeout: 60_000 });
  await app.openTab('Console');
  await app.instancePage().getByRole('radiogroup', { name: 'Console type' }).getByText('Display').click({ timeout: 30_000 });
  // The firmware's messages alone are darker than the boot menu with its highlighted line.
  await expect.poll(() => app.brightPixelRatio(page.getByRole('application', { name: /^Display of / })), { timeout: 60_000 }).toBeGreaterThan(0.03);
  await app.deleteOpenInstance();
});

test('uploads an OVA from the browser and imports it', { tag: '@long' }, async ({ app, page, backend }) => {
  const run = (program: string, ...args: string[]) => execFileSync(program, args, { cwd: backend.dir });
  const disks = ['system.vmdk', 'data.vmdk'];
  for (const disk of disks) {
    run('qemu-img', 'convert', '-f', 'raw', '-O', 'vmdk', '-o', 'subformat=streamOptimized', GRUB_RESCUE_ISO, disk);
  }
  copyFileSync(new URL('../../integration/foreign_vms/server.ovf', import.meta.url), join(backend.dir, 'server.ovf'));
  run('tar', '-cf', '旧 server (1).ova', 'server.ovf', ...disks);

  await page.getByRole('button', { name: 'Import VMs…' }).first().click();
  const source = page.getByRole('dialog', { name: 'Import VMs' });
  await source.getByRole('radio', { name: 'Files on this computer' }).check();
  await source.locator('input[type=file]').setInputFiles(join(backend.dir, '旧 server (1).ova'));
  await source.getByRole('button', { name: 'Upload files' }).click();

  const vm = page.getByRole('region', { name: 'VMs to import' }).getByRole('listitem', { name: 'from-ova' });
  await expect(vm).toContainText('Fits on this computer');
  await app.dragElementOver(vm.getByRole('button', { name: 'from-ova', exact: true }), 'This computer');
  await expect(app.hostItem('This computer')).toHaveAttribute('data-fit', 'best');
  await app.drop();
  await page.getByRole('dialog', { name: 'Import from-ova' }).getByRole('button', { name: 'Import VM' }).click();
  await vm.getByRole('link', { name: 'from-ova' }).click({ timeout: 60_000 });
  await app.deleteOpenInstance();
});
