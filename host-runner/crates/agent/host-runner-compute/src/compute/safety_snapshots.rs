//! Safety snapshots keep what a rollback or the recreation of a container replaces. Reads no clock and performs no I/O.
//!
//! They are requested in the same change of the record as the replacement, and the reconciler takes them once the guest
//! has exited, so no write falls between the two. They count toward no quota, and expire like the recycle bin.

use std::time::Duration;

use api::{
    ContainerSettings, DISK_SNAPSHOTS_MAX, InstanceSpec, SAFETY_SNAPSHOT_DAYS, SAFETY_SNAPSHOTS_RESERVED,
    Timestamp,
};
use uuid::Uuid;

use crate::compute::error::InstanceError;
use crate::state::db::{InstanceRecord, SnapshotRecord};

/// How long a safety snapshot is kept.
pub(super) const LIFETIME: Duration = Duration::from_secs(SAFETY_SNAPSHOT_DAYS as u64 * 24 * 60 * 60);
/// Maximum number of snapshots from changes of a container. A pipeline may change one many times a day, which must
/// neither fail nor take the room of the other snapshots.
const CONTAINER_CHANGES_MAX: usize = 5;

/// What is about to replace an instance's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Replacement {
    Rollback,
    FailedUpdate,
    ContainerChange,
}

impl Replacement {
    fn name_prefix(self) -> &'static str {
        match self {
            Self::Rollback => "before-rollback-",
            Self::FailedUpdate => "failed-update-",
            Self::ContainerChange => "before-change-",
        }
    }

    fn has_caused(self, snapshot: &SnapshotRecord) -> bool {
        snapshot.info.safety && !snapshot.deleting && snapshot.info.name.starts_with(self.name_prefix())
    }
}

/// Checks that the disks' chains have room for another safety snapshot.
pub(super) fn check_room(record: &InstanceRecord) -> Result<(), InstanceError> {
    // The reconciler deletes snapshots before it takes a later one.
    let remaining = (record.snapshots.iter()).filter(|snapshot| !snapshot.is_internal && !snapshot.deleting);
    if remaining.count() < DISK_SNAPSHOTS_MAX + SAFETY_SNAPSHOTS_RESERVED {
        return Ok(());
    }

    let name = record.spec.name.clone();
    Err(InstanceError::NoRoomForSafetySnapshot { name })
}

/// Requests a safety snapshot of the disks, and returns its name.
pub fn request(record: &mut InstanceRecord, cause: Replacement, now: Timestamp) -> String {
    let prefix = cause.name_prefix();
    let number_of = |snapshot: &SnapshotRecord| snapshot.info.name.strip_prefix(prefix)?.parse::<u32>().ok();
    let highest = record.snapshots.iter().filter_map(number_of).max();
    let name = format!("{prefix}{}", u64::from(highest.unwrap_or(0)) + 1);

    let mut snapshot = SnapshotRecord::requested(Uuid::now_v7(), name.clone(), now);
    snapshot.info.safety = true;
    snapshot.after_launch = Some(record.last_launch_time());
    // By the time that it is taken, the record may name their successors.
    snapshot.container_image = record.container_image();
    snapshot.container_layer = record.container_layer();

    record.snapshots.push(snapshot);
    name
}

/// Prepares `record`, which still has its old spec, for a container's new spec. Returns the writable layer to use with
/// that: a new one if the container is recreated, because an entrypoint may apply its variables only to fresh files.
pub(super) fn prepare_container_change(
    record: &mut InstanceRecord,
    requested: &InstanceSpec,
    now: Timestamp,
) -> Result<Option<String>, InstanceError> {
    let is_recreated =
        record.spec.is_container() && process_settings(&record.spec) != process_settings(requested);
    let loses_files = is_recreated || requested.changes_container_image(&record.spec);
    let has_disk = !record.spec.disks.is_empty();

    if loses_files && has_disk && !is_state_kept(record) {
        thin_container_changes(record);
        check_room(record)?;
        request(record, Replacement::ContainerChange, now);
    }
    if !is_recreated {
        return Ok(record.container_layer());
    }

    // Saved memory has the old process.
    record.intent.resume_from = None;
    Ok(has_disk.then(|| Uuid::now_v7().simple().to_string()))
}

/// Returns the settings that the container's process sees.
fn process_settings(spec: &InstanceSpec) -> ContainerSettings {
    let settings = spec.container.as_deref().cloned().unwrap_or_default();
    ContainerSettings {
        entrypoint: settings.entrypoint,
        command: settings.command,
        environment: settings.environment,
        user: settings.user,
        directory: settings.directory,
        ..ContainerSettings::default()
    }
}

/// Returns whether the guest has not run since the last change, whose snapshot therefore equals the disks.
fn is_state_kept(record: &InstanceRecord) -> bool {
    let mut newest_first = record.snapshots.iter().rev();
    newest_first
        .find(|snapshot| !snapshot.is_internal)
        .is_some_and(|newest| {
            Replacement::ContainerChange.has_caused(newest)
                && newest.info.failure.is_none()
                && newest.after_launch == Some(record.last_launch_time())
        })
}

/// Makes room among the snapshots of a container's changes. The oldest stays: it has the files from before a series of
/// attempts.
fn thin_container_changes(record: &mut InstanceRecord) {
    let target = record.intent.rollback_to;
    let is_change = |snapshot: &SnapshotRecord| {
        Replacement::ContainerChange.has_caused(snapshot) && Some(snapshot.info.id) != target
    };
    let count = record
        .snapshots
        .iter()
        .filter(|snapshot| is_change(snapshot))
        .count();

    let surplus = (count + 1).saturating_sub(CONTAINER_CHANGES_MAX);
    let changes = record.snapshots.iter_mut().filter(|snapshot| is_change(snapshot));
    for snapshot in changes.skip(1).take(surplus) {
        snapshot.deleting = true;
    }
}

/// Returns the safety snapshots that can be deleted now. `is_old` tells whether [`LIFETIME`] has passed since a time.
pub(super) fn expired(record: &InstanceRecord, is_old: impl Fn(Timestamp) -> bool) -> Vec<Uuid> {
    let is_busy = record.intent.rollback_to.is_some()
        || record.active_migration().is_some()
        || record.has_reserved_disks();
    if is_busy || !record.is_resident() {
        return Vec::new();
    }

    let is_expired = |snapshot: &&SnapshotRecord| {
        snapshot.info.safety && !snapshot.deleting && !snapshot.is_pending() && is_old(snapshot.info.taken_at)
    };
    let expired = record.snapshots.iter().filter(is_expired);
    expired.map(|snapshot| snapshot.info.id).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;
    use crate::state::db::LaunchRecord;
    use crate::state::testing::{launch, record};

    fn at(second: i64) -> Timestamp {
        Timestamp::from_unix_ms(second * 1_000).unwrap()
    }

    fn container() -> InstanceRecord {
        let mut record = record(512, 64);
        "nginx:1".clone_into(&mut record.spec.image);
        record
    }

    /// Lets the reconciler catch up, and the guest run.
    fn run(record: &mut InstanceRecord, second: i64) {
        record.snapshots.retain(|snapshot| !snapshot.deleting);
        for snapshot in &mut record.snapshots {
            snapshot.layers = vec!["layer".to_owned()];
        }
        record.launch = Some(LaunchRecord {
            started_at: Some(at(second)),
            ..launch(1, true)
        });
    }

    fn change(record: &mut InstanceRecord, settings: Value) -> Result<(), InstanceError> {
        let requested = InstanceSpec {
            container: from_value(settings).unwrap(),
            ..record.spec.clone()
        };
        let layer = prepare_container_change(record, &requested, at(0))?;
        record.spec = requested;
        record.set_container_layer(layer);
        Ok(())
    }

    fn names(record: &InstanceRecord) -> Vec<&str> {
        let snapshots = record.snapshots.iter();
        snapshots.map(|snapshot| snapshot.info.name.as_str()).collect()
    }

    #[test]
    fn container_is_recreated_only_for_what_its_process_sees() {
        for (settings, is_recreated, is_kept) in [
            (json!({"environment": {"MODE": "small"}}), true, true),
            (json!({"command": ["serve"]}), true, true),
            (json!({"entrypoint": ["sh"]}), true, true),
            (json!({"user": "7"}), true, true),
            (json!({"directory": "/srv"}), true, true),
            // The layer's full name has the image's digest.
            (json!({"revision": 1}), false, true),
            (
                json!({"restart": "always", "stop_signal": "INT", "volumes": {"/data": 0}}),
                false,
                false,
            ),
            (json!({}), false, false),
        ] {
            let mut record = container();
            change(&mut record, settings.clone()).unwrap();

            assert_eq!(record.has_recreated_container(), is_recreated, "{settings}");
            assert_eq!(record.snapshots.len(), usize::from(is_kept), "{settings}");
        }
    }

    #[test]
    fn rollback_finds_the_files_from_before_a_recreation() {
        let released = json!({"environment": {"MILLPOND_RECREATE": "on-change"}});
        for first in [json!({}), released] {
            let mut record = container();
            record.spec.container = from_value(first).unwrap();
            let layer = record.container_layer();

            change(&mut record, json!({"environment": {"MODE": "small"}})).unwrap();
            assert_ne!(record.container_layer(), layer);

            record.restore_container(record.snapshots[0].info.id);
            assert_eq!(record.container_layer(), layer);
        }
    }

    #[test]
    fn series_of_changes_keeps_the_first_and_the_last_states() {
        let mut record = container();
        for attempt in 1..=20 {
            for step in ["draft", "final"] {
                change(&mut record, json!({"command": [step, attempt.to_string()]})).unwrap();
            }
            run(&mut record, attempt);
        }

        assert_eq!(
            names(&record),
            [1, 17, 18, 19, 20].map(|number| format!("before-change-{number}"))
        );
    }

    #[test]
    fn reserve_allows_two_safety_snapshots_at_the_limit_and_then_refuses() {
        let mut record = container();
        let manual = || SnapshotRecord::requested(Uuid::now_v7(), "manual".to_owned(), at(0));
        record.snapshots.resize_with(DISK_SNAPSHOTS_MAX, manual);

        for _ in 0..SAFETY_SNAPSHOTS_RESERVED {
            check_room(&record).unwrap();
            request(&mut record, Replacement::Rollback, at(0));
        }

        assert_eq!(record.user_snapshot_count(), DISK_SNAPSHOTS_MAX);
        assert!(check_room(&record).is_err());
        assert!(change(&mut record, json!({"user": "7"})).is_err());
    }

    #[test]
    fn only_old_safety_snapshots_expire_and_none_during_a_rollback() {
        let mut record = container();
        record.snapshots = vec![SnapshotRecord::requested(
            Uuid::now_v7(),
            "manual".to_owned(),
            at(0),
        )];
        request(&mut record, Replacement::Rollback, at(0));
        request(&mut record, Replacement::FailedUpdate, at(9));
        let is_old = |time: Timestamp| time < at(5);
        assert!(expired(&record, is_old).is_empty(), "it has not been taken yet");

        run(&mut record, 10);
        let old = record.snapshots[1].info.id;
        assert_eq!(expired(&record, is_old), [old]);

        record.intent.rollback_to = Some(old);
        assert!(expired(&record, is_old).is_empty());
    }
}
