//! Decides when hosts wake and shut down. Performs no I/O.

use std::collections::BTreeSet;

use api::{ApiError, ClusterConfig, ErrorCode, PowerSchedule, Timestamp};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// For how long after a wake time the hosts that are up wake the others. It covers the boot of the first one.
const WAKE_WINDOW_MS: i64 = 5 * 60_000;
/// A host that notices a shutdown time later than this was suspended or has had its clock set, and stays on.
const SHUTDOWN_WINDOW_MS: i64 = 2 * 60_000;

/// The last request to wake or shut down hosts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum PowerRequest {
    Wake { at: Timestamp, hosts: Vec<Uuid> },
    Shutdown(Timestamp),
}

/// The hosts that are being woken.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct WakeCall {
    pub since: Timestamp,
    pub hosts: Vec<Uuid>,
}

pub(super) fn validate(
    schedule: &PowerSchedule,
    pool: &ClusterConfig,
    now: Timestamp,
) -> Result<(), ApiError> {
    let invalid = |field: String, rule: &str| {
        ApiError::new(ErrorCode::MalformedRequest, format!("{field} {rule}")).with("field", field)
    };

    for (name, times) in [("wake", &schedule.wake), ("shutdown", &schedule.shutdown)] {
        if let Some(Err(error)) = times.as_ref().map(api::Schedule::validate) {
            return Err(invalid(
                error.field().replace("schedule", name),
                &error.to_string(),
            ));
        }
    }
    if schedule.hosts.is_empty() {
        return Err(invalid("hosts".to_owned(), "must list at least one host"));
    }
    check_members(&schedule.hosts, pool)?;

    // A host whose alarm rings while it is still shutting down stays off.
    let shutdowns = std::iter::successors(Some(now), |time| schedule.shutdown.as_ref()?.next_after(*time));
    let is_followed_by_wake = |shutdown: Timestamp| {
        let before = Timestamp::from_unix_ms(shutdown.unix_ms() - 1);
        let wake = schedule
            .wake
            .as_ref()
            .zip(before)
            .and_then(|(wake, before)| wake.next_after(before));
        wake.is_some_and(|wake| wake.unix_ms() - shutdown.unix_ms() < WAKE_WINDOW_MS)
    };
    if shutdowns.skip(1).take(7).any(is_followed_by_wake) {
        return Err(invalid(
            "wake.start".to_owned(),
            "must be at least five minutes after the shutdown",
        ));
    }
    Ok(())
}

pub(super) fn check_members(hosts: &[Uuid], pool: &ClusterConfig) -> Result<(), ApiError> {
    let Some(stranger) = hosts.iter().find(|host| pool.member(**host).is_none()) else {
        return Ok(());
    };
    let message = format!("pool {} has no host with the ID {stranger}", pool.name);
    Err(ApiError::new(ErrorCode::MachineNotFound, message).with("id", stranger.to_string()))
}

pub(super) fn voters(pool: &ClusterConfig) -> &[Uuid] {
    pool.store.as_ref().map_or(&[], |store| &store.machines)
}

/// Returns those of the `leaving` hosts that must stay on. Without quorum, the hosts that stay would fence their
/// HA-protected instances.
pub(super) fn needed_for_quorum(leaving: &[Uuid], members: &[Uuid], voters: &[Uuid]) -> BTreeSet<Uuid> {
    let (leaving_voters, staying_voters): (BTreeSet<Uuid>, BTreeSet<Uuid>) =
        voters.iter().partition(|voter| leaving.contains(voter));

    let is_any_staying = members.iter().any(|member| !leaving.contains(member));
    if is_any_staying && 2 * staying_voters.len() <= voters.len() {
        leaving_voters
    } else {
        BTreeSet::new()
    }
}

/// Returns whether a shutdown time has just passed, for a host that last looked at `previous`.
pub(super) fn is_shutdown_due(schedule: &PowerSchedule, previous: Timestamp, now: Timestamp) -> bool {
    let latest = schedule
        .shutdown
        .as_ref()
        .and_then(|times| times.previous_at(now));
    latest.is_some_and(|at| at > previous && is_within_shutdown_window(at, now))
}

/// Returns whether a shutdown that was due `at` may still take place.
pub(super) fn is_within_shutdown_window(at: Timestamp, now: Timestamp) -> bool {
    (0..SHUTDOWN_WINDOW_MS).contains(&(now.unix_ms() - at.unix_ms()))
}

/// Returns the hosts to wake at `now`. Of the schedule's times and the request, the latest counts.
pub(super) fn wake_call(
    schedule: &PowerSchedule,
    request: Option<&PowerRequest>,
    now: Timestamp,
) -> Option<WakeCall> {
    let latest = |times: &Option<api::Schedule>| times.as_ref()?.previous_at(now);
    let requested = request.map(|request| match request {
        PowerRequest::Wake { at, hosts } => (*at, hosts.as_slice()),
        PowerRequest::Shutdown(at) => (*at, &[][..]),
    });
    let events = [
        latest(&schedule.wake).map(|at| (at, schedule.hosts.as_slice())),
        latest(&schedule.shutdown).map(|at| (at, &[][..])),
        requested,
    ];

    // The requester's clock may be ahead of this one.
    let is_recent = |(at, _): &(Timestamp, &[Uuid])| (now.unix_ms() - at.unix_ms()).abs() < WAKE_WINDOW_MS;
    let (since, hosts) = events
        .into_iter()
        .flatten()
        .filter(is_recent)
        .max_by_key(|(at, _)| *at)?;
    (!hosts.is_empty()).then(|| WakeCall {
        since,
        hosts: hosts.to_vec(),
    })
}

#[cfg(test)]
mod tests {
    use api::Schedule;
    use serde_json::json;

    use super::*;

    fn hosts(numbers: &[u128]) -> Vec<Uuid> {
        numbers.iter().copied().map(Uuid::from_u128).collect()
    }

    /// A time on Monday, 4 January 2027.
    fn at(time: &str) -> Timestamp {
        Timestamp(format!("2027-01-04T{time}Z").parse().unwrap())
    }

    fn schedule(wake: &str, shutdown: &str) -> PowerSchedule {
        let daily = |start: &str| Schedule {
            start: start.to_owned(),
            ..Schedule::every_hours(24)
        };
        PowerSchedule {
            hosts: hosts(&[1]),
            wake: Some(daily(wake)),
            shutdown: Some(daily(shutdown)),
        }
    }

    #[test]
    fn host_shuts_down_only_if_it_was_awake_at_the_time() {
        let is_due = |previous, now| is_shutdown_due(&schedule("07:30", "18:00"), at(previous), at(now));

        assert!(is_due("17:59:58", "18:00:03"));
        assert!(!is_due("17:59:53", "17:59:58"));
        assert!(!is_due("18:00:20", "18:00:25"), "it was started after the time");
        assert!(!is_due("17:00:00", "19:00:00"), "it was suspended");
        assert!(!is_due("19:00:00", "18:00:03"), "its clock was set back");
    }

    #[test]
    fn latest_event_decides_who_is_woken() {
        let members = hosts(&[1, 2]);
        let woken = |request: Option<PowerRequest>, now| {
            let call = wake_call(&schedule("07:30", "18:00"), request.as_ref(), at(now));
            call.map(|call| call.hosts).unwrap_or_default()
        };
        let wake = |time| {
            Some(PowerRequest::Wake {
                at: at(time),
                hosts: members.clone(),
            })
        };
        let shutdown = |time| Some(PowerRequest::Shutdown(at(time)));

        assert_eq!(woken(None, "07:29:59"), hosts(&[]));
        assert_eq!(woken(shutdown("07:28:00"), "07:34:00"), hosts(&[1]));
        assert_eq!(woken(None, "07:35:00"), hosts(&[]));
        assert_eq!(woken(shutdown("07:31:00"), "07:32:00"), hosts(&[]));
        assert_eq!(woken(wake("17:58:00"), "17:59:00"), members);
        assert_eq!(woken(wake("17:58:00"), "18:00:01"), hosts(&[]));
        assert_eq!(
            woken(wake("23:00:00"), "07:31:00"),
            hosts(&[1]),
            "a wrong clock blocks nothing"
        );
    }

    #[test]
    fn voters_stay_on_for_a_host_that_would_lose_quorum() {
        let needed = |leaving: &[u128], voters: &[u128]| {
            Vec::from_iter(needed_for_quorum(
                &hosts(leaving),
                &hosts(&[1, 2, 3, 4, 5]),
                &hosts(voters),
            ))
        };

        assert_eq!(needed(&[1, 2, 3, 4, 5], &[1, 2, 3]), hosts(&[]));
        assert_eq!(needed(&[3, 4, 5], &[1, 2, 3]), hosts(&[]));
        assert_eq!(needed(&[2, 3, 4, 5], &[1, 2, 3]), hosts(&[2, 3]));
        assert_eq!(needed(&[1, 2, 3, 4], &[1, 2, 3]), hosts(&[1, 2, 3]));
        assert_eq!(needed(&[1, 2], &[]), hosts(&[]));
    }

    #[test]
    fn schedule_is_refused_with_its_faulty_field() {
        let member = json!({"machine": Uuid::from_u128(1), "generation": 1, "number": 1, "name": "pc-1", "joined_at": at("00:00:00")});
        let pool = json!({"id": Uuid::nil(), "generation": 1, "name": "room", "ipv4": "10.9.0.0/16", "ipv6": "fd00::/48", "members": [member]});
        let pool = serde_json::from_value(pool).unwrap();
        let refusal = |schedule| {
            validate(&schedule, &pool, at("12:00:00"))
                .err()
                .map(|error| error.message)
        };
        let with_hosts = |numbers| PowerSchedule {
            hosts: hosts(numbers),
            ..schedule("07:30", "18:00")
        };

        assert_eq!(refusal(schedule("07:30", "18:00")), None);
        assert_eq!(refusal(schedule("18:05", "18:00")), None);
        for (schedule, start) in [
            (schedule("7:30", "18:00"), "wake.start must be a time"),
            (schedule("07:30", "24:00"), "shutdown.start must be a time"),
            (schedule("18:00", "18:00"), "wake.start must be at least"),
            (schedule("00:01", "23:58"), "wake.start must be at least"),
            (with_hosts(&[]), "hosts must list"),
            (with_hosts(&[1, 2]), "pool room has no host"),
        ] {
            let message = refusal(schedule).unwrap();
            assert!(message.starts_with(start), "{message}");
        }
    }
}
