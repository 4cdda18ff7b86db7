//! Command-line options and wording of a [`Schedule`].

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use api::Schedule;
use clap::{Args, ValueEnum};
use jiff::tz::TimeZone;

const DAY_NAMES: [&str; 7] = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"];

/// Options that define a schedule, or change parts of one.
#[derive(Debug, Args)]
pub struct ScheduleArgs {
    /// Start time; at first 02:00
    ///
    /// This is wall-clock time. If daylight saving time skips 02:30, the run is at 03:30. If 02:30 occurs
    /// twice, only the first one counts.
    #[arg(long, value_name = "HH:MM")]
    pub at: Option<String>,

    /// IANA time zone, such as Europe/Berlin; at first this computer's
    #[arg(long, value_name = "ZONE")]
    pub time_zone: Option<String>,

    /// Days of the week, separated by commas; at first all
    ///
    /// Limiting the days requires an interval of at most 24 hours.
    #[arg(long, value_enum, value_delimiter = ',', ignore_case = true)]
    pub days: Vec<DayArg>,

    /// Interval in hours, from 1 to 168; at first 24
    ///
    /// Up to 24 hours, runs are at the start time, and then at this interval until the next day's start time.
    /// A longer interval is counted from the start time on Monday, 1 January 2024, so every host computes the
    /// same runs.
    #[arg(long, value_name = "HOURS")]
    pub every_hours: Option<u32>,
}

/// A day of the week, the working week, or every day.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum DayArg {
    #[value(alias = "monday")]
    Mon = 1,
    #[value(alias = "tuesday")]
    Tue,
    #[value(alias = "wednesday")]
    Wed,
    #[value(alias = "thursday")]
    Thu,
    #[value(alias = "friday")]
    Fri,
    #[value(alias = "saturday")]
    Sat,
    #[value(alias = "sunday")]
    Sun,
    #[value(name = "mon-fri", alias = "weekdays")]
    Weekdays,
    All,
}

impl DayArg {
    /// Returns the days, numbered as in [`Schedule::days`].
    fn numbers(self) -> RangeInclusive<u32> {
        match self {
            Self::Weekdays => Self::Mon as u32..=Self::Fri as u32,
            Self::All => Self::Mon as u32..=Self::Sun as u32,
            day => day as u32..=day as u32,
        }
    }
}

impl ScheduleArgs {
    /// Returns the `stored` schedule, or else the default one, with these options. The agent validates it.
    pub fn apply_to(&self, stored: Option<&Schedule>) -> Schedule {
        let mut schedule = stored.cloned().unwrap_or_else(|| Schedule {
            start: "02:00".to_owned(),
            time_zone: TimeZone::system().iana_name().unwrap_or("UTC").to_owned(),
            days: Vec::new(),
            every_hours: 24,
        });

        if let Some(at) = &self.at {
            schedule.start = normalize_time_of_day(at).unwrap_or_else(|_| at.clone());
        }
        if let Some(zone) = &self.time_zone {
            schedule.time_zone.clone_from(zone);
        }
        if self.days.contains(&DayArg::All) {
            schedule.days.clear();
        } else if !self.days.is_empty() {
            let days: BTreeSet<u32> = self.days.iter().copied().flat_map(DayArg::numbers).collect();
            schedule.days = days.into_iter().collect();
        }
        schedule.every_hours = self.every_hours.unwrap_or(schedule.every_hours);
        schedule
    }
}

/// Parses a time of day on the 24-hour clock, and returns it as `HH:MM`.
pub fn normalize_time_of_day(text: &str) -> Result<String, &'static str> {
    let time = jiff::civil::Time::strptime("%H:%M", text.trim());
    let time = time.map_err(|_| "expected a time on the 24-hour clock, such as 7:30 or 18:00")?;
    Ok(time.strftime("%H:%M").to_string())
}

/// Words a schedule, such as `Mon, Fri at 02:00 (Europe/Berlin)`.
pub fn describe(schedule: &Schedule) -> String {
    let days = (1..).zip(DAY_NAMES);
    let days = days.filter(|(number, _)| schedule.days.contains(number));
    let days = days.map(|(_, name)| name).collect::<Vec<_>>().join(", ");
    let repetition = match (schedule.every_hours, days.is_empty()) {
        (24, true) => "daily at".to_owned(),
        (24, false) => format!("{days} at"),
        (hours, true) => format!("every {hours} h from"),
        (hours, false) => format!("{days} every {hours} h from"),
    };
    format!("{repetition} {} ({})", schedule.start, schedule.time_zone)
}
