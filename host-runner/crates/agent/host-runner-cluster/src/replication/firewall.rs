//! Sends the firewall rules of an instance's group ahead of it, so that it never starts without them.

use api::client::{Client, RequestContext};

use super::{ReplicationError, ReplicationManager};
use crate::state::db::InstanceRecord;

impl ReplicationManager {
    /// Gives the host behind `client` the current rules of the instance's group.
    pub(super) async fn prepare_firewall(
        &self,
        client: &Client,
        record: &InstanceRecord,
    ) -> Result<(), ReplicationError> {
        // Another pool has its own groups.
        let leaves_pool = record
            .active_migration()
            .is_some_and(|migration| migration.arrival.is_some());
        if leaves_pool {
            // The instance may have changed its group, or the group its rules, since the move began.
            return self.check_no_obstacle_to_leaving(record);
        }

        let Some(group) = self.network.group_firewall(&record.spec) else {
            return Ok(());
        };
        let context = RequestContext::generate();
        if !client.group_firewalls(&context).await?.contains(&group) {
            client.merge_group_firewall(&context, &group).await?;
        }
        Ok(())
    }
}
