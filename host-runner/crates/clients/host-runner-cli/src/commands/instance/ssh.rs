//! `instance ssh` and `instance scp`: run the system's programs with the route to an instance.

use std::ffi::{OsStr, OsString};
use std::net::Ipv4Addr;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use api::guest_ssh::UNATTENDED_OPTIONS;
use api::{ErrorCode, Instance, RunState};

use crate::args::{CommonArgs, InstanceScpArgs, InstanceSshArgs};
use crate::commands::client::{AgentClient, RequestError};
use crate::commands::instances::Located;
use crate::commands::{CommandError, refusal};
use crate::sys::fs::file_error;

const SSH_PORT: u16 = 22;

/// How `ssh` and `scp` reach a guest.
pub(in crate::commands) struct GuestRoute {
    /// Arguments that mean the same to both programs.
    arguments: Vec<String>,
    address: Ipv4Addr,
}

impl GuestRoute {
    /// `user` defaults to the instance's cloud-init user.
    pub(in crate::commands) fn new(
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
    pub(in crate::commands) fn unattended_ssh(&self) -> tokio::process::Command {
        let mut ssh = tokio::process::Command::new("ssh");
        ssh.args(&self.arguments);
        for option in UNATTENDED_OPTIONS {
            ssh.args(["-o", option]);
        }
        ssh.args(["-T", "--"]).arg(self.address.to_string());
        ssh
    }
}

/// Replaces this process with `ssh`, which makes its exit status that of the command. Returns only on failure.
pub(super) async fn run(common: &CommonArgs, args: InstanceSshArgs) -> Result<(), CommandError> {
    let located = super::locate(common, &args.instance).await?;
    let route = GuestRoute::new(&located, args.user.as_deref(), &args.options)?;
    let mut ssh = Command::new("ssh");
    ssh.args(&route.arguments);
    ssh.arg("--").arg(route.address.to_string()).args(&args.command);
    Err(file_error("run", Path::new("ssh"))(ssh.exec()).into())
}

/// Replaces this process with `scp`. Returns only on failure.
pub(super) async fn copy(common: &CommonArgs, args: InstanceScpArgs) -> Result<(), CommandError> {
    let Some(guest) = find_guest(&args.sources, &args.destination) else {
        let message = "cannot copy: write either the destination or all sources as INSTANCE:PATH, with one \
                       instance; `web:` is the home directory in web, and `./a:b` is a local file";
        return Err(refusal(ErrorCode::MalformedRequest, message).into());
    };
    let (user, name) = (guest.rsplit_once('@')).map_or((None, guest), |(user, name)| (Some(user), name));
    let agent = Box::pin(AgentClient::connect(common, &args.target)).await?;
    let located = Box::pin(agent.find_instance(name)).await?;
    let route = GuestRoute::new(&located, user, &args.options)?;
    let mut scp = Command::new("scp");
    scp.args(&route.arguments);
    scp.args(args.recursive.then_some("-r")).arg("--");
    let address = route.address.to_string();
    for operand in args.sources.iter().chain([&args.destination]) {
        match split_remote(operand) {
            Some((_, path)) => scp.arg([OsStr::new(&address), path].join(OsStr::new(":"))),
            None => scp.arg(operand),
        };
    }
    Err(file_error("run", Path::new("scp"))(scp.exec()).into())
}

/// Splits `[USER@]INSTANCE:PATH` at the colon. As for `scp`, a colon at the start or after a slash is part of a
/// local path.
fn split_remote(operand: &OsStr) -> Option<(&str, &OsStr)> {
    let bytes = operand.as_bytes();
    let colon = bytes.iter().position(|byte| *byte == b':')?;
    let guest = str::from_utf8(&bytes[..colon]).ok()?;
    (!guest.is_empty() && !guest.contains('/')).then(|| (guest, OsStr::from_bytes(&bytes[colon + 1..])))
}

/// Returns the `[USER@]INSTANCE` of a copy between this computer and one instance, and `None` for any other copy.
fn find_guest<'a>(sources: &'a [OsString], destination: &'a OsStr) -> Option<&'a str> {
    let guest_of = |operand: &'a OsStr| split_remote(operand).map(|(guest, _)| guest);
    let source = guest_of(sources.first()?);
    let have_one_origin = sources.iter().all(|other| guest_of(other) == source);
    source.xor(guest_of(destination)).filter(|_| have_one_origin)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_is_between_this_computer_and_one_instance() {
        for (line, guest) in [
            ("a ./b:c :d web:", Some("web")),
            ("ada@web:a ada@web:/b:c .", Some("ada@web")),
            ("a web", None),
            ("web:a db:a", None),
            ("web:a db:a .", None),
            ("a web:b .", None),
            ("a db:b web:", None),
        ] {
            let operands: Vec<OsString> = line.split(' ').map(OsString::from).collect();
            let (destination, sources) = operands.split_last().unwrap();
            assert_eq!(find_guest(sources, destination), guest, "{line}");
        }
    }
}
