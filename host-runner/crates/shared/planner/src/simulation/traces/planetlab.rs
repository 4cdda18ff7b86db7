//! Parser for PlanetLab CPU traces: one file per instance, with one integer percentage per line at 300 s
//! intervals.

use input::number::DecimalMark;

use super::{SAMPLES_MAX, Trace, TraceError, excerpt};
use crate::simulation::time::Millis;

/// Sampling interval of a PlanetLab trace.
pub const PLANETLAB_STEP: Millis = Millis::from_seconds(300);

/// Parses one instance's trace. `file` is used only in error messages.
///
/// Every line must be an integer from 0 to 100. Blank lines are allowed only at the end.
pub fn read_planetlab(file: &str, text: &str) -> Result<Trace, TraceError> {
    let mut values = Vec::new();
    for (index, line) in text.trim_end().lines().enumerate() {
        if index == SAMPLES_MAX {
            return Err(TraceError::TooLong {
                file: file.into(),
                line: index + 1,
            });
        }
        match DecimalMark::Point.parse(line) {
            Some(percent) if (0.0..=100.0).contains(&percent) && percent.fract() == 0.0 => {
                values.push(percent / 100.0);
            }
            Some(_) | None => {
                return Err(TraceError::Value {
                    file: file.into(),
                    line: index + 1,
                    field: "CPU utilization",
                    wanted: "an integer percentage from 0 to 100",
                    found: excerpt(line.trim_end()),
                });
            }
        }
    }
    if values.is_empty() {
        return Err(TraceError::Empty { file: file.into() });
    }
    Ok(Trace::uniform(PLANETLAB_STEP, values))
}
