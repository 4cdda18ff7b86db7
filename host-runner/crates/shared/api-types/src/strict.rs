//! Strict JSON parsing for input that this version must understand completely, such as a request or a row of
//! the instance database. Unknown fields are rejected by name, so that a caller never assumes that they took
//! effect.

use input::json::{LenientValue, Mismatch, Path, has_more_values};
use serde::de::DeserializeOwned;

/// Maximum number of values in a request, whatever its size in bytes. This is what bounds the memory for parsing it.
pub const VALUES_MAX: usize = 500_000;

/// The input is not valid JSON of the expected shape.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct Malformed {
    /// The offending field, if any.
    pub field: Option<String>,
    /// Description of the error, with its location.
    pub reason: String,
}

impl Malformed {
    /// The detail `why` of a refusal because of a field that the agent does not know.
    pub const UNKNOWN_FIELD: &str = "unknown_field";

    /// Returns whether the input has a field that this version does not know.
    pub fn is_unknown_field(&self) -> bool {
        self.reason.starts_with("unknown field")
    }
}

/// Parses JSON and rejects unknown fields. Values are coerced as described in [`input::json`].
///
/// # Errors
/// Fails on invalid JSON, on more than [`VALUES_MAX`] values, and on a missing, mistyped, duplicate or unknown field.
pub fn from_slice<T: DeserializeOwned>(text: &[u8]) -> Result<T, Malformed> {
    let document = parse(text)?;
    match document.read() {
        Ok((value, None)) => Ok(value),
        Ok((_, Some(ignored))) => Err(unknown_field(&ignored)),
        Err(mismatch) => Err(mismatch.into()),
    }
}

/// Checks the size of a document in UTF-8, which must precede any parsing of a request.
///
/// # Errors
/// Fails if it has more than [`VALUES_MAX`] values.
pub fn check_size(text: &[u8]) -> Result<(), Malformed> {
    if has_more_values(text, VALUES_MAX) {
        let reason = format!("it has more than {VALUES_MAX} values; split it into several requests");
        return Err(Malformed { field: None, reason });
    }
    Ok(())
}

fn parse(text: &[u8]) -> Result<LenientValue, Malformed> {
    let without_field = |reason: String| Malformed { field: None, reason };
    let text = input::text::decode(text.to_vec()).map_err(|error| without_field(error.to_string()))?;

    check_size(text.as_bytes())?;
    LenientValue::parse(&text).map_err(|error| without_field(error.to_string()))
}

fn unknown_field(path: &Path<'_>) -> Malformed {
    Malformed {
        field: last_field(path),
        reason: format!("unknown field `{path}`"),
    }
}

impl From<Mismatch<'_>> for Malformed {
    fn from(Mismatch { path, error }: Mismatch<'_>) -> Self {
        let reason = if path.is_root() {
            error.message
        } else {
            format!("{path}: {}", error.message)
        };
        let field = error.field.or_else(|| last_field(&path));
        Self { field, reason }
    }
}

/// Returns the last field name of a path such as `spec.ports[0].guest`, unless it is too long to report.
fn last_field(path: &Path<'_>) -> Option<String> {
    let field = path.last_name().filter(|field| (1..=64).contains(&field.len()));
    field.map(str::to_owned)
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
    fn too_many_values_are_refused_in_any_encoding() {
        let list = |values: usize| format!("[{}0]", "0,".repeat(values - 2));
        assert!(from_slice::<Vec<u8>>(list(VALUES_MAX).as_bytes()).is_ok());

        let text = list(VALUES_MAX + 1);
        let utf16 = format!("\u{feff}{text}")
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        for bytes in [text.into_bytes(), utf16] {
            let reason = from_slice::<Vec<u8>>(&bytes).unwrap_err().reason;
            assert!(reason.contains("more than 500000 values"), "{reason}");
        }
    }

    #[test]
    fn name_instead_of_id_explains_uuid() {
        let result = from_slice::<std::collections::BTreeMap<String, uuid::Uuid>>(br#"{"to":"atlas"}"#);
        let reason = result.unwrap_err().reason;
        assert!(reason.starts_with("to: expected a UUID such as "), "{reason}");
    }
}
