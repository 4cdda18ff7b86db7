//! JSON syntax errors, with hints for common mistakes.

use super::value_error::excerpt;

/// The input is not valid JSON.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SyntaxError {
    /// The input is empty or only whitespace.
    #[error("the input is empty")]
    Empty,
    /// The input does not start like a JSON document.
    #[error("the input is not JSON: expected {{ or [, found {start:?}{remedy}")]
    NotJson {
        /// The start of the input.
        start: String,
        /// A hint that starts with `; `, or an empty string.
        remedy: &'static str,
    },
    /// The input violates the JSON grammar.
    #[error("line {line}, column {column}: {message}{remedy}")]
    Malformed {
        /// Line number, starting at 1.
        line: usize,
        /// Column number, starting at 1.
        column: usize,
        /// Description of the error.
        message: String,
        /// A hint that starts with `; `, or an empty string.
        remedy: &'static str,
    },
}

impl SyntaxError {
    pub(super) fn new(text: &str, err: &serde_json::Error) -> Self {
        let start = text.trim_start();
        if start.is_empty() {
            return Self::Empty;
        }
        if !start.starts_with(['{', '[', '/', '#', '"']) && err.line() <= 1 + lines_before(text, start) {
            return Self::NotJson {
                start: excerpt(start.lines().next().unwrap_or_default()),
                remedy: if start.starts_with("```") {
                    "; remove the ``` lines"
                } else {
                    ""
                },
            };
        }
        Self::Malformed {
            line: err.line(),
            column: err.column(),
            message: message_without_location(err),
            remedy: hint(text, err),
        }
    }
}

fn lines_before(text: &str, start: &str) -> usize {
    let before = text.len() - start.len();
    text.bytes().take(before).filter(|byte| *byte == b'\n').count()
}

/// Returns the error's message without the trailing location.
pub(super) fn message_without_location(err: &serde_json::Error) -> String {
    let full = err.to_string();
    full.rsplit_once(" at line ")
        .map_or(full.clone(), |(message, _)| message.to_owned())
}

/// Returns a hint if the offending token is valid in another language or locale.
fn hint(text: &str, err: &serde_json::Error) -> &'static str {
    let line = text
        .split('\n')
        .nth(err.line().saturating_sub(1))
        .unwrap_or_default();
    // The column counts bytes, and points at or just after the offending one.
    let upto = |column: usize| line.get(..column).unwrap_or(line);
    let before_error = upto(err.column().saturating_sub(1));
    let word_start = before_error
        .rfind([':', ',', '[', '{', ' ', '\t'])
        .map_or(0, |at| at + 1);
    let word = line.get(word_start..).unwrap_or_default().trim_start();
    let starts_with_any = |words: &[&str]| words.iter().any(|prefix| word.starts_with(prefix));
    let is_digit = |c: char| c.is_ascii_digit();
    if starts_with_any(&["//", "/*", "#"]) {
        "; JSON does not allow comments"
    } else if starts_with_any(&["NaN", "nan", "Infinity", "-Infinity", "inf", "-inf"]) {
        "; JSON does not allow this number: use null for a missing measurement"
    } else if starts_with_any(&["True", "False", "None", "undefined"]) {
        "; use true, false or null, in lower case"
    } else if starts_with_any(&["'", "“", "”", "„", "‘", "’", "«"]) {
        "; enclose strings in straight double quotes"
    } else if word.starts_with(is_digit)
        && before_error
            .trim_end()
            .strip_suffix(',')
            .is_some_and(|before| before.ends_with(is_digit))
    {
        "; use a decimal point in numbers"
    } else {
        ""
    }
}

#[cfg(test)]
mod tests {
    use super::super::from_str;

    fn error_message(text: &str) -> String {
        from_str::<serde_json::Value>(text).unwrap_err().to_string()
    }

    #[test]
    fn syntax_errors_have_location_and_hint() {
        for (text, expected) in [
            ("", "the input is empty"),
            ("\n \n", "the input is empty"),
            (
                "```json\n{}\n```",
                "the input is not JSON: expected { or [, found \"```json\"; remove the ``` lines",
            ),
            (
                "format: 1\n",
                "the input is not JSON: expected { or [, found \"format: 1\"",
            ),
            (
                "<html>",
                "the input is not JSON: expected { or [, found \"<html>\"",
            ),
            (
                "{\n  // the pool\n  \"a\": 1}",
                "line 2, column 3: key must be a string; JSON does not allow comments",
            ),
            (
                "# the pool\n{}",
                "line 1, column 1: expected value; JSON does not allow comments",
            ),
            (
                "{\"a\": NaN}",
                "line 1, column 7: expected value; JSON does not allow this number: use null for a missing measurement",
            ),
            (
                "{\"a\": [1, -Infinity]}",
                "line 1, column 12: invalid number; JSON does not allow this number: use null for a missing measurement",
            ),
            (
                "{\"a\": True}",
                "line 1, column 7: expected value; use true, false or null, in lower case",
            ),
            (
                "{'a': 1}",
                "line 1, column 2: key must be a string; enclose strings in straight double quotes",
            ),
            (
                "{\"a\": “b”}",
                "line 1, column 7: expected value; enclose strings in straight double quotes",
            ),
            (
                "{\"a\": 1,5}",
                "line 1, column 9: key must be a string; use a decimal point in numbers",
            ),
            ("{\"a\": 1,}", "line 1, column 9: trailing comma"),
            ("{\"a\": 1", "line 1, column 7: EOF while parsing an object"),
        ] {
            assert_eq!(error_message(text), expected, "{text}");
        }
    }
}
