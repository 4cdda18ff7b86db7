//! Chaos test for HA: injects host faults on a seeded random schedule.
//!
//! The invariants:
//! - An HA-protected instance never runs on two hosts at the same time.
//! - No instance is stopped unnecessarily.
//! - The pool recovers fully once the faults end.
//!
//! `make chaos SEEDS=20 FROM=1` runs twenty schedules on one pool; `make test-system` runs two. It then checks
//! [acknowledged writes](writes) with as many.

pub mod faults;
pub mod office;
mod stamps;
pub mod writes;

use std::time::{Duration, Instant};

use api::{BootProgress, DiskSpec, HaState, InstanceSpec, Mib};
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use support::{TestHost, wait_until_async};
use uuid::Uuid;

use self::faults::Fault;
use self::stamps::StampMonitor;
use crate::agent_host::{AgentHost, BOOT_TIMEOUT};
use crate::failover::{form_ha_pool_with, protect_instance};
use crate::guest_console::run_in_guest;
use crate::seeds::env_number;

const HOST_COUNT: usize = 3;
/// Possible fault durations: well within a lease, about one lease, longer than a lease, until the instance is
/// reassigned, and until it runs on another host.
const FAULT_DURATIONS_S: [u64; 5] = [3, 10, 18, 23, 40];
/// How long the pool must stay healthy before the next schedule starts. A fault's effects may appear only
/// after it has ended.
const STABLE_PERIOD: Duration = Duration::from_secs(5);
const HEALTH_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// When a frozen host resumes, its guest may write a stamp before the lease guard kills it. A stamp that is
/// read within this time of the resume counts as late and not as a double run.
const RESUME_GRACE_PERIOD: Duration = Duration::from_millis(500);

/// A fault with its target host and its start and end times.
#[derive(Debug, Clone, Copy)]
struct ScheduledFault {
    fault: Fault,
    /// Host index, relative to the host that runs the protected instance.
    host_offset: usize,
    from_s: u64,
    until_s: u64,
}

/// Generates two faults from `seed`: one on the host that runs the protected instance, and one on another
/// host at the same time or close to it.
fn generate_schedule(seed: u64) -> [ScheduledFault; 2] {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let (other, delayed) = (rng.random_range(1..HOST_COUNT), rng.random_range(0..2));
    let mut schedule = [0, other].map(|host_offset| {
        // Only the instance's host has a lease guard. Only the other host may lose its etcd data, because
        // losing it on two hosts is unrecoverable.
        let is_applicable = |fault: &Fault| {
            *fault
                != if host_offset == 0 {
                    Fault::EtcdDataLost
                } else {
                    Fault::LeaseGuardKilled
                }
        };
        let faults: Vec<Fault> = Fault::ALL.into_iter().filter(is_applicable).collect();
        ScheduledFault {
            fault: *faults.choose(&mut rng).expect("an applicable fault exists"),
            host_offset,
            from_s: 0,
            until_s: *FAULT_DURATIONS_S.choose(&mut rng).expect("a duration exists"),
        }
    });
    if seed.is_multiple_of(2) {
        // Few random schedules last long enough for a failover. Force one for even seeds, and start the
        // second fault at a random point in it.
        let host_failures: Vec<Fault> = Fault::ALL
            .into_iter()
            .filter(|fault| fault.stops_heartbeats())
            .collect();
        schedule[0].fault = *host_failures
            .choose(&mut rng)
            .expect("a fault that stops heartbeats exists");
        schedule[0].until_s = rng.random_range(30..55);
        schedule[1].from_s = rng.random_range(0..45);
        schedule[1].until_s = schedule[1].from_s + schedule[1].until_s.min(10);
        return schedule;
    }
    // A lease guard exists only while its guest runs, so killing it must not be the delayed fault.
    let delayed = &mut schedule[if schedule[0].fault == Fault::LeaseGuardKilled {
        1
    } else {
        delayed
    }];
    delayed.from_s = rng.random_range(0..20);
    delayed.until_s += delayed.from_s;
    schedule
}

/// Counters accumulated over all schedules.
#[derive(Debug, Default)]
pub struct ChaosStats {
    pub schedules: u32,
    /// Schedules after which the protected instance was on a different host.
    pub failovers: u32,
    /// Schedules in which two guests of the protected instance wrote interleaved stamps.
    pub double_runs: u32,
    /// Schedules with an interleaved stamp within [`RESUME_GRACE_PERIOD`] of a frozen host resuming.
    pub late_stamps: u32,
    /// Guests that were stopped although their host had power and, for protected guests, could reach a
    /// majority of the cluster store.
    pub needless_stops: u32,
}

/// A pool with one HA-protected and one unprotected instance.
struct ChaosPool {
    pool: [AgentHost; HOST_COUNT],
    protected_id: Uuid,
    /// Runs on the first host.
    unprotected_id: Uuid,
    stamps: StampMonitor,
    _switch: TestHost,
}

impl ChaosPool {
    async fn new(is_fast: bool) -> Self {
        let (pool, switch) = form_ha_pool_with(std::array::from_fn(|_| faults::start_host()), is_fast).await;
        let with_disks =
            |spec: &mut InstanceSpec| spec.disks = [64, 1].map(|size| DiskSpec::new(Mib(size))).into();
        let protected_id = pool[0].create_instance_with("guarded", with_disks).await;
        let unprotected_id = pool[0].create_instance("plain", None).await;
        pool[0].wait_until_ready(protected_id).await;
        let start_stamping = format!(
            "echo '{}' >/data/rc.local; sync; (setsid sh /data/rc.local &)",
            stamps::SCRIPT
        );
        run_in_guest(&mut pool[0].shell(protected_id).await, &start_stamping).await;
        protect_instance(&pool[0], &pool[1], protected_id).await;
        let disk = |host: &AgentHost| {
            host.agent
                .state_dir()
                .join(format!("instances/{protected_id}/{}", stamps::DISK_FILE))
        };
        let stamps = StampMonitor::start(pool.iter().map(disk).collect());
        Self {
            pool,
            protected_id,
            unprotected_id,
            stamps,
            _switch: switch,
        }
    }

    fn logs(&self) -> String {
        self.pool.each_ref().map(|host| host.agent.log()).join("\n\n")
    }

    /// Returns the index of the protected instance's host if the pool is healthy, and a description of the
    /// problem otherwise.
    async fn owner_if_healthy(&self) -> Result<usize, String> {
        let mut owners = Vec::new();
        for (at, host) in self.pool.iter().enumerate() {
            let snapshot = host
                .client
                .snapshot(&host.context)
                .await
                .map_err(|err| err.to_string())?;
            let failover = snapshot.host.failover.ok_or("the host reports no HA status")?;
            if failover.state != HaState::Ready || failover.trouble.is_some() || !failover.silent.is_empty() {
                return Err(format!("host {at}: {failover:?}"));
            }
            for instance in snapshot.instances {
                let is_protected = instance.copy.as_ref().is_some_and(|copy| copy.is_guarded);
                if instance.left_of.is_some() {
                    // Delete the orphan that a failed host has left, as an administrator would.
                    let _deleted = host.client.delete(&host.context, instance.id).await;
                } else if instance.progress != Some(BootProgress::Ready)
                    || is_protected != (instance.id == self.protected_id)
                {
                    return Err(format!("host {at}: {instance:?}"));
                } else if is_protected {
                    owners.push(at);
                }
            }
        }
        let is_stamping = self
            .stamps
            .log()
            .stamped_at
            .is_some_and(|at| at.elapsed() < STABLE_PERIOD / 2);
        match owners[..] {
            [owner] if is_stamping => Ok(owner),
            _ => Err(format!(
                "protected instance is on hosts {owners:?}; stamps are recent: {is_stamping}"
            )),
        }
    }

    async fn wait_until_healthy(&self) -> usize {
        let (mut last_problem, mut healthy_since) = (String::new(), Instant::now());
        let mut ticker = tokio::time::interval(HEALTH_POLL_INTERVAL);
        let healthy = wait_until_async("the pool is healthy", BOOT_TIMEOUT, async || {
            ticker.tick().await;
            let owner = self
                .owner_if_healthy()
                .await
                .map_err(|problem| (last_problem, healthy_since) = (problem, Instant::now()));
            owner.ok().filter(|_| healthy_since.elapsed() >= STABLE_PERIOD)
        });
        let healthy = healthy.await;
        healthy.unwrap_or_else(|err| panic!("{err}: {last_problem}\n{}", self.logs()))
    }

    /// Injects and clears the faults at their scheduled times. Returns the times at which frozen hosts were
    /// resumed.
    async fn inject_faults(&mut self, schedule: [ScheduledFault; 2], owner: usize) -> Vec<Instant> {
        let (mut resumed_at, mut processes) = (Vec::new(), [None, None]);
        let mut seconds = tokio::time::interval(Duration::from_secs(1));
        for second in 0..=schedule[0].until_s.max(schedule[1].until_s) {
            seconds.tick().await;
            for (scheduled, process) in schedule.iter().zip(&mut processes) {
                let host = &mut self.pool[(owner + scheduled.host_offset) % HOST_COUNT];
                if second == scheduled.from_s {
                    *process = scheduled.fault.inject(host);
                } else if second == scheduled.until_s {
                    resumed_at.extend((scheduled.fault == Fault::Frozen).then(Instant::now));
                    scheduled.fault.clear(host, process.take());
                }
            }
        }
        resumed_at
    }

    /// Runs one schedule and updates the counters. Returns the index of the protected instance's host
    /// afterwards.
    async fn run_schedule(
        &mut self,
        schedule: [ScheduledFault; 2],
        owner: usize,
        stats: &mut ChaosStats,
    ) -> usize {
        let guest_count = self.stamps.log().guest_count();
        let unprotected_started_at = self.pool[0]
            .wait_until_ready(self.unprotected_id)
            .await
            .started_at;
        let resumed_at = self.inject_faults(schedule, owner).await;
        let new_owner = self.wait_until_healthy().await;

        let interleaved = std::mem::take(&mut self.stamps.log().interleaved);
        let is_late = |at: &Instant| {
            resumed_at
                .iter()
                .any(|resumed_at| (*resumed_at..*resumed_at + RESUME_GRACE_PERIOD).contains(at))
        };
        let may_stop = schedule[0].fault.stops_heartbeats()
            || schedule.iter().all(|scheduled| scheduled.fault.degrades_store());
        let has_stopped = self.stamps.log().guest_count() > guest_count;
        let unprotected_may_stop = schedule.iter().any(|scheduled| {
            scheduled.fault == Fault::PowerLoss && (owner + scheduled.host_offset).is_multiple_of(HOST_COUNT)
        });
        let unprotected_has_stopped = self.pool[0]
            .wait_until_ready(self.unprotected_id)
            .await
            .started_at
            != unprotected_started_at;
        stats.schedules += 1;
        stats.failovers += u32::from(new_owner != owner);
        stats.double_runs += u32::from(!interleaved.iter().all(is_late));
        stats.late_stamps += u32::from(interleaved.iter().any(is_late));
        stats.needless_stops +=
            u32::from(has_stopped && !may_stop) + u32::from(unprotected_has_stopped && !unprotected_may_stop);
        new_owner
    }
}

/// Runs `SEEDS` schedules (by default `default_seeds`) on one pool, starting at seed `FROM`. Stops after the
/// first schedule that violates an invariant. Fast failover accepts needless stops.
pub async fn run(default_seeds: u64, is_fast: bool) -> ChaosStats {
    let (from, seeds) = (env_number("FROM", 1), env_number("SEEDS", default_seeds));
    let (mut chaos, mut stats) = (ChaosPool::new(is_fast).await, ChaosStats::default());
    let mut owner = chaos.wait_until_healthy().await;
    for seed in from..from.saturating_add(seeds) {
        let schedule = generate_schedule(seed);
        eprintln!("seed {seed}, instance on host {owner}: {schedule:?}");
        owner = chaos.run_schedule(schedule, owner, &mut stats).await;
        eprintln!("totals: {stats:?}");
        if stats.double_runs > 0 || (stats.needless_stops > 0 && !is_fast) {
            eprintln!("{}", chaos.logs());
            break;
        }
    }
    stats
}

#[tokio::test(flavor = "multi_thread")]
async fn protected_instance_never_runs_twice_and_always_recovers() {
    let stats = run(1, false).await;
    assert_eq!((stats.double_runs, stats.needless_stops), (0, 0));
}

mod long {
    #[tokio::test(flavor = "multi_thread")]
    async fn fast_failover_never_runs_an_instance_twice() {
        let stats = super::run(4, true).await;
        assert!(stats.double_runs == 0 && stats.failovers > 0, "{stats:?}");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn host_that_lost_its_etcd_data_rejoins_and_votes() {
        use super::{ChaosPool, ChaosStats, Fault, ScheduledFault};

        let (mut chaos, mut stats) = (ChaosPool::new(false).await, ChaosStats::default());
        let owner = chaos.wait_until_healthy().await;
        // Unless the second host votes again, the first loses quorum while the third is off.
        for (fault, host_offset) in [(Fault::EtcdDataLost, 1), (Fault::PowerLoss, 2)] {
            let scheduled = |fault, host_offset| ScheduledFault {
                fault,
                host_offset,
                from_s: 0,
                until_s: 20,
            };
            let schedule = [
                scheduled(Fault::LeaseGuardKilled, 0),
                scheduled(fault, host_offset),
            ];
            chaos.run_schedule(schedule, owner, &mut stats).await;
        }
        assert_eq!(stats.needless_stops, 0, "{}", chaos.logs());
    }
}
