//! Scheduled snapshots: the requests that configure them, and the background job that runs them.
//!
//! The state of a schedule is part of the instance record, so it survives a restart and moves with the
//! instance. The job only requests snapshots and deletions; the reconciler does the work on the disks.

mod rules;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use api::{ApiError, ErrorCode, Instance, Mib, SnapshotPolicy, TaskKind, TaskStepKind};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use self::rules::RunEvent;
use crate::compute::manager::{InstanceError, InstanceManager, wrong_state};
use crate::state::db::{InstanceRecord, SnapshotJob};
use crate::state::registry::InstanceRecords;
use crate::state::tasks::{TaskKey, TaskOutcome, TaskSpec};
use crate::state::validation;
use crate::sys::clock;
use crate::sys::periodic::Periodic;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Free space below which a run fails. After a snapshot every write allocates new blocks, and a full file
/// system pauses the guest.
const FREE_SPACE_MIN: Mib = Mib(512);

impl InstanceManager {
    /// Creates or replaces an instance's snapshot schedule. Idempotent.
    pub async fn set_snapshot_schedule(
        &self,
        id: Uuid,
        policy: SnapshotPolicy,
    ) -> Result<Instance, InstanceError> {
        validation::check_snapshot_policy(&policy)?;
        self.update_intent(id, |current, _| {
            if current.intent.deleting {
                return Err(wrong_state(current, "schedule snapshots of"));
            }
            if current.spec.disks.is_empty() {
                let name = current.spec.name.clone();
                return Err(InstanceError::NoDisk { name });
            }
            let job = rules::with_policy(current.intent.snapshot_job.as_deref(), policy, clock::now());
            with_job(current, Some(job))
        })
        .await
    }

    /// Disables an instance's snapshot schedule and keeps its snapshots. Idempotent.
    pub async fn disable_snapshot_schedule(&self, id: Uuid) -> Result<Instance, InstanceError> {
        self.update_intent(id, |current, _| with_job(current, None)).await
    }

    /// Makes an instance's snapshot schedule due now.
    pub async fn retry_scheduled_snapshot(&self, id: Uuid) -> Result<Instance, InstanceError> {
        self.update_intent(id, |current, _| {
            let mut record = current.clone();
            let Some(job) = &mut record.intent.snapshot_job else {
                return Ok(None);
            };
            job.next_run_at = clock::now();
            self.task_log.expect_start(task_key(id));
            Ok(Some(record))
        })
        .await
    }

    /// Runs the snapshot schedules of all instances, and expires their safety snapshots, until `stop` is cancelled.
    pub async fn run_snapshot_schedules(self: Arc<Self>, stop: CancellationToken) {
        let mut passes = Periodic::fixed_delay(POLL_INTERVAL, &stop);
        while passes.next_pass().await {
            let find_work = |records: &InstanceRecords| -> Vec<InstanceRecord> {
                self.close_obsolete_snapshot_tasks(records);
                let now = clock::now();
                let with_work = records.values().filter(|record| rules::has_work(record, now));
                with_work.cloned().collect()
            };
            for record in self.registry.read(find_work).await {
                self.advance_snapshot_schedule(&record).await;
            }
            self.expire_safety_snapshots().await;
        }
    }

    async fn advance_snapshot_schedule(&self, record: &InstanceRecord) {
        let storage = self.check_snapshot_storage(record);
        let mut event = None;
        let updated = self.update_intent(record.id, |current, _| {
            let mut next = current.clone();
            event = rules::advance(&mut next, storage, clock::now());
            Ok((next != *current).then_some(next))
        });
        let event = match updated.await {
            Ok(_) => event,
            Err(InstanceError::NotFound { .. }) => None,
            Err(error) => Some(RunEvent::Failed(error.to_api())),
        };
        let spec = TaskSpec::for_instance(TaskKind::Snapshot, record.id, &record.spec.name);
        let (log, key) = (&self.task_log, task_key(record.id));
        match event {
            None => {}
            Some(RunEvent::InProgress) => {
                log.start(spec);
                log.progress(&key, TaskStepKind::Snapshot, None, None);
            }
            Some(RunEvent::Succeeded) => {
                // The run may have started before a restart, or on another host.
                log.start(spec);
                log.finish(&key, TaskOutcome::Succeeded);
            }
            Some(RunEvent::Failed(error)) => log.fail(spec, error),
        }
    }

    /// Checks that the instance's disks are available and have space to grow.
    fn check_snapshot_storage(&self, record: &InstanceRecord) -> Result<(), ApiError> {
        if !self.files.is_provisioned(record.id) {
            return Err(wrong_state(record, "take a snapshot of").to_api());
        }
        let available = self.files.check_pools_available(&record.spec.disks);
        available.map_err(|error| error.to_api())?;
        let (path, free_bytes) = self.files.least_free_space(record.id);
        if free_bytes >= FREE_SPACE_MIN.bytes() {
            return Ok(());
        }
        let path = path.display().to_string();
        let message = format!(
            "cannot take a snapshot of {}: the disk that holds {path} has less than {} MiB free; free some space",
            record.spec.name, FREE_SPACE_MIN.0
        );
        Err(ApiError::new(ErrorCode::DiskFull, message).with("path", path))
    }

    /// Closes the tasks of runs that were abandoned, and of schedules and instances that are gone.
    fn close_obsolete_snapshot_tasks(&self, records: &InstanceRecords) {
        let tasks = self.task_log.open_tasks(TaskKind::Snapshot);
        for id in tasks.iter().filter_map(|task| task.target.instance) {
            let job = records
                .get(&id)
                .and_then(|record| record.intent.snapshot_job.as_deref());
            // A due job may have failed to store its error.
            let is_unfinished = |job: &SnapshotJob| {
                job.pending.is_some() || job.error.is_some() || job.next_run_at <= clock::now()
            };
            if !job.is_some_and(is_unfinished) {
                self.task_log.finish(&task_key(id), TaskOutcome::Cancelled);
            }
        }
    }
}

fn task_key(id: Uuid) -> TaskKey {
    TaskKey::for_id(TaskKind::Snapshot, id)
}

/// Returns the record with `job` as its schedule, or `None` if that changes nothing.
fn with_job(
    current: &InstanceRecord,
    job: Option<SnapshotJob>,
) -> Result<Option<InstanceRecord>, InstanceError> {
    if current.intent.snapshot_job.as_deref() == job.as_ref() {
        return Ok(None);
    }
    if current.is_in_cutover() {
        return Err(InstanceError::Migrating);
    }
    let mut record = current.clone();
    record.intent.snapshot_job = job.map(Box::new);
    if let Some(replication) = &mut record.intent.replication {
        // Otherwise a failover would undo the change.
        replication.is_due = true;
    }
    Ok(Some(record))
}
