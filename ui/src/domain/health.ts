// Collects the problems of hosts and of the pool for display, and distinguishes planned from unplanned downtime.

import type { Instance, PoolHost, Problem } from '../api/generated/contract';
import type { I18n } from '../i18n/useI18n';
import { formatDateTime, formatDay, formatDuration, formatList } from './format';
import type { ProblemKind } from './manual';
import type { Message } from './message';
import { describeFinding } from './physicalDisks';
import { describeConnection } from './placement';
import { isRestoreStalled } from './restoring';
import { LOCAL_DISK } from './storageChoice';

/** A host problem that needs the user's attention. */
export interface HostProblem {
  /** Stable for the lifetime of the problem, even if its numbers change. */
  readonly id: string;
  readonly kind: ProblemKind;
  readonly title: Message;
  /** Sentences that precede the description. */
  readonly facts?: readonly Message[];
  /** What the problem means and how to fix it. */
  readonly description: Message;
  /** A list that follows the description. */
  readonly lines?: readonly Message[];
  /** Whether the problem is minor enough to be shown only in the host's panel. */
  readonly canWait: boolean;
  /** Whether data is about to be lost. */
  readonly isCritical?: boolean;
  /** Whether its cause is outside the host, so that several hosts may report it. */
  readonly isShared?: boolean;
  /** Id of the affected instance, whose block on the map also shows the problem. */
  readonly instance?: string;
  /** Id of the instance to stop on this host to resolve the problem. */
  readonly instanceToStop?: string;
  /** Id of the instance whose migration would resolve the problem. */
  readonly instanceToMigrate?: string;
  /** Id of the rehearsal whose extension would resolve the problem. */
  readonly rehearsal?: string;
  /** The storages on a failing disk. */
  readonly storagesToEvacuate?: readonly string[];
}

type ProblemDescription = Omit<HostProblem, 'kind'>;

/** A problem of the host that reports it, as opposed to one that it reports for the whole pool. */
type OwnProblem = Exclude<Problem, { kind: 'instances_lost' }>;

/** Names the pool's lost instances. One host reports them for all, and two may while that duty changes hands. */
export function listLostInstanceNames(hosts: Iterable<PoolHost>): readonly string[] {
  const problems = [...hosts].flatMap(({ link, host }) => (link.state === 'connected' ? (host?.health?.problems ?? []) : []));
  return [...new Set(problems.flatMap((problem) => (problem.kind === 'instances_lost' ? problem.instances : [])))];
}

/** A host's problems, most urgent first. Empty for a disconnected host, whose state is unknown. */
export function listHostProblems(host: PoolHost, locale: string): readonly HostProblem[] {
  if (host.link.state !== 'connected') return [];
  const { health } = host.host ?? {};
  const own = health?.problems.filter((problem) => problem.kind !== 'instances_lost').filter((problem) => !isPartOfHostFailure(problem, host));
  const reported = own?.map((problem) => reportedProblem(problem, locale)) ?? [];
  // The agent's comparison with the other hosts says more than one with this computer.
  const hasReportedSkew = health?.problems.some(({ kind }) => kind === 'clock_skew');
  const clock = hasReportedSkew ? undefined : clockSkewProblem(host.clock_ahead_s, locale);
  const derived = [clusterNetworkProblem(host), notificationProblem(health?.notifications.failure), clock];
  return [...host.doubles.map(duplicateInstanceProblem), ...reported, ...derived.filter((entry) => entry !== undefined)];
}

/** Formats what is known about a problem, and its remedy, without its `lines`. */
export function formatProblemDetail({ facts = [], description }: HostProblem, i18n: I18n): string {
  return i18n.join(...[...facts, description].map(i18n.format));
}

/** Whether the problem only says that another host has failed, which the pool's alerts tell once. */
function isPartOfHostFailure(problem: Problem, { host }: PoolHost): boolean {
  const peer =
    problem.kind === 'machine_silent'
      ? problem.machine
      : problem.kind === 'replication_failing' || problem.kind === 'replication_late'
        ? problem.host
        : undefined;
  return (host?.links?.machines ?? []).some(({ machine, name }) => name === peer && host?.failover?.silent?.includes(machine) === true);
}

/** The instance exists on two hosts, but the pool view lists it only on the other one. */
function duplicateInstanceProblem({ id, spec: { name } }: Instance): HostProblem {
  return {
    ...createProblem(`double ${id}`, { key: 'problem.duplicate', values: { name } }, { key: 'problem.duplicate.line' }),
    kind: 'duplicate_instance',
    instanceToStop: id,
  };
}

/** Migration, replication and services all depend on the cluster network. */
function clusterNetworkProblem({ host }: PoolHost): HostProblem | undefined {
  const why = host?.links?.trouble;
  if (why === undefined) return undefined;
  return {
    ...createProblem('links', { key: 'problem.cluster_network' }, { key: 'problem.cluster_network.line', values: { why } }),
    kind: 'cluster_network_down',
  };
}

/** A user who relies on notifications must learn that they are not being delivered. */
function notificationProblem(why: string | undefined): HostProblem | undefined {
  if (why === undefined) return undefined;
  return {
    ...createProblem('notifications', { key: 'problem.notifications' }, { key: 'problem.notifications.line', values: { why } }),
    kind: 'notification_failed',
  };
}

function clockSkewProblem(aheadSeconds: number, locale: string): HostProblem | undefined {
  if (aheadSeconds === 0) return undefined;
  const key = aheadSeconds > 0 ? 'problem.clock_ahead' : 'problem.clock_behind';
  const title = { key, values: { time: formatDuration(Math.abs(aheadSeconds) * 1000, locale) } } as const;
  // This computer's clock may be the wrong one, in which case every host shows this problem.
  return { id: 'clock', kind: 'clock_differs', title, description: { key: 'problem.clock.line' }, canWait: true };
}

function reportedProblem(problem: OwnProblem, locale: string): HostProblem {
  return { ...describeProblem(problem, locale), kind: problem.kind };
}

function describeProblem(problem: OwnProblem, locale: string): ProblemDescription {
  const { kind } = problem;
  switch (problem.kind) {
    case 'lacks': {
      const name = problem.capability;
      return {
        id: `${kind} ${name}`,
        title: { key: `capability.${name}.lacks` },
        description: { key: `capability.${name}.fix` },
        canWait: false,
      };
    }
    case 'disk_almost_full': {
      const { folder, free_gib: free } = problem;
      // Only a simulated disk has no folder.
      if (folder === '') return createProblem(kind, { key: 'practice.host.disk_full' }, { key: 'practice.host.disk_full.line' });
      const freeLabel = free === 0 ? '<1' : free;
      return createProblem(
        `${kind} ${folder}`,
        { key: 'problem.disk_almost_full', values: { free: freeLabel } },
        { key: 'problem.disk_almost_full.line', values: { folder } },
      );
    }
    case 'disk_filling': {
      const { folder, free_gib: free, full_on: day } = problem;
      return createProblem(
        `${kind} ${folder}`,
        { key: 'problem.disk_filling', values: { day: formatDay(new Date(day), locale) } },
        { key: 'problem.disk_filling.line', values: { folder, free } },
      );
    }
    case 'array_degraded': {
      const { array, missing, rebuilding } = problem;
      const key = rebuilding ? 'problem.array_rebuilding' : 'problem.array_degraded';
      return createProblem(`${array} ${String(missing)}`, { key, values: { array } }, { key: `${key}.line` });
    }
    case 'disk_failing':
      return describeFailingDisk(problem, locale);
    case 'storage_failover': {
      const values = { name: problem.name, host: problem.host };
      return createProblem(`${kind} ${problem.id}`, { key: 'problem.storage_failover', values }, { key: 'problem.storage_failover.line', values });
    }
    case 'instance_io_errors':
      return {
        ...createProblem(
          `${kind} ${problem.id}`,
          { key: 'problem.instance_io_errors', values: { name: problem.name } },
          { key: 'problem.instance_io_errors.line' },
        ),
        facts: problem.storages.map((storage) => ({ key: `problem.instance_io_errors.${storage === LOCAL_DISK ? 'local' : 'storage'}`, values: { storage } })),
      };
    case 'filesystem_damaged':
      return createProblem(
        problem.device,
        { key: 'problem.filesystem_damaged', values: { device: problem.device } },
        { key: 'problem.filesystem_damaged.line' },
      );
    case 'backups_late': {
      const { folder, instances: count } = problem;
      return createProblem(`${kind} ${folder}`, { key: 'problem.backups_late' }, { key: 'problem.backups_late.line', values: { count, folder } });
    }
    case 'backups_stay': {
      const { folder } = problem;
      return {
        ...createProblem(`${kind} ${folder}`, { key: 'problem.backups_stay' }, { key: 'problem.backups_stay.line', values: { folder } }),
        canWait: true,
      };
    }
    case 'backups_need_earlier_key': {
      const { folder } = problem;
      const description: Message = { key: 'problem.backups_need_earlier_key.line', values: { folder } };
      return { ...createProblem(`${kind} ${folder}`, { key: 'problem.backups_need_earlier_key' }, description), isShared: true };
    }
    case 'offsite_copy_failing':
    case 'offsite_copy_late': {
      const values = { job: problem.job, target: problem.target };
      return createProblem(`${kind} ${problem.job}`, { key: `problem.${problem.kind}`, values }, { key: `problem.${problem.kind}.line`, values });
    }
    case 'backup_lock_failing': {
      const key = problem.is_tampered ? 'problem.backup_lock_tampered' : 'problem.backup_lock_failing';
      return createProblem(`${kind} ${problem.target}`, { key, values: { target: problem.target } }, { key: `${key}.line` });
    }
    case 'backups_damaged': {
      const { folder, backups: count } = problem;
      const descriptionKey = count === 0 ? 'problem.backups_damaged.line' : 'problem.backups_damaged.lost.line';
      return createProblem(`${kind} ${folder}`, { key: 'problem.backups_damaged' }, { key: descriptionKey, values: { count, folder } });
    }
    case 'certificate_not_renewed':
      return {
        ...createProblem(`${kind} ${problem.name}`, { key: 'problem.certificate', values: { name: problem.name } }, { key: 'problem.certificate.line' }),
        isShared: true,
      };
    case 'restore_test_failed':
      return createProblem(
        `${kind} ${problem.id}`,
        { key: 'problem.restore_test_failed', values: { name: problem.name } },
        { key: 'problem.restore_test_failed.line' },
      );
    case 'restore_tests_overdue':
    case 'instances_not_backed_up':
      return createProblem(
        kind,
        { key: `problem.${problem.kind}` },
        { key: `problem.${problem.kind}.line`, values: { names: formatList(problem.instances, locale) } },
      );
    case 'backup_settings_unreadable':
      return createProblem(
        kind,
        { key: 'problem.backup_settings_unreadable' },
        { key: 'problem.backup_settings_unreadable.line', values: { file: problem.file } },
      );
    case 'revocation_unconfirmed': {
      const { cause } = problem;
      const title: Message = { key: 'problem.revocation_unconfirmed', values: { hosts: formatList(problem.hosts, locale) } };
      return createProblem(`${kind} ${cause}`, title, { key: `problem.revocation_unconfirmed.${cause}` });
    }
    case 'changes_overruled':
      return {
        ...createProblem(kind, { key: 'problem.changes_overruled' }, { key: 'problem.changes_overruled.line' }),
        lines: problem.changes.map(({ object, name, field }) => ({
          key: `problem.changes_overruled.${object}`,
          values: { name: field ? `${name} (${field})` : name },
        })),
      };
    case 'duplicate_names': {
      const values = { names: formatList(problem.names, locale) };
      return createProblem(`${kind} ${problem.object}`, { key: `problem.duplicate_names.${problem.object}` }, { key: 'problem.duplicate_names.line', values });
    }
    case 'defaults_changed':
      return {
        ...createProblem(kind, { key: 'problem.defaults_changed' }, { key: 'problem.defaults_changed.line' }),
        lines: problem.changes.map((change) => ({ key: `problem.defaults_changed.${change.default}`, values: { names: formatList(change.names, locale) } })),
      };
    case 'state_file_damaged': {
      const { file } = problem;
      return createProblem(`${kind} ${file}`, { key: 'problem.state_file_damaged' }, { key: 'problem.state_file_damaged.line', values: { file } });
    }
    case 'replication_failing': {
      const values = { host: problem.host, names: formatList(problem.instances, locale) };
      return createProblem(`${kind} ${problem.host}`, { key: 'problem.replication_failing', values }, { key: 'problem.replication_failing.line', values });
    }
    case 'replication_late': {
      const values = { host: problem.host, names: formatList(problem.instances, locale) };
      return createProblem(`${kind} ${problem.host}`, { key: 'problem.replication_late', values }, { key: 'problem.replication_late.line', values });
    }
    case 'ha_voters_missing':
      return createProblem(kind, { key: 'problem.ha_voters_missing' }, { key: 'problem.ha_voters_missing.line', values: { voters: problem.voters } });
    case 'ha_voter_failing':
      return createProblem(kind, { key: 'problem.ha_voter_failing' }, { key: 'problem.ha_voter_failing.line', values: { reason: problem.reason } });
    case 'witness_unavailable':
      return createProblem(kind, { key: 'problem.witness_unavailable' }, { key: 'problem.witness_unavailable.line', values: { reason: problem.reason } });
    case 'ha_unavailable': {
      const values = { names: formatList(problem.instances, locale) };
      return createProblem(`${kind} ${problem.cause}`, { key: 'problem.ha_unavailable' }, { key: `problem.ha_unavailable.${problem.cause}`, values });
    }
    case 'machine_silent': {
      const { machine: hostName } = problem;
      return createProblem(`${kind} ${hostName}`, { key: 'problem.machine_silent', values: { host: hostName } }, { key: 'problem.machine_silent.line' });
    }
    case 'ceph_unhealthy': {
      const title = { key: problem.is_error ? 'problem.ceph_error' : 'problem.ceph_warning', values: { storage: problem.storage } } as const;
      const description = { key: 'problem.ceph.line', values: { checks: problem.checks.join('; ') } } as const;
      return { ...createProblem(`${kind} ${problem.storage}`, title, description), isShared: true };
    }
    case 'duplicate_address': {
      const { address, instances } = problem;
      const values = { address, keeper: instances[0] ?? '', names: formatList(instances.slice(1), locale) };
      return {
        ...createProblem(`${kind} ${address}`, { key: 'problem.duplicate_address', values }, { key: 'problem.duplicate_address.line', values }),
        isShared: true,
      };
    }
    case 'storage_lost':
      return createProblem(problem.storage, { key: 'problem.storage_lost', values: { storage: problem.storage } }, { key: 'problem.storage_lost.line' });
    case 'memory_pressure':
      return createProblem(kind, { key: 'problem.memory_pressure' }, { key: 'problem.memory_pressure.line', values: { percent: problem.stalled_percent } });
    case 'memory_overcommitted':
      return createProblem(kind, { key: 'problem.memory_overcommitted' }, { key: 'problem.memory_overcommitted.line', values: { size: problem.others_gib } });
    case 'images_not_copied':
      return createProblem(kind, { key: 'problem.images_not_copied' }, { key: 'problem.images_not_copied.line', values: { names: problem.images.join(', ') } });
    case 'interface_hung':
      return createProblem(kind, { key: 'problem.interface_hung', values: { name: problem.interface } }, { key: 'problem.interface_hung.line' });
    case 'cluster_link_down': {
      const values = { name: problem.interface, hosts: formatList(problem.hosts, locale) };
      return createProblem(kind, { key: 'problem.cluster_link_down', values }, { key: 'problem.cluster_link_down.line', values });
    }
    case 'watchdog_unavailable':
      return createProblem(kind, { key: 'problem.watchdog_unavailable' }, { key: 'problem.watchdog_unavailable.line', values: { reason: problem.reason } });
    case 'clock_unset':
      return { ...createProblem(kind, { key: 'problem.clock_unset' }, { key: 'problem.clock_unset.line' }), canWait: true };
    case 'clock_skew': {
      const values = { time: formatDuration(problem.seconds * 1000, locale) };
      return createProblem(kind, { key: problem.is_ahead ? 'problem.clock_ahead' : 'problem.clock_behind', values }, { key: 'problem.clock_skew.line' });
    }
    case 'clock_jumped': {
      const values = { time: formatDuration(problem.seconds * 1000, locale) };
      return { ...createProblem(kind, { key: 'problem.clock_jumped', values }, { key: 'problem.clock_jumped.line' }), canWait: true };
    }
    case 'restart_pending':
      return { ...createProblem(kind, { key: 'problem.restart_pending' }, { key: 'problem.restart_pending.line' }), canWait: true };
    case 'ups_on_battery':
    case 'ups_unreachable':
    case 'ups_shutdown':
      return createProblem(kind, { key: `problem.${problem.kind}`, values: { ups: problem.ups } }, { key: `problem.${problem.kind}.line` });
    case 'instance_failed':
      return {
        ...createProblem(problem.id, { key: 'problem.instance_failed', values: { name: problem.name } }, { key: 'problem.instance_failed.line' }),
        instance: problem.id,
      };
    case 'names_unavailable':
      return createProblem(kind, { key: 'problem.names_unavailable' }, { key: 'problem.names_unavailable.line', values: { why: problem.reason } });
    case 'restore_stalled':
    case 'shutdown_overdue':
    case 'power_cut':
    case 'app_failing':
    case 'app_update_failed':
      return {
        ...createProblem(`${kind} ${problem.id}`, { key: `problem.${problem.kind}`, values: { name: problem.name } }, { key: `problem.${problem.kind}.line` }),
        instance: problem.id,
      };
    case 'rehearsal_expiring': {
      const values = { name: problem.name, time: formatDateTime(new Date(problem.expires_at), locale) };
      return {
        ...createProblem(`${kind} ${problem.id}`, { key: 'problem.rehearsal_expiring', values }, { key: 'problem.rehearsal_expiring.line', values }),
        isShared: true,
        rehearsal: problem.id,
      };
    }
    case 'memory_shortage':
      return {
        ...createProblem(`${kind} ${problem.id}`, { key: 'problem.memory_shortage', values: { name: problem.name } }, { key: 'problem.memory_shortage.line' }),
        instanceToMigrate: problem.id,
      };
    case 'ledger_damaged':
      return createProblem(kind, { key: 'problem.ledger_damaged' }, { key: 'problem.ledger_damaged.line', values: { count: problem.instances } });
    case 'agent_errors':
      return {
        ...createProblem(kind, { key: 'problem.agent_errors', values: { count: problem.errors } }, { key: 'problem.agent_errors.line' }),
        canWait: true,
      };
    case 'unknown':
      return createProblem(kind, { key: 'problem.unknown' }, { key: 'problem.unknown.line' });
  }
}

function describeFailingDisk(problem: Extract<Problem, { kind: 'disk_failing' }>, locale: string): ProblemDescription {
  const { kind, disk, label, findings, storages, instances, unprotected } = problem;

  const facts = findings.map(describeFinding);
  if (instances.length > 0) facts.push({ key: 'problem.disk_failing.instances', values: { names: formatList(instances, locale) } });
  if (unprotected.length > 0) facts.push({ key: 'problem.disk_failing.unprotected', values: { names: formatList(unprotected, locale) } });

  const remedyIfUsed = storages.includes(LOCAL_DISK) ? 'problem.disk_failing.system.line' : 'problem.disk_failing.line';
  const remedy = storages.length === 0 ? 'problem.disk_failing.unused.line' : remedyIfUsed;

  return {
    ...createProblem(`${kind} ${disk}`, { key: 'problem.disk_failing', values: { disk: label } }, { key: remedy }),
    facts,
    isCritical: unprotected.length > 0,
    storagesToEvacuate: storages,
  };
}

function createProblem(id: string, title: Message, description: Message): ProblemDescription {
  return { id, title, description, canWait: false };
}

/** The problems to flag on the host itself on the map: those that cannot wait and that no instance block shows. */
export function urgentProblems(problems: readonly HostProblem[]): readonly HostProblem[] {
  return problems.filter(({ canWait, instance }) => !canWait && instance === undefined);
}

/** Health is checked once a minute but instance state arrives immediately, so a reported problem may already be over. */
export function isResolved({ kind, instance: id, rehearsal }: HostProblem, instances: readonly Instance[]): boolean {
  if (rehearsal !== undefined) return !instances.some((copy) => copy.rehearsal?.rehearsal === rehearsal && copy.rehearsal.is_expiring);
  if (id === undefined) return false;
  const instance = instances.find((candidate) => candidate.id === id);
  if (!instance) return true;

  if (kind === 'instance_failed') return instance.state !== 'failed';
  if (kind === 'restore_stalled') return !isRestoreStalled(instance);
  return kind === 'shutdown_overdue' && instance.failure?.code !== 'shutdown_timed_out';
}

/** Returns why a host is unreachable if that is intentional, otherwise undefined. */
export function plannedDowntime({ asleep, restarts, link }: PoolHost): 'asleep' | 'restarts' | undefined {
  if (link.state !== 'unreachable') return undefined;
  return restarts ? 'restarts' : asleep ? 'asleep' : undefined;
}

/**
 * Whether the app can control a host's power. Unprivileged agents are denied, and
 * this computer has its own power controls.
 */
export function canControlPower({ address, link, host }: PoolHost): boolean {
  return address.kind !== 'local' && link.state === 'connected' && host?.privileged === true;
}

/** Whether a host is unreachable without having been suspended or rebooted on request. */
export function isUnexpectedlyDown(host: PoolHost): boolean {
  return host.link.state === 'unreachable' && plannedDowntime(host) === undefined;
}

/** Describes a host's connection state, including planned downtime. */
export function describeHostConnection(host: PoolHost, nowMs: number): Message {
  const downtime = plannedDowntime(host);
  return downtime ? { key: `connection.${downtime}` } : describeConnection(host.link, nowMs);
}
