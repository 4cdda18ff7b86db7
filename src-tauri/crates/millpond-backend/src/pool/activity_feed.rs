//! Derives activity log entries by comparing successive states reported by the hosts.
//!
//! A change is therefore logged regardless of which client caused it.

use api::{
    ApiError, BootProgress, HostUsage, Instance, MigrationPhase, Restoration, RunState, ScalingEvent,
    ServiceState, Timestamp,
};
use uuid::Uuid;

use crate::contract::ActivityKind;

/// An event concerning a host, an instance or a service, before it is timestamped and numbered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ActivityEvent {
    pub kind: ActivityKind,
    /// Name of the instance or service.
    pub instance: Option<String>,
    pub instance_id: Option<Uuid>,
    /// The scaling decision, for [`ActivityKind::ServiceScaled`].
    pub change: Option<ScalingEvent>,
    /// The source, for [`ActivityKind::InstanceRolledBack`] and [`ActivityKind::InstanceRestored`].
    pub restoration: Option<Restoration>,
    /// Milliseconds from power-on to the login prompt, for [`ActivityKind::InstanceReady`].
    pub took_ms: Option<u32>,
    /// The cause, for [`ActivityKind::InstanceFailed`].
    pub error: Option<ApiError>,
    /// Time of the event by the host's clock, if known.
    happened_at: Option<Timestamp>,
    /// Milliseconds between the event and its observation. Non-zero if the host was unreachable when it
    /// happened.
    pub age_ms: i64,
}

/// Returns the events between two states of an instance, including those whose intermediate states were
/// missed, in the order in which they must have occurred.
///
/// Transitions of no interest to users (`creating → stopped`, transient states) produce no event.
pub fn instance_events(before: Option<&Instance>, after: &Instance) -> Vec<ActivityEvent> {
    let mut events = Vec::new();
    let mut emit = |kind| events.push(ActivityEvent::for_instance(kind, after));
    let previous_state = before.map(|instance| instance.state);

    let restored_before = before.and_then(|instance| instance.restored.as_ref());
    match (after.restored.as_ref()).filter(|restoration| Some(*restoration) != restored_before) {
        Some(restoration) if restoration.is_rollback() => emit(ActivityKind::InstanceRolledBack),
        Some(_) => emit(ActivityKind::InstanceRestored),
        None if before.is_some() => {}
        None if after.reset_of.is_some() => emit(ActivityKind::InstanceReinstalled),
        None => emit(ActivityKind::InstanceCreated),
    }

    let started_before = before.and_then(|instance| instance.started_at);
    let start_time_changed = after.started_at.is_some() && after.started_at != started_before;
    // A live migration is not a new boot: the instance keeps its original boot duration.
    let was_live_migrated = after.moves > 0
        && after.boot_ms.is_some()
        && before.is_some_and(|before| before.boot_ms == after.boot_ms || before.started_at.is_none());
    let is_new_boot = start_time_changed && !was_live_migrated;
    if is_new_boot {
        emit(ActivityKind::InstanceStarted);
    }
    let was_ready = before.is_some_and(|instance| instance.progress == Some(BootProgress::Ready));
    // A guest that is stopped during boot still reaches its login prompt first.
    let is_shutting_down = matches!(after.state, RunState::Stopping | RunState::Deleting);
    if after.progress == Some(BootProgress::Ready)
        && (is_new_boot || !was_ready)
        && !was_live_migrated
        && !is_shutting_down
    {
        emit(ActivityKind::InstanceReady);
    }
    let was_stopped = matches!(
        previous_state,
        None | Some(RunState::Creating | RunState::Stopped)
    );
    if after.state == RunState::Stopped && !was_stopped {
        emit(ActivityKind::InstanceStopped);
    }
    if after.state == RunState::Failed && previous_state != Some(RunState::Failed) {
        emit(ActivityKind::InstanceFailed);
    }
    // Scheduled snapshots are tasks, and would flood the log.
    let completed_snapshots = |instance: &Instance| {
        let snapshots = instance.snapshots.iter();
        snapshots
            .filter(|snapshot| snapshot.consistency.is_some() && !snapshot.scheduled)
            .map(|snapshot| snapshot.id)
            .collect::<Vec<_>>()
    };
    // A new instance may inherit snapshots from another instance; those are not reported.
    let previous_snapshots = before.map(completed_snapshots);
    for _new in completed_snapshots(after).into_iter().filter(|snapshot| {
        previous_snapshots
            .as_ref()
            .is_some_and(|previous_snapshots| !previous_snapshots.contains(snapshot))
    }) {
        emit(ActivityKind::SnapshotTaken);
    }
    events
}

/// Returns the event for an instance that has changed hosts, or `None` for a restore, which has its own.
pub fn host_change_event(instance: &Instance) -> Option<ActivityEvent> {
    let kind = match (&instance.restored, instance.recovered) {
        (Some(restoration), _) if !restoration.is_rollback() => return None,
        (_, Some(_)) => ActivityKind::InstanceRecovered,
        (_, None) => ActivityKind::InstanceMigrated,
    };
    Some(ActivityEvent::for_instance(kind, instance))
}

/// Returns the event for an instance that has disappeared, or `None` for a reinstall, which the replacement
/// instance reports.
pub fn removal_event(instance: &Instance) -> Option<ActivityEvent> {
    // A stateful member is only ever deleted on request.
    let is_replaceable = instance.spec.placement.service.is_some() && !instance.spec.placement.keeps_data;
    let has_migrated =
        (instance.moving.as_ref()).is_some_and(|migration| migration.step == MigrationPhase::HandingOver);
    let kind = if has_migrated {
        ActivityKind::InstanceMigratedAway
    } else if is_replaceable {
        ActivityKind::MemberRemoved
    } else {
        ActivityKind::InstanceDeleted
    };
    instance
        .reset_to
        .is_none()
        .then(|| ActivityEvent::for_instance(kind, instance))
}

/// Returns the scaling decisions made between two states of a host's services, oldest first.
pub fn scaling_events(before: &[ServiceState], after: &[ServiceState]) -> Vec<ActivityEvent> {
    let mut events = Vec::new();
    for service in after {
        let previous = before.iter().find(|previous| previous.id == service.id);
        let is_new =
            |change: &&ScalingEvent| !previous.is_some_and(|previous| previous.changes.contains(change));
        events.extend(
            service
                .changes
                .iter()
                .rev()
                .filter(is_new)
                .map(|change| ActivityEvent {
                    kind: ActivityKind::ServiceScaled,
                    instance: Some(service.name.clone()),
                    instance_id: None,
                    change: Some(change.clone()),
                    restoration: None,
                    took_ms: None,
                    error: None,
                    happened_at: Some(change.at),
                    age_ms: 0,
                }),
        );
    }
    events
}

/// Returns an event if the host rebooted between two samples taken `elapsed_ms` apart.
///
/// The host's wall clock cannot be used for this: without a battery-backed clock, it is only corrected after
/// boot.
pub fn reboot_event(before: &HostUsage, after: &HostUsage, elapsed_ms: i64) -> Option<ActivityEvent> {
    let uptime_ms = i64::from(after.uptime_s) * 1000;
    let has_rebooted = after.uptime_s < before.uptime_s || uptime_ms < elapsed_ms;
    has_rebooted.then(|| ActivityEvent {
        kind: ActivityKind::HostBooted,
        instance: None,
        instance_id: None,
        change: None,
        restoration: None,
        took_ms: None,
        error: None,
        happened_at: Timestamp::from_unix_ms(after.sampled_at.unix_ms() - uptime_ms),
        age_ms: 0,
    })
}

impl ActivityEvent {
    /// Sets the event's age, given that it was first observed at `now` by the host's clock.
    pub fn backdate(&mut self, now: Timestamp) {
        self.age_ms = self
            .happened_at
            .map_or(0, |at| (now.unix_ms() - at.unix_ms()).max(0));
    }

    fn for_instance(kind: ActivityKind, instance: &Instance) -> Self {
        let failure = instance
            .failure
            .as_ref()
            .filter(|_| kind == ActivityKind::InstanceFailed);
        let ready_at =
            || Timestamp::from_unix_ms(instance.started_at?.unix_ms() + i64::from(instance.boot_ms?));
        let restoration = (instance.restored.as_deref()).filter(|_| {
            matches!(
                kind,
                ActivityKind::InstanceRolledBack | ActivityKind::InstanceRestored
            )
        });

        Self {
            happened_at: match kind {
                ActivityKind::InstanceCreated => Some(instance.created_at),
                ActivityKind::InstanceStarted => instance.started_at,
                ActivityKind::InstanceReady => ready_at(),
                _ => restoration.map(|restoration| restoration.at),
            },
            age_ms: 0,
            kind,
            instance: Some(instance.spec.name.clone()),
            instance_id: Some(instance.id),
            change: None,
            restoration: restoration.cloned(),
            took_ms: instance.boot_ms.filter(|_| kind == ActivityKind::InstanceReady),
            error: failure.map(|failure| ApiError::new(failure.code, failure.message.clone())),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn scale_in_and_migration_are_not_reported_as_deletion() {
        let instance = json!({
            "id": Uuid::from_u128(1), "generation": 1, "state": "running", "wanted_running": true, "created_at": "2026-01-01T00:00:00Z", "ports": [],
            "spec": {"name": "web-1", "image": "tiny-linux", "vcpus": 1, "memory_mib": 128},
        });
        let mut instance: Instance = serde_json::from_value(instance).expect("an instance");
        assert_eq!(
            removal_event(&instance).expect("an event").kind,
            ActivityKind::InstanceDeleted
        );
        instance.spec.placement.service = Some(Uuid::from_u128(2));
        assert_eq!(
            removal_event(&instance).expect("an event").kind,
            ActivityKind::MemberRemoved
        );
        instance.spec.placement.keeps_data = true;
        assert_eq!(
            removal_event(&instance).expect("an event").kind,
            ActivityKind::InstanceDeleted
        );
        let migration = json!({"machine": Uuid::from_u128(3), "step": "handing_over"});
        instance.moving = serde_json::from_value(migration).expect("a migration");
        assert_eq!(
            removal_event(&instance).expect("an event").kind,
            ActivityKind::InstanceMigratedAway
        );
    }

    #[test]
    fn scaling_decisions_are_reported_once_in_order() {
        let service = |counts: &[u32]| -> [ServiceState; 1] {
            let change =
                |to: &u32| json!({"at": "2026-01-01T00:00:00Z", "from": to - 1, "to": to, "why": "busy"});
            let changes: Vec<_> = counts.iter().map(change).collect();
            serde_json::from_value(json!([{
                "id": Uuid::from_u128(1), "name": "shop", "is_http": true, "members": [], "changes": changes,
                "scale": {"members_min": 1, "members_max": 9},
            }]))
            .expect("a service")
        };
        let events = scaling_events(&service(&[3, 2]), &service(&[5, 4, 3]));
        let counts: Vec<_> = events
            .iter()
            .filter_map(|event| Some(event.change.as_ref()?.to))
            .collect();
        assert_eq!(
            (events[0].instance.as_deref(), counts),
            (Some("shop"), vec![4, 5])
        );
        assert_eq!(scaling_events(&service(&[3, 2]), &service(&[])), []);
    }

    #[test]
    fn failover_is_not_reported_as_migration() {
        let migrated = json!({
            "id": Uuid::from_u128(1), "generation": 1, "state": "running", "wanted_running": true, "created_at": "2026-01-01T00:00:00Z", "ports": [],
            "spec": {"name": "web-1", "image": "tiny-linux", "vcpus": 1, "memory_mib": 128},
        });
        let mut recovered = migrated.clone();
        recovered["recovered"] =
            json!({"from": Uuid::nil(), "at": "2026-01-01T00:10:00Z", "copied_at": "2026-01-01T00:05:00Z"});
        let kinds = [migrated, recovered].map(|instance| {
            host_change_event(&serde_json::from_value(instance).expect("an instance"))
                .expect("an event")
                .kind
        });
        assert_eq!(
            kinds,
            [ActivityKind::InstanceMigrated, ActivityKind::InstanceRecovered]
        );
    }

    #[test]
    fn stopping_instance_is_not_reported_as_ready() {
        let instance = |state: &str, progress: &str| -> Instance {
            serde_json::from_value(json!({
                "id": Uuid::from_u128(1), "generation": 1, "state": state, "wanted_running": true, "created_at": "2026-01-01T00:00:00Z", "ports": [],
                "spec": {"name": "web-1", "image": "tiny-linux", "vcpus": 1, "memory_mib": 128}, "progress": progress,
            }))
            .expect("an instance")
        };
        let event_counts = ["running", "stopping", "deleting"].map(|state| {
            instance_events(Some(&instance("running", "booting")), &instance(state, "ready")).len()
        });
        assert_eq!(event_counts, [1, 0, 0]);
    }

    #[test]
    fn snapshot_is_reported_only_on_completion() {
        let instance = |snapshots: serde_json::Value| -> Instance {
            serde_json::from_value(json!({
                "id": Uuid::from_u128(1), "generation": 1, "state": "running", "wanted_running": true, "created_at": "2026-01-01T00:00:00Z", "ports": [],
                "spec": {"name": "web-1", "image": "tiny-linux", "vcpus": 1, "memory_mib": 128}, "snapshots": snapshots,
            }))
            .expect("an instance")
        };
        let kinds = |before: &Instance, after: &Instance| {
            let events = instance_events(Some(before), after);
            events.into_iter().map(|event| event.kind).collect::<Vec<_>>()
        };
        let pending = json!({"id": Uuid::from_u128(3), "name": "before", "taken_at": "2026-01-01T00:00:00Z"});
        let mut completed = pending.clone();
        completed["consistency"] = json!("frozen");
        let mut scheduled = completed.clone();
        scheduled["scheduled"] = json!(true);
        let scheduled = instance(json!([scheduled]));
        let [none, pending, completed] = [json!([]), json!([pending]), json!([completed])].map(instance);
        assert_eq!(kinds(&none, &scheduled), []);
        assert_eq!(kinds(&none, &pending), []);
        assert_eq!(kinds(&pending, &completed), [ActivityKind::SnapshotTaken]);
        assert_eq!(kinds(&completed, &completed), []);
        assert_eq!(kinds(&completed, &none), []);
    }
}
