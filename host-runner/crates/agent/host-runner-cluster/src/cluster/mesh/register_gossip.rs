//! Reads the [instance register](crate::cluster::instance_register) for the current pool, and spreads its changes.

use std::time::Duration;

use api::client::Client;
use api::{ApiError, Presence, RegisteredInstance};
use uuid::Uuid;

use super::ClusterNetwork;

const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(2);

impl ClusterNetwork {
    /// Lists the register. Without a readable cluster configuration, no host counts as removed.
    pub fn registered_instances(&self) -> Vec<RegisteredInstance> {
        match self.host_info.cluster_config() {
            Ok(pool) => self.instance_register.list(&pool),
            Err(_) => self.instance_register.shared(),
        }
    }

    /// Returns what has become of an instance, or `None` if that is unknown.
    pub fn presence_of(&self, id: Uuid) -> Option<Presence> {
        let pool = self.host_info.cluster_config().ok()?;
        self.instance_register.presence(id, &pool)
    }

    /// Lists the instances that exist on the peers from which this host has ever heard. That leaves out the members
    /// that it knows only from the backup of a pool.
    pub fn instances_of_known_peers(&self) -> Vec<RegisteredInstance> {
        let mut entries = self.registered_instances();
        let announced = self.announced();
        entries.retain(|entry| entry.presence == Presence::Existing && announced.contains_key(&entry.host));
        entries
    }

    /// Discards the entries of a pool that this host has left. Call it before they are exchanged.
    pub fn scope_register(&self) -> Result<(), ApiError> {
        let Ok(pool) = self.host_info.cluster_config() else {
            return Ok(());
        };

        let is_alone = pool.is_alone(self.host_info.current().id);
        let followed = self.instance_register.follow_pool(pool.id, is_alone);
        followed.map(drop).map_err(|error| error.to_api())
    }

    /// Merges entries into this host's copy, and returns whether it changed.
    pub fn merge_register(&self, entries: Vec<RegisteredInstance>) -> Result<bool, ApiError> {
        self.scope_register()?;
        if entries.is_empty() {
            return Ok(false);
        }
        self.instance_register
            .merge(entries)
            .map_err(|error| error.to_api())
    }

    /// Stores entries, and sends them to the peers that are up. The others fetch them later.
    pub async fn register_instances(&self, entries: &[RegisteredInstance]) -> Result<(), ApiError> {
        if self.merge_register(entries.to_vec())? {
            let send = |client: Client, context| async move {
                client.merge_register_entries(&context, entries).await
            };
            Box::pin(self.announce(ANNOUNCE_TIMEOUT, send)).await;
        }
        Ok(())
    }
}
