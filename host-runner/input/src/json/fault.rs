//! What is wrong with a value, in a person's words.

use std::fmt::{self, Display};

use serde::de::{self, Expected, Unexpected};

/// How much of a value is quoted.
const QUOTED_MAX: usize = 40;

/// What is wrong with a value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{what}")]
pub struct Fault {
    /// The member at fault, where it is one of the value's own.
    pub field: Option<String>,
    /// What is wrong, and what would be right.
    pub what: String,
}

impl Fault {
    pub(super) fn new(what: impl Into<String>) -> Self {
        Self {
            field: None,
            what: what.into(),
        }
    }

    fn about(field: &str, what: String) -> Self {
        Self {
            field: Some(field.chars().take(QUOTED_MAX).collect()),
            what,
        }
    }

    /// The same, where some members stand there without a value.
    pub(super) fn with_empty(self, empty: &[String]) -> Self {
        match self.field {
            Some(field) if empty.contains(&field) && self.what == missing(&field) => {
                let what = format!("`{field}` is null, and must be given");
                Self::about(&field, what)
            }
            _ => self,
        }
    }
}

fn missing(field: &str) -> String {
    format!("`{field}` is missing")
}

impl de::Error for Fault {
    fn custom<T: Display>(what: T) -> Self {
        let what = what.to_string();
        // The library speaks of a character's place, where most often a name stands for an id.
        if what.starts_with("UUID parsing failed") {
            return Self::new(
                "an id is expected, a UUID such as 0198c0de-0000-7000-8000-000000000000; a name does not do here".to_owned(),
            );
        }
        Self::new(what)
    }

    fn invalid_type(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::new(format!(
            "{} is expected, not {}",
            in_words(expected),
            Found(&found)
        ))
    }

    fn invalid_value(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::invalid_type(found, expected)
    }

    fn invalid_length(length: usize, expected: &dyn Expected) -> Self {
        Self::new(format!("{} is expected, not {length} values", in_words(expected)))
    }

    fn unknown_variant(found: &str, known: &'static [&'static str]) -> Self {
        Self::new(format!(
            "there is no `{}`; there are {}",
            shortened(found),
            Listed(known)
        ))
    }

    fn unknown_field(field: &str, known: &'static [&'static str]) -> Self {
        let shown = shortened(field);
        let what = match known.iter().find(|known| is_slip(known, field)) {
            Some(near) => format!("there is no `{shown}` here; is `{near}` meant?"),
            None if known.is_empty() => format!("there is no `{shown}` here, and nothing else"),
            None => format!("there is no `{shown}` here; there are {}", Listed(known)),
        };
        Self::about(field, what)
    }

    fn missing_field(field: &'static str) -> Self {
        Self::about(field, missing(field))
    }

    fn duplicate_field(field: &'static str) -> Self {
        Self::about(field, format!("`{field}` is there twice"))
    }
}

/// The same letters in another order, or in another case.
fn is_slip(known: &str, written: &str) -> bool {
    let letters = |word: &str| {
        let mut letters: Vec<char> = (word.chars().filter(char::is_ascii_alphanumeric))
            .map(|c| c.to_ascii_lowercase())
            .collect();
        letters.sort_unstable();
        letters
    };
    letters(known) == letters(written)
}

/// serde's own words name Rust's types.
fn in_words(expected: &dyn Expected) -> String {
    let said = expected.to_string();
    let words = match said.as_str() {
        "u8" => "a whole number from 0 to 255",
        "u16" => "a whole number from 0 to 65535",
        "u32" => "a whole number from 0 to 4294967295",
        "u64" | "usize" => "a whole number that is not negative",
        "i8" | "i16" | "i32" | "i64" | "isize" => "a whole number",
        "f32" | "f64" => "a number with a decimal point",
        "a boolean" => "true or false",
        "a string" | "a borrowed string" => "a text in quotes",
        "a sequence" => "a list",
        "a map" => "an object",
        "variant identifier" => "a word in quotes",
        said if said.starts_with("struct ") || said.starts_with("internally tagged enum") => "an object",
        said => said,
    };
    words.to_owned()
}

struct Found<'a>(&'a Unexpected<'a>);

impl Display for Found<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Unexpected::Bool(value) => value.fmt(f),
            Unexpected::Unsigned(value) => value.fmt(f),
            Unexpected::Signed(value) => value.fmt(f),
            Unexpected::Float(value) => value.fmt(f),
            Unexpected::Str(text) => write!(f, "{:?}", shortened(text)),
            Unexpected::Unit | Unexpected::Option => f.write_str("null"),
            Unexpected::Seq => f.write_str("a list"),
            Unexpected::Map => f.write_str("an object"),
            other => other.fmt(f),
        }
    }
}

/// Enough to find it, and never a whole hostile text.
pub(super) fn shortened(text: &str) -> String {
    let mut short: String = (text.chars().take(QUOTED_MAX))
        .map(|c| if c.is_control() { '\u{fffd}' } else { c })
        .collect();
    if text.chars().nth(QUOTED_MAX).is_some() {
        short.push('…');
    }
    short
}

struct Listed(&'static [&'static str]);

impl Display for Listed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, word) in self.0.iter().enumerate() {
            let between = match number {
                0 => "",
                _ if number + 1 == self.0.len() => " and ",
                _ => ", ",
            };
            write!(f, "{between}`{word}`")?;
        }
        Ok(())
    }
}
