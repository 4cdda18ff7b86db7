//! Decides which instances the restore of a pool brings back, and under which names. Performs no I/O.

use std::collections::{BTreeMap, BTreeSet};

use api::{BackupInfo, PlannedRestore, PoolRestoreRequest, Presence, RestoreStanding as Standing};
use uuid::Uuid;

use crate::BackupError;
use crate::cluster::instance_register::names::reserve_name;
use crate::state::validation::check_name;

/// What is known about the instances.
#[derive(Debug, Default)]
pub struct InstanceFacts {
    /// The newest backup of each instance, newest first.
    pub backups: Vec<BackupInfo>,
    /// The name and the presence of each instance in the register.
    pub register: BTreeMap<Uuid, (String, Presence)>,
    /// The instances whose newest backup was made by a host that is now in another pool.
    pub foreign: BTreeSet<Uuid>,
    /// The names of the instances that this pool has, or has a replica of.
    pub present: BTreeMap<Uuid, String>,
}

impl InstanceFacts {
    fn standing(&self, id: Uuid) -> Standing {
        match self.register.get(&id) {
            _ if self.present.contains_key(&id) => Standing::Present,
            Some((_, Presence::Existing)) => Standing::Existing,
            Some((_, Presence::Deleted)) => Standing::Deleted,
            _ if self.foreign.contains(&id) => Standing::OtherPool,
            Some((_, Presence::Lost)) => Standing::Lost,
            // Absence is not deletion.
            _ => Standing::Unrecorded,
        }
    }

    /// Lists the instances that have a backup, newest first, and then those that the pool had without one.
    fn entries(&self) -> Vec<PlannedRestore> {
        let entry = |id, name: &str, backup| PlannedRestore {
            id,
            name: name.to_owned(),
            new_name: None,
            standing: self.standing(id),
            backup,
            is_selected: false,
            host: None,
            problem: None,
        };

        let backed_up = self.backups.iter().map(|backup| {
            // The instance may have been renamed since. Any member can write to the register, and nothing checks that.
            let registered = self.register.get(&backup.instance).map(|(name, _)| name);
            let name = registered
                .filter(|name| check_name(name).is_ok())
                .unwrap_or(&backup.name);
            entry(backup.instance, name, Some(backup.clone()))
        });
        let ids: BTreeSet<Uuid> = self.backups.iter().map(|backup| backup.instance).collect();
        let unprotected = self
            .register
            .iter()
            .filter(|(id, _)| !ids.contains(id) && self.standing(**id) == Standing::Existing)
            .map(|(id, (name, _))| entry(*id, name, None));
        backed_up.chain(unprotected).collect()
    }
}

/// Returns all instances, ordered by name. No two selected ones get the same name, or that of a present one.
///
/// # Errors
/// Fails if the request includes an instance without a backup.
pub fn select(
    facts: &InstanceFacts,
    request: &PoolRestoreRequest,
) -> Result<Vec<PlannedRestore>, BackupError> {
    let lacks_backup = |id: &&Uuid| facts.backups.iter().all(|backup| backup.instance != **id);
    if let Some(id) = request.include.iter().find(lacks_backup) {
        return Err(BackupError::InvalidField {
            field: "include",
            rule: format!("names instance {id}, which has no backup at this location"),
        });
    }

    // Names go first to what the pool had. The sort is stable, so among equals the later backup gets the name.
    let mut entries = facts.entries();
    entries.sort_by_key(|entry| {
        (
            entry.standing != Standing::Existing,
            !is_wanted_by_default(entry.standing),
        )
    });
    let mut taken: BTreeSet<String> = facts.present.values().cloned().collect();
    let mut reserved = taken.clone();
    reserved.extend(entries.iter().map(|entry| entry.name.clone()));

    for entry in &mut entries {
        let is_name_taken = taken.contains(&entry.name);
        if is_name_taken && matches!(entry.standing, Standing::Lost | Standing::Unrecorded) {
            entry.standing = Standing::Superseded;
        }

        let is_restorable = entry.backup.is_some() && entry.standing != Standing::Present;
        let is_wanted = is_wanted_by_default(entry.standing) || request.include.contains(&entry.id);
        entry.is_selected = is_restorable && is_wanted && !request.exclude.contains(&entry.id);
        if entry.is_selected {
            entry.new_name = is_name_taken.then(|| reserve_name(&entry.name, &mut reserved));
            taken.insert(entry.name.clone());
        }
    }

    entries.sort_by(|a, b| (&a.name, b.id).cmp(&(&b.name, a.id)));
    Ok(entries)
}

fn is_wanted_by_default(standing: Standing) -> bool {
    matches!(
        standing,
        Standing::Existing | Standing::Lost | Standing::Unrecorded
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: u128) -> Uuid {
        Uuid::from_u128(number)
    }

    /// Describes instances with the IDs 1, 2, …, of which the first has the newest backup.
    fn facts(instances: &[(&str, Option<Presence>)]) -> InstanceFacts {
        let mut facts = InstanceFacts::default();
        for (number, &(name, presence)) in (1..).zip(instances) {
            facts
                .register
                .extend(presence.map(|presence| (id(number), (name.to_owned(), presence))));
            facts.backups.push(BackupInfo {
                backup: number.to_string(),
                machine: Uuid::nil(),
                machine_name: "atlas".to_owned(),
                instance: id(number),
                name: name.to_owned(),
                taken_at: api::Timestamp::default(),
            });
        }
        facts
    }

    /// Returns the ID and the final name of each selected instance.
    fn restored(facts: &InstanceFacts, include: &[u128], exclude: &[u128]) -> Vec<String> {
        let request = PoolRestoreRequest {
            include: include.iter().copied().map(id).collect(),
            exclude: exclude.iter().copied().map(id).collect(),
            ..PoolRestoreRequest::default()
        };
        let selected = select(facts, &request)
            .unwrap()
            .into_iter()
            .filter(|entry| entry.is_selected);
        let mut lines: Vec<_> = selected
            .map(|entry| format!("{} {}", entry.id.as_u128(), entry.new_name.unwrap_or(entry.name)))
            .collect();
        lines.sort();
        lines
    }

    #[test]
    fn deleted_instance_returns_only_on_request_and_never_takes_the_name() {
        let facts = facts(&[
            ("db", Some(Presence::Deleted)),
            ("db", Some(Presence::Existing)),
            ("db-restored", None),
        ]);
        assert_eq!(restored(&facts, &[], &[3]), ["2 db"]);
        assert_eq!(
            restored(&facts, &[1], &[]),
            ["1 db-restored-2", "2 db", "3 db-restored"]
        );
    }

    #[test]
    fn without_a_register_the_later_backup_gets_the_name_unless_the_user_chooses() {
        let facts = facts(&[("db", None), ("db", None), ("retired", None)]);
        assert_eq!(restored(&facts, &[], &[]), ["1 db", "3 retired"]);
        assert_eq!(restored(&facts, &[2], &[1, 3]), ["2 db"]);
    }

    #[test]
    fn instance_gets_the_name_that_it_had_last() {
        let mut facts = facts(&[("db", None), ("db", Some(Presence::Existing))]);
        facts
            .register
            .insert(id(1), ("archive".to_owned(), Presence::Existing));
        assert_eq!(restored(&facts, &[], &[]), ["1 archive", "2 db"]);
    }

    #[test]
    fn hostile_or_overlong_name_never_becomes_that_of_an_instance() {
        let longest = "n".repeat(63);
        let mut facts = facts(&[("db", None), (&longest, None), (&longest, None)]);
        let hostile = ("../\u{1b}[2J$(reboot)".to_owned(), Presence::Existing);
        facts.register.insert(id(1), hostile);

        let lines = restored(&facts, &[3], &[]);
        assert_eq!((lines.len(), lines[0].as_str()), (3, "1 db"));
        for line in lines {
            assert!(check_name(line.split_once(' ').unwrap().1).is_ok(), "{line}");
        }
    }

    #[test]
    fn instance_that_exists_here_or_in_another_pool_is_not_duplicated() {
        let mut facts = facts(&[
            ("here", None),
            ("left", Some(Presence::Lost)),
            ("lost", Some(Presence::Lost)),
        ]);
        facts.present.insert(id(1), "here".to_owned());
        facts.foreign.insert(id(2));
        assert_eq!(restored(&facts, &[1], &[]), ["3 lost"]);
    }

    #[test]
    fn instance_without_a_backup_is_listed_and_cannot_be_included() {
        let mut facts = facts(&[("db", Some(Presence::Existing))]);
        facts.backups.clear();
        let mut request = PoolRestoreRequest::default();
        assert!(!select(&facts, &request).unwrap()[0].is_selected);

        request.include.push(id(1));
        assert!(select(&facts, &request).is_err());
    }
}
