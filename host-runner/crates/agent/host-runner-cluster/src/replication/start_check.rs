//! Ownership check after a host was offline: detects whether another host has taken an instance over.
//!
//! Until the check passes, the instance does not start, replicate or migrate. With quorum, responses from a
//! majority of hosts suffice; otherwise every host with a replica must respond.

use std::time::Duration;

use api::{ApiError, ErrorCode, HaState};

use super::ownership::{StartContext, StartVerdict, evaluate_start};
use super::{ReplicationError, ReplicationManager};
use crate::state::db::{InstanceRecord, ReplicationJob};

/// How long after agent startup an unreachable host may just be undiscovered.
const PEER_DISCOVERY_PERIOD: Duration = Duration::from_secs(30);

impl ReplicationManager {
    /// Runs the ownership check once, and records on the instance what blocks its start, if anything.
    pub(super) async fn check_ownership(&self, record: &InstanceRecord) {
        let (id, own) = (record.id, record.claim(self.host_id()));
        let is_discovering_peers = self.started_at.elapsed() < PEER_DISCOVERY_PERIOD;
        let (survey, shared_disks) = tokio::join!(self.survey(&own), self.check_shared_disks(record));

        let replica = record
            .intent
            .replication
            .as_ref()
            .and_then(ReplicationJob::complete_replica);
        let replica_hosts = replica.into_iter().chain(record.failover_replica());
        let context = StartContext {
            own,
            replica_hosts: replica_hosts
                .map(|replica| replica.machine)
                .filter(|host| self.is_configured_peer(*host))
                .collect(),
            has_quorum: self.has_quorum(),
            is_discovering_peers,
        };

        let blocked = |message: String| ApiError::new(ErrorCode::MayRunElsewhere, message);
        let blocker = match evaluate_start(&context, &survey) {
            StartVerdict::Superseded(host) => return self.yield_ownership(id, host).await,
            // The survey found no later claim, but the storage or an announcement may have had one.
            StartVerdict::Start if self.claims.superseding(&own).is_some() => return,
            StartVerdict::Start => shared_disks.err().map(|error| error.to_api()),
            StartVerdict::AwaitPeers => Some(blocked(
                "some hosts have not responded yet, and one of them may have taken the instance over"
                    .to_owned(),
            )),
            StartVerdict::StillRunning(host) => {
                // The former owner may not know yet that it is superseded.
                self.announce([host], &[own]).await;
                Some(blocked(format!(
                    "the instance is still shutting down on {}",
                    self.host_name(host)
                )))
            }
            StartVerdict::ReplicaHostUnreachable(host) => {
                let host = self.host_name(host);
                let message =
                    format!("{host} is unreachable and may have started its replica of the instance");
                let remedy = format!("if {host} is off, disable replication to start the instance here");
                self.record_failure(id, &ReplicationError::HostUnreachable { host })
                    .await;
                Some(blocked(message).with("remedy", remedy))
            }
        };

        if blocker.is_none() {
            self.retry_now(id);
        }
        let record_result = |record: &mut InstanceRecord| {
            // The confirmation is not persisted, so an instance that has not run in this boot is checked
            // again by the next agent.
            record.runtime.is_ownership_confirmed = blocker.is_none();
            if let Some(migration) = record
                .intent
                .migration
                .as_mut()
                .filter(|migration| migration.is_active())
            {
                migration.problem.clone_from(&blocker);
            }
            record.runtime.start_blocker = blocker.map(Box::new);
        };
        self.instances.registry.record_observed(id, record_result).await;
        self.instances.reconciler.wake(id);
    }

    /// Returns whether HA is enabled and this host can reach the cluster store.
    pub(super) fn has_quorum(&self) -> bool {
        let host_info = self.host_info.current();
        (host_info.failover.as_ref()).is_some_and(|failover| failover.state == HaState::Ready)
    }
}
