//! Strict JSON parsing for input that this version must understand completely, such as a request or a row of
//! the instance database. Unknown fields are rejected by name, so that a caller never assumes that they took
//! effect.

use input::json::{LenientValue, ValueError};
use serde::de::DeserializeOwned;

/// The input is not valid JSON of the expected shape.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct Malformed {
    /// The offending field, if any.
    pub field: Option<String>,
    /// Description of the error, with its location.
    pub reason: String,
}

/// Parses JSON and rejects unknown fields. Values are coerced as described in [`input::json`].
///
/// # Errors
/// Fails on invalid JSON, and on a missing, mistyped, duplicate or unknown field.
pub fn from_slice<T: DeserializeOwned>(text: &[u8]) -> Result<T, Malformed> {
    let without_field = |reason: String| Malformed { field: None, reason };
    let text = input::text::decode(text.to_vec()).map_err(|error| without_field(error.to_string()))?;
    let document = LenientValue::parse(&text).map_err(|error| without_field(error.to_string()))?;
    let mut track = serde_path_to_error::Track::new();
    let mut unknown = None;
    let tracked = serde_path_to_error::Deserializer::new(document, &mut track);
    let result = serde_ignored::deserialize(tracked, |path| {
        unknown.get_or_insert_with(|| path.to_string());
    });
    let value = result.map_err(|ValueError { field, message }| {
        let path = track.path();
        let is_nested = path.iter().next().is_some();
        Malformed {
            field: field.or_else(|| last_field(&path.to_string())),
            reason: if is_nested {
                format!("{path}: {message}")
            } else {
                message
            },
        }
    })?;
    match unknown {
        None => Ok(value),
        Some(path) => Err(Malformed {
            field: last_field(&path),
            reason: format!("unknown field `{path}`"),
        }),
    }
}

/// Returns the last field name of a path such as `spec.ports[0].guest`, unless it is too long to report.
fn last_field(path: &str) -> Option<String> {
    let field = path
        .rsplit('.')
        .find(|part| !part.is_empty() && !part.starts_with(|c: char| c.is_ascii_digit() || c == '['))?;
    let field = field.split('[').next()?;
    (!field.is_empty() && field.len() <= 64).then(|| field.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::CreateInstance;

    fn parse_error(json: &str) -> Malformed {
        from_slice::<CreateInstance>(json.as_bytes()).unwrap_err()
    }

    #[test]
    fn error_names_offending_field_at_any_depth() {
        let request = |spec: &str| format!(r#"{{"generation":1,"start":true,"spec":{spec}}}"#);
        let spec = |more: &str| {
            request(&format!(
                r#"{{"name":"a","image":"b","vcpus":1,"memory_mib":64{more}}}"#
            ))
        };
        let cases = [
            (
                spec("").replace("\"start\"", "\"colour\":1,\"start\""),
                Some("colour"),
            ),
            (spec(r#","colour":"red""#), Some("colour")),
            (
                spec(r#","disks":[{"size_mib":1,"colour":"red"}]"#),
                Some("colour"),
            ),
            (spec(r#","disks":[{"size_mib":"1 GB"}]"#), Some("size_mib")),
            (spec(r#","placement":{"colour":1}"#), Some("colour")),
            (
                request(r#"{"name":"a","image":"b","vcpus":"two","memory_mib":64}"#),
                Some("vcpus"),
            ),
            (r#"{"generation":1,"start":true}"#.to_owned(), Some("spec")),
            (
                r#"{"generation":1,"generation":1}"#.to_owned(),
                Some("generation"),
            ),
            (r#"{"generation":"#.to_owned(), None),
            (spec("") + "x", None),
        ];
        assert!(from_slice::<CreateInstance>(spec("").as_bytes()).is_ok());
        for (json, field) in cases {
            assert_eq!(parse_error(&json).field.as_deref(), field, "{json}");
        }
    }

    #[test]
    fn name_instead_of_id_explains_uuid() {
        let result = from_slice::<std::collections::BTreeMap<String, uuid::Uuid>>(br#"{"to":"atlas"}"#);
        let reason = result.unwrap_err().reason;
        assert!(reason.starts_with("to: expected a UUID such as "), "{reason}");
    }
}
