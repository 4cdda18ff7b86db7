//! Keeps an instance from reaching a host that would run it without its firewall rules or UDP port forwards. An
//! older agent stores a replica that has them, and ignores them when it starts the instance.

use std::time::Duration;

use api::ErrorCode;
use api::client::{Client, RequestContext};
use uuid::Uuid;

use super::{ReplicationError, ReplicationManager};
use crate::state::db::InstanceRecord;

/// How long a migration request waits for the destination. The transfer checks again.
const PRECHECK_TIMEOUT: Duration = Duration::from_secs(5);

impl ReplicationManager {
    /// Checks that the host behind `client` supports what the instance needs, and gives it the current rules of
    /// the instance's group.
    pub(super) async fn prepare_firewall(
        &self,
        client: &Client,
        record: &InstanceRecord,
    ) -> Result<(), ReplicationError> {
        let (spec, group) = (&record.spec, self.network.group_firewall(&record.spec));
        // Another pool has its own groups, and only agents that support the rules accept its instances.
        let leaves_pool = record
            .active_migration()
            .is_some_and(|migration| migration.arrival.is_some());
        if leaves_pool {
            // The instance may have changed its group, or the group its rules, since the move began.
            return self.check_no_obstacle_to_leaving(record);
        }
        if group.is_none() && spec.firewall.is_none() && spec.udp_ports.is_none() {
            return Ok(());
        }
        let context = RequestContext::generate();
        let known = match client.group_firewalls(&context).await {
            Err(error) if error.to_api().code == ErrorCode::NoSuchEndpoint => {
                return Err(ReplicationError::FirewallUnsupported);
            }
            known => known?,
        };
        if let Some(group) = group.filter(|group| !known.contains(group)) {
            client.merge_group_firewall(&context, &group).await?;
        }
        Ok(())
    }

    /// Refuses a migration up front if the destination is known to lack that support.
    pub(super) async fn check_keeps_firewall(
        &self,
        record: &InstanceRecord,
        destination: Uuid,
    ) -> Result<(), ReplicationError> {
        let Some(client) = self.mesh.client(destination) else {
            return Ok(());
        };
        match tokio::time::timeout(PRECHECK_TIMEOUT, self.prepare_firewall(&client, record)).await {
            Ok(Err(error @ ReplicationError::FirewallUnsupported)) => Err(error),
            _ => Ok(()),
        }
    }
}
