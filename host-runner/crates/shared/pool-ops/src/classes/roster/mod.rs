//! Reads a class roster: a list of names, cells pasted from a spreadsheet, or a CSV export.
//!
//! The teacher reviews the result before anything is created, so every line that yields no student is
//! reported, and a table whose name columns cannot be identified is rejected.

mod columns;
mod file;
mod person;
#[cfg(test)]
mod tests;

use std::collections::HashSet;

use input::words::normalize;

use self::columns::{Layout, is_identifier_title, split_rows};
pub use self::file::decode;
use self::person::Person;
use crate::classes::RosterProblem;

/// Maximum number of students in one roster, which is placed as one batch.
const STUDENTS_MAX: u32 = 100;

/// A higher number is taken for a student number.
const ROW_NUMBER_MAX: u32 = 999;

/// Leaves room in a display name for the suffix that tells namesakes apart.
const NAME_CHARS_MAX: usize = 60;

/// The students of a roster.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Roster {
    pub(super) students: Vec<RosterEntry>,
    /// Lines that have text but name no new student, such as titles, totals and repeated rows.
    pub skipped: Vec<String>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct RosterEntry {
    /// The name as listed.
    pub(super) name: String,
    identifier: Option<String>,
    /// The name, followed by the student's identifier, or else by a count if an earlier student has the same name.
    pub(super) display_name: String,
    /// Whether an earlier student has the same name.
    pub(super) is_namesake: bool,
}

/// Parses a roster.
pub fn parse(text: &str) -> Result<Roster, RosterProblem> {
    let text = clean(text);
    let mut roster = Roster::default();
    let mut identified = HashSet::new();
    let mut display_names = HashSet::new();
    let mut names = HashSet::new();
    for (source, person) in read_people(&text)? {
        let person = person.filter(|person| !is_identifier_title(&person.name));
        let Some(Person { name, identifier }) = person else {
            roster.skipped.push(source.chars().take(NAME_CHARS_MAX).collect());
            continue;
        };
        if name.chars().count() > NAME_CHARS_MAX {
            let start = name.chars().take(NAME_CHARS_MAX / 2).collect();
            return Err(RosterProblem::NameTooLong { start });
        }
        // Only an identifier proves that two rows are one person: namesakes are common.
        if let Some(identifier) = &identifier
            && !identified.insert((normalize(&name), normalize(identifier)))
        {
            roster.skipped.push(source.chars().take(NAME_CHARS_MAX).collect());
            continue;
        }
        if roster.students.len() == STUDENTS_MAX as usize {
            return Err(RosterProblem::TooManyStudents { max: STUDENTS_MAX });
        }
        let display_name = unique_display_name(&name, identifier.as_deref(), &mut display_names);
        let is_namesake = !names.insert(normalize(&name));
        roster.students.push(RosterEntry {
            name,
            identifier,
            display_name,
            is_namesake,
        });
    }
    if roster.students.is_empty() {
        return Err(RosterProblem::NoNames);
    }
    Ok(roster)
}

/// Unifies line endings, and removes the invisible characters that come with text copied from web pages.
fn clean(text: &str) -> String {
    let is_invisible = |c: char| {
        matches!(c, '\u{feff}' | '\u{ad}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{2069}')
            || (c.is_control() && !matches!(c, '\n' | '\t'))
    };
    let text = text.replace("\r\n", "\n").replace(['\r', '\u{2028}'], "\n");
    text.replace(is_invisible, "")
}

/// Returns the text of each row or list item, and the person that it names.
fn read_people(text: &str) -> Result<Vec<(String, Option<Person>)>, RosterProblem> {
    let Some(layout) = Layout::detect(text)? else {
        let items = list_items(text).into_iter();
        return Ok(items
            .map(|item| (item.to_owned(), Person::from_text(item)))
            .collect());
    };
    let (titles, body) = text.split_at(layout.start);
    let titles = titles
        .lines()
        .map(|line| line.trim_matches(|c: char| c.is_whitespace() || c.is_ascii_punctuation()));
    let titles = titles
        .filter(|title| !title.is_empty() && *title != "sep")
        .map(|title| (title.to_owned(), None));
    let rows = split_rows(body, layout.separator)
        .into_iter()
        .filter(|row| !layout.is_header(row));
    Ok(titles
        .chain(rows.map(|row| (row.join(" ").trim().to_owned(), layout.person(&row))))
        .collect())
}

/// Splits text that is not a table into one item per person.
fn list_items(text: &str) -> Vec<&str> {
    let is_one_line = text.trim().lines().count() == 1;
    let is_separator =
        |c: char| matches!(c, '\n' | '、' | '，' | '；') || (is_one_line && matches!(c, ',' | ';'));
    let items = text.split(is_separator).flat_map(|item| {
        // Two words may be one person's family name and given name.
        let words: Vec<&str> = item.split_whitespace().collect();
        let is_han_list = words.len() > 2 && words.iter().all(|word| person::is_full_han_name(word));
        if is_han_list { words } else { vec![item.trim()] }
    });
    // The ordinal of `1、张三` is an item of its own by now.
    items.filter(|item| !person::is_list_marker(item)).collect()
}

/// Returns a display name that is not in `taken`, and adds it. The identifier is part of it, so that a later roster
/// can tell a student from a namesake.
fn unique_display_name(name: &str, identifier: Option<&str>, taken: &mut HashSet<String>) -> String {
    let preferred = match identifier.filter(|identifier| *identifier != name) {
        Some(identifier) => format!("{name} ({})", shorten(identifier)),
        None => name.to_owned(),
    };
    let numbered = (2..=STUDENTS_MAX + 1).map(|count| format!("{name} ({count})"));
    let mut candidates = std::iter::once(preferred).chain(numbered);
    candidates
        .find(|candidate| taken.insert(normalize(candidate)))
        .unwrap_or_else(|| name.to_owned())
}

/// Returns as much of an identifier as a display name has.
fn shorten(identifier: &str) -> String {
    identifier.chars().take(NAME_CHARS_MAX / 2).collect()
}

/// Returns whether a display name has this identifier, behind the name or instead of one.
fn has_identifier(display_name: &str, identifier: &str) -> bool {
    let suffix = display_name
        .strip_suffix(')')
        .and_then(|rest| rest.rsplit_once(" ("));
    match suffix {
        Some((_, suffix)) => suffix.eq_ignore_ascii_case(&shorten(identifier)),
        None => display_name.eq_ignore_ascii_case(identifier),
    }
}

impl Roster {
    /// Returns which of a class's display names belongs to `entry`. The identifier decides, however the name is
    /// spelt. If only one side has one, the name decides; two different identifiers are two students.
    pub(super) fn recognize<'a>(&self, entry: &RosterEntry, members: &[&'a str]) -> Option<&'a str> {
        let is_same = |a: &str, b: &str| normalize(a) == normalize(b);
        if let Some(member) = members.iter().find(|member| is_same(member, &entry.display_name)) {
            return Some(member);
        }
        let is_listed = |member: &str| {
            self.students
                .iter()
                .any(|other| is_same(member, &other.display_name))
        };
        if let Some(member) = self.identify(entry, members).filter(|member| !is_listed(member)) {
            return Some(member);
        }

        let has_name = |member: &str| {
            let name = member.rsplit_once(" (").map_or(member, |(name, _)| name);
            is_same(member, &entry.name) || is_same(name, &entry.display_name)
        };
        members
            .iter()
            .copied()
            .find(|member| !entry.is_namesake && has_name(member) && !is_listed(member))
    }

    /// Returns the member with the entry's identifier. One that several share, such as the number of a course, and one
    /// that may be the number of a row, identify nobody.
    fn identify<'a>(&self, entry: &RosterEntry, members: &[&'a str]) -> Option<&'a str> {
        let identifier = entry.identifier.as_deref()?;
        let is_row_number = identifier
            .parse::<u32>()
            .is_ok_and(|number| number <= ROW_NUMBER_MAX);
        let rows = self
            .students
            .iter()
            .filter(|other| other.identifier == entry.identifier);
        if is_row_number || rows.count() > 1 {
            return None;
        }

        let mut holders = members
            .iter()
            .copied()
            .filter(|member| has_identifier(member, identifier));
        holders.next().filter(|_| holders.next().is_none())
    }
}
