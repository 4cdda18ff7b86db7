//! DHCP and DNS for the copies in a rehearsal, whose guests expect them although their networks are
//! [isolated](super::isolated).
//!
//! Each host runs a [dnsmasq](super::private_dnsmasq) for its own copies on each such network, linked to the network's
//! bridge. On the copy of the pool network, it has the real gateway's address.
//!
//! ```text
//! pondd-5f03a1  the bridge's end of the link
//! ```

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::Ipv4Addr;
use std::path::Path;

use api::RemoteInstance;
use rustix::process::Signal;

use super::address::{gateway, pool_network};
use super::dnsmasq::{self, DNS_HOSTS_FILE, DOMAIN};
use super::isolated_id::{IsolatedNetworkId, SERVER_LINK_PREFIX};
use super::private_dnsmasq::{self, LINK_LOCAL_ADDRESS, PrivateDnsmasq, lan_lease_options};
use super::switch_port::SwitchPort;
use super::tap::{ip_batch, is_up, master};
use super::{NetworkError, PortFailures};
use crate::state::db::RehearsalRecord;
use crate::state::registry::InstanceRecords;

/// This host's server on one network of a rehearsal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SealedServer {
    network: IsolatedNetworkId,
    leases: Vec<Lease>,
    names: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Lease {
    instance: uuid::Uuid,
    /// The address at which the guest expects the server.
    server: Ipv4Addr,
    /// What tells dnsmasq of the lease.
    options: Vec<String>,
}

impl Lease {
    fn of_port(port: &SwitchPort, rehearsal: &RehearsalRecord) -> Option<Self> {
        let mac = *rehearsal.macs.get(port.index)?;

        let (server, options) = if let Some(fixed) = rehearsal.lan_address_of(port.index) {
            (LINK_LOCAL_ADDRESS, Vec::from(lan_lease_options(mac, &fixed)))
        } else {
            let address = rehearsal.copy.address.filter(|_| port.index == 0)?;
            let range = format!(
                "--dhcp-range={},static,255.255.0.0,infinite",
                pool_network(address)
            );
            (
                gateway(address),
                vec![range, format!("--dhcp-host={mac},{address}")],
            )
        };
        Some(Self {
            instance: port.instance,
            server,
            options,
        })
    }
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
        let Some(lease) = Lease::of_port(port, rehearsal) else {
            continue;
        };

        let server = by_network.entry(network).or_insert_with(|| SealedServer {
            network,
            leases: Vec::new(),
            names: render_names(records, remote_instances),
        });
        server.leases.push(lease);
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
    fn options(&self, dir: &Path) -> Vec<String> {
        let mut options = vec![
            format!("--addn-hosts={}", dir.join(DNS_HOSTS_FILE).display()),
            format!("--domain={DOMAIN}"),
            // Every other name fails at once, so that no guest waits for the Internet.
            "--local=/#/".to_owned(),
        ];

        // The leases of one subnet share its range.
        for option in self.leases.iter().flat_map(|lease| &lease.options) {
            if !options.contains(option) {
                options.push(option.clone());
            }
        }
        options
    }

    fn process(&self, network_dir: &Path) -> PrivateDnsmasq {
        PrivateDnsmasq::new(network_dir, self.network.server_link_name())
    }

    /// Returns whether dnsmasq runs as it should, and is linked to the bridge.
    pub fn is_intact(&self, network_dir: &Path) -> bool {
        let process = self.process(network_dir);

        let is_linked = is_up(&process.link) && master(&process.link) == Some(self.network.bridge_name());
        is_linked && process.runs_with(&self.options(&process.dir))
    }

    async fn apply(&self, network_dir: &Path) -> Result<(), NetworkError> {
        let process = self.process(network_dir);
        process.create_dir()?;

        let has_new_names = dnsmasq::write_if_changed(&process.dir.join(DNS_HOSTS_FILE), &self.names)?;
        if self.is_intact(network_dir) {
            if has_new_names {
                dnsmasq::daemon(&process.dir).signal(Signal::HUP);
            }
            return Ok(());
        }

        let address = self
            .leases
            .first()
            .map_or(LINK_LOCAL_ADDRESS, |lease| lease.server);
        process.start(&self.options(&process.dir), address).await?;

        // Last, because this makes the server intact.
        let (link, bridge) = (&process.link, self.network.bridge_name());
        ip_batch(&format!("link set dev {link} master {bridge} up\n")).await
    }
}

/// Stops the servers that are not among `servers`.
pub async fn remove_unused(network_dir: &Path, servers: &[SealedServer]) -> Result<(), NetworkError> {
    let links: Vec<String> = servers
        .iter()
        .map(|server| server.network.server_link_name())
        .collect();
    private_dnsmasq::remove_unused(network_dir, SERVER_LINK_PREFIX, &links).await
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
        (server.options(Path::new("/run")).join(" "), server.names)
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
            "--dhcp-option=tag:nic52aa00000001,option:router ",
            "--shared-network=169.254.0.1,192.168.0.0",
            "--dhcp-host=52:aa:00:00:00:01,set:nic52aa00000001,192.168.4.9",
        ] {
            assert!(arguments.contains(expected), "{arguments}");
        }
    }
}
