// An installer ISO: Tiny Linux, which copies a system to the first disk and reboots. Only that system shows a menu.

import { execFileSync } from 'node:child_process';
import { cpSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { GRUB_RESCUE_ISO, IMAGES_ENV_VAR } from './image.ts';

const INSTALL_SCRIPT = `busybox --install -s /bin
mount -t devtmpfs dev /dev
for module in $(cat /etc/modules); do insmod /lib/modules/$module; done
dd if=/system of=/dev/vda bs=1M conv=fsync && reboot -f
`;
const GRUB_CONFIG = `linux /kernel console=ttyS0 quiet cryptomgr.notests no_timer_check rdinit=/bin/busybox -- sh /install
initrd /initrd /payload
boot
`;

/** Builds `installer.iso` in `dir`, and returns its path. */
export function buildInstaller(dir: string): string {
  const [images, root, iso] = [process.env[IMAGES_ENV_VAR] ?? '', join(dir, 'installer'), join(dir, 'installer.iso')];
  const manifest = JSON.parse(readFileSync(join(images, 'manifests/tiny-linux.json'), 'utf8')) as Record<'kernel' | 'initrd', { sha256: string }>;
  mkdirSync(join(root, 'boot/grub'), { recursive: true });
  for (const file of ['kernel', 'initrd'] as const) cpSync(join(images, `blobs/sha256-${manifest[file].sha256}`), join(root, file));
  // It is a hybrid image, so it also boots as a hard disk.
  cpSync(GRUB_RESCUE_ISO, join(dir, 'system'));
  writeFileSync(join(dir, 'install'), INSTALL_SCRIPT);
  execFileSync('cpio', ['-o', '--quiet', '-H', 'newc', '-O', join(root, 'payload')], { cwd: dir, input: 'install\nsystem\n' });
  writeFileSync(join(root, 'boot/grub/grub.cfg'), GRUB_CONFIG);
  execFileSync('grub-mkrescue', ['--directory=/usr/lib/grub/i386-pc', '--locales=', '--fonts=', '--themes=', '-o', iso, root], { stdio: 'pipe' });
  return iso;
}
