import type { PoolHost } from '../../api/generated/contract';
import { createHostNamer, formatNameList } from '../../domain/displayNames';
import { describeError, type ErrorDescription } from '../../domain/errors';
import { useI18n } from '../../i18n/useI18n';
import { Disclosure, Notice } from '../../primitives/Panel';
import styles from './Storage.module.css';
import type { HostRejection } from './useStorageAction';

/** Why hosts rejected a storage action, with one notice for each cause. */
export function RejectionNotices({ rejections }: { rejections: readonly HostRejection[] }) {
  const i18n = useI18n();
  const byCause = new Map<string, ErrorDescription & { hosts: readonly PoolHost[] }>();
  for (const { host, error } of rejections) {
    const description = describeError(error, i18n);
    byCause.set(description.cause, { ...description, hosts: [...(byCause.get(description.cause)?.hosts ?? []), host] });
  }
  if (byCause.size === 0) return null;
  return (
    <div role="alert" className={styles.rejections}>
      {[...byCause.values()].map(({ cause, remedy, details, hosts }) => (
        <Notice key={cause} tone="no">
          <b>{i18n.t('storage.form.rejected', { hosts: formatNameList(hosts.map(createHostNamer(i18n).within), i18n), cause })}</b>
          {remedy !== undefined && <p>{remedy}</p>}
          {details !== undefined && <Disclosure title={i18n.t('details.technical')}>{details}</Disclosure>}
        </Notice>
      ))}
    </div>
  );
}
