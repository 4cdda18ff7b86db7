//! The rule for requests that change stored settings: an omitted setting stays, and `null` or an empty value removes it.
//!
//! The agent applies it with [`merge`]. A client that holds the settings in their type sends them through
//! [`to_request`], because plain serialization leaves out what is unset, and the agent would keep that.
//!
//! Only sections, the structs, are merged. A list is one setting, and so is a map, whose keys the user chooses. The
//! type of a list or a map does not tell a client which entries it has removed.

mod bodies;
mod setting;
#[cfg(test)]
mod tests;

use serde::de::DeserializeOwned;
use serde::ser::Error as _;
use serde::{Serialize, Serializer};
use serde_json::Value;

use self::setting::Setting;
use crate::strict::Malformed;

/// The body of a route that creates or changes settings.
pub trait Editable: Serialize + DeserializeOwned {
    /// JSON pointers to pairs of members that exclude each other. A request that sets one drops the other.
    const ALTERNATIVES: &[[&str; 2]] = &[];

    /// JSON pointers to members that only the request provides: its own parameters, and secrets. The owner of a secret
    /// keeps it, provided that it would not go to another server.
    const NOT_MERGED: &[&str] = &[];

    /// Adjusts the stored settings that depend on what `changes` names, and takes out the changes that it has applied.
    ///
    /// # Errors
    /// Fails if such a change is malformed.
    fn prepare(&mut self, _changes: &mut Value) -> Result<(), Malformed> {
        Ok(())
    }
}

/// Returns the complete body that results from applying `changes` to the `stored` settings.
///
/// The result includes the members of `changes` that are unknown or mistyped, so that its parser can refuse them.
///
/// # Errors
/// Fails like [`Editable::prepare`].
pub fn merge<T: Editable>(mut stored: T, mut changes: Value) -> Result<Value, Malformed> {
    stored.prepare(&mut changes)?;
    let mut stored = Setting::of(&stored).map_err(|error| Malformed {
        field: None,
        reason: format!("cannot read the stored settings: {error}"),
    })?;

    for pointer in T::NOT_MERGED {
        stored.forget(pointer);
    }
    for &[first, second] in T::ALTERNATIVES {
        for (chosen, other) in [(first, second), (second, first)] {
            if changes.pointer(chosen).is_some_and(is_set) {
                stored.forget(other);
            }
        }
    }

    Ok(match changes {
        // The body is not a setting, so an empty one removes nothing.
        Value::Object(members) if members.is_empty() => stored.into_json(),
        changes => stored.merge(changes),
    })
}

fn is_set(value: &Value) -> bool {
    !value.is_null() && *value != false && *value != ""
}

/// Returns the body of a request that makes the stored settings equal to `settings`: it has `null` for what is unset.
///
/// # Errors
/// Fails if `settings` cannot be represented as JSON.
pub fn to_request<T: Serialize>(settings: &T) -> serde_json::Result<Value> {
    Setting::of(settings).map(Setting::into_request)
}

/// The settings as a client has read them before it changes some. An edit that omits the others cannot undo what
/// someone else has changed since.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Baseline {
    /// The value at each JSON pointer.
    settings: Vec<(String, Value)>,
    /// The pointers of each set of [inseparable](setting::INSEPARABLE) settings.
    inseparable: Vec<Vec<String>>,
}

impl std::fmt::Debug for Baseline {
    /// Omits the settings, which may have secrets.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Baseline").finish_non_exhaustive()
    }
}

impl Baseline {
    /// Describes the settings that a request has at a JSON pointer.
    pub fn at<T: Serialize>(pointer: &str, stored: &T) -> Self {
        let mut baseline = Self::default();
        if let Ok(stored) = Setting::of(stored) {
            stored.add_to(&mut baseline, pointer.to_owned());
        }
        baseline
    }

    /// Removes from a [request](to_request) what it does not change, unless that is inseparable from what it does.
    pub fn omit_from(&self, request: &mut Value) {
        let (unchanged, changed): (Vec<_>, Vec<_>) = self
            .settings
            .iter()
            .partition(|(pointer, stored)| request.pointer(pointer) == Some(stored));

        let stated: Vec<_> = self
            .inseparable
            .iter()
            .filter(|set| changed.iter().any(|(pointer, _)| contains(set, pointer)))
            .collect();

        for (pointer, stored) in unchanged {
            // A switch that is on grants something, and stating it could undo its withdrawal.
            if *stored == true || !stated.iter().any(|set| contains(set, pointer)) {
                omit(request, pointer);
            }
        }
    }
}

/// Returns whether `pointer` leads to one of `settings`, or into it.
fn contains(settings: &[String], pointer: &str) -> bool {
    settings
        .iter()
        .filter_map(|setting| pointer.strip_prefix(setting.as_str()))
        .any(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn omit(request: &mut Value, pointer: &str) {
    let Some((parent, name)) = pointer.rsplit_once('/') else {
        return;
    };
    let Some(section) = request.pointer_mut(parent).and_then(Value::as_object_mut) else {
        return;
    };

    // An empty section would remove the stored one.
    section.remove(name);
    if section.is_empty() {
        omit(request, parent);
    }
}

/// Serializes a list whose items are edits of their own, each as by [`to_request`].
pub(crate) fn serialize_each<T: Serialize, S: Serializer>(
    items: &[T],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let requests: serde_json::Result<Vec<Value>> = items.iter().map(to_request).collect();
    requests.map_err(S::Error::custom)?.serialize(serializer)
}
