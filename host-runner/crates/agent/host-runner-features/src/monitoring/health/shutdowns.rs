//! Shutdowns that a guest did not complete. Nobody may be watching one, as at a user's end date or on a failing UPS.

use std::time::Duration;

use api::{Problem, Timestamp};

use crate::state::db::InstanceRecord;

/// How long a power cut is reported.
const POWER_CUT_PERIOD: Duration = Duration::from_secs(24 * 60 * 60);

/// Returns the problem of an instance whose guest is overdue, or was cut off when its host went down.
pub(super) fn problem(record: &InstanceRecord, agent_uptime: Duration, now: Timestamp) -> Option<Problem> {
    let (id, name) = (record.id, || record.spec.name.clone());
    if record.is_shutdown_overdue() {
        return Some(Problem::ShutdownOverdue { id, name: name() });
    }

    // Any other cut ends the power-on, and its request has implied it.
    let launch = record.launch.as_ref()?;
    let was_interrupted = record.intent.wanted_running && launch.run >= record.intent.run;

    // The cut preceded both this agent and this guest, either of which may have restarted since.
    let guest_uptime_ms = now.unix_ms().saturating_sub(launch.started_at?.unix_ms());
    let guest_uptime = Duration::from_millis(u64::try_from(guest_uptime_ms).unwrap_or_default());
    let is_recent = agent_uptime.max(guest_uptime) < POWER_CUT_PERIOD;

    let is_reported = launch.power_cut_after_ms.is_some() && was_interrupted && is_recent;
    is_reported.then(|| Problem::PowerCut { id, name: name() })
}

#[cfg(test)]
mod tests {
    use api::{ErrorCode, Failure};

    use super::*;
    use crate::state::testing;

    const HOUR: Duration = Duration::from_secs(3600);

    fn at(hour: i64) -> Timestamp {
        Timestamp::from_unix_ms(1_800_000_000_000 + hour * 3_600_000).unwrap()
    }

    #[test]
    fn guest_that_stays_on_is_reported_for_as_long() {
        let mut record = testing::record(128, 16);
        assert_eq!(problem(&record, HOUR, at(0)), None);

        record.status.failure = Some(Failure {
            code: ErrorCode::ShutdownTimedOut,
            message: String::new(),
            log: String::new(),
            at: at(0),
        });
        let found = problem(&record, HOUR * 100, at(100));
        assert!(matches!(found, Some(Problem::ShutdownOverdue { .. })));
    }

    #[test]
    fn cut_by_the_host_is_reported_for_a_day() {
        let mut record = testing::record(128, 16);
        record.intent.power_on();
        let mut launch = testing::launch(record.intent.run, false);
        (launch.started_at, launch.power_cut_after_ms) = (Some(at(0)), Some(60_000));
        record.launch = Some(launch);

        let found = problem(&record, HOUR, at(1));
        assert!(matches!(found, Some(Problem::PowerCut { .. })));
        assert_eq!(problem(&record, HOUR * 25, at(1)), None);
        assert_eq!(problem(&record, HOUR, at(25)), None);

        record.intent.wanted_running = false;
        assert_eq!(problem(&record, HOUR, at(1)), None);
    }
}
