// What needs the user's attention in the pool, each with its remedies.

import type { HostFailureReport, Incident, PoolHost, Problem, Safeguard, ServiceState } from '../api/generated/contract';
import type { MessageKey } from '../i18n/en';
import type { I18n } from '../i18n/useI18n';
import { listBackupCoverage, type BackupReports } from './backupCoverage';
import { unaddedPeerNames } from './clusterNetwork';
import { createHostNamer, formatNameList, formatNameWithNote } from './displayNames';
import { describeError } from './errors';
import { describeCleanup, findFailoverCleanups } from './failoverCleanup';
import { formatList } from './format';
import { formatProblemDetail, isResolved, isUnexpectedlyDown, listHostProblems, listLostInstanceNames, urgentProblems, type HostProblem } from './health';
import { summarizeHa } from './highAvailability';
import { describeIncident, isDown, lacksVoters } from './incidents';
import { phaseOf } from './lifecycle';
import type { ProblemKind } from './manual';
import { partitionByRecoverability } from './migration';
import { describeConnection } from './placement';
import { describePlanProgress, planProgressPercent } from './planExecution';
import { describeFailoverCapacity } from './plans';
import { SECTION_FEATURES, type PlatformFeature } from './platformFeatures';
import { countFailedInstances, NO_INSTANCES, type Pool } from './pool';
import { describeOutcome, type ProtectionCheck, type UnannouncedLoss } from './protectionCheck';
import { listCopies } from './rehearsal';
import { degradedServices, describeServiceProblem } from './serviceMembers';
import { listServices } from './services';
import { LOCAL_DISK } from './storageChoice';
import { listStoragePools } from './storagePools';
import { describeSyncState, failsOverAutomatically, syncStateOf } from './synchronousReplication';

/** The pages on which a problem can be fixed. */
export type RemedyPage = 'storage' | 'network' | 'backups' | 'ha' | 'settings';

/** An action that fixes a problem, or leads to where it is fixed. */
export type Remedy =
  | { readonly kind: 'open_page'; readonly page: RemedyPage }
  | { readonly kind: 'open_host' | 'replace_host' | 'fail_over' | 'simulate_failure' | 'open_disks' | 'enter_maintenance'; readonly host: string }
  | { readonly kind: 'dismiss_upgrade_notice' | 'dismiss_overruled_changes' | 'allow_guest_traffic'; readonly host: string }
  | { readonly kind: 'evacuate_disk'; readonly host: string; readonly storage: string }
  | { readonly kind: 'set_up_backups' | 'review_lost_instances' }
  | { readonly kind: 'open_instance' | 'migrate'; readonly instance: string }
  | { readonly kind: 'extend_rehearsal'; readonly rehearsal: string }
  | { readonly kind: 'open_incident'; readonly incident: string }
  | { readonly kind: 'open_service'; readonly service: ServiceState }
  | { readonly kind: 'delete_orphans' | 'replicate'; readonly ids: readonly string[] }
  | { readonly kind: 'fail_back'; readonly host: string; readonly ids: readonly string[] }
  | { readonly kind: 'check_again' | 'dismiss_check'; readonly check: string }
  | { readonly kind: 'add_hosts' | 'join_cluster_network' };

/** Returns the platform feature that a remedy needs, if any. */
export function featureOfRemedy(remedy: Remedy): PlatformFeature | undefined {
  return remedy.kind === 'open_page' ? SECTION_FEATURES[remedy.page] : undefined;
}

/** One entry of the "Needs attention" list. */
export interface AttentionItem {
  /** Stable for as long as the condition lasts. */
  readonly id: string;
  /** Selects the section of the manual. Advice has none. */
  readonly kind?: ProblemKind;
  /** Alerts are `no` or `warn`; notices are `plain` or `ok`. */
  readonly tone: 'no' | 'warn' | 'plain' | 'ok';
  readonly title: string;
  readonly detail: string;
  /** Paragraphs below `detail`. */
  readonly lines?: readonly string[];
  readonly progress?: { readonly text: string; readonly percent: number } | undefined;
  /** Shown in place of `detail`. */
  readonly incident?: Incident;
  readonly remedies: readonly Remedy[];
}

/** An entry about a problem, which always links to the manual. */
interface Alert extends AttentionItem {
  readonly kind: ProblemKind;
}

/** What is known about the pool at one moment. */
export interface PoolObservation {
  readonly pool: Pool;
  /** The latest failover capacity check. */
  readonly report: HostFailureReport | undefined;
  readonly backups: BackupReports;
  /** The open incidents. */
  readonly incidents: readonly Incident[];
  readonly protectionChecks: readonly ProtectionCheck[];
  /** False on a platform without backups. */
  readonly hasBackups?: boolean;
  readonly nowMs: number;
}

/** Lists the pool's alerts, most urgent first: what is broken now comes before what a host failure would break. */
export function listAlerts({ pool, report, backups, incidents, protectionChecks, nowMs }: PoolObservation, i18n: I18n): readonly Alert[] {
  const hosts = [...pool.hosts.values()];
  const failures = [...incidents.map((incident) => incidentAlert(incident, pool, i18n)), ...unrecordedFailureAlerts(pool, incidents, i18n)];
  const isQuorumRiskTold = incidents.some(lacksVoters) || summarizeHa(pool)?.voters.some(isUnexpectedlyDown) === true;
  return [
    ...quorumAlerts(pool, i18n),
    ...hosts.flatMap((host) => refusedHostAlerts(host, nowMs, i18n)),
    ...failures,
    ...lostInstanceAlerts(hosts, incidents, i18n),
    ...protectionChecks.flatMap((check) => protectionAlerts(check, i18n)),
    ...failedInstanceAlerts(pool, i18n),
    ...outOfSyncItems(pool, incidents, 'stale', i18n),
    // A problem that several hosts report has one id.
    ...new Map(hosts.flatMap((host) => hostProblemAlerts(pool, withoutToldProblems(host, incidents), i18n)).map((item) => [item.id, item])).values(),
    ...failedBackupAlerts(pool, backups, i18n),
    ...serviceAlerts(pool, nowMs, i18n),
    ...failbackAlerts(pool, nowMs, i18n),
    ...missingHostAlerts(hosts, i18n),
    ...capacityAlerts(pool, report, i18n),
    ...(isQuorumRiskTold ? [] : quorumRiskAlerts(pool, i18n)),
  ];
}

/** The failover capacity check, unless it is meaningless because the app does not know all of the pool's hosts. */
export function trustedFailureReport(pool: Pick<Pool, 'hosts'>, report: HostFailureReport | undefined): HostFailureReport | undefined {
  return report?.recovery.verdict === 'not_judged' || unaddedPeerNames([...pool.hosts.values()]).length > 0 ? undefined : report;
}

function quorumAlerts(pool: Pool, i18n: I18n): Alert[] {
  const { missingVoters = [], withoutQuorum = [] } = summarizeHa(pool) ?? {};
  if (missingVoters.length + withoutQuorum.length === 0) return [];
  const [key, hosts] = missingVoters.length > 0 ? (['ha.lost', missingVoters] as const) : (['ha.cut_off', withoutQuorum] as const);
  const detail = i18n.t(key, { hosts: formatList(hosts.map(createHostNamer(i18n).within), i18n.locale) });
  return [{ id: 'quorum', kind: 'no_quorum', tone: 'no', title: i18n.t('attention.no_quorum'), detail, remedies: [{ kind: 'open_page', page: 'ha' }] }];
}

function refusedHostAlerts(host: PoolHost, nowMs: number, i18n: I18n): Alert[] {
  const { id, link } = host;
  if (link.state !== 'refused') return [];
  const state = describeConnection(link, nowMs);
  // A host asks for its password again after every start of the app. The error would call that a failed login.
  const detail = state.key === 'connection.refused' ? describeError(link.error, i18n).cause : i18n.t('attention.refused.line', { state: i18n.format(state) });
  return [
    {
      id: `connection ${id}`,
      kind: 'host_refused',
      tone: 'no',
      title: i18n.t('attention.refused', { host: createHostNamer(i18n).within(host) }),
      detail,
      remedies: [{ kind: 'open_host', host: id }],
    },
  ];
}

function incidentAlert(incident: Incident, pool: Pool, i18n: I18n): Alert {
  const remedies: Remedy[] = [...incidentRemedies(incident, pool), { kind: 'open_incident', incident: incident.id }];
  return {
    id: `incident ${incident.id}`,
    kind: 'incident',
    tone: incident.instances.some(isDown) ? 'no' : 'warn',
    title: describeIncident(incident, i18n),
    detail: '',
    incident,
    remedies,
  };
}

/** Returns the actions for what is left to do in an incident. */
export function incidentRemedies({ host: failed, instances, remaining }: Incident, pool: Pool): readonly Remedy[] {
  const host = [...pool.hosts.values()].find((candidate) => candidate.host?.id === failed.id)?.id;
  const recoverable = host === undefined ? [] : partitionByRecoverability(pool, host).recoverable;
  const canFailOver = instances.some((instance) => isDown(instance) && recoverable.some(({ id }) => id === instance.id));
  const remedies = remaining.flatMap(({ kind }): Remedy[] => {
    switch (kind) {
      case 'recover_instances':
        if (host !== undefined && canFailOver) return [{ kind: 'fail_over', host }];
        return instances.some(({ state }) => state === 'lost') ? [{ kind: 'review_lost_instances' }] : [{ kind: 'open_page', page: 'backups' }];
      case 'restore_host':
        return host === undefined
          ? []
          : [
              { kind: 'open_host', host },
              { kind: 'replace_host', host },
            ];
      case 'restore_voters':
      case 'restore_replicas':
        return [{ kind: 'open_page', page: 'ha' }];
      case 'move_backups':
        return [{ kind: 'open_page', page: 'backups' }];
      case 'unknown':
        return [];
    }
  });
  // Only the most urgent step's page is offered.
  return remedies.filter((remedy, index) => remedies.findIndex(({ kind }) => kind === remedy.kind) === index);
}

/** One alert for each host that the app or HA cannot reach and that has no incident: not yet, or not without HA. */
function unrecordedFailureAlerts(pool: Pool, incidents: readonly Incident[], i18n: I18n): Alert[] {
  const hosts = [...pool.hosts.values()];
  const silent = new Set(hosts.flatMap(({ link, host }) => (link.state === 'connected' ? (host?.failover?.silent ?? []) : [])));
  const hasIncident = ({ host }: PoolHost) => incidents.some((incident) => incident.host.id === host?.id && incident.host_state === 'down');
  const isSilent = ({ link, host }: PoolHost) => link.state === 'connected' && host !== null && silent.has(host.id);
  return hosts.filter((host) => (isUnexpectedlyDown(host) || isSilent(host)) && !hasIncident(host)).map((host) => unreachableHostAlert(pool, host, i18n));
}

function unreachableHostAlert(pool: Pool, host: PoolHost, i18n: I18n): Alert {
  const { id } = host;
  const canFailOver = partitionByRecoverability(pool, id).recoverable.length > 0;
  const ha = summarizeHa(pool);
  const restarted = ha?.state === 'ready' ? (pool.instances.get(id) ?? NO_INSTANCES).filter(failsOverAutomatically) : [];
  const isQuorumAtRisk = ha?.state === 'ready' && !ha.toleratesFailure && ha.voters.includes(host);
  return {
    id: `connection ${id}`,
    kind: 'host_unreachable',
    tone: 'warn',
    title: i18n.t('attention.unreachable', { host: createHostNamer(i18n).title(host) }),
    detail: i18n.join(
      i18n.t('host.unreachable.remedy'),
      restarted.length > 0
        ? i18n.t('incident.expected', {
            names: formatNameList(
              restarted.map(({ spec }) => formatNameWithNote(spec)),
              i18n,
            ),
          })
        : undefined,
      isQuorumAtRisk && restarted.length === 0 ? i18n.t('ha.quorum_at_risk') : undefined,
    ),
    remedies: [{ kind: 'open_host', host: id }, ...(canFailOver ? [{ kind: 'fail_over', host: id } as const] : [])],
  };
}

/** Names the lost instances, except those that an incident names as lost. */
function lostInstanceAlerts(hosts: readonly PoolHost[], incidents: readonly Incident[], i18n: I18n): Alert[] {
  const told = incidents.flatMap(({ instances }) => instances.filter(({ state }) => state === 'lost').map(({ name }) => name));
  const names = listLostInstanceNames(hosts).filter((name) => !told.includes(name));
  if (names.length === 0) return [];

  return [
    {
      id: 'lost instances',
      kind: 'instances_lost',
      tone: 'no',
      title: i18n.t('problem.instances_lost'),
      detail: i18n.t('problem.instances_lost.line', { names: formatNameList(names, i18n) }),
      remedies: [{ kind: 'review_lost_instances' }],
    },
  ];
}

/** The gravest first. */
const SAFEGUARDS: readonly Safeguard[] = ['host', 'restore_points', 'scheduled_backups', 'offsite_copy', 'replica', 'unknown'];

/** Tells what a change cost beyond its preview, or that this is not known. */
function protectionAlerts({ id, change, before, outcome }: ProtectionCheck, i18n: I18n): Alert[] {
  if (!outcome || outcome.kind === 'as_announced') return [];
  const alert = { id: `protection ${id}`, kind: 'protection_lost', title: i18n.format(describeOutcome(change, outcome.kind)) } as const;
  const checkAgain: Remedy[] = before ? [{ kind: 'check_again', check: id }] : [];
  const dismiss: Remedy = { kind: 'dismiss_check', check: id };

  if (outcome.kind === 'unchecked') {
    return [{ ...alert, tone: 'warn', detail: i18n.t('protection.unchecked.line'), remedies: [...checkAgain, dismiss] }];
  }

  const { losses } = outcome;
  const lines = SAFEGUARDS.flatMap((safeguard) => {
    const names = losses.filter((loss) => loss.safeguard === safeguard).map(({ name }) => name);
    return names.length === 0 ? [] : [i18n.t(`protection.lost.${safeguard}`, { names: formatList(names, i18n.locale), count: names.length })];
  });
  return [{ ...alert, tone: 'no', detail: '', lines, remedies: [...lossRemedies(losses), ...checkAgain, dismiss] }];
}

function lossRemedies(losses: readonly UnannouncedLoss[]): Remedy[] {
  const unreplicated = losses.filter(({ safeguard }) => safeguard === 'replica').map(({ id }) => id);
  const remedies: Remedy[] = [];

  // The lost instances are on the Backups page too.
  if (losses.some(({ safeguard }) => safeguard === 'host')) remedies.push({ kind: 'review_lost_instances' });
  else if (unreplicated.length < losses.length) remedies.push({ kind: 'open_page', page: 'backups' });

  if (unreplicated.length > 0) remedies.push({ kind: 'replicate', ids: unreplicated });
  return remedies;
}

function failedInstanceAlerts(pool: Pool, i18n: I18n): Alert[] {
  // The count is cached, so a healthy pool is not scanned.
  if (countFailedInstances(pool) === 0) return [];
  const failed = [...pool.instances.values()].flat().filter((instance) => ['crashed', 'failed'].includes(phaseOf(instance)));
  return failed.map(({ id, spec }) => ({
    id: `failed ${id}`,
    kind: 'instance_failed',
    tone: 'warn',
    title: i18n.t('problem.instance_failed', { name: formatNameWithNote(spec) }),
    detail: i18n.t('problem.instance_failed.line'),
    remedies: [{ kind: 'open_instance', instance: id }],
  }));
}

/** Names the instances of connected hosts whose synchronous replica is in `state`, which HA does not start, unless an incident does. */
export function outOfSyncItems(pool: Pool, incidents: readonly Incident[], state: 'stale' | 'resynchronizing', i18n: I18n): Alert[] {
  const connected = [...pool.hosts.values()].filter(({ link }) => link.state === 'connected');
  const told = new Set(incidents.flatMap((incident) => incident.instances.filter((affected) => !affected.is_protected).map(({ id }) => id)));
  const instances = connected.flatMap(({ id }) => pool.instances.get(id) ?? []).filter((instance) => syncStateOf(instance) === state && !told.has(instance.id));
  const [first] = instances;
  if (!first) return [];
  const values = {
    names: formatNameList(
      instances.map(({ spec }) => formatNameWithNote(spec)),
      i18n,
    ),
    count: instances.length,
  };
  const percent = instances.length === 1 && state === 'resynchronizing' ? first.copy?.percent : undefined;
  return [
    {
      id: `sync ${state}`,
      kind: 'replica_out_of_sync',
      tone: state === 'stale' ? 'warn' : 'plain',
      title: i18n.t(`sync.attention.${state}`, values),
      detail: i18n.t(`sync.attention.${state}.line`),
      progress: percent === undefined ? undefined : { text: describeSyncState(state, percent, i18n), percent },
      remedies: [{ kind: 'open_page', page: 'ha' }],
    },
  ];
}

/** Where a host problem is fixed, by its title. The rest are fixed on the host's own page. */
const PAGE_BY_PROBLEM: Readonly<Partial<Record<MessageKey, RemedyPage>>> = {
  'problem.disk_almost_full': 'storage',
  'problem.disk_filling': 'storage',
  'problem.storage_lost': 'storage',
  'problem.ceph_warning': 'storage',
  'problem.ceph_error': 'storage',
  'problem.cluster_network': 'network',
  'problem.backups_late': 'backups',
  'problem.backups_damaged': 'backups',
  'problem.offsite_copy_failing': 'backups',
  'problem.offsite_copy_late': 'backups',
  'problem.backup_lock_failing': 'backups',
  'problem.backup_lock_tampered': 'backups',
  'problem.backup_settings_unreadable': 'backups',
  'problem.restore_test_failed': 'backups',
  'problem.instances_not_backed_up': 'backups',
  'problem.restore_tests_overdue': 'backups',
  'problem.replication_failing': 'ha',
  'problem.replication_late': 'ha',
  'problem.ha_unavailable': 'ha',
  'problem.ha_voters_missing': 'ha',
  'problem.ha_voter_failing': 'ha',
  'problem.witness_unavailable': 'ha',
  'problem.notifications': 'settings',
};

/** Leaves out what an incident has left to do: a missing vote, and a replica that is late or whose host has left the pool. */
function withoutToldProblems(host: PoolHost, incidents: readonly Incident[]): PoolHost {
  const told = incidents.flatMap(({ instances }) => instances.filter((instance) => !instance.is_protected).map(({ name }) => name));
  if (incidents.length === 0 || !host.host?.health) return host;
  const peers = host.host.links?.machines ?? [];
  const isTold = (problem: Problem) => {
    if (problem.kind === 'ha_voters_missing') return incidents.some(lacksVoters);
    if (problem.kind !== 'replication_late' && problem.kind !== 'replication_failing') return false;
    const isNews = problem.kind === 'replication_failing' && peers.some(({ name }) => name === problem.host);
    return !isNews && problem.instances.every((name) => told.includes(name));
  };
  return { ...host, host: { ...host.host, health: { ...host.host.health, problems: host.host.health.problems.filter((problem) => !isTold(problem)) } } };
}

/** The problems of an instance that are alerts. A failed instance has an alert of its own. */
const INSTANCE_ALERTS: readonly ProblemKind[] = ['restore_stalled', 'shutdown_overdue', 'power_cut'];

function hostProblemAlerts(pool: Pool, host: PoolHost, i18n: I18n): Alert[] {
  // A storage's state arrives with the usage figures, up to a minute before the health report names it.
  const lostStorage = listStoragePools(host)
    .filter(({ state }) => state === 'lost')
    .map(({ name }): HostProblem => ({
      id: name,
      kind: 'storage_lost',
      title: { key: 'problem.storage_lost', values: { storage: name } },
      description: { key: 'problem.storage_lost.line' },
      canWait: false,
    }));

  const instances = pool.instances.get(host.id) ?? NO_INSTANCES;
  const reported = listHostProblems(host, i18n.locale).filter((problem) => !isResolved(problem, instances));
  const ofInstances = reported.filter((problem) => INSTANCE_ALERTS.includes(problem.kind));
  const problems = new Map([...lostStorage, ...urgentProblems(reported), ...ofInstances].map((problem) => [problem.id, problem]));

  return [...problems.values()].map((problem) => {
    const { id, kind, title, lines, isShared = false, isCritical = false } = problem;
    return {
      id: isShared ? `problem ${id}` : `problem ${host.id} ${id}`,
      kind,
      tone: isCritical ? 'no' : 'warn',
      title: isShared ? i18n.format(title) : i18n.t('health.notification', { host: createHostNamer(i18n).title(host), problem: i18n.format(title) }),
      detail: formatProblemDetail(problem, i18n),
      ...(lines && { lines: lines.map(i18n.format) }),
      remedies: hostProblemRemedies(pool, problem, host),
    };
  });
}

function hostProblemRemedies(pool: Pool, problem: HostProblem, host: PoolHost): readonly Remedy[] {
  if (problem.instance !== undefined) return [{ kind: 'open_instance', instance: problem.instance }];

  const { instanceToMigrate: instance } = problem;
  if (instance !== undefined) {
    return [
      { kind: 'migrate', instance },
      { kind: 'open_instance', instance },
    ];
  }

  const direct = directRemedies(problem, host);
  const [copy] = problem.rehearsal === undefined ? [] : listCopies(pool, problem.rehearsal);
  if (copy) return [...direct, { kind: 'open_instance', instance: copy.id }];
  if (direct.length > 0) return direct;

  const page = PAGE_BY_PROBLEM[problem.title.key];
  return [page ? { kind: 'open_page', page } : { kind: 'open_host', host: host.id }];
}

/** Returns the actions that are also offered on the host's own page. */
export function directRemedies(problem: HostProblem, host: PoolHost): readonly Remedy[] {
  if (problem.rehearsal !== undefined) return [{ kind: 'extend_rehearsal', rehearsal: problem.rehearsal }];
  if (problem.kind === 'changes_overruled') return [{ kind: 'dismiss_overruled_changes', host: host.id }];
  if (problem.kind === 'defaults_changed') return [{ kind: 'dismiss_upgrade_notice', host: host.id }];
  if (problem.id === 'lacks network' && host.host?.blocking_firewall) return [{ kind: 'allow_guest_traffic', host: host.id }];
  return diskRemedies(problem, host);
}

const DISK_PROBLEMS: readonly ProblemKind[] = ['disk_failing', 'instance_io_errors', 'array_degraded'];

/** Returns the actions for a problem of a physical disk, and none for any other problem. */
export function diskRemedies({ kind, storagesToEvacuate: storages = [] }: HostProblem, host: PoolHost): readonly Remedy[] {
  if (!DISK_PROBLEMS.includes(kind)) return [];
  const openDisks: Remedy = { kind: 'open_disks', host: host.id };

  // The host cannot do without its system disk, so its instances have to leave instead.
  if (storages.includes(LOCAL_DISK)) return host.draining ? [openDisks] : [{ kind: 'enter_maintenance', host: host.id }, openDisks];

  // An evacuation includes the other storages on the same disk.
  const [storage] = storages;
  return storage === undefined ? [openDisks] : [{ kind: 'evacuate_disk', host: host.id, storage }, openDisks];
}

function failedBackupAlerts(pool: Pool, backups: BackupReports, i18n: I18n): Alert[] {
  const failed = listBackupCoverage(pool, backups).filter(({ state }) => state === 'failed');
  const error = failed[0]?.error;
  if (!error) return [];
  const title = i18n.t('attention.backups_failed', {
    names: formatNameList(
      failed.map(({ instance }) => instance.spec.name),
      i18n,
    ),
  });
  return [
    { id: 'backups', kind: 'backups_failed', tone: 'no', title, detail: describeError(error, i18n).cause, remedies: [{ kind: 'open_page', page: 'backups' }] },
  ];
}

function serviceAlerts(pool: Pool, nowMs: number, i18n: I18n): Alert[] {
  const degradedIds = new Set(degradedServices(pool, nowMs).map(({ id }) => id));
  return listServices(pool)
    .filter(({ service }) => degradedIds.has(service.id))
    .map(({ service, host }) => ({
      id: `service ${service.id}`,
      kind: 'service_degraded',
      tone: 'warn',
      title: i18n.t('health.service', { name: service.name }),
      detail: service.problem ? describeServiceProblem(pool, service.problem, createHostNamer(i18n).within(host), i18n) : i18n.t('attention.service.degraded'),
      remedies: [{ kind: 'open_service', service }],
    }));
}

function failbackAlerts(pool: Pool, nowMs: number, i18n: I18n): Alert[] {
  return findFailoverCleanups(pool, nowMs).map((cleanup) => {
    const { host, displaced, plan, orphans } = cleanup;
    return {
      id: `failback ${host.id}`,
      kind: 'failback_pending',
      tone: 'warn',
      title: i18n.format(describeCleanup(cleanup, createHostNamer(i18n).title(host))),
      detail: i18n.join(
        displaced.length > 0 ? i18n.t('ha.failback.displaced', { count: displaced.length }) : undefined,
        orphans.length > 0 ? i18n.t('ha.failback.orphans', { count: orphans.length }) : undefined,
      ),
      progress: plan && { text: i18n.t('ha.failback.moving', { progress: describePlanProgress(pool, plan, i18n) }), percent: planProgressPercent(pool, plan) },
      remedies: [
        ...(displaced.length > 0 ? [{ kind: 'fail_back', host: host.id, ids: displaced } as const] : []),
        ...(orphans.length > 0 ? [{ kind: 'delete_orphans', ids: orphans } as const] : []),
      ],
    };
  });
}

function missingHostAlerts(hosts: readonly PoolHost[], i18n: I18n): Alert[] {
  const names = unaddedPeerNames(hosts);
  if (names.length === 0) return [];
  const detail = i18n.t('cluster_network.unadded', { hosts: formatList(names, i18n.locale) });
  return [
    {
      id: 'missing hosts',
      kind: 'hosts_not_added',
      tone: 'warn',
      title: i18n.t('attention.missing_hosts', { count: names.length }),
      detail,
      remedies: [{ kind: 'add_hosts' }],
    },
  ];
}

function capacityAlerts(pool: Pool, report: HostFailureReport | undefined, i18n: I18n): Alert[] {
  const recovery = trustedFailureReport(pool, report)?.recovery;
  const failingHost = recovery?.verdict === 'stranding' ? pool.hosts.get(recovery.failure) : undefined;
  if (!recovery || !failingHost) return [];
  const title = i18n.format(describeFailoverCapacity(recovery, () => createHostNamer(i18n).within(failingHost)));
  return [
    {
      id: 'capacity',
      kind: 'failover_capacity',
      tone: 'warn',
      title,
      detail: i18n.t('attention.capacity.line'),
      remedies: [{ kind: 'simulate_failure', host: failingHost.id }],
    },
  ];
}

/** With HA enabled the user expects automatic failover, so warn if another failure would break quorum. */
function quorumRiskAlerts(pool: Pool, i18n: I18n): Alert[] {
  const ha = summarizeHa(pool);
  if (ha?.state !== 'ready' || ha.toleratesFailure || unaddedPeerNames([...pool.hosts.values()]).length > 0) return [];
  return [
    {
      id: 'quorum at risk',
      kind: 'quorum_at_risk',
      tone: 'warn',
      title: i18n.t('recovery.manual'),
      detail: i18n.t('ha.quorum_at_risk'),
      remedies: [{ kind: 'open_page', page: 'ha' }],
    },
  ];
}
