//! DHCP and DNS for the copies in a rehearsal, whose guests expect them although their networks are
//! [isolated](super::isolated).
//!
//! Each host runs a dnsmasq for its own copies on each such network. The process has a network namespace to itself, with
//! nothing but a link to the network's bridge. So it can have the real gateway's address, and leads nowhere. The
//! namespace and the link end with the process.
//!
//! ```text
//! pondd-5f03a1                   the bridge's end of the link
//! RUNTIME/network/pondd-5f03a1/  dnsmasq's process ID and DNS records
//! ```

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;

use api::RemoteInstance;
use rustix::process::Signal;

use super::address::{gateway, pool_network};
use super::dnsmasq::{self, DNS_HOSTS_FILE, DOMAIN};
use super::isolated_id::{IsolatedNetworkId, SERVER_LINK_PREFIX};
use super::switch_port::{SwitchPort, delete_devices};
use super::tap::{GATEWAY_MAC, disable_ipv6, ip_batch, is_up, master};
use super::{NetworkError, PortFailures, command};
use crate::state::mac_address::MacAddress;
use crate::state::registry::InstanceRecords;
use crate::sys::fs::{file_error, remove_dir_if_exists};

/// The server's address on a copy of the LAN, where any address of the guests' subnet could be taken.
const LINK_LOCAL_ADDRESS: Ipv4Addr = Ipv4Addr::new(169, 254, 0, 1);
/// The server's end of the link.
const INTERFACE: &str = "sealed";

/// This host's server on one network of a rehearsal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SealedServer {
    network: IsolatedNetworkId,
    /// Present on the copy of the pool network, where the server also answers for names.
    gateway: Option<Ipv4Addr>,
    leases: Vec<Lease>,
    names: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Lease {
    instance: uuid::Uuid,
    mac: MacAddress,
    address: Ipv4Addr,
}

/// Returns the servers that the running guests with these `ports` need.
pub fn servers(
    ports: &[SwitchPort],
    records: &InstanceRecords,
    remote_instances: &[RemoteInstance],
) -> Vec<SealedServer> {
    let mut by_network = BTreeMap::new();
    for port in ports {
        let record = records.get(&port.instance);
        let rehearsal = record.and_then(|record| record.intent.rehearsal.as_deref());
        let (Some(rehearsal), Some(network)) = (rehearsal, port.isolated_network()) else {
            continue;
        };
        let (Some(address), Some(mac)) = (rehearsal.address_of(port.index), rehearsal.macs.get(port.index))
        else {
            continue;
        };

        let server = by_network.entry(network).or_insert_with(|| SealedServer {
            network,
            gateway: (rehearsal.lan_nic != Some(port.index)).then(|| gateway(address)),
            leases: Vec::new(),
            names: render_names(records, remote_instances),
        });
        server.leases.push(Lease {
            instance: port.instance,
            mac: *mac,
            address,
        });
    }
    by_network.into_values().collect()
}

/// Copies have their originals' addresses, so the pool's own names also find those on other hosts.
fn render_names(records: &InstanceRecords, remote_instances: &[RemoteInstance]) -> String {
    let remote = remote_instances
        .iter()
        .map(|instance| (&instance.name, instance.address));
    let local = records
        .values()
        .filter_map(|record| Some((&record.spec.name, record.address()?)));

    // Last, because the original may have been deleted or renamed since its backup.
    let copies = records.values().filter_map(|record| {
        let copy = &record.intent.rehearsal.as_ref()?.copy;
        Some((&copy.original_name, copy.address?))
    });

    let mut text = String::new();
    for (name, address) in remote.chain(local).chain(copies).collect::<BTreeMap<_, _>>() {
        // Writing to a String cannot fail.
        let _ = writeln!(text, "{address} {name}.{DOMAIN} {name}");
    }
    text
}

impl SealedServer {
    fn arguments(&self, dir: &Path) -> Vec<String> {
        let mut arguments = vec![
            "--conf-file=/dev/null".to_owned(),
            dnsmasq::pid_file_argument(dir),
            "--user=nobody".to_owned(),
            "--no-hosts".to_owned(),
            format!("--addn-hosts={}", dir.join(DNS_HOSTS_FILE).display()),
            format!("--domain={DOMAIN}"),
            // Every other name fails at once, so that no guest waits for the Internet.
            "--no-resolv".to_owned(),
            "--local=/#/".to_owned(),
            "--leasefile-ro".to_owned(),
            "--dhcp-authoritative".to_owned(),
            // The other hosts' servers answer their own copies.
            "--dhcp-ignore=tag:!known".to_owned(),
        ];
        if self.gateway.is_none() {
            arguments.push("--dhcp-option=option:router".to_owned());
            arguments.push("--dhcp-option=option:dns-server".to_owned());
        }

        for Lease { mac, address, .. } in &self.leases {
            // The LAN's own mask is unknown. One as wide as the pool's keeps all copies in reach of each other.
            let network = pool_network(*address);
            let range = format!("--dhcp-range={network},static,255.255.0.0,infinite");
            if !arguments.contains(&range) {
                arguments.push(range);
                let shared = format!("--shared-network={LINK_LOCAL_ADDRESS},{network}");
                arguments.extend(self.gateway.is_none().then_some(shared));
            }
            arguments.push(format!("--dhcp-host={mac},{address}"));
        }
        arguments
    }

    /// Returns whether dnsmasq runs as it should, and is linked to the bridge.
    pub fn is_intact(&self, network_dir: &Path) -> bool {
        let link = self.network.server_link_name();
        let dir = network_dir.join(&link);

        let cmdline = dnsmasq::daemon(&dir).cmdline().unwrap_or_default();
        let is_linked = is_up(&link) && master(&link) == Some(self.network.bridge_name());
        is_linked && cmdline.get(1..) == Some(self.arguments(&dir).as_slice())
    }

    async fn apply(&self, network_dir: &Path) -> Result<(), NetworkError> {
        let link = self.network.server_link_name();
        let dir = network_dir.join(&link);
        fs::create_dir_all(&dir).map_err(file_error("create", &dir))?;
        dnsmasq::make_world_readable(network_dir, 0o755)?;
        dnsmasq::make_world_readable(&dir, 0o755)?;

        let has_new_names = dnsmasq::write_if_changed(&dir.join(DNS_HOSTS_FILE), &self.names)?;
        if self.is_intact(network_dir) {
            if has_new_names {
                dnsmasq::daemon(&dir).signal(Signal::HUP);
            }
            return Ok(());
        }

        stop(&dir, &link).await?;
        let arguments = self.arguments(&dir);
        let mut command_line = vec!["--net", "dnsmasq"];
        command_line.extend(arguments.iter().map(String::as_str));
        command::run("unshare", &command_line, "").await?;

        let pid = dnsmasq::daemon(&dir).pid().ok_or(NetworkError::CommandFailed {
            program: "dnsmasq",
            message: "it has exited".to_owned(),
        })?;
        self.connect(pid.as_raw_nonzero().get()).await
    }

    /// Links the namespace of process `pid` to the bridge. The last step makes the server [intact](Self::is_intact).
    async fn connect(&self, pid: i32) -> Result<(), NetworkError> {
        let (link, bridge) = (self.network.server_link_name(), self.network.bridge_name());
        ip_batch(&format!(
            "link add name {link} type veth peer name {INTERFACE} address {GATEWAY_MAC} netns {pid}\n"
        ))
        .await?;
        disable_ipv6(&link)?;

        let address = self.gateway.unwrap_or(LINK_LOCAL_ADDRESS);
        let namespace = format!("--net=/proc/{pid}/ns/net");
        let commands = format!("address add {address}/16 dev {INTERFACE}\nlink set dev {INTERFACE} up\n");
        command::run("nsenter", &[&namespace, "ip", "-batch", "-"], &commands).await?;

        ip_batch(&format!("link set dev {link} master {bridge} up\n")).await
    }
}

/// The link goes first, because the kernel would remove it only some time after the process.
async fn stop(dir: &Path, link: &str) -> Result<(), NetworkError> {
    delete_devices(|device| device == link).await?;
    dnsmasq::daemon(dir).stop().await;
    Ok(())
}

/// Stops the servers that are not among `servers`.
pub async fn remove_unused(network_dir: &Path, servers: &[SealedServer]) -> Result<(), NetworkError> {
    for entry in fs::read_dir(network_dir).into_iter().flatten().flatten() {
        let link = entry.file_name().to_string_lossy().into_owned();
        let is_in_use = servers
            .iter()
            .any(|server| server.network.server_link_name() == link);

        if link.starts_with(SERVER_LINK_PREFIX) && !is_in_use {
            stop(&entry.path(), &link).await?;
            remove_dir_if_exists(&entry.path())?;
        }
    }
    Ok(())
}

/// Starts or updates `servers`, whose bridges must exist. Returns the instances whose server has failed.
pub async fn apply(network_dir: &Path, servers: &[SealedServer]) -> PortFailures {
    let mut failures = Vec::new();
    for server in servers {
        if let Err(error) = server.apply(network_dir).await {
            failures.extend(server.leases.iter().map(|lease| {
                let reason = error.to_string();
                (
                    lease.instance,
                    NetworkError::IsolatedNetworkUnavailable { reason },
                )
            }));
        }
    }
    failures
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::SwitchedNetwork;
    use crate::network::switch_port::tests::port;
    use crate::state::testing::{record, rehearsal};

    /// Returns the arguments and the names of the server of one copy, whose only NIC is on the pool network or the LAN.
    fn serve(is_on_lan: bool) -> (String, String) {
        let address = Ipv4Addr::new(10, 77, 1, 5);
        let mut mark = rehearsal("web", (!is_on_lan).then_some(address));
        mark.copy.lan_address = Some(Ipv4Addr::new(192, 168, 4, 9));
        mark.lan_nic = is_on_lan.then_some(0);

        let port = port(
            1,
            SwitchedNetwork::Isolated(IsolatedNetworkId::new(None, "sealed")),
        );
        let mut copy = record(128, 16);
        (copy.id, copy.intent.rehearsal) = (port.instance, Some(Box::new(mark)));

        let records = InstanceRecords::from([(copy.id, copy)]);
        let [server] = servers(&[port], &records, &[]).try_into().unwrap();
        (server.arguments(Path::new("/run")).join(" "), server.names)
    }

    #[test]
    fn copy_gets_the_pool_address_and_name_of_its_original() {
        let (arguments, names) = serve(false);

        assert!(
            arguments.ends_with("--dhcp-host=52:aa:00:00:00:01,10.77.1.5"),
            "{arguments}"
        );
        assert_eq!(names, "10.77.1.5 web.pool.internal web\n");
    }

    #[test]
    fn copy_on_the_lan_gets_its_address_but_no_router() {
        let (arguments, _) = serve(true);

        for expected in [
            "--dhcp-option=option:router ",
            "--shared-network=169.254.0.1,192.168.0.0",
            "--dhcp-host=52:aa:00:00:00:01,192.168.4.9",
        ] {
            assert!(arguments.contains(expected), "{arguments}");
        }
    }
}
