// How physical disks are named and coloured.

import type { MirrorMember, PhysicalDisk, PhysicalDiskState } from '../api/generated/contract';
import { describeFinding } from '../domain/physicalDisks';
import { formatStorages } from '../domain/storageChoice';
import type { I18n } from '../i18n/useI18n';
import type { Tone } from '../primitives/Page';

/** From most to least urgent. */
export const HEALTH_ORDER: readonly PhysicalDiskState[] = ['failing', 'warning', 'unknown', 'healthy'];

export const HEALTH_TONES: Readonly<Record<PhysicalDiskState, Tone>> = { failing: 'no', warning: 'warn', unknown: 'plain', healthy: 'ok' };

/** Names a disk unambiguously: "WD Red 4TB (sdb)". */
export function diskTitle({ model, device }: PhysicalDisk, i18n: I18n): string {
  return model === undefined ? device : i18n.t('disks.named', { model, device });
}

export function formatTransport({ transport }: PhysicalDisk): string | undefined {
  return transport === 'nvme' ? 'NVMe' : transport?.toUpperCase();
}

export function describeUsage({ usage, storages }: PhysicalDisk, i18n: I18n): string {
  return i18n.t(`disks.usage.${usage}`, { storages: formatStorages(storages, i18n) });
}

/** Describes a disk in a list to choose from. */
export function diskOption(disk: PhysicalDisk, i18n: I18n): { value: string; label: string } {
  return { value: disk.id, label: i18n.t('disks.option', { disk: diskTitle(disk, i18n), size: disk.size_mib, usage: describeUsage(disk, i18n) }) };
}

export function describeFindings({ health }: PhysicalDisk, i18n: I18n): string {
  return i18n.join(...health.findings.map((finding) => i18n.format(describeFinding(finding))));
}

export function describeMirror({ state, is_degraded: isDegraded, sync_percent: percent }: MirrorMember, i18n: I18n): string {
  if (state === 'failed') return i18n.t('disks.mirror.failed');
  if (percent !== undefined) return i18n.t(state === 'rebuilding' ? 'disks.mirror.rebuilding.percent' : 'disks.mirror.syncing', { percent });
  return i18n.t(state === 'in_sync' && isDegraded ? 'disks.mirror.degraded' : `disks.mirror.${state}`);
}
