//! Reports migrations and replication jobs to the task log.
//!
//! Both are fully described by the instance records, so their tasks are derived from the records on every
//! pass instead of being reported at each of the places where they can end.

use api::{MigrationPhase, Task, TaskKind, TaskState, TaskStepKind};
use uuid::Uuid;

use super::ReplicationManager;
use crate::state::db::{InstanceRecord, ReplicationJob};
use crate::state::registry::InstanceRecords;
use crate::state::tasks::{TaskKey, TaskOutcome, TaskSpec};

impl ReplicationManager {
    /// Credits the instance's next task of `kind` to the current requester.
    pub(super) fn expect_task(&self, kind: TaskKind, id: Uuid) {
        self.instances.task_log.expect_start(TaskKey::for_id(kind, id));
    }

    /// Brings the tasks in line with `records`. Must run under the registry's lock, so that the records agree
    /// with the set of busy instances.
    pub(super) fn report_tasks(&self, records: &InstanceRecords) {
        let log = &self.instances.task_log;
        for task in log.open_tasks(TaskKind::Migration) {
            let Some(id) = task.target.instance else { continue };
            let owner = self.claims.latest(id).map(|claim| claim.host);
            if let Some(outcome) = migration_outcome(&task, records.get(&id), owner) {
                log.finish(&TaskKey::for_id(task.kind, id), outcome);
            }
        }
        self.finish_pool_move_tasks(records);
        let open_replications = log.open_tasks(TaskKind::Replication);
        for id in open_replications.iter().filter_map(|task| task.target.instance) {
            if records.get(&id).and_then(replication_job).is_none() {
                log.finish(
                    &TaskKey::for_id(TaskKind::Replication, id),
                    TaskOutcome::Cancelled,
                );
            }
        }
        for record in records.values() {
            if record.active_migration().is_some() {
                self.report_migration(record);
            } else if let Some(job) = replication_job(record) {
                self.report_replication(record, job);
            }
        }
    }

    fn report_migration(&self, record: &InstanceRecord) {
        let Some(migration) = record.active_migration().filter(|_| !record.intent.deleting) else {
            return;
        };
        let step = match migration.step {
            MigrationPhase::Copying => TaskStepKind::CopyDisks,
            MigrationPhase::Carrying => TaskStepKind::CopyMemory,
            MigrationPhase::Stopping => TaskStepKind::ShutDown,
            MigrationPhase::HandingOver => TaskStepKind::HandOver,
            MigrationPhase::Failed | MigrationPhase::Unknown => return,
        };
        let task = |kind| TaskSpec::for_instance(kind, record.id, &record.spec.name);
        let spec = if migration.arrival.is_some() {
            task(TaskKind::PoolMove)
        } else {
            task(TaskKind::Migration).with_destination(migration.destination)
        };
        let (log, key) = (&self.instances.task_log, spec.key.clone());
        log.start(spec);
        log.progress(&key, step, record.runtime.sent_percent, migration.problem.clone());
    }

    /// Reports the first and every requested transfer, and failures. Routine runs leave no task.
    fn report_replication(&self, record: &InstanceRecord, job: &ReplicationJob) {
        let spec = TaskSpec::for_instance(TaskKind::Replication, record.id, &record.spec.name)
            .with_destination(job.settings.machine);
        let (log, key) = (&self.instances.task_log, spec.key.clone());
        let percent = record.runtime.sent_percent;
        let latest = log.latest(&key);
        let state = latest.as_ref().map(|task| task.state);
        let is_running = state == Some(TaskState::Running) && self.busy_instances().contains(&record.id);
        match &job.problem {
            Some(error) if percent.is_none() => log.fail(spec, error.clone()),
            None if !job.is_due && job.taken_at.is_some() && !is_running => {
                if latest.is_some_and(|task| !is_unconfirmed(&task, job)) {
                    log.finish(&key, TaskOutcome::Succeeded);
                }
            }
            _ => {
                log.start(spec);
                log.progress(&key, TaskStepKind::CopyDisks, percent, None);
            }
        }
    }
}

/// Returns how the migration of an open task ended, or `None` while it is in progress. `owner` is the host of
/// the instance's latest ownership claim, which remains when the record of a migrated instance disappears.
fn migration_outcome(
    task: &Task,
    record: Option<&InstanceRecord>,
    owner: Option<Uuid>,
) -> Option<TaskOutcome> {
    let migration = record.and_then(|record| record.intent.migration.as_ref());
    let migration = migration.filter(|migration| migration.arrival.is_none());
    let is_deleting = record.is_some_and(|record| record.intent.deleting);
    // A failover also makes the destination the owner, but from an older replica.
    let is_superseded = record.is_some_and(|record| record.intent.superseded_by.is_some());
    match migration {
        Some(migration) if migration.is_committed => Some(TaskOutcome::Succeeded),
        Some(migration) if !migration.is_active() => migration.problem.clone().map(TaskOutcome::Failed),
        Some(_) if !is_deleting => None,
        _ if task.state != TaskState::Failed && !is_superseded && owner == task.target.destination => {
            Some(TaskOutcome::Succeeded)
        }
        _ => Some(TaskOutcome::Cancelled),
    }
}

/// Returns whether `task` was interrupted after the job's last complete transfer. That replica does not prove
/// that the task has succeeded.
fn is_unconfirmed(task: &Task, job: &ReplicationJob) -> bool {
    task.state == TaskState::Interrupted && job.taken_at < Some(task.started_at)
}

fn replication_job(record: &InstanceRecord) -> Option<&ReplicationJob> {
    record
        .intent
        .replication
        .as_ref()
        .filter(|_| !record.intent.deleting)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use api::ReplicationConfig;

    use super::*;
    use crate::state::db::MigrationState;
    use crate::state::events::EventLog;
    use crate::state::tasks::TaskLog;
    use crate::state::testing::record;

    const SOURCE: Uuid = Uuid::from_u128(1);
    const DESTINATION: Uuid = Uuid::from_u128(2);

    fn open_log(dir: &tempfile::TempDir) -> Arc<TaskLog> {
        TaskLog::open(dir.path(), &Arc::new(EventLog::new(1)))
    }

    fn start(log: &TaskLog, kind: TaskKind) -> TaskKey {
        let spec = TaskSpec::for_instance(kind, Uuid::nil(), "web-1").with_destination(DESTINATION);
        let key = spec.key.clone();
        log.start(spec);
        key
    }

    #[test]
    fn migration_succeeds_only_through_a_handover() {
        use TaskOutcome::{Cancelled, Succeeded};
        let dir = tempfile::tempdir().unwrap();
        let log = open_log(&dir);
        let task = log.latest(&start(&log, TaskKind::Migration)).unwrap();
        let outcome = |record: Option<&InstanceRecord>, owner| migration_outcome(&task, record, Some(owner));
        let mut record = record(512, 1_000);
        record.intent.migration = Some(MigrationState::new(DESTINATION, true));
        assert_eq!(outcome(Some(&record), SOURCE), None);
        assert_eq!(outcome(None, DESTINATION), Some(Succeeded));
        assert_eq!(outcome(None, SOURCE), Some(Cancelled), "deleted");
        (record.intent.migration, record.intent.superseded_by) = (None, Some(DESTINATION));
        assert_eq!(
            outcome(Some(&record), DESTINATION),
            Some(Cancelled),
            "failed over"
        );
    }

    #[tokio::test]
    async fn dismissed_interruption_is_confirmed_only_by_a_newer_replica() {
        let dir = tempfile::tempdir().unwrap();
        let log = open_log(&dir);
        let key = start(&log, TaskKind::Replication);
        log.save().await;
        let log = open_log(&dir);
        log.dismiss(log.list()[0].id);
        let task = log.latest(&key).unwrap();
        let mut job = ReplicationJob::new(ReplicationConfig {
            machine: DESTINATION,
            every_minutes: 60,
            failover: false,
        });
        job.taken_at = Some(api::Timestamp::default());
        assert!(is_unconfirmed(&task, &job));
        job.taken_at = Some(task.updated_at);
        assert!(!is_unconfirmed(&task, &job));
    }
}
