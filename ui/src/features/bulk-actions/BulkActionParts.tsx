// Components and helpers shared by the bulk action dialogs.

import type { Instance } from '../../api/generated/contract';
import { describeError } from '../../domain/errors';
import { formatList } from '../../domain/format';
import type { Message } from '../../domain/message';
import { createHostNamer, formatNameWithNote } from '../../domain/displayNames';
import { useI18n, type I18n } from '../../i18n/useI18n';
import { Disclosure, Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import type { BulkFailure } from '../../session/bulkActions';
import styles from './BulkActionDialog.module.css';

/** Further names are counted instead of listed. */
const MAX_LISTED_NAMES = 12;

/** Instances that are excluded from a bulk action for the same reason. */
export interface ExclusionGroup {
  readonly reason: Message;
  readonly names: readonly string[];
}

/** Groups excluded instances by reason. */
export function groupExclusions(exclusions: readonly { readonly instance: Instance; readonly reason: Message }[]): readonly ExclusionGroup[] {
  const groups = new Map<string, { reason: Message; names: string[] }>();
  for (const { instance, reason } of exclusions) {
    const group = groups.get(reason.key) ?? { reason, names: [] };
    group.names.push(formatNameWithNote(instance.spec));
    groups.set(reason.key, group);
  }
  return [...groups.values()];
}

/** Lists the excluded instances, one line per reason. */
export function ExclusionList({ groups }: { groups: readonly ExclusionGroup[] }) {
  const i18n = useI18n();
  return groups.map(({ reason, names }) => (
    <p key={reason.key} className={styles.quiet}>
      {i18n.t('bulk.left_out', { names: formatBulkNames(names, i18n), reason: i18n.format(reason) })}
    </p>
  ));
}

/** Formats a list of names, truncated after `MAX_LISTED_NAMES`. */
export function formatBulkNames(names: readonly string[], i18n: I18n): string {
  const hiddenCount = names.length - MAX_LISTED_NAMES;
  const items = hiddenCount > 0 ? [...names.slice(0, MAX_LISTED_NAMES), i18n.t('bulk.more', { count: hiddenCount })] : names;
  return hiddenCount > 0 ? items.join(i18n.locale.startsWith('zh') ? '、' : ', ') : formatList(items, i18n.locale);
}

export function BulkProgress({ done, count }: { done: number; count: number }) {
  const i18n = useI18n();
  const text = i18n.t('bulk.progress', { done, count });
  return (
    <div role="status">
      <progress className={styles.progress} value={done} max={count} aria-label={text} />
      <p>{text}</p>
    </div>
  );
}

/** Lists each instance for which the action failed, with its error. */
export function FailureList({ failures }: { failures: readonly BulkFailure[] }) {
  const session = useSession();
  const i18n = useI18n();
  const namer = createHostNamer(i18n);
  const { hosts } = session.pool.getState().pool;
  return (
    <ul className={styles.failures} role="alert">
      {failures.map(({ placed, error }) => {
        const host = hosts.get(placed.host);
        const { cause, remedy, details } = describeError(error, i18n);
        return (
          <li key={placed.instance.id}>
            <Notice tone="no">
              <b>{formatNameWithNote(placed.instance.spec)}</b> {host && i18n.t('instance.on', { host: namer.within(host) })}
              <p>{i18n.join(cause, remedy)}</p>
              <Disclosure title={i18n.t('details.technical')}>{details}</Disclosure>
            </Notice>
          </li>
        );
      })}
    </ul>
  );
}
