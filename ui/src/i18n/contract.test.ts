// Checks that every enumeration in the generated contract has the messages the UI needs to display it.

import { readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import ts from 'typescript';
import { expect, it } from 'vitest';

import { en } from './en';
import { zhCN } from './zh-CN';

/** For each enumeration, the message keys that a value requires, or the reason why no key is derived from its values. */
const REQUIRED_KEYS: Readonly<Record<string, ((value: string) => readonly string[]) | string>> = {
  ActivityKind: (kind) => [`activity.${kind}`],
  AffectedState: (state) => [`incident.instance.${state}`],
  AfterImport: (then) => [`import.then.${then}`, `import.then.${then}.line`],
  AuditAction: (action) => [`audit.${action}`],
  BackupGap: (gap) => [`restore_tests.gap.${gap}`, `restore_tests.gap.${gap}.fix`],
  BackupObstacle: (cause) => [`checklist.unsaved.${cause}_other`],
  // Only the kinds that cannot be downloaded are explained.
  BackupEntryKind: (kind) => (kind === 'file' || kind === 'directory' ? [] : [`backup_files.download.${kind}`]),
  BondMode: (mode) => [`interfaces.mode.${mode}`, `interfaces.mode.${mode}.hint`],
  BootDeviceKind: (kind) => [`hardware.part.${kind}`],
  CapabilityName: (name) => [`capability.${name}`, `capability.${name}.lacks`, `capability.${name}.fix`],
  CapabilityState: (state) => [`host.capability.${state}`],
  CephHealthStatus: (status) => [`storage.ceph.health.${status}`],
  HardwareCheckKind: (kind) => [`onboard.check.${kind}`],
  HardwareOutcome: (outcome) => [`onboard.outcome.${outcome}`],
  WaitingProblem: (problem) => [`onboard.problem.${problem}`, `onboard.problem.${problem}.short`],
  WaitingStage: (stage) => [`onboard.stage.${stage}`],
  HostLinkKind: (kind) => [`interfaces.kind.${kind}`],
  InterfaceChange: (action) => [`interfaces.${action}.open`],
  // The pool's own bookkeeping is not listed.
  PoolBackupPart: (part) => (['tombstones', 'instances', 'unknown'].includes(part) ? [] : [`pool_restore.part.${part}`]),
  PoolRestoreScope: (scope) => [`pool_restore.scope.${scope}`],
  PoolRestoreWarningKind: (kind) => [`pool_restore.warning.${kind}`],
  RestoreStanding: (standing) => (standing === 'existing' || standing === 'unknown' ? [] : [`pool_restore.standing.${standing}`]),
  CertificateWarning: (kind) => [`certificate.warning.${kind}`],
  ChartKind: (kind) => [`metrics.chart.${kind}`],
  ChecklistObstacle: (kind) => (kind === 'backups' ? [] : [`checklist.${kind}_other`]),
  ChecklistState: 'only selects an icon',
  ChecklistStep: (step) => [`checklist.${step}`, `checklist.${step}.line`, `checklist.${step}.done`],
  ClockBase: (clock) => [`hardware.clock.${clock}`],
  ConnectionState: (state) => [`connection.${state}`],
  Consistency: (state) => [`snapshots.${state}`],
  DataLoss: (loss) => [`report.loss.${loss}`],
  DeviceBus: (bus) => [`devices.bus.${bus}`],
  DeviceObstacle: (obstacle) => [`devices.obstacle.${obstacle}`],
  DiskBus: (bus) => [`hardware.bus.${bus}`],
  DiskFinding: (finding) => [`disks.finding.${finding}`],
  DnsProvider: (provider) => (provider === 'unknown' ? [] : [`names.provider.${provider}`]),
  DownloadStep: (step) => [`download.${step}`],
  ErrorCode: (code) => [`error.${code}`],
  EvacuationAction: (action) => [`evacuation.step.${action}`],
  ExportCaveat: (caveat) => [`export.caveat.${caveat}`],
  ExportFormat: 'is only sent, never displayed from a response',
  ExportStage: (stage) => [`export.stage.${stage}`],
  FailedHostState: (state) => [`incident.title.${state}`],
  FirewallAction: (value) => [`firewall.action.${value}`],
  FirewallDirection: (value) => [`firewall.direction.${value}`],
  FirewallInterface: (value) => [`firewall.interface.${value}`],
  FirewallProtocol: (value) => [`firewall.protocol.${value}`],
  FirewallState: (value) => [`firewall.state.${value}`],
  Firmware: (firmware) => [`hardware.firmware.${firmware}`],
  GuestOs: (os) => [`hardware.os.${os}`],
  HaObstacle: (cause) => [`problem.ha_unavailable.${cause}`],
  KeyGap: (gap) => [`report.key.${gap}`],
  HaState: (state) => [`ha.${state}`],
  HostFeature: (feature) => [`refusal.feature.${feature}`],
  HypervisorKind: (engine) => [`instance.engine.${engine}`, `refusal.no_engine.${engine}`],
  ImportEffect: (effect) => [`import.effect.${effect}`],
  ImportSourceKind: (kind) => [`import.kind.${kind}`],
  ImportTopic: (topic) => [`import.topic.${topic}`],
  // A change of an instance is described by its new state.
  IncidentEventKind: (kind) => (kind === 'instance_changed' ? [] : [`incident.event.${kind}`]),
  InstallMethod: (method) => [`install.way.${method}`],
  InstallStep: (step) => [`install.step.${step}`],
  InstanceAction: (action) => [`action.${action}`, `action.${action}.title`],
  InstanceEventKind: (kind) => [`history.event.${kind}`],
  LabAction: 'is only sent',
  LabActivity: (activity) => [`labs.activity.${activity}`],
  LabCheckOutcome: (outcome) => [`lab.outcome.${outcome}`],
  LabCopyState: (state) => [`labs.state.${state}`],
  LabInstanceState: (state) => [`lab.state.${state}`],
  LogLevel: (level) => [`log.level.${level}`],
  MailEncryption: (encryption) => (encryption === 'unknown' ? [] : [`notify.mail.encryption.${encryption}`]),
  Metric: (metric) => [`metrics.series.${metric}`],
  MetricsRange: (range) => [`metrics.range.${range}`],
  MigrationPhase: (step) => [`migration.step.${step}`],
  MigrationReason: (reason) => [`execution.why.${reason}`],
  MirrorMemberState: (state) => [`disks.mirror.${state}`],
  Mobility: (mobility) => [`plan.how.${mobility}`],
  NicModel: (model) => [`hardware.nic_model.${model}`],
  NotificationSeverity: (severity) => [`notify.severity.${severity}`],
  OtherRuntime: (name) => [`other_software.${name}`],
  PeerState: (state) => [`cluster_network.peer.${state}`],
  PhysicalDiskState: (state) => [`disks.health.${state}`],
  PhysicalDiskUse: (usage) => [`disks.usage.${usage}`, `disks.usage.${usage}.line`],
  PlanExecutionState: (progress) => [`execution.${progress}`],
  PlannedMigrationState: (state) => [`execution.migration.${state}`],
  PlanRequest: (request) => [`plan.title.${request}`],
  PolicyName: (policy) => [`top.placement.${policy}`, `top.placement.${policy}.line`],
  PowerAction: (action) => [`power.${action}`, `power.${action}.title`, `power.${action}.line`, `power.${action}.yes`],
  PowerChange: (change) => [`plan.power.${change}`],
  RecoveryFix: (fix) => [`report.fix.${fix}`],
  RecoveryGap: (gap) => [`report.gap.${gap}`],
  RecoveryOutcome: (outcome) => [`report.outcome.${outcome}`],
  // A missing feature is named by its `HostFeature`.
  Refusal: (reason) => (reason === 'feature_missing' ? [] : [`refusal.${reason}`]),
  RemainingStepKind: (kind) => [`incident.step.${kind}`],
  RemoteTargetFault: (fault) => [`backup_targets.fault.${fault}`, `backup_targets.fault.${fault}.remedy`],
  ChangedDefault: (change) => [`problem.defaults_changed.${change}`],
  ChangedObject: (object) => [`problem.changes_overruled.${object}`],
  NamedObject: (object) => [`problem.duplicate_names.${object}`],
  CheckKind: (kind) => [`self_test.check.${kind}`, `self_test.remedy.${kind}`],
  ContainerState: (state) => [`container.state.${state}`],
  RestartPolicy: (policy) => (policy === 'unknown' ? [] : [`container.restart.${policy}`]),
  AppFaultKind: (kind) => [`apps.fault.${kind}`],
  PathLocation: (kind) => [`apps.location.${kind}`],
  ComposeProblemKind: (kind) => [`apps.problem.${kind}`],
  CheckOutcome: (outcome) => [`self_test.outcome.${outcome}`],
  SignInMethod: (method) => [`account.method.${method}`],
  SkipReason: (reason) => [`self_test.skipped.${reason}`],
  RestoreTestOutcome: (outcome) => [`restore_tests.state.${outcome}`, `restore_tests.note.${outcome}`],
  RestorationSource: (source) => [`activity.restoration.${source}`, `history.restoration.${source}`],
  RetentionReason: (reason) => [`restore_points.kept.${reason}`],
  // `running` is displayed as either the `booting` or the `ready` phase and has no message of its own.
  RunState: (state) => (state === 'running' ? ['phase.booting', 'phase.ready'] : [`phase.${state}`, `blocked.${state}`]),
  RosterProblem: (problem) => [`classes.roster.${problem}`],
  Safeguard: (safeguard) => [`protection.loss.${safeguard}`, `protection.lost.${safeguard}_other`],
  ScalingReason: (reason) => [`services.why.${reason}`],
  ScsiController: (controller) => [`hardware.scsi.${controller}`],
  ShareProtocol: (protocol) => [`storage.kind.${protocol}`],
  StorageKind: (kind) => [`storage.kind.${kind}`],
  // An unknown state is shown as stale.
  SyncState: (state) => (state === 'unknown' ? [] : [`sync.state.${state}`, `sync.status.${state}`]),
  TaskAction: (action) => [`task.${action}`, `task.${action}.named`],
  // A plan is named after its purpose, and a batch after its action.
  TaskKind: (kind) => [kind === 'plan' || kind === 'batch' ? `task.${kind}.other` : `task.kind.${kind}`],
  TaskState: (state) => [`task.state.${state}`],
  TaskStepKind: (step) => [`task.step.${step}`],
  TermName: (term) => [`placement.term.${term}`, `placement.term.${term}.detail`, `placement.reason.${term}`],
  ThemeChoice: (theme) => [`top.theme.${theme}`],
  TokenRight: (right) => [`tokens.rights.${right}`],
  UnconfirmedCause: (cause) => [`problem.revocation_unconfirmed.${cause}`],
  UpdateStep: (step) => [`updates.step.${step}`],
  UpsState: (state) => [`ups.state.${state}`],
  UserRole: (role) => [`users.role.${role}`],
  VmFormat: (format) => [`import.format.${format}`],
  VolumeObstacle: (obstacle) => [`backup_files.obstacle.${obstacle}`],
  WitnessState: (state) => [`witness.state.${state}`],

  AccountChange: 'each variant is a button with its own label',
  Architecture: 'displayed as the host reports it',
  AddHostOutcome: 'each variant is a dialog step',
  AffinityKind: 'appears in inventories only; not displayed',
  AffinityTarget: 'appears in inventories only; not displayed',
  BackupAction: 'each variant is a button with its own label',
  BatchFailure: 'handled exhaustively in domain/batch',
  BatchOutcome: 'handled exhaustively in domain/batch',
  ImportOutcome: 'handled case by case in the import store',
  BatchPreview: 'handled exhaustively in domain/batch',
  BootProgress: 'displayed as the phase of the instance',
  AppCommand: 'sent by the UI; not displayed',
  Fallback: 'handled case by case in domain/unreplicated',
  FilterName: 'displayed through the refusals of the filter',
  HostAddress: 'each variant has its own presentation',
  HostFirewall: 'only determines whether the host offers to add its rules',
  HypervisorRequest: 'not selectable in the form',
  ImageState: 'only the damaged state has a badge',
  IncidentNotification: 'kept by the hosts; not displayed',
  InstallPrivileges: 'only determines whether to prompt for a password',
  LeftOutReason: 'handled exhaustively in domain/plans',
  MigrationAction: 'each variant is a button with its own label',
  MigrationBlocker: 'every blocker is displayed as a need to restart',
  MoveReason: 'handled exhaustively in domain/plans',
  NameTarget: 'each variant has its own presentation',
  NetworkMode: 'displayed as whether instances have addresses',
  PlanAction: 'each variant is a button with its own label',
  PlanValidity: 'a stale plan is described by what changed',
  PoolEdit: 'built by the form, which has its own labels',
  PortalAction: 'each variant is a button with its own label',
  Presence: 'only determines whether an instance is listed',
  Problem: 'handled exhaustively in domain/health',
  RecoveryStatus: 'handled exhaustively in domain/plans',
  RosterFile: 'handled case by case in the roster field',
  RuleConflict: 'handled exhaustively in domain/batch',
  SessionScope: 'chooses the page after signing in; not displayed',
  SnapshotAction: 'each variant is a button with its own label',
  Solver: 'displayed as whether the plan is proven optimal',
  StalePlanError: 'handled exhaustively in domain/plans',
  StaysAwakeReason: 'handled exhaustively in domain/plans',
  StorageAction: 'each variant is a button with its own label',
  StorageState: 'every state but ready is displayed as unavailable',
  SuggestionSource: 'pool members are buttons; other suggestions are list entries',
  UiEvent: 'consumed by the UI; not displayed',
  UninstallOutcome: 'each variant is a dialog step',
  UploadOutcome: 'handled case by case in the upload store',
  ViewMode: 'stored in the settings; not displayed',
  WithheldSetting: 'user data has its own control; the type checker covers the keys of the rest',
};

const CONTRACT_PATH = join(dirname(fileURLToPath(import.meta.url)), '../api/generated/contract.ts');
const enumerations = findEnumerations(ts.createSourceFile(CONTRACT_PATH, readFileSync(CONTRACT_PATH, 'utf8'), ts.ScriptTarget.Latest, true));

it('parses enumerations from the contract', () => {
  expect(enumerations.get('ThemeChoice')).toEqual(['system', 'light', 'dark']);
  expect(enumerations.get('ConnectionState')).toEqual(['connecting', 'connected', 'unreachable', 'refused']);
  expect(enumerations.has('Settings')).toBe(false);
});

it('lists required keys or an exemption for every enumeration in the contract', () =>
  expect([...enumerations.keys()].sort()).toEqual(Object.keys(REQUIRED_KEYS).sort()));

it.each([...enumerations])('translates every value of %s in every language', (enumeration, values) => {
  const keysFor = REQUIRED_KEYS[enumeration];
  if (typeof keysFor !== 'function') return;
  for (const catalogue of [en, zhCN]) {
    const hasKey = (key: string) => key in catalogue || `${key}_other` in catalogue;
    expect(values.flatMap(keysFor).filter((key) => !hasKey(key))).toEqual([]);
  }
});

/**
 * Finds the contract's unions of string literals, or of variants discriminated by their first member, with their
 * values.
 */
function findEnumerations(source: ts.SourceFile): ReadonlyMap<string, readonly string[]> {
  const result = new Map<string, readonly string[]>();
  for (const statement of source.statements) {
    if (!ts.isTypeAliasDeclaration(statement)) continue;
    const variants = ts.isUnionTypeNode(statement.type) ? statement.type.types : [statement.type];
    const values = variants.map(discriminantOf).filter((value) => value !== undefined);
    if (values.length === variants.length) result.set(statement.name.text, values);
  }
  return result;
}

function discriminantOf(variant: ts.TypeNode): string | undefined {
  if (ts.isLiteralTypeNode(variant) && ts.isStringLiteral(variant.literal)) return variant.literal.text;
  const first = ts.isTypeLiteralNode(variant) ? variant.members[0] : undefined;
  return first && ts.isPropertySignature(first) && first.type ? discriminantOf(first.type) : undefined;
}
