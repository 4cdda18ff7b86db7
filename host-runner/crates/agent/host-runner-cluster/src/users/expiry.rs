//! Shuts down an owner's instances at their end date. Each host does this for its own instances.

use api::{ApiError, StopInstance, Timestamp, UserRole};

use super::UserManager;
use super::registry::ExpiredInstances;

impl UserManager {
    /// Stops each instance once per end date, so that an administrator can start it again to look at the work.
    pub(super) async fn stop_expired_instances(&self, now: Timestamp) -> Result<(), ApiError> {
        let owners =
            (self.registry).filter(|user| user.spec.role == UserRole::Owner && user.has_expired(now));
        let before = self.registry.expired_instances();
        if owners.is_empty() && before.is_empty() {
            return Ok(());
        }
        let mut stopped = ExpiredInstances::new();
        let (instances, _) = self.instances.registry.snapshot().await;
        for instance in instances {
            let group = instance.spec.placement.group.as_ref();
            let owner = owners.iter().find(|owner| Some(&owner.group) == group);
            let Some(ends_at) = owner.and_then(|owner| owner.spec.ends_at) else {
                continue;
            };
            if before.get(&instance.id) != Some(&ends_at) {
                if let Err(error) = self.instances.stop(instance.id, StopInstance::graceful()).await {
                    tracing::debug!(instance = %instance.id, %error, "cannot stop an expired instance yet");
                    continue;
                }
                tracing::info!(instance = %instance.id, name = instance.spec.name, "stopping the instance: its owner's access has ended");
            }
            stopped.insert(instance.id, ends_at);
        }
        self.registry.set_expired_instances(stopped)
    }
}
