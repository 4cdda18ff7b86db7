//! Takes a host out of the pool, together with its agent.

use crate::app::App;
use crate::cluster::membership;
use crate::contract::{UninstallOutcome, UninstallRequest};
use crate::dial::SshAccess;
use crate::error::AppError;
use crate::hosts;
use crate::provisioning::uninstall::uninstall;

/// Uninstalls a host's agent and removes the host from the pool. Fails if the host has instances, unless the
/// request keeps them and their disks.
pub(crate) async fn uninstall_agent(
    app: &App,
    request: UninstallRequest,
) -> Result<UninstallOutcome, AppError> {
    let UninstallRequest {
        host: id,
        keep_instances,
        delete_disks,
        password,
    } = request;
    let SshAccess { ssh, .. } = app.hosts().ssh_access_without_agent(id).await?;
    let snapshot = app.pool().snapshot();
    let host = snapshot.hosts.into_iter().find(|host| host.id == id);
    let host = host.ok_or(AppError::UnknownHost { id })?;
    let on_host = snapshot.instances.iter().filter(|placed| placed.host == id);
    let instances: Vec<String> = on_host.map(|placed| placed.instance.spec.name.clone()).collect();
    let name = host.name.clone();
    let privileged = host.info.as_ref().is_some_and(|info| info.privileged);
    if !instances.is_empty() && (!keep_instances || delete_disks) {
        return Err(AppError::HasInstances {
            host: name,
            instances,
        });
    }
    membership::check_images_stay(app, id).await?;

    let outcome = uninstall(&ssh, privileged, password, delete_disks).await?;
    if matches!(outcome, UninstallOutcome::PasswordNeeded { .. }) {
        return Ok(outcome);
    }

    // The agent and its keys are gone, so a stale entry in the pool gives nobody access.
    if let Err(error) = membership::mark_departed(app, id).await {
        tracing::warn!(host = %name, %error, "cannot record that the host has left the pool");
    }
    hosts::remove(app.hosts(), app.history(), id, &name).await?;
    Ok(UninstallOutcome::Uninstalled)
}
