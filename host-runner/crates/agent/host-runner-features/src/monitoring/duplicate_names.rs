//! Finds the names that were given twice. Hosts that are cut off from each other cannot prevent that.
//!
//! A published name is the key of its record, so giving it twice is an overruled change instead.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use api::{NamedObject, Problem};

/// An instance's name is free before the register says so, and its successor may be registered first.
const REGISTER_LAG_MAX: Duration = Duration::from_secs(90);

/// Since when each name has had more than one object.
#[derive(Debug, Default)]
pub(super) struct DuplicateNames(BTreeMap<(NamedObject, String), Instant>);

impl DuplicateNames {
    /// Takes the name of every object of the pool, and returns one problem for each kind that has duplicates.
    pub fn update(&mut self, names: Vec<(NamedObject, String)>, now: Instant) -> Vec<Problem> {
        let mut seen = BTreeSet::new();
        let duplicates = names.into_iter().filter_map(|name| seen.replace(name));
        let dated = duplicates.map(|name| {
            let since = self.0.get(&name).copied().unwrap_or(now);
            (name, since)
        });
        self.0 = dated.collect();

        let mut by_kind = BTreeMap::<NamedObject, Vec<String>>::new();
        for ((object, name), since) in &self.0 {
            if *object != NamedObject::Instance || now.duration_since(*since) >= REGISTER_LAG_MAX {
                by_kind.entry(*object).or_default().push(name.clone());
            }
        }
        by_kind
            .into_iter()
            .map(|(object, names)| Problem::DuplicateNames { object, names })
            .collect()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use NamedObject::{Instance, Service, User};

    use super::*;

    fn names(objects: &[(NamedObject, &str)]) -> Vec<(NamedObject, String)> {
        let owned = objects.iter().map(|(object, name)| (*object, (*name).to_owned()));
        owned.collect()
    }

    fn problem(object: NamedObject, name: &str) -> Problem {
        let names = vec![name.to_owned()];
        Problem::DuplicateNames { object, names }
    }

    #[test]
    fn name_is_a_duplicate_only_within_its_kind() {
        let pool = names(&[
            (User, "mei"),
            (Service, "web"),
            (User, "web"),
            (User, "mei"),
            (User, "mei"),
        ]);
        let found = DuplicateNames::default().update(pool, Instant::now());
        assert_eq!(found, [problem(User, "mei")]);
    }

    #[test]
    fn instance_that_replaces_its_namesake_is_no_duplicate() {
        let (mut duplicates, start) = (DuplicateNames::default(), Instant::now());
        let mut found_after = |count, lags| {
            duplicates.update(
                names(&vec![(Instance, "db"); count]),
                start + REGISTER_LAG_MAX * lags,
            )
        };

        assert_eq!(found_after(2, 0), []);
        assert_eq!(found_after(1, 1), []);
        assert_eq!(found_after(2, 2), []);
        assert_eq!(found_after(2, 3), [problem(Instance, "db")]);
        assert_eq!(found_after(1, 4), []);
    }
}
