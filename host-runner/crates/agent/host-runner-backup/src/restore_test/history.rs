//! The results of this host's restore tests, and which tests are due. The caller supplies the time.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Mutex;

use api::{RestoreTest, RestoreTestOutcome, RestoreTestStatus, Timestamp};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::history::RecordedTest;
use crate::lock;
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

const FILE: &str = "backups-tests.json";
const VERSION: u32 = 1;
/// Number of results that are kept for an instance, in addition to its latest passed one.
const RESULTS_MAX: usize = 10;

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
    results: Vec<RecordedTest>,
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
}

fn has_passed(recorded: &RecordedTest) -> bool {
    recorded.test.outcome == RestoreTestOutcome::Passed
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct TestHistory {
    version: u32,
    instances: BTreeMap<Uuid, InstanceHistory>,
}

impl TestHistory {
    /// Returns an instance's results, newest first.
    pub fn results(&self, id: Uuid) -> &[RecordedTest] {
        self.instances
            .get(&id)
            .map_or(&[], |history| history.results.as_slice())
    }

    /// Returns an instance's status, given its `results` on all hosts, newest first.
    pub fn status(&self, id: Uuid, results: &[RecordedTest]) -> RestoreTestStatus {
        let history = self.instances.get(&id);
        let without_console = |recorded: &RecordedTest| RestoreTest {
            console_tail: None,
            ..recorded.test.clone()
        };
        RestoreTestStatus {
            last: results.first().map(without_console),
            last_passed: results
                .iter()
                .find(|recorded| has_passed(recorded))
                .map(without_console),
            is_scheduled: history.is_some_and(|history| history.latest_start.is_some()),
            is_overdue: history.is_some_and(|history| {
                history.due_since.is_some() && history.latest_start > history.due_since
            }),
            ..RestoreTestStatus::default()
        }
    }

    /// Returns the ID and name of every instance.
    pub fn instances(&self) -> Vec<(Uuid, String)> {
        let instances = self.instances.iter();
        instances
            .map(|(id, history)| (*id, history.name.clone()))
            .collect()
    }

    /// Records the schedules of the host's `instances`, and returns those whose test is due, longest waiting first.
    /// Any number of missed start times leads to one test. The results of an instance that has left are kept while it
    /// is `backed_up`.
    pub fn plan(
        &mut self,
        instances: &BTreeMap<Uuid, ScheduledInstance>,
        backed_up: &BTreeSet<Uuid>,
        now: Timestamp,
    ) -> Vec<Uuid> {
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
            instance.is_some() || backed_up.contains(id)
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
    pub fn record(&mut self, id: Uuid, name: &str, result: Option<RecordedTest>, now: Timestamp) {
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
        let file = StateFile::<TestHistory>::declare(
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
        history.plan(&BTreeMap::from([(ID, instance)]), &BTreeSet::new(), hour(hours)) == [ID]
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
        let recorded = RecordedTest {
            test: result,
            sequence: 0,
            backup: None,
            destination: None,
        };
        history.record(ID, "web-1", Some(recorded), hour(hours));
    }

    fn is_overdue(history: &TestHistory) -> bool {
        history.status(ID, &[]).is_overdue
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
        let status = history.status(ID, history.results(ID));
        assert_eq!(status.last_passed.unwrap().started_at, hour(2));
        let last = status.last.unwrap();
        assert_eq!((last.started_at, last.console_tail), (hour(29), None));
    }

    #[test]
    fn results_of_a_departed_instance_last_as_long_as_its_backups() {
        let mut history = TestHistory::default();
        finish(&mut history, RestoreTestOutcome::Passed, 0);
        history.plan(&BTreeMap::new(), &BTreeSet::from([ID]), hour(100_000));
        assert_eq!(history.results(ID).len(), 1);
        history.plan(&BTreeMap::new(), &BTreeSet::new(), hour(1));
        assert!(history.results(ID).is_empty());
    }

    #[test]
    fn file_without_sequence_numbers_opens() {
        let released = r#"{"version": 1, "instances": {"00000000-0000-0000-0000-000000000000": {"name": "web",
            "results": [{"started_at": "1970-01-01T00:00:00Z", "outcome": "passed", "boot_ms": 900}],
            "latest_start": null, "closed_at": null, "due_since": null}}}"#;
        let history: TestHistory = serde_json::from_str(released).unwrap();
        assert_eq!(history.results(ID)[0].test.boot_ms, Some(900));
    }
}
