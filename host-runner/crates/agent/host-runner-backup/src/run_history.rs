//! This host's part of the runs of backup jobs. It is also the work queue: an instance is due while it has not
//! succeeded in an open run.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use api::{ApiError, BackupRun, BackupRunResult, Mib, Timestamp};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::history::RecordedRun;
use super::sequence;
use crate::state::db::InstanceRecord;
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

const FILE: &str = "backups-runs.json";
const VERSION: u32 = 1;
/// Number of scheduled runs, and of manual runs, that are retained for each job. The limits are separate, so
/// that manual runs cannot evict the open scheduled run.
const RUNS_MAX: usize = 30;

/// Identifies a run on all hosts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RunKey {
    pub job: Uuid,
    pub scheduled_at: Timestamp,
    pub is_manual: bool,
}

impl RunKey {
    fn from_run(run: &BackupRun) -> Self {
        Self {
            job: run.job,
            scheduled_at: run.scheduled_at,
            is_manual: run.is_manual,
        }
    }
}

/// The contents of `backups-runs.json`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RunHistory {
    version: u32,
    /// In the order in which this host opened them.
    runs: Vec<RecordedRun>,
    /// The highest sequence number that this host has seen.
    #[serde(default)]
    last_sequence: u64,
}

impl Default for RunHistory {
    fn default() -> Self {
        Self {
            version: VERSION,
            runs: Vec::new(),
            last_sequence: 0,
        }
    }
}

impl RunHistory {
    fn runs(&self) -> impl DoubleEndedIterator<Item = &BackupRun> {
        self.runs.iter().map(|recorded| &recorded.run)
    }

    fn runs_mut(&mut self) -> impl Iterator<Item = &mut BackupRun> {
        self.runs.iter_mut().map(|recorded| &mut recorded.run)
    }

    pub fn get(&self, key: RunKey) -> Option<&BackupRun> {
        self.runs().find(|run| RunKey::from_run(run) == key)
    }

    fn get_mut(&mut self, key: RunKey) -> Option<&mut BackupRun> {
        self.runs_mut().find(|run| RunKey::from_run(run) == key)
    }

    pub fn of_job(&self, job: Uuid) -> Vec<RecordedRun> {
        let runs = self.runs.iter().filter(|recorded| recorded.run.job == job);
        runs.cloned().collect()
    }

    /// Returns the runs without their queued instances.
    pub fn finished(&self) -> Vec<RecordedRun> {
        let mut runs = self.runs.clone();
        for recorded in &mut runs {
            recorded.run.results.retain(|result| result.finished_at.is_some());
        }
        runs
    }

    /// Makes the runs that are opened from now on count as later than one of another host.
    pub fn continue_after(&mut self, sequence: u64) {
        self.last_sequence = self.last_sequence.max(sequence);
    }

    /// Returns the results of a run that are still queued or have failed.
    pub fn unfinished(&self, key: RunKey) -> impl Iterator<Item = &BackupRunResult> {
        let results = self.get(key).into_iter().flat_map(|run| &run.results);
        results.filter(|result| !result.has_succeeded())
    }

    /// Opens a run if necessary, and queues the instances that it does not have yet.
    pub fn enqueue<'a>(&mut self, key: RunKey, instances: impl IntoIterator<Item = &'a InstanceRecord>) {
        let is_same_kind = |run: &BackupRun| run.job == key.job && run.is_manual == key.is_manual;
        let last = self.runs().rfind(|run| is_same_kind(run)).map(RunKey::from_run);
        if !key.is_manual && last != Some(key) {
            // A start time that comes round again after the clock was wrong is a new run.
            self.runs
                .retain(|recorded| RunKey::from_run(&recorded.run) != key);
        }
        let has_started = self.get(key).is_some();
        if !has_started {
            if self.runs().filter(|run| is_same_kind(run)).count() >= RUNS_MAX
                && let Some(oldest) = self.runs.iter().position(|recorded| is_same_kind(&recorded.run))
            {
                self.runs.remove(oldest);
            }
            self.last_sequence = sequence::next(self.last_sequence, key.scheduled_at);
            self.runs.push(RecordedRun {
                run: BackupRun {
                    job: key.job,
                    scheduled_at: key.scheduled_at,
                    is_manual: key.is_manual,
                    results: Vec::new(),
                },
                sequence: self.last_sequence,
            });
        }
        let Some(run) = self.get_mut(key) else { return };
        for record in instances {
            if run.results.iter().all(|result| result.instance != record.id) {
                run.results.push(BackupRunResult {
                    instance: record.id,
                    name: record.spec.name.clone(),
                    finished_at: None,
                    added_mib: Mib::ZERO,
                    problem: None,
                    earlier_problem: None,
                    // A host opens a scheduled run when it first has an instance for it, which may be hours late.
                    is_added_later: has_started || (!key.is_manual && record.created_at > key.scheduled_at),
                });
            }
        }
    }

    /// Queues those of `instances` again that have succeeded in a run.
    pub fn requeue(&mut self, key: RunKey, instances: &BTreeSet<Uuid>) {
        let results = self.get_mut(key).into_iter().flat_map(|run| &mut run.results);
        for result in results.filter(|result| result.has_succeeded() && instances.contains(&result.instance))
        {
            (result.finished_at, result.added_mib) = (None, Mib::ZERO);
        }
    }

    /// Records an attempt: the amount of new data, or the error.
    pub fn finish(&mut self, key: RunKey, instance: Uuid, outcome: Result<Mib, ApiError>, now: Timestamp) {
        let mut results = self.get_mut(key).into_iter().flat_map(|run| &mut run.results);
        if let Some(result) = results.find(|result| result.instance == instance) {
            result.finished_at = Some(now);
            match outcome {
                Ok(added) => {
                    result.added_mib = added;
                    if let Some(problem) = result.problem.take() {
                        result.earlier_problem = Some(problem);
                    }
                }
                Err(error) => {
                    result.added_mib = Mib::ZERO;
                    result.problem = Some(error);
                    result.earlier_problem = None;
                }
            }
        }
    }

    /// Fails the queued instances of the runs that have ended, so that such a run does not look complete.
    pub fn fail_queued(&mut self, has_ended: impl Fn(RunKey) -> bool, error: &ApiError, now: Timestamp) {
        let ended = self.runs_mut().filter(|run| has_ended(RunKey::from_run(run)));
        for result in ended.flat_map(|run| &mut run.results) {
            if result.finished_at.is_none() {
                (result.finished_at, result.problem) = (Some(now), Some(error.clone()));
            }
        }
    }

    /// Drops the runs of unknown jobs, and the queued instances that no longer belong to their run.
    pub fn prune(&mut self, is_known_job: impl Fn(Uuid) -> bool, is_wanted: impl Fn(RunKey, Uuid) -> bool) {
        self.runs.retain(|recorded| is_known_job(recorded.run.job));
        for run in self.runs_mut() {
            let key = RunKey::from_run(run);
            run.results
                .retain(|result| result.finished_at.is_some() || is_wanted(key, result.instance));
        }
    }
}

/// The persistent [`RunHistory`].
#[derive(Debug)]
pub struct RunStore {
    file: StateFile<RunHistory>,
    history: Mutex<RunHistory>,
}

impl RunStore {
    pub fn open(state_dir: &Path) -> Self {
        // Without the history, the open runs are repeated once.
        let file = StateFile::declare(
            state_dir.join(FILE),
            VERSION,
            OnCorruption::Discard,
            BackupClass::History,
        );
        Self {
            history: Mutex::new(file.load_or_log().unwrap_or_default()),
            file,
        }
    }

    pub fn read<T>(&self, read: impl FnOnce(&RunHistory) -> T) -> T {
        read(&self.history.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Changes the history. If it cannot be persisted, the change stays in memory and is saved with the next one.
    pub fn update<T>(&self, change: impl FnOnce(&mut RunHistory) -> T) -> T {
        let mut history = self.history.lock().unwrap_or_else(PoisonError::into_inner);
        let before = history.clone();
        let output = change(&mut history);
        if *history != before
            && let Err(error) = self.file.save(&history)
        {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "cannot save the history of backup runs"
            );
        }
        output
    }
}

#[cfg(test)]
mod tests {
    use api::ErrorCode;

    use super::*;
    use crate::history::merge_runs;
    use crate::state::testing::record;

    fn at(ms: i64) -> Timestamp {
        Timestamp::from_unix_ms(ms).unwrap()
    }

    fn key(ms: i64, is_manual: bool) -> RunKey {
        RunKey {
            job: Uuid::nil(),
            scheduled_at: at(ms),
            is_manual,
        }
    }

    #[test]
    fn history_is_bounded_and_manual_runs_do_not_evict_scheduled_ones() {
        let (mut history, web) = (RunHistory::default(), record(512, 0));
        history.enqueue(key(0, false), [&web]);
        for ms in 1..=100 {
            history.enqueue(key(ms, true), [&web]);
        }
        assert_eq!(history.of_job(Uuid::nil()).len(), RUNS_MAX + 1);
        assert!(history.get(key(0, false)).is_some() && history.get(key(100, true)).is_some());
    }

    #[test]
    fn run_remembers_what_joined_it_later_and_what_needed_a_retry() {
        let created = |ms| InstanceRecord {
            created_at: at(ms),
            ..record(512, 0)
        };
        let (present, newer, selected_later) = (created(5), created(15), created(5));
        let error = ApiError::new(ErrorCode::BackupFailed, "the share is gone");
        let run = key(10, false);

        let mut history = RunHistory::default();
        history.enqueue(run, [&present, &newer]);
        history.finish(run, present.id, Err(error.clone()), at(20));
        history.enqueue(run, [&present, &newer, &selected_later]);
        for instance in [&present, &newer, &selected_later] {
            history.finish(run, instance.id, Ok(Mib(1)), at(30));
        }

        let results = history.get(run).unwrap().results.iter();
        let facts: Vec<_> = results
            .map(|result| (result.is_added_later, result.earlier_problem.as_ref()))
            .collect();
        assert_eq!(facts, [(false, Some(&error)), (true, None), (true, None)]);
        assert_eq!(history.unfinished(run).count(), 0);
    }

    #[test]
    fn queued_instances_of_an_ended_run_count_as_failed() {
        let (mut history, instances) = (RunHistory::default(), [record(512, 0), record(512, 0)]);
        let (ended, open) = (key(0, false), key(1, true));
        history.enqueue(ended, &instances);
        history.enqueue(open, &instances);
        history.finish(ended, instances[0].id, Ok(Mib(1)), at(2));
        let error = ApiError::new(ErrorCode::BackupFailed, "paused");
        history.fail_queued(|run| run == ended, &error, at(3));
        let problems: Vec<_> = history
            .unfinished(ended)
            .map(|result| result.problem.as_ref())
            .collect();
        assert_eq!(problems, [Some(&error)]);
        assert!(
            history
                .unfinished(open)
                .all(|result| result.finished_at.is_none())
        );
    }

    #[test]
    fn start_time_that_a_wrong_clock_has_used_runs_again_and_counts_as_newest() {
        let (mut history, web) = (RunHistory::default(), record(512, 0));
        for ms in [10, 30, 20, 30, 10] {
            history.enqueue(key(ms, false), [&web]);
            assert_eq!(history.unfinished(key(ms, false)).count(), 1, "{ms}");
            history.finish(key(ms, false), web.id, Ok(Mib(1)), at(ms));
            history.enqueue(key(ms, false), [&web]);
            let newest = merge_runs(history.of_job(Uuid::nil()), Vec::new(), &BTreeSet::new()).remove(0);
            assert!(newest.scheduled_at == at(ms) && newest.results[0].has_succeeded());
        }
    }

    #[test]
    fn results_follow_an_instance_from_a_host_whose_clock_was_ahead() {
        let (mut failed, mut own) = (RunHistory::default(), RunHistory::default());
        let instances = [record(512, 0), record(512, 0)];
        failed.enqueue(key(900, false), &instances);
        for instance in &instances {
            failed.finish(key(900, false), instance.id, Ok(Mib(1)), at(901));
        }
        let shared = failed.finished();
        own.continue_after(shared[0].sequence);
        own.enqueue(key(5, false), &instances[..1]);
        let runs = merge_runs(
            own.of_job(Uuid::nil()),
            shared.iter().collect(),
            &BTreeSet::from([instances[0].id]),
        );
        let runs: Vec<_> = runs
            .iter()
            .map(|run| (run.scheduled_at, run.results.len()))
            .collect();
        assert_eq!(runs, [(at(5), 1), (at(900), 1)]);
    }

    #[test]
    fn file_without_sequence_numbers_opens() {
        let released = r#"{"version": 1, "runs": [{"job": "00000000-0000-0000-0000-000000000000",
            "scheduled_at": "1970-01-01T00:00:00Z", "is_manual": false, "results": [
            {"instance": "00000000-0000-0000-0000-000000000001", "name": "web", "added_mib": 3}]}]}"#;
        let history: RunHistory = serde_json::from_str(released).unwrap();
        assert_eq!(history.unfinished(key(0, false)).count(), 1);
    }
}
