//! The format of `systemd-networkd`'s files and `NetworkManager`'s profiles. Sections and keys can repeat.

use std::fmt;

#[derive(Debug, Clone, Default)]
struct Section {
    /// Empty for the comments before the first section.
    name: String,
    lines: Vec<String>,
}

/// A file that keeps its comments and its order.
#[derive(Debug, Clone, Default)]
pub struct Ini(Vec<Section>);

fn value_of<'a>(line: &'a str, key: &str) -> Option<&'a str> {
    let (own, value) = line.split_once('=')?;
    (own.trim() == key).then(|| value.trim())
}

impl Ini {
    pub fn parse(text: &str) -> Self {
        let mut sections = vec![Section::default()];
        for line in text.lines().filter(|line| !line.trim().is_empty()) {
            if let Some(name) = line
                .trim()
                .strip_prefix('[')
                .and_then(|rest| rest.strip_suffix(']'))
            {
                sections.push(Section {
                    name: name.to_owned(),
                    lines: Vec::new(),
                });
            } else if let Some(section) = sections.last_mut() {
                section.lines.push(line.to_owned());
            }
        }
        Self(sections)
    }

    pub fn has_section(&self, name: &str) -> bool {
        self.0.iter().any(|section| section.name == name)
    }

    /// Returns the last value of a key.
    pub fn get(&self, name: &str, key: &str) -> Option<&str> {
        let sections = self.0.iter().filter(|section| section.name == name);
        let lines = sections.flat_map(|section| &section.lines);
        lines.rev().find_map(|line| value_of(line, key))
    }

    pub fn remove(&mut self, name: &str, key: &str) {
        for section in self.0.iter_mut().filter(|section| section.name == name) {
            section.lines.retain(|line| value_of(line, key).is_none());
        }
    }

    pub fn set(&mut self, name: &str, key: &str, value: &str) {
        self.remove(name, key);

        let line = format!("{key}={value}");
        if let Some(section) = self.0.iter_mut().find(|section| section.name == name) {
            section.lines.push(line);
        } else {
            self.0.push(Section {
                name: name.to_owned(),
                lines: vec![line],
            });
        }
    }

    /// Removes the sections whose names match, and returns them.
    pub fn take(&mut self, matches: impl Fn(&str) -> bool) -> Self {
        let sections = std::mem::take(&mut self.0).into_iter();
        let (taken, kept) = sections.partition(|section| matches(&section.name));
        self.0 = kept;
        Self(taken)
    }

    pub fn append(&mut self, other: Self) {
        self.0.extend(other.0);
    }
}

impl fmt::Display for Ini {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        for section in self.0.iter().filter(|section| !section.lines.is_empty()) {
            if !section.name.is_empty() {
                writeln!(f, "{separator}[{}]", section.name)?;
            }
            for line in &section.lines {
                writeln!(f, "{line}")?;
            }
            separator = "\n";
        }
        Ok(())
    }
}
