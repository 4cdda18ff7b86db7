//! The backup status of one instance, wherever its last backup was made.

use api::{BackupDestination, BackupJob, InstanceBackup, Mib, Timestamp};

use super::job_rules::{self, Schedules};
use super::restic::StoredBackup;
use super::settings::{BackupSettings, InstanceBackupState};
use super::{BackupManager, migration_conflict};
use crate::state::db::InstanceRecord;
use crate::sys::clock::now;

/// An instance's last successful backup.
struct LastBackup {
    taken_at: Timestamp,
    added: Mib,
    size: Mib,
}

impl BackupManager {
    /// Returns the host's target, or those that it is about to choose from.
    pub(super) fn current_targets(&self) -> Vec<BackupDestination> {
        self.target_config().map_or_else(
            || self.local_jobs().into_iter().map(|job| job.spec.target).collect(),
            |own| vec![own.destination],
        )
    }

    fn last_backup(&self, record: &InstanceRecord, state: &InstanceBackupState) -> Option<LastBackup> {
        let recorded = state.last_taken_at().map(|taken_at| LastBackup {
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
        let listed = self.catalog.backups_at(record.id, &self.current_targets());
        let newest = listed.into_iter().find(is_recorded);
        let sequence = (newest.as_ref()).map(|newest| newest.stamp.map_or(0, |stamp| stamp.sequence));
        let is_unlisted = sequence < Some(state.sequence) && self.catalog.is_behind();
        if recorded.is_some() && (sequence == Some(state.sequence) || is_unlisted) {
            return recorded;
        }
        newest.map(|newest| LastBackup {
            taken_at: newest.taken_at,
            added: self.added_elsewhere(record.id).unwrap_or_default(),
            size: newest.stamp.map(|stamp| stamp.size).unwrap_or_default(),
        })
    }

    pub(super) fn instance_status(
        &self,
        record: &InstanceRecord,
        settings: &BackupSettings,
        schedules: &Schedules,
        deadlines: &[(&BackupJob, Timestamp)],
    ) -> InstanceBackup {
        let state = settings.instances.get(&record.id).cloned().unwrap_or_default();
        let (is_excluded, last) = (!schedules.covers(record), self.last_backup(record, &state));
        let taken_at = last.as_ref().map(|last| last.taken_at);
        let credible = job_rules::unless_in_future(taken_at, now());
        let is_late = deadlines.iter().any(|&(job, deadline)| {
            job_rules::selects(job, record) && credible.unwrap_or(record.created_at) < deadline
        });
        let postponed = migration_conflict(record).filter(|_| state.is_due || taken_at.is_none());
        let failure = state.last_error.clone().filter(|_| state.is_of(record));
        let problem = postponed.map(|error| error.to_api()).or(failure);
        InstanceBackup {
            instance: record.id,
            name: record.spec.name.clone(),
            taken_at,
            added_mib: last.as_ref().map(|last| last.added).unwrap_or_default(),
            size_mib: last.map(|last| last.size).unwrap_or_default(),
            is_late,
            is_left_out: is_excluded,
            problem: problem.filter(|_| !is_excluded),
            restore_test: Some(self.restore_test_status(record)),
        }
    }
}
