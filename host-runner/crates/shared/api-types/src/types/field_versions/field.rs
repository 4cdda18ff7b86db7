//! The parts of an entry's settings that change independently.

use serde_json::Value;

/// A part of the settings that changes as one. What only makes sense together, such as a server and its password,
/// must be in the same field.
#[doc(hidden)]
#[derive(Debug, Clone, Copy)]
pub struct Field {
    pub(super) pointer: &'static str,
    pub(super) is_list: bool,
    pub(super) strictness: fn(&Value) -> i64,
}

impl Field {
    /// Everything that no other field covers.
    pub const REST: Self = Self::at("");

    /// The member at a JSON pointer. It is `null` while it is unset.
    pub const fn at(pointer: &'static str) -> Self {
        Self {
            pointer,
            is_list: false,
            strictness: |_| 0,
        }
    }

    /// A list whose items change independently, and keep their order.
    pub const fn list(pointer: &'static str) -> Self {
        Self {
            is_list: true,
            ..Self::at(pointer)
        }
    }

    /// A switch that admits more while it is on.
    pub const fn permission(pointer: &'static str) -> Self {
        Self::at(pointer).ranked_by(|is_on| i64::from(*is_on != true))
    }

    /// An upper limit, which may be unset.
    pub const fn limit(pointer: &'static str) -> Self {
        Self::at(pointer).ranked_by(|limit| limit.as_i64().map_or(i64::MIN, i64::saturating_neg))
    }

    /// A list of those who are admitted. The removal of an item wins over its change.
    pub const fn admitted(pointer: &'static str) -> Self {
        Self::list(pointer).ranked_by(|item| i64::from(item.is_null()))
    }

    /// Makes the value that ranks higher win a conflict. In a list this ranks items, and `null` stands for a removal.
    #[must_use]
    pub const fn ranked_by(self, strictness: fn(&Value) -> i64) -> Self {
        Self { strictness, ..self }
    }

    /// Returns whether a value of this field deletes the whole entry.
    pub(super) fn deletes(&self, value: &Value) -> bool {
        self.pointer.is_empty() && value.is_null()
    }
}

/// Returns the value of each field.
pub(super) fn split(fields: &[Field], mut settings: Value) -> Vec<Value> {
    // In reverse, so that a field is taken out before the one that contains it.
    let take = |field: &Field| match field.pointer.rsplit_once('/') {
        Some((parent, name)) => {
            let section = settings.pointer_mut(parent).and_then(Value::as_object_mut);
            section
                .and_then(|section| section.remove(name))
                .unwrap_or_default()
        }
        None => settings.take(),
    };

    let mut values: Vec<Value> = fields.iter().rev().map(take).collect();
    values.reverse();
    values
}

/// Reverses [`split`]. A field is left out if the section that would contain it is unset.
pub(super) fn assemble(fields: &[Field], values: Vec<Value>) -> Value {
    let mut settings = Value::Null;
    for (field, value) in fields.iter().zip(values) {
        let Some((parent, name)) = field.pointer.rsplit_once('/') else {
            settings = value;
            continue;
        };

        let section = settings.pointer_mut(parent).and_then(Value::as_object_mut);
        if let Some(section) = section.filter(|_| !value.is_null()) {
            section.insert(name.to_owned(), value);
        }
    }
    settings
}
