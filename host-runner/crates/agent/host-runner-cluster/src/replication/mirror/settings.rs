//! Checks that an instance can be replicated synchronously to a host.

use api::client::RequestContext;
use api::{ClusterConfig, HypervisorKind, HypervisorRequest, InstanceSpec};
use futures::future::join_all;
use uuid::Uuid;

use crate::compute::error::InstanceError;
use crate::replication::ownership_exchange::PEER_TIMEOUT;
use crate::replication::{ReplicationError, ReplicationManager};
use crate::state::db::InstanceRecord;

fn unsupported(reason: impl Into<String>, remedy: &'static str) -> ReplicationError {
    ReplicationError::MirrorUnsupported {
        reason: reason.into(),
        remedy,
    }
}

/// Returns the error for a disk that the replica's host can reach on shared storage.
pub fn shared_disk_error() -> ReplicationError {
    let remedy = "choose an interval; a failover loses no writes on shared storage";
    unsupported("a disk is on a storage that both hosts share", remedy)
}

/// Returns the result of a check on another host. An unreachable host passes, because the operation that follows
/// reports that itself.
async fn unless_unreachable(
    check: impl Future<Output = Result<(), ReplicationError>>,
) -> Result<(), ReplicationError> {
    match tokio::time::timeout(PEER_TIMEOUT, check).await {
        Ok(Err(error)) if !error.is_unreachable() => Err(error),
        _ => Ok(()),
    }
}

impl ReplicationManager {
    /// Checks the request to replicate instance `id` synchronously to `host`.
    pub(in crate::replication) async fn check_can_mirror(
        &self,
        id: Uuid,
        host: Uuid,
    ) -> Result<(), ReplicationError> {
        let record = self.instances.registry.get(id).await;
        let record = record.ok_or(InstanceError::NotFound { id })?;
        if !self.is_ha_enabled() {
            return Err(unsupported("the pool has no HA", "enable HA first"));
        }
        check_hypervisor(&record)?;
        let target = unless_unreachable(self.check_mirror_host(id, &record.spec, host));
        // Any host may decide a failover, and an older one would lose the record of the replica being in sync.
        let pool = self.host_info.cluster_config();
        let members = pool.iter().flat_map(ClusterConfig::active_members);
        let others = members
            .map(|member| member.machine)
            .filter(|other| ![host, self.host_id()].contains(other));
        let checks: Vec<_> = others
            .map(|other| unless_unreachable(self.check_mirror_agent(id, other)))
            .collect();
        // All at once, so that unreachable hosts do not add up to the client's deadline.
        let (target, others) = tokio::join!(target, join_all(checks));
        target?;
        others.into_iter().try_for_each(|result| match result {
            // Only the replica's host needs the NBD server.
            Err(ReplicationError::Refused(_)) => Ok(()),
            result => result,
        })
    }

    /// Returns whether `host` is a suitable replica host as far as synchronous replication, if any, is concerned.
    pub(in crate::replication) async fn can_mirror_to(&self, record: &InstanceRecord, host: Uuid) -> bool {
        if !record.is_synchronous() {
            return true;
        }
        let check = self.check_mirror_host(record.id, &record.spec, host);
        matches!(tokio::time::timeout(PEER_TIMEOUT, check).await, Ok(Ok(())))
    }

    /// Checks that a migration to `host` would not end the instance's synchronous replication, if it has any.
    pub(in crate::replication) async fn check_can_keep_mirror(
        &self,
        record: &InstanceRecord,
        host: Uuid,
    ) -> Result<(), ReplicationError> {
        if !record.is_synchronous() {
            return Ok(());
        }
        unless_unreachable(self.check_mirror_agent(record.id, host)).await
    }

    async fn check_mirror_agent(&self, id: Uuid, host: Uuid) -> Result<(), ReplicationError> {
        let (client, context) = (self.client(host)?, RequestContext::generate());
        Ok(client.check_mirror_support(&context, id).await?)
    }

    /// Asks `host` whether it could store a synchronous replica of the instance.
    pub(in crate::replication) async fn check_mirror_host(
        &self,
        id: Uuid,
        spec: &InstanceSpec,
        host: Uuid,
    ) -> Result<(), ReplicationError> {
        self.check_mirror_agent(id, host).await?;
        let (client, context) = (self.client(host)?, RequestContext::generate());
        let peer_storages = client.snapshot(&context).await?.usage.storages;
        let files = &self.instances.files;
        let is_shared = |name: &String| {
            files.storages().is_ceph(name)
                || (peer_storages.iter())
                    .any(|storage| files.shared_pool_name(storage.id).as_ref() == Some(name))
        };
        if spec
            .disks
            .iter()
            .filter_map(|disk| disk.storage.as_ref())
            .any(is_shared)
        {
            return Err(shared_disk_error());
        }
        Ok(())
    }
}

/// Checks that the instance runs on QEMU, or will from its next start.
fn check_hypervisor(record: &InstanceRecord) -> Result<(), ReplicationError> {
    if record.spec.hypervisor_needed() == HypervisorRequest::Microvm {
        return Err(unsupported(
            "the instance is a microVM",
            "choose an interval, or change its hypervisor to QEMU",
        ));
    }
    let launch = record.launch.as_ref().filter(|_| record.may_be_running());
    if launch.is_some_and(|launch| launch.hypervisor.kind != HypervisorKind::Qemu) {
        let remedy = "stop it, enable synchronous replication, and start it again; it then runs on QEMU";
        return Err(unsupported("the instance is running as a microVM", remedy));
    }
    Ok(())
}
