//! The results of this host's restore tests, and which tests are due. The caller supplies the time.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Mutex;

use api::{RestoreTest, RestoreTestOutcome, RestoreTestStatus, Timestamp};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::backup::lock;
use crate::sys::state_file::{OnCorruption, StateFile};

const FILE: &str = "backups-tests.json";
const VERSION: u32 = 1;
/// Number of results that are kept for an instance, in addition to its latest passed one.
const RESULTS_MAX: usize = 10;
/// How long the results of an instance that was deleted or has migrated are kept.
const DEPARTED_RETENTION_MS: i64 = 90 * 24 * 3_600_000;

/// An instance of this host, as its schedules see it.
#[derive(Debug)]
pub struct ScheduledInstance {
    pub name: String,
    /// The latest start time of its tests. `None` if it has had none, or has no backup.
    pub latest_start: Option<Timestamp>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct InstanceHistory {
    name: String,
    /// Newest first.
    results: Vec<RestoreTest>,
    /// See [`ScheduledInstance::latest_start`].
    latest_start: Option<Timestamp>,
    /// When the last test ended, with a result or by cancellation.
    closed_at: Option<Timestamp>,
    /// When a test first became due after the last result.
    due_since: Option<Timestamp>,
}

impl InstanceHistory {
    fn is_due(&self, now: Timestamp) -> bool {
        // A time in the future means that the clock was set back.
        let closed_at = self.closed_at.filter(|at| *at <= now);
        self.latest_start > closed_at
    }

    /// Results from before `target_since` are about another repository, and prove nothing about the current one.
    fn status(&self, target_since: Timestamp) -> RestoreTestStatus {
        let current = || {
            self.results
                .iter()
                .filter(|result| result.started_at >= target_since)
        };
        let without_console = |result: &RestoreTest| RestoreTest {
            console_tail: None,
            ..result.clone()
        };
        RestoreTestStatus {
            last: current().next().map(without_console),
            last_passed: current().find(|result| has_passed(result)).cloned(),
            is_scheduled: self.latest_start.is_some(),
            is_overdue: self.due_since.is_some() && self.latest_start > self.due_since,
            ..RestoreTestStatus::default()
        }
    }
}

fn has_passed(result: &RestoreTest) -> bool {
    result.outcome == RestoreTestOutcome::Passed
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct TestHistory {
    version: u32,
    instances: BTreeMap<Uuid, InstanceHistory>,
}

impl TestHistory {
    /// Returns an instance's results, newest first.
    pub fn results(&self, id: Uuid) -> &[RestoreTest] {
        self.instances
            .get(&id)
            .map_or(&[], |history| history.results.as_slice())
    }

    pub fn has_ever_passed(&self, id: Uuid) -> bool {
        self.results(id).iter().any(has_passed)
    }

    pub fn status(&self, id: Uuid, target_since: Timestamp) -> RestoreTestStatus {
        let history = self.instances.get(&id);
        history
            .map(|history| history.status(target_since))
            .unwrap_or_default()
    }

    /// Returns the ID, name and status of every instance.
    pub fn summaries(&self, target_since: Timestamp) -> Vec<(Uuid, String, RestoreTestStatus)> {
        let instances = self.instances.iter();
        instances
            .map(|(id, history)| (*id, history.name.clone(), history.status(target_since)))
            .collect()
    }

    /// Records the schedules of the host's `instances`, and returns those whose test is due, longest waiting first.
    /// Any number of missed start times leads to one test.
    pub fn plan(&mut self, instances: &BTreeMap<Uuid, ScheduledInstance>, now: Timestamp) -> Vec<Uuid> {
        for (id, _) in instances
            .iter()
            .filter(|(_, instance)| instance.latest_start.is_some())
        {
            self.instances.entry(*id).or_default();
        }
        self.instances.retain(|id, history| {
            let instance = instances.get(id);
            history.latest_start = instance.and_then(|instance| instance.latest_start);
            if history.latest_start.is_none() {
                history.due_since = None;
            } else if history.is_due(now) {
                history.due_since = Some(history.due_since.map_or(now, |since| since.min(now)));
            }
            if let Some(instance) = instance {
                history.name.clone_from(&instance.name);
            }
            let is_recent =
                |last: &RestoreTest| now.unix_ms() - last.started_at.unix_ms() < DEPARTED_RETENTION_MS;
            instance.is_some() || history.results.first().is_some_and(is_recent)
        });
        let mut due: Vec<_> = self
            .instances
            .iter()
            .filter(|(_, history)| history.is_due(now))
            .collect();
        due.sort_by_key(|(_, history)| history.due_since);
        due.into_iter().map(|(id, _)| *id).collect()
    }

    /// Records the end of a test. A cancelled test has no result: it counts as missed, and is not repeated before the
    /// next start time.
    pub fn record(&mut self, id: Uuid, name: &str, result: Option<RestoreTest>, now: Timestamp) {
        let history = self.instances.entry(id).or_default();
        name.clone_into(&mut history.name);
        history.closed_at = Some(now);
        let Some(result) = result else { return };
        history.due_since = None;
        history.results.insert(0, result);
        let last_passed = history.results.iter().position(has_passed);
        let results = std::mem::take(&mut history.results).into_iter().enumerate();
        history.results = results
            .filter(|(index, _)| *index < RESULTS_MAX || Some(*index) == last_passed)
            .map(|(_, result)| result)
            .collect();
    }
}

/// The persistent [`TestHistory`].
#[derive(Debug)]
pub struct HistoryStore {
    file: StateFile<TestHistory>,
    history: Mutex<TestHistory>,
}

impl HistoryStore {
    pub fn open(state_dir: &Path) -> Self {
        let file = StateFile::<TestHistory>::new(state_dir.join(FILE), VERSION, OnCorruption::Discard);
        Self {
            history: Mutex::new(file.load_or_log().unwrap_or_default()),
            file,
        }
    }

    pub fn read<T>(&self, inspect: impl FnOnce(&TestHistory) -> T) -> T {
        inspect(&lock(&self.history))
    }

    /// Applies a change. If it cannot be persisted, it stays in memory and is saved with the next one.
    pub fn update<T>(&self, change: impl FnOnce(&mut TestHistory) -> T) -> T {
        let mut history = lock(&self.history);
        let before = history.clone();
        let result = change(&mut history);
        if *history != before {
            history.version = VERSION;
            if let Err(error) = self.file.save(&history) {
                tracing::warn!(%error, "cannot save the results of restore tests");
            }
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: Uuid = Uuid::nil();

    fn hour(hours: i64) -> Timestamp {
        Timestamp::from_unix_ms(hours * 3_600_000).unwrap()
    }

    /// Plans for one instance that is tested every 24 hours, and returns whether it is due.
    fn is_due_at(history: &mut TestHistory, hours: i64) -> bool {
        let instance = ScheduledInstance {
            name: "web-1".to_owned(),
            latest_start: Some(hour(hours / 24 * 24)),
        };
        history.plan(&BTreeMap::from([(ID, instance)]), hour(hours)) == [ID]
    }

    fn finish(history: &mut TestHistory, outcome: RestoreTestOutcome, hours: i64) {
        let result = RestoreTest {
            started_at: hour(hours),
            outcome,
            backup_taken_at: None,
            restore_ms: None,
            boot_ms: None,
            problem: None,
            console_tail: outcome.is_failure().then(|| "Kernel panic".to_owned()),
        };
        history.record(ID, "web-1", Some(result), hour(hours));
    }

    fn is_overdue(history: &TestHistory) -> bool {
        history.status(ID, hour(0)).is_overdue
    }

    #[test]
    fn missed_start_times_lead_to_one_test_that_is_not_overdue() {
        let mut history = TestHistory::default();
        assert!(is_due_at(&mut history, 24));
        finish(&mut history, RestoreTestOutcome::Passed, 25);
        assert!(!is_due_at(&mut history, 47));
        assert!(is_due_at(&mut history, 200) && !is_overdue(&history));
        finish(&mut history, RestoreTestOutcome::BootFailed, 201);
        assert!(!is_due_at(&mut history, 202));
    }

    #[test]
    fn test_is_overdue_from_the_second_start_time_until_it_has_a_result() {
        let mut history = TestHistory::default();
        assert!(is_due_at(&mut history, 24) && is_due_at(&mut history, 47));
        assert!(!is_overdue(&history));
        assert!(is_due_at(&mut history, 48) && is_overdue(&history));
        finish(&mut history, RestoreTestOutcome::Inconclusive, 49);
        assert!(!is_overdue(&history));
    }

    #[test]
    fn cancelled_test_waits_for_the_next_start_time_and_counts_as_missed() {
        let mut history = TestHistory::default();
        assert!(is_due_at(&mut history, 24));
        history.record(ID, "web-1", None, hour(25));
        assert!(!is_due_at(&mut history, 26) && !is_overdue(&history));
        assert!(is_due_at(&mut history, 48) && is_overdue(&history));
    }

    #[test]
    fn result_from_a_clock_far_ahead_does_not_suspend_the_schedule() {
        let mut history = TestHistory::default();
        finish(&mut history, RestoreTestOutcome::Passed, 10_000);
        assert!(is_due_at(&mut history, 48));
    }

    #[test]
    fn history_is_bounded_and_keeps_the_latest_pass() {
        let mut history = TestHistory::default();
        finish(&mut history, RestoreTestOutcome::Passed, 1);
        finish(&mut history, RestoreTestOutcome::Passed, 2);
        (3..30).for_each(|hours| finish(&mut history, RestoreTestOutcome::BootFailed, hours));
        assert_eq!(history.results(ID).len(), RESULTS_MAX + 1);
        let status = history.status(ID, hour(0));
        assert_eq!(status.last_passed.unwrap().started_at, hour(2));
        let last = status.last.unwrap();
        assert_eq!((last.started_at, last.console_tail), (hour(29), None));
    }

    #[test]
    fn tests_of_a_former_target_prove_nothing() {
        let mut history = TestHistory::default();
        finish(&mut history, RestoreTestOutcome::Passed, 1);
        assert_eq!(history.status(ID, hour(2)), RestoreTestStatus::default());
    }

    #[test]
    fn results_of_a_departed_instance_expire() {
        let mut history = TestHistory::default();
        finish(&mut history, RestoreTestOutcome::Passed, 0);
        history.plan(&BTreeMap::new(), hour(89 * 24));
        assert!(history.has_ever_passed(ID));
        history.plan(&BTreeMap::new(), hour(90 * 24));
        assert!(!history.has_ever_passed(ID));
    }
}
