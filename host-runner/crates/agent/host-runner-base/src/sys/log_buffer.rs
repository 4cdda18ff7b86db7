//! In-memory buffer of the agent's most recent log lines, for remote viewing through the API. The full log
//! goes to stderr and from there to the journal.

use std::collections::VecDeque;
use std::fmt::{self, Write as _};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use api::{LogLevel, LogLine};
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;
use tracing_subscriber::registry::LookupSpan;

use crate::sys::clock::now;
use crate::sys::steady_clock::has_elapsed;

/// Maximum number of buffered lines.
const LINES_MAX: usize = 1000;
/// Longer lines are truncated.
const LINE_BYTES_MAX: usize = 2000;
/// Period over which [`errors_in_last_day`] counts.
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Global, because the tracing subscriber is.
static LINES: Mutex<VecDeque<LogLine>> = Mutex::new(VecDeque::new());

/// Tracing layer that appends events to the buffer.
#[derive(Debug, Clone, Copy)]
pub struct LogBufferLayer;

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for LogBufferLayer {
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        let mut text = LineText::default();
        attributes.record(&mut text);
        if let Some(span) = context.span(id) {
            span.extensions_mut().insert(text);
        }
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        let mut text = LineText::default();
        event.record(&mut text);
        // Append the fields of the enclosing spans, such as the instance id.
        for span in context.event_scope(event).into_iter().flatten() {
            if let Some(span_text) = span.extensions().get::<LineText>() {
                text.fields.push_str(&span_text.fields);
            }
        }
        let level = match *event.metadata().level() {
            Level::ERROR => LogLevel::Error,
            Level::WARN => LogLevel::Warn,
            Level::INFO => LogLevel::Info,
            _ => LogLevel::Debug,
        };
        push_line(level, text.into_line());
    }
}

/// The formatted message and fields of an event or span.
#[derive(Debug, Default)]
struct LineText {
    message: String,
    fields: String,
}

impl LineText {
    fn into_line(self) -> String {
        let mut text = self.message + &self.fields;
        let end = (0..=LINE_BYTES_MAX.min(text.len()))
            .rev()
            .find(|at| text.is_char_boundary(*at));
        text.truncate(end.unwrap_or(0));
        text
    }
}

impl Visit for LineText {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        // Writing to a `String` cannot fail.
        let _ = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            name => write!(self.fields, " {name}={value:?}"),
        };
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.record_debug(field, &format_args!("{value}"));
    }

    fn record_error(&mut self, field: &Field, error: &(dyn std::error::Error + 'static)) {
        self.record_debug(field, &format_args!("{error}"));
        let mut cause = error.source();
        while let Some(next) = cause {
            let _ = write!(self.fields, ": {next}");
            cause = next.source();
        }
    }
}

fn push_line(level: LogLevel, text: String) {
    let mut lines = LINES.lock().unwrap_or_else(PoisonError::into_inner);
    let number = lines.back().map_or(1, |last| last.number.saturating_add(1));
    if lines.len() >= LINES_MAX {
        lines.pop_front();
    }
    lines.push_back(LogLine {
        number,
        at: now(),
        level,
        text,
    });
}

/// Returns the lines after `number`, oldest first. A number beyond the newest line comes from a previous
/// agent process, so all lines are returned.
pub fn lines_after(number: u32) -> Vec<LogLine> {
    let lines = LINES.lock().unwrap_or_else(PoisonError::into_inner);
    let newest = lines.back().map_or(0, |last| last.number);
    let number = if number > newest { 0 } else { number };
    lines
        .iter()
        .filter(|line| line.number > number)
        .cloned()
        .collect()
}

/// Counts the buffered errors from the last 24 hours.
pub fn errors_in_last_day() -> u32 {
    let lines = LINES.lock().unwrap_or_else(PoisonError::into_inner);
    let errors = lines
        .iter()
        .filter(|line| line.level == LogLevel::Error && !has_elapsed(line.at, DAY));
    u32::try_from(errors.count()).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;

    #[test]
    fn buffers_recent_lines_with_fields_and_counts_errors() {
        let log = tracing_subscriber::registry().with(LogBufferLayer);
        tracing::subscriber::with_default(log, || {
            for number in 0..LINES_MAX + 5 {
                tracing::info!(number, name = "atlas", "looked");
            }
            let error = std::io::Error::other("the disk is full");
            let _span = tracing::info_span!("pass", instance = "shop").entered();
            tracing::error!(error = &error as &dyn std::error::Error, "it failed");
            tracing::warn!("{}", "ü".repeat(LINE_BYTES_MAX));
        });
        let lines = lines_after(0);
        assert_eq!(lines.len(), LINES_MAX);
        let last: Vec<&str> = lines
            .iter()
            .rev()
            .take(3)
            .map(|line| line.text.as_str())
            .collect();
        assert_eq!(last[0].len(), LINE_BYTES_MAX);
        assert_eq!(
            last[1..],
            [
                "it failed error=the disk is full instance=shop",
                "looked number=1004 name=atlas"
            ]
        );
        let newest = lines[lines.len() - 1].number;
        assert_eq!(lines_after(newest - 1).len(), 1);
        assert_eq!(
            lines_after(newest + 1).len(),
            LINES_MAX,
            "a line number from a previous agent returns all lines"
        );
        assert_eq!(errors_in_last_day(), 1);
    }
}
