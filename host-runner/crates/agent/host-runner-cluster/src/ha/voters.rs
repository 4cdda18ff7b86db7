//! Keeps the cluster store at its full number of voting hosts, and reports when that is not possible.

use std::collections::BTreeSet;

use api::{ClusterConfig, Problem, STORE_HOSTS_MIN};
use planner::ha::choose_replacement;
use tokio::sync::watch;
use uuid::Uuid;

use super::quorum_heartbeat::HeartbeatAck;
use super::{HaAssessment, HaManager};
use crate::cluster::etcd::StoreError;

impl HaManager {
    /// Subscribes to the problems with the voting hosts. A host that is merely unreachable is not among them.
    pub fn problems(&self) -> watch::Receiver<Vec<Problem>> {
        self.problems.subscribe()
    }

    pub(super) fn set_problems(&self, found: Vec<Problem>) {
        self.problems
            .send_if_modified(|current| std::mem::replace(current, found) != *current);
    }

    /// Reports this host's missing vote. On the HA leader, also fills vacancies from the `members` on the cluster
    /// network.
    pub(super) async fn maintain_voters(
        &self,
        ack: &HeartbeatAck,
        assessment: &HaAssessment,
        members: &BTreeSet<Uuid>,
        pool: &ClusterConfig,
    ) -> Result<(), StoreError> {
        let is_leader = assessment.leader == Some(ack.local.host);
        let voters = pool.store.as_ref().map_or(&[][..], |store| &store.machines);
        let eligible = members - &ack.state.client_only_hosts;
        let is_reachable = |host: &&Uuid| eligible.contains(host) && !assessment.unreachable.contains(host);
        let reachable: Vec<Uuid> = ack
            .state
            .heartbeats
            .keys()
            .filter(is_reachable)
            .copied()
            .collect();

        let health = self.store.health();
        let failing = health.is_failing.then(|| Problem::HaVoterFailing {
            reason: health
                .error
                .unwrap_or_else(|| "etcd does not catch up with the other voting hosts".to_owned()),
        });
        let present = voters.iter().filter(|host| eligible.contains(host)).count();
        let spares = reachable.iter().filter(|host| !voters.contains(host)).count();
        let missing = (is_leader && present + spares < STORE_HOSTS_MIN).then(|| Problem::HaVotersMissing {
            voters: u32::try_from(present).unwrap_or_default(),
        });
        let watchdog = self
            .leases
            .watchdog_failure()
            .map(|reason| Problem::WatchdogUnavailable { reason });
        self.set_problems(failing.into_iter().chain(missing).chain(watchdog).collect());

        // One host changes the membership, and not during what looks like a network failure.
        if !is_leader || assessment.is_failover_suspended {
            return Ok(());
        }

        let absence = |host| ack.tracker.absent_for(host, ack.read_at);
        if let Some((missing, replacement)) = choose_replacement(voters, &eligible, &reachable, absence) {
            tracing::warn!(%missing, %replacement, "replacing a missing voting member of the cluster store");
            self.store.replace_member(missing, replacement)?;
        } else if voters.len() < STORE_HOSTS_MIN {
            self.store.add_members(&reachable)?;
        }
        self.store.reconcile_members().await
    }
}
