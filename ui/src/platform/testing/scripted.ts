// `ScriptedPlatform`: an in-memory fake of the backend for UI tests and screenshots.

import type {
  ActivityEntry,
  ActivityKind,
  AddHostOutcome,
  AuditPage,
  BackupActionResult,
  BackupInfo,
  ApiError,
  InstanceBatch,
  BatchOutcome,
  BatchStepStatus,
  ChecklistItem,
  Command,
  CreatedToken,
  HostInfo,
  Instance,
  InitialState,
  InstanceRequest,
  RecycleBinItem,
  LogLine,
  PlacedInstance,
  PlanValidity,
  PoolHost,
  Incident,
  PlacedTask,
  PoolSnapshot,
  PoolToken,
  PlacementPreview,
  Refusal,
  RestoreTarget,
  Settings,
  StackPlan,
  Template,
  PlacementResult,
  UiEvent,
} from '../../api/generated/contract';
import { manualUrl, type ManualAddress } from '../../domain/manual';
import { assignStorages, hasStorageChoice, listStorageRooms } from '../../domain/storageChoice';
import {
  CommandRefused,
  type AccountClient,
  type CommandArgs,
  type CommandName,
  type UiEventListener,
  type Platform,
  type StreamTarget,
  type StreamListener,
} from '../platform';
import { DEFAULT_SETTINGS } from '../../session/settings';
import { ScriptedBackupJobs } from './backupJobs';
import { ScriptedBackupTargets } from './backupTargets';
import { BACKUP_STATUS, DAMAGED_REPOSITORY, listBackupRecords, listStoredBackups, LOST_HOST_BACKUPS } from './backups';
import { previewBatch } from './batch';
import { handleBackupFilesCommand, isBackupFilesCommand } from './backupFiles';
import { isDiskCommand, ScriptedDisks } from './disks';
import { listSizingAdvice } from './elastic';
import { isExportCommand, ScriptedExports } from './exports';
import { applyHardware, applyPendingHardware, withoutPendingHardware } from './hardware';
import { dropPeer, listMembers, previewReplacement, startReplacement } from './hostReplacement';
import { listLostInstances, previewProtection } from './protection';
import { CONTAINER_LOG, reviewSample, ROLLED_BACK_APP, SAMPLE_APP, SAMPLE_CONTAINERS } from './apps';
import { ScriptedDomain } from './domain';
import { ScriptedPower } from './power';
import { createSelfTest } from './selfTest';
import { ScriptedHostUpdates } from './hostUpdates';
import { listPoolImages } from './poolImages';
import { previewPoolRestore } from './poolRestore';
import { isImageSourceCommand, ScriptedImageSources } from './imageSources';
import { isOnboardingCommand, ScriptedOnboarding } from './onboarding';
import { isLanNetworkCommand, ScriptedLanNetworks } from './lanNetworks';
import { isImportCommand, ScriptedImports } from './imports';
import { isLabCommand, ScriptedLabs } from './labs';
import { buildMetricsCharts } from './metrics';
import { ScriptedFirewalls } from './firewall';
import { isPoolsCommand, type PoolMembership } from './pools';
import { ScriptedMetricsListeners } from './prometheus';
import { listDisksAtStake, generatePlan, checkRecovery, findReserveViolations } from './plans';
import { addObstacles, predictRecovery } from './recovery';
import { isRehearsalCommand, ScriptedRehearsals } from './rehearsals';
import { ScriptedRestorePoints } from './restorePoints';
import { ScriptedRestoreTests } from './restoreTests';
import { fixtureId, buildInstance, buildHost, TEMPLATES, withAllocations, TINY } from './scenes';
import { storageAddedBy } from './storageActions';
import { applySnapshotAction, applySnapshotPolicy, completePendingSnapshots } from './snapshots';
import { findHostGroup, listStackMemberIds, buildStackSecrets, buildRoleService, STACK_TEMPLATES, planStackPlacement, withServices } from './stacks';
import { sceneHistory, sceneIncidents } from './incidents';
import { applyTaskAction, buildImportTask, sceneTasks } from './tasks';
import { isUserCommand, ScriptedUsers } from './users';
import { ScriptedNotificationSettings } from './notifications';
import { ScriptedWebConsole } from './webConsole';

/** Default settings with the light theme and English text. */
export const TEST_SETTINGS: Settings = { ...DEFAULT_SETTINGS, theme: 'light', language: 'en' };

type Results = { [Name in CommandName]: unknown };

/** Initial state and canned responses of a `ScriptedPlatform`. */
export interface Script {
  readonly pool: PoolSnapshot;
  readonly templates?: readonly Template[];
  readonly settings?: Settings;
  /** Duration of each simulated boot step. With 0, a new instance stays in the `creating` state. */
  readonly bootStepMs?: number;
  /** Result of `plan_check`. By default, plans stay valid. */
  readonly planValidity?: () => PlanValidity;
  /** Result of `template_read`. */
  readonly templateFile?: () => Template;
  /** The path that the file picker returns. By default, the picker is cancelled. */
  readonly chosenFile?: () => string | undefined;
  /** Returns the error to fail a command with, if any. By default, no errors are injected. */
  readonly refuse?: (command: Command) => ApiError | undefined;
  /** The hosts' tasks. By default, those of the scene. */
  readonly tasks?: readonly PlacedTask[];
  /** The pool's incidents. By default, those of the scene. */
  readonly incidents?: () => readonly Incident[];
  /** The platform's place among several pools. By default, it has no others. */
  readonly pools?: PoolMembership;
  /** Result of `checklist_get`. By default, the list has ended. */
  readonly checklist?: readonly ChecklistItem[];
  /** Makes the platform a web console. */
  readonly account?: AccountClient;
  /** Initial contents of the recycle bin. */
  readonly recycleBin?: readonly RecycleBinItem[];
  /** Results of successive `host_add` calls. An `ApiError` fails the call. */
  readonly addHostResults?: readonly (AddHostOutcome | ApiError)[];
}

const RECOVERY_KEY = 'AGE-SECRET-KEY-1QYQSZQGPQYQSZQGPQYQSZQGPQYQSZQGPQYQSZQGPQYQSZQGPQYQS3TDP7V';

/** A directory that exists on no host. */
const MISSING_DIRECTORY = '/nowhere';

/** The audit log of every host. */
const AUDIT_LOG: AuditPage = {
  entries: (
    [
      ['instance_delete', 'old-shop', true],
      ['console_open', 'student-linux-3', true],
      ['instance_set', 'student-linux-3', true],
      ['image_remove', 'debian-13', false],
    ] as const
  ).map(([action, subject, accepted], index) => ({
    at: new Date(Date.now() - index * 5_000_000).toISOString(),
    login: index % 2 === 0 ? 'ada' : 'pool user lin (via host-runner)',
    action,
    subject,
    accepted,
    request_id: fixtureId(900 + index),
  })),
  earlier: '4096',
};

/** The agent log of every host. */
const AGENT_LOG: LogLine[] = (
  [
    ['info', 'listening socket=/run/host-runner/api.sock state=/var/lib/millpond files_max=65536'],
    ['info', 'an instance was created name=tiny-1'],
    ['warn', 'a notification did not arrive error=cannot reach hooks.example.org: no answer in time'],
    ['error', 'the ledger lacks an entry error=database is locked'],
  ] as const
).map(([level, text], index) => ({ number: index + 1, at: new Date(Date.now() - (4 - index) * 90_000).toISOString(), level, text }));

/** Simulates a pool in memory and records every command that it receives. */
export class ScriptedPlatform implements Platform {
  readonly initialState: InitialState | undefined = undefined;
  readonly pools: PoolMembership | undefined;
  readonly commands: Command[] = [];
  /** Hosts whose backup repository is damaged. */
  private readonly damagedRepositoryHosts = new Set<string>();
  private readonly backupJobs = new ScriptedBackupJobs();
  /** Hosts with a backup job of their own; initially only the first host. */
  readonly backupHosts = this.backupJobs.hosts;
  private readonly backupTargets = new ScriptedBackupTargets();
  private readonly restorePoints = new ScriptedRestorePoints();
  private readonly restoreTests = new ScriptedRestoreTests();
  private readonly exports = new ScriptedExports();
  private readonly imageSources = new ScriptedImageSources();
  readonly onboarding = new ScriptedOnboarding();
  private readonly lanNetworks = new ScriptedLanNetworks();
  private readonly hostUpdates = new ScriptedHostUpdates();
  private readonly firewalls = new ScriptedFirewalls((error) => this.toError(error));
  private readonly notificationSettings = new ScriptedNotificationSettings();
  private isChecklistDismissed = false;
  readonly webConsole = new ScriptedWebConsole();
  readonly domain = new ScriptedDomain();
  readonly power = new ScriptedPower();
  readonly labs = new ScriptedLabs(() => this.users.list());
  private readonly metricsListeners = new ScriptedMetricsListeners();
  private readonly disks = new ScriptedDisks({ pool: () => this.pool, update: (update) => this.updatePool(update), toError: (error) => this.toError(error) });
  private readonly rehearsals = new ScriptedRehearsals({
    pool: () => this.pool,
    update: (update) => this.updatePool(update),
    refuse: (command) => this.script.refuse?.(command),
  });
  readonly users = new ScriptedUsers({ pool: () => this.pool, update: (update) => this.updatePool(update) });
  readonly imports = new ScriptedImports({
    pool: () => this.pool,
    place: (spec, pool) => previewPlacement({ name_prefix: '', spec }, pool),
    startTask: (machine, instance, name) => {
      const task = buildImportTask(this.tasks.length, instance, name);
      this.tasks = [...this.tasks, { machine, task }];
      return task;
    },
    toError: (error) => this.toError(error),
  });
  /** Addresses passed to `openInBrowser`, and those of the manual that were opened. */
  readonly openedAddresses: string[] = [];
  private recycleBin: readonly RecycleBinItem[];
  private tasks: readonly PlacedTask[];
  private tokens: readonly PoolToken[] = [];
  /** Templates saved by the user. */
  private userTemplates: readonly Template[] = [];
  /** Desktop notifications passed to `notify`. */
  readonly notifications: { title: string; text: string }[] = [];
  hasRendered = false;
  /** The last value passed to `setFullscreen`. */
  isFullscreen = false;
  /** The last factor passed to `zoom`. */
  zoomFactor = 1;
  private readonly listeners = new Set<UiEventListener>();
  /** Rejects the pending `agent_install` call. */
  private cancelInstall: () => void = () => undefined;
  private readonly activity: ActivityEntry[] = [];
  private pool: PoolSnapshot;
  private settings: Settings;
  /** Remaining results for `host_add`. */
  readonly addHostResults: (AddHostOutcome | ApiError)[];
  /** Agent ID of the host whose instances a preview of protection counts as not backed up. */
  backupTargetHost: string | undefined;
  private readonly settledLosses = new Set<string>();

  readonly account: AccountClient | undefined;

  constructor(private readonly script: Script) {
    this.pool = script.pool;
    this.pools = script.pools;
    this.account = script.account;
    for (const { id } of script.pool.machines.slice(0, 1)) this.backupHosts.add(id);
    this.settings = script.settings ?? TEST_SETTINGS;
    this.addHostResults = [...(script.addHostResults ?? [])];
    this.recycleBin = script.recycleBin ?? [];
    this.tasks = script.tasks ?? sceneTasks(script.pool);
    for (const [index, { instance }] of script.pool.instances.slice(0, 14).entries()) {
      this.recordActivity(instance.state === 'failed' ? 'instance_failed' : 'instance_ready', instance, index * 240_000);
    }
  }

  async call<Name extends CommandName>(name: Name, args: CommandArgs<Name>): Promise<never> {
    // The cast is safe: TypeScript cannot correlate a generic command name with its own argument type.
    const command = { name, args } as unknown as Command;
    this.commands.push(command);
    await Promise.resolve();
    const refusal = this.script.refuse?.(command);
    if (refusal) throw this.toError(refusal);
    return this.handleCommand(command) as never;
  }

  subscribe(listener: UiEventListener): () => void {
    this.listeners.add(listener);
    queueMicrotask(() => listener.onEvent({ kind: 'read_again' }));
    return () => this.listeners.delete(listener);
  }

  openStream(target: StreamTarget, _host: string, listener: StreamListener) {
    const print = (text: string) => listener.onData(new TextEncoder().encode(text));
    // The fake does not implement RFB, so a display stream stays blank.
    if (target.kind !== 'screen') queueMicrotask(() => print(target.kind === 'shell' ? 'admin@atlas:~$ ' : BOOT_LOG));
    return {
      write: (bytes: Uint8Array) => {
        const input = new TextDecoder().decode(bytes);
        if (target.kind !== 'screen') print(input === '\r' ? '\r\n~ # ' : input);
      },
      resize: () => undefined,
      close: () => undefined,
    };
  }

  setFullscreen = (enabled: boolean): void => {
    this.isFullscreen = enabled;
  };

  chooseFile = (): Promise<string | undefined> => Promise.resolve(this.script.chosenFile?.());
  chooseFolder = this.chooseFile;

  openManual = (address: ManualAddress): Promise<void> => this.openInBrowser(manualUrl(address));

  openInBrowser(address: string): Promise<void> {
    this.openedAddresses.push(address);
    return Promise.resolve();
  }

  notify(title: string, text: string): void {
    this.notifications.push({ title, text });
  }

  reportFirstRender(): void {
    this.hasRendered = true;
  }

  zoom = (factor: number): void => {
    this.zoomFactor = factor;
  };

  /** Sends an event to all subscribers. */
  emit(event: UiEvent): void {
    for (const listener of this.listeners) listener.onEvent(event);
  }

  /** Simulates a dropped event stream. */
  disconnect(): void {
    for (const listener of this.listeners) listener.onDisconnect();
  }

  /** Updates the pool and emits the corresponding delta. */
  updatePool(update: { hosts?: PoolHost[]; instances?: PlacedInstance[]; removed?: string[] }): void {
    const { hosts = [], instances = [], removed = [] } = update;
    const from = this.pool.version;
    const removedInstances = this.pool.instances.filter(({ instance }) => removed.includes(instance.id));
    const touchedHosts = new Set([...hosts, ...instances, ...removedInstances].map((entry) => ('machine' in entry ? entry.machine : entry.id)));
    const nextInstances =
      instances.length + removed.length === 0
        ? this.pool.instances
        : [...this.pool.instances.filter((placed) => !isListed(placed, instances) && !removedInstances.includes(placed)), ...instances];
    // Recompute allocations only for affected hosts: the drag benchmark updates a large pool 100 times per second.
    const nextHosts = this.pool.machines.map((host) => {
      const replacement = hosts.find((candidate) => candidate.id === host.id);
      return replacement ?? (touchedHosts.has(host.id) ? withAllocations(host, nextInstances) : host);
    });
    const addedHosts = hosts.filter((host) => !nextHosts.some((existing) => existing.id === host.id));
    this.pool = { version: from + 1, machines: [...nextHosts, ...addedHosts], instances: nextInstances };
    this.emit({
      kind: 'pool',
      change: {
        from,
        to: from + 1,
        machines: this.pool.machines.filter((host) => touchedHosts.has(host.id)),
        removed_machines: [],
        instances,
        removed_instances: removed,
      },
    });
  }

  private handleCommand(command: Command): Results[CommandName] {
    if (isBackupFilesCommand(command)) return handleBackupFilesCommand(command);
    if (isDiskCommand(command)) return this.disks.handle(command);
    if (isExportCommand(command)) return this.exports.handle(command);
    if (isImageSourceCommand(command)) return this.imageSources.handle(command);
    if (isImportCommand(command)) return this.imports.handle(command);
    if (isLabCommand(command)) return this.labs.handle(command);
    if (isOnboardingCommand(command)) return this.onboarding.handle(command);
    if (isLanNetworkCommand(command)) return this.lanNetworks.handle(command);
    if (isPoolsCommand(command)) return this.pools?.handle(command);
    if (isRehearsalCommand(command)) return this.rehearsals.handle(command);
    if (isUserCommand(command)) return this.users.handle(command);
    switch (command.name) {
      case 'window_open':
        return { settings: this.settings, templates: this.listTemplates(), picture: this.pool, version: '0.1.0' };
      case 'pool_get':
        return this.pool;
      case 'templates_list':
        return this.listTemplates();
      case 'template_save':
        return this.saveTemplate(command.args);
      case 'template_remove':
        this.userTemplates = this.userTemplates.filter(({ id }) => id !== command.args.id);
        return null;
      case 'template_export':
        return { path: '/home/admin/Downloads/millpond-template.json' };
      case 'template_read':
        return this.script.templateFile?.() ?? { ...TEMPLATES[0], id: '', title: 'From a file', catalogue: null };
      case 'placement_preview':
        return previewPlacement(command.args.request, this.pool);
      case 'placement_reserve':
        return findReserveViolations(command.args.request, this.pool);
      case 'instance_create':
        return this.createInstance(command.args);
      case 'batch_preview':
        return previewBatch(command.args.batch, this.pool);
      case 'batch_create':
        return this.createBatch(command.args.batch);
      case 'instance_act':
        return this.handleInstanceAction(command.args);
      case 'instances_act':
        return command.args.instances.map((instance) =>
          this.runBatchStep({ name: 'instance_act', args: { machine: this.hostOf(instance), instance, action: command.args.action } }),
        );
      case 'instances_replicate':
        return command.args.targets.map(({ instance, ...request }) =>
          this.runBatchStep({ name: 'instance_migrate', args: { machine: this.hostOf(instance), instance, action: { kind: 'copy', ...request } } }),
        );
      case 'labs_reset':
        return command.args.users.map((id) =>
          this.runBatchStep({ name: 'act_on_student_lab', args: { host: command.args.host, id, request: { kind: 'reset' } } }),
        );
      case 'imports_start':
        return command.args.imports.map((args) => this.startImport(args));
      case 'batch_progress':
      case 'batch_cancel':
      case 'image_save':
        return null;
      case 'instance_snapshot':
        return this.handleSnapshotAction(command.args);
      case 'set_snapshot_schedule':
        return this.changeInstance(command.args, (instance) => applySnapshotPolicy(instance, command.args.request));
      case 'disable_snapshot_schedule':
        return this.changeInstance(command.args, (instance) => applySnapshotPolicy(instance, null));
      case 'hardware_set':
        return this.changeInstance({ host: command.args.machine, id: command.args.instance }, (instance) => applyHardware(instance, command.args.config));
      case 'delete_disk':
        return this.changeInstance(command.args, (instance) => ({
          ...instance,
          spec: { ...instance.spec, disks: instance.spec.disks.toSpliced(command.args.request.disk, 1) },
        }));
      case 'move_disk':
        return this.changeInstance(command.args, (instance) => ({ ...instance, disk_move: command.args.request }));
      case 'discard_pending_hardware':
        return this.changeInstance(command.args, withoutPendingHardware);
      case 'agent_install':
        // Without a scripted result, the installation stays pending until it is cancelled.
        if (this.addHostResults.length > 0) return this.nextAddHostOutcome();
        return new Promise((_, reject) => {
          this.cancelInstall = () => reject(this.toError({ code: 'cancelled', message: 'the installation was given up', details: {} }));
        });
      case 'agent_install_cancel':
        this.cancelInstall();
        return true;
      case 'agent_upgrade':
      case 'agent_upgrade_with_login':
        return this.nextAddHostOutcome();
      case 'host_site_set':
      case 'user_key_authorize':
        return null;
      case 'host_suggest':
        return [
          { host: 'admin@cellar', name: 'cellar', source: 'pool' },
          { host: 'gate.example', name: 'gate.example', source: 'ssh_config' },
        ];
      case 'host_power_set':
      case 'host_wake':
      case 'cluster_network_leave':
      case 'service_set':
      case 'service_scale':
      case 'delete_service':
      case 'service_schedule_set':
      case 'service_budget_set':
      case 'service_public_set':
      case 'service_check_path_set':
      case 'service_roll_out':
      case 'service_roll_back':
      case 'ingress_enable':
      case 'ingress_ports_set':
      case 'ingress_disable':
        return null;
      case 'service_check_path':
        return '/health';
      case 'tokens_list':
        return this.tokens;
      case 'token_create':
        return this.createToken(command.args);
      case 'token_revoke':
        this.tokens = this.tokens.filter(({ id }) => id !== command.args.id);
        return null;
      case 'stack_templates':
        return STACK_TEMPLATES;
      case 'stack_plan':
        return this.planStack(command.args);
      case 'stack_start':
        return this.startStack(command.args);
      case 'stack_secrets':
        return buildStackSecrets(command.args.stack);
      case 'stack_kubeconfig':
        return `server: https://${command.args.server}:6443`;
      case 'delete_stack':
        return this.deleteStack(command.args);
      case 'automation_set':
      case 'ha_enable':
      case 'ha_disable':
      case 'replica_promote':
      case 'plan_control':
        return null;
      case 'plan_apply':
      case 'migrations_apply':
        return this.pool.machines[0]?.id ?? '';
      case 'instance_migrate':
      case 'instance_migrate_to_storages':
        return this.handleMigrationAction(command.args);
      case 'host_log':
        return command.args.after === 0 ? AGENT_LOG : [];
      case 'cluster_network_join':
        return command.args.machines.map((host) => ({ machine: host, error: null }));
      case 'notifications_test':
        return this.pool.machines.map(({ id }) => ({ machine: id, error: null }));
      case 'incidents_list':
        return (this.script.incidents?.() ?? sceneIncidents(this.pool)).filter(({ resolved_at: resolvedAt }) => resolvedAt === null || !command.args.open);
      case 'instance_history_get':
        return sceneHistory(this.pool, command.args.instance);
      case 'tasks_list': {
        const connected = this.pool.machines.filter(({ link }) => link.state === 'connected').map(({ id }) => id);
        return { tasks: this.tasks.filter(({ machine }) => connected.includes(machine)), machines: connected.map((machine) => ({ machine, error: null })) };
      }
      case 'list_lock_points':
        return this.backupTargets.lockPoints(command.args.id);
      case 'preview_pool_restore':
        return previewPoolRestore(command.args.request);
      case 'preview_rolling_update':
        return this.hostUpdates.preview(this.pool, command.args);
      case 'start_rolling_update': {
        const { update, placed } = this.hostUpdates.start(this.pool, command.args);
        this.tasks = [...this.tasks, placed];
        this.emit({ kind: 'task', placed });
        return update;
      }
      case 'pool_members_list':
        return listMembers(this.pool);
      case 'unlisted_host_remove':
        this.updatePool({ hosts: dropPeer(this.pool, command.args.agent) });
        return null;
      case 'preview_host_replacement':
        return previewReplacement(this.pool, command.args);
      case 'replace_host':
      case 'quorum_recover': {
        const placed =
          command.name === 'quorum_recover'
            ? startReplacement(this.pool, command.args.machine, 'quorum_recovery', command.args.failed)
            : startReplacement(this.pool, command.args.host, 'host_replacement', [command.args.request.host]);
        this.tasks = [...this.tasks, placed];
        this.emit({ kind: 'task', placed });
        return placed.task;
      }
      case 'compose_catalog':
        return [{ title: 'Shop', app: SAMPLE_APP, size: { vcpus: 1, memory_mib: 1024, data_mib: 5120 }, spec: TINY.spec }];
      case 'compose_read':
        return SAMPLE_APP;
      case 'compose_review':
        return reviewSample(command.args.project);
      case 'compose_app_launch': {
        const { id } = command.args;
        const { name } = command.args.launch;
        const host = command.args.host ?? this.pool.machines[0]?.id ?? '';
        this.createInstance({ id, machine: host, request: { name_prefix: name, spec: { ...TINY.spec, name } } });
        return this.changeInstance({ host, id }, (instance) => ({ ...instance, app: { ...ROLLED_BACK_APP, is_deploying: true, last_deployment: null } }));
      }
      case 'compose_app_apply':
      case 'update_app':
        return this.changeInstance(command.args, (instance) => ({ ...instance, app: { ...ROLLED_BACK_APP, is_deploying: true } }));
      case 'configure_app':
        return this.changeInstance(command.args, (instance) => ({ ...instance, app: { ...ROLLED_BACK_APP, settings: command.args.request } }));
      case 'compose_app_definition':
        return { project: { ...SAMPLE_APP.project, secrets: { DB_PASSWORD: 'correct-horse', SITE_NAME: 'Pond' } }, resources: { paths: {}, devices: {} } };
      case 'list_lost_instances':
        return listLostInstances(this.pool).filter(({ id }) => !this.settledLosses.has(id));
      case 'give_up_instance':
      case 'promote_replica':
        this.settledLosses.add(command.args.id);
        return null;
      case 'preview_protection':
        return previewProtection(this.pool, this.backupTargetHost, command.args.request);
      case 'list_sizing_advice':
        return listSizingAdvice(this.pool, command.args.host);
      case 'set_overcommit': {
        const hosts = this.pool.machines
          .filter(({ id }) => id === command.args.host)
          .map(({ host, ...rest }) => ({ ...rest, host: host && { ...host, overcommit: command.args.request } }));
        this.updatePool({ hosts });
        return hosts[0]?.host;
      }
      case 'set_memory_limit': {
        const limit = command.args.request.limit_mib;
        const withLimit = (info: HostInfo): HostInfo => {
          if (limit !== undefined) return { ...info, memory_offered_mib: limit, memory_limit_mib: limit };

          const unlimited = { ...info, memory_offered_mib: info.memory_total_mib };
          delete unlimited.memory_limit_mib;
          return unlimited;
        };
        const hosts = this.pool.machines.filter(({ id }) => id === command.args.host).map(({ host, ...rest }) => ({ ...rest, host: host && withLimit(host) }));
        this.updatePool({ hosts });
        return hosts[0]?.host;
      }
      case 'list_pool_images':
        return listPoolImages(this.pool);
      case 'image_delete_everywhere':
      case 'share_pool_image':
      case 'unshare_pool_image':
        return null;
      case 'container_log':
        return { text: CONTAINER_LOG.slice(command.args.after), next: CONTAINER_LOG.length };
      case 'list_app_containers':
        return SAMPLE_CONTAINERS;
      case 'get_witness_container':
        return this.commands.some(({ name }) => name === 'invite_witness_container') ? { address: 'nas:7777', state: 'invited' } : null;
      case 'invite_witness_container':
        return { compose: 'services:\n  witness:\n    image: millpond-witness:latest\n' };
      case 'remove_witness_container':
        return null;
      case 'list_self_tests':
        return [createSelfTest(this.pool, this.commands.some(({ name }) => name === 'start_self_test') ? 'running' : 'failed')];
      case 'start_self_test':
        return createSelfTest(this.pool, 'running');
      case 'list_rolling_updates':
        return this.hostUpdates.list(this.tasks);
      case 'get_ups':
        return this.hostUpdates.ups(command.args.host);
      case 'set_ups':
        return this.hostUpdates.setUps(command.args);
      case 'disable_ups':
        return this.hostUpdates.disableUps(command.args.host);
      case 'task_control':
        return this.controlTask(command.args);
      case 'list_registered_instances':
        return [];
      case 'host_audit':
      case 'host_audit_copy':
        return AUDIT_LOG;
      case 'release_check':
        return { newest: '0.2.0', page: command.args.source.replace(/\.git$/, '') };
      case 'agent_uninstall':
        return { outcome: 'password_needed', refused: null };
      case 'host_add':
        return this.nextAddHostOutcome();
      case 'activity_list':
        return { entries: [...this.activity].reverse().slice(0, command.args.limit), more: false };
      case 'default_login_get':
        return { user: 'ada', ssh_keys: ['ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAA ada@laptop'] };
      case 'get_console_login':
        return { user: 'ada', password: 'k7mpx3rq9tdw' };
      case 'instance_update':
        return this.updateInstance(command.args);
      case 'settings_set':
        this.settings = command.args.settings;
        return this.settings;
      case 'get_firewall':
        return this.firewalls.status(this.pool, command.args.id);
      case 'set_firewall':
        return this.firewalls.set(this.pool, command.args.id, command.args.request);
      case 'group_firewalls_list':
        return this.firewalls.listGroups();
      case 'group_firewall_set':
        return this.firewalls.setGroup(this.pool, command.args.group, command.args.request);
      case 'get_notification_settings':
        return this.notificationSettings.read();
      case 'set_pool_notification_target':
        return this.notificationSettings.setTarget(command.args.id, command.args.request);
      case 'remove_pool_notification_target':
        this.notificationSettings.targets.delete(command.args.id);
        return null;
      case 'set_mail_server':
        this.notificationSettings.mailServer = command.args.request;
        return null;
      case 'remove_mail_server':
        this.notificationSettings.mailServer = undefined;
        return null;
      case 'set_heartbeat_url':
        this.notificationSettings.heartbeatUrl = command.args.request.url;
        return null;
      case 'remove_heartbeat_url':
        this.notificationSettings.heartbeatUrl = undefined;
        return null;
      case 'get_pool_power':
      case 'wake_hosts':
        return this.power.status(this.pool.machines);
      case 'set_power_schedule':
        this.power.schedule = command.args.request;
        return this.power.status(this.pool.machines);
      case 'shut_down_hosts':
        return this.power.shutDown(this.pool.machines, command.args.request.hosts);
      case 'get_domain':
        return this.domain.status();
      case 'set_domain':
        this.domain.settings = command.args.request;
        return this.domain.status();
      case 'delete_domain':
        this.domain.names.clear();
        return (this.domain.settings = null);
      case 'publish_name':
        this.domain.names.set(command.args.name, command.args.request);
        return this.domain.status();
      case 'unpublish_name':
        this.domain.names.delete(command.args.name);
        return null;
      case 'get_web_console':
        return this.webConsole.status();
      case 'enable_web_console':
        this.webConsole.settings = command.args.request;
        return this.webConsole.status();
      case 'disable_web_console':
        return (this.webConsole.settings = null);
      case 'list_certificates':
        return [...this.webConsole.certificates.values()];
      case 'set_certificate':
        return this.webConsole.setCertificate(command.args.id, command.args.request);
      case 'remove_certificate':
        this.webConsole.certificates.delete(command.args.id);
        return null;
      case 'preview_certificate':
        return this.webConsole.certificateWarnings;
      case 'set_web_console_proxy':
        this.webConsole.proxy = command.args.request;
        return null;
      case 'remove_web_console_proxy':
        this.webConsole.proxy = undefined;
        return null;
      case 'set_web_console_ldap':
        return (this.webConsole.ldap = { ...command.args.request, password: '' });
      case 'remove_web_console_ldap':
        this.webConsole.ldap = undefined;
        return null;
      case 'list_refused_identities':
        return this.webConsole.refused;
      case 'admit_identity':
        this.webConsole.refused = this.webConsole.refused.filter(({ id }) => id !== command.args.id);
        return null;
      case 'list_web_sessions':
      case 'list_uploaded_files':
        return [];
      case 'end_web_session':
      case 'create_image_from_upload':
      case 'allow_guest_traffic':
      case 'dismiss_upgrade_notice':
      case 'dismiss_overruled_changes':
      case 'enable_witness':
      case 'disable_witness':
        return null;
      case 'metrics_listeners_list':
        return this.metricsListeners.list(this.pool);
      case 'metrics_listeners_set':
        return this.metricsListeners.set(this.pool, command.args.address);
      case 'metrics_charts':
        return buildMetricsCharts(this.pool, command.args);
      case 'host_drain_set':
        return this.setDraining(command.args);
      case 'maintenance_enter':
      case 'maintenance_exit':
        this.setDraining({ machine: command.args.host, draining: command.name === 'maintenance_enter' });
        return null;
      case 'host_backups':
        return (
          this.restoreTests.handle(this.pool, command.args.action) ??
          this.backupTargets.handle(command.args.action) ??
          this.backupTargets.extend(this.restoreTests.extend(addObstacles(this.pool, command.args.machine, this.handleBackupAction(command.args))))
        );
      case 'backups_find':
        return this.findBackups(command.args);
      case 'host_storage':
        return this.handleStorageAction(command.args);
      case 'plan_generate':
        return generatePlan(command.args.ask, this.pool);
      case 'plan_check':
        return this.script.planValidity?.() ?? { standing: 'holds' };
      case 'recovery_check':
        return { recovery: checkRecovery(this.pool), disks_at_stake: listDisksAtStake(this.pool) };
      case 'recovery_report':
        return predictRecovery(this.pool, (host) => this.handleBackupAction({ machine: host, action: { kind: 'look' } }).backups);
      case 'checklist_get':
        return this.isChecklistDismissed ? [] : (this.script.checklist ?? []);
      case 'checklist_dismiss':
        this.isChecklistDismissed = command.args.is_dismissed;
        return null;
      case 'inventory_save':
        return { path: '/home/admin/Downloads/millpond-inventory.json' };
      case 'file_upload':
        return { id: 'sending-1', instance: command.args.instance, name: command.args.path.split('/').at(-1) ?? '', percent: 0, end: null };
      case 'file_upload_cancel':
        return true;
      case 'port_tunnel_open':
        return { address: '127.0.0.1:20080' };
      case 'recycle_bin_list':
        return this.recycleBin;
      case 'instances_restore':
        return command.args.targets.map((target) => this.restoreInstance(target));
      case 'instances_purge':
        return command.args.targets.map(({ host, instance: id }) => this.runBatchStep({ name: 'purge_deleted_instance', args: { host, id } }));
      case 'purge_deleted_instance':
        this.removeFromRecycleBin(command.args.id);
        return null;
      case 'login_answer':
        return this.nextAddHostOutcome();
      case 'host_remove':
      case 'host_reconnect':
        return null;
    }
  }

  private planStack({ machine: host, template }: CommandArgs<'stack_plan'>): StackPlan {
    const plan = planStackPlacement(this.pool, host, template);
    if ('code' in plan) throw this.toError(plan);
    return plan;
  }

  private startStack({ machine: host, template }: CommandArgs<'stack_start'>): StackPlan {
    const plan = this.planStack({ machine: host, template });
    const roles = template.roles.map((role) => buildRoleService(plan.name, role, plan.members.filter((member) => member.role === role.name).length));
    this.updatePool({ hosts: withServices(findHostGroup(this.pool, host), (services) => [...services, ...roles]) });
    return plan;
  }

  private deleteStack({ host, name: stack }: CommandArgs<'delete_stack'>): null {
    this.updatePool({ removed: listStackMemberIds(this.pool.instances, stack) });
    this.updatePool({ hosts: withServices(findHostGroup(this.pool, host), (services) => services.filter(({ role }) => role?.stack !== stack)) });
    return null;
  }

  private createToken({ token }: CommandArgs<'token_create'>): CreatedToken {
    const created: PoolToken = {
      ...token,
      id: `token-${String(this.tokens.length + 1)}`,
      generation: 1,
      digest: '',
      created_at: new Date().toISOString(),
      revoked: false,
    };
    this.tokens = [...this.tokens, created];
    return { token: created, secret: `millpond_${'7'.repeat(64)}` };
  }

  private listTemplates(): readonly Template[] {
    return [...this.userTemplates, ...(this.script.templates ?? TEMPLATES)];
  }

  private saveTemplate({ title, request }: CommandArgs<'template_save'>): Template {
    const existing = this.userTemplates.find((template) => template.title === title);
    const template: Template = { id: existing?.id ?? `own-${title}`, title, ...request, catalogue: null };
    this.userTemplates = existing ? this.userTemplates.map((saved) => (saved === existing ? template : saved)) : [...this.userTemplates, template];
    return template;
  }

  private createInstance({ id, machine: host, request }: CommandArgs<'instance_create'>): Instance {
    const target = host ?? previewPlacement(request, this.pool).best ?? '';
    const usedNames = new Set(this.pool.instances.map((placed) => placed.instance.spec.name));
    let number = 1;
    while (usedNames.has(`${request.name_prefix}-${String(number)}`)) number += 1;
    const options = { number: 0, host: 0, mib: request.spec.memory_mib, vcpus: request.spec.vcpus };
    const name = request.spec.name || `${request.name_prefix}-${String(number)}`;
    const inState = (state: Instance['state'], progress: Instance['progress'] = null): Instance => ({
      ...buildInstance({ ...options, name, state, progress }),
      id,
      created_at: new Date().toISOString(),
    });
    const publish = (instance: Instance) => this.updatePool({ instances: [{ machine: target, instance }] });
    const created = inState('creating');
    publish(created);
    const stepMs = this.script.bootStepMs ?? 0;
    if (stepMs > 0) {
      setTimeout(() => publish(inState('starting')), stepMs);
      setTimeout(() => publish(inState('running', 'booting')), 2 * stepMs);
      setTimeout(() => publish(inState('running', 'ready')), 4 * stepMs);
    }
    return created;
  }

  private updateInstance({ instance, change }: CommandArgs<'instance_update'>): Instance {
    const placed = this.pool.instances.find((candidate) => candidate.instance.id === instance);
    if (!placed) throw this.toError({ code: 'instance_not_found', message: 'there is no such instance', details: {} });
    const { generation, spec } = placed.instance;
    const { disks_mib: sizes, storage, ...members } = change;
    const disks = sizes?.map((size, index) => ({ ...(spec.disks[index] ?? (storage !== undefined && { storage })), size_mib: size })) ?? spec.disks;
    const updated = { ...placed.instance, generation: generation + 1, spec: { ...spec, ...members, disks } };
    this.updatePool({ instances: [{ ...placed, instance: updated }] });
    return updated;
  }

  private setDraining({ machine: host, draining }: CommandArgs<'host_drain_set'>): PoolHost {
    const current = this.pool.machines.find(({ id }) => id === host);
    if (!current) throw this.toError({ code: 'machine_not_found', message: 'no such machine', details: { id: host } });
    const updated = { ...current, draining };
    this.updatePool({ hosts: [updated] });
    return updated;
  }

  private handleBackupAction({ machine: host, action }: CommandArgs<'host_backups'>): BackupActionResult {
    if (action.kind === 'save_job' && action.spec.target.folder === MISSING_DIRECTORY) {
      return { new_key: RECOVERY_KEY, problem: { code: 'backup_failed', message: `there is no folder ${MISSING_DIRECTORY} on this machine`, details: {} } };
    }
    const others = this.pool.machines.filter(({ id, link }) => id !== host && link.state === 'connected');
    const listed = this.restorePoints.handle(this.pool, this.backupJobs.hasPoolJobs ? this.pool.machines.map(({ id }) => id) : this.backupHosts, action);
    if (listed) return listed;
    if (action.kind === 'list_runs') return { runs: this.backupJobs.listRuns(host, action.id) };
    if (action.kind === 'save_job' || action.kind === 'delete_job' || action.kind === 'run_job') {
      const needsKey = action.kind === 'save_job' && this.backupHosts.size === 0 && !this.backupJobs.hasPoolJobs;
      this.backupJobs.apply(this.pool, action);
      return { others: others.map(({ id }) => ({ machine: id, error: null })), ...(needsKey && { new_key: RECOVERY_KEY }) };
    }
    if (action.kind === 'new_key') return { new_key: RECOVERY_KEY, others: [] };
    if (action.kind === 'restore_pool')
      return { restored: { instances: previewPoolRestore(action.request).instances.filter((entry) => entry.host).length, templates: 0 } };
    if (!this.backupHosts.has(host)) return { backups: this.backupJobs.extendStatus(this.pool, host, { instances: [] }) };
    if (action.kind === 'check') this.damagedRepositoryHosts.add(host);
    if (action.kind === 'remove_damaged') this.damagedRepositoryHosts.delete(host);
    const check = this.damagedRepositoryHosts.has(host) && { check: DAMAGED_REPOSITORY };
    return { backups: this.backupJobs.extendStatus(this.pool, host, { ...BACKUP_STATUS, ...check, instances: listBackupRecords(this.pool, host) }) };
  }

  /** A host's own repository holds the backups of its instances; any other location holds those of a lost host. */
  private findBackups({ machine: host, place }: CommandArgs<'backups_find'>): readonly BackupInfo[] {
    return Object.keys(place).length === 0 ? listStoredBackups(this.pool, host) : LOST_HOST_BACKUPS;
  }

  private handleStorageAction({ machine: host, action }: CommandArgs<'host_storage'>): string | null {
    const current = this.pool.machines.find(({ id }) => id === host);
    if (!current?.usage) return null;
    if (action.kind === 'replace_ceph_key') return action.name;
    const added = storageAddedBy(action);
    const replacedName = action.kind === 'remove' ? action.name : added?.name;
    const others = (current.usage.storages ?? []).filter(({ name }) => name !== replacedName);
    this.updatePool({ hosts: [{ ...current, usage: { ...current.usage, storages: added ? [...others, added] : others } }] });
    return added?.name ?? null;
  }

  private createBatch(batch: InstanceBatch): BatchOutcome {
    const preview = previewBatch(batch, this.pool);
    if (preview.outcome === 'refused') return preview;
    const instances = batch.ids.map((id, index) =>
      this.createInstance({ id, machine: preview.machines[index] ?? null, request: batchRequestAt(batch, index) }),
    );
    return { outcome: 'created', instances };
  }

  private handleInstanceAction({ machine: host, instance: id, action }: CommandArgs<'instance_act'>): Instance | null {
    const current = this.pool.instances.find((placed) => placed.instance.id === id);
    if (!current) throw this.toError({ code: 'instance_not_found', message: 'no such instance', details: { id } });
    if (action === 'delete') {
      if (!current.instance.rehearsal) this.recycleBin = [buildRecycleBinItem(host, current.instance), ...this.recycleBin];
      this.updatePool({ removed: [id] });
      return null;
    }
    const state = action === 'start' ? 'starting' : action === 'restart' ? 'running' : 'stopping';
    const instance = { ...applyPendingHardware(current.instance), state, progress: null, usage: null } satisfies Instance;
    this.updatePool({ instances: [{ machine: host, instance }] });
    return instance;
  }

  /** A step fails if the script refuses `command`, which does the same to one target alone. */
  private runBatchStep(command: Command): BatchStepStatus {
    const error = this.script.refuse?.(command);
    if (error) return { state: 'failed', error };

    this.handleCommand(command);
    return { state: 'succeeded', error: null };
  }

  /** One of several imports fails if the script refuses it alone. */
  private startImport(args: CommandArgs<'import_start'>): unknown {
    const command = { name: 'import_start', args } as const;
    const error = this.script.refuse?.(command);
    return error ? { outcome: 'failed', error } : { outcome: 'started', task: this.imports.handle(command) };
  }

  private hostOf(instance: string): string {
    return this.pool.instances.find((placed) => placed.instance.id === instance)?.machine ?? '';
  }

  private handleSnapshotAction({ machine: host, instance: id, action }: CommandArgs<'instance_snapshot'>): Instance {
    const current = this.pool.instances.find((placed) => placed.instance.id === id)?.instance;
    if (!current) throw this.toError({ code: 'instance_not_found', message: 'no such instance', details: { id } });
    if (action.kind === 'clone') {
      const request = { name_prefix: '', spec: { ...current.spec, name: action.name } };
      return this.createInstance({ id: fixtureId(200_000 + this.commands.length), machine: host, request });
    }
    const pending = applySnapshotAction(current, action);
    this.updatePool({ instances: [{ machine: host, instance: pending }] });
    const hasDiskSpace = this.pool.machines.some(({ id, usage }) => id === host && usage?.disk_free_mib !== 0);
    setTimeout(() => this.updatePool({ instances: [{ machine: host, instance: completePendingSnapshots(pending, hasDiskSpace) }] }));
    return pending;
  }

  private changeInstance({ host, id }: { host: string; id: string }, change: (instance: Instance) => Instance): Instance {
    const current = this.pool.instances.find((placed) => placed.instance.id === id)?.instance;
    if (!current) throw this.toError({ code: 'instance_not_found', message: 'no such instance', details: { id } });
    const instance = change(current);
    this.updatePool({ instances: [{ machine: host, instance }] });
    return instance;
  }

  private handleMigrationAction({
    machine: host,
    instance: id,
    action,
    storages,
  }: CommandArgs<'instance_migrate'> & { storages?: (string | null)[] }): Instance {
    const current = this.pool.instances.find((placed) => placed.instance.id === id)?.instance;
    if (!current) throw this.toError({ code: 'instance_not_found', message: 'no such instance', details: { id } });
    const { copy: replication, moving: migration, ...rest } = current;
    const to = 'to' in action ? (this.pool.machines.find((candidate) => candidate.id === action.to)?.host?.id ?? '') : '';
    const instance: Instance = {
      ...rest,
      ...(action.kind === 'copy'
        ? {
            copy: {
              machine: to,
              every_minutes: action.every_minutes,
              percent: 0,
              ...(storages && { storages }),
              ...(action.every_minutes === 0 && { sync: 'resynchronizing' }),
              ...(action.failover && { failover: true }),
            },
          }
        : replication && action.kind !== 'end_copy' && { copy: replication }),
      ...(action.kind === 'move' ? { moving: { machine: to, step: 'copying' } } : migration && action.kind !== 'stay' && { moving: migration }),
    };
    this.updatePool({ instances: [{ machine: host, instance }] });
    return instance;
  }

  private removeFromRecycleBin(id: string): void {
    this.recycleBin = this.recycleBin.filter((item) => item.deleted.id !== id);
  }

  private restoreInstance({ host, instance: id, name, start }: RestoreTarget): BatchStepStatus {
    const item = this.recycleBin.find((candidate) => candidate.deleted.id === id);
    if (!item) return { state: 'failed', error: { code: 'instance_not_found', message: 'not kept', details: { id } } };

    this.removeFromRecycleBin(id);
    const restored = buildInstance({ number: 0, host: 0, name, mib: item.deleted.spec.memory_mib, state: start ? 'running' : 'stopped' });
    this.updatePool({ instances: [{ machine: host, instance: { ...restored, id } }] });
    return { state: 'succeeded', error: null };
  }

  private nextAddHostOutcome(): AddHostOutcome {
    const next = this.addHostResults.shift();
    if (next && 'code' in next) throw this.toError(next);
    if (next && next.outcome !== 'added') return next;
    const host = next?.machine ?? buildHost({ number: 77, name: 'newcomer', gib: 15.5, threads: 4 });
    this.updatePool({ hosts: [host] });
    return { outcome: 'added', machine: host };
  }

  private controlTask({ task: id, action }: CommandArgs<'task_control'>): null {
    this.tasks = this.tasks.map((placed) => (placed.task.id === id ? { ...placed, task: applyTaskAction(placed.task, action) } : placed));
    const placed = this.tasks.find(({ task }) => task.id === id);
    if (placed) this.emit({ kind: 'task', placed });
    return null;
  }

  private toError(error: ApiError): CommandRefused {
    return new CommandRefused({ error, machine: null, request_id: fixtureId(1) });
  }

  private recordActivity(kind: ActivityKind, instance: Instance, agoMs: number): void {
    this.activity.unshift({
      id: 1000 - this.activity.length,
      at: new Date(Date.now() - agoMs - 30_000).toISOString(),
      kind,
      machine: 'workbench',
      instance: instance.spec.name,
      instance_id: instance.id,
      took_ms: kind === 'instance_ready' ? 6240 : null,
      error: null,
      request_id: fixtureId(this.activity.length),
    });
    this.activity.sort((a, b) => a.id - b.id);
  }
}

/** Builds the recycle bin item for an instance that has just been deleted. */
export function buildRecycleBinItem(host: string, { id, spec, wanted_running }: Pick<Instance, 'id' | 'spec' | 'wanted_running'>): RecycleBinItem {
  const now = Date.now();
  const weekMs = 7 * 24 * 60 * 60 * 1000;
  const [deleted_at, kept_until] = [now, now + weekMs].map((ms) => new Date(ms).toISOString()) as [string, string];
  return { machine: host, deleted: { id, spec, deleted_at, kept_until, occupied_mib: 24, wanted_running } };
}

function isListed(placed: PlacedInstance, others: readonly PlacedInstance[]): boolean {
  return others.some((other) => other.instance.id === placed.instance.id);
}

/** Approximates the placement rules of `host-runner/crates/shared/planner`. */
export function previewPlacement(request: InstanceRequest, pool: PoolSnapshot): PlacementPreview {
  const results = pool.machines.map((host): PlacementResult => {
    const refusals = findRefusals(request, host);
    const allocatableMib = host.host?.memory_offered_mib ?? 0;
    if (refusals.length > 0) return { machine: host.id, refusals, score: 0, terms: [] };
    const memoryLeft = ((host.usage?.memory_free_mib ?? 0) - request.spec.memory_mib) / Math.max(1, allocatableMib);
    const cpuLeft = 1 - (host.usage?.cpu_percent ?? 0) / 100;
    return {
      machine: host.id,
      refusals,
      ...(hasStorageChoice(host) && { storages: [...assignStorages(listStorageRooms(host), request.spec.disks).storages] }),
      score: 0.6 * memoryLeft + 0.4 * cpuLeft,
      terms: [
        { name: 'memory_left', value: memoryLeft, weight: 0.6 },
        { name: 'cpu_left', value: cpuLeft, weight: 0.4 },
      ],
    };
  });
  const eligible = results.filter((result) => result.refusals.length === 0);
  const best = eligible.reduce<PlacementResult | undefined>(
    (bestSoFar, result) => (bestSoFar && bestSoFar.score >= result.score ? bestSoFar : result),
    undefined,
  );
  return { verdicts: results, best: best?.machine ?? null };
}

function findRefusals({ spec }: InstanceRequest, host: PoolHost): Refusal[] {
  if (host.link.state !== 'connected') return [{ reason: 'unreachable' }];
  if (host.draining) return [{ reason: 'draining' }];
  const refusals: Refusal[] = [];
  const threads = host.host?.threads ?? 0;
  const freeMib = host.usage?.memory_free_mib ?? 0;
  if (spec.vcpus > threads) refusals.push({ reason: 'too_many_vcpus', needed: spec.vcpus, threads });
  if (spec.memory_mib > freeMib) {
    refusals.push({ reason: 'insufficient_memory', needed_mib: spec.memory_mib, free_mib: freeMib });
  }
  return refusals;
}

const BOOT_LOG = [
  '[    0.000000] Linux version 6.1.0-28-cloud-amd64 (debian-kernel@lists.debian.org)',
  '[    0.004000] Command line: console=ttyS0 quiet',
  '[    1.871220] virtio_net virtio1 eth0: renamed',
  '[    2.440193] Run /init as init process',
  'udhcpc: lease of 10.0.2.15 obtained from 10.0.2.2, lease time 86400',
  'httpd: serving http://10.0.2.15/',
  '',
  'Tiny Linux \u001b[36mtiny-1\u001b[0m ttyS0',
  '',
  'tiny-1 login: root',
  '~ # ',
].join('\r\n');

function batchRequestAt({ request, names }: InstanceBatch, index: number): InstanceRequest {
  return { ...request, spec: { ...request.spec, name: names[index] ?? '' } };
}
