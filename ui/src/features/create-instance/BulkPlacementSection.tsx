import type { InstanceBatch, BatchPreview, PlacementPreview } from '../../api/generated/contract';
import { describeBatchFailure, explainUnusedHosts, countPerHost } from '../../domain/batch';
import { createHostNamer } from '../../domain/displayNames';
import { useI18n } from '../../i18n/useI18n';
import type { Platform } from '../../platform';
import { useSession } from '../../session';
import styles from './NewInstanceDialog.module.css';
import { useLivePreview } from './useLivePreview';

interface BulkPlacementSectionProps {
  batch: InstanceBatch;
  batchPreview: BatchPreview | undefined;
  /** Each host's placement result for a single instance of the batch. */
  preview: PlacementPreview | undefined;
}

/** Limit on the listed hosts that get no instances. */
const MAX_UNUSED_HOSTS = 3;

/** Shows how many instances of a batch each host would get, or why the batch does not fit. */
export function BulkPlacementSection({ batch, batchPreview, preview }: BulkPlacementSectionProps) {
  const session = useSession();
  const i18n = useI18n();
  const { hosts, order: hostIds } = session.pool((state) => state.pool);
  const namer = createHostNamer(i18n);
  const getHostName = (id: string) => {
    const host = hosts.get(id);
    return host ? namer.within(host) : id;
  };
  const unusedHosts = batchPreview?.outcome === 'places' && preview ? explainUnusedHosts(batchPreview.machines, preview.verdicts, hosts, getHostName) : [];
  return (
    <section className={styles.places} aria-label={i18n.t('start.bulk.places')} aria-live="polite">
      <h3>{i18n.t('start.bulk.places')}</h3>
      {batchPreview?.outcome === 'places' && (
        <ul>
          {countPerHost(batchPreview.machines, hostIds).map(([hostId, count]) => (
            <li key={hostId}>{i18n.t('start.bulk.place', { count, host: getHostName(hostId) })}</li>
          ))}
          {unusedHosts.slice(0, MAX_UNUSED_HOSTS).map(([hostId, reason]) => (
            <li key={hostId} className={styles.without}>
              {i18n.t('start.bulk.without', { host: getHostName(hostId), why: i18n.format(reason) })}
            </li>
          ))}
          {unusedHosts.length > MAX_UNUSED_HOSTS && (
            <li className={styles.without}>{i18n.t('placement.more', { count: unusedHosts.length - MAX_UNUSED_HOSTS })}</li>
          )}
        </ul>
      )}
      {batchPreview?.outcome === 'refused' && (
        <div className={styles.refused}>
          {describeBatchFailure(batchPreview.failure, batch.apart, getHostName, batch.request.spec.placement?.group ?? '').map((reason) => (
            <p key={reason.key}>{i18n.format(reason)}</p>
          ))}
        </div>
      )}
      {batchPreview?.outcome === 'port_repeated' && (
        <div className={styles.refused}>
          <p>{i18n.join(i18n.t('error.port_taken.repeated', { port: String(batchPreview.port) }), i18n.t('error.port_taken.repeated.remedy'))}</p>
        </div>
      )}
    </section>
  );
}

/** Returns the placement preview for a batch. */
export function useBatchPreview(batch: InstanceBatch | undefined): BatchPreview | undefined {
  return useLivePreview(batch, fetchBatchPreview);
}

const fetchBatchPreview = (platform: Platform, batch: InstanceBatch) => platform.call('batch_preview', { batch });
