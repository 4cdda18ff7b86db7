//! Health alerts for lost protection: failing or overdue replication, and unavailable HA (such as lost
//! quorum).

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use api::{HaObstacle, Problem, Timestamp};
use uuid::Uuid;

use super::jobs::ReplicationStatus;
use crate::state::db::{InstanceRecord, ReplicationJob};

/// How long replication must fail before an alert, so that an agent restart on the replica host raises none.
const FAILURE_GRACE: Duration = Duration::from_secs(15);
/// How long a replication may be overdue before an alert, in milliseconds.
const LATENESS_GRACE_MS: i64 = 45_000;
/// How long a synchronous replica may make no progress without an error, as when a resize waits for a restart.
const SYNC_STALL_GRACE: Duration = Duration::from_secs(45);
/// For how long a failover from a dead storage is reported, in milliseconds.
const STORAGE_FAILOVER_REPORT_MS: i64 = 24 * 60 * 60 * 1000;
/// How long a host may lack quorum before an alert. Longer than etcd's startup or a leader election.
pub const QUORUM_GRACE: Duration = Duration::from_secs(30);

/// Inputs to [`find_problems`] other than the instance records.
pub struct AlertContext<'a> {
    /// Replication status by instance.
    pub statuses: &'a BTreeMap<Uuid, ReplicationStatus>,
    /// The cause to name at once for every instance that would not fail over, if any.
    pub pool_obstacle: Option<HaObstacle>,
    /// Returns a host's name.
    pub host_name: &'a dyn Fn(Uuid) -> String,
    /// The current wall-clock and monotonic time.
    pub now: (Timestamp, Instant),
}

/// Returns one problem per cause, so that losing a host with fifty replicas raises one alert. Pure.
pub fn find_problems(records: &[InstanceRecord], context: &AlertContext<'_>) -> Vec<Problem> {
    let (now, instant) = context.now;
    let mut failing: BTreeMap<Uuid, (String, Vec<String>)> = BTreeMap::new();
    let mut late: BTreeMap<Uuid, Vec<String>> = BTreeMap::new();
    let mut without_ha: BTreeMap<HaObstacle, Vec<String>> = BTreeMap::new();
    for record in records
        .iter()
        .filter(|record| !record.intent.deleting && !record.is_incoming())
    {
        let Some(job) = &record.intent.replication else {
            continue;
        };
        let (host, name) = (job.settings.machine, || record.spec.name.clone());
        let status = context.statuses.get(&record.id);
        let failure = status.and_then(|status| status.failure.as_ref());
        let keeps_failing = failure.is_some_and(|failure| instant - failure.since >= FAILURE_GRACE);
        let stalled_since = status.and_then(|status| status.stalled_since);
        let is_stalled = stalled_since.is_some_and(|since| instant.duration_since(since) >= SYNC_STALL_GRACE);
        if let Some(problem) = job.problem.as_ref().filter(|_| keeps_failing) {
            let entry = failing
                .entry(host)
                .or_insert((problem.message.clone(), Vec::new()));
            entry.1.push(name());
        } else if is_stalled || is_late(record, job, now) {
            late.entry(host).or_default().push(name());
        }
        let gap = status.and_then(|status| status.ha_gap.as_ref());
        let obstacle = gap.and_then(|gap| context.pool_obstacle.or(gap.obstacle(instant)));
        if let Some(obstacle) = obstacle.filter(|_| job.settings.failover) {
            without_ha.entry(obstacle).or_default().push(name());
        }
    }
    let failing = failing
        .into_iter()
        .map(|(host, (reason, instances))| Problem::ReplicationFailing {
            host: (context.host_name)(host),
            instances,
            reason,
        });
    let late = late
        .into_iter()
        .map(|(host, instances)| Problem::ReplicationLate {
            host: (context.host_name)(host),
            instances,
        });
    let without_ha = without_ha.into_iter();
    let without_ha = without_ha.map(|(cause, instances)| Problem::HaUnavailable { cause, instances });
    let failovers = records
        .iter()
        .filter_map(|record| storage_failover(record, context));
    failing.chain(late).chain(without_ha).chain(failovers).collect()
}

/// Such a failover opens no incident, and the host with the dead disk may be unable to report anything.
fn storage_failover(record: &InstanceRecord, context: &AlertContext<'_>) -> Option<Problem> {
    let failover = record
        .intent
        .recovered
        .filter(|failover| failover.has_storage_failed)?;
    let age_ms = context.now.0.unix_ms() - failover.at.unix_ms();

    (age_ms < STORAGE_FAILOVER_REPORT_MS).then(|| Problem::StorageFailover {
        id: record.id,
        name: record.spec.name.clone(),
        host: (context.host_name)(failover.from),
    })
}

fn is_late(record: &InstanceRecord, job: &ReplicationJob, now: Timestamp) -> bool {
    let Some(replica) = record.failover_replica() else {
        return false;
    };
    let interval_ms = job.interval_ms();
    let overdue_ms = now.unix_ms() - replica.taken_at.unix_ms() - interval_ms;
    // A large transfer takes time, so it is late only once the next replication is also due.
    let is_sending = record.runtime.sent_percent.is_some();
    overdue_ms
        > if is_sending {
            interval_ms
        } else {
            LATENESS_GRACE_MS
        }
}

#[cfg(test)]
mod tests {
    use api::ReplicationConfig;
    use pool_ops::recovery::InstanceRecovery;
    use serde_json::json;

    use super::*;
    use crate::replication::ha_gap::HaGap;
    use crate::state::testing::record;

    fn second(second: i64) -> Timestamp {
        Timestamp::from_unix_ms(second * 1000).unwrap()
    }

    /// Returns an instance last replicated at second 0, with a five-minute interval.
    fn replicated(name: &str, failover: bool) -> InstanceRecord {
        let mut record = record(512, 1_000);
        name.clone_into(&mut record.spec.name);
        record.intent.power_on();
        let settings = ReplicationConfig {
            machine: Uuid::from_u128(2),
            every_minutes: 5,
            failover,
        };
        record.intent.replication = Some(ReplicationJob {
            taken_at: Some(second(0)),
            ..ReplicationJob::new(settings)
        });
        record
    }

    fn problems_at(now: i64, records: &[InstanceRecord]) -> Vec<Problem> {
        let context = AlertContext {
            statuses: &BTreeMap::new(),
            pool_obstacle: None,
            host_name: &|_| "kvm-02".to_owned(),
            now: (second(now), Instant::now()),
        };
        find_problems(records, &context)
    }

    #[test]
    fn late_replicas_raise_one_alert_per_host() {
        let mut records = [replicated("db", false), replicated("web", false)];
        assert_eq!(problems_at(330, &records), []);
        let late = |instances: &[&str]| Problem::ReplicationLate {
            host: "kvm-02".to_owned(),
            instances: instances.iter().map(|name| (*name).to_owned()).collect(),
        };
        assert_eq!(problems_at(350, &records), [late(&["db", "web"])]);
        records[0].runtime.sent_percent = Some(40);
        assert_eq!(problems_at(350, &records), [late(&["web"])]);
        assert_eq!(problems_at(601, &records), [late(&["db", "web"])]);
    }

    #[test]
    fn synchronous_replica_without_progress_is_late() {
        let (records, since) = ([replicated("db", true)], Instant::now());
        let mut status = ReplicationStatus::default();
        status.stalled_since = Some(since);
        let statuses = BTreeMap::from([(records[0].id, status)]);
        let count_after = |seconds| {
            let context = AlertContext {
                statuses: &statuses,
                pool_obstacle: None,
                host_name: &|_| "kvm-02".to_owned(),
                now: (second(0), since + Duration::from_secs(seconds)),
            };
            find_problems(&records, &context).len()
        };
        assert_eq!([44, 45].map(count_after), [0, 1]);
    }

    #[test]
    fn ha_alert_follows_the_recovery_report_and_outwaits_a_reboot() {
        let since = Instant::now();
        let cause_after = |minutes: u64, gap: &str, failover, pool_obstacle| {
            let records = [replicated("db", failover)];
            let outcome = match gap {
                "interval_replication" => {
                    json!({"kind": "failover", "host": Uuid::nil(), "back_after_s": 30})
                }
                _ => json!({"kind": "down"}),
            };
            let recovery = json!({
                "instance": records[0].id, "outcome": outcome, "data_loss": {"kind": "nothing"},
                "gap": {"kind": gap, "host": Uuid::nil()},
            });
            let recovery: InstanceRecovery = serde_json::from_value(recovery).unwrap();

            let now = since + Duration::from_secs(minutes * 60);
            let mut status = ReplicationStatus::default();
            status.ha_gap = HaGap::after(HaGap::after(None, &recovery, since).as_ref(), &recovery, now);
            let context = AlertContext {
                statuses: &BTreeMap::from([(records[0].id, status)]),
                pool_obstacle,
                host_name: &|_| "kvm-02".to_owned(),
                now: (second(0), now),
            };
            match find_problems(&records, &context).pop()? {
                Problem::HaUnavailable { cause, .. } => Some(cause),
                other => panic!("{other:?}"),
            }
        };

        let cut_off = Some(HaObstacle::NoQuorum);
        for (minutes, gap, pool_obstacle, expected) in [
            (9, "replica_host_down", None, None),
            (10, "replica_host_down", None, Some(HaObstacle::ReplicaHostDown)),
            (10, "no_quorum", None, Some(HaObstacle::QuorumAtRisk)),
            (0, "no_quorum", cut_off, cut_off),
            (
                0,
                "replica_cannot_start",
                None,
                Some(HaObstacle::ReplicaCannotStart),
            ),
            (10, "interval_replication", cut_off, None),
        ] {
            assert_eq!(cause_after(minutes, gap, true, pool_obstacle), expected, "{gap}");
            assert_eq!(cause_after(minutes, gap, false, pool_obstacle), None, "{gap}");
        }
    }
}
