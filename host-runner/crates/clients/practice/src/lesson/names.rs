//! Looks up the names that an author typed, and suggests the nearest one for a typo.

use super::mistake::{MistakeKind, NameKind};
use crate::PoolSetup;

/// Least Jaro-Winkler similarity of a suggestion.
const SIMILARITY_MIN: f64 = 0.8;
/// Most alternatives that a message lists.
const KNOWN_MAX: usize = 40;

/// Removes differences of case, character width and spacing.
pub(super) fn normalize(text: &str) -> String {
    let plain = input::words::normalize(text);
    plain.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Describes a name that is not among the `known` ones.
pub(super) fn unknown(what: NameKind, name: &str, known: impl IntoIterator<Item: AsRef<str>>) -> MistakeKind {
    let mut names: Vec<String> = Vec::new();
    for candidate in known {
        if !names.iter().any(|name| name == candidate.as_ref()) {
            names.push(candidate.as_ref().to_owned());
        }
    }
    let nearest = names
        .iter()
        .rev()
        .map(|candidate| (strsim::jaro_winkler(name, candidate), candidate))
        .filter(|(similarity, _)| *similarity >= SIMILARITY_MIN)
        .max_by(|a, b| a.0.total_cmp(&b.0))
        .map(|(_, candidate)| candidate.clone());
    names.truncate(KNOWN_MAX);
    MistakeKind::Unknown {
        what,
        name: name.to_owned(),
        nearest,
        known: names,
    }
}

/// Finds the item with the given name.
pub(super) fn find<'a, T>(
    what: NameKind,
    name: &str,
    items: &'a [T],
    name_of: impl Fn(&'a T) -> &'a str,
) -> Result<&'a T, MistakeKind> {
    let found = items.iter().find(|item| name_of(item) == name);
    found.ok_or_else(|| unknown(what, name, items.iter().map(name_of)))
}

/// Returns the names of the groups and services.
pub(super) fn groups(setup: &PoolSetup) -> impl Iterator<Item = &str> {
    let of_templates = setup
        .templates
        .iter()
        .filter_map(|template| template.group.as_deref());
    of_templates.chain(setup.services.iter().map(|service| service.name.as_str()))
}

pub(super) fn find_group(setup: &PoolSetup, name: &str) -> Result<String, MistakeKind> {
    let groups: Vec<_> = groups(setup).collect();
    find(NameKind::Group, name, &groups, |group| group).map(|group| (*group).to_owned())
}
