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
use super::returning::Returning;
use crate::files::write_json;
use crate::ledger::{Record, now};

/// The file in the state directory.
const FILE: &str = "backups.json";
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
    /// Those in the state directory, or new ones.
    pub fn read(state_dir: &Path) -> Self {
        let new = || Self {
            version: 1,
            keep: None,
            password: URL_SAFE_NO_PAD.encode(rand::random::<[u8; 24]>()),
            is_on_own_disk: false,
            begun_at: now(),
            tidied_at: now(),
            stands: BTreeMap::new(),
            known: None,
            returning: Vec::new(),
        };
        let Ok(text) = std::fs::read(state_dir.join(FILE)) else {
            return new();
        };
        serde_json::from_slice(&text).unwrap_or_else(|error| {
            tracing::error!(%error, "what was asked of the backups cannot be read; ask again");
            new()
        })
    }

    /// Keeps them for root alone.
    pub fn write(&self, state_dir: &Path) -> Result<(), BackupError> {
        Ok(write_json(&state_dir.join(FILE), self)?)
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
    fn what_was_asked_for_is_read_again() {
        let dir = tempfile::tempdir().unwrap();
        let settings = Settings::read(dir.path());
        assert!(settings.password.len() >= 32);
        settings.write(dir.path()).unwrap();
        assert_eq!(Settings::read(dir.path()), settings);
    }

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
