//! `instance ssh`: runs the system's `ssh` with the route to an instance.

use std::net::Ipv4Addr;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use api::{ErrorCode, Instance, RunState};

use crate::cli::args::{CommonArgs, InstanceSshArgs};
use crate::cli::commands::instances::Located;
use crate::cli::commands::{CommandError, refusal};
use crate::sys::fs::file_error;

const SSH_PORT: u16 = 22;

/// Replaces this process with `ssh`, which makes its exit status that of the command. Returns only on failure.
pub(super) async fn run(common: &CommonArgs, args: InstanceSshArgs) -> Result<(), CommandError> {
    let Located { agent, instance } = super::locate(common, &args.instance).await?;
    let name = &instance.spec.name;
    if instance.state != RunState::Running {
        let message = format!("{name} is not running; start it with `host-runner instance start {name}`");
        return Err(refusal(ErrorCode::WrongState, message).into());
    }
    let Some((address, port)) = endpoint(&instance, agent.is_entry_host()) else {
        let message = format!(
            "{name} has no address that {} can reach; run `host-runner instance port add {name} 22`, and \
             connect with --host to {}",
            agent.entry_host().host_name(),
            agent.host_name()
        );
        return Err(refusal(ErrorCode::WrongState, message).into());
    };
    let mut ssh = Command::new("ssh");
    // Addresses and ports are reused, so the host key is stored under the instance's ID.
    ssh.arg("-o").arg(format!("HostKeyAlias={}", instance.id));
    if let Some(jump) = agent.entry_address() {
        ssh.arg("-J").arg(jump.to_string());
    }
    if let Some(user) = args.user.or(instance.spec.first_boot.map(|login| login.user)) {
        ssh.arg("-l").arg(user);
    }
    for option in &args.options {
        ssh.arg("-o").arg(option);
    }
    ssh.arg("-p").arg(port.to_string());
    ssh.arg("--").arg(address.to_string()).args(&args.command);
    Err(file_error("run", Path::new("ssh"))(ssh.exec()).into())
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
