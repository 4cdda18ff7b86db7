//! Decodes definition files and the values in them.

use uuid::Uuid;

use crate::DEFINITION_BYTES_MAX;
use crate::error::FormatError;

/// Decodes a definition, with `\n` as its line ending.
pub(crate) fn decode(bytes: &[u8]) -> Result<String, FormatError> {
    if bytes.len() > DEFINITION_BYTES_MAX {
        return Err(FormatError::TooLarge);
    }
    let text = input::text::decode_declared(bytes)?;
    let content = text
        .trim_start_matches('\u{feff}')
        .trim_end_matches(['\0', '\u{1a}']);
    Ok(content.replace("\r\n", "\n").replace('\r', "\n"))
}

/// Replaces each `marker` and two hex digits by that byte.
pub(crate) fn unescape(text: &str, marker: u8) -> String {
    let digit = |byte: u8| char::from(byte).to_digit(16);
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let [first, tail @ ..] = rest {
        rest = tail;
        if *first == marker
            && let [high, low, after @ ..] = tail
            && let (Some(high), Some(low)) = (digit(*high), digit(*low))
            && let Ok(byte) = u8::try_from(high * 16 + low)
        {
            bytes.push(byte);
            rest = after;
        } else {
            bytes.push(*first);
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

pub(crate) fn number(key: &str, value: &str) -> Result<u64, FormatError> {
    value
        .trim()
        .parse()
        .map_err(|_| FormatError::invalid(key, value, "a whole number"))
}

pub(crate) fn optional_number(key: &str, value: Option<&str>) -> Result<Option<u64>, FormatError> {
    value.map(|value| number(key, value)).transpose()
}

pub(crate) fn boolean(key: &str, value: &str) -> Result<bool, FormatError> {
    match value.trim().to_ascii_lowercase().as_str() {
        "1" | "true" | "yes" | "on" => Ok(true),
        "0" | "false" | "no" | "off" => Ok(false),
        _ => Err(FormatError::invalid(key, value, "true or false (1 or 0)")),
    }
}

pub(crate) fn optional_boolean(key: &str, value: Option<&str>) -> Result<Option<bool>, FormatError> {
    value.map(|value| boolean(key, value)).transpose()
}

/// Returns whether a value switches its setting off, so that omitting the setting changes nothing.
pub(crate) fn is_off(value: &str) -> bool {
    ["", "0", "false", "no", "off", "none"]
        .iter()
        .any(|off| value.eq_ignore_ascii_case(off))
}

/// Parses 32 hex digits, with any spaces, dashes and braces.
pub(crate) fn uuid(key: &str, value: &str) -> Result<Uuid, FormatError> {
    Uuid::try_parse(&value.replace([' ', '-', '{', '}'], ""))
        .map_err(|_| FormatError::invalid(key, value, "a UUID"))
}

/// Splits a name such as `scsi10` into `scsi` and 10.
pub(crate) fn split_index(name: &str) -> Option<(&str, u8)> {
    let stem = name.trim_end_matches(|c: char| c.is_ascii_digit());
    Some((stem, name.strip_prefix(stem)?.parse().ok()?))
}

/// Returns whether `word` is in a list separated by white space.
pub(crate) fn is_listed(list: &str, word: &str) -> bool {
    list.split_ascii_whitespace().any(|entry| entry == word)
}
