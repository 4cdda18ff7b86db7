use serde::{Deserialize, Serialize};
use serde_json::Value;
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::{Mib, Timestamp};
use crate::ApiError;

/// The most hours between two backups: a week.
pub const BACKUP_HOURS_MAX: u32 = 7 * 24;
/// The most backups that are kept of each kind.
pub const BACKUPS_KEPT_MAX: u32 = 1_000;

/// The most instances, and the most groups, that can be chosen one by one.
pub const BACKUPS_CHOSEN_MAX: usize = 1_000;

/// Chosen instances: those that are named, and all of some groups, later ones included.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct BackupChoice {
    /// Instances, by their ids.
    #[serde(default)]
    #[schema(required = false)]
    pub instances: Vec<Uuid>,
    /// Groups, by their names.
    #[serde(default)]
    #[schema(required = false)]
    pub groups: Vec<String>,
}

/// Body of `PUT /v1/backups`: where the machine's instances are backed up to, and how often.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct KeepBackups {
    /// A folder of the machine, where another disk or a network share is mounted. Empty where another machine keeps them.
    #[serde(default)]
    #[schema(required = false)]
    pub folder: String,
    /// Another machine that keeps them, by its id. The two are linked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub machine: Option<Uuid>,
    /// How many hours are between two backups, 1 to 168.
    pub every_hours: u32,
    /// Of how many days the last backup is kept.
    pub daily: u32,
    /// Of how many weeks.
    pub weekly: u32,
    /// Of how many months.
    pub monthly: u32,
    /// The public half of the pool's recovery key, `age1…`: whoever has the private half opens the backups without this machine.
    pub recovery_key: String,
    /// Which instances; absent for all that there are and will be.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub only: Option<BackupChoice>,
}

/// A recovery key, as it is shown once. No machine keeps the private half.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct RecoveryKey {
    /// What the machines are told.
    pub public: String,
    /// What people write down.
    pub private: String,
}

/// How the last backup of an instance went.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct InstanceBackup {
    /// The instance.
    pub instance: Uuid,
    /// Its name.
    pub name: String,
    /// The moment that the last good one shows; absent where there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub taken_at: Option<Timestamp>,
    /// What the last good one has added to the folder, before compression.
    pub added_mib: Mib,
    /// What the last good one holds: what it takes to bring it back.
    #[serde(default)]
    pub size_mib: Mib,
    /// Whether the last good one is older than it should be, or there should be one by now.
    #[serde(default)]
    pub is_late: bool,
    /// Whether nobody wants backups of it.
    #[serde(default)]
    pub is_left_out: bool,
    /// Why the last try did not succeed. There will be others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub problem: Option<ApiError>,
}

/// What is being written or read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct BackupWork {
    /// The instance's name.
    pub name: String,
    /// Whether it is brought back.
    pub is_restore: bool,
    /// How far it is, 0 to 100, where that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub percent: Option<u8>,
}

/// An instance that was not brought back. It can be asked for again for a day.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct FailedRestore {
    /// Its name; empty where that is not known.
    pub name: String,
    /// Why.
    pub problem: ApiError,
}

/// The backups of a machine's instances.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct Backups {
    /// What was asked for; absent where there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub keep: Option<KeepBackups>,
    /// Each instance that has a disk.
    pub instances: Vec<InstanceBackup>,
    /// What is under way.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub work: Option<BackupWork>,
    /// Why the last instance was not brought back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub problem: Option<ApiError>,
    /// All that were not brought back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub failed: Option<Vec<FailedRestore>>,
    /// Why old backups cannot be removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub untidy: Option<ApiError>,
    /// Whether their folder is on the file system of the machine's own storage: they are lost with it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    pub is_on_own_disk: bool,
    /// The state of the repository's integrity checks; absent if backups are disabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub check: Option<RepositoryCheck>,
    /// Why the host cannot read its backup settings, with the remedy. No backups are made meanwhile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub settings_problem: Option<ApiError>,
}

/// The state of a backup repository's integrity checks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct RepositoryCheck {
    /// When the last check finished; absent before the first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub checked_at: Option<Timestamp>,
    /// Whether a check or a repair is queued or running.
    pub is_running: bool,
    /// Why the last check or repair could not finish. It is retried.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub problem: Option<ApiError>,
    /// The damage that was found. It stays until a later check finds none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub damage: Option<RepositoryDamage>,
}

/// Damage that a check found in a backup repository.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct RepositoryDamage {
    /// When it was found.
    pub found_at: Timestamp,
    /// What restic reported.
    pub reason: String,
    /// Whether the damaged files are out of the repository, so that new backups are complete.
    pub is_repaired: bool,
    /// The backups that cannot be restored. `POST /v1/backups/find` omits them.
    pub damaged_backups: Vec<FoundBackup>,
}

/// Body of `POST /v1/backups/find`. Without a folder and a machine the machine's own backups are meant.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct BackupPlace {
    /// A folder that any machine's backups are in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub folder: Option<String>,
    /// A machine that keeps others' backups, by its id: this one, or one that is linked with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub machine: Option<Uuid>,
    /// The private half of the pool's recovery key, which opens them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub key: Option<String>,
}

/// A backup that an instance can be brought back from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct FoundBackup {
    /// Its id.
    pub backup: String,
    /// The machine whose it is, by its id.
    pub machine: Uuid,
    /// What that was called.
    pub machine_name: String,
    /// The instance.
    pub instance: Uuid,
    /// What that was called.
    pub name: String,
    /// The moment that it shows.
    pub taken_at: Timestamp,
}

/// Which backup to restore, and as which instance. The host chooses the storage; [`RestoreRequest`] can name one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct RestoreBackup {
    /// The backup's id.
    pub backup: String,
    /// The machine whose it is, by its id.
    pub machine: Uuid,
    /// The instance that it was taken of.
    pub instance: Uuid,
    /// Where it is.
    #[serde(default)]
    #[schema(required = false)]
    pub place: BackupPlace,
    /// The name of a new instance that is made of it; without one it takes the place of the instance itself, which stays under another name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub new_name: Option<String>,
}

/// Body of `POST /v1/backups/restore`: a [`RestoreBackup`] with a choice of storage.
// The members are repeated because `serde(flatten)` would let unknown members pass.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = RestoreBackup)]
pub struct RestoreRequest {
    /// The backup's id.
    pub backup: String,
    /// The id of the host that made the backup.
    pub machine: Uuid,
    /// The instance that was backed up.
    pub instance: Uuid,
    /// Where the backup is.
    #[serde(default)]
    #[schema(required = false)]
    pub place: BackupPlace,
    /// The name of a new instance. Without it the backup replaces the instance, which is kept under another name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub new_name: Option<String>,
    /// The storage for all of the instance's disks; `default` is the host's own disk. Without it the host prefers the storage that the disks were on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub storage: Option<String>,
}

impl From<RestoreBackup> for RestoreRequest {
    fn from(restore: RestoreBackup) -> Self {
        Self {
            backup: restore.backup,
            machine: restore.machine,
            instance: restore.instance,
            place: restore.place,
            new_name: restore.new_name,
            storage: None,
        }
    }
}

/// Body of `PUT /v1/backups/templates`: the templates that a desktop has of its user's own. Machines keep them beside their backups.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct KeptTemplates {
    /// The desktop, by an id that it keeps. What it said before is forgotten.
    pub desktop: Uuid,
    /// All of them, as the desktop reads them again; each has an `id`.
    #[schema(value_type = Vec<Object>)]
    pub templates: Vec<Value>,
}

/// What comes back with `POST /v1/backups/restore/all`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct BroughtBack {
    /// The pool that the machine is in from now on; absent where it stays in its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<String>,
    /// The names of the instances that come back, one after the other.
    pub instances: Vec<String>,
    /// The templates that desktops of that pool had.
    #[schema(value_type = Vec<Object>)]
    pub templates: Vec<Value>,
}

/// Backups that a machine holds for another one, as linked machines tell each other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldBackups {
    /// Whose they are.
    pub machine: Uuid,
    /// Whether there is a repository.
    pub has_begun: bool,
    /// What that machine says of itself, in Base64.
    pub owner: Option<String>,
    /// What opens them, sealed for whoever has the recovery key, in Base64.
    pub password: Option<String>,
}
