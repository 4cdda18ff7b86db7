//! CPU load traces, parsed from files or generated from a seed.

mod csv;
mod generators;
mod planetlab;

use std::sync::Arc;

use super::time::Millis;

pub use csv::read_csv;
pub use generators::Generator;
pub use planetlab::{PLANETLAB_STEP, read_planetlab};

/// Maximum number of samples in a trace: more than a year at one per minute.
pub const SAMPLES_MAX: usize = 1 << 20;

/// Why a trace file is invalid. Every variant names the file and, if applicable, the one-based line number.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum TraceError {
    /// The file has no samples.
    #[error("{file}: no samples")]
    Empty {
        /// File name.
        file: String,
    },
    /// An instance has more than [`SAMPLES_MAX`] samples.
    #[error("{file}:{line}: more than {SAMPLES_MAX} samples for one instance")]
    TooLong {
        /// File name.
        file: String,
        /// Line at which the limit was exceeded.
        line: usize,
    },
    /// The header line is missing.
    #[error("{file}:1: expected the header \"{wanted}\", found \"{found}\"")]
    Header {
        /// File name.
        file: String,
        /// The expected header.
        wanted: &'static str,
        /// The first line, truncated.
        found: String,
    },
    /// A required column is missing.
    #[error("{file}:{line}: missing column \"{column}\"; the header must contain {wanted}")]
    Column {
        /// File name.
        file: String,
        /// Line number of the header.
        line: usize,
        /// The first missing column.
        column: &'static str,
        /// All required columns.
        wanted: &'static str,
    },
    /// A line has the wrong number of fields.
    #[error("{file}:{line}: expected {wanted} fields, found {found}")]
    Fields {
        /// File name.
        file: String,
        /// Line number.
        line: usize,
        /// Actual number of fields.
        found: usize,
        /// Expected number of fields.
        wanted: usize,
    },
    /// A field has an invalid value.
    #[error("{file}:{line}: {field} must be {wanted}, not \"{found}\"")]
    Value {
        /// File name.
        file: String,
        /// Line number.
        line: usize,
        /// Name of the field.
        field: &'static str,
        /// Description of the valid values.
        wanted: &'static str,
        /// The invalid value, truncated.
        found: String,
    },
    /// An instance's timestamps are not strictly increasing.
    #[error("{file}:{line}: timestamps of \"{instance}\" must be strictly increasing")]
    Backwards {
        /// File name.
        file: String,
        /// Line number.
        line: usize,
        /// Name of the instance.
        instance: String,
    },
}

/// An instance's CPU demand over time, as a fraction (0..=1) of its maximum.
///
/// Values are interpolated linearly between samples and held constant before the first and after the last.
/// Clones share the samples.
#[derive(Debug, Clone, PartialEq)]
pub struct Trace {
    samples: TraceSamples,
}

#[derive(Debug, Clone, PartialEq)]
enum TraceSamples {
    /// One sample every `step`, from the start of the run.
    Uniform { step: Millis, values: Arc<[f64]> },
    /// Samples with ascending timestamps.
    Timestamped(Arc<[(Millis, f64)]>),
}

impl Trace {
    /// Creates a trace with one sample every `step`. Values are clamped to 0..=1, and NaN becomes 0.
    pub(crate) fn uniform(step: Millis, mut values: Vec<f64>) -> Self {
        for value in &mut values {
            *value = clamp_load(*value);
        }
        Self {
            samples: TraceSamples::Uniform {
                step,
                values: values.into(),
            },
        }
    }

    /// Creates a trace from samples whose timestamps must ascend.
    pub(crate) fn timestamped(points: Vec<(Millis, f64)>) -> Self {
        Self {
            samples: TraceSamples::Timestamped(points.into()),
        }
    }

    /// Returns the load at `time`, 0..=1.
    pub fn at(&self, time: Millis) -> f64 {
        match &self.samples {
            TraceSamples::Uniform { step, values } => interpolate_uniform(*step, values, time),
            TraceSamples::Timestamped(points) => interpolate_timestamped(points, time),
        }
    }
}

/// Clamps `value` to 0..=1 and maps NaN to 0.
fn clamp_load(value: f64) -> f64 {
    if value.is_nan() {
        0.0
    } else {
        value.clamp(0.0, 1.0)
    }
}

fn interpolate_uniform(step: Millis, values: &[f64], time: Millis) -> f64 {
    let last = values.last().copied().unwrap_or_default();
    let Some(index) = time.0.checked_div(step.0) else {
        return last;
    };
    let index = usize::try_from(index).unwrap_or(usize::MAX);
    let Some(&from) = values.get(index) else {
        return last;
    };
    let to = values.get(index + 1).copied().unwrap_or(last);
    let offset = Millis(time.0 % step.0);
    from + (to - from) * (offset.seconds() / step.seconds())
}

fn interpolate_timestamped(points: &[(Millis, f64)], time: Millis) -> f64 {
    let after = points.partition_point(|(at, _)| *at <= time);
    let before = after.checked_sub(1).and_then(|index| points.get(index));
    match (before, points.get(after)) {
        (Some(&(from_at, from)), Some(&(to_at, to))) => {
            let fraction = (time - from_at).seconds() / (to_at - from_at).seconds();
            from + (to - from) * fraction
        }
        (Some(&(_, value)), None) | (None, Some(&(_, value))) => value,
        (None, None) => 0.0,
    }
}

/// Escapes and truncates a field for an error message, so that a hostile file cannot flood the output.
fn excerpt(text: &str) -> String {
    const EXCERPT_CHARS_MAX: usize = 40;
    let mut truncated: String = text
        .chars()
        .take(EXCERPT_CHARS_MAX)
        .flat_map(char::escape_debug)
        .collect();
    if text.chars().nth(EXCERPT_CHARS_MAX).is_some() {
        truncated.push('…');
    }
    truncated
}
