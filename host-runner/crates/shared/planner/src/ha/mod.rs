//! HA fencing and failover rules: which host may run an instance, and when another may restart it. Pure:
//! times are passed in, from clocks that keep counting during suspend.
//!
//! A host without quorum fences its HA-protected guests [`LEASE_DURATION`] after sending its last heartbeat.
//! Other hosts restart them [`FAILOVER_DELAY`] after observing that heartbeat, and only once the host's epoch
//! has been incremented, which rules out a later heartbeat. An instance therefore never runs on two hosts,
//! provided that
//!
//! ```text
//! FAILOVER_DELAY ≥ (1 + r) · (LEASE_DURATION / (1 - r) + K)
//! ```
//!
//! where K is the time to kill a guest whose lease has expired, and r is the clock rate error (at most 8%,
//! while chrony slews a clock). That leaves 7 s for K: the agent's guard process needs 1 s, and the watchdog
//! behind it 6 s.
//!
//! With fast failover, a host takes shorter leases and announces the matching delay with each heartbeat. The others need
//! no setting of their own, and one that ignores the announcement merely waits longer.

mod cluster_state;
mod voting;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use uuid::Uuid;

pub use self::cluster_state::{ClusterState, HaInstance, HaOwner, Versioned};
pub use self::voting::{REPLACEMENT_DELAY, STORE_HOSTS_MIN, choose_replacement, voting_host_count};

/// How often a host writes its HA heartbeat, and reads those of the others.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);
/// How long after a host's last observed heartbeat its instances are failed over. The [module](self)
/// documentation derives the lower bound that fencing needs.
pub const FAILOVER_DELAY: Duration = Duration::from_secs(22);
/// How long an instance may run after a heartbeat was sent. etcd recovers from a leader failure within 6 s
/// (measured).
pub const LEASE_DURATION: Duration = Duration::from_secs(12);
/// Replaces [`HEARTBEAT_INTERVAL`] with fast failover.
pub const FAST_HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// Replaces [`LEASE_DURATION`] with fast failover.
pub const FAST_LEASE_DURATION: Duration = Duration::from_secs(6);
/// How long a host may miss heartbeats before the others increment its epoch.
pub const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(8);
/// Replaces [`FAILOVER_DELAY`] for a host whose heartbeat has not been seen to advance: after a power failure
/// it may boot more slowly than this host.
const BOOT_GRACE_PERIOD: Duration = Duration::from_secs(300);
/// Additional delay for each host in the leader order, so that the next host acts if the previous one does
/// not.
const LEADER_STAGGER: Duration = Duration::from_secs(4);
/// A longer gap between reads of the cluster store restarts the measurement of missed heartbeats.
const READ_GAP_MAX: Duration = Duration::from_secs(5);

/// Returns the failover delay that [`FAST_LEASE_DURATION`] allows. K is 2.7 s, or 6.4 s if a watchdog must have its turn.
pub const fn fast_failover_delay(has_watchdog: bool) -> Duration {
    Duration::from_secs(if has_watchdog { 14 } else { 10 })
}

/// A host's latest heartbeat, as observed by another host.
#[derive(Debug, Clone, Copy)]
struct ObservedHeartbeat {
    revision: i64,
    /// When this revision was first observed.
    observed_at: Duration,
    /// Whether an earlier revision was observed before this one.
    has_advanced: bool,
    /// The failover delay that came with this revision.
    delay: Duration,
}

/// Returns the delay that was written together with the host's latest heartbeat.
fn announced_delay<T>(state: &ClusterState<T>, host: Uuid) -> Duration {
    let announced = state
        .failover_delays
        .get(&host)
        .filter(|delay| state.heartbeats.get(&host) == Some(&delay.revision));
    announced.map_or(FAILOVER_DELAY, |delay| delay.value)
}

/// Tracks every host's heartbeats on this host's clock.
#[derive(Debug, Clone, Default)]
pub struct HeartbeatTracker {
    heartbeats: BTreeMap<Uuid, ObservedHeartbeat>,
    /// When each host's heartbeat key was first found deleted, which indicates a clean shutdown.
    departed_at: BTreeMap<Uuid, Duration>,
    read_at: Option<Duration>,
    /// Start of the current run of reads without a gap.
    observing_since: Duration,
}

impl HeartbeatTracker {
    /// Records the heartbeats in a current read of the cluster store.
    pub fn observe<T>(&mut self, state: &ClusterState<T>, now: Duration) {
        let gap = self
            .read_at
            .replace(now)
            .map_or(Duration::MAX, |last| now.saturating_sub(last));
        if gap > READ_GAP_MAX {
            self.observing_since = now;
        }
        self.departed_at
            .extend(self.heartbeats.keys().map(|host| (*host, now)));
        self.departed_at
            .retain(|host, _| !state.heartbeats.contains_key(host));
        self.heartbeats
            .retain(|host, _| state.heartbeats.contains_key(host));
        for (host, revision) in &state.heartbeats {
            let fresh = ObservedHeartbeat {
                revision: *revision,
                observed_at: now,
                has_advanced: false,
                delay: announced_delay(state, *host),
            };
            let last = self.heartbeats.entry(*host).or_insert(fresh);
            let has_advanced = last.has_advanced || last.revision != *revision;
            // A shorter gap is an etcd election, usually because the failed host was the leader. It does not
            // restart the failover delay.
            if last.revision != *revision || gap > LEASE_DURATION {
                *last = ObservedHeartbeat {
                    has_advanced,
                    ..fresh
                };
            }
        }
    }

    /// Records newer heartbeats from a possibly stale read. A heartbeat is sent before it is visible
    /// anywhere, so the failover delay may safely start now.
    pub fn observe_stale<T>(&mut self, observed: &ClusterState<T>, now: Duration) {
        for (host, last) in &mut self.heartbeats {
            if let Some(revision) = observed
                .heartbeats
                .get(host)
                .filter(|observed| **observed > last.revision)
            {
                *last = ObservedHeartbeat {
                    revision: *revision,
                    observed_at: now,
                    has_advanced: true,
                    delay: announced_delay(observed, *host),
                };
            }
        }
    }

    /// Returns the time since a host's latest heartbeat was first observed.
    pub fn age(&self, host: Uuid, now: Duration) -> Duration {
        let last = self.heartbeats.get(&host);
        last.map_or(Duration::ZERO, |heartbeat| {
            now.saturating_sub(heartbeat.observed_at)
        })
    }

    /// Returns how long a host has sent no heartbeat, counting only time during which this host was
    /// observing.
    pub fn unreachable_for(&self, host: Uuid, now: Duration) -> Duration {
        self.age(host, now).min(now.saturating_sub(self.observing_since))
    }

    /// Returns how long a host has been absent, whether unreachable or cleanly shut down.
    pub fn absent_for(&self, host: Uuid, now: Duration) -> Duration {
        if self.heartbeats.contains_key(&host) {
            return self.unreachable_for(host, now);
        }
        let departed_at = self.departed_at.get(&host).copied().unwrap_or_default();
        now.saturating_sub(departed_at.max(self.observing_since))
    }

    /// Returns the delay until the next read, which is shorter around the time a failover is due.
    pub fn next_read_delay(&self, now: Duration) -> Duration {
        let is_due = |last: &ObservedHeartbeat| {
            now.saturating_sub(last.observed_at).abs_diff(last.delay) <= 2 * HEARTBEAT_INTERVAL
        };
        if self.heartbeats.values().any(is_due) {
            HEARTBEAT_INTERVAL / 8
        } else {
            HEARTBEAT_INTERVAL
        }
    }

    /// Returns how long to wait before failing over a host's instances.
    pub fn failover_delay(&self, host: Uuid) -> Duration {
        let last = self
            .heartbeats
            .get(&host)
            .filter(|heartbeat| heartbeat.has_advanced);
        last.map_or(BOOT_GRACE_PERIOD, |heartbeat| heartbeat.delay)
    }
}

/// An action against an unreachable host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FailoverDecision<T> {
    /// Increment the host's epoch, so that it can no longer renew its leases.
    Fence {
        /// The unreachable host.
        host: Uuid,
        /// Its current epoch.
        epoch: u64,
    },
    /// Assign an instance to another host.
    Reassign {
        /// The instance's ID.
        instance: Uuid,
        /// The expected revision of its HA entry.
        revision: i64,
        /// The new HA entry.
        next: HaInstance<T>,
    },
}

/// One host's assessment of the pool.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HaAssessment<T> {
    /// The HA leader: the first reachable host. The others act after a delay if it does not, and conditional
    /// writes apply each change only once.
    pub leader: Option<Uuid>,
    /// Hosts that have stopped sending heartbeats.
    pub unreachable: Vec<Uuid>,
    /// Whether most hosts are unreachable. That suggests a network failure, so nothing is failed over.
    pub is_failover_suspended: bool,
    /// The actions for this host to apply.
    pub decisions: Vec<FailoverDecision<T>>,
}

/// Assesses the pool's `members` and returns the actions for `this_host`. `now` is the time of the read.
pub fn assess<T: Clone>(
    state: &ClusterState<T>,
    tracker: &HeartbeatTracker,
    members: &BTreeSet<Uuid>,
    this_host: Uuid,
    now: Duration,
) -> HaAssessment<T> {
    let present = state.heartbeats.keys().filter(|host| members.contains(host));
    let (unreachable, reachable): (Vec<Uuid>, Vec<Uuid>) =
        present.partition(|host| tracker.unreachable_for(**host, now) >= UNREACHABLE_TIMEOUT);
    let rank = reachable.iter().position(|host| *host == this_host);
    let mut assessment = HaAssessment {
        leader: reachable.first().copied(),
        is_failover_suspended: is_failover_suspended(unreachable.len(), reachable.len()),
        unreachable,
        decisions: Vec::new(),
    };
    let Some(rank) = rank.filter(|_| !assessment.is_failover_suspended) else {
        return assessment;
    };
    let stagger = LEADER_STAGGER * u32::try_from(rank).unwrap_or(u32::MAX);
    for host in &assessment.unreachable {
        let epoch = state.epochs.get(host).copied().unwrap_or_default();
        let owner = HaOwner { host: *host, epoch };
        let owns_instances = state.instances.values().any(|entry| entry.value.owner == owner);
        let is_due = tracker.unreachable_for(*host, now) >= UNREACHABLE_TIMEOUT + stagger;
        if owns_instances && is_due {
            let host = *host;
            assessment.decisions.push(FailoverDecision::Fence { host, epoch });
        }
    }
    for (instance, entry) in &state.instances {
        let owner = entry.value.owner;
        let is_fenced = (state.epochs.get(&owner.host)).is_some_and(|epoch| *epoch > owner.epoch);
        let has_delay_passed = tracker.unreachable_for(owner.host, now) >= UNREACHABLE_TIMEOUT
            && tracker.age(owner.host, now) >= tracker.failover_delay(owner.host) + stagger;
        if is_fenced
            && has_delay_passed
            && let Some(next) = choose_next_owner(&entry.value, state, &reachable)
        {
            assessment.decisions.push(FailoverDecision::Reassign {
                instance: *instance,
                revision: entry.revision,
                next,
            });
        }
    }
    assessment
}

/// Returns whether so many hosts are unreachable that a network failure is the more likely cause, in which
/// case nothing is failed over.
pub fn is_failover_suspended(unreachable_hosts: usize, reachable_hosts: usize) -> bool {
    unreachable_hosts > reachable_hosts
}

/// Returns the seconds of writes that a copy taken at `copied_at_ms` lacks if the host fails at
/// `failed_at_ms`, rounded up.
pub fn lost_writes_s(copied_at_ms: i64, failed_at_ms: i64) -> u32 {
    let millis = u64::try_from(failed_at_ms.saturating_sub(copied_at_ms)).unwrap_or_default();
    u32::try_from(millis.div_ceil(1000)).unwrap_or(u32::MAX)
}

/// Returns `host` as a new owner for the instance, if it can be one.
fn candidate<T>(
    entry: &HaInstance<T>,
    state: &ClusterState<T>,
    reachable: &[Uuid],
    host: Uuid,
) -> Option<HaOwner> {
    let is_candidate = host != entry.owner.host && reachable.contains(&host);
    let epoch = *state.epochs.get(&host).filter(|_| is_candidate)?;
    Some(HaOwner { host, epoch })
}

/// Returns the entry with which the replica's host takes the instance from its owner, if that host has a good replica.
pub fn assign_to_replica<T: Clone>(
    entry: &HaInstance<T>,
    state: &ClusterState<T>,
    reachable: &[Uuid],
) -> Option<HaInstance<T>> {
    let owner =
        candidate(entry, state, reachable, entry.replica_host).filter(|_| !entry.is_replica_stale())?;
    Some(HaInstance {
        owner,
        failed_host: Some(entry.owner.host),
        ..entry.clone()
    })
}

/// Returns the entry with which the next host that shares the instance's disks has its turn, because the present one
/// has failed or cannot start it. The turns go round, so every such host gets one.
pub fn assign_to_next_sharing<T: Clone>(
    entry: &HaInstance<T>,
    state: &ClusterState<T>,
    reachable: &[Uuid],
) -> Option<HaInstance<T>> {
    let failed_host = entry.failed_host.unwrap_or(entry.owner.host);
    let others = entry.shared_hosts.iter().filter(|host| **host != failed_host);
    let candidates = others.filter_map(|host| candidate(entry, state, reachable, *host));

    Some(HaInstance {
        owner: candidates.min_by_key(|next| (next.host < entry.owner.host, next.host))?,
        failed_host: Some(failed_host),
        ..entry.clone()
    })
}

/// Chooses the next owner of a failed host's instance: its replica host, or else its previous owner if that
/// is back and the replica was never started, or else a host that shares its disks. A synchronous instance goes only
/// to a host that has all its writes.
fn choose_next_owner<T: Clone>(
    entry: &HaInstance<T>,
    state: &ClusterState<T>,
    reachable: &[Uuid],
) -> Option<HaInstance<T>> {
    if let Some(next) = assign_to_replica(entry, state, reachable) {
        return Some(next);
    }
    if entry.in_sync.is_some() {
        // The replica's host may have started the guest, and acknowledged writes, before it failed.
        return None;
    }

    let previous_owner = (entry.failed_host).and_then(|host| candidate(entry, state, reachable, host));
    let Some(owner) = previous_owner else {
        return assign_to_next_sharing(entry, state, reachable);
    };
    Some(HaInstance {
        owner,
        failed_host: None,
        // Skip the epoch that the interrupted takeover may have claimed.
        ownership_epoch: entry.ownership_epoch.saturating_add(2),
        ..entry.clone()
    })
}

/// The HA-relevant state of an instance on this host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LocalHaState {
    /// Whether HA should and can protect the instance: it should be running, is staying on this host, and has
    /// a replica.
    pub wants_protection: bool,
    /// Whether it is marked HA-protected locally, which happens before it is registered in the cluster store.
    pub is_protected: bool,
    /// Whether its guest may be running.
    pub may_be_running: bool,
    /// Its ownership epoch.
    pub ownership_epoch: u32,
}

/// The next HA step for an instance on this host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HaAction {
    /// Do nothing.
    Idle,
    /// Mark the instance HA-protected and start its guard.
    Protect,
    /// Add its entry to the cluster store.
    Register,
    /// Renew its lease.
    Renew,
    /// Update its entry to this host's current epoch; no other host has taken it over.
    Reclaim,
    /// Yield it to the given host, which now owns it.
    Yield(Uuid),
    /// Remove its entry from the cluster store.
    Unregister,
    /// Stop its guard, because it has no entry in the cluster store.
    Unprotect,
}

/// Chooses the next step for a local instance, given its entry in the cluster store.
pub fn next_action<T>(local: LocalHaState, entry: Option<&HaInstance<T>>, this_owner: HaOwner) -> HaAction {
    match entry.map(|entry| (entry.owner, entry.ownership_epoch)) {
        // A higher local epoch means that a user has since started the instance here.
        Some((owner, ownership_epoch))
            if owner.host != this_owner.host && local.ownership_epoch <= ownership_epoch =>
        {
            HaAction::Yield(owner.host)
        }
        Some(_) if !local.wants_protection => HaAction::Unregister,
        Some(_) if !local.is_protected => HaAction::Protect,
        Some((owner, _)) if owner == this_owner => HaAction::Renew,
        Some(_) => HaAction::Reclaim,
        None if local.wants_protection && !local.is_protected && local.may_be_running => HaAction::Protect,
        // A stopped instance may have run on another host since, so it takes the usual ownership check first.
        None if local.wants_protection && local.may_be_running => HaAction::Register,
        None if local.is_protected => HaAction::Unprotect,
        None => HaAction::Idle,
    }
}

#[cfg(test)]
mod tests;
