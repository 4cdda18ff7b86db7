//! Scheduled autoscaling: raises a service's minimum size during weekly periods. The caller supplies the
//! time.

use api::schedule::parse_time_of_day;
use api::{ScalingSchedule, ServiceScale, ServiceSpec};
use jiff::civil::Weekday;
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};

/// Returns the size limits in effect at `now`, and whether a schedule has raised them.
pub fn scale_at(spec: &ServiceSpec, now: Timestamp) -> (ServiceScale, bool) {
    let scale = spec.scale;
    let active = spec.hours.iter().filter(|schedule| is_active(schedule, now));
    let scheduled_min = active.map(|schedule| schedule.members_min).max();
    let Some(scheduled_min) = scheduled_min.filter(|scheduled_min| *scheduled_min > scale.members_min) else {
        return (scale, false);
    };
    let members_min = scheduled_min;
    // A fixed-size service has no separate maximum, so both limits rise.
    let is_fixed = scale.members_min == scale.members_max;
    let members_max = if is_fixed { members_min } else { scale.members_max };
    let raised = ServiceScale {
        members_min: members_min.min(members_max),
        members_max,
        ..scale
    };
    (raised, true)
}

fn is_active(schedule: &ScalingSchedule, now: Timestamp) -> bool {
    let (Some(from), Some(until)) = (
        parse_time_of_day(&schedule.from),
        parse_time_of_day(&schedule.until),
    ) else {
        return false;
    };
    let time_zone = schedule
        .time_zone
        .as_ref()
        .and_then(|name| TimeZone::get(name).ok());
    let local = ZonedDateTime::new(now, time_zone.unwrap_or_else(TimeZone::system));
    let applies_on = |day: Weekday| {
        let number = u32::from(day.to_monday_one_offset().unsigned_abs());
        schedule.days.is_empty() || schedule.days.contains(&number)
    };
    let (day, time) = (local.weekday(), local.time());
    if from < until {
        return applies_on(day) && (from..until).contains(&time);
    }
    // A period that crosses midnight belongs to the day on which it started.
    (time >= from && applies_on(day)) || (time < until && applies_on(day.previous()))
}

#[cfg(test)]
mod tests {
    use api::{InstanceSpec, Mib};

    use super::*;

    fn spec(scale: (u32, u32), schedule: ScalingSchedule) -> ServiceSpec {
        let member = InstanceSpec::new("web", "tiny-linux", 1, Mib(128));
        ServiceSpec {
            hours: vec![schedule],
            ..ServiceSpec::new("web", member, 80, ServiceScale::of(scale.0, scale.1))
        }
    }

    fn berlin_schedule(days: &[u32], from: &str, until: &str) -> ScalingSchedule {
        ScalingSchedule {
            days: days.to_vec(),
            from: from.to_owned(),
            until: until.to_owned(),
            time_zone: Some("Europe/Berlin".to_owned()),
            members_min: 4,
        }
    }

    fn limits_at(spec: &ServiceSpec, at: &str) -> (u32, u32) {
        let (scale, _) = scale_at(spec, at.parse().unwrap());
        (scale.members_min, scale.members_max)
    }

    #[test]
    fn schedule_raises_minimum_in_its_time_zone() {
        let office = spec((2, 6), berlin_schedule(&[1, 2, 3, 4, 5], "08:00", "18:00"));
        // A Monday in winter, when Berlin is at UTC+1.
        assert_eq!(limits_at(&office, "2026-12-21T06:59:59Z"), (2, 6));
        assert_eq!(limits_at(&office, "2026-12-21T07:00:00Z"), (4, 6));
        assert_eq!(limits_at(&office, "2026-12-21T17:00:00Z"), (2, 6));
        // A Monday in summer (UTC+2), then a Sunday.
        assert_eq!(limits_at(&office, "2026-07-06T06:00:00Z"), (4, 6));
        assert_eq!(limits_at(&office, "2026-12-20T10:00:00Z"), (2, 6));
        let fixed = spec((2, 2), berlin_schedule(&[], "08:00", "18:00"));
        assert_eq!(limits_at(&fixed, "2026-12-20T10:00:00Z"), (4, 4));
    }

    #[test]
    fn overnight_schedule_belongs_to_its_start_day() {
        let friday = spec((1, 5), berlin_schedule(&[5], "22:00", "02:00"));
        assert_eq!(limits_at(&friday, "2026-12-18T21:30:00Z"), (4, 5));
        assert_eq!(
            limits_at(&friday, "2026-12-19T00:30:00Z"),
            (4, 5),
            "Friday's period extends into Saturday"
        );
        assert_eq!(limits_at(&friday, "2026-12-19T21:30:00Z"), (1, 5));
    }
}
