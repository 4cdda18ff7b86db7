//! DHCP and DNS for guests, served by one dnsmasq process on all tap devices.
//!
//! DNS uses a non-standard port, because another resolver often holds port 53.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddrV6};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket_with, sockopt};
use rustix::process::Signal;

use api::{RemoteInstance, Timestamp};

use super::address::{INTERFACE_PREFIX, MESH_INTERFACE, POOL_PREFIX_LEN6, network_address6, pool_network};
use super::{MTU, NetworkError, Nic, command};
use crate::sys::daemon::{Daemon, PidFile};
use crate::sys::fs::{FileError, file_error, rename};

/// The port on which dnsmasq serves DNS. The firewall redirects guests' queries to their gateway's port 53
/// here.
pub const DNS_PORT: u16 = 5300;
/// The port on which dnsmasq serves DHCP. It binds the wildcard address, so port 67 would collide with a DHCP server for the LAN; the
/// firewall translates between the two for guests.
pub const DHCP_PORT: u16 = 6767;
/// dnsmasq cannot serve DHCPv6 on any other port.
const DHCPV6_PORT: u16 = 547;
/// The DNS domain of all instances.
pub(super) const DOMAIN: &str = "pool.internal";
/// Static DHCP assignments, written by the agent.
const DHCP_HOSTS_FILE: &str = "leases";
/// Active leases, written by dnsmasq.
const LEASE_FILE: &str = "given";
pub(super) const DNS_HOSTS_FILE: &str = "names";
const PID_FILE: &str = "dnsmasq.pid";
/// The DHCP option that passes the pool's IPv6 prefix to Tiny Linux, which has no DHCPv6 client. Source: RFC
/// 2132, 2 (site-specific).
const IPV6_PREFIX_OPTION: u8 = 224;

/// Starts or reloads dnsmasq, so that guests get their addresses and can resolve local and remote instances
/// by name.
pub async fn ensure_running(
    dir: &Path,
    nics: &[Nic],
    remote_instances: &[RemoteInstance],
) -> Result<(), NetworkError> {
    fs::create_dir_all(dir).map_err(file_error("create", dir))?;
    make_world_readable(dir, 0o755)?;
    let dhcp_changed = write_if_changed(&dir.join(DHCP_HOSTS_FILE), &render_dhcp_hosts(nics))?;
    let dns_changed = write_if_changed(
        &dir.join(DNS_HOSTS_FILE),
        &render_dns_hosts(nics, remote_instances),
    )?;
    if is_up_to_date(dir, nics) {
        if dhcp_changed || dns_changed {
            daemon(dir).signal(Signal::HUP);
        }
        return Ok(());
    }
    daemon(dir).stop().await;
    let arguments = build_arguments(dir, nics);
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    // dnsmasq daemonizes once it is ready.
    command::run("dnsmasq", &arguments, "").await.map(drop)
}

/// Returns whether dnsmasq is running with the arguments that `nics` require.
pub fn is_up_to_date(dir: &Path, nics: &[Nic]) -> bool {
    let cmdline = daemon(dir).cmdline();
    cmdline.is_some_and(|cmdline| cmdline.get(1..) == Some(build_arguments(dir, nics).as_slice()))
}

/// Returns whether another DHCPv6 server holds the port exclusively. Binds as dnsmasq does, so Millpond's own
/// dnsmasq does not count.
pub fn is_dhcpv6_port_in_use() -> bool {
    let probe = || {
        let socket = socket_with(
            AddressFamily::INET6,
            SocketType::DGRAM,
            SocketFlags::CLOEXEC,
            None,
        )?;
        sockopt::set_socket_reuseaddr(&socket, true)?;
        bind(
            &socket,
            &SocketAddrV6::new(Ipv6Addr::UNSPECIFIED, DHCPV6_PORT, 0, 0),
        )
    };
    probe() == Err(Errno::ADDRINUSE)
}

/// Stops dnsmasq and clears its leases.
pub async fn stop(dir: &Path) {
    daemon(dir).stop().await;
    remove_leases(dir, |_| true);
}

/// Removes leases that would keep `nic` from getting its addresses. dnsmasq reserves an address for an hour
/// for its last holder, which may be a deleted instance or this instance before it was reinstalled.
pub async fn remove_stale_leases(dir: &Path, nic: &Nic) {
    let is_stale = |lease: &Lease<'_>| match lease.address {
        IpAddr::V4(address) => address == nic.address && lease.client != nic.mac.to_string(),
        IpAddr::V6(address) => Some(address) == nic.ipv6,
    };
    let text = fs::read_to_string(dir.join(LEASE_FILE)).unwrap_or_default();
    if text
        .lines()
        .filter_map(Lease::parse)
        .any(|lease| is_stale(&lease))
    {
        // dnsmasq reads the lease file only at startup. The next reconciliation restarts it.
        daemon(dir).stop().await;
        remove_leases(dir, is_stale);
    }
}

/// An entry in dnsmasq's lease file, whose lines start with the expiry time, the client and the address.
struct Lease<'a> {
    client: &'a str,
    address: IpAddr,
}

impl<'a> Lease<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let mut words = line.split(' ').skip(1);
        Some(Self {
            client: words.next()?,
            address: words.next()?.parse().ok()?,
        })
    }
}

fn remove_leases(dir: &Path, should_remove: impl Fn(&Lease<'_>) -> bool) {
    let path = dir.join(LEASE_FILE);
    let Ok(text) = fs::read_to_string(&path) else {
        return;
    };
    let remaining = text
        .lines()
        .filter(|line| !Lease::parse(line).is_some_and(|lease| should_remove(&lease)));
    let remaining: String = remaining.flat_map(|line| [line, "\n"]).collect();
    if let Err(error) = fs::write(&path, remaining) {
        tracing::warn!(%error, "cannot update dnsmasq's lease file; a stale lease may block an address");
    }
}

pub(super) fn daemon(dir: &Path) -> Daemon<PidFile> {
    Daemon::from_pid_file(dir.join(PID_FILE), pid_file_argument(dir))
}

pub(super) fn pid_file_argument(dir: &Path) -> String {
    format!("--pid-file={}", dir.join(PID_FILE).display())
}

fn build_arguments(dir: &Path, nics: &[Nic]) -> Vec<String> {
    let mut arguments = vec![
        "--conf-file=/dev/null".to_owned(),
        pid_file_argument(dir),
        // Guests are untrusted, so drop privileges.
        "--user=nobody".to_owned(),
        format!("--port={DNS_PORT}"),
        format!("--dhcp-alternate-port={DHCP_PORT},68"),
        format!("--interface={INTERFACE_PREFIX}*"),
        "--except-interface=lo".to_owned(),
        format!("--except-interface={MESH_INTERFACE}"),
        // LAN interfaces get their addresses from the LAN's own DHCP server.
        "--except-interface=pondt-*".to_owned(),
        "--except-interface=pondm-*".to_owned(),
        // Tap devices are created and removed at runtime.
        "--bind-dynamic".to_owned(),
        "--no-hosts".to_owned(),
        format!("--addn-hosts={}", dir.join(DNS_HOSTS_FILE).display()),
        format!("--domain={DOMAIN}"),
        format!("--local=/{DOMAIN}/"),
        "--domain-needed".to_owned(),
        format!("--dhcp-leasefile={}", dir.join(LEASE_FILE).display()),
        // The instance database owns the addresses, so honour leases from an earlier dnsmasq or from another
        // host.
        "--dhcp-authoritative".to_owned(),
        format!("--dhcp-hostsfile={}", dir.join(DHCP_HOSTS_FILE).display()),
        format!("--dhcp-option=option:mtu,{MTU}"),
        // Send no default route to a guest that gets one on a LAN: it must reply to that LAN's clients through the same
        // interface.
        "--dhcp-option=tag:lan,option:router".to_owned(),
        // 0.0.0.0 means dnsmasq itself, which advertises itself by default only if it listens on port 53.
        "--dhcp-option=option:dns-server,0.0.0.0".to_owned(),
        // This resolver would deny the names that only the guest's own servers know, such as those of Active Directory.
        "--dhcp-option=tag:own-dns,option:dns-server".to_owned(),
    ];
    let active_nics = || nics.iter().filter(|nic| nic.is_up);
    // dnsmasq would refuse to start, and guests would lose IPv4 and DNS as well.
    let serves_ipv6 = active_nics().any(|nic| nic.ipv6.is_some()) && !is_dhcpv6_port_in_use();
    let networks: BTreeSet<(Ipv4Addr, Option<Ipv6Addr>)> = active_nics()
        .map(|nic| {
            (
                pool_network(nic.address),
                nic.ipv6
                    .filter(|_| serves_ipv6)
                    .map(|ipv6| network_address6(ipv6, POOL_PREFIX_LEN6)),
            )
        })
        .collect();
    for (network, network6) in &networks {
        let [one, two, ..] = network.octets();
        let tag = format!("pool{one}-{two}");
        arguments.push(format!("--dhcp-range=set:{tag},{network},static,255.255.0.0,1h"));
        if let Some(prefix) = network6 {
            let prefix_bytes: Vec<String> = (prefix.octets().iter().take(6))
                .map(|byte| format!("{byte:02x}"))
                .collect();
            arguments.extend([
                // Off-link: all traffic goes through the gateway, including that to other instances.
                format!("--dhcp-range={prefix},static,off-link,{POOL_PREFIX_LEN6},1h"),
                format!(
                    "--dhcp-option=tag:{tag},{IPV6_PREFIX_OPTION},{}",
                    prefix_bytes.join(":")
                ),
            ]);
        }
    }
    if serves_ipv6 {
        arguments.extend(["--enable-ra", "--dhcp-option=option6:dns-server,[::]"].map(str::to_owned));
    }
    arguments
}

fn render_dhcp_hosts(nics: &[Nic]) -> String {
    let mut text = String::new();
    for nic in nics {
        let (mac, address) = (nic.mac, nic.address);
        let route_tag = if nic.has_lan_route { ",set:lan" } else { "" };
        let dns_tag = if nic.has_own_dns { ",set:own-dns" } else { "" };
        let ipv6 = nic.ipv6.map(|ipv6| format!(",[{ipv6}]")).unwrap_or_default();
        // Omit the name, which dnsmasq could parse as a keyword. Writing to a String cannot fail.
        let _ = writeln!(text, "{mac}{route_tag}{dns_tag},{address}{ipv6}");
    }
    text
}

/// Renders the hosts file. If instances on different hosts share a name, it resolves to the oldest.
fn render_dns_hosts(nics: &[Nic], remote_instances: &[RemoteInstance]) -> String {
    type Oldest<'a> = BTreeMap<&'a str, (Timestamp, uuid::Uuid, Ipv4Addr, Option<Ipv6Addr>)>;
    let local = nics.iter().map(|nic| {
        let entry = (nic.created_at, nic.instance, nic.address, nic.ipv6);
        (nic.name.as_str(), entry)
    });
    let remote = remote_instances.iter().map(|instance| {
        let entry = (instance.created_at, instance.id, instance.address, instance.ipv6);
        (instance.name.as_str(), entry)
    });
    let mut oldest = Oldest::new();
    for (name, entry) in local.chain(remote) {
        let winner = oldest.entry(name).or_insert(entry);
        *winner = entry.min(*winner);
    }
    let mut text = String::new();
    for (name, (_, _, address, ipv6)) in oldest {
        let _ = writeln!(text, "{address} {name}.{DOMAIN} {name}");
        if let Some(ipv6) = ipv6 {
            let _ = writeln!(text, "{ipv6} {name}.{DOMAIN} {name}");
        }
    }
    text
}

/// Replaces the file atomically if its content differs. Returns whether it changed.
pub(super) fn write_if_changed(path: &Path, text: &str) -> Result<bool, FileError> {
    if fs::read_to_string(path).is_ok_and(|current| current == text) {
        return Ok(false);
    }
    let temp_path = path.with_extension("new");
    fs::write(&temp_path, text).map_err(file_error("write", &temp_path))?;
    make_world_readable(&temp_path, 0o644)?;
    rename(&temp_path, path)?;
    Ok(true)
}

/// Makes `path` readable by dnsmasq, which runs as `nobody`. The agent's files are private by default.
pub(super) fn make_world_readable(path: &Path, mode: u32) -> Result<(), FileError> {
    fs::set_permissions(path, fs::Permissions::from_mode(mode))
        .map_err(file_error("set the permissions of", path))
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;
    use std::process::Stdio;

    use tokio::io::AsyncReadExt as _;
    use uuid::Uuid;

    use super::*;
    use crate::state::mac_address::MacAddress;

    #[tokio::test]
    async fn dnsmasq_of_a_released_agent_is_adopted() {
        let dir = tempfile::tempdir().unwrap();
        let pid_file = dir.path().join("dnsmasq.pid");
        let mut child = tokio::process::Command::new("sh")
            .args([
                "-c",
                "echo; read line",
                &format!("--pid-file={}", pid_file.display()),
            ])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        child.stdout.take().unwrap().read_u8().await.unwrap();
        fs::write(&pid_file, format!("{}\n", child.id().unwrap())).unwrap();

        assert!(daemon(dir.path()).is_running());
        assert!(!is_up_to_date(dir.path(), &[]), "its arguments differ");
        stop(dir.path()).await;
        assert_eq!(child.wait().await.unwrap().signal(), Some(libc::SIGTERM));
    }

    #[test]
    fn duplicate_name_resolves_to_older_instance() {
        let at = |second: i64| Timestamp::from_unix_ms(second * 1000).unwrap();
        let remote = |name: &str, second, last| RemoteInstance {
            created_at: at(second),
            id: Uuid::from_u128(u128::from(last)),
            name: name.to_owned(),
            group: None,
            address: Ipv4Addr::new(10, 77, 2, last),
            ipv6: (last == 2).then_some(Ipv6Addr::LOCALHOST),
            moves: 0,
            service: None,
            revision: 0,
            ports: Vec::new(),
        };
        let local = Nic {
            instance: Uuid::nil(),
            created_at: at(20),
            name: "web-1".to_owned(),
            group: None,
            address: Ipv4Addr::new(10, 77, 1, 1),
            ipv6: None,
            mac: MacAddress::default(),
            is_up: true,
            is_fenced: false,
            is_incoming: false,
            forwards: Vec::new(),
            udp_forwards: Vec::new(),
            public_ports: BTreeSet::new(),
            virtual_ip_ports: Vec::new(),
            has_lan_route: false,
            has_own_dns: false,
            is_service_member: false,
        };
        let render = |remote_instances: &[RemoteInstance]| {
            render_dns_hosts(std::slice::from_ref(&local), remote_instances)
        };
        assert_eq!(
            render(&[remote("web-1", 10, 1), remote("db-1", 30, 2)]),
            "10.77.2.2 db-1.pool.internal db-1\n::1 db-1.pool.internal db-1\n10.77.2.1 web-1.pool.internal web-1\n"
        );
        assert_eq!(
            render(&[remote("web-1", 30, 1)]),
            "10.77.1.1 web-1.pool.internal web-1\n"
        );
    }
}
