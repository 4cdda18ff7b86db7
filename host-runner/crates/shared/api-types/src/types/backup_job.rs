//! Backup jobs: pool-wide definitions, the rule by which hosts merge them, and the history of their runs.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use ts_rs::TS;
use utoipa::openapi::{RefOr, Schema};
use utoipa::{PartialSchema, ToSchema};
use uuid::Uuid;

use super::{
    ChangedObject, DeletedVersions, Deletion, Field, FieldVersions, MergedByField, Mib, Timestamp,
    apply_deletions, merge_copies,
};
use crate::{ApiError, Schedule};

/// Maximum number of backup jobs that can be created in a pool, besides the job of each single host.
pub const BACKUP_JOBS_MAX: usize = 32;
/// Maximum length of a backup job's name.
pub const BACKUP_JOB_NAME_CHARS_MAX: usize = 64;
/// Number of deletions that are remembered for hosts that were offline.
const DELETIONS_MAX: usize = 1_000;
/// Number of replaced recovery keys that are remembered for hosts that were offline.
const REPLACED_KEYS_MAX: usize = 1_000;

/// Retention policy. A backup is retained if any of the counts includes it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct BackupRetention {
    /// Number of latest backups. Absent means 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub last: Option<u32>,
    /// Number of hours for which the last backup is retained. Absent means 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub hourly: Option<u32>,
    /// Number of days for which the last backup is retained.
    pub daily: u32,
    /// Number of weeks for which the last backup is retained.
    pub weekly: u32,
    /// Number of months for which the last backup is retained.
    pub monthly: u32,
}

impl BackupRetention {
    /// Returns the numbers of latest, hourly, daily, weekly and monthly backups.
    pub fn counts(self) -> [u32; 5] {
        let [last, hourly] = [self.last, self.hourly].map(Option::unwrap_or_default);
        [last, hourly, self.daily, self.weekly, self.monthly]
    }

    /// Returns whether it counts latest or hourly backups, which a 0.4.0 agent would prune.
    pub fn counts_within_a_day(self) -> bool {
        self.last.max(self.hourly) > Some(0)
    }

    /// Omits the optional counts that are 0, because a 0.4.0 agent refuses a request that names them.
    #[must_use]
    pub fn normalized(self) -> Self {
        Self {
            last: self.last.filter(|count| *count > 0),
            hourly: self.hourly.filter(|count| *count > 0),
            ..self
        }
    }
}

/// Where backups are written: a directory, a remote target, or a host.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema, TS)]
pub struct BackupDestination {
    /// Directory on each host, where another disk or a network share is mounted, or `target:ID` for a remote
    /// target. Empty if the target is a host.
    #[serde(default)]
    #[schema(required = false)]
    pub folder: String,
    /// ID of the host that stores the backups. Its own instances are not backed up there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub machine: Option<Uuid>,
}

/// Maximum number of instances, and of groups, in a [`BackupSelection`].
pub const BACKUP_SELECTION_MAX: usize = 1_000;

/// The instances to back up: those listed, plus all current and future members of the listed groups.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = BackupChoice)]
pub struct BackupSelection {
    /// Instance IDs.
    #[serde(default)]
    #[schema(required = false)]
    pub instances: Vec<Uuid>,
    /// Group names.
    #[serde(default)]
    #[schema(required = false)]
    pub groups: Vec<String>,
}

impl BackupSelection {
    /// Returns whether an instance is selected, by its ID or by its group. No selection means all of the user's.
    pub fn includes(selection: Option<&Self>, id: Uuid, group: Option<&String>) -> bool {
        selection.map_or(!crate::is_throwaway(id), |only| {
            only.instances.contains(&id) || group.is_some_and(|group| only.groups.contains(group))
        })
    }
}

/// What a backup job backs up, when, where to, and for how long.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct BackupJobSpec {
    /// Display name: 1 to 64 characters.
    pub name: String,
    /// When the job runs.
    pub schedule: Schedule,
    /// ID of the only host that runs the job. Absent means that the job follows its instances to every host.
    ///
    /// A host has at most one such job. The job is created on that host, and this member cannot be changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub host: Option<Uuid>,
    /// Instances to back up. Absent means all current and future instances.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub selection: Option<BackupSelection>,
    /// How long the backups of scheduled runs are retained.
    pub retention: BackupRetention,
    /// Where the backups are written.
    pub target: BackupDestination,
    /// A paused job runs only on request, and prunes nothing.
    #[serde(default)]
    #[schema(required = false)]
    pub is_paused: bool,
}

impl BackupJobSpec {
    /// Returns whether the job selects an instance, on a host that it covers.
    pub fn selects(&self, id: Uuid, spec: &crate::InstanceSpec) -> bool {
        let group = spec.placement.group.as_ref();
        let has_data = !spec.disks.is_empty() && !crate::is_rehearsal_copy(id, spec);
        has_data && BackupSelection::includes(self.selection.as_ref(), id, group)
    }

    /// Returns whether the job selects instances on a host.
    pub fn covers_host(&self, host: Uuid) -> bool {
        self.host.is_none_or(|only| only == host)
    }
}

/// Body of `PUT /v1/backup-jobs/{id}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SetBackupJob {
    /// The job's settings.
    pub spec: BackupJobSpec,
    /// Public recovery key of the pool (`age1…`).
    pub recovery_key: String,
}

/// A backup job of the pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct BackupJob {
    /// Job ID.
    pub id: Uuid,
    /// The job's settings.
    pub spec: BackupJobSpec,
    /// Public recovery key of the pool.
    pub recovery_key: String,
    /// Time of the last change.
    pub changed_at: Timestamp,
    /// When the job was created, resumed or rescheduled. Earlier start times are not caught up.
    pub scheduled_since: Timestamp,
    /// Time of the last request for a manual run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub requested_at: Option<Timestamp>,
    /// What hosts need to merge simultaneous changes. Clients leave it as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(skip)]
    #[schema(value_type = Option<Object>)]
    pub field_versions: Option<FieldVersions>,
}

impl MergedByField for BackupJob {
    type Settings = BackupJobSpec;

    fn fields(&self) -> &'static [Field] {
        const FIELDS: &[Field] = &[
            Field::REST,
            Field::at("/name"),
            Field::at("/schedule"),
            Field::list("/selection/instances"),
            Field::list("/selection/groups"),
            Field::at("/retention/last").ranked_by(retained),
            Field::at("/retention/hourly").ranked_by(retained),
            Field::at("/retention/daily").ranked_by(retained),
            Field::at("/retention/weekly").ranked_by(retained),
            Field::at("/retention/monthly").ranked_by(retained),
            Field::at("/target"),
            Field::at("/is_paused"),
        ];
        FIELDS
    }

    fn settings(&self) -> Self::Settings {
        self.spec.clone()
    }

    fn set_settings(&mut self, settings: Self::Settings) {
        self.spec = settings;
    }

    fn subject(&self) -> (ChangedObject, String) {
        (ChangedObject::BackupJob, self.spec.name.clone())
    }

    fn whole_version(&self) -> i64 {
        self.changed_at.unix_ms()
    }

    fn raise_version(&mut self) {
        self.changed_at = self.changed_at.next();
    }

    fn rank(&self) -> impl Ord {
        // The host comes first, so that a program that has dropped it cannot extend the job to all hosts.
        let settings = serde_json::to_string(&(&self.spec, &self.recovery_key)).ok();
        (self.spec.host, self.changed_at, self.scheduled_since, settings)
    }

    fn field_versions(&self) -> Option<&FieldVersions> {
        self.field_versions.as_ref()
    }

    fn set_field_versions(&mut self, versions: FieldVersions) {
        self.field_versions = Some(versions);
    }

    fn is_within_limits(&self) -> bool {
        let selection = self.spec.selection.as_ref();
        selection.is_none_or(|selected| {
            selected.instances.len().max(selected.groups.len()) <= BACKUP_SELECTION_MAX
        })
    }

    fn absorb(&mut self, earlier: &Self) {
        self.requested_at = self.requested_at.max(earlier.requested_at);
    }
}

/// Of two retentions the longer wins, because what the shorter one prunes is gone.
pub(super) fn retained(count: &Value) -> i64 {
    count.as_i64().unwrap_or(0)
}

impl BackupJob {
    /// Makes this version win over the one that it was derived from, even if the clock is behind.
    pub fn mark_changed(&mut self, now: Timestamp) {
        self.changed_at = now.max(self.changed_at.next());
    }
}

/// The record of a deleted backup job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeletedBackupJob {
    /// Job ID.
    pub id: Uuid,
    /// Time of the deletion.
    pub deleted_at: Timestamp,
    /// What hosts need to report simultaneous changes. Clients leave it as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    pub field_versions: Option<DeletedVersions>,
}

impl Deletion for DeletedBackupJob {
    fn id(&self) -> Uuid {
        self.id
    }

    fn deleted_at(&self) -> Timestamp {
        self.deleted_at
    }

    fn versions(&self) -> Option<&DeletedVersions> {
        self.field_versions.as_ref()
    }

    fn versions_mut(&mut self) -> &mut Option<DeletedVersions> {
        &mut self.field_versions
    }
}

/// The latest replacement of the recovery key. It is merged apart from the jobs, so that no edit can undo it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecoveryKeyRotation {
    /// The new public recovery key.
    pub recovery_key: String,
    /// Time of the replacement. Of two replacements, the later one wins.
    pub rotated_at: Timestamp,
    /// All public keys that were replaced so far. A job that has one of them gets the new key.
    pub replaced_keys: Vec<String>,
}

impl RecoveryKeyRotation {
    /// Returns the later rotation, extended to replace the keys of the earlier one.
    fn merged(self, other: Self) -> Self {
        let is_later = (self.rotated_at, &self.recovery_key) > (other.rotated_at, &other.recovery_key);
        let (mut later, earlier) = if is_later { (self, other) } else { (other, self) };
        later.replaced_keys.extend(earlier.replaced_keys);
        if earlier.recovery_key != later.recovery_key {
            later.replaced_keys.push(earlier.recovery_key);
        }
        later
    }
}

/// One host's copy of the pool's backup jobs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "SerializedJobSet", into = "SerializedJobSet")]
pub struct BackupJobSet {
    /// The jobs, ordered by ID.
    pub jobs: Vec<BackupJob>,
    /// The latest deletions.
    pub deleted: Vec<DeletedBackupJob>,
    /// Absent if the recovery key was never replaced.
    pub key_rotation: Option<RecoveryKeyRotation>,
}

// The jobs of single hosts are listed apart. In `jobs`, a 0.4.0 agent would drop their `host` and run them itself.
/// One host's copy of the pool's backup jobs. Body of `PATCH /v1/backup-jobs`.
#[derive(Serialize, Deserialize, ToSchema)]
struct SerializedJobSet {
    /// The jobs that follow their instances to every host, ordered by ID.
    jobs: Vec<BackupJob>,
    /// The jobs of single hosts, ordered by ID. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    host_jobs: Vec<BackupJob>,
    /// The latest deletions.
    deleted: Vec<DeletedBackupJob>,
    /// Absent if the recovery key was never replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key_rotation: Option<RecoveryKeyRotation>,
}

impl From<BackupJobSet> for SerializedJobSet {
    fn from(set: BackupJobSet) -> Self {
        let (host_jobs, jobs) = set.jobs.into_iter().partition(|job| job.spec.host.is_some());
        Self {
            jobs,
            host_jobs,
            deleted: set.deleted,
            key_rotation: set.key_rotation,
        }
    }
}

impl From<SerializedJobSet> for BackupJobSet {
    fn from(set: SerializedJobSet) -> Self {
        let mut jobs = set.jobs;
        jobs.extend(set.host_jobs);
        jobs.sort_by_key(|job| job.id);

        Self {
            jobs,
            deleted: set.deleted,
            key_rotation: set.key_rotation,
        }
    }
}

impl From<Vec<BackupJob>> for BackupJobSet {
    fn from(jobs: Vec<BackupJob>) -> Self {
        Self {
            jobs,
            ..Self::default()
        }
    }
}

impl PartialSchema for BackupJobSet {
    fn schema() -> RefOr<Schema> {
        SerializedJobSet::schema()
    }
}

impl ToSchema for BackupJobSet {
    fn schemas(schemas: &mut Vec<(String, RefOr<Schema>)>) {
        SerializedJobSet::schemas(schemas);
    }
}

impl BackupJobSet {
    /// Returns the job that runs only on this host.
    pub fn job_of_host(&self, host: Uuid) -> Option<&BackupJob> {
        self.jobs.iter().find(|job| job.spec.host == Some(host))
    }

    /// Returns the copy without the jobs of single hosts.
    #[must_use]
    pub fn without_host_jobs(mut self) -> Self {
        self.jobs.retain(|job| job.spec.host.is_none());
        self
    }

    /// Returns the recovery key that the pool uses. A single host's job may have come with a key of its own.
    pub fn pool_recovery_key(&self) -> Option<&str> {
        let job = self.jobs.iter().min_by_key(|job| job.spec.host.is_some())?;
        Some(&job.recovery_key)
    }

    /// Returns the recovery key to save a job with: its own, or else that of a job with the same target.
    pub fn recovery_key_for(&self, id: Uuid, target: &BackupDestination) -> Option<&str> {
        let own = self.jobs.iter().find(|job| job.id == id);
        let job = own.or_else(|| self.jobs.iter().find(|job| job.spec.target == *target))?;
        Some(&job.recovery_key)
    }

    /// Returns the record of a deletion. It is dated after all others, even if the clock is behind, because the
    /// earliest is forgotten first.
    pub fn deletion(&self, id: Uuid, now: Timestamp) -> DeletedBackupJob {
        let after_others = self.deleted.iter().map(|deleted| deleted.deleted_at.next());
        DeletedBackupJob {
            id,
            deleted_at: after_others.fold(now, Timestamp::max),
            field_versions: Some(DeletedVersions::of(self.jobs.iter().find(|job| job.id == id))),
        }
    }

    /// Replaces the recovery keys of all jobs, even if the clock is behind that of the previous replacement.
    pub fn rotate_key(&mut self, recovery_key: String, now: Timestamp) {
        let previous = self.key_rotation.as_ref();
        let rotation = RecoveryKeyRotation {
            recovery_key,
            rotated_at: previous.map_or(now, |previous| now.max(previous.rotated_at.next())),
            replaced_keys: self.jobs.iter().map(|job| job.recovery_key.clone()).collect(),
        };
        self.merge_key_rotation(Some(rotation));
    }

    fn merge_key_rotation(&mut self, other: Option<RecoveryKeyRotation>) {
        let rotations = self.key_rotation.take().into_iter().chain(other);
        let Some(mut rotation) = rotations.reduce(RecoveryKeyRotation::merged) else {
            return;
        };
        rotation.replaced_keys.sort();
        rotation.replaced_keys.dedup();
        for job in &mut self.jobs {
            if rotation.replaced_keys.contains(&job.recovery_key) {
                job.recovery_key.clone_from(&rotation.recovery_key);
            }
        }
        rotation.replaced_keys.truncate(REPLACED_KEYS_MAX);
        self.key_rotation = Some(rotation);
    }

    /// Merges another copy into this one. A deletion wins over every edit.
    pub fn merge(&mut self, other: Self) {
        self.jobs.extend(other.jobs);
        self.merge_key_rotation(other.key_rotation);
        self.jobs = merge_copies(self.jobs.drain(..), |job| job.id, BackupJob::merged);

        self.deleted.extend(other.deleted);
        apply_deletions(&mut self.deleted, &mut self.jobs, |job| job.id, DELETIONS_MAX);
    }
}

/// A backup job as one host sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct BackupJobStatus {
    /// The job.
    pub job: BackupJob,
    /// The next start time. Absent while the job is paused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub next_run_at: Option<Timestamp>,
    /// This host's part of the latest run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub last_run: Option<BackupRun>,
    /// The job's restore tests. Absent if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub restore_tests: Option<super::JobRestoreTests>,
    /// The job's off-site copy, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub offsite: Option<crate::OffsiteCopyStatus>,
    /// Why this host cannot use the job's target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub problem: Option<ApiError>,
}

/// One host's part of a run. The parts of one run have the same `job`, `scheduled_at` and `is_manual`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct BackupRun {
    /// Job ID.
    pub job: Uuid,
    /// The start time in the schedule, or the time of the request.
    pub scheduled_at: Timestamp,
    /// Whether a user requested the run.
    pub is_manual: bool,
    /// The result for each instance.
    pub results: Vec<BackupRunResult>,
}

/// The result of a run for one instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct BackupRunResult {
    /// Instance ID.
    pub instance: Uuid,
    /// Instance name.
    pub name: String,
    /// When the last attempt ended. Absent while the first one is queued or running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub finished_at: Option<Timestamp>,
    /// Data that the backup added to the repository, before compression.
    pub added_mib: Mib,
    /// Why the last attempt failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub problem: Option<ApiError>,
    /// Why the run had failed for the instance, if a retry has succeeded since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub earlier_problem: Option<ApiError>,
    /// Whether the instance was created, selected or moved to this host only after the run had started.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub is_added_later: bool,
}

impl BackupRunResult {
    /// Returns whether the instance was backed up.
    pub fn has_succeeded(&self) -> bool {
        self.finished_at.is_some() && self.problem.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: i64) -> Timestamp {
        Timestamp::from_unix_ms(ms).unwrap()
    }

    fn version(name: &str, changed_ms: i64, requested_ms: Option<i64>) -> BackupJobSet {
        let spec = BackupJobSpec {
            name: name.to_owned(),
            schedule: Schedule::every_hours(24),
            host: None,
            selection: None,
            retention: BackupRetention {
                last: None,
                hourly: None,
                daily: 7,
                weekly: 0,
                monthly: 0,
            },
            target: BackupDestination {
                folder: "/mnt/nas".to_owned(),
                machine: None,
            },
            is_paused: false,
        };
        let job = BackupJob {
            id: Uuid::nil(),
            spec,
            recovery_key: String::new(),
            changed_at: at(changed_ms),
            scheduled_since: at(0),
            requested_at: requested_ms.map(at),
            field_versions: None,
        };
        BackupJobSet {
            jobs: vec![job],
            ..BackupJobSet::default()
        }
    }

    fn deletion(id: u128, deleted_ms: i64) -> BackupJobSet {
        let deleted = DeletedBackupJob {
            id: Uuid::from_u128(id),
            deleted_at: at(deleted_ms),
            field_versions: None,
        };
        BackupJobSet {
            deleted: vec![deleted],
            ..BackupJobSet::default()
        }
    }

    fn merge_all(copies: impl IntoIterator<Item = BackupJobSet>) -> BackupJobSet {
        let mut merged = BackupJobSet::default();
        for copy in copies {
            merged.merge(copy);
        }
        merged
    }

    #[test]
    fn latest_edit_and_latest_run_request_win_in_any_order() {
        let copies = [
            version("old", 1, Some(9)),
            version("a", 2, None),
            version("b", 2, Some(3)),
        ];
        assert_eq!(merge_all(copies.clone()), version("b", 2, Some(9)));
        assert_eq!(merge_all(copies.into_iter().rev()), version("b", 2, Some(9)));
    }

    fn of_single_host() -> BackupJobSet {
        let mut set = version("atlas only", 1, None);
        set.jobs[0].spec.host = Some(Uuid::from_u128(7));
        set
    }

    #[test]
    fn job_of_a_single_host_is_not_among_those_that_a_0_4_0_agent_reads() {
        let mut set = of_single_host();
        let mut nightly = version("nightly", 1, None).jobs.remove(0);
        nightly.id = Uuid::from_u128(1);
        set.jobs.push(nightly.clone());

        let sent = serde_json::to_value(&set).unwrap();
        assert_eq!(sent["jobs"], serde_json::json!([nightly]));
        assert_eq!(serde_json::from_value::<BackupJobSet>(sent).unwrap(), set);

        // That agent refuses a request with a member that it does not know.
        let reduced = serde_json::to_value(set.without_host_jobs()).unwrap();
        assert_eq!(reduced, serde_json::json!({"jobs": [nightly], "deleted": []}));
    }

    #[test]
    fn later_version_without_the_host_does_not_extend_a_job_to_all_hosts() {
        let copies = [of_single_host(), version("atlas only", 9, None)];
        assert_eq!(merge_all(copies.clone()), of_single_host());
        assert_eq!(merge_all(copies.into_iter().rev()), of_single_host());
    }

    #[test]
    fn deletion_wins_over_a_later_edit() {
        let copies = [deletion(0, 1), version("edited offline", 2, None)];
        assert_eq!(merge_all(copies.clone()), deletion(0, 1));
        assert_eq!(merge_all(copies.into_iter().rev()), deletion(0, 1));
    }

    #[test]
    fn oldest_deletion_is_forgotten_first() {
        let merged = merge_all((0..=1_000_u16).map(|id| deletion(id.into(), -i64::from(id))));
        assert_eq!(merged.deleted.len(), DELETIONS_MAX);
        assert!(
            merged
                .deleted
                .iter()
                .all(|deleted| deleted.id != Uuid::from_u128(1_000))
        );
    }

    fn rotated(mut jobs: BackupJobSet, key: &str, rotated_ms: i64) -> BackupJobSet {
        jobs.rotate_key(key.to_owned(), at(rotated_ms));
        jobs
    }

    fn keys(jobs: &BackupJobSet) -> Vec<&str> {
        jobs.jobs.iter().map(|job| job.recovery_key.as_str()).collect()
    }

    #[test]
    fn key_rotation_reaches_jobs_that_were_edited_or_created_with_the_old_key() {
        let (mut created, mut separate) = (version("created", 9, None), version("separate", 9, None));
        created.jobs[0].id = Uuid::from_u128(1);
        separate.jobs[0].id = Uuid::from_u128(2);
        separate.jobs[0].recovery_key = "separate".to_owned();
        let copies = [
            rotated(version("old", 1, None), "new", 2),
            version("edited", 9, None),
            created,
            separate,
        ];
        let merged = merge_all(copies.clone());
        assert_eq!(merged.jobs[0].spec.name, "edited");
        assert_eq!(keys(&merged), ["new", "new", "separate"]);
        assert_eq!(merge_all(copies.into_iter().rev()), merged);
        assert_eq!(merge_all([merged.clone(), merged.clone()]), merged);
    }

    #[test]
    fn last_key_rotation_wins_even_if_the_clock_is_behind() {
        let [first, second] = [("z", 5), ("y", 6)].map(|(key, ms)| rotated(version("job", 1, None), key, ms));
        let merged = merge_all([first.clone(), second.clone()]);
        assert_eq!(keys(&merged), ["y"]);
        assert_eq!(keys(&merge_all([rotated(merged, "x", 0), first, second])), ["x"]);
    }

    #[test]
    fn job_is_saved_with_its_own_key_or_that_of_its_target() {
        let mut other = rotated(version("other", 1, None), "other", 1).jobs.remove(0);
        other.id = Uuid::from_u128(1);
        other.spec.target.folder = "/mnt/usb".to_owned();
        let mut set = rotated(version("first", 1, None), "first", 1);
        set.jobs.push(other);
        let key = |id, job: usize| set.recovery_key_for(Uuid::from_u128(id), &set.jobs[job].spec.target);
        assert_eq!(
            [key(1, 0), key(2, 1), key(2, 0)],
            [Some("other"), Some("other"), Some("first")]
        );
    }

    #[test]
    fn deletion_under_a_slow_clock_is_remembered_at_the_limit() {
        let mut set = merge_all((1..=1_000_u16).map(|id| deletion(id.into(), 5_000)));
        let deleted = vec![set.deletion(Uuid::nil(), at(1))];
        set.merge(BackupJobSet {
            deleted,
            ..BackupJobSet::default()
        });
        set.merge(version("stale copy", 2, None));
        assert_eq!((set.jobs.len(), set.deleted.len()), (0, DELETIONS_MAX));
    }

    #[test]
    fn key_is_replaced_beyond_the_limit_of_remembered_keys() {
        let mut set = version("job", 1, None);
        for number in 0..REPLACED_KEYS_MAX + 2 {
            let key = format!("{number:04}");
            set.rotate_key(key.clone(), at(2));
            assert_eq!(keys(&set), [key.as_str()]);
        }
    }
}
