//! Chaos test for acknowledged writes: fails an instance's host on a seeded random schedule, usually while
//! its replica's host has a fault too, and counts the acknowledged writes that are missing afterwards.
//!
//! Each schedule has a pool of its own, so a seed can be repeated alone.

use std::time::Duration;

use api::{HaState, REPLICATION_SYNCHRONOUS};
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use support::{CephCluster, CephOptions, TestHost};
use tokio::time::Instant;

use super::faults::Fault;
use super::{HEALTH_POLL_INTERVAL, STABLE_PERIOD};
use crate::ledger::{Ledger, LedgerPool, OWNER, REPLICA, can_fail_over};
use crate::seeds::{failed_seeds, run_seeds};

const OWNER_FAULTS: [Fault; 6] = [
    Fault::PowerLoss,
    Fault::Frozen,
    Fault::Partitioned,
    Fault::InboundBlocked,
    Fault::OutboundBlocked,
    Fault::AgentKilled,
];
const REPLICA_FAULTS: [Fault; 6] = [
    Fault::PowerLoss,
    Fault::Frozen,
    Fault::DiskFull,
    Fault::Partitioned,
    Fault::AgentKilled,
    Fault::AgentStopped,
];
/// Possible durations of the owner's fault: well within a lease, or long enough for a failover.
const OWNER_FAULT_DURATIONS_MS: [u64; 4] = [3_000, 30_000, 30_000, 35_000];
/// Possible durations of the replica's fault: while writes are held, just beyond that, and far beyond.
const REPLICA_FAULT_DURATIONS_MS: [u64; 3] = [2_000, 7_000, 14_000];

/// What keeps the instance's writes when its host fails.
#[derive(Debug, Clone, Copy)]
pub enum Protection {
    Synchronous,
    Ceph,
}

/// One Ceph cluster for all pools. They reach it through the local computer, so a host that is cut off from its
/// pool can still write to its disks.
struct SharedCeph {
    cluster: CephCluster,
    /// The cluster listens on the local end of this host's link.
    link: TestHost,
}

impl SharedCeph {
    fn start() -> Self {
        let link = TestHost::new().expect("host namespace is created");
        let options = CephOptions {
            address: link.local_address().into(),
            ..CephOptions::default()
        };
        let cluster = CephCluster::start_with(&options).expect("Ceph starts");
        Self { cluster, link }
    }

    async fn attach(&self, pool: &LedgerPool) {
        let request = self.cluster.attach_request();
        for host in &pool.hosts {
            let [ceph, gateway] = [&self.link, &host.netns].map(|netns| netns.local_address().to_string());
            let mut ip = host.netns.command("ip");
            support::run(ip.args(["route", "add", &ceph, "via", &gateway])).expect("route is added");
            let attached = host.client.attach_ceph(&host.context, &request).await;
            attached.expect("Ceph is attached");
        }
    }
}

/// A fault on one host, with its start and end in milliseconds.
#[derive(Debug, Clone, Copy)]
struct TimedFault {
    fault: Fault,
    host: usize,
    from_ms: u64,
    until_ms: u64,
}

/// Generates the owner's fault and, for three seeds in four, one on the replica's host. The owner's begins
/// before, during or after the other, so it meets held writes, a stale replica or a resynchronization.
fn generate_schedule(seed: u64) -> Vec<TimedFault> {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut generate = |host, faults: &[Fault], durations_ms: &[u64], latest_start_ms: u64| {
        let from_ms = rng.random_range(0..latest_start_ms);
        TimedFault {
            fault: *faults.choose(&mut rng).expect("a fault exists"),
            host,
            from_ms,
            until_ms: from_ms + durations_ms.choose(&mut rng).expect("a duration exists"),
        }
    };
    if seed.is_multiple_of(4) {
        return vec![generate(OWNER, &OWNER_FAULTS, &OWNER_FAULT_DURATIONS_MS, 2_000)];
    }
    let replica = generate(REPLICA, &REPLICA_FAULTS, &REPLICA_FAULT_DURATIONS_MS, 4_000);
    let owner = generate(
        OWNER,
        &OWNER_FAULTS,
        &OWNER_FAULT_DURATIONS_MS,
        replica.until_ms + 15_000,
    );
    vec![replica, owner]
}

async fn inject_faults(pool: &mut LedgerPool, schedule: &[TimedFault]) {
    let mut events: Vec<(u64, &TimedFault)> = (schedule.iter())
        .flat_map(|timed| [(timed.from_ms, timed), (timed.until_ms, timed)])
        .collect();
    events.sort_by_key(|(at_ms, _)| *at_ms);
    let started = Instant::now();
    for (at_ms, timed) in events {
        tokio::time::sleep_until(started + Duration::from_millis(at_ms)).await;
        let host = &mut pool.hosts[timed.host];
        if at_ms == timed.from_ms {
            timed.fault.inject(host);
        } else {
            timed.fault.clear(host, None);
        }
    }
}

/// Returns the instance's host if the pool is healthy, and a description of the problem otherwise.
async fn owner_if_healthy<const HOST_COUNT: usize>(
    pool: &LedgerPool<HOST_COUNT>,
    ledger: Ledger,
) -> Result<usize, String> {
    let mut owners = Vec::new();
    for (index, host) in pool.hosts.iter().enumerate() {
        let info = host.client.host(&host.context).await;
        let status = info.map_err(|err| format!("host {index}: {err}"))?.failover;
        if !(status.as_ref()).is_some_and(|ha| ha.state == HaState::Ready && ha.silent.is_empty()) {
            return Err(format!("host {index}: {status:?}"));
        }
        match pool.instance(index, ledger.id).await {
            Some(instance) if can_fail_over(&instance) => owners.push(index),
            Some(instance) => return Err(format!("host {index}: {:?}, {:?}", instance.state, instance.copy)),
            None => {}
        }
    }
    match owners[..] {
        [owner] => Ok(owner),
        _ => Err(format!("the instance is on hosts {owners:?}")),
    }
}

/// Waits until the pool has been healthy for a while, and returns the instance's host.
pub(super) async fn wait_until_healthy<const HOST_COUNT: usize>(
    pool: &LedgerPool<HOST_COUNT>,
    ledger: Ledger,
    seed: u64,
) -> usize {
    let (mut last_problem, mut healthy_since) = (String::new(), Instant::now());
    let mut ticker = tokio::time::interval(HEALTH_POLL_INTERVAL);
    let is_stable = async || {
        ticker.tick().await;
        match owner_if_healthy(pool, ledger).await {
            Ok(owner) => (healthy_since.elapsed() >= STABLE_PERIOD).then_some(owner),
            Err(problem) => {
                if problem != last_problem {
                    eprintln!("seed {seed}: {problem}");
                }
                (last_problem, healthy_since) = (problem, Instant::now());
                None
            }
        }
    };
    pool.wait(&format!("the pool of seed {seed} is healthy"), is_stable)
        .await
}

/// Counters of one or more schedules.
#[derive(Debug, Default)]
pub struct WriteStats {
    /// Schedules that ended with a healthy pool.
    pub schedules: usize,
    /// Those of them after which the instance was on another host.
    pub failovers: usize,
    /// Acknowledged writes that were missing afterwards.
    pub lost_writes: usize,
    /// Seeds whose pool did not recover, so that their writes could not be checked.
    pub failed_seeds: Vec<u64>,
}

/// Runs one schedule. Returns whether the instance failed over, and the number of lost writes.
async fn run_schedule(seed: u64, ceph: Option<&SharedCeph>) -> (bool, usize) {
    let schedule = generate_schedule(seed);
    eprintln!("seed {seed}: {schedule:?}");
    let mut pool = LedgerPool::start_with_fillable_replica().await;
    let disk_count = if seed.is_multiple_of(3) { 2 } else { 1 };
    let (storage, every_minutes) = if let Some(ceph) = ceph {
        ceph.attach(&pool).await;
        (Some(CephCluster::POOL), 60)
    } else {
        (None, REPLICATION_SYNCHRONOUS)
    };
    let ledger = pool.create_ledger("ledger", disk_count, storage).await;
    pool.protect(ledger.id, every_minutes).await;
    inject_faults(&mut pool, &schedule).await;
    let owner = wait_until_healthy(&pool, ledger, seed).await;
    let lost = pool.lost_records(owner, ledger).await;
    if !lost.is_empty() {
        eprintln!("{}\nseed {seed}: host {owner} lacks {lost:?}", pool.logs());
    }
    (owner != OWNER, lost.len())
}

/// Runs `SEEDS` schedules, by default `default_seeds`.
pub fn run(protection: Protection, default_seeds: u64) -> WriteStats {
    let ceph = matches!(protection, Protection::Ceph).then(SharedCeph::start);
    count_writes(default_seeds, async |seed| {
        run_schedule(seed, ceph.as_ref()).await
    })
}

/// Runs `SEEDS` schedules, of which each returns whether an instance failed over, and the number of lost writes.
pub(super) fn count_writes(
    default_seeds: u64,
    schedule: impl AsyncFn(u64) -> (bool, usize) + Sync,
) -> WriteStats {
    let results = run_seeds(default_seeds, schedule);
    let mut stats = WriteStats {
        failed_seeds: failed_seeds(&results),
        ..WriteStats::default()
    };
    for (has_failed_over, lost_writes) in results.into_values().flatten() {
        stats.schedules += 1;
        stats.failovers += usize::from(has_failed_over);
        stats.lost_writes += lost_writes;
    }
    eprintln!("totals: {stats:?}");
    stats
}

#[cfg(test)]
mod long {
    use super::{Protection, run};

    #[test]
    fn synchronous_instance_loses_no_acknowledged_write() {
        let stats = run(Protection::Synchronous, 6);
        assert!(
            stats.lost_writes == 0 && stats.failed_seeds.is_empty(),
            "{stats:?}"
        );
    }

    #[test]
    fn instance_on_ceph_loses_no_acknowledged_write() {
        let stats = run(Protection::Ceph, 4);
        assert!(
            stats.lost_writes == 0 && stats.failed_seeds.is_empty(),
            "{stats:?}"
        );
    }
}
