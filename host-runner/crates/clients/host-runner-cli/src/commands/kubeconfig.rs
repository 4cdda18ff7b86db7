//! `stack kubeconfig`: issues administrator credentials for a Kubernetes stack.

use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use api::Timestamp;
use catalogue::kubeconfig;

use super::client::{AgentClient, RequestError};
use super::{CommandError, print_notice};
use crate::args::{CommonArgs, StackKubeconfigArgs};
use crate::sys::fs::FileError;

/// Prints or saves a kubeconfig.
pub(super) async fn run(common: &CommonArgs, args: StackKubeconfigArgs) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    let services = agent.services().await?;
    let specs = services.iter().map(|service| &service.spec);
    let mut roles = specs.clone().filter_map(|spec| spec.role.as_ref());
    if !roles.any(|role| role.stack == args.name) {
        return Err(RequestError::StackNotFound { name: args.name }.into());
    }
    let server = match args.server {
        Some(server) => server,
        None => default_server(&agent, args.target.host.as_ref().map(|ssh| ssh.host.as_str())).await?,
    };
    let issued = kubeconfig::issue(&args.name, specs, &server, Timestamp(jiff::Timestamp::now()));
    let text = issued.map_err(|error| RequestError::Failed(error.to_api()))?;
    let Some(path) = args.output else {
        return Ok(super::print(text.trim_end())?);
    };
    create_private(&path, &text).map_err(|err| FileError {
        operation: "create",
        path: path.clone(),
        err,
    })?;
    print_notice(&format!("saved {}; it connects to {server}", path.display()));
    Ok(())
}

/// Returns the pool's virtual IP if the host can hold it, or else an address of the host.
async fn default_server(agent: &AgentClient, ssh_host: Option<&str>) -> Result<String, RequestError> {
    let host = agent.client.host(&agent.context).await;
    let host = host.map_err(|err| agent.wrap_error(err))?;
    if host.pool_address.is_some_and(|status| status.trouble.is_none()) {
        let pool = agent.client.pool(&agent.context).await;
        let automation = pool.map_err(|err| agent.wrap_error(err))?.upkeep;
        if let Some(virtual_ip) = automation.and_then(|automation| automation.address) {
            return Ok(virtual_ip.to_string());
        }
    }
    Ok(host_address(&host.addresses, ssh_host))
}

/// Prefers the address at which this computer reaches the host. Any other `ssh_host` may be an alias that only
/// SSH can resolve.
fn host_address(addresses: &[IpAddr], ssh_host: Option<&str>) -> String {
    let used = ssh_host.and_then(|host| host.parse().ok());
    let address = used
        .filter(|used| addresses.contains(used))
        .or(addresses.first().copied());
    address.map_or_else(|| "localhost".to_owned(), |address| address.to_string())
}

/// Refuses to replace a file, because an existing kubeconfig may hold the only key to another cluster.
fn create_private(path: &Path, text: &str) -> io::Result<()> {
    let mut file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    file.write_all(text.as_bytes())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn host_address_prefers_the_one_used_for_ssh() {
        let addresses = [IpAddr::from([192, 168, 1, 10]), IpAddr::from([172, 16, 0, 10])];
        assert_eq!(host_address(&addresses, Some("172.16.0.10")), "172.16.0.10");
        assert_eq!(host_address(&addresses, Some("alias")), "192.168.1.10");
        assert_eq!(host_address(&[], None), "localhost");
    }

    #[test]
    fn output_is_private_and_never_replaces_a_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config");
        create_private(&path, "first").unwrap();
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        let refused = create_private(&path, "second").unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "first");
    }
}
