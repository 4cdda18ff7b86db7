//! Formatting for terminal output: counts, durations, lists, name suggestions and sanitizing of untrusted
//! text.

use std::fmt::{self, Write as _};

use serde::Serialize;

/// Number of characters to which backup IDs are shortened, as in restic.
pub(super) const SHORT_ID_CHARS: usize = 8;

/// Maximum number of names suggested for an unknown one.
pub(super) const SUGGESTIONS_MAX: usize = 4;
/// Minimum Jaro-Winkler similarity (0 to 1) of a suggested name.
const SIMILARITY_MIN: f64 = 0.75;

/// Returns an enum value as the API spells it.
pub(super) fn wire_name(value: impl Serialize) -> String {
    let value = serde_json::to_value(value).unwrap_or_default();
    value.as_str().unwrap_or_default().to_owned()
}

/// Formats a count with its noun: "1 step", "3 steps".
pub(super) fn pluralize(count: usize, noun: &str) -> String {
    if count == 1 {
        format!("1 {noun}")
    } else {
        format!("{count} {noun}s")
    }
}

/// Formats a fraction as a percentage: "31 %", "0.4 %".
pub(super) fn format_percent(fraction: f64) -> String {
    let percent = fraction * 100.0;
    if percent.abs() >= 9.95 || percent.abs() < 0.05 {
        format!("{percent:.0} %")
    } else {
        format!("{percent:.1} %")
    }
}

/// Formats a duration, less precisely the longer it is: "0.8 s", "42 s", "3 min 5 s", "2 h 10 min".
pub(super) fn format_duration(seconds: f64) -> String {
    if !seconds.is_finite() {
        return "forever".to_owned();
    }
    if seconds < 9.95 {
        return format!("{:.1} s", seconds.max(0.0));
    }
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "float-to-integer casts saturate, and the value is not negative"
    )]
    let total = seconds.round() as u64;
    let (hours, minutes, rest) = (total / 3600, total / 60 % 60, total % 60);
    match (hours, minutes, rest) {
        (0, 0, _) => format!("{rest} s"),
        (0, _, 0) => format!("{minutes} min"),
        (0, ..) => format!("{minutes} min {rest} s"),
        (_, 0, _) => format!("{hours} h"),
        _ => format!("{hours} h {minutes} min"),
    }
}

/// Formats at most `limit` items as a list: "a", "a and b", "a, b and 3 more".
pub(super) fn format_list(items: &[String], limit: usize) -> String {
    let mut text = String::new();
    let count = items.len().min(limit);
    for (index, item) in items.iter().take(count).enumerate() {
        let is_last = index + 1 == items.len();
        text.push_str(match index {
            0 => "",
            _ if is_last => " and ",
            _ => ", ",
        });
        text.push_str(item);
    }
    if items.len() > count {
        // Writing to a String cannot fail.
        let _ = write!(text, " and {} more", items.len() - count);
    }
    text
}

/// Returns the names most similar to `query`, or all names if there are only a few.
pub(super) fn suggest_names<'a>(names: impl Iterator<Item = &'a str>, query: &str) -> Vec<String> {
    let mut ranked: Vec<(f64, &str)> = names
        .map(|name| (strsim::jaro_winkler(name, query), name))
        .collect();
    ranked.sort_by(|(a, left), (b, right)| b.total_cmp(a).then_with(|| left.cmp(right)));
    let few = ranked.len() <= SUGGESTIONS_MAX;
    ranked
        .into_iter()
        .take(SUGGESTIONS_MAX)
        .filter(|(similarity, _)| few || *similarity >= SIMILARITY_MIN)
        .map(|(_, name)| name.to_owned())
        .collect()
}

/// Displays suggested names as the suffix of a "not found" error. Displays nothing if there are none.
pub(super) struct Suggestions<'a>(pub(super) &'a [String]);

impl fmt::Display for Suggestions<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            [] => Ok(()),
            names => write!(f, "; known names include {}", format_list(names, SUGGESTIONS_MAX)),
        }
    }
}

/// Replaces control characters other than newlines, so that untrusted text cannot reposition the cursor or
/// change the terminal's colours.
pub(super) fn sanitize(text: &str) -> String {
    text.split('\n').map(sanitize_line).collect::<Vec<_>>().join("\n")
}

/// Like [`sanitize`], but also replaces newlines.
pub(super) fn sanitize_line(text: &str) -> String {
    // The two ranges are bidirectional controls, which reorder the rest of the line.
    let is_control =
        |c: char| c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    text.chars()
        .map(|c| if is_control(c) { '\u{fffd}' } else { c })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_counts_percentages_and_durations() {
        assert_eq!(
            (pluralize(1, "step"), pluralize(0, "step")),
            ("1 step".into(), "0 steps".into())
        );
        assert_eq!(
            [0.0, 0.004, 0.314, 1.2].map(format_percent),
            ["0 %", "0.4 %", "31 %", "120 %"]
        );
        assert_eq!(
            [0.25, 41.7, 185.0, 240.0, 7_800.0, 86_400.0, f64::INFINITY].map(format_duration),
            [
                "0.2 s",
                "42 s",
                "3 min 5 s",
                "4 min",
                "2 h 10 min",
                "24 h",
                "forever"
            ]
        );
    }

    #[test]
    fn long_list_is_truncated_with_count() {
        let items = ["a", "b", "c", "d"].map(str::to_owned);
        assert_eq!(format_list(&items[..1], 3), "a");
        assert_eq!(format_list(&items[..3], 3), "a, b and c");
        assert_eq!(format_list(&items, 2), "a, b and 2 more");
    }

    #[test]
    fn sanitize_replaces_terminal_control_characters() {
        assert_eq!(sanitize("a\u{1b}[31mb\r\nc"), "a\u{fffd}[31mb\u{fffd}\nc");
        assert_eq!(sanitize_line("a\n\u{202e}b"), "a\u{fffd}\u{fffd}b");
    }
}
