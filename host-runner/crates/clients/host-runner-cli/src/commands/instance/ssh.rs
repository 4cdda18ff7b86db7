//! `instance ssh` and `instance scp`: run the system's programs with the route to an instance.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use api::ErrorCode;

use crate::args::{CommonArgs, InstanceScpArgs, InstanceSshArgs};
use crate::commands::client::AgentClient;
use crate::commands::guest_route::GuestRoute;
use crate::commands::instances::locate;
use crate::commands::{CommandError, refusal};
use crate::sys::fs::file_error;

/// Replaces this process with `ssh`, which makes its exit status that of the command. Returns only on failure.
pub(super) async fn run(common: &CommonArgs, args: InstanceSshArgs) -> Result<(), CommandError> {
    let located = locate(common, &args.instance).await?;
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
