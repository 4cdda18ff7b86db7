//! Alert deduplication: determines which problems are new or resolved since the last notification.

use api::{HaObstacle, Problem, Timestamp};
use serde::{Deserialize, Serialize};

const HOUR_MS: i64 = 60 * 60 * 1000;

/// Returns how long a problem must be absent to count as resolved, so that a flapping problem is reported
/// only once.
fn resolve_delay_ms(problem: &Problem) -> i64 {
    match problem {
        // Forecasts oscillate around the forecast horizon, and the clock is not checked in the first hour
        // after boot.
        Problem::DiskFilling { .. } | Problem::ClockUnset => 24 * HOUR_MS,
        _ => HOUR_MS / 2,
    }
}

/// A problem that has been reported.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SentAlert {
    pub(super) problem: Problem,
    /// When the problem was last observed.
    pub(super) seen_at: Timestamp,
}

/// The changes to report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct AlertChanges {
    pub(super) raised: Vec<Problem>,
    pub(super) resolved: Vec<Problem>,
    /// The alerts to record once these changes have been delivered.
    pub(super) sent: Vec<SentAlert>,
}

impl AlertChanges {
    pub(super) fn is_empty(&self) -> bool {
        self.raised.is_empty() && self.resolved.is_empty()
    }
}

/// What the open incidents report, by name.
#[derive(Debug, Default)]
pub struct IncidentScope {
    /// The members of the pool that have not failed.
    pub healthy_hosts: Vec<String>,
    pub failed_hosts: Vec<String>,
    /// The instances that are not protected again yet.
    pub instances: Vec<String>,
    /// Whether one of them asks for another voting host.
    pub lacks_voters: bool,
}

/// Leaves out the problems that an incident reports. One that was sent before stays, or it would count as resolved.
pub(super) fn outside_incidents(
    sent: &[SentAlert],
    problems: &[Problem],
    scope: &IncidentScope,
) -> Vec<Problem> {
    let has_all = |instances: &[String]| instances.iter().all(|name| scope.instances.contains(name));
    let is_in_incident = |problem: &Problem| match problem {
        // Only the HA leader has this problem, and it records an incident for each.
        Problem::MachineSilent { .. } => true,
        Problem::HaVotersMissing { .. } => scope.lacks_voters,
        Problem::HaUnavailable {
            cause: HaObstacle::ReplicaHostDown | HaObstacle::QuorumAtRisk,
            ..
        } => !scope.failed_hosts.is_empty(),
        // A removed host has lost its name. A failure to reach the replica's new host is news.
        Problem::ReplicationFailing { host, instances, .. } => {
            scope.failed_hosts.contains(host) || (has_all(instances) && !scope.healthy_hosts.contains(host))
        }
        Problem::ReplicationLate { host, instances } => {
            scope.failed_hosts.contains(host) || has_all(instances)
        }
        _ => false,
    };
    let is_sent = |problem: &Problem| sent.iter().any(|sent| sent.problem.is_same_as(problem));
    let outside = problems
        .iter()
        .filter(|problem| !is_in_incident(problem) || is_sent(problem));
    outside.cloned().collect()
}

/// Compares the alerts already sent with the current problems.
pub(super) fn diff(sent: &[SentAlert], problems: &[Problem], now: Timestamp) -> AlertChanges {
    let is_reported = |problem: &Problem| sent.iter().any(|sent| sent.problem.is_same_as(problem));
    let raised: Vec<Problem> = problems
        .iter()
        .filter(|problem| !is_reported(problem))
        .cloned()
        .collect();
    let mut resolved = Vec::new();
    let mut open_alerts = Vec::new();
    for alert in sent {
        let is_ongoing = problems.iter().any(|problem| problem.is_same_as(&alert.problem));
        // Negative if the clock was set back, which starts the delay again.
        let absent_ms = now.unix_ms() - alert.seen_at.unix_ms();
        if is_ongoing || absent_ms < 0 {
            open_alerts.push(SentAlert {
                seen_at: now,
                ..alert.clone()
            });
        } else if absent_ms >= resolve_delay_ms(&alert.problem) {
            resolved.push(alert.problem.clone());
        } else {
            open_alerts.push(alert.clone());
        }
    }
    let new = raised.iter().cloned();
    open_alerts.extend(new.map(|problem| SentAlert {
        problem,
        seen_at: now,
    }));
    AlertChanges {
        raised,
        resolved,
        sent: open_alerts,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn minute(minutes: i64) -> Timestamp {
        Timestamp::from_unix_ms(1_800_000_000_000 + minutes * 60_000).unwrap()
    }

    fn pressure(stalled_percent: u32) -> Problem {
        Problem::MemoryPressure { stalled_percent }
    }

    #[test]
    fn problem_is_reported_when_raised_and_when_resolved() {
        let first = diff(&[], &[pressure(20)], minute(0));
        assert_eq!(first.raised, [pressure(20)]);
        let worse = diff(&first.sent, &[pressure(60)], minute(1));
        assert!(worse.is_empty(), "a changed value is not a new problem");
        let gone = diff(&worse.sent, &[], minute(2));
        assert!(gone.is_empty());
        let back = diff(&gone.sent, &[pressure(20)], minute(20));
        assert!(back.is_empty(), "a flapping problem is not reported again");
        let resolved = diff(&back.sent, &[], minute(50));
        assert_eq!(
            (
                resolved.raised.len(),
                resolved.resolved.len(),
                resolved.sent.len()
            ),
            (0, 1, 0)
        );
    }

    #[test]
    fn clock_set_back_restarts_the_resolve_delay() {
        let sent = diff(&[], &[Problem::RestartPending], minute(0)).sent;
        let set_back = diff(&sent, &[], minute(-600));
        assert!(set_back.is_empty());
        assert_eq!(diff(&set_back.sent, &[], minute(-570)).resolved.len(), 1);
    }

    #[test]
    fn consequences_of_a_host_failure_are_left_to_its_incident() {
        let late = |host: &str, instance: &str| Problem::ReplicationLate {
            host: host.to_owned(),
            instances: vec![instance.to_owned()],
        };
        let failing = |host: &str| Problem::ReplicationFailing {
            host: host.to_owned(),
            instances: vec!["db".to_owned()],
            reason: String::new(),
        };
        let machine = "borea".to_owned();
        let scope = IncidentScope {
            healthy_hosts: vec!["atlas".to_owned()],
            failed_hosts: vec![machine.clone()],
            instances: vec!["db".to_owned()],
            lacks_voters: true,
        };
        let told = [
            late("borea", "web"),
            late("atlas", "db"),
            failing("the other host"),
            Problem::HaVotersMissing { voters: 2 },
            Problem::MachineSilent { machine },
        ];
        assert_eq!(outside_incidents(&[], &told, &scope), []);
        let news = [late("atlas", "web"), failing("atlas")];
        assert_eq!(outside_incidents(&[], &news, &scope), news);
        let sent = diff(&[], &told[..1], minute(0)).sent;
        assert_eq!(outside_incidents(&sent, &told, &scope), told[..1]);
    }
}
