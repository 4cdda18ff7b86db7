//! The route by which the system's `ssh` and `scp` reach a guest.

use std::net::Ipv4Addr;

use api::guest_ssh::UNATTENDED_OPTIONS;
use api::{ErrorCode, Instance, RunState};

use super::client::RequestError;
use super::instances::Located;
use super::refusal;

const SSH_PORT: u16 = 22;

/// How `ssh` and `scp` reach a guest.
pub(super) struct GuestRoute {
    /// Arguments that mean the same to both programs.
    pub(super) arguments: Vec<String>,
    pub(super) address: Ipv4Addr,
}

impl GuestRoute {
    /// `user` defaults to the instance's cloud-init user.
    pub(super) fn new(
        Located { agent, instance }: &Located,
        user: Option<&str>,
        options: &[String],
    ) -> Result<Self, RequestError> {
        let name = &instance.spec.name;
        if instance.state != RunState::Running {
            let message = format!("{name} is not running; start it with `millpondctl instance start {name}`");
            return Err(refusal(ErrorCode::WrongState, message));
        }
        let Some((address, port)) = endpoint(instance, agent.is_entry_host()) else {
            let message = format!(
                "{name} has no address that {} can reach; run `millpondctl instance port add {name} 22`, and \
             connect with --host to {}",
                agent.entry_host().host_name(),
                agent.host_name()
            );
            return Err(refusal(ErrorCode::WrongState, message));
        };

        // The first value of an option wins, so the user's come first.
        let mut options = options.to_vec();
        // Addresses and ports are reused, so the host key is stored under the instance's ID.
        options.extend([format!("HostKeyAlias={}", instance.id), format!("Port={port}")]);
        let default_user = instance.spec.first_boot.as_ref().map(|login| login.user.as_str());
        options.extend(user.or(default_user).map(|user| format!("User={user}")));
        let options = options.into_iter().flat_map(|option| ["-o".to_owned(), option]);
        let mut arguments: Vec<String> = options.collect();
        if let Some(jump) = agent.entry_address() {
            arguments.extend(["-J".to_owned(), jump.to_string()]);
        }
        Ok(Self { arguments, address })
    }

    /// Returns an `ssh` command line that never prompts for the guest, up to the command to run there.
    pub(super) fn unattended_ssh(&self) -> tokio::process::Command {
        let mut ssh = tokio::process::Command::new("ssh");
        ssh.args(&self.arguments);
        for option in UNATTENDED_OPTIONS {
            ssh.args(["-o", option]);
        }
        ssh.args(["-T", "--"]).arg(self.address.to_string());
        ssh
    }
}

/// Returns where a host reaches the guest's SSH port. Only the instance's own host reaches a port forward.
fn endpoint(instance: &Instance, is_own_host: bool) -> Option<(Ipv4Addr, u16)> {
    let forward = instance.ports.iter().find(|port| port.guest == SSH_PORT);
    let forward = forward.filter(|_| is_own_host);
    let at_ssh_port = |address: Option<Ipv4Addr>| address.map(|address| (address, SSH_PORT));
    at_ssh_port(instance.address)
        .or(forward.map(|port| (Ipv4Addr::LOCALHOST, port.host)))
        .or(at_ssh_port(instance.lan_address))
}
