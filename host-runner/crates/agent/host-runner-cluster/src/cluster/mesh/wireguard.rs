//! The cluster network's WireGuard interface: the kernel module, or wireguard-go as a fallback.
//!
//! The interface outlives the agent, as do the guests that use it.

use std::fmt::Display;
use std::fmt::Write as _;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use wireguard_uapi::linux::set::{AllowedIp, Device, Peer, WgPeerF};
use wireguard_uapi::xplatform::{self, Client};
use wireguard_uapi::{DeviceInterface, WgSocket, get};

use super::ClusterNetworkError;
use super::endpoint_discovery::{KEEPALIVE_INTERVAL_S, broadcast_address};
use super::keys::WireGuardKey;
use crate::host::LocalAddress;
use crate::network::{
    MESH_INTERFACE, MTU, MeshInterface, NetworkError, POOL_PREFIX_LEN6, command, has_route_conflict,
    network_address6, pool_network,
};
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::packages::PackagedProgram;

/// Directory with wireguard-go's control socket for each interface. Source: wireguard.com/xplatform.
const USERSPACE_SOCKET_DIR: &str = "/var/run/wireguard";
const WIREGUARD_GO: PackagedProgram = PackagedProgram {
    name: "wireguard-go",
    debian_package: "wireguard-go",
};
/// The kernel's routing table. Each line starts with an interface and a destination in native byte order.
const ROUTE_TABLE_PATH: &str = "/proc/net/route";
/// The multicast group that every IPv4 host is in. Source: RFC 1112.
const ALL_HOSTS_GROUP: Ipv4Addr = Ipv4Addr::new(224, 0, 0, 1);
/// Selects the route to that group. The protocol number marks it as Millpond's.
const ALL_HOSTS_ROUTE: &str = "224.0.0.1/32 protocol 77";

/// WireGuard's configuration for one peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WireGuardPeer {
    /// The peer's public key.
    pub key: WireGuardKey,
    /// `None` leaves the endpoint unchanged; a new peer then has to initiate the handshake.
    pub endpoint: Option<SocketAddr>,
    /// Networks routed to and accepted from the peer, as address and prefix length.
    pub allowed_ips: Vec<(IpAddr, u8)>,
}

/// A change to the interface's peer list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PeerChange {
    /// Adds a peer or updates an existing one.
    Set(WireGuardPeer),
    /// Changes only a peer's endpoint, which keeps its session.
    Move(WireGuardKey, SocketAddr),
    Remove(WireGuardKey),
}

/// Creates the interface unless it exists.
pub async fn create() -> Result<(), ClusterNetworkError> {
    if exists() {
        return Ok(());
    }
    let kernel_result = command::run(
        "ip",
        &["link", "add", "dev", MESH_INTERFACE, "type", "wireguard"],
        "",
    )
    .await;
    let created = match kernel_result {
        Err(kernel_result @ NetworkError::CommandFailed { .. }) => {
            match WIREGUARD_GO.ensure_installed().await {
                Ok(()) => command::run(WIREGUARD_GO.name, &[MESH_INTERFACE], "").await,
                Err(reason) => {
                    tracing::debug!(reason, "cannot install wireguard-go");
                    Err(kernel_result)
                }
            }
        }
        created => created,
    };
    created
        .map(drop)
        .map_err(ClusterNetworkError::WireGuardUnavailable)
}

/// Deletes the interface if it exists, along with its routes, keys and wireguard-go process.
pub async fn remove() -> Result<(), ClusterNetworkError> {
    if exists() {
        let flush = format!("route flush {ALL_HOSTS_ROUTE}\n");
        command::run("ip", &["-batch", "-"], &flush).await?;
        command::run("ip", &["link", "delete", "dev", MESH_INTERFACE], "").await?;
    }
    Ok(())
}

fn exists() -> bool {
    Path::new("/sys/class/net").join(MESH_INTERFACE).exists()
}

/// Assigns this host's addresses to the interface and routes the pool network through it.
pub async fn assign_addresses(mesh: MeshInterface) -> Result<(), ClusterNetworkError> {
    let MeshInterface { address, ipv6, .. } = mesh;
    let pool = pool_network(address);
    let interfaces = if_addrs::get_if_addrs().unwrap_or_default();
    let is_assigned = |address: IpAddr| {
        (interfaces.iter()).any(|interface| interface.name == MESH_INTERFACE && interface.ip() == address)
    };
    let has_address = is_assigned(address.into()) && ipv6.is_none_or(|ipv6| is_assigned(ipv6.into()));
    let route_entry = format!("{MESH_INTERFACE}\t{:08X}\t", u32::from_ne_bytes(pool.octets()));
    if has_address
        && std::fs::read_to_string(ROUTE_TABLE_PATH).is_ok_and(|routes| routes.contains(&route_entry))
    {
        return Ok(());
    }
    if has_route_conflict(address) {
        return Err(ClusterNetworkError::RouteConflict { pool });
    }
    let mut batch = format!(
        "address flush dev {MESH_INTERFACE}\n\
         address add {address}/32 dev {MESH_INTERFACE}\n\
         link set dev {MESH_INTERFACE} mtu {MTU} up\n\
         route replace {pool}/16 dev {MESH_INTERFACE} src {address}\n"
    );
    if let Some(ipv6) = ipv6 {
        let pool = network_address6(ipv6, POOL_PREFIX_LEN6);
        // Writing to a String cannot fail.
        let _ = write!(
            batch,
            "address add {ipv6}/128 dev {MESH_INTERFACE} nodad\nroute replace {pool}/{POOL_PREFIX_LEN6} dev {MESH_INTERFACE} src {ipv6}\n"
        );
    }
    command::run("ip", &["-batch", "-"], &batch).await?;
    Ok(())
}

/// Reads the interface's configuration and peers.
pub async fn read() -> Result<get::Device, ClusterNetworkError> {
    run_blocking(|| {
        if let Some(userspace) = userspace_client() {
            return userspace.get().map_err(wireguard_error);
        }
        let mut kernel = WgSocket::connect().map_err(wireguard_error)?;
        kernel
            .get_device(DeviceInterface::from_name(MESH_INTERFACE))
            .map_err(wireguard_error)
    })
    .await
}

/// Sets the interface's private key and listening port.
pub async fn set_identity(key: WireGuardKey, port: u16) -> Result<(), ClusterNetworkError> {
    run_blocking(move || {
        if let Some(userspace) = userspace_client() {
            let device = xplatform::set::Device {
                private_key: Some(key),
                listen_port: Some(port),
                ..xplatform::set::Device::default()
            };
            return userspace.set(device).map_err(wireguard_error);
        }
        let mut kernel = WgSocket::connect().map_err(wireguard_error)?;
        let device = Device::from_ifname(MESH_INTERFACE)
            .private_key(&key)
            .listen_port(port);
        kernel.set_device(device).map_err(wireguard_error)
    })
    .await
}

/// Applies `changes` in order.
pub async fn apply_changes(mut changes: Vec<PeerChange>) -> Result<(), ClusterNetworkError> {
    if userspace_client().is_some() {
        for change in &mut changes {
            if let PeerChange::Set(peer) = change
                && let Some(endpoint) = &mut peer.endpoint
            {
                replace_broadcast(endpoint).await;
            }
        }
    }
    run_blocking(move || {
        if let Some(userspace) = userspace_client() {
            return changes.iter().try_for_each(|change| {
                let device = xplatform::set::Device {
                    peers: vec![userspace_peer(change)],
                    ..xplatform::set::Device::default()
                };
                userspace.set(device).map_err(wireguard_error)
            });
        }
        let mut kernel = WgSocket::connect().map_err(wireguard_error)?;
        changes
            .iter()
            .try_for_each(|change| apply_to_kernel(&mut kernel, change))
    })
    .await
}

/// Replaces a broadcast address with the all-hosts group on the same interface, because wireguard-go's socket may
/// not broadcast. Observed in version 0.0.20220316.
async fn replace_broadcast(endpoint: &mut SocketAddr) {
    let has_broadcast = |interface: &if_addrs::Interface| {
        let if_addrs::IfAddr::V4(local) = &interface.addr else {
            return false;
        };
        let (address, prefix) = (local.ip.into(), local.prefixlen);
        broadcast_address(LocalAddress { address, prefix })
            .is_some_and(|broadcast| endpoint.ip() == broadcast)
    };
    let interfaces = if_addrs::get_if_addrs().unwrap_or_default();
    let Some(interface) = interfaces.into_iter().find(has_broadcast) else {
        return;
    };
    let route = format!("route replace {ALL_HOSTS_ROUTE} dev {}\n", interface.name);
    if let Err(error) = command::run("ip", &["-batch", "-"], &route).await {
        tracing::debug!(%error, "cannot route the search for a peer; it follows the default route");
    }
    endpoint.set_ip(ALL_HOSTS_GROUP.into());
}

fn userspace_peer(change: &PeerChange) -> xplatform::set::Peer {
    match change {
        PeerChange::Move(key, endpoint) => xplatform::set::Peer::from_public_key(*key).endpoint(*endpoint),
        PeerChange::Remove(key) => xplatform::set::Peer::from_public_key(*key).remove(true),
        PeerChange::Set(config) => {
            let allowed_ips = config.allowed_ips.iter();
            let allowed_ips = allowed_ips.map(|(address, prefix_len)| xplatform::set::AllowedIp {
                ipaddr: *address,
                cidr_mask: *prefix_len,
            });
            let peer = xplatform::set::Peer::from_public_key(config.key)
                .persistent_keepalive_interval(KEEPALIVE_INTERVAL_S)
                .replace_allowed_ips(true)
                .allowed_ips(allowed_ips.collect());
            match config.endpoint {
                Some(endpoint) => peer.endpoint(endpoint),
                None => peer,
            }
        }
    }
}

fn apply_to_kernel(kernel: &mut WgSocket, change: &PeerChange) -> Result<(), ClusterNetworkError> {
    let peer = match change {
        PeerChange::Move(key, endpoint) => Peer::from_public_key(key).endpoint(endpoint),
        PeerChange::Remove(key) => Peer::from_public_key(key).flags(vec![WgPeerF::RemoveMe]),
        PeerChange::Set(config) => {
            let allowed = config.allowed_ips.iter().map(|(address, prefix_len)| AllowedIp {
                ipaddr: address,
                cidr_mask: Some(*prefix_len),
            });
            let peer = Peer::from_public_key(&config.key)
                .flags(vec![WgPeerF::ReplaceAllowedIps])
                .persistent_keepalive_interval(KEEPALIVE_INTERVAL_S)
                .allowed_ips(allowed.collect());
            match &config.endpoint {
                Some(endpoint) => peer.endpoint(endpoint),
                None => peer,
            }
        }
    };
    let device = Device::from_ifname(MESH_INTERFACE).peers(vec![peer]);
    kernel.set_device(device).map_err(wireguard_error)
}

/// Returns a client for wireguard-go, if it backs the interface.
fn userspace_client() -> Option<Client<PathBuf>> {
    let socket = Path::new(USERSPACE_SOCKET_DIR).join(format!("{MESH_INTERFACE}.sock"));
    socket.exists().then(|| Client::create(socket))
}

fn wireguard_error(error: impl Display) -> ClusterNetworkError {
    ClusterNetworkError::WireGuard {
        reason: error.to_string(),
    }
}

/// Runs `work` on its own thread: both the netlink and the socket API block.
async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ClusterNetworkError> + Send + 'static,
) -> Result<T, ClusterNetworkError> {
    spawn_blocking_thread(work)
        .await
        .unwrap_or_else(|error| Err(wireguard_error(error)))
}
