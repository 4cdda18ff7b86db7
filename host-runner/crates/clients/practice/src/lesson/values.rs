//! Reads and writes the numbers, times and loads in a lesson.

use input::number::DecimalMark;
use serde::Serialize;
use ts_rs::TS;

use super::names::normalize;
use crate::Seconds;
use crate::limits::TIME_MAX_S;
use crate::setup::{Load, Replication};

/// The unit of a measured value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, TS)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "the variants are units")]
pub enum Unit {
    Count,
    Percent,
    Seconds,
    Milliseconds,
    Hours,
    Watts,
    Kwh,
    Mib,
}

/// A number as an author wrote it, converted to its base unit.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Figure {
    pub(super) value: f64,
    /// The value of the last digit.
    pub(super) precision: f64,
}

impl Unit {
    pub(super) fn example(self) -> &'static str {
        match self {
            Self::Count => "2",
            Self::Percent => "80%",
            Self::Seconds => "5 min",
            Self::Milliseconds => "200 ms",
            Self::Hours => "30 h",
            Self::Watts => "75 W",
            Self::Kwh => "2.2 kWh",
            Self::Mib => "4 GiB",
        }
    }

    /// Returns how many of this unit a suffix stands for. Sizes and durations are ambiguous without one.
    fn scale(self, suffix: &str) -> Option<f64> {
        let seconds = match suffix {
            "ms" => Some(0.001),
            "s" | "sec" | "second" | "seconds" => Some(1.0),
            "m" | "min" | "minute" | "minutes" => Some(60.0),
            "h" | "hour" | "hours" => Some(3600.0),
            _ => None,
        };
        match (self, suffix) {
            (Self::Count | Self::Percent | Self::Hours | Self::Watts | Self::Kwh, "")
            | (Self::Count, "thread" | "threads" | "vcpu" | "vcpus")
            | (Self::Percent, "%")
            | (Self::Watts, "w")
            | (Self::Kwh, "kwh")
            | (Self::Mib, "m" | "mb" | "mib") => Some(1.0),
            (Self::Mib, "g" | "gb" | "gib") => Some(1024.0),
            (Self::Mib, "t" | "tb" | "tib") => Some(1024.0 * 1024.0),
            (Self::Seconds, _) => seconds,
            (Self::Milliseconds, _) => seconds.map(|seconds| seconds * 1000.0),
            (Self::Hours, _) => seconds.map(|seconds| seconds / 3600.0),
            _ => None,
        }
    }

    /// Reads a number that is not negative, followed by a unit.
    pub(super) fn parse_figure(self, text: &str) -> Option<Figure> {
        let text = normalize(text);
        let suffix = text.trim_start_matches(|c: char| c.is_ascii_digit() || matches!(c, '.' | ','));
        let digits = text.strip_suffix(suffix)?;
        // `1,234` could be either a thousand or one.
        let mark = if digits.contains(',') {
            DecimalMark::detect(digits)?
        } else {
            DecimalMark::Point
        };
        let number = mark.parse(digits).filter(|number| number.is_finite())?;
        let needs_no_unit = number == 0.0 && suffix.is_empty();
        let scale = if needs_no_unit {
            1.0
        } else {
            self.scale(suffix.trim())?
        };
        let fraction = digits
            .rsplit_once(['.', ','])
            .map_or("", |(_, fraction)| fraction);
        Some(Figure {
            value: number * scale,
            precision: fraction.chars().fold(scale, |precision, _| precision / 10.0),
        })
    }

    pub(super) fn parse(self, text: &str) -> Option<f64> {
        self.parse_figure(text).map(|figure| figure.value)
    }

    /// Reads a value that is a whole number of this unit.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the range is checked"
    )]
    pub(super) fn parse_whole(self, text: &str) -> Option<u32> {
        let value = self.parse(text).filter(|value| *value <= f64::from(u32::MAX))?;
        (self != Self::Count || value.fract() == 0.0).then_some(value.round() as u32)
    }

    /// Formats a measured value for an English message.
    pub fn format(self, value: Option<f64>) -> String {
        let Some(value) = value else {
            return "nothing".to_owned();
        };
        let suffix = match self {
            Self::Count => "",
            Self::Percent => "%",
            Self::Seconds => " s",
            Self::Milliseconds => " ms",
            Self::Hours => " h",
            Self::Watts => " W",
            Self::Kwh => " kWh",
            Self::Mib => " MiB",
        };
        format!("{}{suffix}", (value * 100.0).round() / 100.0)
    }
}

pub(super) const CLOCK_EXAMPLE: &str = "11:00";

/// Reads `HH:MM` or `HH:MM:SS`. Hours from 24 are on later days.
pub(super) fn parse_clock(text: &str) -> Option<Seconds> {
    let text = normalize(text);
    let sexagesimal = |part: &str| {
        part.parse::<u32>()
            .ok()
            .filter(|value| part.len() == 2 && *value < 60)
    };
    let (hours, minutes, seconds) = match text.split(':').collect::<Vec<_>>()[..] {
        [hours, minutes] => (hours, minutes, "00"),
        [hours, minutes, seconds] => (hours, minutes, seconds),
        _ => return None,
    };
    let hours = u32::from(hours.parse::<u8>().ok()?);
    Some(hours * 3600 + sexagesimal(minutes)? * 60 + sexagesimal(seconds)?).filter(|time| *time <= TIME_MAX_S)
}

pub(super) fn format_clock(time: Seconds) -> String {
    let (hours, minutes) = (time / 3600, time / 60 % 60);
    match time % 60 {
        0 => format!("{hours:02}:{minutes:02}"),
        seconds => format!("{hours:02}:{minutes:02}:{seconds:02}"),
    }
}

pub(super) const LOAD_EXAMPLE: &str = "10% to 60% at 14:00";

/// Reads `40%`, `10% to 60% at 14:00` (a daily cycle) or `10% to 60% in bursts`.
pub(super) fn parse_load(text: &str) -> Option<Load> {
    let text = normalize(text);
    let percent = |text| Unit::Percent.parse(text);
    let Some((low, rest)) = text.split_once(" to ") else {
        return percent(&text).map(|percent| Load::Constant { percent });
    };
    if let Some(high) = rest.strip_suffix(" in bursts") {
        return Some(Load::Bursts {
            low_percent: percent(low)?,
            high_percent: percent(high)?,
        });
    }
    let (high, peak) = rest.split_once(" at ")?;
    Some(Load::Daily {
        low_percent: percent(low)?,
        high_percent: percent(high)?,
        // A short decimal survives JSON exactly, which matters when a recording is compared with the lesson.
        peak_hour: (f64::from(parse_clock(peak)?) / 3.6).round() / 1000.0,
    })
}

pub(super) fn parse_flag(text: &str) -> Option<bool> {
    match normalize(text).as_str() {
        "yes" | "true" | "on" => Some(true),
        "no" | "false" | "off" => Some(false),
        _ => None,
    }
}

pub(super) const REPLICATION_EXAMPLE: &str = "borea every 5 min";

/// Reads `HOST every DURATION`, where the duration is a whole number of minutes.
pub(super) fn parse_replication(text: &str) -> Option<Replication> {
    let text = normalize(text);
    let (host, interval) = text.split_once(" every ")?;
    let seconds = Unit::Seconds
        .parse_whole(interval)
        .filter(|seconds| seconds.is_multiple_of(60))?;
    Some(Replication {
        host: host.to_owned(),
        every_minutes: seconds / 60,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantities_are_read_in_common_notations() {
        for (unit, text, value) in [
            (Unit::Mib, "4 GiB", 4096.0),
            (Unit::Mib, "1,5GB", 1536.0),
            (Unit::Mib, "５１２\u{a0}MiB", 512.0),
            (Unit::Seconds, "2 minutes", 120.0),
            (Unit::Seconds, "0", 0.0),
            (Unit::Hours, "90 min", 1.5),
            (Unit::Percent, "78 ％", 78.0),
        ] {
            assert_eq!(unit.parse(text), Some(value), "{text}");
        }
    }

    #[test]
    fn ambiguous_quantities_are_rejected() {
        for (unit, text) in [
            (Unit::Mib, "4"),
            (Unit::Mib, "1,024 MiB"),
            (Unit::Seconds, "5"),
            (Unit::Seconds, "5 GiB"),
            (Unit::Count, "-1"),
            (Unit::Count, "2.5"),
            (Unit::Count, "99999999999"),
        ] {
            assert_eq!(unit.parse_whole(text), None, "{text}");
        }
    }

    #[test]
    fn clock_times_round_trip() {
        for text in ["00:00", "09:05", "11:59:30", "36:00"] {
            assert_eq!(parse_clock(text).map(format_clock).as_deref(), Some(text));
        }
        for text in ["11", "11:5", "11:60", "200:00", "11:00 pm"] {
            assert_eq!(parse_clock(text), None, "{text}");
        }
    }
}
