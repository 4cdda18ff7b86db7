//! The simulated cluster store (etcd): its contents, its voters, and which hosts have quorum.

use std::collections::BTreeSet;
use std::time::Duration;

use planner::ha::{
    ClusterState, HEARTBEAT_INTERVAL, HaInstance, HaOwner, HeartbeatTracker, LEASE_DURATION, STORE_HOSTS_MIN,
    Versioned, voting_host_count,
};
use uuid::Uuid;

use super::PracticePool;
use super::ids::{HostId, InstanceId};
use crate::limits::HOSTS_MAX;
use crate::validation::{check_range, saturating_u32};
use crate::{ActionError, EventKind, Seconds};

#[derive(Debug, Clone, Default)]
pub(super) struct ClusterStore {
    pub state: ClusterState<Seconds>,
    pub voters: Vec<Uuid>,
    revision: i64,
    /// The time of the last heartbeat, as the HA rules see it. This clock stands still while the pool is
    /// settled: no timeout is running then, so the heartbeats that are skipped would decide nothing.
    pub clock: Duration,
    /// The time on `clock` until which heartbeats are simulated.
    active_until: Duration,
    /// Instances whose failover was refused, so that each refusal is logged once.
    pub refused_failovers: BTreeSet<InstanceId>,
}

impl ClusterStore {
    pub fn is_active(&self) -> bool {
        self.clock < self.active_until
    }

    pub fn request_heartbeat(&mut self) {
        self.stay_active_for(HEARTBEAT_INTERVAL);
    }

    fn stay_active_for(&mut self, duration: Duration) {
        self.active_until = self.active_until.max(self.clock + duration);
    }

    pub fn write_heartbeat(&mut self, host: HostId) {
        self.revision += 1;
        self.state.epochs.entry(host.uuid()).or_insert(1);
        self.state.heartbeats.insert(host.uuid(), self.revision);
    }

    /// Returns the host under its current epoch.
    pub fn owner(&self, host: HostId) -> HaOwner {
        let host = host.uuid();
        let epoch = self.state.epochs.get(&host).copied().unwrap_or_default();
        HaOwner { host, epoch }
    }

    pub fn entry(&self, id: InstanceId) -> Option<&HaInstance<Seconds>> {
        self.state.instances.get(&id.uuid()).map(|entry| &entry.value)
    }

    pub fn put_entry(&mut self, id: InstanceId, value: HaInstance<Seconds>) {
        self.revision += 1;
        let revision = self.revision;
        self.state
            .instances
            .insert(id.uuid(), Versioned { value, revision });
        self.request_heartbeat();
    }

    pub fn unregister(&mut self, id: InstanceId) {
        self.state.instances.remove(&id.uuid());
        self.refused_failovers.remove(&id);
    }

    /// Withdraws a host that goes away in an orderly way, so that the others do not take it for failed.
    pub fn release_host(&mut self, host: HostId) {
        self.state.heartbeats.remove(&host.uuid());
        (self.state.instances).retain(|_, entry| entry.value.owner.host != host.uuid());
    }

    pub fn forget_host(&mut self, host: HostId) {
        self.release_host(host);
        self.state.epochs.remove(&host.uuid());
    }
}

pub(super) fn check_host_count(hosts: usize) -> Result<(), ActionError> {
    let [hosts, min, max] = [hosts, STORE_HOSTS_MIN, HOSTS_MAX].map(saturating_u32);
    check_range("hosts with HA", hosts, min, max)
}

impl PracticePool {
    /// Creates the cluster store on the first reachable hosts by name, as the desktop app does.
    pub(super) fn enable_ha(&mut self) -> Result<(), ActionError> {
        let mut hosts: Vec<_> = self
            .hosts
            .iter()
            .filter(|(_, host)| host.is_reachable())
            .collect();
        check_host_count(hosts.len())?;
        hosts.sort_by_key(|(_, host)| &host.config.name);
        let voters = hosts.iter().take(voting_host_count(hosts.len()));
        self.store = Some(ClusterStore {
            voters: voters.map(|(id, _)| id.uuid()).collect(),
            ..ClusterStore::default()
        });
        self.handle_connectivity_change();
        Ok(())
    }

    pub(super) fn disable_ha(&mut self) {
        self.store = None;
        for instance in self.instances.values_mut() {
            instance.lease_expiry = None;
        }
        for host in self.hosts.values_mut() {
            (host.has_lost_quorum, host.heartbeats) = (false, HeartbeatTracker::default());
        }
        self.handle_connectivity_change();
    }

    pub(super) fn is_voter(&self, host: HostId) -> bool {
        self.store
            .as_ref()
            .is_some_and(|store| store.voters.contains(&host.uuid()))
    }

    pub(super) fn update_quorum(&mut self) {
        let Some(store) = &mut self.store else { return };
        // Long enough for leases to expire and for the other hosts to notice a missing heartbeat.
        store.stay_active_for(LEASE_DURATION + HEARTBEAT_INTERVAL);
        let voters = saturating_u32(store.voters.len());
        let existing_voters = store
            .voters
            .iter()
            .filter_map(|id| self.hosts.get(&HostId::from_uuid(*id)));
        let (isolated, others): (Vec<_>, Vec<_>) = existing_voters
            .filter(|voter| voter.is_on())
            .partition(|voter| voter.is_isolated);
        let [isolated, others] = [isolated.len(), others.len()].map(saturating_u32);
        let mut events = Vec::new();
        for host in self.hosts.values_mut() {
            let reachable = if host.is_isolated { isolated } else { others };
            let has_lost_quorum = host.is_on() && 2 * reachable <= voters;
            let has_changed =
                std::mem::replace(&mut host.has_lost_quorum, has_lost_quorum) != has_lost_quorum;
            if has_changed && host.is_on() {
                let host = host.config.name.clone();
                events.push(if has_lost_quorum {
                    EventKind::QuorumLost {
                        host,
                        reachable,
                        voters,
                    }
                } else {
                    EventKind::QuorumRegained { host }
                });
            }
        }
        for event in events {
            self.log(event);
        }
    }
}
