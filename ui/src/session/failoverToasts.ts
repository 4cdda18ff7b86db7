// Toasts for failovers that no incident tells, and for reassigned port forwards.

import type { Instance } from '../api/generated/contract';
import { formatList } from '../domain/format';
import type { Message } from '../domain/message';
import { instanceLabel, formatNameList } from '../domain/displayNames';
import { NO_INSTANCES, type Pool, listDuplicateNotes } from '../domain/pool';
import { endpointsOnHost } from '../domain/endpoints';
import type { I18n } from '../i18n/useI18n';
import type { IncidentStore } from './incidents';
import type { PoolStore } from './pool';
import type { ToastStore } from './toasts';

/** Long enough for a user to return to the app and pass on the new address. */
const TOAST_DURATION_MS = 120_000;

interface Dependencies {
  readonly pool: PoolStore;
  readonly incidents: IncidentStore;
  readonly toasts: ToastStore;
  readonly getHostName: (host: string) => string;
  readonly words: () => Pick<I18n, 't' | 'locale'>;
}

/**
 * Reports events of one kind in a single toast. Events that occur while it is visible are merged into it, and it is
 * dismissed when one of them is withdrawn.
 */
function createGroupedToast(
  { toasts, words }: Pick<Dependencies, 'toasts' | 'words'>,
  summaryKey: Message['key'],
): { report: (id: string, name: string, singleMessage: Message) => void; withdraw: (id: string) => void } {
  const namesById = new Map<string, string>();
  let toastId: number | undefined;
  const report = (id: string, name: string, singleMessage: Message) => {
    const { toasts: visibleToasts, show, dismiss } = toasts.getState();
    if (toastId !== undefined && visibleToasts.some((toast) => toast.id === toastId)) dismiss(toastId);
    else namesById.clear();
    namesById.set(id, name);
    const message =
      namesById.size === 1
        ? singleMessage
        : { key: summaryKey, values: { count: namesById.size, names: formatNameList([...new Set(namesById.values())], words()) } };
    toastId = show({ kind: 'said', message }, { durationMs: TOAST_DURATION_MS });
  };
  const withdraw = (id: string) => {
    if (toastId !== undefined && namesById.has(id)) toasts.getState().dismiss(toastId);
  };
  return { report, withdraw };
}

/**
 * Reports instances that have failed over, with their new addresses. Failovers from before startup and those of an
 * open incident are not reported.
 */
export function watchFailovers({ pool, incidents, toasts, getHostName, words }: Dependencies): { readonly dispose: () => void } {
  /** Keys of the failovers and port reassignments already observed, by host ID. */
  const eventsByHost = new Map<string, Set<string>>();
  const failoverToast = createGroupedToast({ toasts, words }, 'ha.recovered.several');
  const portToast = createGroupedToast({ toasts, words }, 'ha.ports_reassigned');
  /** The host that the toast names for each instance. */
  const reportedHosts = new Map<string, string>();
  const checkPool = (current: Pool) => {
    for (const [id, host] of reportedHosts) if (current.places.get(id) !== host && reportedHosts.delete(id)) failoverToast.withdraw(id);
    const displayName = (instance: Instance) => instanceLabel(instance, listDuplicateNotes(current));
    for (const host of current.hosts.values()) {
      if (host.link.state !== 'connected') continue;
      const knownEvents = eventsByHost.get(host.id);
      const events = new Set(knownEvents);
      const recordIfNew = (eventKey: string) => {
        events.add(eventKey);
        return knownEvents !== undefined && !knownEvents.has(eventKey);
      };
      for (const instance of current.instances.get(host.id) ?? NO_INSTANCES) {
        for (const { guest, host: previousPort } of instance.ports_given_up ?? []) {
          const port = instance.ports.find((forward) => forward.guest === guest)?.host;
          if (previousPort === null || port === undefined || !recordIfNew(`${instance.id} port ${String(previousPort)}`)) continue;
          const values = { name: displayName(instance), host: getHostName(host.id), taken: previousPort, port };
          portToast.report(`${instance.id} ${String(previousPort)}`, values.name, { key: 'ha.port_reassigned', values });
        }
        if (!instance.recovered || instance.recovered.is_reset || !recordIfNew(`${instance.id} ${instance.recovered.at}`)) continue;
        // A problem or an incident reports these.
        if (instance.recovered.has_storage_failed) continue;
        if (incidents.getState().open.some(({ host: failed }) => failed.id === instance.recovered?.from)) continue;
        const addresses = formatList(endpointsOnHost(current, instance, host, words()), words().locale);
        const values = { name: displayName(instance), host: getHostName(host.id), addresses };
        const key = addresses === '' ? 'ha.recovered.toast' : 'ha.recovered.toast.reached';
        failoverToast.report(instance.id, values.name, { key, values });
        reportedHosts.set(instance.id, host.id);
      }
      eventsByHost.set(host.id, events);
    }
  };
  checkPool(pool.getState().pool);
  const unsubscribe = pool.subscribe((state, previous) => {
    if (state.pool.instances !== previous.pool.instances || state.pool.hosts !== previous.pool.hosts) checkPool(state.pool);
  });
  return { dispose: unsubscribe };
}
