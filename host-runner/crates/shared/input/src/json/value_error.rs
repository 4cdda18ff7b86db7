//! Deserialization errors, worded for users rather than in terms of Rust types.

use std::fmt::{self, Display};

use serde::de::{self, Expected, Unexpected};

/// Maximum length of input quoted in a message, in characters.
const QUOTED_CHARS_MAX: usize = 40;

/// A JSON value does not match the expected type.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ValueError {
    /// The offending field, if it is a direct child of the value.
    pub field: Option<String>,
    /// What was found and what was expected.
    pub message: String,
}

impl ValueError {
    pub(super) fn new(message: impl Into<String>) -> Self {
        Self {
            field: None,
            message: message.into(),
        }
    }

    fn for_field(field: &str, message: String) -> Self {
        Self {
            field: Some(field.chars().take(QUOTED_CHARS_MAX).collect()),
            message,
        }
    }

    /// Rewords a missing-field error if the field was present but `null`.
    pub(super) fn with_null_fields(self, null_fields: &[&str]) -> Self {
        match self.field {
            Some(field)
                if null_fields.contains(&field.as_str()) && self.message == missing_field_message(&field) =>
            {
                let message = format!("required field `{field}` is null");
                Self::for_field(&field, message)
            }
            _ => self,
        }
    }
}

fn missing_field_message(field: &str) -> String {
    format!("missing field `{field}`")
}

impl de::Error for ValueError {
    fn custom<T: Display>(message: T) -> Self {
        let message = message.to_string();
        // The `uuid` crate reports a character position, but the usual mistake is a name instead of an ID.
        if message.starts_with("UUID parsing failed") {
            return Self::new(
                "expected a UUID such as 0198c0de-0000-7000-8000-000000000000; names are not accepted here"
                    .to_owned(),
            );
        }
        Self::new(message)
    }

    fn invalid_type(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::new(format!(
            "expected {}, found {}",
            describe_expected(expected),
            DisplayUnexpected(&found)
        ))
    }

    fn invalid_value(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::invalid_type(found, expected)
    }

    fn invalid_length(length: usize, expected: &dyn Expected) -> Self {
        Self::new(format!(
            "expected {}, found {length} values",
            describe_expected(expected)
        ))
    }

    fn unknown_variant(found: &str, known: &'static [&'static str]) -> Self {
        Self::new(format!(
            "unknown value `{}`; valid values are {}",
            excerpt(found),
            DisplayList(known)
        ))
    }

    fn unknown_field(field: &str, known: &'static [&'static str]) -> Self {
        let quoted = excerpt(field);
        let message = match known.iter().find(|known| is_likely_typo(known, field)) {
            Some(suggestion) => format!("unknown field `{quoted}`; did you mean `{suggestion}`?"),
            None if known.is_empty() => format!("unknown field `{quoted}`; no fields are allowed here"),
            None => format!(
                "unknown field `{quoted}`; valid fields are {}",
                DisplayList(known)
            ),
        };
        Self::for_field(field, message)
    }

    fn missing_field(field: &'static str) -> Self {
        Self::for_field(field, missing_field_message(field))
    }

    fn duplicate_field(field: &'static str) -> Self {
        Self::for_field(field, format!("duplicate field `{field}`"))
    }
}

/// Returns whether two names have the same letters and digits, ignoring order and case.
fn is_likely_typo(known: &str, written: &str) -> bool {
    let letters = |word: &str| {
        let mut letters: Vec<char> = (word.chars().filter(char::is_ascii_alphanumeric))
            .map(|c| c.to_ascii_lowercase())
            .collect();
        letters.sort_unstable();
        letters
    };
    letters(known) == letters(written)
}

/// Translates serde's description of an expected type, which uses Rust type names.
fn describe_expected(expected: &dyn Expected) -> String {
    let original = expected.to_string();
    let description = match original.as_str() {
        "u8" => "an integer from 0 to 255",
        "u16" => "an integer from 0 to 65535",
        "u32" => "an integer from 0 to 4294967295",
        "u64" | "usize" => "a non-negative integer",
        "i8" | "i16" | "i32" | "i64" | "isize" => "an integer",
        "f32" | "f64" => "a number with a decimal point",
        "a boolean" => "true or false",
        "a string" | "a borrowed string" => "a quoted string",
        "a sequence" => "a list",
        "a map" => "an object",
        "variant identifier" => "a quoted keyword",
        original if original.starts_with("struct ") || original.starts_with("internally tagged enum") => {
            "an object"
        }
        original => original,
    };
    description.to_owned()
}

struct DisplayUnexpected<'a>(&'a Unexpected<'a>);

impl Display for DisplayUnexpected<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Unexpected::Bool(value) => value.fmt(f),
            Unexpected::Unsigned(value) => value.fmt(f),
            Unexpected::Signed(value) => value.fmt(f),
            Unexpected::Float(value) => value.fmt(f),
            Unexpected::Str(text) => write!(f, "{:?}", excerpt(text)),
            Unexpected::Unit | Unexpected::Option => f.write_str("null"),
            Unexpected::Seq => f.write_str("a list"),
            Unexpected::Map => f.write_str("an object"),
            other => other.fmt(f),
        }
    }
}

/// Truncates untrusted text and replaces its control characters, so that it is safe to quote in a message.
pub(super) fn excerpt(text: &str) -> String {
    let mut short: String = (text.chars().take(QUOTED_CHARS_MAX))
        .map(|c| if c.is_control() { '\u{fffd}' } else { c })
        .collect();
    if text.chars().nth(QUOTED_CHARS_MAX).is_some() {
        short.push('…');
    }
    short
}

struct DisplayList(&'static [&'static str]);

impl Display for DisplayList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, word) in self.0.iter().enumerate() {
            let separator = match number {
                0 => "",
                _ if number + 1 == self.0.len() => " and ",
                _ => ", ",
            };
            write!(f, "{separator}`{word}`")?;
        }
        Ok(())
    }
}
