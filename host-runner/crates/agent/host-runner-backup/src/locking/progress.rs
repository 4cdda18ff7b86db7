//! When the passes over a locked target are due, and what they have found.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use api::{ApiError, LockedBackup, Timestamp};
use uuid::Uuid;

use crate::{BackupError, RETRY_DELAY};

const FIRST_RETRY_DELAY: Duration = Duration::from_secs(30);
/// A lock point lists every file, so the passes over a large repository are further apart.
const REST_PER_FILE: Duration = Duration::from_millis(20);
const REST_MIN: Duration = Duration::from_secs(5);
/// A single failure is usually a short outage.
const FAILURES_BEFORE_ALERT: u32 = 2;
const REPAIR_ALERT_DURATION: Duration = Duration::from_secs(3 * 24 * 3_600);

/// Why a locked target needs attention.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LockAlert {
    Failing,
    Tampered,
}

/// What this host has done at one locked target.
#[derive(Debug, Clone, Default)]
pub struct LockProgress {
    /// When the target and its lock were last changed.
    settings: (Timestamp, Timestamp),
    /// The owners of the folders that have changed since their last lock point.
    pub written: BTreeSet<Uuid>,
    /// The hosts that do not answer, if this one stands in for them.
    pub absent: BTreeSet<Uuid>,
    /// No pass starts before this.
    rest_until: Option<Instant>,
    /// A pass starts at this time even if nothing was written.
    pub upkeep_at: Option<Instant>,
    /// Number of files that the last pass has listed.
    pub listed_files: u32,
    pub cleaned_at: BTreeMap<Uuid, Instant>,
    /// By the owner of their folder.
    pub backups: BTreeMap<Uuid, Vec<LockedBackup>>,
    pub proven_at: Option<Timestamp>,
    /// Number of consecutive passes that have failed.
    failures: u32,
    /// Why the last pass has failed.
    failure: Option<ApiError>,
    /// Whether that was because files were missing or overwritten.
    is_tampered: bool,
    /// Whether the files beside this host's repository were at some time all its own.
    pub knows_own_files: bool,
    /// Whether this host's folder has had a sound lock point.
    pub has_locked_own_folder: bool,
    /// The last forgery that this host has repaired, and when.
    pub repair: Option<(Instant, ApiError)>,
}

impl LockProgress {
    /// Starts over after a change, which is also how a user dismisses a report of tampering.
    pub fn follow_settings(&mut self, settings: (Timestamp, Timestamp)) {
        if self.settings != settings {
            // A changed target may have another bucket.
            let stays_watchful = self.settings.0 == settings.0 && self.problem().is_none();
            *self = Self {
                settings,
                knows_own_files: self.knows_own_files && stays_watchful,
                has_locked_own_folder: self.has_locked_own_folder && stays_watchful,
                written: std::mem::take(&mut self.written),
                ..Self::default()
            };
        }
    }

    /// A host that fails may leave its last backup unlocked, and no longer reports those that are locked.
    pub fn follow_absences(&mut self, absent: BTreeSet<Uuid>) {
        self.written.extend(absent.difference(&self.absent));
        self.absent = absent;
    }

    pub fn is_upkeep_due(&self, now: Instant) -> bool {
        self.upkeep_at.is_none_or(|at| at <= now)
    }

    pub fn is_due(&self, now: Instant) -> bool {
        let has_rested = self.rest_until.is_none_or(|at| at <= now);
        has_rested && (self.is_upkeep_due(now) || !self.written.is_empty())
    }

    pub fn finish(&mut self, result: Result<(), BackupError>, now: Instant) {
        let rest = match &result {
            Ok(()) => REST_MIN + REST_PER_FILE * self.listed_files,
            Err(_) if self.failures == 0 => FIRST_RETRY_DELAY,
            Err(_) => RETRY_DELAY,
        };
        self.rest_until = Some(now + rest);
        self.listed_files = 0;

        match result {
            Ok(()) => {
                self.written.clear();
                self.failures = 0;
                self.failure = None;
                self.is_tampered = false;
            }
            Err(error) => {
                if matches!(error, BackupError::LockNotEnforced { .. }) {
                    self.proven_at = None;
                }
                self.upkeep_at = None;
                self.failures = self.failures.saturating_add(1);
                self.failure = Some(error.to_api());
                self.is_tampered = matches!(
                    error,
                    BackupError::LockedRepositoryDeleted { .. } | BackupError::LockedRepositoryAltered { .. }
                );
            }
        }
    }

    fn recent_repair(&self) -> Option<&ApiError> {
        let (at, cause) = self.repair.as_ref()?;
        (at.elapsed() < REPAIR_ALERT_DURATION).then_some(cause)
    }

    pub fn problem(&self) -> Option<ApiError> {
        self.failure.as_ref().or(self.recent_repair()).cloned()
    }

    pub fn alert(&self) -> Option<LockAlert> {
        let keeps_failing = self.failures >= FAILURES_BEFORE_ALERT;

        if self.recent_repair().is_some() || (keeps_failing && self.is_tampered) {
            return Some(LockAlert::Tampered);
        }
        keeps_failing.then_some(LockAlert::Failing)
    }

    /// Returns the newest locked backup of each instance.
    pub fn newest_backups(&self) -> Vec<LockedBackup> {
        newest_per_instance(self.backups.values().flatten().copied())
    }
}

pub fn newest_per_instance(backups: impl Iterator<Item = LockedBackup>) -> Vec<LockedBackup> {
    let mut backups: Vec<LockedBackup> = backups.collect();
    backups.sort_by_key(|backup| (backup.instance, std::cmp::Reverse(backup.taken_at)));
    backups.dedup_by_key(|backup| backup.instance);
    backups
}
