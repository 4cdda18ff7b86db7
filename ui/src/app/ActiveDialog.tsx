import { CommandPalette } from '../features/palette/CommandPalette';
import { GUARDED_DIALOGS, RecentSignInGate } from '../features/web-console/RecentSignInGate';
import { useSession } from '../session';
import { onDemand } from './onDemand';

// Dialogs load on demand. The command palette is the exception, because it must receive the first keystroke after its
// shortcut.
const BulkActionDialog = onDemand(async () => (await import('../features/bulk-actions/BulkActionDialog')).BulkActionDialog);
const AddHostDialog = onDemand(async () => (await import('../features/hosts/AddHostDialog')).AddHostDialog);
const UninstallDialog = onDemand(async () => (await import('../features/hosts/UninstallDialog')).UninstallDialog);
const RemoveHostDialog = onDemand(async () => (await import('../features/hosts/RemoveHostDialog')).RemoveHostDialog);
const RemoveUnlistedHostDialog = onDemand(async () => (await import('../features/hosts/RemoveUnlistedHostDialog')).RemoveUnlistedHostDialog);
const AddStorageDialog = onDemand(async () => (await import('../features/storage/AddStorageDialog')).AddStorageDialog);
const UseDiskDialog = onDemand(async () => (await import('../features/disks/UseDiskDialog')).UseDiskDialog);
const ReplaceDiskDialog = onDemand(async () => (await import('../features/disks/ReplaceDiskDialog')).ReplaceDiskDialog);
const EvacuateDiskDialog = onDemand(async () => (await import('../features/disks/EvacuateDiskDialog')).EvacuateDiskDialog);
const MemoryLimitDialog = onDemand(async () => (await import('../features/capacity/MemoryLimitDialog')).MemoryLimitDialog);
const OvercommitDialog = onDemand(async () => (await import('../features/capacity/OvercommitDialog')).OvercommitDialog);
const ReplaceCephKeyDialog = onDemand(async () => (await import('../features/storage/ReplaceCephKeyDialog')).ReplaceCephKeyDialog);
const BackupDialogs = onDemand(async () => (await import('../features/backups/BackupDialogs')).BackupDialogs);
const EditInstanceDialog = onDemand(async () => (await import('../features/instances/EditInstanceDialog')).EditInstanceDialog);
const DeleteDiskDialog = onDemand(async () => (await import('../features/instances/DeleteDiskDialog')).DeleteDiskDialog);
const MoveDiskDialog = onDemand(async () => (await import('../features/instances/MoveDiskDialog')).MoveDiskDialog);
const DiskDialog = onDemand(async () => (await import('../features/instances/DiskDialog')).DiskDialog);
const HardwareDialog = onDemand(async () => (await import('../features/instances/hardware/HardwareDialog')).HardwareDialog);
const FirewallPolicyDialog = onDemand(async () => (await import('../features/firewall/FirewallDialogs')).FirewallPolicyDialog);
const FirewallRuleDialog = onDemand(async () => (await import('../features/firewall/FirewallDialogs')).FirewallRuleDialog);
const PortForwardDialog = onDemand(async () => (await import('../features/instances/PortForwardDialog')).PortForwardDialog);
const RemovePortForwardDialog = onDemand(async () => (await import('../features/instances/RemovePortForwardDialog')).RemovePortForwardDialog);
const TakeSnapshotDialog = onDemand(async () => (await import('../features/instances/TakeSnapshotDialog')).TakeSnapshotDialog);
const SnapshotScheduleDialog = onDemand(async () => (await import('../features/instances/SnapshotScheduleDialog')).SnapshotScheduleDialog);
const DeleteSnapshotDialog = onDemand(async () => (await import('../features/instances/DeleteSnapshotDialog')).DeleteSnapshotDialog);
const CloneInstanceDialog = onDemand(async () => (await import('../features/instances/CloneInstanceDialog')).CloneInstanceDialog);
const RehearseDialog = onDemand(async () => (await import('../features/rehearsals/RehearseDialog')).RehearseDialog);
const ExtendRehearsalDialog = onDemand(async () => (await import('../features/rehearsals/ExtendRehearsalDialog')).ExtendRehearsalDialog);
const RecycleBinDialog = onDemand(async () => (await import('../features/bulk-actions/RecycleBinDialog')).RecycleBinDialog);
const RollbackDialog = onDemand(async () => (await import('../features/instances/RollbackDialog')).RollbackDialog);
const PowerDialog = onDemand(async () => (await import('../features/hosts/PowerDialog')).PowerDialog);
const AddImageDialog = onDemand(async () => (await import('../features/images/AddImageDialog')).AddImageDialog);
const RegistryDialog = onDemand(async () => (await import('../features/images/SourceDialogs')).RegistryDialog);
const ProxyDialog = onDemand(async () => (await import('../features/images/SourceDialogs')).ProxyDialog);
const LanNetworkDialog = onDemand(async () => (await import('../features/network/LanNetworkDialog')).LanNetworkDialog);
const OnboardDialog = onDemand(async () => (await import('../features/onboarding/OnboardDialog')).OnboardDialog);
const InterfaceDialog = onDemand(async () => (await import('../features/hosts/InterfaceDialog')).InterfaceDialog);
const DisableHaDialog = onDemand(async () => (await import('../features/ha/DisableHaDialog')).DisableHaDialog);
const EnterMaintenanceDialog = onDemand(async () => (await import('../features/maintenance/EnterMaintenanceDialog')).EnterMaintenanceDialog);
const ReplaceHostDialog = onDemand(async () => (await import('../features/replacement/ReplaceHostDialog')).ReplaceHostDialog);
const NewAppDialog = onDemand(async () => (await import('../features/instances/app/AppDialog')).NewAppDialog);
const EditAppDialog = onDemand(async () => (await import('../features/instances/app/AppDialog')).EditAppDialog);
const EditContainerDialog = onDemand(async () => (await import('../features/instances/container/EditContainerDialog')).EditContainerDialog);
const AppSettingsDialog = onDemand(async () => (await import('../features/instances/app/AppSettingsDialog')).AppSettingsDialog);
const SelfTestDialog = onDemand(async () => (await import('../features/selfTest/SelfTestDialog')).SelfTestDialog);
const RecoverQuorumDialog = onDemand(async () => (await import('../features/replacement/RecoverQuorumDialog')).RecoverQuorumDialog);
const UpdateHostsDialog = onDemand(async () => (await import('../features/updates/UpdateHostsDialog')).UpdateHostsDialog);
const UpsDialog = onDemand(async () => (await import('../features/ups/UpsDialog')).UpsDialog);
const EnableHaDialog = onDemand(async () => (await import('../features/ha/EnableHaDialog')).EnableHaDialog);
const WitnessDialog = onDemand(async () => (await import('../features/ha/WitnessDialog')).WitnessDialog);
const JoinClusterNetworkDialog = onDemand(async () => (await import('../features/cluster-network/JoinClusterNetworkDialog')).JoinClusterNetworkDialog);
const LeaveClusterNetworkDialog = onDemand(async () => (await import('../features/cluster-network/LeaveClusterNetworkDialog')).LeaveClusterNetworkDialog);
const EnableIngressDialog = onDemand(async () => (await import('../features/ingress/EnableIngressDialog')).EnableIngressDialog);
const ExposePortDialog = onDemand(async () => (await import('../features/ingress/ExposePortDialog')).ExposePortDialog);
const ScalingDialog = onDemand(async () => (await import('../features/services/ScalingDialog')).ScalingDialog);
const CreateServiceFromTemplateDialog = onDemand(async () => (await import('../features/services/CreateServiceDialog')).CreateServiceFromTemplateDialog);
const NewServiceDialog = onDemand(async () => (await import('../features/services/CreateServiceDialog')).NewServiceDialog);
const HealthCheckDialog = onDemand(async () => (await import('../features/services/HealthCheckDialog')).HealthCheckDialog);
const CloudBurstingDialog = onDemand(async () => (await import('../features/services/CloudBurstingDialog')).CloudBurstingDialog);
const ScheduledScalingDialog = onDemand(async () => (await import('../features/services/ScheduledScalingDialog')).ScheduledScalingDialog);
const CertificateDialog = onDemand(async () => (await import('../features/certificates/CertificateDialog')).CertificateDialog);
const VirtualIpDialog = onDemand(async () => (await import('../features/virtual-ip/VirtualIpDialog')).VirtualIpDialog);
const DeleteServiceDialog = onDemand(async () => (await import('../features/services/DeleteServiceDialog')).DeleteServiceDialog);
const RemoveMemberDialog = onDemand(async () => (await import('../features/services/RemoveMemberDialog')).RemoveMemberDialog);
const DeleteStackDialog = onDemand(async () => (await import('../features/services/DeleteStackDialog')).DeleteStackDialog);
const StackPasswordsDialog = onDemand(async () => (await import('../features/services/StackPasswordsDialog')).StackPasswordsDialog);
const StartStackDialog = onDemand(async () => (await import('../features/stacks/StartStackDialog')).StartStackDialog);
const RollingUpdateDialog = onDemand(async () => (await import('../features/services/RollingUpdateDialog')).RollingUpdateDialog);
const CreateServiceDialog = onDemand(async () => (await import('../features/services/CreateServiceDialog')).CreateServiceDialog);
const SimulateMigrationDialog = onDemand(async () => (await import('../features/plans/SimulateMigrationDialog')).SimulateMigrationDialog);
const ReplicationDialog = onDemand(async () => (await import('../features/replication/ReplicationDialog')).ReplicationDialog);
const BulkReplicationDialog = onDemand(async () => (await import('../features/bulk-actions/BulkReplicationDialog')).BulkReplicationDialog);
const MigrationDialog = onDemand(async () => (await import('../features/migration/MigrationDialog')).MigrationDialog);
const PoolMoveDialog = onDemand(async () => (await import('../features/pools/PoolMoveDialog')).PoolMoveDialog);
const PoolNameDialog = onDemand(async () => (await import('../features/pools/PoolDialogs')).PoolNameDialog);
const ForgetPoolDialog = onDemand(async () => (await import('../features/pools/PoolDialogs')).ForgetPoolDialog);
const ManualFailoverDialog = onDemand(async () => (await import('../features/migration/ManualFailoverDialog')).ManualFailoverDialog);
const SaveImageDialog = onDemand(async () => (await import('../features/instances/SaveImageDialog')).SaveImageDialog);
const ExportDialog = onDemand(async () => (await import('../features/instances/ExportDialog')).ExportDialog);
const SendFileDialog = onDemand(async () => (await import('../features/instances/SendFileDialog')).SendFileDialog);
const ImportTemplateDialog = onDemand(async () => (await import('../features/create-instance/ImportTemplateDialog')).ImportTemplateDialog);
const ImportSourceDialog = onDemand(async () => (await import('../features/import/SourceDialog')).SourceDialog);
const ImportReviewDialog = onDemand(async () => (await import('../features/import/ReviewDialog')).ReviewDialog);
const ImportResumeDialog = onDemand(async () => (await import('../features/import/ResumeDialog')).ResumeDialog);
const UserDialog = onDemand(async () => (await import('../features/users/UserDialog')).UserDialog);
const IssueLinksDialog = onDemand(async () => (await import('../features/users/IssueLinksDialog')).IssueLinksDialog);
const AccessSlipsDialog = onDemand(async () => (await import('../features/users/AccessSlipsDialog')).AccessSlipsDialog);
const RemoveUsersDialog = onDemand(async () => (await import('../features/users/RemoveUsersDialog')).RemoveUsersDialog);
const ChangeOwnerDialog = onDemand(async () => (await import('../features/users/ChangeOwnerDialog')).ChangeOwnerDialog);
const EnrollDialog = onDemand(async () => (await import('../features/classes/EnrollDialog')).EnrollDialog);
const ClassEndDateDialog = onDemand(async () => (await import('../features/classes/ClassEndDateDialog')).ClassEndDateDialog);
const AutomationDialog = onDemand(async () => (await import('../features/plans/AutomationDialog')).AutomationDialog);
const CapacitySimulationDialog = onDemand(async () => (await import('../features/plans/CapacitySimulationDialog')).CapacitySimulationDialog);
const NewInstanceDialog = onDemand(async () => (await import('../features/create-instance/NewInstanceDialog')).NewInstanceDialog);

/** Renders the open dialog, if any. */
export function ActiveDialog() {
  const { platform, view, exports } = useSession();
  const dialog = view((state) => state.dialog);
  const { account } = platform;

  // An export that has begun can take longer than a sign-in stays recent.
  const hasBegun = exports.store(({ jobs }) => dialog?.kind === 'export' && jobs.has(dialog.id));
  if (!account || !dialog || !GUARDED_DIALOGS.has(dialog.kind) || hasBegun) return <DialogOfKind />;
  return (
    <RecentSignInGate key={dialog.kind} account={account}>
      <DialogOfKind />
    </RecentSignInGate>
  );
}

function DialogOfKind() {
  const session = useSession();
  const dialog = session.view((state) => state.dialog);
  const isSimulating = session.simulation.store((state) => state.on);
  switch (dialog?.kind) {
    case 'add_host':
      return <AddHostDialog retryAddress={dialog.again} upgradeHostId={dialog.upgrade} />;
    case 'onboard_host':
      return <OnboardDialog pc={dialog.pc} />;
    case 'power':
      return <PowerDialog id={dialog.host} action={dialog.action} />;
    case 'join_cluster_network':
      return <JoinClusterNetworkDialog returnTo={dialog.from} />;
    case 'enter_maintenance':
      return <EnterMaintenanceDialog key={dialog.host} hostId={dialog.host} />;
    case 'update_hosts':
      return <UpdateHostsDialog />;
    case 'ups':
      return <UpsDialog key={dialog.host} hostId={dialog.host} settings={dialog.settings} />;
    case 'disable_ha':
      return <DisableHaDialog />;
    case 'enable_ha':
      return <EnableHaDialog />;
    case 'witness':
      return <WitnessDialog />;
    case 'new_service':
      return <NewServiceDialog />;
    case 'create_service':
      return <CreateServiceDialog key={dialog.id} id={dialog.id} />;
    case 'enable_ingress':
      return <EnableIngressDialog key={dialog.host} hostId={dialog.host} />;
    case 'expose_port':
      return <ExposePortDialog key={dialog.id} id={dialog.id} suggestedPort={dialog.port} />;
    case 'certificate':
      return <CertificateDialog key={dialog.id} id={dialog.id} domain={dialog.domain} />;
    case 'scale_service':
      return <ScalingDialog key={dialog.id} id={dialog.id} />;
    case 'scheduled_scaling':
      return <ScheduledScalingDialog key={dialog.id} id={dialog.id} />;
    case 'create_service_from_template':
      return <CreateServiceFromTemplateDialog template={dialog.template} hostId={dialog.host} />;
    case 'health_check':
      return <HealthCheckDialog key={dialog.id} id={dialog.id} />;
    case 'cloud_bursting':
      return <CloudBurstingDialog key={dialog.id} id={dialog.id} />;
    case 'virtual_ip':
      return <VirtualIpDialog />;
    case 'delete_service':
      return <DeleteServiceDialog key={dialog.id} id={dialog.id} />;
    case 'remove_member':
      return <RemoveMemberDialog key={dialog.id} id={dialog.id} />;
    case 'start_stack':
      return <StartStackDialog key={dialog.template.name} template={dialog.template} />;
    case 'stack_passwords':
      return <StackPasswordsDialog key={dialog.id} id={dialog.id} />;
    case 'delete_stack':
      return <DeleteStackDialog key={dialog.id} id={dialog.id} />;
    case 'rolling_update':
      return <RollingUpdateDialog key={dialog.id} id={dialog.id} />;
    case 'uninstall':
      return <UninstallDialog id={dialog.host} />;
    case 'leave_cluster_network':
      return <LeaveClusterNetworkDialog hostId={dialog.host} />;
    case 'replace_host':
      return <ReplaceHostDialog id={dialog.host} />;
    case 'recover_quorum':
      return <RecoverQuorumDialog />;
    case 'new_app':
      return <NewAppDialog {...dialog} />;
    case 'edit_app':
      return <EditAppDialog id={dialog.id} />;
    case 'edit_container':
      return <EditContainerDialog id={dialog.id} />;
    case 'app_settings':
      return <AppSettingsDialog id={dialog.id} />;
    case 'self_test':
      return <SelfTestDialog />;
    case 'remove_host':
      return <RemoveHostDialog id={dialog.host} />;
    case 'remove_unlisted_host':
      return <RemoveUnlistedHostDialog host={dialog.host} />;
    case 'back_up':
    case 'backup_job':
    case 'delete_backup_job':
    case 'backup_files':
    case 'backup_target':
    case 'delete_backup_target':
    case 'backup_target_lock':
    case 'offsite_copy':
    case 'backup_expiry':
    case 'delete_restore_point':
    case 'give_up_instance':
    case 'backup_runs':
    case 'restore':
    case 'pool_restore':
    case 'pool_restore_problems':
    case 'restore_test_schedule':
    case 'replace_recovery_key':
    case 'recovery_key':
      return <BackupDialogs dialog={dialog} />;
    case 'add_storage':
      return <AddStorageDialog hostId={dialog.host} />;
    case 'use_disk':
      return <UseDiskDialog key={dialog.disk.id} hostId={dialog.host} disk={dialog.disk} spares={dialog.spares} />;
    case 'replace_mirror_disk':
      return <ReplaceDiskDialog key={dialog.disk.id} hostId={dialog.host} disk={dialog.disk} spares={dialog.spares} />;
    case 'evacuate_disk':
      return <EvacuateDiskDialog hostId={dialog.host} storage={dialog.storage} />;
    case 'memory_limit':
      return <MemoryLimitDialog hostId={dialog.host} />;
    case 'overcommit':
      return <OvercommitDialog hostId={dialog.host} />;
    case 'replace_ceph_key':
      return <ReplaceCephKeyDialog storageId={dialog.storage} user={dialog.user} />;
    case 'edit_user':
      return <UserDialog user={dialog.user} />;
    case 'issue_links':
      return <IssueLinksDialog users={dialog.users} />;
    case 'access_slips':
      return <AccessSlipsDialog issued={dialog.issued} />;
    case 'remove_users':
      return <RemoveUsersDialog accounts={dialog.accounts} className={dialog.className} />;
    case 'change_owner':
      return <ChangeOwnerDialog id={dialog.id} users={dialog.users} />;
    case 'enroll_students':
      return <EnrollDialog existing={dialog.existing} />;
    case 'class_end_date':
      return <ClassEndDateDialog schoolClass={dialog.schoolClass} />;
    case 'bulk_action':
      return <BulkActionDialog action={dialog.action} ids={dialog.ids} warning={dialog.warning} />;
    case 'export':
      return <ExportDialog id={dialog.id} snapshot={dialog.snapshot} />;
    case 'save_image':
      return <SaveImageDialog id={dialog.id} snapshot={dialog.snapshot} />;
    case 'template_file':
      return <ImportTemplateDialog />;
    case 'send_file':
      return <SendFileDialog id={dialog.id} />;
    case 'migrate':
      return isSimulating ? <SimulateMigrationDialog id={dialog.id} to={dialog.to} /> : <MigrationDialog id={dialog.id} to={dialog.to} />;
    case 'pool_move':
      return <PoolMoveDialog key={dialog.id} id={dialog.id} />;
    case 'pool_name':
      return <PoolNameDialog pool={dialog.pool} />;
    case 'forget_pool':
      return <ForgetPoolDialog pool={dialog.pool} />;
    case 'replication':
      return <ReplicationDialog id={dialog.id} />;
    case 'bulk_replication':
      return <BulkReplicationDialog ids={dialog.ids} to={dialog.to} intervalMinutes={dialog.intervalMinutes} />;
    case 'manual_failover':
      return <ManualFailoverDialog hostId={dialog.host} />;
    case 'rollback':
      return <RollbackDialog id={dialog.id} snapshot={dialog.snapshot} />;
    case 'clone':
      return <CloneInstanceDialog id={dialog.id} snapshot={dialog.snapshot} />;
    case 'rehearse':
      return <RehearseDialog key={JSON.stringify(dialog)} ids={dialog.ids} point={dialog.point} />;
    case 'extend_rehearsal':
      return <ExtendRehearsalDialog key={dialog.rehearsal} rehearsal={dialog.rehearsal} />;
    case 'edit_instance':
      return <EditInstanceDialog id={dialog.id} subject={dialog.subject} />;
    case 'delete_disk':
      return <DeleteDiskDialog id={dialog.id} index={dialog.index} />;
    case 'move_disk':
      return <MoveDiskDialog id={dialog.id} index={dialog.index} />;
    case 'instance_disk':
      return <DiskDialog id={dialog.id} index={dialog.index} />;
    case 'add_hardware':
    case 'edit_hardware':
    case 'remove_hardware':
      return <HardwareDialog key={JSON.stringify(dialog)} dialog={dialog} />;
    case 'port_forward':
      return <PortForwardDialog id={dialog.id} guest={dialog.guest} transport={dialog.transport ?? 'tcp'} />;
    case 'remove_port_forward':
      return <RemovePortForwardDialog id={dialog.id} guest={dialog.guest} transport={dialog.transport ?? 'tcp'} />;
    case 'firewall_rule':
      return <FirewallRuleDialog subject={dialog.subject} firewall={dialog.firewall} index={dialog.index} />;
    case 'firewall_policy':
      return <FirewallPolicyDialog subject={dialog.subject} firewall={dialog.firewall} />;
    case 'take_snapshot':
      return <TakeSnapshotDialog id={dialog.id} />;
    case 'snapshot_schedule':
      return <SnapshotScheduleDialog id={dialog.id} />;
    case 'delete_snapshot':
      return <DeleteSnapshotDialog id={dialog.id} snapshot={dialog.snapshot} />;
    case 'recycle_bin':
      return <RecycleBinDialog />;
    case 'add_image':
      return <AddImageDialog key={dialog.source} source={dialog.source} />;
    case 'registry':
      return <RegistryDialog stored={dialog.stored} takenNames={dialog.takenNames} />;
    case 'lan_network':
      return <LanNetworkDialog stored={dialog.stored} takenNames={dialog.takenNames} />;
    case 'host_interface':
      return <InterfaceDialog hostId={dialog.host} links={dialog.links} action={dialog.action} />;
    case 'proxy':
      return <ProxyDialog stored={dialog.stored} />;
    case 'import_source':
      return <ImportSourceDialog key={dialog.file} file={dialog.file} />;
    case 'import_review':
      return <ImportReviewDialog key={dialog.vms.join()} vms={dialog.vms} host={dialog.host} />;
    case 'import_resume':
      return <ImportResumeDialog key={dialog.id} host={dialog.host} id={dialog.id} name={dialog.name} />;
    case 'palette':
      return <CommandPalette />;
    case 'automation':
      return <AutomationDialog />;
    case 'what_if':
      return <CapacitySimulationDialog />;
    case 'new_instance':
      return <NewInstanceDialog template={dialog.template} initialImage={dialog.image} initialHost={dialog.host} />;
    // `PracticeApp` renders these.
    case 'practice_load':
    case 'practice_resize':
    case 'practice_traffic':
    case undefined:
      return null;
  }
}
