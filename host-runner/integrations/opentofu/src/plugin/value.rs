//! Configurations, plans and states: objects whose values may be null or not known yet.

use std::collections::BTreeMap;

use rmpv::Value;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::proto::DynamicValue;

#[derive(Debug, thiserror::Error)]
pub enum ValueError {
    #[error("`{attribute}` must be {expected}")]
    Invalid {
        attribute: &'static str,
        expected: String,
    },
    #[error("cannot decode a value: {0}")]
    Decode(#[from] rmp_serde::decode::Error),
    #[error("cannot encode a value: {0}")]
    Encode(#[from] rmp_serde::encode::Error),
    #[error("cannot convert a value: {0}")]
    Json(#[from] serde_json::Error),
}

/// Returns the placeholder for a value that is known only after apply.
pub fn unknown() -> Value {
    Value::Ext(0, vec![0])
}

/// Returns whether any part of the value is unknown. The protocol uses extension types for nothing else.
pub fn has_unknown(value: &Value) -> bool {
    match value {
        Value::Ext(..) => true,
        Value::Array(items) => items.iter().any(has_unknown),
        Value::Map(entries) => entries.iter().any(|(_, value)| has_unknown(value)),
        _ => false,
    }
}

/// The attributes of a resource, a data source or the provider.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Object(BTreeMap<String, Value>);

impl Object {
    /// Decodes an object. `None` stands for a resource that does not exist.
    pub fn decode(value: Option<&DynamicValue>) -> Result<Option<Self>, ValueError> {
        match value {
            Some(value) if !value.msgpack.is_empty() => Ok(rmp_serde::from_slice(&value.msgpack)?),
            Some(value) if !value.json.is_empty() => Ok(serde_json::from_slice(&value.json)?),
            _ => Ok(None),
        }
    }

    pub fn encode(object: Option<&Self>) -> Result<DynamicValue, ValueError> {
        Ok(DynamicValue {
            msgpack: rmp_serde::to_vec(&object)?,
            json: Vec::new(),
        })
    }

    pub fn from_typed(state: &impl Serialize) -> Result<Self, ValueError> {
        Ok(serde_json::from_value(serde_json::to_value(state)?)?)
    }

    /// Converts to a struct. Attributes that are null or not entirely known count as absent.
    pub fn to_typed<T: DeserializeOwned>(&self) -> Result<T, ValueError> {
        let mut known = self.0.clone();
        known.retain(|_, value| !value.is_nil() && !has_unknown(value));
        Ok(serde_json::from_value(serde_json::to_value(known)?)?)
    }

    pub fn get(&self, name: &str) -> &Value {
        self.0.get(name).unwrap_or(&Value::Nil)
    }

    pub fn is_known(&self, name: &str) -> bool {
        !has_unknown(self.get(name))
    }

    pub fn is_entirely_known(&self) -> bool {
        !self.0.values().any(has_unknown)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &Value)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value))
    }
}

impl<'a> FromIterator<(&'a str, Value)> for Object {
    fn from_iter<I: IntoIterator<Item = (&'a str, Value)>>(attributes: I) -> Self {
        let owned = |(name, value): (&str, Value)| (name.to_owned(), value);
        Self(attributes.into_iter().map(owned).collect())
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    #[serde(default)]
    struct State {
        id: Option<Uuid>,
        sizes: Vec<u32>,
    }

    #[test]
    fn unknown_values_survive_the_wire_and_are_absent_from_structs() {
        // Type 12 is an unknown value with refinements, such as "not null".
        let refined = Value::Ext(12, vec![0x81, 0x01, 0xc2]);
        let sizes = Value::Array(vec![1.into(), refined]);
        let object = Object::from_iter([("id", unknown()), ("sizes", sizes)]);
        let encoded = Object::encode(Some(&object)).unwrap();
        assert_eq!(Object::decode(Some(&encoded)).unwrap().as_ref(), Some(&object));
        assert!(!object.is_entirely_known());
        assert_eq!(object.to_typed::<State>().unwrap(), State::default());
    }

    #[test]
    fn ids_are_strings() {
        let state = State {
            id: Some(Uuid::max()),
            sizes: vec![64],
        };
        let object = Object::from_typed(&state).unwrap();
        assert_eq!(object.get("id"), &Value::from(Uuid::max().to_string()));
        assert_eq!(object.to_typed::<State>().unwrap(), state);
    }
}
