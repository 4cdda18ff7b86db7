//! The restore of a whole pool from its backups.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::Timestamp;
use super::backup::{BackupInfo, BackupLocation};
use crate::ApiError;

/// A kind of settings that the pool's backup holds. A restore applies them in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum PoolBackupPart {
    /// Deletions that the other parts no longer list.
    Tombstones,
    /// The cluster configuration, with the API tokens and the automation settings.
    Pool,
    /// Users, with their roles and quotas.
    Users,
    /// Pool records: shared templates, the web console, its accounts, and certificates.
    Records,
    /// The firewall rules of groups.
    GroupFirewalls,
    /// The register of instances.
    Instances,
    /// Storage pools, with their credentials.
    Storages,
    /// Thin provisioning and page sharing.
    Overcommit,
    /// Container registries, with their credentials.
    Registries,
    /// The notification target.
    Notifications,
    /// Services and stacks.
    Services,
    /// S3 and SFTP targets, and the settings of off-site copies.
    BackupTargets,
    /// Pins, the expiry rule, and the repositories with their passwords.
    BackupCatalog,
    /// The pool's backup jobs.
    BackupJobs,
    /// The backup settings of single hosts.
    HostBackupJobs,
    /// The schedules of restore tests.
    RestoreTestSchedules,
    /// The templates of the desktop apps.
    Templates,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

impl PoolBackupPart {
    /// The parts that this version knows.
    pub const ALL: &[Self] = &[
        Self::Tombstones,
        Self::Pool,
        Self::Users,
        Self::Records,
        Self::GroupFirewalls,
        Self::Instances,
        Self::Storages,
        Self::Overcommit,
        Self::Registries,
        Self::Notifications,
        Self::Services,
        Self::BackupTargets,
        Self::BackupCatalog,
        Self::BackupJobs,
        Self::HostBackupJobs,
        Self::RestoreTestSchedules,
        Self::Templates,
    ];
}

/// What the restore of a pool brings back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum PoolRestoreScope {
    /// The settings and the instances.
    Everything,
    /// Only the settings, so that more hosts can join the pool before the instances are restored.
    Settings,
    /// Only the instances.
    Instances,
}

/// Body of `POST /v1/pool-restores` and of its preview.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(default)]
pub struct PoolRestoreRequest {
    /// Location of the backups, and the recovery key.
    pub place: BackupLocation,
    /// Defaults to `everything`, or to `instances` if this host's pool stays and already has instances.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub scope: Option<PoolRestoreScope>,
    /// IDs of instances to restore although the plan leaves them out.
    pub include: Vec<Uuid>,
    /// IDs of instances to leave out.
    pub exclude: Vec<Uuid>,
    /// ID of the host for all instances. By default, they are spread over the hosts that can run them.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub host: Option<Uuid>,
}

/// What the restore of a pool does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct PoolRestorePlan {
    /// The pool whose settings are beside the backups, if there are any.
    pub pool: Option<BackedUpPool>,
    /// The requested scope, or the default.
    pub scope: PoolRestoreScope,
    /// The settings that are restored.
    pub settings: Vec<PoolBackupPart>,
    /// Every instance that has a backup or that the pool had, by name.
    pub instances: Vec<PlannedRestore>,
    /// What to know before the restore.
    pub warnings: Vec<PoolRestoreWarning>,
}

/// The pool that a restore has found.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct BackedUpPool {
    /// Pool name.
    pub name: String,
    /// When its settings were last saved.
    pub saved_at: Timestamp,
    /// Whether this host belongs to it after the restore.
    pub is_joined: bool,
}

/// One instance in the plan of a restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct PlannedRestore {
    /// Instance ID.
    pub id: Uuid,
    /// The last name that it had.
    pub name: String,
    /// The name that it gets instead, because another instance has that one.
    pub new_name: Option<String>,
    /// What is known about it.
    pub standing: RestoreStanding,
    /// Its newest backup. Without one, it cannot be restored.
    pub backup: Option<BackupInfo>,
    /// Whether it is to be restored: now, or after a restore of only the settings.
    pub is_selected: bool,
    /// The host that restores it.
    pub host: Option<RestoreHost>,
    /// Why it may not start on that host, or why it has no host.
    pub problem: Option<ApiError>,
}

/// The host that is chosen for a restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct RestoreHost {
    /// Host ID.
    pub id: Uuid,
    /// Host name.
    pub name: String,
}

/// What is known about an instance, which decides whether a restore selects it by default.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum RestoreStanding {
    /// The pool had it. Selected.
    Existing,
    /// It was lost with its host, and not given up. Selected.
    Lost,
    /// The backups do not say whether it was deleted. Selected.
    Unrecorded,
    /// It is lost or unrecorded, and another instance has taken its name.
    Superseded,
    /// It was deleted.
    Deleted,
    /// Its host has left the pool, or was never in it.
    OtherPool,
    /// This pool has it, or a replica of it. It cannot be selected.
    Present,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// Something that a restore cannot do, or does differently than the pool did.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct PoolRestoreWarning {
    /// What it is about.
    pub kind: PoolRestoreWarningKind,
    /// The hosts, jobs or instances that it concerns.
    pub names: Vec<String>,
}

/// The kinds of [`PoolRestoreWarning`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum PoolRestoreWarningKind {
    /// The repositories of these hosts are unreadable or not at this location, and may have newer backups.
    MissingRepositories,
    /// The settings that these hosts saved are missing or unreadable.
    UnreadableSettings,
    /// Version 0.3.0 or earlier saved the settings, without services, backup jobs, pins and storages.
    OlderFormat,
    /// The backups do not say whether these instances were deleted.
    DeletionsUnknown,
    /// This host stays in its pool, so the instances get new addresses.
    NewAddresses,
    /// These hosts get no instances, because they cannot read the backups.
    UnusableHosts,
    /// The backups of these instances could not be read in time, so their hosts may not suit them.
    NeedsUnknown,
    /// These jobs continue at the location of the restore, to which their backups have moved.
    TargetMoved,
    /// The target of these jobs is gone.
    TargetMissing,
    /// No job backs up the restored instances.
    NoBackupJob,
    /// These hosts stay listed as unreachable until they are removed.
    FormerHosts,
    /// This pool has other users, services or backup jobs of these names, and will then have both.
    NamesTaken,
    /// The storage does not confirm when the lock points of these hosts were written, so they may be forged.
    DateUnconfirmed,
    /// The recovery key does not open what these hosts had saved at the date, so the settings are from the nearest
    /// time at which it does.
    OtherRecoveryKey,
    /// Later lock points of these hosts are not used, because the storage does not confirm their dates.
    LockPointsSkipped,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// Response of `POST /v1/pool-restores`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct StartedPoolRestore {
    /// The plan that is carried out. Each instance that has a host is queued there.
    pub plan: PoolRestorePlan,
    /// Why some settings were not restored.
    pub problems: Vec<ApiError>,
    /// Templates that the pool's desktop apps had stored.
    #[schema(value_type = Vec<Object>)]
    pub templates: Vec<Value>,
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use utoipa::PartialSchema as _;

    use super::*;

    #[test]
    fn list_of_parts_has_every_variant() {
        let listed = [PoolBackupPart::ALL, &[PoolBackupPart::Unknown]].concat();
        assert_eq!(json!(listed), json!(PoolBackupPart::schema())["enum"]);
    }
}
