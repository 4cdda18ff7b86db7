//! Ownership protocol between hosts: querying peers about an instance, serving their queries, and gossiping
//! claims.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use api::client::{Client, ClientError, RequestContext, Retry};
use api::protection_rules::ReplicaHostDrawbacks;
use api::{InstanceReport, OwnershipClaim, OwnershipReport, ReplicaReport};
use futures::future::join_all;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::ownership::{OwnershipSurvey, find_live_owner};
use super::{ReplicationError, ReplicationManager, adoption};
use crate::state::db::InstanceRecord;
use crate::sys::architecture::host_architecture;
use crate::sys::blocking::spawn_blocking_thread;

/// How long a host may take to respond before it counts as unreachable.
pub const PEER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long after the agent's start the cluster network may still be connecting. WireGuard repeats a lost
/// handshake every 5 seconds.
const NETWORK_WARMUP: Duration = Duration::from_secs(15);
/// One more than the idle connections that a client keeps.
const CONNECTION_ATTEMPTS: u32 = 3;
const WARMUP_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum claims per announcement, to stay within the request size limit.
const ANNOUNCEMENT_CLAIMS_MAX: usize = 1000;

impl ReplicationManager {
    /// Returns the other hosts on the cluster network, each with whether it is suspended. Empty if this host
    /// has not joined.
    pub(super) fn peers(&self) -> Vec<(Uuid, bool)> {
        let (this_host, pool) = (self.host_id(), self.host_info.cluster_config().ok());
        let members = pool.iter().flat_map(api::ClusterConfig::active_members);
        let (own, others): (Vec<_>, Vec<_>) = members
            .filter(|member| member.link.is_some())
            .map(|member| (member.machine, member.asleep.is_some()))
            .partition(|(host, _)| *host == this_host);
        if own.is_empty() { Vec::new() } else { others }
    }

    /// Queries one host about the instance of `subject`, and records the claim that it reports.
    pub(super) async fn fetch_report(
        &self,
        host: Uuid,
        subject: &OwnershipClaim,
    ) -> Result<OwnershipReport, ReplicationError> {
        let (client, context) = (self.client(host)?, RequestContext::generate());

        // A connection from before the host's reboot breaks at its first use, although the host is up.
        let is_broken = |error: &ClientError| matches!(error, ClientError::Broken { .. });
        let query = || client.ownership_report(&context, subject.instance);
        let request = Retry::attempts(CONNECTION_ATTEMPTS, Duration::ZERO).run(query, is_broken);

        let response = match tokio::time::timeout(PEER_TIMEOUT, request).await {
            Ok(Ok(response)) => response,
            Ok(Err(error @ ClientError::Refused { .. })) => return Err(error.into()),
            Ok(Err(_)) | Err(_) => {
                let host = self.host_name(host);
                return Err(ReplicationError::HostUnreachable { host });
            }
        };

        // Every query doubles as gossip. A handover relies on that to learn that it has succeeded.
        self.claims.merge(response.latest);
        Ok(response)
    }

    /// Queries all peers concurrently about the instance of `subject`.
    pub(super) async fn survey(&self, subject: &OwnershipClaim) -> OwnershipSurvey {
        let query = async |(host, is_suspended)| (host, is_suspended, self.fetch_report(host, subject).await);
        let mut survey = OwnershipSurvey::default();
        for (host, is_suspended, response) in join_all(self.peers().into_iter().map(query)).await {
            if let Ok(response) = response {
                survey.reports.insert(host, response);
            } else if !is_suspended {
                survey.unreachable.insert(host);
            }
        }
        survey
    }

    /// Like [`survey`](Self::survey), but an agent that has just started retries, because it cannot yet
    /// distinguish a failed host from a tunnel that is not up.
    pub(super) async fn survey_after_warmup(&self, subject: &OwnershipClaim) -> OwnershipSurvey {
        loop {
            let survey = self.survey(subject).await;
            let is_conclusive = survey.unreachable.is_empty() || find_live_owner(&survey).is_some();
            if is_conclusive || self.started_at.elapsed() >= NETWORK_WARMUP {
                return survey;
            }
            tokio::time::sleep(WARMUP_POLL_INTERVAL).await;
        }
    }

    /// Builds this host's ownership report for an instance. `backup_targets` are the hosts that store the backups of
    /// the others.
    ///
    /// # Errors
    /// Fails if the blocking task that reads the replica's metadata does not complete.
    pub async fn ownership_report(
        &self,
        id: Uuid,
        backup_targets: &BTreeSet<Uuid>,
    ) -> Result<OwnershipReport, ReplicationError> {
        let record = self.instances.registry.get(id).await;
        let instance = record.filter(|record| !record.is_incoming());
        let instance = instance.map(|record| report_instance(&record, self.host_id()));

        let mut replica = None;
        let store = self.replicas.clone();
        if let Some(metadata) = spawn_blocking_thread(move || store.get(id)).await?
            && let Some(version) = metadata.data_version()
        {
            let obstacle = adoption::find_ha_obstacle(&self.instances, &self.replicas, &metadata).await;
            replica = Some(ReplicaReport {
                claim: version.claim,
                checkpoint: version.checkpoint,
                start_obstacle: obstacle.map(|error| error.to_api().message),
                must_move: self.must_move_replica(id, &metadata).await,
            });
        }

        // The table may lag behind the instance and the replica, or have been lost.
        let claims = [
            self.claims.latest(id),
            instance.as_ref().map(|instance| instance.claim),
            replica.as_ref().map(|replica| replica.claim),
        ];
        Ok(OwnershipReport {
            latest: claims.into_iter().flatten().max(),
            instance,
            replica,
            architecture: host_architecture(),
            is_witness: self.host_info().current().witness,
            drawbacks: ReplicaHostDrawbacks::of(&self.host_info().current(), backup_targets),
            moves_replicas: self.host_info().moves_replicas(),
        })
    }

    /// Stores claims announced by another host.
    pub async fn accept_claims(&self, claims: Vec<OwnershipClaim>) {
        self.claims.merge(claims);
        self.wake.notify_one();
        self.save_claims().await;
    }

    /// Writes the claims to disk if they have changed.
    pub(super) async fn save_claims(&self) {
        if !self.claims.is_dirty() {
            return;
        }
        let claims = Arc::clone(&self.claims);
        if let Ok(Err(error)) = spawn_blocking_thread(move || claims.save()).await {
            tracing::debug!(%error, "cannot save the ownership claims; retrying");
        }
    }

    /// Sends claims to `hosts`. A host that misses them catches up through
    /// [`sync_claims`](Self::sync_claims).
    pub(super) async fn announce(&self, hosts: impl IntoIterator<Item = Uuid>, claims: &[OwnershipClaim]) {
        let send = async |client: Client| {
            for batch in claims.chunks(ANNOUNCEMENT_CLAIMS_MAX) {
                let context = RequestContext::generate();
                let sent = tokio::time::timeout(PEER_TIMEOUT, client.announce_claims(&context, batch)).await;
                if !matches!(sent, Ok(Ok(()))) {
                    return;
                }
            }
        };
        let clients: Vec<Client> = hosts
            .into_iter()
            .filter_map(|host| self.mesh.client(host))
            .collect();
        join_all(clients.into_iter().map(send)).await;
    }

    /// Records this host's own claims, and announces the new ones in the background.
    pub(super) fn publish_claims(self: &Arc<Self>, own: Vec<OwnershipClaim>) {
        let added = self.claims.merge(own);
        if added.is_empty() {
            return;
        }
        let (this, hosts) = (Arc::clone(self), self.peers());
        tokio::spawn(async move {
            this.announce(hosts.into_iter().map(|(host, _)| host), &added)
                .await;
        });
    }

    /// Fetches the claims that this host has missed, until cancelled.
    pub(super) async fn sync_claims(&self, cancel: &CancellationToken) {
        let mut gossip = self.mesh.gossip.join("claims", || self.claims.digest(), cancel);
        let fetch = |client: Client, context| async move { client.ownership_claims(&context).await };

        // Members serve a removed host no digests, so it fetches their claims in every round.
        while let Some(round) = gossip.next_round().await {
            self.claims.merge(round.fetch(fetch).await.concat());
        }
    }
}

fn report_instance(record: &InstanceRecord, host: Uuid) -> InstanceReport {
    let job = record.intent.replication.as_ref();
    let mut replica_hosts: Vec<Uuid> = record
        .active_migration()
        .map(|migration| migration.destination)
        .into_iter()
        .collect();
    // The replica's host keeps its data for as long as it is listed, so the list errs on the long side.
    if let Some(job) = job {
        replica_hosts.push(job.settings.machine);
        replica_hosts.extend(job.previous.map(|previous| previous.machine));
        // HA uses the replica named in the cluster store until that entry is updated.
        replica_hosts.extend(record.runtime.ha_replica_host);
    }

    let is_ha_replica_unknown = record.intent.ha_protected && record.runtime.ha_replica_host.is_none();
    InstanceReport {
        claim: record.claim(host),
        lineage: record.intent.lineage.clone(),
        // A guest that was handed over never resumes on this host.
        is_running: record.may_be_running() && !record.is_in_handover(),
        is_retiring: record.intent.deleting || record.intent.superseded_by.is_some(),
        replica_hosts,
        awaits_replica: job.is_some_and(|job| job.taken_at.is_none() || is_ha_replica_unknown),
    }
}
