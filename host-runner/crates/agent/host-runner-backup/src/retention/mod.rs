//! Decides how long each backup is kept. Performs no I/O, and never reads the clock.
//!
//! A backup goes only on a recorded decision, or in favour of one that includes it. Three steps lead to its verdict:
//!
//! 1. [`apply_rules`] applies the user's rules. Only this step can let a backup expire.
//! 2. [`hold_diverged`] postpones the expiry of a backup whose writes the next one may lack.
//! 3. [`exemption`] keeps a backup whatever the rules say.

mod calendar;
mod clock;
#[cfg(test)]
pub(super) mod tests;

use std::collections::{BTreeMap, BTreeSet};

use api::{BackupExpiry, BackupRetention, DIVERGED_BACKUP_DAYS, RetentionReason, Timestamp};
use uuid::Uuid;

pub use self::calendar::JobPolicy;
pub use self::clock::ClockReadings;
use super::restic::{RetentionOwner, StoredBackup};
use crate::compute::recycle_bin;

const DAY_MS: i64 = 24 * 3_600_000;

/// Why an instance is no longer on a host of the pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    Lost,
    /// The register forgets the time of a deletion after many later ones.
    Deleted {
        at: Option<Timestamp>,
    },
}

/// Everything that retention depends on, apart from the backups.
#[derive(Debug, Clone, Default)]
pub struct Policy {
    /// Serves only to recognize dates in the future.
    pub now: Timestamp,
    /// `None` until a user has set or confirmed the rule.
    pub expiry: Option<BackupExpiry>,
    /// The jobs that follow their instances to every host, by ID.
    pub jobs: BTreeMap<Uuid, JobPolicy>,
    pub deleted_jobs: BTreeMap<Uuid, Timestamp>,
    /// The jobs of single hosts, by host.
    pub hosts: BTreeMap<Uuid, JobPolicy>,
    /// The instances that are recorded as lost or deleted. Every other one counts as existing.
    pub fates: BTreeMap<Uuid, Fate>,
    /// [Identities](StoredBackup::identity) of the pinned backups.
    pub pinned: BTreeSet<String>,
    /// Identities of the last backup of each instance that passed a restore test.
    pub tested: BTreeSet<String>,
    /// Identities of the backups in the repositories that were adopted since a user last confirmed the rule.
    pub adopted: BTreeSet<String>,
}

/// How long a backup is kept, and why.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Keep(RetentionReason),
    KeepUntil(RetentionReason, Timestamp),
    /// Later backups of its job have taken its place.
    Replaced,
}

impl Verdict {
    fn keep_for(reason: RetentionReason, since: Timestamp, days: u32) -> Self {
        let end = Timestamp::from_unix_ms(since.unix_ms() + i64::from(days) * DAY_MS);
        end.map_or(Self::Keep(reason), |end| Self::KeepUntil(reason, end))
    }

    /// Returns the verdict that keeps a backup longer; on a tie, this one.
    fn or_longer(self, other: Self) -> Self {
        match (self, other) {
            (Self::Keep(_), _) | (_, Self::Replaced) => self,
            (Self::KeepUntil(_, end), Self::KeepUntil(_, other_end)) if end >= other_end => self,
            _ => other,
        }
    }

    pub fn reason(self) -> RetentionReason {
        match self {
            Self::Keep(reason) | Self::KeepUntil(reason, _) => reason,
            Self::Replaced => RetentionReason::Replaced,
        }
    }

    pub fn expires_at(self) -> Option<Timestamp> {
        match self {
            Self::KeepUntil(_, end) => Some(end),
            Self::Keep(_) | Self::Replaced => None,
        }
    }

    /// Without a [confirmed time](ClockReadings::confirmed_time), nothing expires by age.
    pub fn has_expired(self, confirmed_time: Option<Timestamp>) -> bool {
        match self {
            Self::Keep(_) => false,
            Self::KeepUntil(_, end) => confirmed_time.is_some_and(|time| end <= time),
            Self::Replaced => true,
        }
    }
}

/// A backup on its way through the steps.
struct Candidate<'a> {
    backup: &'a StoredBackup,
    /// The time from which its age counts.
    date: Timestamp,
    verdict: Verdict,
}

/// Returns the verdict on each backup, by its ID. `backups` are the intact ones of any instances, newest first.
pub fn assess<'a>(backups: &[&'a StoredBackup], policy: &Policy) -> BTreeMap<&'a str, Verdict> {
    // Only a backup of the same instance can take the place of another.
    let mut by_instance = BTreeMap::<Uuid, Vec<&StoredBackup>>::new();
    for backup in backups {
        by_instance.entry(backup.instance).or_default().push(backup);
    }

    let mut verdicts = BTreeMap::new();
    for (instance, backups) in by_instance {
        let mut candidates = date_backups(&backups, policy.now);
        apply_rules(&mut candidates, policy.fates.get(&instance).copied(), policy);
        hold_diverged(&mut candidates);

        for (index, candidate) in candidates.iter().enumerate() {
            let verdict = exemption(candidate, index == 0, policy).map_or(candidate.verdict, Verdict::Keep);
            verdicts.insert(candidate.backup.id.as_str(), verdict);
        }
    }
    verdicts
}

/// Dates the backups of one instance, newest first. Each is kept until a rule says otherwise.
fn date_backups<'a>(backups: &[&'a StoredBackup], now: Timestamp) -> Vec<Candidate<'a>> {
    let mut candidates = Vec::new();
    let mut latest = Timestamp::default();

    for &backup in backups.iter().rev() {
        // A backup is not older than those before it, even if its clock was years behind.
        let date = latest.max(backup.taken_at);
        candidates.push(Candidate {
            backup,
            date,
            verdict: Verdict::Keep(RetentionReason::Retained),
        });

        // A clock that was years ahead does not keep all later backups for that long.
        if backup.taken_at <= now {
            latest = date;
        }
    }

    candidates.reverse();
    candidates
}

/// Step 1, for the backups of one instance, newest first.
fn apply_rules(candidates: &mut [Candidate], fate: Option<Fate>, policy: &Policy) {
    let verdict = match fate {
        None => return apply_rules_of_owners(candidates, policy),
        // The user has yet to choose which backup to restore.
        Some(Fate::Lost) => Verdict::Keep(RetentionReason::LostInstance),
        Some(Fate::Deleted { at }) => {
            let last_backup_at = candidates.first().map(|newest| newest.date);
            let by_rule = after_deletion(RetentionReason::DeletedInstance, at, last_backup_at, policy);

            // However short the rule, an instance that comes back from the recycle bin still has its backups.
            let in_recycle_bin = Verdict::keep_for(
                RetentionReason::DeletedInstance,
                at.unwrap_or_default(),
                recycle_bin::RETENTION_DAYS,
            );
            by_rule.or_longer(in_recycle_bin)
        }
    };

    for candidate in candidates {
        candidate.verdict = verdict;
    }
}

/// Each job thins only its own backups, so none can displace those of another, or a manual one.
fn apply_rules_of_owners(candidates: &mut [Candidate], policy: &Policy) {
    let mut by_owner = BTreeMap::<RetentionOwner, Vec<&mut Candidate>>::new();
    for candidate in candidates {
        by_owner
            .entry(candidate.backup.owner)
            .or_default()
            .push(candidate);
    }

    for (owner, series) in by_owner {
        match owner {
            RetentionOwner::Manual => expire_manual(series, policy),
            RetentionOwner::Job(id) => match policy.jobs.get(&id) {
                Some(job) => thin(series, job),
                // A job that this host has not heard of yet looks the same. Its backups stay, as long as it makes new ones.
                None => expire_without_job(series, policy.deleted_jobs.get(&id).copied(), policy),
            },
            RetentionOwner::HostJob => match longest_host_policy(&series, policy) {
                Some(job) => thin(series, &job),
                None => expire_without_job(series, latest_job_deletion(policy), policy),
            },
        }
    }
}

fn expire_manual(series: Vec<&mut Candidate>, policy: &Policy) {
    let days = policy.expiry.unwrap_or_default().manual_days;
    for candidate in series {
        candidate.verdict = Verdict::keep_for(RetentionReason::Manual, candidate.date, days);
    }
}

fn expire_without_job(series: Vec<&mut Candidate>, deleted_at: Option<Timestamp>, policy: &Policy) {
    let last_backup_at = series.first().map(|newest| newest.date);
    let verdict = after_deletion(RetentionReason::DeletedJob, deleted_at, last_backup_at, policy);
    for candidate in series {
        candidate.verdict = verdict;
    }
}

/// Returns the common verdict on the backups of a deleted instance or job.
fn after_deletion(
    reason: RetentionReason,
    deleted_at: Option<Timestamp>,
    last_backup_at: Option<Timestamp>,
    policy: &Policy,
) -> Verdict {
    // The newest backup counts too. That spares the backups of a removed host that still makes them, and those
    // of a deletion under a slow clock.
    let since = deleted_at.max(last_backup_at).unwrap_or(policy.now);

    Verdict::keep_for(reason, since, policy.expiry.unwrap_or_default().deleted_days)
}

/// Keeps the backups that a job's retention includes. It counts backups, not time, so a job that fails loses none.
fn thin(series: Vec<&mut Candidate>, job: &JobPolicy) {
    let backups: Vec<&StoredBackup> = series.iter().map(|candidate| candidate.backup).collect();
    let retained = calendar::retained(&backups, job);

    for candidate in series {
        candidate.verdict = if job.is_paused {
            Verdict::Keep(RetentionReason::Paused)
        } else if retained.contains(candidate.backup.id.as_str()) {
            Verdict::Keep(RetentionReason::Retained)
        } else {
            Verdict::Replaced
        };
    }
}

/// Neither a backup of a single host's job nor the record of its deletion names the other, so the latest deletion of any
/// job counts. The self-test's jobs are never those of a host.
fn latest_job_deletion(policy: &Policy) -> Option<Timestamp> {
    let deletions = policy
        .deleted_jobs
        .iter()
        .filter(|(id, _)| !api::is_throwaway(**id));
    deletions.map(|(_, at)| *at).max()
}

/// Returns the longest retention among the jobs of the hosts that made these backups, so that an instance's migration
/// shortens nothing.
fn longest_host_policy(series: &[&mut Candidate], policy: &Policy) -> Option<JobPolicy> {
    // The backup of an older agent does not name its host, so any host may have made it.
    let may_have_made = |host: Uuid| {
        series
            .iter()
            .any(|candidate| candidate.backup.stamp.is_none_or(|stamp| stamp.host == host))
    };

    let policies = policy.hosts.iter().filter(|(host, _)| may_have_made(**host));
    policies.map(|(_, job)| job.clone()).reduce(|mut longest, job| {
        longest.retention = self::longest(longest.retention, job.retention);
        longest.is_paused |= job.is_paused;
        longest
    })
}

/// Returns the retention that keeps whatever one of the two keeps.
pub fn longest(one: BackupRetention, other: BackupRetention) -> BackupRetention {
    BackupRetention {
        last: one.last.max(other.last),
        hourly: one.hourly.max(other.hourly),
        daily: one.daily.max(other.daily),
        weekly: one.weekly.max(other.weekly),
        monthly: one.monthly.max(other.monthly),
    }
}

/// Step 2, for the backups of one instance, newest first.
fn hold_diverged(candidates: &mut [Candidate]) {
    let successors: Vec<&StoredBackup> = candidates.iter().map(|candidate| candidate.backup).collect();

    for (candidate, successor) in candidates.iter_mut().skip(1).zip(successors) {
        // After a rollback, a restore or a failover, this may be the only backup of the writes that were given up.
        if continues(successor, candidate.backup) {
            continue;
        }

        // The time counts from the start of the branch. The successor's own date would move on with each pruning.
        let since = branch_start(successor).unwrap_or_default().max(candidate.date);
        let hold = Verdict::keep_for(RetentionReason::Diverged, since, DIVERGED_BACKUP_DAYS);
        candidate.verdict = candidate.verdict.or_longer(hold);
    }
}

/// Returns whether the data in `later` went on from that in `earlier`. In doubt, it did not.
fn continues(later: &StoredBackup, earlier: &StoredBackup) -> bool {
    match (later.branch(), earlier.branch()) {
        (Some(later), Some(earlier)) => later == earlier,
        // The data of the nil branch has never gone back.
        (Some(later), None) => later.is_nil(),
        (None, Some(_)) => false,
        // An older agent records only that the owner has changed, not whether that lost writes.
        (None, None) => later.epoch().unwrap_or(0) == earlier.epoch().unwrap_or(0),
    }
}

/// A branch is named by a UUIDv7, which contains the time of its creation.
fn branch_start(backup: &StoredBackup) -> Option<Timestamp> {
    let (seconds, _) = backup.branch()?.get_timestamp()?.to_unix();
    Timestamp::from_unix_ms(i64::try_from(seconds).ok()?.checked_mul(1000)?)
}

/// Step 3: returns why a backup is kept regardless of its verdict.
fn exemption(candidate: &Candidate, is_newest: bool, policy: &Policy) -> Option<RetentionReason> {
    let backup = candidate.backup;
    if policy.pinned.contains(backup.identity()) {
        return Some(RetentionReason::Pinned);
    }
    // Only a user removes the last backup of an instance, even of a deleted one.
    if is_newest {
        return Some(RetentionReason::Newest);
    }

    // The remaining reasons are given only where they make a difference.
    if matches!(candidate.verdict, Verdict::Keep(_)) {
        return None;
    }

    // An existing instance always has a backup that is known to boot, once it has had one.
    if policy.tested.contains(backup.identity()) && !policy.fates.contains_key(&backup.instance) {
        return Some(RetentionReason::Tested);
    }

    // Whoever made these backups may have counted on other rules.
    let predates_rule = backup.stamp.is_none() && policy.expiry.is_none();
    (predates_rule || policy.adopted.contains(backup.identity())).then_some(RetentionReason::Unconfirmed)
}
