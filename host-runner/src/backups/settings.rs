//! What was asked for, and how each instance stands.

use std::collections::BTreeMap;
use std::path::Path;

use api::{
    ApiError, BACKUP_HOURS_MAX, BACKUPS_CHOSEN_MAX, BACKUPS_KEPT_MAX, BackupChoice, KeepBackups, Mib,
    Timestamp,
};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::BackupError;
use super::integrity::IntegrityState;
use super::returning::Returning;
use crate::ledger::{Record, now};

/// The format version of the settings file.
pub const VERSION: u32 = 1;
/// How many times a backup may be missed before it is late.
const LATE: i64 = 2;

/// How the backups of one instance stand.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Stand {
    /// The moment that the last good one shows.
    pub taken_at: Option<Timestamp>,
    /// What it has added.
    pub added: Mib,
    /// What it holds.
    #[serde(default)]
    pub size: Mib,
    /// Whether one was asked for since.
    #[serde(default)]
    pub is_due: bool,
    /// Whether the repository was repaired since the last backup.
    #[serde(default)]
    pub needs_full_read: bool,
    /// Why the last try did not succeed.
    pub problem: Option<ApiError>,
}

/// All of it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Settings {
    version: u32,
    /// What was asked for.
    pub keep: Option<KeepBackups>,
    /// The repository's password. It stays when backups end: they may begin again.
    pub password: String,
    /// Whether the folder was on the state directory's file system when it was last written to.
    #[serde(default)]
    pub is_on_own_disk: bool,
    /// When it began.
    pub begun_at: Timestamp,
    /// When old backups were removed last.
    pub tidied_at: Timestamp,
    /// Each instance.
    pub stands: BTreeMap<Uuid, Stand>,
    /// What of the pool is written down beside the backups: a text that changes with it.
    #[serde(default)]
    pub known: Option<String>,
    /// What is to come back.
    #[serde(default)]
    pub returning: Vec<Returning>,
    /// Checks and repairs of the repository.
    #[serde(default)]
    pub integrity: IntegrityState,
}

/// Whose a repository is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// The machine's id.
    pub id: Uuid,
    /// What it was called.
    pub name: String,
    /// What whoever can open the repository is [known by](super::way::known_by).
    #[serde(default)]
    pub known_by: String,
}

impl Settings {
    /// The settings of a host that has never made backups.
    pub fn with_new_password() -> Self {
        Self {
            password: URL_SAFE_NO_PAD.encode(rand::random::<[u8; 24]>()),
            ..Self::placeholder()
        }
    }

    /// Stands in while the real settings are unreadable. It has no password, and is never saved.
    pub fn placeholder() -> Self {
        Self {
            version: VERSION,
            keep: None,
            password: String::new(),
            is_on_own_disk: false,
            begun_at: now(),
            tidied_at: now(),
            stands: BTreeMap::new(),
            known: None,
            returning: Vec::new(),
            integrity: IntegrityState::default(),
        }
    }

    /// The part that cannot be recreated: without history and without work in progress.
    pub fn configuration(&self) -> Self {
        Self {
            keep: self.keep.clone(),
            password: self.password.clone(),
            begun_at: self.begun_at,
            // Makes a check due as soon as this copy is used.
            tidied_at: Timestamp::default(),
            ..Self::placeholder()
        }
    }
}

/// Whether backups are wanted of an instance.
pub fn takes(keep: &KeepBackups, record: &Record) -> bool {
    keep.only.as_ref().is_none_or(|only| {
        let group = record.spec.placement.group.as_ref();
        only.instances.contains(&record.id) || group.is_some_and(|group| only.groups.contains(group))
    })
}

/// Whether the last good backup of an instance is too old, for one that is made every so many hours.
pub fn is_late(last: Timestamp, every_hours: u32) -> bool {
    now().unix_ms() - last.unix_ms() > LATE * i64::from(every_hours) * 3_600_000
}

/// Whether this can be asked for.
///
/// # Errors
/// What is wrong.
pub fn check(keep: &KeepBackups) -> Result<(), BackupError> {
    if !(1..=BACKUP_HOURS_MAX).contains(&keep.every_hours) {
        return Err(BackupError::hours());
    }
    let rule = |field, rule: &str| {
        Err(BackupError::Rule {
            field,
            rule: rule.to_owned(),
        })
    };
    let kept = [keep.daily, keep.weekly, keep.monthly];
    if kept.iter().any(|kept| *kept > BACKUPS_KEPT_MAX) || kept == [0; 3] {
        return rule("daily", "and the others are at most 1,000, and not all nothing");
    }
    if let Some(BackupChoice { instances, groups }) = &keep.only {
        let chosen = instances.len().max(groups.len());
        if !(1..=BACKUPS_CHOSEN_MAX).contains(&chosen) {
            return rule("only", "has an instance or a group, and at most 1,000 of each");
        }
    }
    if keep.machine.is_some() {
        return if keep.folder.is_empty() {
            Ok(())
        } else {
            rule(
                "folder",
                "is not asked for where another machine keeps the backups",
            )
        };
    }
    let folder = Path::new(&keep.folder);
    if !folder.is_absolute() || keep.folder.len() > 1_000 || keep.folder.chars().any(char::is_control) {
        return rule("folder", "is the whole path of a folder, such as /mnt/nas");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admission::tests::record;

    #[test]
    fn what_makes_no_sense_is_refused() {
        let good = KeepBackups {
            folder: "/mnt/nas".to_owned(),
            machine: None,
            every_hours: 24,
            daily: 7,
            weekly: 0,
            monthly: 0,
            recovery_key: String::new(),
            only: None,
        };
        assert!(check(&good).is_ok());
        let with = |change: fn(&mut KeepBackups)| {
            let mut keep = good.clone();
            change(&mut keep);
            check(&keep).is_err()
        };
        assert!(with(|keep| keep.every_hours = 0));
        assert!(with(|keep| keep.daily = 0));
        assert!(with(|keep| keep.folder = "nas".to_owned()));
        assert!(with(|keep| keep.only = Some(BackupChoice::default())));
        assert!(with(|keep| keep.machine = Some(Uuid::nil())));
    }

    #[test]
    fn instances_are_chosen_by_their_ids_and_by_their_groups() {
        let [mut web, shop, other] = [1, 2, 3].map(|_| record(512, 0));
        web.spec.placement.group = Some("web".to_owned());
        let keep = |only| KeepBackups {
            folder: "/mnt/nas".to_owned(),
            machine: None,
            every_hours: 24,
            daily: 7,
            weekly: 0,
            monthly: 0,
            recovery_key: String::new(),
            only,
        };
        let chosen = keep(Some(BackupChoice {
            instances: vec![shop.id],
            groups: vec!["web".to_owned()],
        }));
        let of = |keep: &KeepBackups| [&web, &shop, &other].map(|record| takes(keep, record));
        assert_eq!((of(&chosen), of(&keep(None))), ([true, true, false], [true; 3]));
    }
}
