//! Which hosts are up, and whether those that survive a failure could still fail instances over.

use std::collections::BTreeSet;

use api::failover_rules::is_failover_suspended;
use api::{HaState, HaStatus, HostInfo, PeerState};
use uuid::Uuid;

use super::ObservedHost;

/// The cluster network as its hosts see it. All ids are agent ids.
pub(super) struct ClusterHealth<'a> {
    /// Absent if HA is disabled.
    ha: Option<&'a HaStatus>,
    /// The hosts that are up and in contact with the others.
    up: BTreeSet<Uuid>,
    /// The witness container, if it votes or, without HA, has joined.
    witness: Option<Uuid>,
}

impl<'a> ClusterHealth<'a> {
    /// Merges the connected hosts' reports. Failover does not involve this computer, so a host that only its
    /// peers can reach is up, and one that only this computer can reach is not.
    pub fn new(hosts: &'a [ObservedHost]) -> Self {
        let connected = || {
            hosts
                .iter()
                .filter(|host| host.is_connected)
                .map(|host| &host.info)
        };
        let reports = connected().filter_map(|info| info.failover.as_ref());
        let ha = reports.min_by_key(|status| status.state != HaState::Ready);
        let mut up = BTreeSet::new();
        for info in connected() {
            let Some(network) = &info.links else { continue };
            let peers = network.machines.iter().filter(|peer| peer.state == PeerState::Up);
            up.extend(peers.map(|peer| peer.machine).chain([info.id]));
        }
        for host in ha.iter().flat_map(|status| &status.silent) {
            up.remove(host);
        }
        let witness = match ha {
            Some(_) => connected().find_map(HostInfo::voting_witness),
            None => connected().find_map(HostInfo::joined_witness),
        };
        Self { ha, up, witness }
    }

    pub fn is_up(&self, host: Uuid) -> bool {
        self.up.contains(&host)
    }

    fn can_vote(&self, voter: Uuid) -> bool {
        self.is_up(voter) || self.witness == Some(voter)
    }

    /// Returns how many voters HA could have.
    pub fn possible_voters(&self) -> usize {
        self.up.len() + usize::from(self.witness.is_some())
    }

    /// Returns the pool's HA state, or `None` if HA is disabled.
    pub fn ha_state(&self) -> Option<HaState> {
        self.ha.map(|status| status.state)
    }

    /// Returns whether a majority of the cluster store would remain without `failed`.
    pub fn keeps_quorum(&self, failed: Uuid) -> bool {
        self.ha.is_some_and(|status| {
            let voters = status.machines.iter();
            let remaining = voters.filter(|voter| **voter != failed && self.can_vote(**voter));
            status.state != HaState::CutOff && remaining.count() * 2 > status.machines.len()
        })
    }

    /// Returns whether the other hosts would fail over the instances of `failed`.
    pub fn fails_over(&self, failed: Uuid) -> bool {
        let unreachable = self.ha.iter().flat_map(|status| &status.silent);
        let unreachable = unreachable.filter(|host| **host != failed).count() + 1;
        let reachable = self.up.iter().filter(|host| **host != failed).count();
        self.keeps_quorum(failed) && !is_failover_suspended(unreachable, reachable)
    }

    /// Returns the hosts whose absence weakens HA, voting hosts first.
    pub fn missing_hosts(&self) -> impl Iterator<Item = Uuid> {
        let hosts = self
            .ha
            .iter()
            .flat_map(|status| status.machines.iter().chain(&status.silent));
        hosts.copied().filter(|host| !self.can_vote(*host))
    }
}
