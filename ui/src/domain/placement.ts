// Describes placement results and host connections, and decides what dropping a template on the map does.

import type { ErrorCode, ConnectionState, InstanceSpec, Mib, PoolHost, PlacementPreview, Refusal, PlacementResult } from '../api/generated/contract';
import { isOutdatedAgentError } from './agentRevision';
import type { MessageKey } from '../i18n/en';
import type { I18n } from '../i18n/useI18n';
import { joinStateOf } from './clusterNetwork';
import { imageCopyMib } from './images';
import type { Message } from './message';
import { formatStorages } from './storageChoice';

/** The tag of hosts that can give an instance a LAN address. Must match `POOL_NETWORK` in the `api-types` crate. */
const POOL_NETWORK_TAG = 'pool-network';

/** Describes a refusal with its numbers: "needs 8 GiB, castor has 2.5 GiB free". */
export function describeRefusal(refusal: Refusal, hostName: string): Message {
  switch (refusal.reason) {
    case 'unreachable':
      return { key: 'refusal.unreachable', values: { host: hostName } };
    case 'no_engine':
      return { key: refusal.needed === null ? 'refusal.no_engine' : `refusal.no_engine.${refusal.needed}`, values: { host: hostName } };
    case 'insufficient_memory':
      return {
        key: 'refusal.insufficient_memory',
        values: { host: hostName, needed: refusal.needed_mib, free: refusal.free_mib },
      };
    case 'insufficient_disk':
      return {
        key: 'refusal.insufficient_disk',
        values: { host: hostName, needed: refusal.needed_mib, free: refusal.free_mib },
      };
    case 'too_many_vcpus':
      return {
        key: 'refusal.too_many_vcpus',
        values: { host: hostName, needed: refusal.needed, threads: refusal.threads },
      };
    case 'image_missing':
      return { key: 'refusal.image_missing', values: { host: hostName, image: refusal.image } };
    case 'image_corrupt':
      return { key: 'refusal.image_corrupt', values: { host: hostName, image: refusal.image } };
    case 'draining':
      return { key: 'refusal.draining', values: { host: hostName } };
    case 'asleep':
      return { key: 'refusal.asleep', values: { host: hostName } };
    case 'network_blocked':
      return { key: 'refusal.network_blocked', values: { host: hostName } };
    case 'pinned_elsewhere':
      return { key: 'refusal.pinned_elsewhere', values: { pinned: refusal.machine } };
    case 'wrong_hardware':
      return refusal.has === null
        ? { key: 'refusal.wrong_hardware_unknown', values: { host: hostName, wanted: refusal.wanted } }
        : { key: 'refusal.wrong_hardware', values: { host: hostName, wanted: refusal.wanted, has: refusal.has } };
    case 'storage_full':
      return {
        key: 'refusal.storage_full',
        values: { host: hostName, storage: refusal.storage, needed: refusal.needed_mib, free: refusal.free_mib },
      };
    case 'storage_missing':
      return { key: 'refusal.storage_missing', values: { host: hostName, storage: refusal.storage } };
    case 'too_many_vcpus_promised':
      return {
        key: 'refusal.too_many_vcpus_promised',
        values: { host: hostName, needed: refusal.needed, left: refusal.left, limit: refusal.limit },
      };
    case 'too_busy':
      return {
        key: 'refusal.too_busy',
        values: { host: hostName, expected: refusal.expected_percent, limit: refusal.limit_percent },
      };
    case 'feature_missing':
      return { key: `refusal.feature.${refusal.feature.kind}`, values: { host: hostName, name: 'name' in refusal.feature ? refusal.feature.name : '' } };
    case 'insufficient_devices':
      return {
        key: refusal.total === 0 ? 'refusal.device_missing' : 'refusal.insufficient_devices',
        values: { host: hostName, device: refusal.device, needed: refusal.needed, free: refusal.free, total: refusal.total },
      };
    case 'tag_missing':
      return { key: refusal.tag === POOL_NETWORK_TAG ? 'refusal.no_lan' : 'refusal.tag_missing', values: { host: hostName, tag: refusal.tag } };
    case 'tag_forbidden':
      return { key: 'refusal.tag_forbidden', values: { host: hostName, tag: refusal.tag } };
    case 'site_wrong':
      return refusal.has === null
        ? { key: 'refusal.site_wrong_unknown', values: { host: hostName, wanted: refusal.wanted } }
        : { key: 'refusal.site_wrong', values: { host: hostName, wanted: refusal.wanted, has: refusal.has } };
    case 'site_forbidden':
      return { key: 'refusal.site_forbidden', values: { host: hostName, site: refusal.site } };
    case 'name_taken':
      return { key: 'refusal.name_taken', values: { host: hostName, name: refusal.name } };
    case 'not_together':
      return { key: 'refusal.not_together', values: { host: hostName, with: refusal.with } };
    case 'not_apart':
      return { key: 'refusal.not_apart', values: { host: hostName, from: refusal.from } };
    case 'breaks_recovery':
      return {
        key: 'refusal.breaks_recovery',
        values: { failure: refusal.failure, count: refusal.stranded },
      };
  }
}

/**
 * The host to use if the user has not chosen one: the best host other than this computer, which may be disconnected
 * at any time. This computer is used only if no other host fits.
 */
export function defaultHostFor({ verdicts: results, best }: PlacementPreview, hosts: ReadonlyMap<string, Pick<PoolHost, 'address'>>): string | null {
  const isLocal = (hostId: string) => hosts.get(hostId)?.address.kind === 'local';
  if (best === null || !isLocal(best)) return best;
  const remoteFits = results.filter(({ machine: hostId, refusals }) => refusals.length === 0 && !isLocal(hostId));
  return remoteFits.sort((a, b) => b.score - a.score)[0]?.machine ?? best;
}

/** Whether other hosts form a cluster network that this host is not in, which isolates its instances. */
export function isIsolatedHost(id: string, hosts: ReadonlyMap<string, PoolHost>): boolean {
  const host = hosts.get(id);
  return host !== undefined && joinStateOf(host) !== 'linked' && [...hosts.values()].some((other) => joinStateOf(other) === 'linked');
}

/** Why a host is ruled out before placement: it shares no cluster network with the instance's host, or cannot import the VM. */
export type HostExclusion = 'no_route' | 'files_elsewhere';

/** Describes an exclusion in the style of a refusal. */
export function describeExclusion(exclusion: HostExclusion): Message {
  return { key: exclusion === 'no_route' ? 'placement_result.unlinked' : `import.excluded.${exclusion}` };
}

/** How well a host suits the item being dragged. */
export type PlacementFit = 'best' | 'fits' | 'refused';

export function placementFitOf(result: PlacementResult, best: string | null): PlacementFit {
  if (result.refusals.length > 0) return 'refused';
  return result.machine === best ? 'best' : 'fits';
}

/** The scheduler sees a witness as a host in maintenance mode without memory or a hypervisor, which would mislead. */
export function describeRefusals(refusals: readonly Refusal[], hostName: string, host: PoolHost | undefined): Message[] {
  return host?.host?.witness ? [{ key: 'refusal.witness', values: { host: hostName } }] : refusals.map((refusal) => describeRefusal(refusal, hostName));
}

/** Describes a placement result in one line: the first refusal, or the fit and the memory remaining. */
export function describePlacementResult(result: PlacementResult, best: string | null, hostName: string, memoryAfter: Mib, host?: PoolHost): Message {
  const [firstRefusal] = describeRefusals(result.refusals, hostName, host);
  if (firstRefusal) return firstRefusal;
  const key = result.machine === best ? 'placement_result.best' : 'placement_result.fits';
  return { key, values: { left: memoryAfter } };
}

/**
 * Says of a host that fits where the disks would go, and how much of an image it must copy first. `newSpec` is
 * undefined for an existing instance, whose disks include what it needs of its image.
 */
export function listDataNotes(
  { refusals, storages = [] }: PlacementResult,
  host: PoolHost | undefined,
  newSpec: InstanceSpec | undefined,
  i18n: I18n,
): string[] {
  if (refusals.length > 0) return [];

  const notes = storages.length > 0 ? [i18n.t('placement_result.storage', { storages: formatStorages(storages, i18n) })] : [];
  const copyMib = host && newSpec ? imageCopyMib(host, newSpec) : 0;
  return copyMib > 0 ? [...notes, i18n.t('placement_result.copy', { size: copyMib })] : notes;
}

/** Formats a verdict, followed by its notes. */
export function formatVerdict(verdict: Message, notes: readonly string[], i18n: I18n): string {
  return [i18n.format(verdict), ...notes].join(' · ');
}

/** Where an item was dropped: on a host, on the map background (`water`) or outside the map. */
export type DropTarget = { readonly kind: 'machine'; readonly id: string } | { readonly kind: 'water' } | { readonly kind: 'outside' };

/** The effect of a drop. Pointer, keyboard and menu input all share this logic. */
export type DropOutcome =
  | { readonly kind: 'create'; readonly host: string }
  | { readonly kind: 'refused'; readonly host: string; readonly refusals: readonly Refusal[] }
  | { readonly kind: 'nowhere_fits' }
  | { readonly kind: 'cancelled' };

/** Decides the effect of a drop on `target`, given every host's placement result. */
export function resolveDrop(preview: PlacementPreview, target: DropTarget): DropOutcome {
  switch (target.kind) {
    case 'outside':
      return { kind: 'cancelled' };
    case 'water':
      return preview.best === null ? { kind: 'nowhere_fits' } : { kind: 'create', host: preview.best };
    case 'machine': {
      const result = preview.verdicts.find((candidate) => candidate.machine === target.id);
      // A host added after the preview has no result yet, so let that host decide.
      if (result === undefined || result.refusals.length === 0) {
        return { kind: 'create', host: target.id };
      }
      return { kind: 'refused', host: target.id, refusals: result.refusals };
    }
  }
}

/** Messages for a refused connection, by error code. */
const REFUSED_CONNECTION_KEYS: Partial<Record<ErrorCode, MessageKey>> = {
  authentication_failed: 'connection.password',
  passphrase_needed: 'connection.passphrase',
  another_agent: 'connection.another_agent',
};

/** Longer waits are shown in minutes. */
const MAX_COUNTDOWN_SECONDS = 90;

/** Unlike a desktop, the practice pool knows why a host is unreachable. */
const SIMULATED_OUTAGES = ['off', 'booting', 'isolated'] as const;

/** Describes a connection's state, with the time until the next retry. */
export function describeConnection(connection: ConnectionState, nowMs: number): Message {
  switch (connection.state) {
    case 'connecting':
      return { key: 'connection.connecting' };
    case 'connected':
      return { key: 'connection.connected' };
    case 'refused':
      if (isOutdatedAgentError(connection.error)) return { key: 'connection.outdated_agent' };
      if (connection.error.details['why'] === 'questions') return { key: 'connection.questions' };
      return { key: REFUSED_CONNECTION_KEYS[connection.error.code] ?? 'connection.refused' };
    case 'unreachable': {
      const outage = SIMULATED_OUTAGES.find((candidate) => candidate === connection.error.details['outage']);
      if (outage) return { key: `practice.outage.${outage}` };
      const seconds = Math.ceil((Date.parse(connection.retry_at) - nowMs) / 1000);
      if (seconds > MAX_COUNTDOWN_SECONDS) return { key: 'connection.unreachable_later', values: { minutes: Math.round(seconds / 60) } };
      return seconds > 0 ? { key: 'connection.unreachable_retry', values: { seconds } } : { key: 'connection.unreachable' };
    }
  }
}

/** Counts the hosts in total and by the reason they are not connected. */
export function countHostsByHealth(hosts: Iterable<PoolHost>): Record<'total' | 'away' | 'refused' | 'asleep' | 'restarts', number> {
  const counts = { total: 0, away: 0, refused: 0, asleep: 0, restarts: 0 };
  for (const host of hosts) {
    counts.total += 1;
    // A host that was suspended or rebooted from this app is expected to be unreachable.
    if (host.link.state === 'unreachable') counts[host.restarts ? 'restarts' : host.asleep ? 'asleep' : 'away'] += 1;
    if (host.link.state === 'refused') counts.refused += 1;
  }
  return counts;
}
