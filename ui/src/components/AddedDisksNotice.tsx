import type { DiskSnapshot } from '../api/generated/contract';
import { formatList } from '../domain/format';
import { useI18n } from '../i18n/useI18n';
import { Notice } from '../primitives/Panel';

/** Names the disks that a rollback to the snapshot leaves as they are. */
export function AddedDisksNotice({ snapshot }: { snapshot: DiskSnapshot | undefined }) {
  const i18n = useI18n();
  const numbers = (snapshot?.added_disks ?? []).map((index) => String(index + 1));
  if (numbers.length === 0) return null;

  return <Notice tone="warn">{i18n.t('rollback.added_disks', { count: numbers.length, disks: formatList(numbers, i18n.locale) })}</Notice>;
}
