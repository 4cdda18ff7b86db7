//! Tells a person's name from the student numbers, addresses and ordinals around it.

use input::words::normalize;

/// A number with fewer digits is an ordinal, a year or part of a name such as "Student 12".
const IDENTIFIER_DIGITS_MIN: usize = 5;

/// First words of the summary rows below a table.
const TOTALS: [&str; 8] = [
    "total", "totals", "overall", "summe", "gesamt", "合计", "总计", "共计",
];

/// What Canvas's gradebook has among the names. Source: Canvas LMS, `lib/gradebook_exporter.rb`.
const GRADEBOOK_LABELS: [&str; 2] = ["points possible", "student, test"];

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Person {
    pub(super) name: String,
    /// A student number, user name or email address.
    pub(super) identifier: Option<String>,
}

impl Person {
    /// Reads a list item, such as `3. Ada Lovelace <ada@example.org>` or `2024017 张伟`.
    pub(super) fn from_text(text: &str) -> Option<Self> {
        // An item that ends in a colon introduces the list.
        if text.ends_with([':', '：']) {
            return None;
        }
        let words = without_ordinal(text)
            .split_whitespace()
            .skip_while(|word| is_list_marker(word));
        let (identifiers, words): (Vec<&str>, Vec<&str>) = words.partition(|word| is_identifier(word));
        let identifier = identifiers
            .first()
            .map(|word| word.trim_matches(|c: char| !c.is_alphanumeric()));
        // A list of addresses or student numbers has no other names.
        let name = if words.is_empty() {
            identifier?.to_owned()
        } else {
            words.join(" ")
        };
        Self::new(&name, identifier)
    }

    /// Returns `None` if `name` is blank, or labels a total or another row of a gradebook.
    pub(super) fn new(name: &str, identifier: Option<&str>) -> Option<Self> {
        let name =
            name.trim_matches(|c: char| c.is_whitespace() || matches!(c, '"' | '\'' | ',' | ';' | '|'));
        let words: Vec<&str> = name.split_whitespace().collect();
        // Registers pad two-character Chinese names to the width of three.
        let is_han = words.iter().all(|word| word.chars().all(is_han));
        let name = words.join(if is_han { "" } else { " " });
        let first_word = name
            .split(|c: char| !c.is_alphabetic())
            .next()
            .unwrap_or_default();
        let is_name = name.chars().any(char::is_alphanumeric)
            && !is_rounded_number(&name)
            && !GRADEBOOK_LABELS.contains(&normalize(&name).as_str())
            && !TOTALS.contains(&normalize(first_word).as_str());
        let identifier = identifier.map(|text| text.split_whitespace().collect::<String>());
        is_name.then(|| Self {
            name,
            identifier: identifier.filter(|text| !text.is_empty() && !is_rounded_number(text)),
        })
    }
}

/// Joins the parts of a name in the order of its script.
pub(super) fn full_name(given: &str, family: &str) -> String {
    if given
        .chars()
        .chain(family.chars())
        .all(|c| is_han(c) || c.is_whitespace())
    {
        format!("{family}{given}")
    } else {
        format!("{given} {family}")
    }
}

/// Removes an ordinal such as `12.` or `3)`, which need not be followed by a space.
fn without_ordinal(text: &str) -> &str {
    let rest = text.trim_start_matches(char::is_numeric);
    let has_ordinal = rest.len() < text.len() && !is_identifier(&text[..text.len() - rest.len()]);
    rest.strip_prefix(['.', ')', '．', '）'])
        .filter(|_| has_ordinal)
        .unwrap_or(text)
}

/// Returns whether `word` is a bullet, an ordinal or empty.
pub(super) fn is_list_marker(word: &str) -> bool {
    !word.chars().any(char::is_alphabetic) && !is_identifier(word)
}

pub(super) fn is_identifier(word: &str) -> bool {
    word.contains('@')
        || is_rounded_number(word)
        || word.chars().filter(|c| c.is_numeric()).count() >= IDENTIFIER_DIGITS_MIN
}

/// Returns whether `text` is a number such as `2.02401E+11`. Excel saves long student numbers like that, without the digits
/// that tell them apart.
pub(super) fn is_rounded_number(text: &str) -> bool {
    let is_number =
        |part: &str| !part.is_empty() && part.chars().all(|c| c.is_ascii_digit() || c == '.' || c == ',');
    (text.to_ascii_uppercase().split_once("E+"))
        .is_some_and(|(digits, power)| is_number(digits) && is_number(power))
}

/// Returns whether `text` could be a name or a part of one.
pub(super) fn is_name_like(text: &str) -> bool {
    text.chars().any(char::is_alphabetic) && !text.chars().any(|c| c.is_numeric() || c == '@')
}

/// Returns whether `text` seems to have both a given name and a family name.
pub(super) fn is_full_name(text: &str) -> bool {
    text.split_whitespace().count() > 1 || is_full_han_name(text)
}

pub(super) fn is_full_han_name(text: &str) -> bool {
    text.chars().count() > 1 && text.chars().all(is_han)
}

fn is_han(c: char) -> bool {
    matches!(c, '\u{3400}'..='\u{9fff}' | '\u{f900}'..='\u{faff}' | '\u{20000}'..='\u{323af}')
}
