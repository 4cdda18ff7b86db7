//! The steps of a deployment, as changes to the instance record. Reads no clock and performs no I/O.
//!
//! ```text
//! install → pull → snapshot → start → verify     a failure after the snapshot rolls back to it
//!             └────── no newer images ───↑
//! ```
//!
//! The snapshot follows the pull, which leaves the containers alone, so that a rollback undoes as little as possible.

use std::collections::BTreeSet;

use api::{
    ApiError, DISK_SNAPSHOTS_MAX, DeploymentReport, ErrorCode, RunState, SAFETY_SNAPSHOT_DAYS, Timestamp,
};
use compose::ComposePort;
use uuid::Uuid;

use crate::compute::error::InstanceError;
use crate::compute::safety_snapshots::{self, Replacement};
use crate::compute::snapshots::request_rollback;
use crate::state::db::{
    AppRecord, Deployment, DeploymentCause, DeploymentStep, InstanceRecord, SnapshotRecord,
};

const SNAPSHOT_NAME: &str = "before-update";
/// A snapshot that the user may need, and that later updates therefore leave alone.
const KEPT_SNAPSHOT_NAME: &str = "before-interrupted-update";
/// Added to the time limits of the steps. It covers the wait for a guest that has stopped responding.
const ROLLBACK_MARGIN_S: i64 = 20 * 60;

/// The result of a step that has succeeded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum StepResult {
    Done,
    /// The app has never been started, so there is nothing to protect.
    FirstPull,
    Pulled {
        are_newer: bool,
        images: String,
        /// Whether the pull has failed, and the guest has all images of the new project.
        uses_local_images: bool,
    },
}

pub(super) fn app_error(why: &str, message: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::AppFailed, message).with("why", why)
}

/// Returns whether a deployment can go on. It pauses while the instance or its disks are on the move.
pub(super) fn can_proceed(record: &InstanceRecord) -> bool {
    let intent = &record.intent;
    let is_moving =
        record.active_migration().is_some() || record.is_incoming() || record.has_reserved_disks();
    let is_leaving = intent.deleting || intent.superseded_by.is_some() || intent.rollback_to.is_some();
    // A guest that has ignored its restart lacks the folders and devices that the project expects.
    let is_up = record.status.state == RunState::Running && !record.is_shutdown_overdue();
    is_up && !is_moving && !is_leaving
}

/// Returns the app with its due update started, or with its next update computed, as after the clock was set back.
pub(super) fn follow_schedule(record: &InstanceRecord, id: Uuid, now: Timestamp) -> Option<AppRecord> {
    let app = record
        .intent
        .app
        .as_deref()
        .filter(|app| app.deployment.is_none() && can_proceed(record))?;
    let next = app.settings.schedule.as_ref()?.next_after(now)?;
    let is_due = app.next_update_at.is_some_and(|due| due <= now);
    (app.next_update_at != Some(next)).then(|| AppRecord {
        next_update_at: Some(next),
        deployment: is_due.then(|| Deployment::new(id, DeploymentCause::ScheduledUpdate)),
        ..app.clone()
    })
}

/// Returns the ports on the guest's 127.0.0.1 that a new project lets port forwards reach.
///
/// Under version 0.3.0, moving a port to 127.0.0.1 closed it, but left its forward open. Such a port stays unreachable.
/// Once a port has been routed with a private forward, opening that is the user's choice.
pub(super) fn ports_to_route(
    record: &InstanceRecord,
    ports: &BTreeSet<ComposePort>,
) -> BTreeSet<(u16, bool)> {
    let spec = &record.spec;
    let has_pool_interface = spec.networks.first().is_some_and(|first| first.lan.is_none())
        && spec
            .hardware()
            .nics
            .first()
            .is_none_or(|first| first.isolated_network.is_none());

    let was_routed = |port: &(u16, bool)| {
        record
            .intent
            .app
            .as_ref()
            .is_some_and(|app| app.routed_ports.contains(port))
    };
    let is_open = |&(number, is_udp): &(u16, bool)| {
        let forwards = if is_udp {
            spec.udp_ports.as_deref().unwrap_or_default()
        } else {
            &spec.ports
        };
        forwards
            .iter()
            .any(|forward| forward.guest == number && forward.open)
    };

    let ports = ports.iter().map(|port| (port.number, port.is_udp));
    ports
        .filter(|port| has_pool_interface && (was_routed(port) || !is_open(port)))
        .collect()
}

/// Returns the result of the snapshot step, once it has one.
pub(super) fn snapshot_result(record: &InstanceRecord, id: Uuid) -> Option<Result<StepResult, ApiError>> {
    let Some(snapshot) =
        (record.snapshots.iter()).find(|snapshot| snapshot.info.id == id && !snapshot.deleting)
    else {
        return Some(Err(app_error(
            "interrupted",
            "the update's snapshot is gone; update again",
        )));
    };
    match &snapshot.info.failure {
        Some(failure) => Some(Err(ApiError::new(failure.code, failure.message.clone()))),
        None => (!snapshot.is_pending()).then_some(Ok(StepResult::Done)),
    }
}

/// Applies the result of the current step. Returns the report if that ends the deployment.
pub(super) fn advance(
    record: &mut InstanceRecord,
    result: Result<StepResult, ApiError>,
    now: Timestamp,
) -> Option<DeploymentReport> {
    let mut app = record.intent.app.clone()?;
    let mut deployment = app.deployment.take()?;
    let mut report = DeploymentReport {
        at: now,
        was_up_to_date: false,
        error: None,
        rolled_back_to: None,
        was_scheduled: deployment.cause == DeploymentCause::ScheduledUpdate,
        used_local_images: deployment.uses_local_images,
    };
    match result.and_then(|result| next_step(record, &mut app, &mut deployment, result, now)) {
        Ok(Some(step)) => app.deployment = Some(Deployment { step, ..deployment }),
        Ok(None) => {
            if deployment.cause == DeploymentCause::NewProject {
                app.replaced_servers.clear();
            }
            report.was_up_to_date =
                deployment.images.is_none() && deployment.cause != DeploymentCause::NewProject;
        }
        Err(mut error) => {
            report.rolled_back_to = undo(record, &mut app, &deployment, &mut error, now);
            report.error = Some(error);
        }
    }
    let report = app.deployment.is_none().then_some(report);
    if report.is_some() {
        app.last_deployment.clone_from(&report);
        record.runtime.app_faults.clear();
    }
    record.intent.app = Some(app);
    report
}

fn next_step(
    record: &mut InstanceRecord,
    app: &mut AppRecord,
    deployment: &mut Deployment,
    result: StepResult,
    now: Timestamp,
) -> Result<Option<DeploymentStep>, ApiError> {
    Ok(Some(match (deployment.step, result) {
        (DeploymentStep::Install, _) => DeploymentStep::Pull,
        (
            DeploymentStep::Pull,
            StepResult::Pulled {
                are_newer,
                images,
                uses_local_images,
            },
        ) => {
            deployment.uses_local_images = uses_local_images;
            if !are_newer && deployment.cause != DeploymentCause::NewProject {
                return Ok(Some(DeploymentStep::Verify));
            }
            // Otherwise the schedule would undo some writes every night, or repeat what the user has undone.
            if deployment.cause == DeploymentCause::ScheduledUpdate
                && app.tried_images.as_ref() == Some(&images)
            {
                let message = "skipped the update, because these images were rolled back before; update manually to try them again";
                return Err(app_error("skipped", message));
            }
            if record.user_snapshot_count() >= DISK_SNAPSHOTS_MAX {
                let name = record.spec.name.clone();
                return Err(InstanceError::TooManySnapshots { name }.to_api());
            }
            (deployment.images, deployment.snapshot_run) = (Some(images), Some(current_run(record)));
            record.snapshots.push(SnapshotRecord::requested(
                deployment.id,
                SNAPSHOT_NAME.to_owned(),
                now,
            ));
            DeploymentStep::Snapshot
        }
        (DeploymentStep::Pull, _) => DeploymentStep::Start,
        (DeploymentStep::Snapshot, _) if !can_roll_back(record, app, deployment, now) => {
            return Err(app_error(
                "interrupted",
                "the update cannot continue; start it again",
            ));
        }
        (DeploymentStep::Snapshot, _) => {
            app.tried_images.clone_from(&deployment.images);
            let previous = app.snapshot.replace(deployment.id);
            for snapshot in &mut record.snapshots {
                snapshot.deleting |= Some(snapshot.info.id) == previous;
            }
            DeploymentStep::Start
        }
        (DeploymentStep::Start, _) => DeploymentStep::Verify,
        (DeploymentStep::Verify, _) => return Ok(None),
    }))
}

/// Returns whether the disks have only the writes that a user expects a rollback to undo. They can have many more if
/// the agent was down, or if the record comes from a replica and is older than they are.
fn can_roll_back(record: &InstanceRecord, app: &AppRecord, deployment: &Deployment, now: Timestamp) -> bool {
    let limit_s = 2 * i64::from(app.settings.health_timeout_s) + ROLLBACK_MARGIN_S;
    let is_recent = |snapshot: &SnapshotRecord| {
        (now.unix_ms() - snapshot.info.taken_at.unix_ms()).abs() <= limit_s * 1_000
    };
    deployment.snapshot_run == Some(current_run(record))
        && record
            .snapshots
            .iter()
            .any(|snapshot| snapshot.info.id == deployment.id && is_recent(snapshot))
}

/// Deals with the snapshot of a failed deployment, and adds the outcome to `error`. Returns the snapshot's time if the
/// instance is rolled back to it.
fn undo(
    record: &mut InstanceRecord,
    app: &mut AppRecord,
    deployment: &Deployment,
    error: &mut ApiError,
    now: Timestamp,
) -> Option<Timestamp> {
    let is_safe = can_roll_back(record, app, deployment, now);
    let snapshot = record
        .snapshots
        .iter_mut()
        .find(|snapshot| snapshot.info.id == deployment.id)?;
    if !snapshot.is_user_snapshot() || (is_safe && deployment.step == DeploymentStep::Snapshot) {
        snapshot.deleting = true;
        return None;
    }
    let taken_at = snapshot.info.taken_at;
    let outcome = if is_safe {
        // The limit that admitted the update's own snapshot has left room for this one.
        let kept = safety_snapshots::request(record, Replacement::FailedUpdate, now);
        request_rollback(record, deployment.id);

        error
            .details
            .insert("safety_snapshot".to_owned(), kept.as_str().into());
        format!(
            "the app was rolled back to {taken_at}, and the snapshot {kept} keeps its later writes for {SAFETY_SNAPSHOT_DAYS} days"
        )
    } else {
        KEPT_SNAPSHOT_NAME.clone_into(&mut snapshot.info.name);
        app.snapshot.take_if(|id| *id == deployment.id);
        error
            .details
            .insert("snapshot".to_owned(), KEPT_SNAPSHOT_NAME.into());
        format!("it was interrupted, so the app was not rolled back to the snapshot {KEPT_SNAPSHOT_NAME}")
    };
    error.message = format!("{}; {outcome}", error.message);
    is_safe.then_some(taken_at)
}

pub(super) fn current_run(record: &InstanceRecord) -> (u32, u32) {
    (record.intent.epoch, record.intent.run)
}

#[cfg(test)]
mod tests {
    use DeploymentCause::{ManualUpdate, NewProject, ScheduledUpdate};

    use super::*;

    const DAY_S: i64 = 86_400;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_unix_ms((7 * DAY_S + second) * 1_000).unwrap()
    }

    fn running_app() -> InstanceRecord {
        let mut record = crate::state::testing::record(512, 1_000);
        record.intent.power_on();
        (record.status.state, record.intent.app) = (RunState::Running, Some(Box::default()));
        record
    }

    fn pulled(are_newer: bool, images: &str) -> StepResult {
        StepResult::Pulled {
            are_newer,
            images: images.to_owned(),
            uses_local_images: false,
        }
    }

    /// Runs a deployment, one step per second. `during` can change the record, and fails a step by returning `false`.
    fn deploy(
        record: &mut InstanceRecord,
        cause: DeploymentCause,
        pull: &StepResult,
        during: impl Fn(&mut InstanceRecord, DeploymentStep) -> bool,
    ) -> DeploymentReport {
        record.intent.app.as_mut().unwrap().deployment = Some(Deployment::new(Uuid::now_v7(), cause));
        record.intent.rollback_to = None;
        let run_step = |second| {
            let step = record.intent.app.as_ref()?.deployment.as_ref()?.step;
            let result = if step == DeploymentStep::Pull {
                pull.clone()
            } else {
                StepResult::Done
            };
            let result = during(record, step)
                .then_some(result)
                .ok_or(app_error("test", "failed"));
            let report = advance(record, result, at(second));
            // The reconciler's part.
            record.snapshots.retain(|snapshot| !snapshot.deleting);
            for snapshot in &mut record.snapshots {
                (snapshot.layers, snapshot.info.consistency) =
                    (vec!["layer".into()], Some(api::Consistency::Frozen));
            }
            report
        };
        (0..5).find_map(run_step).unwrap()
    }

    #[test]
    fn deployment_waits_for_a_guest_that_has_ignored_its_restart() {
        let mut record = running_app();
        assert!(can_proceed(&record));

        record.status.failure = Some(api::Failure {
            code: ErrorCode::ShutdownTimedOut,
            message: String::new(),
            log: String::new(),
            at: at(0),
        });
        assert!(!can_proceed(&record));
    }

    #[test]
    fn replaced_share_stays_granted_until_the_new_project_runs() {
        let mut record = running_app();
        for server in ["old-nas", "new-nas"] {
            let paths =
                serde_json::json!({"paths": {"/media": {"kind": "nfs", "server": server, "path": "media"}}});
            let app = record.intent.app.as_mut().unwrap();
            app.set_resources(serde_json::from_value(paths).unwrap());
        }

        for (cause, succeeds, expected) in [
            (NewProject, false, &["new-nas", "old-nas"][..]),
            (ManualUpdate, true, &["new-nas", "old-nas"]),
            (NewProject, true, &["new-nas"]),
        ] {
            deploy(&mut record, cause, &pulled(false, "a"), |_, _| succeeds);
            let servers = record.intent.app.as_ref().unwrap().share_servers();
            let names: Vec<String> = servers.into_iter().map(|server| server.name).collect();
            assert_eq!(names, expected, "{cause:?}");
        }
    }

    #[test]
    fn only_a_failure_after_the_snapshot_rolls_back() {
        use DeploymentStep::{Install, Pull, Snapshot, Start, Verify};
        for (failing, rolls_back) in [
            (Install, false),
            (Pull, false),
            (Snapshot, false),
            (Start, true),
            (Verify, true),
        ] {
            let mut record = running_app();
            let report = deploy(&mut record, ManualUpdate, &pulled(true, "a"), |_, step| {
                step != failing
            });
            assert_eq!(report.rolled_back_to, rolls_back.then_some(at(1)), "{failing:?}");
            assert_eq!(
                report.error.unwrap().message.contains("failed-update-1"),
                rolls_back
            );
            assert_eq!(
                record.snapshots.iter().any(|snapshot| snapshot.info.safety),
                rolls_back
            );
            assert_eq!(
                record.intent.rollback_to,
                record.snapshots.first().map(|snapshot| snapshot.info.id)
            );
            assert_eq!(record.intent.rollback_to.is_some(), rolls_back);
        }
    }

    #[test]
    fn failover_restart_or_outage_after_the_snapshot_never_discards_writes() {
        for interrupted in [
            DeploymentStep::Snapshot,
            DeploymentStep::Start,
            DeploymentStep::Verify,
        ] {
            for (epochs, runs, days) in [(1, 0, 0), (0, 1, 0), (0, 0, 1)] {
                let mut record = running_app();
                let report = deploy(&mut record, ManualUpdate, &pulled(true, "a"), |record, step| {
                    if step == interrupted {
                        record.intent.epoch += epochs;
                        record.intent.run += runs;
                        record.snapshots[0].info.taken_at = at(-days * DAY_S);
                    }
                    step != DeploymentStep::Verify
                });
                assert_eq!((report.rolled_back_to, record.intent.rollback_to), (None, None));
                assert!(report.error.unwrap().message.contains(KEPT_SNAPSHOT_NAME));
                deploy(&mut record, ManualUpdate, &pulled(true, "b"), |_, _| true);
                assert_eq!(
                    record.snapshots[0].info.name, KEPT_SNAPSHOT_NAME,
                    "a retry keeps it"
                );
            }
        }
    }

    #[test]
    fn a_year_of_updates_keeps_one_snapshot_and_unchanged_images_take_none() {
        let mut record = running_app();
        assert!(!deploy(&mut record, NewProject, &StepResult::FirstPull, |_, _| true).was_up_to_date);
        assert!(deploy(&mut record, ManualUpdate, &pulled(false, "a"), |_, _| true).was_up_to_date);
        assert_eq!(record.snapshots.len(), 0);
        assert!(!deploy(&mut record, NewProject, &pulled(false, "a"), |_, _| true).was_up_to_date);
        for day in 0..365 {
            let report = deploy(
                &mut record,
                ScheduledUpdate,
                &pulled(true, &day.to_string()),
                |_, _| true,
            );
            assert_eq!((report.error, record.snapshots.len()), (None, 1));
        }
    }

    #[test]
    fn only_a_failure_of_a_scheduled_update_is_unattended() {
        for (cause, succeeds, is_unattended) in [
            (ScheduledUpdate, false, true),
            (ScheduledUpdate, true, false),
            (ManualUpdate, false, false),
        ] {
            let report = deploy(&mut running_app(), cause, &pulled(true, "a"), |_, _| succeeds);
            assert_eq!(report.is_unattended_failure(), is_unattended);
        }
    }

    #[test]
    fn loopback_port_is_not_routed_into_a_forward_that_was_open_before() {
        let ports = [5432, 8000]
            .map(|number| ComposePort {
                number,
                is_udp: false,
            })
            .into();
        let forward = |guest, open| api::PortForwardSpec {
            guest,
            host: None,
            open,
            public: false,
        };
        let mut record = running_app();

        record.spec.ports = vec![forward(5432, true), forward(8000, false)];
        let routed = ports_to_route(&record, &ports);
        assert_eq!(routed, [(8000, false)].into());

        record
            .intent
            .app
            .as_mut()
            .unwrap()
            .routed_ports
            .clone_from(&routed);
        record.spec.ports[1].open = true;
        assert_eq!(ports_to_route(&record, &ports), routed);

        record.spec.networks[0].lan = Some(api::LanNetwork::default());
        assert!(ports_to_route(&record, &ports).is_empty());
    }

    #[test]
    fn schedule_does_not_try_failed_images_again() {
        let mut record = running_app();
        for (cause, images, is_tried) in [
            (ScheduledUpdate, "a", true),
            (ScheduledUpdate, "a", false),
            (ScheduledUpdate, "a", false),
            (ManualUpdate, "a", true),
            (ScheduledUpdate, "b", true),
        ] {
            let report = deploy(&mut record, cause, &pulled(true, images), |_, step| {
                step != DeploymentStep::Verify
            });
            assert_eq!(report.rolled_back_to.is_some(), is_tried, "{cause:?} {images}");
        }
    }

    #[test]
    fn schedule_does_not_repeat_an_update_that_the_user_has_undone() {
        let mut record = running_app();
        for (are_newer, is_skipped) in [(true, false), (false, false), (true, true)] {
            let report = deploy(&mut record, ScheduledUpdate, &pulled(are_newer, "a"), |_, _| true);
            assert_eq!(report.error.is_some(), is_skipped);
        }
    }

    #[test]
    fn schedule_runs_once_however_late_and_follows_a_clock_that_was_set_back() {
        let (mut record, schedule) = (running_app(), api::Schedule::every_hours(24));
        let app = record.intent.app.as_mut().unwrap();
        (app.next_update_at, app.settings.schedule) =
            (schedule.next_after(at(100 * DAY_S)), Some(schedule.clone()));
        assert_eq!(follow_schedule(&record, Uuid::nil(), at(100 * DAY_S)), None);
        for (day, is_due) in [(500, true), (10, false)] {
            let app = follow_schedule(&record, Uuid::nil(), at(day * DAY_S)).unwrap();
            assert_eq!(
                (app.deployment.is_some(), app.next_update_at),
                (is_due, schedule.next_after(at(day * DAY_S)))
            );
        }
        record.intent.app.as_mut().unwrap().forget_updates();
        let restored = follow_schedule(&record, Uuid::nil(), at(500 * DAY_S)).unwrap();
        assert!(restored.deployment.is_none() && restored.next_update_at.is_some());
        record.status.state = RunState::Stopped;
        assert_eq!(follow_schedule(&record, Uuid::nil(), at(500 * DAY_S)), None);
    }
}
