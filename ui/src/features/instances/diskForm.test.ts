import { expect, it } from 'vitest';

import { buildInstance } from '../../platform/testing/scenes';
import { needsRestart } from './changeEffects';
import { diskUpdate, formatDiskSize, parseDiskSize } from './diskForm';

const spec = { ...buildInstance({ number: 1, host: 1, name: 'web-1', mib: 128 }).spec, disks: [{ size_mib: 8 }] };

it.each([
  ['20', 20_480],
  ['0,5', 512],
  ['0.125', 128],
  ['64 MiB', 64],
  ['2 TB', 2_097_152],
  ['', undefined],
  ['big', undefined],
])('parses the disk size “%s”, in GiB by default', (text, mib) => expect(parseDiskSize(text)).toBe(mib));

it.each([1, 1000, 1024, 1536, 1_024_000])('formats %d MiB without rounding', (mib) => expect(parseDiskSize(formatDiskSize(mib))).toBe(mib));

it('grows a disk live, and rejects a smaller or unchanged size', () => {
  const grown = diskUpdate(spec, 0, 16, 'nas');
  expect(grown).toEqual({ disks_mib: [16] });
  expect(grown && needsRestart(grown, { spec })).toBe(false);
  expect(diskUpdate(spec, 0, 7, '')).toBeUndefined();
  expect(diskUpdate(spec, 0, 8, '')).toBeUndefined();
});

it('adds a disk with a restart, unless it can be hot-plugged', () => {
  const added = diskUpdate(spec, 1, 4, 'nas');
  expect(added).toEqual({ disks_mib: [8, 4], storage: 'nas' });
  expect(added && needsRestart(added, { spec })).toBe(true);
  expect(added && needsRestart(added, { spec, takes_disks: true })).toBe(false);
});
