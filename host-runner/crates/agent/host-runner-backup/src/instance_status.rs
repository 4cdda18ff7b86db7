//! The backup status of the instances, wherever their last backups were made.

use std::collections::BTreeMap;

use api::{BackupDestination, BackupJob, InstanceBackup, Mib, Timestamp};
use uuid::Uuid;

use super::job_rules::{self, Schedules};
use super::restic::StoredBackup;
use super::settings::{BackupSettings, InstanceBackupState};
use super::{BackupManager, migration_conflict};
use crate::state::db::InstanceRecord;
use crate::sys::clock::now;

/// The time of each instance's last backup, by target.
type BackupTimes = BTreeMap<BackupDestination, BTreeMap<Uuid, Timestamp>>;

/// An instance's last successful backup at one target.
struct LastBackup {
    sequence: u64,
    taken_at: Timestamp,
    added: Mib,
    size: Mib,
}

impl BackupManager {
    pub(super) fn instance_statuses(
        &self,
        records: &[InstanceRecord],
        settings: &BackupSettings,
        schedules: &Schedules,
    ) -> (Vec<InstanceBackup>, BackupTimes) {
        let targets = job_rules::targets_of(&schedules.jobs);
        let deadlines: Vec<(&BackupJob, Timestamp)> = (schedules.jobs.iter())
            .filter_map(|job| Some((job, job_rules::overdue_before(job, now())?)))
            .collect();

        let mut times = BackupTimes::new();
        let mut statuses = Vec::new();
        for record in records {
            let mut last = BTreeMap::new();
            for target in &targets {
                let state = settings
                    .instance_at(target, record.id)
                    .cloned()
                    .unwrap_or_default();
                if let Some(backup) = self.last_backup(record, target, &state) {
                    times
                        .entry(target.clone())
                        .or_default()
                        .insert(record.id, backup.taken_at);
                    last.insert(target, backup);
                }
            }

            // Each job is judged by its own target, so that a working one does not hide one that fails.
            let is_late = deadlines.iter().any(|&(job, deadline)| {
                let taken_at = last.get(&job.spec.target).map(|last| last.taken_at);
                let credible = job_rules::unless_in_future(taken_at, now());
                job_rules::selects(job, record) && credible.unwrap_or(record.created_at) < deadline
            });
            let newest = last.into_values().max_by_key(|last| last.sequence);
            statuses.push(self.instance_status(record, settings, schedules, newest.as_ref(), is_late));
        }
        (statuses, times)
    }

    fn last_backup(
        &self,
        record: &InstanceRecord,
        target: &BackupDestination,
        state: &InstanceBackupState,
    ) -> Option<LastBackup> {
        let recorded = state.last_taken_at().map(|taken_at| LastBackup {
            sequence: state.sequence,
            taken_at,
            added: state.added,
            size: state.size,
        });
        // A backup is listed a moment before its task, its run and this state record it.
        let term = (self.replication.host_id(), record.intent.epoch);
        let is_recorded = |backup: &StoredBackup| {
            (backup.stamp)
                .is_none_or(|stamp| (stamp.host, stamp.epoch) != term || stamp.sequence <= state.sequence)
        };
        let listed = self.catalog.backups_at(record.id, std::slice::from_ref(target));
        let newest = listed.into_iter().find(is_recorded);
        let sequence = (newest.as_ref()).map(|newest| newest.stamp.map_or(0, |stamp| stamp.sequence));
        let is_unlisted = sequence < Some(state.sequence) && self.catalog.is_behind();
        if recorded.is_some() && (sequence == Some(state.sequence) || is_unlisted) {
            return recorded;
        }
        newest.map(|newest| LastBackup {
            sequence: newest.sequence(),
            taken_at: newest.taken_at,
            added: self.added_elsewhere(record.id).unwrap_or_default(),
            size: newest.stamp.map(|stamp| stamp.size).unwrap_or_default(),
        })
    }

    fn instance_status(
        &self,
        record: &InstanceRecord,
        settings: &BackupSettings,
        schedules: &Schedules,
        last: Option<&LastBackup>,
        is_late: bool,
    ) -> InstanceBackup {
        let is_excluded = !schedules.covers(record);
        let taken_at = last.map(|last| last.taken_at);

        let is_due = settings.states_of(record.id).any(|state| state.is_due);
        let postponed = migration_conflict(record).filter(|_| is_due || taken_at.is_none());
        let failure = settings
            .states_of(record.id)
            .filter(|state| state.is_of(record))
            .find_map(|state| state.last_error.clone());
        let unusable_target = schedules
            .active_jobs(record)
            .find_map(|job| self.target_problem(job));
        let problem = postponed
            .map(|error| error.to_api())
            .or(failure)
            .or(unusable_target);

        InstanceBackup {
            instance: record.id,
            name: record.spec.name.clone(),
            taken_at,
            added_mib: last.map(|last| last.added).unwrap_or_default(),
            size_mib: last.map(|last| last.size).unwrap_or_default(),
            is_late,
            is_left_out: is_excluded,
            problem: problem.filter(|_| !is_excluded),
            restore_test: Some(self.restore_test_status(record)),
        }
    }
}
