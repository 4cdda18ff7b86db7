//! Tracks which peers have guests on which isolated networks.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use api::ClusterConfig;
use uuid::Uuid;

use crate::network::{HostSubnet, IsolatedNetworkId};
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

/// The network IDs that each peer last announced.
type NetworksByHost = BTreeMap<Uuid, Vec<String>>;

/// The peers' isolated networks. They are cached in a file, so that the networks stay connected after an
/// agent restart, even to a peer whose own agent is down.
#[derive(Debug)]
pub struct PeerNetworks {
    file: StateFile<NetworksByHost>,
    announced: Mutex<NetworksByHost>,
}

impl PeerNetworks {
    pub fn load(runtime_dir: &Path) -> Self {
        let file = StateFile::declare(
            runtime_dir.join("isolated-networks.json"),
            1,
            OnCorruption::Discard,
            BackupClass::Derived,
        );
        let announced = Mutex::new(file.load_or_log().unwrap_or_default());
        Self { file, announced }
    }

    fn announced(&self) -> MutexGuard<'_, NetworksByHost> {
        self.announced.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a peer's announcement.
    pub fn set(&self, host: Uuid, networks: Vec<String>) {
        let mut announced = self.announced();
        if announced.get(&host).map_or(&[][..], Vec::as_slice) == networks {
            return;
        }
        announced.insert(host, networks);
        if let Err(error) = self.file.save(&announced) {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "cannot persist the peers' isolated networks"
            );
        }
    }

    /// Returns, for each network, the cluster network addresses of the pool's members that are on it.
    pub fn hosts_by_network(&self, pool: &ClusterConfig) -> BTreeMap<IsolatedNetworkId, BTreeSet<Ipv4Addr>> {
        let announced = self.announced();
        let mut hosts: BTreeMap<IsolatedNetworkId, BTreeSet<Ipv4Addr>> = BTreeMap::new();
        for member in pool.active_members().filter(|member| member.link.is_some()) {
            let Some(subnet) = HostSubnet::for_host(pool, member.machine) else {
                continue;
            };
            let networks = announced.get(&member.machine).into_iter().flatten();
            for network in networks.filter_map(|id| id.parse().ok()) {
                hosts.entry(network).or_default().insert(subnet.mesh_address());
            }
        }
        hosts
    }
}
