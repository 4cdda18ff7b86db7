//! Restores a stateful member, which its service finds by name and recreates empty once its host is removed.

use api::{ApiError, ErrorCode, InstanceSpec, Presence};
use host_runner_cluster::services::awaited_members;

use super::restore_queue::PendingRestore;
use super::{BackupError, BackupManager};

impl BackupManager {
    /// Returns the name under which the instance with `spec` comes back. If it is a lost stateful member, its service
    /// waits for it from now on.
    ///
    /// # Errors
    /// Fails if another instance has that member's name.
    pub(super) async fn claim_name(
        &self,
        restore: &PendingRestore,
        spec: &InstanceSpec,
    ) -> Result<String, BackupError> {
        // A copy is no member, and the plan for a pool has dealt with the services.
        let is_single_restore = restore.new_name.is_none() && !restore.preserve_run_state;
        let service = spec
            .placement
            .service
            .filter(|_| spec.placement.keeps_data && is_single_restore);
        let Some(service) = service else {
            let name = if restore.name.is_empty() {
                &spec.name
            } else {
                &restore.name
            };
            return Ok(name.clone());
        };

        let name = spec.name.clone();
        self.update_restore(restore.id, |pending| pending.name.clone_from(&name))?;

        let network = self.replication.cluster_network();
        if network.presence_of(restore.id) != Some(Presence::Lost) {
            return Ok(name);
        }

        // Before the refusal, or the service would recreate the member between its deletion and the retry.
        let awaited = awaited_members::awaiting(&network.records, service, restore.id, &name);
        network.publish(vec![awaited]).await?;

        let mut register = network.registered_instances().into_iter();
        if register.any(|entry| entry.presence == Presence::Existing && entry.name == name) {
            let message = format!(
                "its service has created another {name} meanwhile; delete that one, which the service now leaves missing, and retry the restore"
            );
            return Err(ApiError::new(ErrorCode::BackupFailed, message).into());
        }
        Ok(name)
    }
}
