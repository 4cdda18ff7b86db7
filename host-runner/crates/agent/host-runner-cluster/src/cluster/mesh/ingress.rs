//! Ingress gateway: a host with a public address that forwards ports over the cluster network to a pool that
//! it is not a member of.
//!
//! ```text
//! STATE/door.json    the gateway's keys and configuration; exists while ingress is enabled
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::time::Instant;

use api::{
    INGRESS_PORTS_MAX, IngressBackend, IngressBackendStatus, IngressConfig, IngressPortStatus, IngressStatus,
    PeerState,
};
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use wireguard_uapi::get;

use super::endpoint_discovery::EndpointDiscovery;
use super::keys::{MeshKeys, WireGuardKey, decode_key};
use super::wireguard::{self, PeerChange, WireGuardPeer};
use super::{ClusterNetwork, ClusterNetworkError, MeshReconciler, has_allowed_ips};
use crate::network::{ClusterTopology, MeshInterface};
use crate::state::registry::InstanceRecords;
use crate::sys::fs::remove_file_if_exists;
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

const STATE_FILE: &str = "door.json";
/// Maximum number of backends, which equals the maximum size of a pool.
const BACKENDS_MAX: usize = 254;

/// Persistent state of an ingress gateway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IngressState {
    version: u32,
    keys: MeshKeys,
    #[serde(rename = "told")]
    config: IngressConfig,
}

impl IngressState {
    fn load(state_dir: &Path) -> Result<Option<Self>, ClusterNetworkError> {
        Ok(Self::state_file(state_dir).load()?)
    }

    fn state_file(state_dir: &Path) -> StateFile<Self> {
        let remedy = "set this host up as an ingress gateway again to give it new keys";
        StateFile::declare(
            state_path(state_dir),
            1,
            OnCorruption::Fail { remedy },
            BackupClass::HostSpecific,
        )
    }

    fn mesh_interface(&self) -> MeshInterface {
        MeshInterface {
            address: self.config.address,
            ipv6: None,
            port: self.keys.port(),
        }
    }
}

fn state_path(state_dir: &Path) -> PathBuf {
    state_dir.join(STATE_FILE)
}

/// Checks that the addresses are private, the keys valid, the ports unique and non-zero, and the lists within
/// their limits.
fn validate(config: &IngressConfig) -> Result<(), ClusterNetworkError> {
    let is_valid_backend =
        |backend: &IngressBackend| decode_key(&backend.key).is_some() && backend.address.is_private();
    let ports: BTreeSet<u16> = config.ports.iter().copied().collect();
    let is_valid = config.address.is_private()
        && config.machines.len() <= BACKENDS_MAX
        && config.machines.iter().all(is_valid_backend)
        && config.ports.len() <= INGRESS_PORTS_MAX
        && ports.len() == config.ports.len()
        && !ports.contains(&0);
    if is_valid {
        Ok(())
    } else {
        Err(ClusterNetworkError::InvalidIngressConfig)
    }
}

impl ClusterNetwork {
    /// Makes this host an ingress gateway for a pool that it is not a member of.
    ///
    /// # Errors
    /// Fails if the host has instances, is joined to a cluster network, or lacks WireGuard.
    pub async fn enable_ingress(&self, config: IngressConfig) -> Result<IngressStatus, ClusterNetworkError> {
        validate(&config)?;
        let is_empty = |records: &InstanceRecords| records.is_empty();
        if !self.registry.read(is_empty).await {
            return Err(ClusterNetworkError::HasInstances);
        }
        if MeshKeys::load(&self.state_dir)?.is_some() {
            return Err(ClusterNetworkError::AlreadyJoined);
        }
        // Creating the interface is the only reliable test for WireGuard support.
        wireguard::create().await?;
        let keys = match IngressState::load(&self.state_dir) {
            Ok(Some(state)) => state.keys,
            // Replace missing or corrupt keys.
            _ => MeshKeys::generate(self.host_info.current().id, Uuid::nil())?,
        };
        let state = IngressState {
            version: 1,
            keys,
            config,
        };
        IngressState::state_file(&self.state_dir).save(&state)?;
        self.host_info.leave_pool()?;
        // Keep instances off this host: its hosting provider could read their data.
        self.host_info.set_draining(true)?;
        let status = ingress_status(&state, &BTreeMap::new(), &BTreeMap::new(), None);
        self.host_info.set_ingress_status(Some(status.clone()));
        self.wake.notify_one();
        Ok(status)
    }

    /// Disables the ingress gateway. Does nothing if this host is not one.
    pub async fn disable_ingress(&self) -> Result<(), ClusterNetworkError> {
        if IngressState::load(&self.state_dir).is_ok_and(|state| state.is_none()) {
            return Ok(());
        }
        remove_file_if_exists(&state_path(&self.state_dir))?;
        wireguard::remove().await?;
        self.host_info.set_draining(false)?;
        self.host_info.set_ingress_status(None);
        self.wake.notify_one();
        Ok(())
    }

    /// Returns each ingress port with the IDs and addresses of its backend hosts. Empty unless this host is
    /// an ingress gateway.
    pub fn ingress_backends(&self) -> Vec<(u16, Vec<(Uuid, Ipv4Addr)>)> {
        let Ok(Some(state)) = IngressState::load(&self.state_dir) else {
            return Vec::new();
        };
        let backends = state.config.machines.iter();
        let backends: Vec<_> = backends
            .map(|backend| (backend.machine, backend.address))
            .collect();
        state
            .config
            .ports
            .iter()
            .map(|port| (*port, backends.clone()))
            .collect()
    }

    /// Records which ingress ports have a healthy backend and which are in use by another program.
    pub fn set_ingress_port_status(&self, ports: BTreeMap<u16, IngressPortStatus>) {
        *self.ingress_ports() = ports;
    }
}

impl MeshReconciler {
    /// Loads the ingress gateway's state, or returns `None` if this host is not a gateway.
    pub(super) fn load_ingress(&self) -> Result<Option<IngressState>, ClusterNetworkError> {
        IngressState::load(&self.cluster_network.state_dir)
    }

    /// Configures the pool's hosts as passive WireGuard peers. They initiate the handshake, because most of
    /// them are behind NAT.
    pub(super) async fn reconcile_ingress(
        &mut self,
        state: &IngressState,
    ) -> Result<(), ClusterNetworkError> {
        let mesh = state.mesh_interface();
        let topology = ClusterTopology {
            mesh: Some(mesh),
            ..ClusterTopology::default()
        };
        // Load the firewall before the interface can receive traffic.
        self.cluster_network.network.set_topology(topology).await?;
        wireguard::create().await?;
        wireguard::assign_addresses(mesh).await?;
        let current = wireguard::read().await?;
        if current.private_key != Some(state.keys.wireguard_key()) || current.listen_port != state.keys.port()
        {
            wireguard::set_identity(state.keys.wireguard_key(), state.keys.port()).await?;
        }
        let now = Instant::now();
        let current: BTreeMap<WireGuardKey, &get::Peer> = (current.peers.iter())
            .map(|peer| (peer.public_key, peer))
            .collect();
        let mut stale_keys: BTreeSet<WireGuardKey> = current.keys().copied().collect();
        let mut changes = Vec::new();
        self.ingress_backends.retain(|backend, _| {
            state
                .config
                .machines
                .iter()
                .any(|configured| configured.machine == *backend)
        });
        for backend in &state.config.machines {
            let Some(key) = decode_key(&backend.key) else {
                continue;
            };
            stale_keys.remove(&key);
            let allowed_ips = vec![(IpAddr::from(backend.address), 32)];
            let discovery = self
                .ingress_backends
                .entry(backend.machine)
                .or_insert_with(|| EndpointDiscovery::new(now));
            match current.get(&key) {
                Some(current) if has_allowed_ips(current, &allowed_ips) => {
                    discovery.record_rx_bytes(current.rx_bytes, now);
                }
                _ => changes.push(PeerChange::Set(WireGuardPeer {
                    key,
                    endpoint: None,
                    allowed_ips,
                })),
            }
        }
        changes.extend(stale_keys.into_iter().map(PeerChange::Remove));
        if !changes.is_empty() {
            wireguard::apply_changes(changes).await?;
        }
        let peer_states = self.ingress_backends.iter();
        let peer_states = peer_states
            .map(|(backend, discovery)| (*backend, discovery.state(now)))
            .collect();
        let ports = self.cluster_network.ingress_ports().clone();
        self.cluster_network
            .host_info
            .set_ingress_status(Some(ingress_status(state, &peer_states, &ports, None)));
        Ok(())
    }

    /// Publishes the reason why the ingress gateway does not work.
    pub(super) fn publish_ingress_error(&self, state: &IngressState, error_message: String) {
        let status = ingress_status(state, &BTreeMap::new(), &BTreeMap::new(), Some(error_message));
        self.cluster_network.host_info.set_ingress_status(Some(status));
    }
}

fn ingress_status(
    state: &IngressState,
    peer_states: &BTreeMap<Uuid, PeerState>,
    ports: &BTreeMap<u16, IngressPortStatus>,
    error_message: Option<String>,
) -> IngressStatus {
    let public = state.keys.peer_config();
    let port = |port: &u16| {
        ports.get(port).copied().unwrap_or(IngressPortStatus {
            port: *port,
            answers: false,
            taken: false,
        })
    };
    let backends = state.config.machines.iter().map(|backend| IngressBackendStatus {
        machine: backend.machine,
        state: peer_states
            .get(&backend.machine)
            .copied()
            .unwrap_or(PeerState::Connecting),
    });
    IngressStatus {
        key: public.key,
        port: public.port,
        ports: state.config.ports.iter().map(port).collect(),
        machines: backends.collect(),
        trouble: error_message,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_ingress_config_is_rejected() {
        let config = IngressConfig {
            address: Ipv4Addr::new(10, 77, 0, 2),
            machines: vec![IngressBackend {
                machine: Uuid::from_u128(1),
                address: Ipv4Addr::new(10, 77, 255, 1),
                key: MeshKeys::generate(Uuid::nil(), Uuid::nil())
                    .unwrap()
                    .peer_config()
                    .key,
            }],
            ports: vec![80, 443],
        };
        assert!(validate(&config).is_ok());
        for change in [
            |config: &mut IngressConfig| config.address = Ipv4Addr::new(203, 0, 113, 9),
            |config: &mut IngressConfig| config.machines[0].address = Ipv4Addr::UNSPECIFIED,
            |config: &mut IngressConfig| config.machines[0].key = "k".repeat(44),
            |config: &mut IngressConfig| config.ports.push(80),
            |config: &mut IngressConfig| config.ports[0] = 0,
        ] {
            let mut config = config.clone();
            change(&mut config);
            assert!(validate(&config).is_err(), "{config:?}");
        }
    }
}
