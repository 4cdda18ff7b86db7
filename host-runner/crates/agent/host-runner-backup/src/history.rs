//! The results of job runs and restore tests, as each host shares them, so that they outlive it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use api::{BackupDestination, BackupRetention, BackupRun, RestoreTest};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RecordedRun {
    #[serde(flatten)]
    pub run: BackupRun,
    /// Zero if an older agent recorded the run.
    #[serde(default)]
    pub sequence: u64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RecordedTest {
    #[serde(flatten)]
    pub test: RestoreTest,
    /// Zero if an older agent recorded the test.
    #[serde(default)]
    pub sequence: u64,
    /// Identity of the tested backup.
    #[serde(default)]
    pub backup: Option<String>,
    /// The target that the backup was read from.
    #[serde(default)]
    pub destination: Option<BackupDestination>,
}

/// What a host has done.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct HostHistory {
    /// The retention of the job of this host alone. A 0.4.0 agent learns and tells of it only here.
    pub own_retention: Option<BackupRetention>,
    pub own_interval_hours: u32,
    /// Finished results only.
    pub runs: Vec<RecordedRun>,
    pub tests: BTreeMap<Uuid, Vec<RecordedTest>>,
}

impl HostHistory {
    pub fn last_sequence(&self) -> u64 {
        let tests = self.tests.values().flatten().map(|recorded| recorded.sequence);
        let runs = self.runs.iter().map(|recorded| recorded.sequence);
        runs.chain(tests).max().unwrap_or(0)
    }
}

/// Adds the results that `instances` had on other hosts to this host's runs of a job. Returns the runs, newest first.
pub fn merge_runs(
    mut runs: Vec<RecordedRun>,
    mut others: Vec<&RecordedRun>,
    instances: &BTreeSet<Uuid>,
) -> Vec<BackupRun> {
    others.sort_by_key(|other| Reverse(other.sequence));
    for other in others {
        let mut other = other.clone();
        other
            .run
            .results
            .retain(|result| instances.contains(&result.instance));
        let key = (other.run.scheduled_at, other.run.is_manual);
        match runs
            .iter_mut()
            .find(|own| (own.run.scheduled_at, own.run.is_manual) == key)
        {
            Some(RecordedRun { run, .. }) => {
                for result in other.run.results {
                    if run.results.iter().all(|known| known.instance != result.instance) {
                        run.results.push(result);
                    }
                }
            }
            None => runs.push(other),
        }
    }
    runs.retain(|recorded| !recorded.run.results.is_empty());
    runs.sort_by_key(|recorded| Reverse((recorded.sequence, recorded.run.scheduled_at)));
    runs.into_iter().map(|recorded| recorded.run).collect()
}
