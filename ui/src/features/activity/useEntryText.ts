import { useMemo } from 'react';

import type { ActivityEntry } from '../../api/generated/contract';
import { describeActivity } from '../../domain/activityTimeline';
import { createHostNameFormatter, findLocalHostName, instanceLabel } from '../../domain/displayNames';
import { describeError } from '../../domain/errors';
import { formatDateTime, formatElapsed } from '../../domain/format';
import { findInstance, listDuplicateNotes } from '../../domain/pool';
import { describeScalingEvent } from '../../domain/services';
import { useI18n } from '../../i18n/useI18n';
import { useSession } from '../../session';

/** Returns a function that describes an entry, including the cause of its error, if any. */
export function useEntryDescriber(): (entry: ActivityEntry) => string {
  const i18n = useI18n();
  const summarize = useEntrySummarizer();
  return (entry) => {
    // Omit a cause that would only repeat that the host is unreachable.
    const error = entry.kind === 'machine_unreachable' && entry.error?.code === 'unreachable' && !entry.error.details['why'] ? null : entry.error;
    const cause = error && describeError(error, i18n).cause.replace(/[.。]$/, '');
    return cause === null ? summarize(entry) : i18n.t('activity.refused.because', { what: summarize(entry), cause });
  };
}

/** Returns a function that describes an entry without its error. */
export function useEntrySummarizer(): (entry: ActivityEntry) => string {
  const i18n = useI18n();
  const session = useSession();
  const localHostName = session.pool((state) => findLocalHostName(state.pool.hosts));
  return useMemo(() => {
    const labels = {
      hostName: createHostNameFormatter(localHostName, i18n),
      unnamedHost: i18n.t('activity.unknown_host'),
      unnamedInstance: { title: i18n.t('activity.something'), within: i18n.t('activity.something.within') },
      instanceByNote: {
        title: (note: string) => i18n.t('activity.noted', { note }),
        within: (note: string) => i18n.t('activity.noted.within', { note }),
      },
      duration: (ms: number) => formatElapsed(ms, i18n.locale),
      time: (timestamp: string) => formatDateTime(new Date(timestamp), i18n.locale),
    };
    return (entry) => {
      const { instance, instance_id: id } = entry;
      if (entry.change && instance !== null) return describeScalingEvent(instance, entry.change, i18n);
      const { pool } = session.pool.getState();
      // A deleted instance keeps the name recorded in the entry, even if the pool still has an instance with that ID.
      const current = id === null || entry.kind === 'instance_deleted' ? undefined : findInstance(pool, id)?.instance;
      if (entry.kind === 'instance_created' && current?.left_of !== undefined && entry.machine !== null) {
        return i18n.t('activity.instance_left_over', { instance: current.spec.name, name: current.left_of, host: labels.hostName.within(entry.machine) });
      }
      const displayName = current && instanceLabel(current, listDuplicateNotes(pool));
      return i18n.format(
        describeActivity({ ...entry, instance: current?.spec.name ?? instance }, labels, displayName === current?.spec.name ? undefined : displayName),
      );
    };
  }, [localHostName, i18n, session]);
}
