//! Compose's variables: the `.env` file, and interpolation such as `${NAME:-default}`.

use std::collections::BTreeMap;

use serde::Serialize;
use ts_rs::TS;

use crate::paths::{HOME_DIR, PROJECT_DIR};
use crate::yaml::SyntaxError;

/// Stands for the value of a required variable that is missing, so that the text around it is not judged yet.
pub(crate) const UNKNOWN: char = '…';
const DEPTH_MAX: usize = 20;
/// Variables that refer to each other can double the text with each line.
const EXPANDED_BYTES_MAX: usize = 2_000_000;

/// A variable that the project uses, and that has no value. A blank password counts too.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, TS)]
pub struct MissingVariable {
    pub name: String,
    /// Whether its name suggests that a random value will do.
    pub is_password: bool,
    /// Whether Compose refuses to go on without it. Otherwise it stands for an empty text.
    pub is_required: bool,
}

#[derive(Debug)]
pub(crate) struct Variables<'a> {
    given: &'a BTreeMap<String, String>,
    from_file: BTreeMap<String, String>,
    /// Whether each is required.
    missing: BTreeMap<String, bool>,
    expanded_bytes: usize,
}

pub(crate) struct SavedVariables(BTreeMap<String, String>);

impl<'a> Variables<'a> {
    pub(crate) fn new(given: &'a BTreeMap<String, String>) -> Self {
        // Compose runs as root, in the project's folder.
        let predefined = [("PWD", PROJECT_DIR), ("HOME", HOME_DIR)];
        let from_file = predefined
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into();
        Self {
            given,
            from_file,
            missing: BTreeMap::new(),
            expanded_bytes: 0,
        }
    }

    /// Sets a variable that Compose or its shell provides.
    pub(crate) fn define(&mut self, name: &str, value: &str) {
        self.from_file.insert(name.to_owned(), value.to_owned());
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.given
            .get(name)
            .or(self.from_file.get(name))
            .map(String::as_str)
    }

    pub(crate) fn into_missing(self) -> Vec<MissingVariable> {
        let describe = |(name, is_required): (String, bool)| MissingVariable {
            is_password: is_password(&name),
            is_required,
            name,
        };
        self.missing.into_iter().map(describe).collect()
    }

    /// Returns the values from files, to be restored at the end of an included project.
    pub(crate) fn save(&self) -> SavedVariables {
        SavedVariables(self.from_file.clone())
    }

    /// Makes the saved values win over those that were loaded since.
    pub(crate) fn prefer(&mut self, saved: &SavedVariables) {
        self.from_file.extend(saved.0.clone());
    }

    pub(crate) fn restore(&mut self, saved: SavedVariables) {
        self.from_file = saved.0;
    }

    /// Returns the names that a file of variables defines, as far as it can be read.
    pub(crate) fn names_in(text: &str) -> Vec<String> {
        let given = BTreeMap::new();
        let mut variables = Variables::new(&given);
        variables.from_file.clear();

        let _compose_reports_it = variables.load(text);
        variables.from_file.into_keys().collect()
    }

    /// Reads a `.env` file.
    pub(crate) fn load(&mut self, text: &str) -> Result<(), SyntaxError> {
        let mut rest = text.trim_start_matches('\u{feff}').trim_start();
        while !rest.is_empty() {
            let line_number = || {
                text[..text.len() - rest.len()]
                    .split('\n')
                    .count()
                    .try_into()
                    .unwrap_or(u32::MAX)
            };
            rest = self
                .load_entry(rest)
                .map_err(|message| (line_number(), message))?
                .trim_start();
        }
        Ok(())
    }

    /// Reads the entry or comment at the start of `text`, and returns the rest.
    fn load_entry<'t>(&mut self, text: &'t str) -> Result<&'t str, String> {
        let (line, next_lines) = text.split_once('\n').unwrap_or((text, ""));
        if line.starts_with('#') {
            return Ok(next_lines);
        }
        let (name, value) = line
            .split_once(['=', ':'])
            .map_or((line, None), |(name, value)| (name, Some(value.trim_start())));
        let name = name.strip_prefix("export ").unwrap_or(name).trim();
        if !name
            .chars()
            .all(|next| next.is_alphanumeric() || "_.-[]".contains(next))
        {
            return Err("expected NAME=VALUE".to_owned());
        }
        let Some(value) = value else {
            return Ok(next_lines);
        };
        let (value, rest) = match value.chars().next() {
            Some(quote @ ('"' | '\'')) => {
                let (quoted, rest) = split_quoted(&text[line.len() - value.len() + 1..], quote)
                    .ok_or("a quote is not closed")?;
                (
                    if quote == '"' {
                        self.interpolate(&quoted.replace("\\$", "$$"))?
                    } else {
                        quoted.to_owned()
                    },
                    rest,
                )
            }
            _ => (
                self.interpolate(value.split(" #").next().unwrap_or_default().trim_end())?,
                next_lines,
            ),
        };
        self.from_file.insert(name.to_owned(), value);
        Ok(rest)
    }

    pub(crate) fn interpolate(&mut self, text: &str) -> Result<String, String> {
        self.expand(text, 0)
    }

    fn expand(&mut self, mut text: &str, depth: usize) -> Result<String, String> {
        let mut result = String::new();
        while let Some((before, after)) = text.split_once('$') {
            if depth > DEPTH_MAX || self.expanded_bytes > EXPANDED_BYTES_MAX {
                return Err("the variables are nested too deeply, or expand too far".to_owned());
            }
            let (value, rest) = match (after.strip_prefix('{'), split_name(after)) {
                (Some(inner), _) => {
                    let (expression, rest) =
                        split_braces(inner).ok_or("`${` is not closed; write a dollar sign as `$$`")?;
                    (self.evaluate(expression, depth)?, rest)
                }
                (None, ("", _)) => ("$".to_owned(), after.strip_prefix('$').unwrap_or(after)),
                (None, (name, rest)) => (self.evaluate(name, depth)?, rest),
            };
            self.expanded_bytes += value.len();
            result.extend([before, &value]);
            text = rest;
        }
        Ok(result + text)
    }

    /// Evaluates what is between `${` and `}`.
    fn evaluate(&mut self, expression: &str, depth: usize) -> Result<String, String> {
        let (name, modifier) = split_name(expression);
        let value = self
            .get(name)
            .filter(|value| !(value.is_empty() && modifier.starts_with(':')));
        let mut argument = modifier.strip_prefix(':').unwrap_or(modifier).chars();
        let operator = argument.next();
        if name.is_empty() || !(modifier.is_empty() || matches!(operator, Some('-' | '+' | '?'))) {
            return Err(format!(
                "${{{expression}}} is not a variable; write a default as ${{NAME:-default}}"
            ));
        }
        match (operator, value) {
            (Some('-'), None) | (Some('+'), Some(_)) => self.expand(argument.as_str(), depth + 1),
            (Some('+'), None) => Ok(String::new()),
            (Some('?'), None) => {
                self.missing.insert(name.to_owned(), true);
                Ok(UNKNOWN.to_string())
            }
            (None, None) => {
                self.missing.entry(name.to_owned()).or_default();
                Ok(String::new())
            }
            // Sample files leave their passwords blank. One that the user has set to nothing stays so.
            (None, Some("")) if is_password(name) && !self.given.contains_key(name) => {
                self.missing.entry(name.to_owned()).or_default();
                Ok(String::new())
            }
            (_, value) => Ok(value.unwrap_or_default().to_owned()),
        }
    }
}

fn is_password(name: &str) -> bool {
    let name = name.to_uppercase();
    let last_word = name
        .trim_end_matches("_KEY")
        .rsplit('_')
        .next()
        .unwrap_or_default();
    last_word.ends_with("PASSWORD") || matches!(last_word, "PASS" | "PASSWD" | "PW" | "SECRET")
}

fn split_name(text: &str) -> (&str, &str) {
    let is_part = |(at, next): &(usize, char)| {
        next.is_ascii_alphabetic() || *next == '_' || (*at > 0 && next.is_ascii_digit())
    };
    text.split_at(text.char_indices().take_while(is_part).count())
}

/// Splits at the brace that closes an open one.
fn split_braces(text: &str) -> Option<(&str, &str)> {
    let mut open = 1;
    text.split_once(|next| {
        open += i32::from(next == '{') - i32::from(next == '}');
        open == 0
    })
}

/// Splits at the first `quote` that is not escaped.
fn split_quoted(text: &str, quote: char) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    text.split_once(|next| {
        let is_end = next == quote && !is_escaped;
        is_escaped = next == '\\' && !is_escaped;
        is_end
    })
}
