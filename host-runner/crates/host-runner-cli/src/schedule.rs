//! Command-line options and wording of a [`Schedule`].

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use api::Schedule;
use clap::{Args, ValueEnum};
use jiff::tz::TimeZone;

const DAY_NAMES: [&str; 7] = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"];

/// Options that define a schedule.
#[derive(Debug, Args)]
pub struct ScheduleArgs {
    /// Start time
    #[arg(long, value_name = "HH:MM", default_value = "02:00")]
    pub at: String,

    /// IANA time zone, such as Europe/Berlin [default: this computer's]
    #[arg(long, value_name = "ZONE")]
    pub time_zone: Option<String>,

    /// Days of the week, separated by commas [default: every day]
    #[arg(long, value_enum, value_delimiter = ',', ignore_case = true)]
    pub days: Vec<DayArg>,

    /// Interval in hours, from 1 to 168
    #[arg(long, value_name = "HOURS", default_value_t = 24)]
    pub every_hours: u32,
}

/// A day of the week, or the working week.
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
}

impl DayArg {
    /// Returns the days, numbered as in [`Schedule::days`].
    fn numbers(self) -> RangeInclusive<u32> {
        match self {
            Self::Weekdays => Self::Mon as u32..=Self::Fri as u32,
            day => day as u32..=day as u32,
        }
    }
}

impl ScheduleArgs {
    /// Builds the schedule, which the agent validates.
    pub fn into_schedule(self) -> Schedule {
        let system_zone = || TimeZone::system().iana_name().unwrap_or("UTC").to_owned();
        let days: BTreeSet<u32> = self.days.into_iter().flat_map(DayArg::numbers).collect();
        Schedule {
            days: days.into_iter().collect(),
            start: normalize_time_of_day(&self.at).unwrap_or(self.at),
            time_zone: self.time_zone.unwrap_or_else(system_zone),
            every_hours: self.every_hours,
        }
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
