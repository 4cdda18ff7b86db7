//! Runs every host's HA manager: heartbeats, leases, fencing and failover, as [`planner::ha`] decides them.
//!
//! Nothing here checks that an instance has stopped on its old host before it starts on the new one. As on a
//! real pool, that follows only from the rules' timing.

use std::collections::BTreeSet;
use std::time::Duration;

use planner::ha::{
    FailoverDecision, HEARTBEAT_INTERVAL, HaAction, HaAssessment, HaInstance, LEASE_DURATION, LocalHaState,
    REPLACEMENT_DELAY, assess, choose_replacement, next_action,
};
use uuid::Uuid;

use super::PracticePool;
use super::clock::whole_seconds;
use super::ids::{HostId, InstanceId};
use super::instance::Instance;
use super::quorum::ClusterStore;
use crate::snapshot::{PowerState, RunState};
use crate::{ActionError, EventKind, Seconds};

impl PracticePool {
    pub(super) fn next_heartbeat_s(&self) -> Option<Seconds> {
        let is_active = self.store.as_ref().is_some_and(ClusterStore::is_active);
        is_active.then(|| self.next_tick_s(whole_seconds(HEARTBEAT_INTERVAL)))
    }

    pub(super) fn run_ha(&mut self) {
        if self.next_heartbeat_s().is_some() && self.now_s.is_multiple_of(whole_seconds(HEARTBEAT_INTERVAL)) {
            self.run_heartbeat();
        }
    }

    /// Runs heartbeats, without advancing the pool's clock, until every eligible instance is protected.
    pub(super) fn settle_ha(&mut self) {
        while self.next_heartbeat_s().is_some() {
            self.run_heartbeat();
        }
    }

    /// Returns whether the instance's host is on and, if the instance is HA-protected, holds its lease.
    pub(super) fn may_run(&self, instance: &Instance) -> bool {
        let lease = instance.lease_expiry.zip(self.store.as_ref());
        self.hosts[&instance.host].is_on() && lease.is_none_or(|(expiry, store)| store.clock < expiry)
    }

    /// Ends an instance's protection when it changes hosts by other means than HA. Its new host protects it again.
    pub(super) fn withdraw_from_ha(&mut self, id: InstanceId) {
        if let Some(store) = &mut self.store {
            store.unregister(id);
        }
        self.update_instance(id, |instance| instance.lease_expiry = None);
    }

    fn run_heartbeat(&mut self) {
        let Some(store) = &mut self.store else { return };
        store.clock += HEARTBEAT_INTERVAL;
        let with_quorum = self.hosts.iter().filter(|(_, host)| host.has_quorum());
        let with_quorum: Vec<HostId> = with_quorum.map(|(id, _)| *id).collect();
        for host in &with_quorum {
            store.write_heartbeat(*host);
        }
        for host in self.hosts.values_mut().filter(|host| host.has_quorum()) {
            host.heartbeats.observe(&store.state, store.clock);
        }
        self.fence_expired_leases();
        self.reconcile_protection();
        let awake = self
            .hosts
            .iter()
            .filter(|(_, host)| host.power != PowerState::Suspended);
        let members: BTreeSet<Uuid> = awake.map(|(id, _)| id.uuid()).collect();
        for host in with_quorum {
            self.assess_pool(host, &members);
        }
        self.restart_down_instances();
    }

    fn fence_expired_leases(&mut self) {
        for id in self.instance_ids(|instance| instance.is_powered_on() && !self.may_run(instance)) {
            self.set_state(id, RunState::Down);
            self.log(EventKind::InstanceFenced {
                instance: self.instance_name(id),
                host: self.host_name(self.instances[&id].host),
                lease_s: whole_seconds(LEASE_DURATION),
            });
        }
    }

    /// Lets each host with quorum take the next HA step for its own instances.
    fn reconcile_protection(&mut self) {
        let Some(store) = &mut self.store else { return };
        for (id, instance) in &mut self.instances {
            let is_concerned = instance.replica.is_some() || instance.lease_expiry.is_some();
            if is_concerned && self.hosts[&instance.host].has_quorum() {
                reconcile_instance(store, *id, instance);
            }
        }
    }

    /// Runs one host's assessment of the others and applies its decisions.
    fn assess_pool(&mut self, host: HostId, members: &BTreeSet<Uuid>) {
        let Some(store) = &mut self.store else { return };
        let tracker = &self.hosts[&host].heartbeats;
        let assessment = assess(&store.state, tracker, members, host.uuid(), store.clock);
        let absent_voters = store
            .voters
            .iter()
            .filter(|voter| !store.state.heartbeats.contains_key(voter));
        let mut absent = assessment.unreachable.iter().chain(absent_voters);
        // The replacement of a voter is the longest of the timeouts that a host's absence starts.
        if absent.any(|absent| tracker.absent_for(*absent, store.clock) < REPLACEMENT_DELAY) {
            store.request_heartbeat();
        }
        for decision in &assessment.decisions {
            match decision {
                FailoverDecision::Fence { host, epoch } => {
                    store.state.epochs.insert(*host, epoch + 1);
                    store.request_heartbeat();
                }
                FailoverDecision::Reassign { instance, next, .. } => {
                    store.put_entry(InstanceId::from_uuid(*instance), next.clone());
                }
            }
        }
        if assessment.leader == Some(host.uuid()) && !assessment.is_failover_suspended {
            self.replace_missing_voter(host, &assessment);
        }
        self.start_assigned_failovers(host, &assessment);
    }

    fn replace_missing_voter(&mut self, leader: HostId, assessment: &HaAssessment<Seconds>) {
        let Some(store) = &mut self.store else { return };
        let eligible = self.hosts.keys().map(|id| id.uuid()).collect();
        let present = store.state.heartbeats.keys().copied();
        let reachable: Vec<Uuid> = present
            .filter(|host| !assessment.unreachable.contains(host))
            .collect();
        let absence = |host| self.hosts[&leader].heartbeats.absent_for(host, store.clock);
        if let Some((missing, replacement)) =
            choose_replacement(&store.voters, &eligible, &reachable, absence)
        {
            store.voters.retain(|voter| *voter != missing);
            store.voters.push(replacement);
            self.handle_connectivity_change();
        }
    }

    /// Starts the instances that failover has assigned to `host` from their replicas.
    fn start_assigned_failovers(&mut self, host: HostId, assessment: &HaAssessment<Seconds>) {
        let Some(store) = &self.store else { return };
        let assigned = store.state.instances.iter().filter_map(|(id, entry)| {
            let failed_host = entry
                .value
                .failed_host
                .filter(|_| entry.value.owner.host == host.uuid())?;
            Some((InstanceId::from_uuid(*id), entry.value.clone(), failed_host))
        });
        let clock = store.clock;
        for (id, entry, failed_host) in assigned.collect::<Vec<_>>() {
            let instance = &self.instances[&id];
            let down_s = if instance.state == RunState::Down {
                self.now_s - instance.changed_at_s
            } else {
                0
            };
            let silent_s = whole_seconds(self.hosts[&host].heartbeats.age(failed_host, clock));
            let result = if instance.host == host {
                Ok(())
            } else {
                self.promote(id, host, down_s.max(silent_s))
            };
            match result {
                Ok(()) => self.transfer_ownership(id, entry, host),
                // The failed host is back, and has all the data.
                Err(_) if !assessment.unreachable.contains(&failed_host) && self.has_quorum(failed_host) => {
                    self.transfer_ownership(id, entry, self.instances[&id].host);
                }
                Err(error) => self.report_refused_failover(id, error),
            }
        }
    }

    fn has_quorum(&self, host: Uuid) -> bool {
        self.hosts
            .get(&HostId::from_uuid(host))
            .is_some_and(super::host::Host::has_quorum)
    }

    fn transfer_ownership(&mut self, id: InstanceId, entry: HaInstance<Seconds>, host: HostId) {
        let Some(store) = &mut self.store else { return };
        let settled = HaInstance {
            owner: store.owner(host),
            failed_host: None,
            ..entry
        };
        store.put_entry(id, settled);
        store.refused_failovers.remove(&id);
        let expiry = lease_expiry(store);
        self.update_instance(id, |instance| instance.lease_expiry = Some(expiry));
    }

    fn report_refused_failover(&mut self, id: InstanceId, error: ActionError) {
        let is_new = self
            .store
            .as_mut()
            .is_some_and(|store| store.refused_failovers.insert(id));
        if is_new && let ActionError::DoesNotFit { instance, refusals } = error {
            self.log(EventKind::PlacementFailed { instance, refusals });
        }
    }
}

/// Returns the expiry of the leases that the current heartbeat grants.
fn lease_expiry(store: &ClusterStore) -> Duration {
    store.clock + LEASE_DURATION
}

fn reconcile_instance(store: &mut ClusterStore, id: InstanceId, instance: &mut Instance) {
    let replica = instance.replica.zip(instance.replicated_at_s());
    let local = LocalHaState {
        wants_protection: instance.should_run() && replica.is_some(),
        is_protected: instance.lease_expiry.is_some(),
        may_be_running: instance.is_powered_on(),
        // A manual failover or a migration removes the entry, so no local epoch has to outrank it.
        ownership_epoch: 0,
    };
    let owner = store.owner(instance.host);
    match next_action(local, store.entry(id), owner) {
        HaAction::Idle | HaAction::Yield(_) => {}
        HaAction::Protect => {
            instance.lease_expiry = Some(lease_expiry(store));
            store.request_heartbeat();
        }
        HaAction::Register | HaAction::Renew | HaAction::Reclaim => {
            instance.lease_expiry = Some(lease_expiry(store));
            let Some((replica, replicated_at)) = replica else {
                return;
            };
            let replica_host = replica.host.uuid();
            if store
                .entry(id)
                .is_none_or(|entry| (entry.owner, entry.replica_host) != (owner, replica_host))
            {
                let entry = HaInstance {
                    name: instance.name.clone(),
                    owner,
                    replica_host,
                    replicated_at,
                    every_minutes: replica.every_minutes,
                    in_sync: None,
                    ownership_epoch: 0,
                    failed_host: None,
                    has_storage_failed: false,
                    shared_hosts: Vec::new(),
                };
                store.put_entry(id, entry);
            }
        }
        HaAction::Unregister | HaAction::Unprotect => {
            instance.lease_expiry = None;
            store.unregister(id);
            store.request_heartbeat();
        }
    }
}
