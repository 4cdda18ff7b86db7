//! Uninstalls the agent, and everything installed for it, from a host.

use bytes::Bytes;
use ssh_client::CommandProgress;
use zeroize::Zeroizing;

use super::install::{Elevation, SCRIPT_IDLE_TIMEOUT, ScriptProgress, upload_script};
use super::{ProvisionError, run_command};
use crate::app::App;
use crate::cluster::membership;
use crate::contract::{InstallPrivileges, UninstallOutcome, UninstallRequest};
use crate::error::AppError;
use crate::hosts::{self, SshAccess};

/// The script that runs on the host.
const UNINSTALL_SCRIPT: &str = include_str!("leave.sh");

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
    crate::cluster::membership::check_images_stay(app, id).await?;

    let privileges = match (privileged, &password) {
        (false, _) => InstallPrivileges::Unprivileged,
        (true, Some(_)) => InstallPrivileges::SudoPassword,
        // Without a password, the user must be root or have passwordless `sudo`.
        (true, None) => InstallPrivileges::Sudo,
    };
    let elevation = Elevation {
        privileges: if privileged && is_root(&ssh).await? {
            InstallPrivileges::Root
        } else {
            privileges
        },
        password: password.map(Zeroizing::new),
    };
    match elevation.verify(&ssh).await {
        Err(ProvisionError::SudoRefused { output }) => {
            let sudo_error = elevation.password.is_some().then_some(output);
            return Ok(UninstallOutcome::PasswordNeeded { sudo_error });
        }
        result => result?,
    }
    let dir = upload_script(&ssh, UNINSTALL_SCRIPT).await?;
    let delete = if delete_disks { "yes" } else { "no" };
    let command = elevation.wrap_command(&format!("sh {dir}/script {delete}"));
    let mut progress = ScriptProgress::default();
    let on_progress = &mut |event: CommandProgress<'_>| {
        if let CommandProgress::Line(line) = event {
            progress.parse_line(line);
        }
    };
    let (stderr, _) = run_command(
        &ssh,
        &command,
        elevation.stdin(),
        SCRIPT_IDLE_TIMEOUT,
        on_progress,
    )
    .await?;
    progress.finish(&stderr)?;

    // The agent and its keys are gone, so a stale entry in the pool gives nobody access.
    if let Err(error) = membership::mark_departed(app, id).await {
        tracing::warn!(host = %name, %error, "cannot record that the host has left the pool");
    }
    hosts::remove(app.hosts(), app.history(), id, &name).await?;
    Ok(UninstallOutcome::Uninstalled)
}

/// Returns whether the login user is root.
async fn is_root(ssh: &ssh_client::SshSession) -> Result<bool, ProvisionError> {
    let command = "exec sh -c 'test \"$(id -u)\" -eq 0'";
    let (_, status) = run_command(ssh, command, Bytes::new(), SCRIPT_IDLE_TIMEOUT, &mut |_| {}).await?;
    Ok(status == Some(0))
}
