//! Keeps the cluster store at its full number of voting hosts, and reports when that is not possible.

use std::collections::BTreeSet;
use std::time::Duration;

use api::{ClusterConfig, Problem, STORE_HOSTS_MIN};
use planner::ha::choose_replacement;
use tokio::sync::watch;
use uuid::Uuid;

use super::quorum_heartbeat::HeartbeatAck;
use super::{HaAssessment, HaManager};
use crate::cluster::etcd::StoreError;

/// Longer than a restart or an upgrade of the witness container takes.
const WITNESS_ALERT_DELAY: Duration = Duration::from_secs(60);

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
    /// network and the witness container.
    pub(super) async fn maintain_voters(
        &self,
        ack: &HeartbeatAck,
        assessment: &HaAssessment,
        members: &BTreeSet<Uuid>,
        pool: &ClusterConfig,
    ) -> Result<(), StoreError> {
        let is_leader = assessment.leader == Some(ack.local.host);
        let voters = pool.store.as_ref().map_or(&[][..], |store| &store.machines);
        let mut eligible = members - &ack.state.client_only_hosts;
        let is_reachable = |host: &&Uuid| eligible.contains(host) && !assessment.unreachable.contains(host);
        let mut reachable: Vec<Uuid> = ack
            .state
            .heartbeats
            .keys()
            .filter(is_reachable)
            .copied()
            .collect();

        // The witness sends no heartbeats. It comes last, because a host is the better voter.
        let witness = pool.joined_witness();
        let witness_trouble = witness.and_then(|witness| self.store.witness_trouble(witness));
        let witness_absence = witness_trouble
            .as_ref()
            .map_or(Duration::ZERO, |(absence, _)| *absence);
        eligible.extend(witness);
        reachable.extend(witness.filter(|_| witness_trouble.is_none()));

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
        let unavailable = witness_trouble
            .filter(|_| is_leader && witness_absence >= WITNESS_ALERT_DELAY)
            .map(|(_, reason)| Problem::WitnessUnavailable { reason });
        self.set_problems(
            [failing, missing, unavailable, watchdog]
                .into_iter()
                .flatten()
                .collect(),
        );

        // One host changes the membership, and not during what looks like a network failure.
        if !is_leader || assessment.is_failover_suspended {
            return Ok(());
        }

        let absence = |voter| {
            if Some(voter) == witness {
                witness_absence
            } else {
                ack.tracker.absent_for(voter, ack.read_at)
            }
        };
        if let Some((missing, replacement)) = choose_replacement(voters, &eligible, &reachable, absence) {
            tracing::warn!(%missing, %replacement, "replacing a missing voting member of the cluster store");
            self.store.replace_member(missing, replacement)?;
        } else if voters.len() < STORE_HOSTS_MIN {
            self.store.add_members(&reachable)?;
        }
        self.store.reconcile_members().await
    }
}
