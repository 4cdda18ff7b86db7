//! Tells which changes of the backup settings weaken the pool's protection. An intruder makes them before an attack.

use std::collections::BTreeMap;

use api::{
    BackupExpiry, BackupJob, BackupRetention, BackupSelection, OffsiteCopy, RemoteTarget, Schedule,
    is_throwaway,
};
use uuid::Uuid;

use crate::notifications::sanitize;

/// The backup settings at one moment.
#[derive(Debug, Clone, Default)]
pub struct BackupSettings {
    pub jobs: Vec<BackupJob>,
    /// By job.
    pub offsite_copies: BTreeMap<Uuid, OffsiteCopy>,
    pub targets: Vec<RemoteTarget>,
    pub expiry: BackupExpiry,
}

impl BackupSettings {
    /// Describes how `after` is weaker, in phrases whose subject is the user who has made the change.
    pub fn describe_weakening(&self, after: &Self) -> Vec<String> {
        let mut changes = Vec::new();

        // The self-test deletes its own jobs.
        for job in self.jobs.iter().filter(|job| !is_throwaway(job.id)) {
            let name = sanitize(&job.spec.name);
            let Some(current) = after.jobs.iter().find(|other| other.id == job.id) else {
                changes.push(format!("deleted the backup job {name}"));
                continue;
            };

            let mut actions = weakening_of_job(job, current);
            if let Some(copy) = self.offsite_copies.get(&job.id) {
                actions.extend(weakening_of_offsite_copy(copy, after.offsite_copies.get(&job.id)));
            }
            changes.extend(
                actions
                    .iter()
                    .map(|action| format!("{action} the backup job {name}")),
            );
        }

        for target in &self.targets {
            let name = sanitize(&target.spec.name);
            match after.targets.iter().find(|other| other.id == target.id) {
                None => changes.push(format!("deleted the backup target {name}")),
                Some(current)
                    if (&current.spec.s3, &current.spec.sftp) != (&target.spec.s3, &target.spec.sftp) =>
                {
                    changes.push(format!("changed the connection of the backup target {name}"));
                }
                Some(_) => {}
            }
        }

        if after.expiry.manual_days < self.expiry.manual_days
            || after.expiry.deleted_days < self.expiry.deleted_days
        {
            changes.push("made manual backups, or those of deleted instances, expire sooner".to_owned());
        }
        changes
    }
}

/// Like [`BackupSettings::describe_weakening`], for the days for which each target locks its backups.
pub fn describe_weakened_locks(
    targets: &[RemoteTarget],
    before: &BTreeMap<Uuid, u16>,
    after: &BTreeMap<Uuid, u16>,
) -> Vec<String> {
    let describe = |target: &RemoteTarget| {
        let name = sanitize(&target.spec.name);
        let former_days = before.get(&target.id)?;

        match after.get(&target.id) {
            None => Some(format!("stopped locking the backups on {name}")),
            Some(days) if days < former_days => Some(format!("shortened the lock of the backups on {name}")),
            Some(_) => None,
        }
    };
    targets.iter().filter_map(describe).collect()
}

fn weakening_of_job(before: &BackupJob, after: &BackupJob) -> Vec<&'static str> {
    let (old, new) = (&before.spec, &after.spec);
    select([
        ("paused", new.is_paused && !old.is_paused),
        (
            "shortened the retention of",
            is_shorter(new.retention, old.retention),
        ),
        ("made fewer runs of", is_rarer(&new.schedule, &old.schedule)),
        (
            "removed instances from",
            is_narrower(new.selection.as_ref(), old.selection.as_ref()),
        ),
        ("changed the target of", new.target != old.target),
        // Whoever has the new key can read the backups, and the owner of the old one no longer can.
        (
            "replaced the recovery key of",
            after.recovery_key != before.recovery_key,
        ),
    ])
}

fn weakening_of_offsite_copy(old: &OffsiteCopy, new: Option<&OffsiteCopy>) -> Vec<&'static str> {
    let Some(new) = new else {
        return vec!["disabled the off-site copy of"];
    };
    let limit = |copy: &OffsiteCopy| copy.upload_mbit_per_s.unwrap_or(u32::MAX);
    select([
        (
            "shortened the off-site retention of",
            is_shorter(new.retention, old.retention),
        ),
        ("changed the off-site target of", new.target != old.target),
        ("slowed the off-site copy of", limit(new) < limit(old)),
    ])
}

fn select<const N: usize>(candidates: [(&'static str, bool); N]) -> Vec<&'static str> {
    candidates
        .into_iter()
        .filter_map(|(action, applies)| applies.then_some(action))
        .collect()
}

fn is_shorter(new: BackupRetention, old: BackupRetention) -> bool {
    new.counts()
        .into_iter()
        .zip(old.counts())
        .any(|(new, old)| new < old)
}

fn is_rarer(new: &Schedule, old: &Schedule) -> bool {
    let days_per_week = |schedule: &Schedule| {
        if schedule.days.is_empty() {
            7
        } else {
            schedule.days.len()
        }
    };
    new.every_hours > old.every_hours || days_per_week(new) < days_per_week(old)
}

/// No selection stands for all instances.
fn is_narrower(new: Option<&BackupSelection>, old: Option<&BackupSelection>) -> bool {
    match (new, old) {
        (None, _) => false,
        (Some(_), None) => true,
        (Some(new), Some(old)) => {
            old.instances.iter().any(|id| !new.instances.contains(id))
                || old.groups.iter().any(|group| !new.groups.contains(group))
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    type Edit = fn(&mut BackupSettings);

    fn settings() -> BackupSettings {
        let retention = json!({"daily": 7, "weekly": 4, "monthly": 6});
        let job = json!({
            "id": Uuid::nil(),
            "spec": {
                "name": "nightly",
                "schedule": Schedule::every_hours(24),
                "selection": {"groups": ["office", "shop"]},
                "retention": retention,
                "target": {"folder": "/mnt/backup"},
            },
            "recovery_key": "age1a",
            "changed_at": "2027-01-01T00:00:00Z",
            "scheduled_since": "2027-01-01T00:00:00Z",
        });
        let copy = json!({"target": {"folder": "target:1"}, "retention": retention});

        BackupSettings {
            jobs: vec![serde_json::from_value(job).unwrap()],
            offsite_copies: BTreeMap::from([(Uuid::nil(), serde_json::from_value(copy).unwrap())]),
            ..BackupSettings::default()
        }
    }

    #[test]
    fn each_weakening_is_named_and_its_reverse_is_not() {
        let edits: [(&str, Edit); 8] = [
            ("deleted the backup job nightly", |after| after.jobs.clear()),
            ("paused the backup job nightly", |after| {
                after.jobs[0].spec.is_paused = true;
            }),
            ("shortened the retention", |after| {
                after.jobs[0].spec.retention.monthly = 0;
            }),
            ("made fewer runs", |after| {
                after.jobs[0].spec.schedule.every_hours = 48;
            }),
            ("made fewer runs", |after| {
                after.jobs[0].spec.schedule.days = vec![7];
            }),
            ("removed instances", |after| {
                after.jobs[0].spec.selection = Some(BackupSelection::default());
            }),
            ("disabled the off-site copy", |after| after.offsite_copies.clear()),
            ("expire sooner", |after| after.expiry.deleted_days = 1),
        ];

        for (expected, edit) in edits {
            let mut after = settings();
            edit(&mut after);

            let changes = settings().describe_weakening(&after);
            assert!(
                matches!(&changes[..], [change] if change.contains(expected)),
                "{expected}: {changes:?}"
            );
            assert_eq!(after.describe_weakening(&settings()), [""; 0], "{expected}");
        }
    }

    #[test]
    fn only_a_shorter_or_ended_lock_is_weaker() {
        let target =
            json!({"id": Uuid::nil(), "spec": {"name": "Vault"}, "changed_at": "2027-01-01T00:00:00Z"});
        let targets = [serde_json::from_value(target).unwrap()];
        let describe = |before: Option<u16>, after: Option<u16>| {
            let [before, after] =
                [before, after].map(|days| days.map(|days| (Uuid::nil(), days)).into_iter().collect());
            describe_weakened_locks(&targets, &before, &after).concat()
        };

        assert_eq!(describe(Some(30), None), "stopped locking the backups on Vault");
        assert_eq!(
            describe(Some(30), Some(1)),
            "shortened the lock of the backups on Vault"
        );
        assert_eq!(describe(Some(30), Some(60)) + &describe(None, Some(1)), "");
    }

    #[test]
    fn new_target_and_key_count_but_a_new_name_does_not() {
        let mut after = settings();
        after.jobs[0].spec.name = "daily".to_owned();
        after.jobs[0].spec.target.folder = "/tmp".to_owned();
        after.jobs[0].recovery_key = "age1b".to_owned();

        assert_eq!(
            settings().describe_weakening(&after),
            [
                "changed the target of the backup job nightly",
                "replaced the recovery key of the backup job nightly"
            ]
        );
    }

    #[test]
    fn deleting_the_job_of_a_self_test_is_no_weakening() {
        let mut before = settings();
        let after = BackupSettings::default();
        assert_eq!(before.describe_weakening(&after).len(), 1);

        before.jobs[0].id = api::throwaway_id(Uuid::nil());
        assert_eq!(before.describe_weakening(&after), [""; 0]);
    }
}
