//! Resolves a name or ID from the command line to a host, instance, service or token.

use input::words::normalize;
use uuid::Uuid;

use super::formatting::{SUGGESTIONS_MAX, Suggestions, format_list, suggest_names};

/// Errors from resolving a name or ID.
#[derive(Debug, thiserror::Error)]
pub enum LookupError {
    #[error("{kind} {name:?} not found {scope}{}", Suggestions(suggestions))]
    NotFound {
        /// Kind of object, such as "host" or "instance".
        kind: &'static str,
        name: String,
        /// Where the name was looked up, such as "on this host".
        scope: &'static str,
        suggestions: Vec<String>,
    },
    #[error("{} {kind}s are named {name:?}; specify one by ID: {}", ids.len(), format_list(ids, SUGGESTIONS_MAX))]
    Ambiguous {
        kind: &'static str,
        name: String,
        ids: Vec<String>,
    },
}

/// Finds the candidate that `query` refers to: by exact name, then by ID, then by normalized name. `kind` and
/// `scope` are used in the error message.
pub(super) fn find_by_name_or_id<'a, T>(
    kind: &'static str,
    scope: &'static str,
    candidates: impl Iterator<Item = (Uuid, &'a str, T)> + Clone,
    query: &str,
) -> Result<T, LookupError> {
    let mut found = candidates.clone().filter(|(_, name, _)| *name == query);
    match (found.next(), found.next()) {
        (Some((_, _, only)), None) => return Ok(only),
        (Some(_), Some(_)) => {
            let same = candidates.filter(|(_, name, _)| *name == query);
            return Err(LookupError::Ambiguous {
                kind,
                name: query.to_owned(),
                ids: same.map(|(id, ..)| id.to_string()).collect(),
            });
        }
        (None, _) => {}
    }
    let id = query.parse::<Uuid>().ok();
    if let Some((_, _, only)) = candidates
        .clone()
        .find(|(candidate_id, ..)| Some(*candidate_id) == id)
    {
        return Ok(only);
    }
    // Finally, ignore differences in case and Unicode normalization.
    let mut similar = candidates
        .clone()
        .filter(|(_, name, _)| normalize(name) == normalize(query));
    if let (Some((_, _, only)), None) = (similar.next(), similar.next()) {
        return Ok(only);
    }
    Err(LookupError::NotFound {
        kind,
        name: query.to_owned(),
        scope,
        suggestions: suggest_names(candidates.map(|(_, name, _)| name), query),
    })
}
