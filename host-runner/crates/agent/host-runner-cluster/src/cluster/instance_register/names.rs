//! Names an instance that comes back from a replica or a backup. Performs no I/O.

use std::collections::BTreeSet;

use api::{Presence, RegisteredInstance};
use uuid::Uuid;

use crate::state::validation::check_name;

/// Leaves room for the suffix of a name that is taken.
const NAME_STEM_CHARS_MAX: usize = 48;

/// Returns the name that the instance had last, or `NAME-restored` if another instance has taken it since. `None` if
/// the register does not tell.
pub fn name_for_recovery(register: &[RegisteredInstance], id: Uuid) -> Option<String> {
    // Any member can write to the register, and nothing checks its names.
    let entry = register.iter().find(|entry| entry.id == id)?;
    check_name(&entry.name).ok()?;

    // An instance whose host is merely down has never given its name up.
    let is_namesake =
        |other: &RegisteredInstance| other.presence == Presence::Existing && other.name == entry.name;
    if entry.presence == Presence::Existing || !register.iter().any(is_namesake) {
        return Some(entry.name.clone());
    }

    let undeleted = register
        .iter()
        .filter(|other| other.presence != Presence::Deleted);
    let mut reserved = undeleted.map(|other| other.name.clone()).collect();
    Some(reserve_name(&entry.name, &mut reserved))
}

/// Returns the first of `NAME-restored`, `NAME-restored-2` and so on that is not `reserved`, and reserves it.
pub fn reserve_name(name: &str, reserved: &mut BTreeSet<String>) -> String {
    let stem: String = name.chars().take(NAME_STEM_CHARS_MAX).collect();

    let mut candidate = format!("{stem}-restored");
    let mut number = 1_u32;
    while !reserved.insert(candidate.clone()) {
        number += 1;
        candidate = format!("{stem}-restored-{number}");
    }
    candidate
}

#[cfg(test)]
mod tests {
    use api::Presence::{Deleted, Existing, Lost};
    use api::Timestamp;

    use super::*;

    /// Returns the name under which the first instance comes back.
    fn name_of_first(instances: &[(&str, Presence)]) -> Option<String> {
        let entry = |(id, &(name, presence)): (u128, &(&str, Presence))| RegisteredInstance {
            id: Uuid::from_u128(id),
            epoch: 0,
            revision: 0,
            presence,
            host: Uuid::nil(),
            name: name.to_owned(),
            group: None,
            is_disposable: false,
            created_at: Timestamp::default(),
            deleted_at: None,
            lans: Vec::new(),
        };
        let register: Vec<_> = (1..).zip(instances).map(entry).collect();
        name_for_recovery(&register, Uuid::from_u128(1))
    }

    #[test]
    fn instance_keeps_its_name_unless_an_existing_one_has_taken_it() {
        for (instances, expected) in [
            (&[("db", Lost), ("db", Lost), ("db", Deleted)][..], "db"),
            (&[("db", Existing), ("db", Existing)], "db"),
            (&[("db", Deleted), ("db", Existing)], "db-restored"),
            (
                &[("db", Lost), ("db", Existing), ("db-restored", Lost)],
                "db-restored-2",
            ),
        ] {
            assert_eq!(
                name_of_first(instances).as_deref(),
                Some(expected),
                "{instances:?}"
            );
        }
    }

    #[test]
    fn unknown_instance_or_invalid_name_leaves_the_name_to_the_data() {
        assert_eq!(name_of_first(&[]), None);
        assert_eq!(name_of_first(&[("../db", Lost)]), None);
    }
}
