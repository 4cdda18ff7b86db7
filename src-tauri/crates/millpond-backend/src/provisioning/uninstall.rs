//! Uninstalls the agent, and everything installed for it, from a host.

use bytes::Bytes;
use ssh_client::{CommandProgress, SshSession};
use zeroize::Zeroizing;

use super::install::{Elevation, SCRIPT_IDLE_TIMEOUT, ScriptProgress, upload_script};
use super::{ProvisionError, run_command};
use crate::contract::{InstallPrivileges, UninstallOutcome};

/// The script that runs on the host.
const UNINSTALL_SCRIPT: &str = include_str!("leave.sh");

/// Runs the script. `privileged` says whether the agent was installed as root.
pub(crate) async fn uninstall(
    ssh: &SshSession,
    privileged: bool,
    password: Option<String>,
    delete_disks: bool,
) -> Result<UninstallOutcome, ProvisionError> {
    let privileges = match (privileged, &password) {
        (false, _) => InstallPrivileges::Unprivileged,
        (true, Some(_)) => InstallPrivileges::SudoPassword,
        // Without a password, the user must be root or have passwordless `sudo`.
        (true, None) => InstallPrivileges::Sudo,
    };
    let elevation = Elevation {
        privileges: if privileged && is_root(ssh).await? {
            InstallPrivileges::Root
        } else {
            privileges
        },
        password: password.map(Zeroizing::new),
    };
    match elevation.verify(ssh).await {
        Err(ProvisionError::SudoRefused { output }) => {
            let sudo_error = elevation.password.is_some().then_some(output);
            return Ok(UninstallOutcome::PasswordNeeded { sudo_error });
        }
        result => result?,
    }
    let dir = upload_script(ssh, UNINSTALL_SCRIPT).await?;
    let delete = if delete_disks { "yes" } else { "no" };
    let command = elevation.wrap_command(&format!("sh {dir}/script {delete}"));
    let mut progress = ScriptProgress::default();
    let on_progress = &mut |event: CommandProgress<'_>| {
        if let CommandProgress::Line(line) = event {
            progress.parse_line(line);
        }
    };
    let (stderr, _) = run_command(ssh, &command, elevation.stdin(), SCRIPT_IDLE_TIMEOUT, on_progress).await?;
    progress.finish(&stderr)?;
    Ok(UninstallOutcome::Uninstalled)
}

/// Returns whether the login user is root.
async fn is_root(ssh: &SshSession) -> Result<bool, ProvisionError> {
    let command = "exec sh -c 'test \"$(id -u)\" -eq 0'";
    let (_, status) = run_command(ssh, command, Bytes::new(), SCRIPT_IDLE_TIMEOUT, &mut |_| {}).await?;
    Ok(status == Some(0))
}
