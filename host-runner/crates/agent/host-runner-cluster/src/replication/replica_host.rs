//! Chooses the host of a replica where no user does: after a failover, and when its host is gone or is drained.

use std::collections::BTreeMap;

use api::client::RequestContext;
use api::{OwnershipReport, ReplicationConfig};
use futures::future::join_all;
use uuid::Uuid;

use super::ownership_exchange::PEER_TIMEOUT;
use super::{ReplicationError, ReplicationManager};
use crate::state::db::InstanceRecord;
use crate::sys::architecture::host_architecture;

/// Picks the host with the least drawbacks, preferring one that already has some of the data.
pub fn choose_replica_host(reports: &BTreeMap<Uuid, OwnershipReport>) -> Option<Uuid> {
    let eligible = reports
        .iter()
        .filter(|(_, report)| !report.is_witness && report.architecture == host_architecture());

    let best = eligible.min_by_key(|(_, report)| {
        (
            report.drawbacks,
            report.instance.is_some(),
            report.replica.is_none(),
        )
    });
    best.map(|(host, _)| *host)
}

impl ReplicationManager {
    /// Returns the reports of those `candidates` that respond, and could run the instance from a replica.
    pub(super) async fn survey_replica_hosts(
        &self,
        record: &InstanceRecord,
        settings: ReplicationConfig,
        candidates: &[Uuid],
    ) -> BTreeMap<Uuid, OwnershipReport> {
        let check = |host: Uuid| async move {
            let report = tokio::time::timeout(PEER_TIMEOUT, self.check_replica_host(record, settings, host));
            Some((host, report.await.ok()?.ok()??))
        };

        let reports = join_all(candidates.iter().copied().map(check)).await;
        let mut reports: BTreeMap<_, _> = reports.into_iter().flatten().collect();

        // A host that shares the disks needs no copy of them, and a failover to it loses nothing.
        let sharing = self.hosts_sharing_disks(record);
        if sharing.iter().any(|host| reports.contains_key(host)) {
            reports.retain(|host, _| sharing.contains(host));
        }
        reports
    }

    /// Like [`survey_replica_hosts`](Self::survey_replica_hosts), for all peers but the present host of the replica.
    pub(super) async fn survey_other_replica_hosts(
        &self,
        record: &InstanceRecord,
        settings: ReplicationConfig,
    ) -> BTreeMap<Uuid, OwnershipReport> {
        let peers = self.peers().into_iter().map(|(host, _)| host);
        let others: Vec<Uuid> = peers.filter(|host| *host != settings.machine).collect();

        Box::pin(self.survey_replica_hosts(record, settings, &others)).await
    }

    /// Returns `None` for a host that is too small.
    async fn check_replica_host(
        &self,
        record: &InstanceRecord,
        settings: ReplicationConfig,
        host: Uuid,
    ) -> Result<Option<OwnershipReport>, ReplicationError> {
        let peer = self
            .client(host)?
            .snapshot(&RequestContext::generate())
            .await?
            .host;
        if !peer.could_run(host_architecture(), record.spec.guaranteed_memory()) {
            return Ok(None);
        }

        self.check_host_keeps(&peer, record)?;
        self.check_reaches_ceph(record, host).await?;
        if settings.is_synchronous() {
            self.check_mirror_host(record.id, &record.spec, host).await?;
        }
        self.fetch_report(host, &record.claim(self.host_id()))
            .await
            .map(Some)
    }
}

#[cfg(test)]
mod tests {
    use api::protection_rules::ReplicaHostDrawbacks;

    use super::*;

    #[test]
    fn host_with_the_lightest_drawback_gets_the_replica() {
        let report = |is_draining, stores_backups, is_portable| OwnershipReport {
            architecture: host_architecture(),
            drawbacks: ReplicaHostDrawbacks {
                is_draining,
                stores_backups,
                is_portable,
            },
            ..OwnershipReport::default()
        };
        let worst_first = [
            report(true, false, false),
            report(false, true, false),
            report(false, false, true),
            report(false, false, false),
        ];

        let mut reports = BTreeMap::new();
        for (host, report) in (1..).map(Uuid::from_u128).zip(worst_first) {
            reports.insert(host, report);
            assert_eq!(choose_replica_host(&reports), Some(host));
        }
    }
}
