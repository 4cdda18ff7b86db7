//! Chooses the scales and labels of a chart's axes.

use api::{MetricsRange, Mib};
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};

use crate::contract::{ChartKind, ChartStyle};

const KIB: f32 = 1_024.0;
/// Units, smallest first, with their size in the metric's own unit.
const MEMORY_UNITS: &[(&str, f32)] = &[("MiB", 1.0), ("GiB", KIB), ("TiB", KIB * KIB)];
const DISK_UNITS: &[(&str, f32)] = &[("KiB/s", KIB), ("MiB/s", KIB * KIB), ("GiB/s", KIB * KIB * KIB)];
const NETWORK_UNITS: &[(&str, f32)] = &[("kbit/s", 125.0), ("Mbit/s", 125e3), ("Gbit/s", 125e6)];

/// Every time zone's offset is a multiple of this, and so is every tick.
const TICK_GRID_S: i64 = 5 * 60;
/// The longest period that gets ticks. It bounds the work that an agent's response can cause.
const SPAN_MAX_S: i64 = 32 * 24 * 60 * 60;

/// A vertical axis that starts at zero.
#[derive(Debug, Clone, Copy)]
pub(super) struct ValueAxis {
    /// The highest value, in the metric's own unit.
    pub top: f32,
    unit: (&'static str, f32),
}

impl ValueAxis {
    /// Returns an axis that fits `peak`. CPU and memory are drawn against their capacity.
    pub fn new(kind: ChartKind, peak: f32, memory_total: Mib) -> Self {
        #[expect(clippy::cast_precision_loss, reason = "exact up to 16 TiB")]
        let memory_total = memory_total.0.max(1) as f32;
        match kind {
            ChartKind::Cpu => Self {
                top: 100.0,
                unit: ("%", 1.0),
            },
            ChartKind::Memory => {
                // The hypervisor's own memory can take an instance above its size.
                let quarters = (peak / memory_total * 4.0).ceil().max(4.0);
                let top = memory_total * quarters / 4.0;
                Self {
                    top,
                    unit: unit_for(top, MEMORY_UNITS),
                }
            }
            ChartKind::Disk => Self::rounded_up(peak, DISK_UNITS),
            ChartKind::Network => Self::rounded_up(peak, NETWORK_UNITS),
        }
    }

    fn rounded_up(peak: f32, units: &[(&'static str, f32)]) -> Self {
        let unit = unit_for(peak, units);
        let peak = (peak / unit.1).max(1.0);
        let magnitude = 10_f32.powf(peak.log10().floor());
        let tops = [1.0, 2.0, 3.0, 4.0, 6.0, 8.0].map(|factor| factor * magnitude);
        let top = tops
            .into_iter()
            .find(|top| *top >= peak)
            .unwrap_or(10.0 * magnitude);
        Self {
            top: top * unit.1,
            unit,
        }
    }

    /// Returns the label at `fraction` of the axis's height.
    pub fn label(self, fraction: f64) -> String {
        let (name, size) = self.unit;
        let number = format!("{:.1}", f64::from(self.top / size) * fraction);
        match number.trim_end_matches(".0") {
            "0" => "0".to_owned(),
            number => format!("{number} {name}"),
        }
    }
}

/// Returns the largest unit of which `value` is at least one, or else the smallest.
fn unit_for(value: f32, units: &[(&'static str, f32)]) -> (&'static str, f32) {
    let unit = units.iter().rfind(|(_, size)| value >= *size).or(units.first());
    unit.copied().unwrap_or(("", 1.0))
}

/// Returns the Unix times and labels of the ticks between `start` and `end`, at round local times.
pub(super) fn time_ticks(
    range: MetricsRange,
    start: i64,
    end: i64,
    style: &ChartStyle,
) -> Vec<(i64, String)> {
    let zone = TimeZone::get(&style.time_zone).unwrap_or_else(|_| TimeZone::system());
    let grid = start.div_euclid(TICK_GRID_S) + 1..=end.min(start + SPAN_MAX_S).div_euclid(TICK_GRID_S);
    let times = grid.filter_map(|index| Timestamp::from_second(index * TICK_GRID_S).ok());
    let mut ticks = Vec::new();
    let mut date = None;
    for time in times.map(|time| time.to_zoned_datetime(zone.clone())) {
        // Not a test for midnight, which daylight saving time can skip.
        let starts_day = date
            .replace(time.date())
            .is_some_and(|before| before < time.date());
        let is_tick = match range {
            MetricsRange::Hour => time.minute() % 15 == 0,
            MetricsRange::Day => time.minute() == 0 && time.hour() % 6 == 0,
            MetricsRange::Week => starts_day,
            MetricsRange::Month => starts_day && time.weekday() == jiff::civil::Weekday::Monday,
        };
        if is_tick {
            ticks.push((time.timestamp().as_second(), time_label(range, &time, style)));
        }
    }
    ticks
}

fn time_label(range: MetricsRange, time: &ZonedDateTime, style: &ChartStyle) -> String {
    match range {
        MetricsRange::Hour | MetricsRange::Day => format!("{:02}:{:02}", time.hour(), time.minute()),
        MetricsRange::Week | MetricsRange::Month => {
            let month = style.months.get(usize::from(time.month().unsigned_abs()) - 1);
            let pattern = style.date_pattern.replace("{day}", &time.day().to_string());
            pattern.replace("{month}", month.map_or("", String::as_str))
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub fn style() -> ChartStyle {
        ChartStyle {
            width: 480,
            text: "#47606a".into(),
            grid: "#dde6e6".into(),
            series: ["#123abc".into(), "#b5771c".into()],
            time_zone: "Asia/Kathmandu".into(),
            date_pattern: "{month}{day}日".into(),
            months: (1..=12).map(|month| format!("{month}月")).collect(),
        }
    }

    #[test]
    fn value_axis_ends_at_capacity_or_round_number() {
        for (kind, peak, expected) in [
            (ChartKind::Cpu, 3.0, ["50 %", "100 %"]),
            (ChartKind::Memory, 100.0, ["1 GiB", "2 GiB"]),
            (ChartKind::Memory, 3_000.0, ["1.5 GiB", "3 GiB"]),
            (ChartKind::Disk, 0.0, ["0.5 KiB/s", "1 KiB/s"]),
            (ChartKind::Disk, 70e6, ["40 MiB/s", "80 MiB/s"]),
            (ChartKind::Network, 11e6, ["50 Mbit/s", "100 Mbit/s"]),
        ] {
            let axis = ValueAxis::new(kind, peak, Mib(2_048));
            assert_eq!([axis.label(0.5), axis.label(1.0)], expected);
        }
    }

    #[test]
    fn ticks_are_at_round_local_times() {
        // Friday, 2027-01-15, 13:45 in Kathmandu.
        let start = 1_800_000_000;
        let ticks = |range, hours: i64| time_ticks(range, start, start + hours * 3_600, &style());
        let labels = |range, hours| {
            ticks(range, hours)
                .into_iter()
                .map(|tick| tick.1)
                .collect::<Vec<_>>()
        };
        assert_eq!(
            labels(MetricsRange::Hour, 1),
            ["14:00", "14:15", "14:30", "14:45"]
        );
        assert_eq!(
            labels(MetricsRange::Day, 24),
            ["18:00", "00:00", "06:00", "12:00"]
        );
        assert_eq!(
            labels(MetricsRange::Month, 720),
            ["1月18日", "1月25日", "2月1日", "2月8日"]
        );
        let week = ticks(MetricsRange::Week, 168);
        assert_eq!((week.len(), week[0].0 - start), (7, 10 * 3_600 + 15 * 60));
    }
}
