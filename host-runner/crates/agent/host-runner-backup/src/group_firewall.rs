//! Stores the firewall rules of an instance's group with its backups. A pool that has never heard of the group would
//! otherwise run the restored instance without them.

use api::{GroupFirewall, ReplicaOffer};
use serde::Deserialize as _;
use uuid::Uuid;

use super::restore::parse_manifest;
use super::{BackupError, BackupManager};
use crate::state::registry::InstanceRecords;

/// The member of a backup's instance manifest that has the rules. Older agents ignore it.
const MANIFEST_MEMBER: &str = "group_firewall";

impl BackupManager {
    /// Adds the rules of the instance's group to the `offer` of a new backup.
    pub(super) fn attach_group_firewall(&self, offer: &mut ReplicaOffer) -> Result<(), BackupError> {
        let network = self.replication.cluster_network().network();
        let rules = network.group_firewall(&parse_manifest(offer)?.spec);
        if let Some(rules) = rules.filter(|rules| rules.firewall.is_active()) {
            offer.instance[MANIFEST_MEMBER] = serde_json::json!(rules);
        }
        Ok(())
    }

    /// Gives this pool the group rules of a backup that is restored as instance `id`, unless the pool has set or
    /// removed rules for that group.
    ///
    /// # Errors
    /// Fails if the rules would also apply to instances that are already in this pool.
    pub(super) async fn restore_group_firewall(
        &self,
        id: Uuid,
        offer: &ReplicaOffer,
    ) -> Result<(), BackupError> {
        let Some(rules) = offer.instance.get(MANIFEST_MEMBER) else {
            return Ok(());
        };
        let rules = GroupFirewall::deserialize(rules).map_err(|error| BackupError::Damaged {
            reason: format!("cannot parse the group's firewall rules: {error}"),
        })?;
        let cluster = self.replication.cluster_network();
        let not_stored = |error| BackupError::GroupFirewallNotStored(Box::new(error));
        cluster.scope_group_firewalls().await.map_err(not_stored)?;
        if cluster.group_firewalls.get(&rules.group).is_some() {
            return Ok(());
        }
        let is_other_member =
            |other: Uuid, group: Option<&String>| other != id && group == Some(&rules.group);
        let has_local_members = |records: &InstanceRecords| {
            (records.values()).any(|record| is_other_member(record.id, record.spec.placement.group.as_ref()))
        };
        let has_remote_members = (cluster.remote_instances().iter())
            .any(|(_, remote)| is_other_member(remote.id, remote.group.as_ref()));
        if has_remote_members || self.instances.registry.read(has_local_members).await {
            return Err(BackupError::GroupWithoutFirewall { group: rules.group });
        }
        tracing::info!(group = rules.group, "restoring a group's firewall rules");
        cluster.group_firewalls.merge(vec![rules]).map_err(not_stored)
    }
}
