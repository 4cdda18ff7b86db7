//! Shows the progress of an operation on stderr: as a bar on a terminal, otherwise as plain lines.

use std::io::{self, IsTerminal as _};

use unicode_width::UnicodeWidthChar as _;

use super::formatting::sanitize_line;
use super::print_notice;

const BAR_COLUMNS: usize = 20;
/// A line that wraps cannot be overwritten, so the bar and its label fit into 80 columns.
const LABEL_COLUMNS_MAX: usize = 50;
/// Plain lines report progress in steps of this many percent.
const REPORT_STEP: u8 = 10;
/// Moves the cursor to the start of the line and erases the line.
const ERASE_LINE: &str = "\r\x1b[K";

/// The progress display of one operation. Dropping it erases the bar.
#[derive(Debug)]
pub(super) struct Progress {
    is_terminal: bool,
    /// The label and the step that were last shown.
    shown: Option<(String, Option<u8>)>,
}

impl Progress {
    pub(super) fn new() -> Self {
        let is_dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
        Self {
            is_terminal: io::stderr().is_terminal() && !is_dumb,
            shown: None,
        }
    }

    /// Shows the current activity and, if known, how much of it is done.
    pub(super) fn show(&mut self, label: &str, percent: Option<u8>) {
        let current = (label.to_owned(), percent.map(|percent| percent / REPORT_STEP));
        let has_changed = self.shown.as_ref() != Some(&current);
        self.shown = Some(current);
        if self.is_terminal {
            eprint!("{ERASE_LINE}{}", render_bar(label, percent));
        } else if has_changed {
            print_notice(
                &percent.map_or_else(|| label.to_owned(), |percent| format!("{label}: {percent} %")),
            );
        }
    }

    /// Prints a message that stays visible above the bar.
    pub(super) fn notice(&self, message: &str) {
        self.erase();
        print_notice(message);
    }

    fn erase(&self) {
        if self.is_terminal && self.shown.is_some() {
            eprint!("{ERASE_LINE}");
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.erase();
    }
}

fn render_bar(label: &str, percent: Option<u8>) -> String {
    let mut columns = 0;
    let fits = |c: &char| {
        columns += c.width().unwrap_or(0);
        columns <= LABEL_COLUMNS_MAX
    };
    let label: String = sanitize_line(label).chars().take_while(fits).collect();
    let Some(percent) = percent.map(|percent| percent.min(100)) else {
        return label;
    };
    let done = "#".repeat(usize::from(percent) * BAR_COLUMNS / 100);
    format!("[{done:-<BAR_COLUMNS$}] {percent:>3} % {label}")
}

#[cfg(test)]
mod tests {
    use unicode_width::UnicodeWidthStr as _;

    use super::*;

    #[test]
    fn bar_shows_the_fraction_and_fits_one_line() {
        assert_eq!(render_bar("copy", Some(25)), "[#####---------------]  25 % copy");
        assert_eq!(render_bar("a\nb", None), "a\u{fffd}b");
        assert!(render_bar(&"尾".repeat(99), Some(255)).width() < 80);
    }
}
