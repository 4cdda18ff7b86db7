//! Admits a disk move for an instance that may have replicas.

use std::time::Duration;

use api::client::RequestContext;
use api::{Instance, MoveDisk};
use uuid::Uuid;

use super::{ReplicationError, ReplicationManager};
use crate::compute::disk_move::ReplicaHostStorages;

/// Ends before the request for the move does.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(4);

impl ReplicationManager {
    /// Requests a disk move, after asking the replicas' hosts which storage pools they have.
    ///
    /// # Errors
    /// Fails if the move is refused. While one of these hosts is unreachable, so is one to or from a file server.
    pub async fn move_disk(&self, id: Uuid, request: MoveDisk) -> Result<Instance, ReplicationError> {
        let record = self.instances.registry.get(id).await;
        let hosts = record.map(|record| record.replica_hosts()).unwrap_or_default();
        let mut storages = ReplicaHostStorages::new();
        for host in hosts {
            let Ok(client) = self.client(host) else { continue };
            let context = RequestContext::generate();
            let Ok(Ok(snapshot)) = tokio::time::timeout(ANSWER_TIMEOUT, client.snapshot(&context)).await
            else {
                continue;
            };

            let ids = snapshot.usage.storages.iter().map(|storage| storage.id);
            storages.insert(host, ids.collect());
        }
        Ok(self.instances.move_disk(id, request, &storages).await?)
    }
}
