//! Discrete-event simulation of the HA rules with frozen agents, one-way and two-way network partitions, and
//! clock drift. An instance must never run twice, and must run again once the faults clear.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;

// The rules never read the time of a replica.
type ClusterState = super::ClusterState<()>;
type HaInstance = super::HaInstance<()>;

/// Simulated time in milliseconds.
type SimulatedMs = u64;

const HOSTS: usize = 3;
const INSTANCE: Uuid = Uuid::from_u128(9);
/// Faults occur only before this time.
const FAULTS_END: SimulatedMs = 150_000;
const SIMULATION_END: SimulatedMs = 250_000;
/// How often a guard checks the clock.
const GUARD_INTERVAL: SimulatedMs = 1_000;
/// How long a killed guest takes to exit.
const KILL_LATENCY: SimulatedMs = 500;

fn host_id(host: usize) -> Uuid {
    Uuid::from_u128(host as u128 + 1)
}

/// A fault injected into a host for a period of time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// The agent is frozen; guards and guests keep running.
    Frozen,
    /// Outgoing messages are dropped.
    DropOutgoing,
    /// Incoming messages are dropped.
    DropIncoming,
}

#[derive(Debug, Clone, Default)]
struct SimulatedHost {
    clock_rate: f64,
    faults: Vec<(Fault, SimulatedMs, SimulatedMs)>,
    epoch: Option<u64>,
    tracker: HeartbeatTracker,
    has_instance: bool,
    ownership_epoch: u32,
    is_protected: bool,
    is_running: bool,
    /// When the killed guest exits.
    exits_at: Option<SimulatedMs>,
    lease_expiry: Duration,
}

impl SimulatedHost {
    fn clock(&self, now: SimulatedMs) -> Duration {
        Duration::from_millis(now).mul_f64(self.clock_rate)
    }

    fn fault_end(&self, fault: Fault, now: SimulatedMs) -> Option<SimulatedMs> {
        let mut faults = self.faults.iter();
        let found = faults.find(|(kind, from, to)| *kind == fault && (*from..*to).contains(&now));
        found.map(|(_, _, to)| *to)
    }

    fn has_guest_process(&self, now: SimulatedMs) -> bool {
        self.is_running || self.exits_at.is_some_and(|end| now < end)
    }

    /// Handles an instance that a failover has assigned to this host. Returns the transaction to apply, if any.
    fn accept_assignment(
        &mut self,
        entry: &HaInstance,
        revision: Option<i64>,
        this_host: HaOwner,
    ) -> Option<Transaction> {
        if entry.failed_host.is_none() || entry.owner.host != this_host.host {
            return None;
        }
        if entry.owner != this_host {
            // The instance was assigned under an epoch that this host no longer has.
            let next = HaInstance {
                owner: this_host,
                ..entry.clone()
            };
            return Some(Transaction::PutEntry {
                revision,
                epoch: this_host.epoch,
                next,
            });
        }
        if !self.has_instance {
            // Start the instance from its replica.
            (self.has_instance, self.is_protected, self.ownership_epoch) =
                (true, true, entry.ownership_epoch + 1);
        }
        None
    }
}

/// A conditional write to the cluster store.
#[derive(Debug, Clone)]
enum Transaction {
    Heartbeat(u64),
    Join,
    Fence(Uuid, u64),
    /// The owner updates the instance's HA entry.
    PutEntry {
        revision: Option<i64>,
        epoch: u64,
        next: HaInstance,
    },
    Reassign {
        revision: i64,
        next: HaInstance,
    },
}

#[derive(Debug)]
enum Event {
    HeartbeatDue(usize),
    Request(usize, Transaction, Duration),
    Response(usize, bool, ClusterState, Duration),
    /// A stale read of the cluster store.
    StaleRead(usize, ClusterState),
    GuardTick(usize),
}

struct Simulation {
    rng: StdRng,
    hosts: Vec<SimulatedHost>,
    store: ClusterState,
    revision: i64,
    queue: BinaryHeap<Reverse<(SimulatedMs, u64)>>,
    events: BTreeMap<u64, Event>,
    last_event_id: u64,
}

impl Simulation {
    fn new(seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut hosts = vec![SimulatedHost::default(); HOSTS];
        for host in &mut hosts {
            // The largest rate error while chrony slews a clock.
            host.clock_rate = 1.0 + rng.random_range(-0.083..0.083);
            for _ in 0..rng.random_range(0..4) {
                let fault = [Fault::Frozen, Fault::DropOutgoing, Fault::DropIncoming][rng.random_range(0..3)];
                let from = rng.random_range(5_000..FAULTS_END);
                let to = (from + rng.random_range(500..60_000)).min(FAULTS_END);
                host.faults.push((fault, from, to));
                if fault != Fault::Frozen && rng.random_bool(0.5) {
                    host.faults
                        .extend([(Fault::DropOutgoing, from, to), (Fault::DropIncoming, from, to)]);
                }
            }
        }
        hosts[0].has_instance = true;
        hosts[0].is_running = true;
        let mut simulation = Self {
            rng,
            hosts,
            store: ClusterState::default(),
            revision: 0,
            queue: BinaryHeap::new(),
            events: BTreeMap::new(),
            last_event_id: 0,
        };
        for host in 0..HOSTS {
            let first = simulation.rng.random_range(0..2_000);
            simulation.schedule(first, Event::HeartbeatDue(host));
            simulation.schedule(first, Event::GuardTick(host));
        }
        simulation
    }

    fn schedule(&mut self, time: SimulatedMs, event: Event) {
        self.last_event_id += 1;
        self.queue.push(Reverse((time, self.last_event_id)));
        self.events.insert(self.last_event_id, event);
    }

    /// Runs the simulation and returns the hosts on which the instance is running at the end.
    fn run(mut self) -> Vec<usize> {
        while let Some(Reverse((now, event_id))) = self.queue.pop() {
            if now >= SIMULATION_END {
                break;
            }
            let Some(event) = self.events.remove(&event_id) else {
                continue;
            };
            self.step(now, event);
            let running_on: Vec<usize> = (0..HOSTS)
                .filter(|host| self.hosts[*host].has_guest_process(now))
                .collect();
            assert!(
                running_on.len() < 2,
                "instance runs on {running_on:?} at {now} ms: {:#?}",
                self.store
            );
        }
        (0..HOSTS).filter(|host| self.hosts[*host].is_running).collect()
    }

    fn step(&mut self, now: SimulatedMs, event: Event) {
        match event {
            Event::GuardTick(index) => {
                let host = &mut self.hosts[index];
                if host.is_running && host.is_protected && host.clock(now) >= host.lease_expiry {
                    host.is_running = false;
                    host.exits_at = Some(now + KILL_LATENCY);
                }
                self.schedule(now + GUARD_INTERVAL, Event::GuardTick(index));
            }
            Event::HeartbeatDue(index) => {
                let host = &self.hosts[index];
                if let Some(resumes_at) = host.fault_end(Fault::Frozen, now) {
                    return self.schedule(resumes_at, Event::HeartbeatDue(index));
                }
                let (txn, sent_at) = (
                    host.epoch.map_or(Transaction::Join, Transaction::Heartbeat),
                    host.clock(now),
                );
                self.send(now, index, txn, sent_at);
                self.schedule(now + 2_000, Event::HeartbeatDue(index));
                if self.rng.random_bool(0.3) {
                    let later = now + self.rng.random_range(1..6_000);
                    self.schedule(later, Event::StaleRead(index, self.store.clone()));
                }
            }
            Event::StaleRead(index, state) => {
                let host = &mut self.hosts[index];
                host.tracker.observe_stale(&state, host.clock(now));
            }
            Event::Request(index, txn, sent_at) => {
                let succeeded = self.apply(index, &txn);
                let later = now + self.rng.random_range(1..400);
                if self.hosts[index].fault_end(Fault::DropIncoming, later).is_none() {
                    let state = self.store.clone();
                    self.schedule(later, Event::Response(index, succeeded, state, sent_at));
                }
            }
            Event::Response(index, succeeded, state, sent_at) => {
                if let Some(resumes_at) = self.hosts[index].fault_end(Fault::Frozen, now) {
                    return self.schedule(resumes_at, Event::Response(index, succeeded, state, sent_at));
                }
                self.handle_response(now, index, succeeded, &state, sent_at);
            }
        }
    }

    fn send(&mut self, now: SimulatedMs, index: usize, txn: Transaction, sent_at: Duration) {
        let later = now + self.rng.random_range(1..400);
        if self.hosts[index].fault_end(Fault::DropOutgoing, later).is_none() {
            self.schedule(later, Event::Request(index, txn, sent_at));
        }
    }

    fn apply(&mut self, index: usize, change: &Transaction) -> bool {
        self.revision += 1;
        let (this_host, revision) = (host_id(index), self.revision);
        let current = self
            .store
            .instances
            .get(&INSTANCE)
            .map(|current| current.revision);
        match change {
            Transaction::Join => {
                self.store.epochs.entry(this_host).or_insert(1);
                self.store.heartbeats.insert(this_host, revision);
                false
            }
            Transaction::Heartbeat(epoch) => {
                let is_current = self.store.epochs.get(&this_host) == Some(epoch);
                if is_current {
                    self.store.heartbeats.insert(this_host, revision);
                }
                is_current
            }
            Transaction::Fence(host, epoch) => {
                let succeeded = self.store.epochs.get(host) == Some(epoch);
                if succeeded {
                    self.store.epochs.insert(*host, epoch + 1);
                }
                succeeded
            }
            Transaction::PutEntry {
                revision: expected,
                epoch,
                next,
            } => {
                let succeeded = current == *expected && self.store.epochs.get(&this_host) == Some(epoch);
                if succeeded {
                    self.put_entry(revision, next);
                }
                succeeded
            }
            Transaction::Reassign {
                revision: expected,
                next,
            } => {
                let has_epoch = self.store.epochs.get(&next.owner.host) == Some(&next.owner.epoch);
                let succeeded = current == Some(*expected) && has_epoch;
                if succeeded {
                    self.put_entry(revision, next);
                }
                succeeded
            }
        }
    }

    fn put_entry(&mut self, revision: i64, next: &HaInstance) {
        let value = next.clone();
        self.store
            .instances
            .insert(INSTANCE, Versioned { value, revision });
    }

    /// Handles a response from the cluster store as the agent's `HaManager` does.
    fn handle_response(
        &mut self,
        now: SimulatedMs,
        index: usize,
        succeeded: bool,
        state: &ClusterState,
        sent_at: Duration,
    ) {
        let members: BTreeSet<Uuid> = (0..HOSTS).map(host_id).collect();
        let this_host = host_id(index);
        let host = &mut self.hosts[index];
        let clock = host.clock(now);
        host.tracker.observe(state, clock);
        if !succeeded {
            host.epoch = state.epochs.get(&this_host).copied();
            return;
        }
        let Some(epoch) = host.epoch else { return };
        let this_host = HaOwner {
            host: this_host,
            epoch,
        };
        let entry = state.instances.get(&INSTANCE);
        let revision = entry.map(|entry| entry.revision);
        let entry = entry.map(|entry| &entry.value);
        let mut txns = Vec::new();
        txns.extend(entry.and_then(|entry| host.accept_assignment(entry, revision, this_host)));
        if host.has_instance {
            let local = LocalHaState {
                wants_protection: true,
                is_protected: host.is_protected,
                may_be_running: host.is_running,
                ownership_epoch: host.ownership_epoch,
            };
            let action = next_action(local, entry, this_host);
            let may_run = entry.map_or(host.is_running, |entry| entry.owner == this_host);
            if may_run && host.is_protected {
                host.lease_expiry = host.lease_expiry.max(sent_at + LEASE_DURATION);
            }
            let next = ha_entry(this_host, host_id((index + 1) % HOSTS), host.ownership_epoch);
            match action {
                HaAction::Protect => {
                    (host.is_protected, host.lease_expiry) = (true, sent_at + LEASE_DURATION);
                }
                HaAction::Register => txns.push(Transaction::PutEntry {
                    revision,
                    epoch,
                    next,
                }),
                HaAction::Reclaim => {
                    let claim = Transaction::PutEntry {
                        revision,
                        epoch,
                        next,
                    };
                    if self.apply(index, &claim) {
                        let host = &mut self.hosts[index];
                        host.lease_expiry = host.lease_expiry.max(sent_at + LEASE_DURATION);
                    }
                }
                HaAction::Renew => {
                    host.ownership_epoch = host
                        .ownership_epoch
                        .max(entry.map_or(0, |entry| entry.ownership_epoch));
                    if !host.has_guest_process(now) && host.lease_expiry > clock {
                        host.is_running = true;
                    }
                    let next = HaInstance {
                        ownership_epoch: host.ownership_epoch,
                        ..next
                    };
                    if entry != Some(&next) {
                        txns.push(Transaction::PutEntry {
                            revision,
                            epoch,
                            next,
                        });
                    }
                }
                HaAction::Yield(_) if entry.is_some_and(|entry| entry.failed_host.is_none()) => {
                    if host.is_running {
                        host.exits_at = Some(now + KILL_LATENCY);
                    }
                    (host.has_instance, host.is_protected, host.is_running) = (false, false, false);
                }
                // The instance was never registered, so the ownership check passes.
                HaAction::Unprotect => (host.is_protected, host.is_running) = (false, true),
                HaAction::Yield(_) | HaAction::Unregister | HaAction::Idle => {}
            }
        }
        let host = &self.hosts[index];
        for decision in assess(state, &host.tracker, &members, this_host.host, clock).decisions {
            txns.push(match decision {
                FailoverDecision::Fence { host, epoch } => Transaction::Fence(host, epoch),
                FailoverDecision::Reassign { revision, next, .. } => Transaction::Reassign { revision, next },
            });
        }
        for txn in txns {
            self.apply(index, &txn);
        }
    }
}

fn ha_entry(owner: HaOwner, replica_host: Uuid, ownership_epoch: u32) -> HaInstance {
    HaInstance {
        name: "web-1".to_owned(),
        owner,
        replica_host,
        replicated_at: (),
        every_minutes: 15,
        in_sync: None,
        ownership_epoch,
        failed_host: None,
        has_storage_failed: false,
        shared_hosts: Vec::new(),
    }
}

#[test]
fn instance_never_runs_twice_and_recovers_after_faults() {
    let seeds: u64 = std::env::var("SEEDS")
        .ok()
        .and_then(|seeds| seeds.parse().ok())
        .unwrap_or(300);
    for seed in 0..seeds {
        let running_on = std::panic::catch_unwind(|| Simulation::new(seed).run());
        let running_on = running_on.unwrap_or_else(|_| panic!("seed {seed}"));
        assert_eq!(
            running_on.len(),
            1,
            "seed {seed}: instance runs on {running_on:?}"
        );
    }
}

fn cluster_state(heartbeats: &[(u128, i64)], epochs: &[(u128, u64)]) -> ClusterState {
    ClusterState {
        heartbeats: heartbeats
            .iter()
            .map(|(id, heartbeat)| (Uuid::from_u128(*id), *heartbeat))
            .collect(),
        epochs: epochs
            .iter()
            .map(|(id, epoch)| (Uuid::from_u128(*id), *epoch))
            .collect(),
        ..ClusterState::default()
    }
}

fn second(second: u64) -> Duration {
    Duration::from_secs(second)
}

/// Observes the pool for the given number of seconds, during which only the hosts in `reachable` send
/// heartbeats.
fn observe_heartbeats(reachable: &[u128], all: &[u128], seconds: u64) -> (ClusterState, HeartbeatTracker) {
    let (mut tracker, mut last) = (HeartbeatTracker::default(), ClusterState::default());
    let epochs: Vec<(u128, u64)> = all.iter().map(|id| (*id, 1)).collect();
    for now in (0..=seconds).step_by(2) {
        let heartbeat = |id: &u128| {
            (
                *id,
                if reachable.contains(id) {
                    i64::try_from(now).unwrap()
                } else {
                    0
                },
            )
        };
        last = cluster_state(&all.iter().map(heartbeat).collect::<Vec<_>>(), &epochs);
        tracker.observe(&last, second(now));
    }
    (last, tracker)
}

#[test]
fn first_reachable_host_leads_and_majority_loss_suspends_failover() {
    let members: BTreeSet<Uuid> = (1..=4).map(Uuid::from_u128).collect();
    let this_host = Uuid::from_u128(2);
    let (last, tracker) = observe_heartbeats(&[2, 3], &[1, 2, 3], 30);
    let assessment = assess(&last, &tracker, &members, this_host, second(30));
    assert_eq!(
        (assessment.leader, assessment.is_failover_suspended),
        (Some(this_host), false)
    );
    assert_eq!(assessment.unreachable, [Uuid::from_u128(1)]);
    assert_eq!(
        assessment.decisions,
        [],
        "the unreachable host has no HA instances"
    );
    let (last, tracker) = observe_heartbeats(&[2], &[1, 2, 3], 30);
    assert!(assess(&last, &tracker, &members, this_host, second(30)).is_failover_suspended);
}

#[test]
fn cleanly_stopped_host_is_absent_not_unreachable() {
    let (stopped, unseen) = (Uuid::from_u128(1), Uuid::from_u128(9));
    let (_, mut tracker) = observe_heartbeats(&[1, 2, 3], &[1, 2, 3], 10);
    for now in (12..=700).step_by(2) {
        tracker.observe(&cluster_state(&[(2, 1), (3, 1)], &[]), second(now));
    }
    let now = second(700);
    assert_eq!(
        tracker.unreachable_for(stopped, now),
        Duration::ZERO,
        "its instances are not failed over"
    );
    assert_eq!(
        [stopped, unseen].map(|host| tracker.absent_for(host, now)),
        [second(688), now]
    );
    tracker.observe(&cluster_state(&[(1, 2), (2, 1), (3, 1)], &[]), second(702));
    assert_eq!(tracker.absent_for(stopped, second(702)), Duration::ZERO);
}

#[test]
fn store_outage_does_not_mark_hosts_unreachable() {
    let members: BTreeSet<Uuid> = (1..=3).map(Uuid::from_u128).collect();
    let (last, mut tracker) = observe_heartbeats(&[1, 2, 3], &[1, 2, 3], 10);
    tracker.observe(&last, second(60));
    let assessment = assess(&last, &tracker, &members, Uuid::from_u128(1), second(60));
    assert!(assessment.unreachable.is_empty(), "{assessment:?}");
}

#[test]
fn failover_delay_survives_election_but_restarts_after_outage() {
    let members: BTreeSet<Uuid> = (0..HOSTS).map(host_id).collect();
    // The first host's last heartbeat is at second 2; the cluster store recovers at second `recovers_at`.
    let failover_at = |recovers_at: u64| {
        let mut tracker = HeartbeatTracker::default();
        [0, 2].into_iter().chain(recovers_at..100).find(|now| {
            let heartbeat = i64::try_from(*now).unwrap();
            let mut store = cluster_state(
                &[(1, heartbeat.min(2)), (2, heartbeat), (3, heartbeat)],
                &[(1, 2), (2, 1), (3, 1)],
            );
            let value = ha_entry(
                HaOwner {
                    host: host_id(0),
                    epoch: 1,
                },
                host_id(1),
                0,
            );
            store.instances.insert(INSTANCE, Versioned { value, revision: 1 });
            tracker.observe(&store, second(*now));
            !assess(&store, &tracker, &members, host_id(1), second(*now))
                .decisions
                .is_empty()
        })
    };
    assert_eq!([4, 10, 30].map(failover_at), [Some(24), Some(24), Some(52)]);
}

#[test]
fn only_newer_stale_read_starts_failover_delay() {
    let store = |heartbeat: i64| cluster_state(&[(1, heartbeat)], &[(1, 1)]);
    let age_after = |stale_revision: i64| {
        let mut tracker = HeartbeatTracker::default();
        tracker.observe(&store(5), second(0));
        tracker.observe_stale(&store(stale_revision), second(2));
        tracker.observe(&store(6), second(7));
        tracker.age(host_id(0), second(10))
    };
    assert_eq!([6, 5, 4].map(age_after), [8, 3, 3].map(second));
}

#[test]
fn synchronous_instance_goes_only_to_a_host_with_all_its_writes() {
    let [owner, replica] = [0, 1].map(|host| HaOwner {
        host: host_id(host),
        epoch: 1,
    });
    let state = ClusterState {
        epochs: [owner, replica].map(|host| (host.host, host.epoch)).into(),
        ..ClusterState::default()
    };
    let stale = HaInstance {
        every_minutes: 0,
        ..ha_entry(owner, replica.host, 0)
    };
    assert_eq!(choose_next_owner(&stale, &state, &[replica.host]), None);

    let in_sync = HaInstance {
        in_sync: Some(Uuid::from_u128(7)),
        ..stale
    };
    let failed_over = choose_next_owner(&in_sync, &state, &[replica.host]).unwrap();
    assert_eq!(
        (failed_over.owner, failed_over.in_sync),
        (replica, in_sync.in_sync)
    );
    // The replica's host fails too, and the former owner returns.
    assert_eq!(choose_next_owner(&failed_over, &state, &[owner.host]), None);
}

#[test]
fn each_host_that_shares_the_disks_gets_its_turn() {
    let [owner, replica, third, fourth, stranger] = [0, 1, 2, 3, 4].map(host_id);
    let state = ClusterState {
        epochs: [owner, replica, third, fourth, stranger]
            .map(|host| (host, 1))
            .into(),
        ..ClusterState::default()
    };
    let local = ha_entry(
        HaOwner {
            host: owner,
            epoch: 1,
        },
        replica,
        0,
    );
    let shared = HaInstance {
        shared_hosts: vec![replica, third, fourth],
        ..local.clone()
    };

    let reachable = [third, fourth, stranger];
    assert_eq!(choose_next_owner(&local, &state, &reachable), None);

    let first = choose_next_owner(&shared, &state, &reachable);
    let turns = std::iter::successors(first, |entry| assign_to_next_sharing(entry, &state, &reachable));
    let turns: Vec<_> = turns
        .take(3)
        .map(|entry| (entry.owner.host, entry.failed_host))
        .collect();
    assert_eq!(turns, [third, fourth, third].map(|host| (host, Some(owner))));
}

#[test]
fn fast_failover_applies_only_to_the_heartbeat_that_announced_it() {
    let (host, mut tracker) = (Uuid::from_u128(1), HeartbeatTracker::default());
    for (revision, expected_s) in [(1, 300), (2, 22), (3, 10), (4, 22)] {
        let mut state = cluster_state(&[(1, revision)], &[]);
        state.failover_delays.insert(
            host,
            Versioned {
                value: fast_failover_delay(false),
                revision: 3,
            },
        );
        tracker.observe(&state, second(revision.unsigned_abs()));
        assert_eq!(tracker.failover_delay(host), second(expected_s));
    }
}

#[test]
fn fast_failover_leaves_time_to_fence_with_the_worst_clocks() {
    for (has_watchdog, kill_s) in [(false, 1), (true, 6)] {
        assert!(
            fast_failover_delay(has_watchdog)
                >= (FAST_LEASE_DURATION.div_f64(0.92) + second(kill_s)).mul_f64(1.08)
        );
    }
}
