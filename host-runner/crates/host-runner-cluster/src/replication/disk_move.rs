//! Admits a disk move for an instance that may have replicas.

use api::client::RequestContext;
use api::{Instance, MoveDisk};
use uuid::Uuid;

use super::{ReplicationError, ReplicationManager};
use crate::compute::disk_move::ReplicaHostStorages;

impl ReplicationManager {
    /// Requests a disk move, after asking the replicas' hosts which storage pools they have.
    ///
    /// # Errors
    /// Fails if one of these hosts is unreachable, or the move is refused.
    pub async fn move_disk(&self, id: Uuid, request: MoveDisk) -> Result<Instance, ReplicationError> {
        let record = self.instances.registry.get(id).await;
        let hosts = record.map(|record| record.replica_hosts()).unwrap_or_default();
        let mut storages = ReplicaHostStorages::new();
        for host in hosts {
            let snapshot = self.client(host)?.snapshot(&RequestContext::generate()).await?;
            let ids = snapshot.usage.storages.iter().map(|storage| storage.id);
            storages.insert(host, ids.collect());
        }
        Ok(self.instances.move_disk(id, request, &storages).await?)
    }
}
