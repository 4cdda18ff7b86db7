//! The syntax of a Proxmox VE configuration. Readers remove the values that they understand, so that the rest can
//! be reported.

use std::collections::BTreeMap;

use crate::draft::Draft;
use crate::error::FormatError;
use crate::text::{self, is_listed, is_off, split_index};

#[derive(Debug, Default)]
pub(super) struct Config {
    /// The current state: everything before the first section.
    pub values: BTreeMap<String, String>,
    pub description: String,
    pub snapshots: Vec<String>,
    pub has_pending_changes: bool,
}

/// The comma-separated properties of one key.
#[derive(Debug)]
pub(super) struct Properties {
    pub key: String,
    values: BTreeMap<String, String>,
}

impl Config {
    pub fn parse(text: &str) -> Result<Self, FormatError> {
        let mut config = Self::default();
        let mut section = None;
        for (index, line) in text
            .lines()
            .map(str::trim)
            .enumerate()
            .filter(|(_, line)| !line.is_empty())
        {
            if let Some(name) = line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
                section = Some(name);
                if !name.eq_ignore_ascii_case("PENDING") && !name.starts_with("special:") {
                    config.snapshots.push(name.to_owned());
                }
            } else if let Some(name) = section {
                config.has_pending_changes |= name.eq_ignore_ascii_case("PENDING");
            } else if let Some(comment) = line.strip_prefix('#') {
                // A backup adds comments of its own.
                if !comment.starts_with("qmdump#") && !comment.starts_with("vzdump#") {
                    config.description += &text::unescape(comment, b'%');
                    config.description.push('\n');
                }
            } else {
                let (key, value) = parse_line(line).ok_or(FormatError::Syntax {
                    line: index + 1,
                    expected: "key: value",
                })?;
                config.values.insert(key.to_ascii_lowercase(), value.to_owned());
            }
        }
        if config.values.is_empty() || config.values.contains_key("rootfs") {
            return Err(FormatError::WrongFormat {
                expected: "the configuration of a Proxmox VE VM",
                remedy: "choose a file from /etc/pve/qemu-server (containers cannot be imported)",
            });
        }
        Ok(config)
    }

    pub fn take(&mut self, key: &str) -> Option<String> {
        self.values.remove(key).filter(|value| !value.is_empty())
    }

    pub fn take_number(&mut self, key: &str) -> Result<Option<u64>, FormatError> {
        text::optional_number(key, self.take(key).as_deref())
    }

    /// Removes a key, and returns its properties. A property without a name is called `default_name`.
    pub fn take_properties(&mut self, key: &str, default_name: &str) -> Properties {
        let value = self.take(key).unwrap_or_default();
        let parts = value.split(',').map(str::trim).filter(|part| !part.is_empty());
        let pairs = parts.map(|part| part.split_once('=').unwrap_or((default_name, part)));
        Properties {
            key: key.to_owned(),
            values: pairs
                .map(|(name, value)| (name.trim().to_owned(), value.trim().to_owned()))
                .collect(),
        }
    }

    /// Removes the keys such as `net0` and `net1`, and returns their numbers and properties in numerical order.
    pub fn take_numbered(&mut self, kind: &str, default_name: &str) -> Vec<(u8, Properties)> {
        let number = |key: &String| match split_index(key) {
            Some((stem, number)) if stem == kind => Some((number, key.clone())),
            _ => None,
        };
        let mut keys: Vec<(u8, String)> = self.values.keys().filter_map(number).collect();
        keys.sort();
        keys.into_iter()
            .map(|(number, key)| (number, self.take_properties(&key, default_name)))
            .collect()
    }
}

fn parse_line(line: &str) -> Option<(&str, &str)> {
    let (key, value) = line.split_once(':')?;
    let key = key.trim_end();
    let is_key = !key.is_empty()
        && key
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte));
    is_key.then_some((key, value.trim()))
}

impl Properties {
    pub fn take(&mut self, name: &str) -> Option<String> {
        self.values.remove(name).filter(|value| !value.is_empty())
    }

    pub fn take_number(&mut self, name: &str) -> Result<Option<u64>, FormatError> {
        let value = self.take(name);
        text::optional_number(&format!("{} {name}", self.key), value.as_deref())
    }

    pub fn take_flag(&mut self, name: &str) -> Result<bool, FormatError> {
        let value = self.take(name);
        Ok(text::optional_boolean(&format!("{} {name}", self.key), value.as_deref())? == Some(true))
    }

    /// Notes the remaining properties that are in effect, except for those listed in `irrelevant`.
    pub fn omit_rest(&self, irrelevant: &str, draft: &mut Draft) {
        for (name, value) in &self.values {
            if !is_off(value) && !is_listed(irrelevant, name) {
                draft.notes.omit_setting(&format!("{} {name}", self.key));
            }
        }
    }
}
