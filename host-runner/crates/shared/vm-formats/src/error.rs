//! Reasons why a definition cannot be read at all.

use api_types::{ImportEffect, ImportNote, ImportTopic};
use input::text::DecodeError;

use crate::DEFINITION_BYTES_MAX;
use crate::notes::{excerpt, note};

/// A definition cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    /// The file exceeds [`DEFINITION_BYTES_MAX`].
    #[error(
        "the file is larger than {} MiB, the limit for a VM definition; choose the definition, not a disk",
        DEFINITION_BYTES_MAX >> 20
    )]
    TooLarge,
    /// The file is not text in a known encoding.
    #[error(transparent)]
    Encoding(#[from] DecodeError),
    /// The file has a document type declaration.
    #[error("the XML has a DOCTYPE, which could define entities and is not accepted; remove it")]
    Doctype,
    /// The file is not well-formed XML.
    #[error("the XML is malformed: {0}; correct it, or export the VM again")]
    Xml(String),
    /// The file is of another format.
    #[error("the file is not {expected}; {remedy}")]
    WrongFormat {
        /// The format that was to be read.
        expected: &'static str,
        /// How to get such a file.
        remedy: &'static str,
    },
    /// A line has the wrong syntax.
    #[error("line {line} is not of the form {expected}; correct or remove it")]
    Syntax {
        /// Line number, starting at 1.
        line: usize,
        /// The syntax of a line.
        expected: &'static str,
    },
    /// A setting has an invalid value.
    #[error("{key} is {value:?}, but must be {expected}; correct it")]
    InvalidValue {
        /// Name of the setting.
        key: String,
        /// The start of its value.
        value: String,
        /// Description of the valid values.
        expected: &'static str,
    },
    /// A required setting is absent.
    #[error("the definition has no {0}; add it, or export the VM again")]
    Missing(&'static str),
    /// A count exceeds its limit.
    #[error("the definition has more than {max} {what}, which is the limit; remove some")]
    TooMany {
        /// What is counted.
        what: &'static str,
        /// The limit.
        max: usize,
    },
}

impl FormatError {
    pub(crate) fn invalid(key: &str, value: &str, expected: &'static str) -> Self {
        Self::InvalidValue {
            key: excerpt(key),
            value: excerpt(value),
            expected,
        }
    }

    /// Returns the error as a note that blocks the import.
    pub fn to_note(&self) -> ImportNote {
        note(
            ImportEffect::Blocked,
            ImportTopic::Definition,
            "",
            &self.to_string(),
        )
    }
}
