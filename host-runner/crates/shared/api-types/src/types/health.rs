//! Host health problems and their notifications.

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::{
    AppFault, CapabilityName, DiskFinding, HaObstacle, OverruledChange, Timestamp, UnconfirmedCause,
};

/// Maximum length of a notification target, in characters.
pub const NOTIFICATION_TARGET_CHARS_MAX: usize = 1000;

/// A problem on a host that needs an administrator's attention.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Problem {
    /// Instances cannot run because the host lacks a capability.
    Lacks {
        /// The missing capability. Its entry in the host's `capabilities` has the remedy.
        capability: CapabilityName,
    },
    /// A file system is almost full.
    DiskAlmostFull {
        /// A directory that identifies the file system, such as `/`.
        folder: String,
        /// Free space, in whole GiB.
        free_gib: u32,
    },
    /// A file system is predicted to fill up.
    DiskFilling {
        /// A directory that identifies the file system, such as `/`.
        folder: String,
        /// Free space, in whole GiB.
        free_gib: u32,
        /// The day on which it will be full at the current growth rate.
        full_on: Timestamp,
    },
    /// A RAID array or ZFS pool is degraded. Another disk failure may lose data.
    ArrayDegraded {
        /// Name of the array, such as `md0`.
        array: String,
        /// Lower bound on the number of missing disks.
        missing: u32,
        /// Whether a replacement disk is being rebuilt.
        rebuilding: bool,
    },
    /// A physical disk reports that it is failing, or guests have had I/O errors on it.
    DiskFailing {
        /// The disk's `id` in `GET /v1/physical-disks`.
        disk: String,
        /// Its device name and model.
        label: String,
        /// The signs of failure.
        findings: Vec<DiskFinding>,
        /// The storage pools on it. `default` is the local disk.
        storages: Vec<String>,
        /// The names of the instances that have a disk on it.
        instances: Vec<String>,
        /// Those among them whose data no reachable replica, backup or other half of a mirror holds.
        unprotected: Vec<String>,
    },
    /// Disk requests of a running guest have failed within the last day.
    InstanceIoErrors {
        /// Instance ID.
        id: Uuid,
        /// Instance name.
        name: String,
        /// The storage pools of the affected disks. `default` is the local disk.
        storages: Vec<String>,
    },
    /// An instance has failed over to this host within the last day, because a storage of its former host had failed.
    StorageFailover {
        /// Instance ID.
        id: Uuid,
        /// Instance name.
        name: String,
        /// The name of the former host.
        host: String,
    },
    /// Other programs use so much memory that the instances cannot all fill theirs.
    MemoryOvercommitted {
        /// The memory that other programs use, in whole GiB.
        others_gib: u32,
    },
    /// Images that cannot be downloaded again have been on this host alone for an hour.
    ImagesNotCopied {
        /// The names of the images.
        images: Vec<String>,
    },
    /// The watchdog cannot be armed, so a stalled host might not stop its HA-protected instances.
    WatchdogUnavailable {
        /// The cause and the remedy.
        reason: String,
    },
    /// The kernel detected file system corruption.
    FilesystemDamaged {
        /// The file system's device, such as `sda1`.
        device: String,
    },
    /// A network interface has stopped transmitting within the last day.
    InterfaceHung {
        /// Name of the interface, such as `eno1`.
        interface: String,
    },
    /// One of several links to other hosts has failed. They are still reached over another.
    ClusterLinkDown {
        /// This host's interface on the link, such as `eno1`.
        interface: String,
        /// Names of the hosts that no longer answer on it.
        hosts: Vec<String>,
    },
    /// A storage pool is unavailable.
    StorageLost {
        /// Name of the storage pool.
        storage: String,
    },
    /// The Ceph cluster of a storage pool reports a warning or an error.
    CephUnhealthy {
        /// Name of the storage pool.
        storage: String,
        /// Whether the status is `HEALTH_ERR`.
        is_error: bool,
        /// Ceph's summaries of the failing checks.
        checks: Vec<String>,
    },
    /// Processes and guests are stalling on memory.
    MemoryPressure {
        /// Percentage of the last five minutes spent stalled, rounded to a multiple of ten.
        stalled_percent: u32,
    },
    /// An instance needs more memory than its guarantee, and the host cannot lend it.
    MemoryShortage {
        /// Instance ID.
        id: Uuid,
        /// Instance name.
        name: String,
    },
    /// The host's clock is not synchronized.
    ClockUnset,
    /// The host's clock differs from those of most other hosts.
    ClockSkew {
        /// The difference, rounded to ten seconds.
        seconds: u32,
        /// Whether this host's clock is the later one.
        is_ahead: bool,
    },
    /// The host's clock has jumped forward, or the host was off for long, and no other host confirms the new time.
    /// Tokens and users' access expire as if that had not happened.
    ClockJumped {
        /// The size of the jump, rounded to ten seconds.
        seconds: u32,
    },
    /// The host needs a reboot: a newer kernel is installed, or the operating system requests one.
    RestartPending,
    /// The host's UPS is on battery.
    UpsOnBattery {
        /// Name of the UPS.
        ups: String,
    },
    /// A certificate is about to expire, cannot be used, or repeatedly could not be obtained.
    CertificateNotRenewed {
        /// Name of the service, or `web-console`.
        name: String,
    },
    /// The host's UPS cannot be read, so a power failure would go unnoticed.
    UpsUnreachable {
        /// Name of the UPS.
        ups: String,
    },
    /// The host is shutting down because its UPS is about to cut the power.
    UpsShutdown {
        /// Name of the UPS.
        ups: String,
    },
    /// An instance has failed.
    InstanceFailed {
        /// Instance ID.
        id: Uuid,
        /// Instance name.
        name: String,
    },
    /// An instance's restore gets no data from its backup. The guest is paused when it needs some.
    RestoreStalled {
        /// Instance ID.
        id: Uuid,
        /// Instance name.
        name: String,
    },
    /// The host is about to discard its copies in a rehearsal.
    RehearsalExpiring {
        /// Rehearsal ID.
        id: Uuid,
        /// Rehearsal name.
        name: String,
        /// When the first copy is discarded.
        expires_at: super::Timestamp,
    },
    /// A guest has missed its shutdown deadline, and is still on.
    ShutdownOverdue {
        /// Instance ID.
        id: Uuid,
        /// Instance name.
        name: String,
    },
    /// A guest lost its power within the last day, because it was still on when its host went down.
    PowerCut {
        /// Instance ID.
        id: Uuid,
        /// Instance name.
        name: String,
    },
    /// The instance of an app is running, but the app is not working.
    AppFailing {
        /// Instance ID.
        id: Uuid,
        /// Instance name.
        name: String,
        /// What is wrong.
        faults: Vec<AppFault>,
    },
    /// The last deployment of an app was a scheduled update, and failed.
    AppUpdateFailed {
        /// Instance ID.
        id: Uuid,
        /// Instance name.
        name: String,
        /// Whether the app was rolled back to its state before the update.
        was_rolled_back: bool,
    },
    /// This host cannot serve the pool's published names.
    NamesUnavailable {
        /// The cause.
        reason: String,
    },
    /// Several instances have the same address on the pool network, so at most one of them is reachable.
    DuplicateAddress {
        /// The IPv4 address.
        address: String,
        /// The names of the instances. The first keeps the address; the others get a new one when they start.
        instances: Vec<String>,
    },
    /// Backups are overdue.
    BackupsLate {
        /// The backup target.
        folder: String,
        /// Number of instances without a recent backup.
        instances: u32,
    },
    /// A backup job selects instances of this host, but nothing backs them up, as when this host is the job's target.
    InstancesNotBackedUp {
        /// Names of the instances.
        instances: Vec<String>,
    },
    /// The pool has lost instances. One host reports this for the pool; `GET /v1/lost-instances` has the details.
    InstancesLost {
        /// Names of the instances.
        instances: Vec<String>,
    },
    /// Old backups cannot be pruned and keep using space.
    BackupsStay {
        /// The backup target.
        folder: String,
    },
    /// The recovery key was replaced, but no host could store the new one beside these backups. The hosts keep trying.
    BackupsNeedEarlierKey {
        /// The backup target, and the host whose repository it is.
        folder: String,
    },
    /// A check found damage in the backup repository. `GET /v1/backups` has restic's reason and the state of the repair.
    BackupsDamaged {
        /// The directory or host that holds the repository.
        folder: String,
        /// Number of backups known to be unrestorable.
        backups: u32,
    },
    /// The off-site copy of a backup job keeps failing. `GET /v1/backups` has the cause.
    OffsiteCopyFailing {
        /// Name of the job.
        job: String,
        /// The off-site target.
        target: String,
    },
    /// Backups of a job have been waiting for their off-site copy for more than a day.
    OffsiteCopyLate {
        /// Name of the job.
        job: String,
        /// The off-site target.
        target: String,
    },
    /// New backups on a locked target are not being locked, or were tampered with. `GET /v1/backups` has the cause.
    BackupLockFailing {
        /// Name of the target.
        target: String,
        /// Whether someone has deleted or overwritten files there.
        is_tampered: bool,
    },
    /// The backup settings cannot be read, so no backups are made. `GET /v1/backups` has the cause.
    BackupSettingsUnreadable {
        /// The path of the settings file.
        file: String,
    },
    /// The last restore test of an instance has failed. `GET /v1/backups` has the cause.
    RestoreTestFailed {
        /// Instance ID.
        id: Uuid,
        /// Instance name.
        name: String,
    },
    /// Instances have missed two scheduled restore tests in a row.
    RestoreTestsOverdue {
        /// The names of the instances.
        instances: Vec<String>,
    },
    /// A state file could not be read. The agent renamed it and continues without its content.
    StateFileDamaged {
        /// The path of the renamed file. Removing the file clears the problem.
        file: String,
    },
    /// Some records in the instance database are unreadable. Those instances are left untouched and are not
    /// listed.
    LedgerDamaged {
        /// Number of unreadable instances.
        instances: u32,
    },
    /// Hosts have not confirmed a revocation that this host took, so the revoked access may not be gone there.
    RevocationUnconfirmed {
        /// The names of the hosts.
        hosts: Vec<String>,
        /// Why they have not confirmed.
        cause: UnconfirmedCause,
    },
    /// Changes that this host has confirmed are not in effect. `DELETE /v1/overruled-changes` dismisses them.
    ChangesOverruled {
        /// The changes, oldest first.
        changes: Vec<OverruledChange>,
    },
    /// Several objects of one kind have the same name, as when hosts that were cut off from each other both gave it.
    /// One host of the pool reports this.
    DuplicateNames {
        /// The kind of the objects.
        object: NamedObject,
        /// The names, in alphabetical order.
        names: Vec<String>,
    },
    /// An upgrade has changed defaults that existing objects relied on. `DELETE /v1/upgrade-notice` dismisses it.
    DefaultsChanged {
        /// The changes that affect something on this host.
        changes: Vec<DefaultChange>,
    },
    /// The agent had internal errors in the last 24 hours.
    AgentErrors {
        /// Number of errors.
        errors: u32,
    },
    /// A peer on the cluster network is unreachable.
    MachineSilent {
        /// Name of the peer.
        machine: String,
    },
    /// Replication to a host keeps failing, so the replicas there are ageing or missing.
    ReplicationFailing {
        /// The name of the replicas' host.
        host: String,
        /// The names of the instances.
        instances: Vec<String>,
        /// The error of one of the instances.
        reason: String,
    },
    /// Replicas are older than their interval allows.
    ReplicationLate {
        /// The name of the replicas' host.
        host: String,
        /// The names of the instances.
        instances: Vec<String>,
    },
    /// Instances have HA enabled, but would not be restarted if this host failed.
    HaUnavailable {
        /// Why HA could not restart them.
        cause: HaObstacle,
        /// The names of the instances.
        instances: Vec<String>,
    },
    /// The witness container has not responded, or not voted, for a minute.
    WitnessUnavailable {
        /// The cause.
        reason: String,
    },
    /// HA has fewer than three voting hosts, and no other host can become one.
    HaVotersMissing {
        /// The number of voting hosts.
        voters: u32,
    },
    /// This host should vote in the cluster store, but its etcd does not.
    HaVoterFailing {
        /// The cause.
        reason: String,
    },
    /// A problem kind added in a newer version.
    #[serde(other)]
    Unknown,
}

/// A default that an upgrade has changed. The changelog has the details of each.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum ChangedDefault {
    /// The open ports of these instances answer only the LAN.
    InstancePorts,
    /// These services answer only the LAN.
    ServicePorts,
    /// These listeners of the agent answer only the LAN.
    Listeners,
    /// These instances do not reach the pool's storage servers.
    StorageServers,
    /// These instances do not reach the host's loopback addresses.
    HostLoopback,
    /// The owners of these instances cannot change the existing firewall rules.
    FirewallRules,
    /// Owners and restricted tokens cannot use these images.
    PrivateImages,
    /// These built-in apps do not trust the proxy of their names until they are updated.
    BuiltInApps,
    /// These containers are recreated when a setting changes.
    ContainerSettings,
    /// These instances stay on if their guests ignore a shutdown, and a migration restarts them only on request.
    Shutdown,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// A changed default, and what it affects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct DefaultChange {
    /// The default.
    pub default: ChangedDefault,
    /// The names of the affected objects. Never empty.
    pub names: Vec<String>,
}

impl Problem {
    /// Returns whether both values describe the same problem, ignoring measurements that change over time.
    pub fn is_same_as(&self, other: &Self) -> bool {
        std::mem::discriminant(self) == std::mem::discriminant(other) && self.subject() == other.subject()
    }

    /// Returns the key that distinguishes this problem from others of the same kind.
    fn subject(&self) -> String {
        match self {
            Self::Lacks { capability } => format!("{capability:?}"),
            // So that an escalation is notified.
            Self::CephUnhealthy {
                storage, is_error, ..
            } => format!("{storage} {is_error}"),
            Self::BackupLockFailing { target, is_tampered } => format!("{target} {is_tampered}"),
            // Losing another disk counts as a new problem.
            Self::ArrayDegraded { array, missing, .. } => format!("{array} {missing}"),
            Self::DiskAlmostFull { folder: name, .. }
            | Self::BackupSettingsUnreadable { file: name }
            | Self::StateFileDamaged { file: name }
            | Self::BackupsLate { folder: name, .. }
            | Self::BackupsStay { folder: name }
            | Self::BackupsNeedEarlierKey { folder: name }
            | Self::OffsiteCopyFailing { job: name, .. }
            | Self::OffsiteCopyLate { job: name, .. }
            | Self::BackupsDamaged { folder: name, .. }
            | Self::DiskFilling { folder: name, .. }
            | Self::DuplicateAddress { address: name, .. }
            | Self::DiskFailing { disk: name, .. }
            | Self::FilesystemDamaged { device: name }
            | Self::InterfaceHung { interface: name }
            | Self::ClusterLinkDown { interface: name, .. }
            | Self::MachineSilent { machine: name }
            | Self::CertificateNotRenewed { name }
            | Self::UpsOnBattery { ups: name }
            | Self::UpsUnreachable { ups: name }
            | Self::UpsShutdown { ups: name }
            | Self::ReplicationFailing { host: name, .. }
            | Self::ReplicationLate { host: name, .. }
            | Self::StorageLost { storage: name } => name.clone(),
            // A rollback costs data, so it is notified even if the update before it has failed too.
            Self::AppUpdateFailed {
                id, was_rolled_back, ..
            } => format!("{id} {was_rolled_back}"),
            Self::InstanceFailed { id, .. }
            | Self::RestoreStalled { id, .. }
            | Self::RehearsalExpiring { id, .. }
            | Self::ShutdownOverdue { id, .. }
            | Self::PowerCut { id, .. }
            | Self::AppFailing { id, .. }
            | Self::InstanceIoErrors { id, .. }
            | Self::StorageFailover { id, .. }
            | Self::MemoryShortage { id, .. }
            | Self::RestoreTestFailed { id, .. } => id.to_string(),
            Self::RevocationUnconfirmed { cause, .. } => format!("revocation {cause:?}"),
            Self::HaUnavailable { cause, .. } => format!("{cause:?}"),
            Self::DuplicateNames { object, .. } => format!("{object:?}"),
            Self::MemoryPressure { .. }
            | Self::MemoryOvercommitted { .. }
            | Self::ImagesNotCopied { .. }
            | Self::WatchdogUnavailable { .. }
            | Self::ClockUnset
            | Self::ClockSkew { .. }
            | Self::ClockJumped { .. }
            | Self::RestartPending
            | Self::HaVotersMissing { .. }
            | Self::HaVoterFailing { .. }
            | Self::WitnessUnavailable { .. }
            | Self::NamesUnavailable { .. }
            | Self::InstancesNotBackedUp { .. }
            | Self::InstancesLost { .. }
            | Self::RestoreTestsOverdue { .. }
            | Self::LedgerDamaged { .. }
            | Self::ChangesOverruled { .. }
            | Self::DefaultsChanged { .. }
            | Self::AgentErrors { .. }
            | Self::Unknown => String::new(),
        }
    }
}

/// A kind of object whose names are unique in the pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum NamedObject {
    /// An instance.
    Instance,
    /// A user.
    User,
    /// A service.
    Service,
    /// A backup job.
    BackupJob,
    /// A remote backup target.
    BackupTarget,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// Health of a host.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema, TS)]
pub struct Health {
    /// Current problems, most urgent first.
    pub problems: Vec<Problem>,
    /// Status of problem notifications.
    pub notifications: Notifications,
}

/// Status of a host's problem notifications, which the agent sends even if the UI is closed.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema, TS)]
pub struct Notifications {
    /// The pool's default target, abbreviated because anyone with a webhook's full URL can post to it. Absent if
    /// it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub target: Option<String>,
    /// Grows with every change of the default target.
    pub generation: u32,
    /// Why the last notification was not delivered. Absent if it was.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub failure: Option<String>,
    /// Whether the host has the means to reach a target, and did not fail at its last attempt. Absent without targets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub can_deliver: Option<bool>,
    /// Whether a monitor outside the pool expects the pool's heartbeat.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub has_heartbeat: bool,
}

/// The pool's default notification target, with its full address. Body of `PUT /v1/notifications`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct NotificationTarget {
    /// An email address or a webhook URL (`https://…`, or `http://…` on the host's local network). `null`
    /// removes the target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// See [`Notifications::generation`].
    pub generation: u32,
}
