//! Runs commands in a guest over SSH. Uses the system's `ssh` program, so that the user's keys, SSH agents
//! and smart cards work.

use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;

use api::guest_ssh::UNATTENDED_OPTIONS;
use ssh_client::SshOptions;
use tokio::process::{Child, Command};
use uuid::Uuid;

use crate::app::App;
use crate::error::AppError;
use crate::hosts::port_tunnels;

const SSH_PORT: u16 = 22;

/// The user name and local endpoint for logging in to a guest over SSH.
#[derive(Debug, Clone)]
pub(crate) struct GuestSsh {
    instance: Uuid,
    destination: String,
    port: String,
}

impl GuestSsh {
    /// Prepares a login as the instance's cloud-init user, opening a tunnel to its SSH port if necessary.
    ///
    /// # Errors
    /// Returns `PortNotForwarded` if the instance has no such user or its SSH port is not forwarded.
    pub(crate) async fn for_instance(app: &Arc<App>, instance: Uuid) -> Result<Self, AppError> {
        let user = app.pool().read(|view| {
            let placed = view.instance(instance);
            placed.and_then(|placed| Some(placed.instance.spec.first_boot.as_ref()?.user.clone()))
        });
        let user = user.ok_or(AppError::PortNotForwarded { guest_port: SSH_PORT })?;
        let address = port_tunnels::open(app, instance, SSH_PORT).await?.address;
        let (host, port) = address.rsplit_once(':').unwrap_or((&address, "22"));
        Ok(Self {
            instance,
            destination: format!("{user}@{host}"),
            port: port.to_owned(),
        })
    }

    /// Returns the `ssh` command line, up to the command to run in the guest.
    pub(crate) fn command(&self) -> Command {
        let mut ssh = Command::new(ssh_program());
        for option in UNATTENDED_OPTIONS {
            ssh.args(["-o", option]);
        }
        // Store the host key under the instance id, because port numbers are reused.
        ssh.args(["-o", &format!("HostKeyAlias={}", self.instance)]);
        ssh.args(["-T", "-p", &self.port, &self.destination]);
        ssh
    }

    /// Starts `script` in the guest's shell with stdin, stdout and stderr piped. Dropping the returned child
    /// kills `ssh`.
    ///
    /// # Errors
    /// Returns `File` if `ssh` cannot be started.
    pub(crate) fn spawn(&self, script: &str) -> Result<Child, AppError> {
        let mut ssh = self.command();
        ssh.arg(script);
        ssh.stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        ssh.kill_on_drop(true)
            .spawn()
            .map_err(|err| AppError::file("read", ssh_program(), err))
    }
}

/// Returns the path of the local `ssh` program.
pub(crate) fn ssh_program() -> PathBuf {
    let options = SshOptions::from_environment();
    options.ssh_program.unwrap_or_else(|| "ssh".into())
}
