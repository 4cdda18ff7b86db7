//! Off-site copies: keeps a second repository up to date with the backups of a job.
//!
//! The copy has the layout, the password and the chunker parameters of the host's repository, so it deduplicates
//! alike and is restored like any target. It runs beside the backup worker and takes no lock on the host's
//! repository, so a slow or failing copy delays no backup, check or prune.

mod selection;
mod state;
mod transfer;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use api::{BackupDestination, BackupJob, OffsiteCopy, OffsiteCopyStatus, Problem, TaskKind};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use self::state::{CopyState, CopyStates};
use super::{BackupError, BackupManager, BackupSetup, RETRY_DELAY, lock};
use crate::host::revision;
use crate::state::tasks::{TaskKey, TaskOutcome, TaskSpec};
use crate::sys::clock::now;
use crate::sys::periodic::Periodic;

const POLL_INTERVAL: Duration = Duration::from_secs(30);
/// How long a copy rests if nothing changes. The next pass checks and prunes it.
const IDLE_INTERVAL: Duration = Duration::from_secs(24 * 3_600);
/// How soon a running copy notices that its settings have changed.
const SETTINGS_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A single failure is usually a short outage.
const FAILURES_BEFORE_ALERT: u32 = 2;

/// The last pass over a job's copy since the agent started.
#[derive(Debug)]
struct LastPass {
    /// Revision of everything that a pass depends on.
    inputs: Option<String>,
    repeat_at: Instant,
}

#[derive(Debug)]
pub struct OffsiteCopies {
    states: CopyStates,
    last_passes: Mutex<BTreeMap<Uuid, LastPass>>,
    /// Number of backups since the agent started, by job. `None` counts those outside of a run.
    backups_made: Mutex<BTreeMap<Option<Uuid>, u64>>,
    wake: Notify,
}

impl OffsiteCopies {
    pub fn open(state_dir: &Path) -> Self {
        Self {
            states: CopyStates::open(state_dir),
            last_passes: Mutex::default(),
            backups_made: Mutex::default(),
            wake: Notify::new(),
        }
    }

    /// Announces a new backup, and the job in whose run it was made.
    pub fn note_backup(&self, job: Option<Uuid>) {
        *lock(&self.backups_made).entry(job).or_default() += 1;
        if let Some(job) = job {
            self.states.update(job, |state| {
                state.pending_since.get_or_insert_with(now);
            });
        }
        self.wake();
    }

    /// Makes the copies look at their settings now.
    pub fn wake(&self) {
        self.wake.notify_one();
    }

    fn backups_made(&self, job: Uuid) -> [Option<u64>; 2] {
        let counts = lock(&self.backups_made);
        [Some(job), None].map(|key| counts.get(&key).copied())
    }
}

fn task_key(job: Uuid) -> TaskKey {
    TaskKey::for_id(TaskKind::OffsiteCopy, job)
}

impl BackupManager {
    /// Updates the copies that are due, one at a time, until `cancel` is triggered.
    pub(super) async fn run_offsite_copies(&self, cancel: &CancellationToken) {
        let mut schedule = Periodic::fixed_delay(POLL_INTERVAL, cancel);
        while schedule.next_pass_or(self.offsite.wake.notified()).await {
            for job in self.reconcile_copy_states() {
                Box::pin(self.update_copy_if_due(job)).await;
            }
        }
    }

    /// Returns a job and its copy, if it has one and this host makes backups for it.
    fn copy_setup(&self, job: Uuid) -> Option<(BackupSetup, BackupJob, OffsiteCopy)> {
        let copy = self.targets.offsite_copy(job)?;
        let job = self.local_jobs().into_iter().find(|known| known.id == job)?;
        Some((self.setup_at(&job.spec.target)?, job, copy))
    }

    /// Returns whether this host copies any job's backups to a target.
    pub(super) fn makes_copy_at(&self, target: &BackupDestination) -> bool {
        let mut copies = self
            .local_jobs()
            .into_iter()
            .filter_map(|job| self.copy_setup(job.id));
        copies.any(|(_, _, copy)| copy.target == *target)
    }

    /// Gives each copy a state and drops those of former ones. Returns the jobs that this host copies.
    fn reconcile_copy_states(&self) -> Vec<Uuid> {
        if self.ensure_settings_are_readable().is_err() {
            return Vec::new();
        }
        let with_target = |job: BackupJob| Some((job.id, self.copy_setup(job.id)?.2.target));
        let targets: BTreeMap<Uuid, BackupDestination> =
            self.local_jobs().into_iter().filter_map(with_target).collect();
        self.offsite.states.update_all(|states| {
            states.retain(|job, state| {
                let is_current = targets.get(job) == Some(&state.target);
                if !is_current {
                    lock(&self.offsite.last_passes).remove(job);
                    self.instances
                        .task_log
                        .finish(&task_key(*job), TaskOutcome::Cancelled);
                }
                is_current
            });
            for (job, target) in &targets {
                states
                    .entry(*job)
                    .or_insert_with(|| CopyState::new(target.clone(), now()));
            }
        });
        targets.into_keys().collect()
    }

    async fn update_copy_if_due(&self, id: Uuid) {
        let Some((setup, job, copy)) = self.copy_setup(id) else {
            return;
        };
        let backups_made = self.offsite.backups_made(id);
        let unattended = self.unattended_repositories(&job.spec.target);
        let absent_owners: Vec<Uuid> = unattended.iter().map(|repository| repository.owner).collect();
        let inputs = revision(&(
            backups_made,
            absent_owners,
            &copy,
            &setup.target_config,
            self.targets.list().revision,
        ));
        let is_resting = (lock(&self.offsite.last_passes).get(&id))
            .is_some_and(|last| last.inputs == inputs && last.repeat_at > Instant::now());
        let state = self
            .offsite
            .states
            .get(id)
            .filter(|state| state.target == copy.target);
        let Some(state) = state.filter(|_| !is_resting) else {
            return;
        };
        let cancel = self
            .instances
            .task_log
            .start(TaskSpec::new(task_key(id), &job.spec.name));
        let settings_changed = async {
            while self.copy_setup(id).is_some_and(|(_, _, current)| current == copy) {
                tokio::time::sleep(SETTINGS_POLL_INTERVAL).await;
            }
            self.offsite.wake();
        };
        // Cancelling kills restic. The next pass removes its lock, and a prune the data that it leaves behind.
        let result = tokio::select! {
            result = Box::pin(self.update_copy(&setup, &job, &copy, &state, backups_made)) => result,
            () = cancel.cancelled() => Err(BackupError::Cancelled),
            () = settings_changed => Err(BackupError::Cancelled),
        };
        let delay = match &result {
            Ok(()) => {
                (self.offsite.states).update(id, |state| (state.failures, state.problem) = (0, None));
                IDLE_INTERVAL
            }
            Err(BackupError::Cancelled) => IDLE_INTERVAL,
            Err(error) => {
                tracing::warn!(job = %id, error = error as &dyn std::error::Error, "off-site copy failed");
                self.offsite.states.update(id, |state| {
                    (state.failures, state.problem) =
                        (state.failures.saturating_add(1), Some(error.to_api()));
                });
                RETRY_DELAY
            }
        };
        let repeat_at = Instant::now() + delay;
        lock(&self.offsite.last_passes).insert(id, LastPass { inputs, repeat_at });
        let outcome = TaskOutcome::from(result.map_err(|error| error.to_api()));
        self.instances.task_log.finish(&task_key(id), outcome);
    }

    /// Updates the off-site copy of a job now.
    pub fn retry_offsite_copy(&self, job: Uuid) -> Result<(), BackupError> {
        self.copy_setup(job).ok_or(BackupError::NoOffsiteCopy)?;
        self.instances.task_log.expect_start(task_key(job));
        lock(&self.offsite.last_passes).remove(&job);
        self.offsite.wake();
        Ok(())
    }

    /// Retries the copies whose last pass failed.
    pub(super) fn retry_failed_copies(&self) {
        let has_failed = |job: Uuid| {
            self.offsite
                .states
                .get(job)
                .is_some_and(|state| state.problem.is_some())
        };
        for job in self.local_jobs().into_iter().filter(|job| has_failed(job.id)) {
            lock(&self.offsite.last_passes).remove(&job.id);
        }
        self.offsite.wake();
    }

    /// Returns the targets at which this host has set up a copy of one of its repositories.
    pub(super) fn offsite_destinations(&self, setup: &BackupSetup) -> Vec<BackupDestination> {
        let states = setup.jobs().filter_map(|job| self.copy_state(job.id)?.1);
        states
            .filter(|state| state.has_repository)
            .map(|state| state.target)
            .collect()
    }

    /// Returns whether any job is copied to a destination.
    pub(super) fn is_offsite_target(&self, destination: &BackupDestination) -> bool {
        let mut copies = self
            .jobs()
            .jobs
            .into_iter()
            .filter_map(|job| self.targets.offsite_copy(job.id));
        copies.any(|copy| copy.target == *destination)
    }

    fn copy_state(&self, job: Uuid) -> Option<(OffsiteCopy, Option<CopyState>)> {
        let copy = self.targets.offsite_copy(job)?;
        let state = self
            .offsite
            .states
            .get(job)
            .filter(|state| state.target == copy.target);
        Some((copy, state))
    }

    pub(super) fn offsite_status(&self, job: Uuid) -> Option<OffsiteCopyStatus> {
        let (copy, state) = self.copy_state(job)?;
        Some(OffsiteCopyStatus {
            copy,
            copied_at: state.as_ref().and_then(|state| state.copied_at),
            pending_since: state.as_ref().and_then(|state| state.pending_since),
            is_late: state.as_ref().is_some_and(|state| state.is_late(now())),
            problem: state.and_then(|state| state.problem),
        })
    }

    /// Returns a health problem for each copy that keeps failing or is late.
    pub(super) fn offsite_problems(&self) -> Vec<Problem> {
        let problem = |job: BackupJob| {
            let state = self.copy_state(job.id)?.1?;
            let (job, target) = (job.spec.name, self.target_name(&state.target));
            if state.failures >= FAILURES_BEFORE_ALERT {
                return Some(Problem::OffsiteCopyFailing { job, target });
            }
            state
                .is_late(now())
                .then_some(Problem::OffsiteCopyLate { job, target })
        };
        self.local_jobs().into_iter().filter_map(problem).collect()
    }
}
