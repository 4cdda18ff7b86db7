//! Finds the pool's storage servers, and the guests that may use them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::IpAddr;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use uuid::Uuid;

use super::PoolNetwork;
use super::server_names::ServerNames;
use super::storage_access::{self, Grant, StorageAccess};
use crate::state::db::InstanceRecord;
use crate::state::registry::InstanceRecords;
use crate::storage::pools::StoragePools;
use crate::sys::mounts;
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

/// Bounds what one peer adds to this host's firewall.
const SERVERS_PER_PEER_MAX: usize = 256;
const PEERS_FILE_NAME: &str = "peer-storage-servers.json";

/// The storage servers of the other hosts. An export usually admits all hosts, whichever of them mounts it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct PeerServers {
    hosts: BTreeMap<Uuid, BTreeSet<IpAddr>>,
}

#[derive(Debug, Default)]
pub(super) struct StorageServers {
    pools: Option<Arc<StoragePools>>,
    names: ServerNames,
    /// The servers that this host uses.
    own: watch::Sender<BTreeSet<IpAddr>>,
    peers: Mutex<PeerServers>,
    /// Keeps the servers of a peer closed while that is off, and so cannot announce them to a restarted agent.
    peers_file: Option<StateFile<PeerServers>>,
}

impl StorageServers {
    pub(super) fn open(pools: &Arc<StoragePools>, state_dir: &Path) -> Self {
        Self {
            pools: Some(Arc::clone(pools)),
            ..Self::with_stored_peers(state_dir)
        }
    }

    fn with_stored_peers(state_dir: &Path) -> Self {
        let path = state_dir.join(PEERS_FILE_NAME);
        let file = StateFile::declare(path, 1, OnCorruption::Discard, BackupClass::Derived);
        Self {
            peers: Mutex::new(file.load_or_log().unwrap_or_default()),
            peers_file: Some(file),
            ..Self::default()
        }
    }

    fn peers(&self) -> MutexGuard<'_, PeerServers> {
        self.peers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether `change` has changed anything.
    fn update_peers(&self, change: impl FnOnce(&mut BTreeMap<Uuid, BTreeSet<IpAddr>>)) -> bool {
        let mut peers = self.peers();
        let before = peers.clone();
        change(&mut peers.hosts);
        peers.hosts.retain(|_, servers| !servers.is_empty());
        if *peers == before {
            return false;
        }

        if let Some(Err(error)) = self.peers_file.as_ref().map(|file| file.save(&peers)) {
            tracing::warn!(%error, "cannot save the storage servers of the other hosts");
        }
        true
    }
}

impl PoolNetwork {
    /// Follows the addresses of the storage servers that this host uses.
    pub fn own_storage_servers(&self) -> watch::Receiver<BTreeSet<IpAddr>> {
        self.storage_servers.own.subscribe()
    }

    /// Records the storage servers that another host has announced.
    pub fn set_peer_storage_servers(&self, host: Uuid, servers: Vec<IpAddr>) {
        let servers: BTreeSet<IpAddr> = servers.into_iter().take(SERVERS_PER_PEER_MAX).collect();
        if self
            .storage_servers
            .update_peers(|hosts| drop(hosts.insert(host, servers)))
        {
            self.request_reconcile();
        }
    }

    /// Forgets the storage servers of the hosts that are no longer peers.
    pub fn retain_peer_storage_servers(&self, is_peer: impl Fn(Uuid) -> bool) {
        self.storage_servers
            .update_peers(|hosts| hosts.retain(|host, _| is_peer(*host)));
    }

    /// Returns whether an administrator has let the instance use any storage server.
    pub fn has_storage_grant(&self, record: &InstanceRecord) -> bool {
        !self.storage_grants(record).is_empty()
    }

    fn storage_grants(&self, record: &InstanceRecord) -> Vec<Grant<String>> {
        let group = self.group_firewall(&record.spec).map(|group| group.firewall);
        storage_access::grants(record, &group.unwrap_or_default())
    }

    pub(super) async fn storage_access(&self) -> StorageAccess {
        let state = &self.storage_servers;
        let of_running = |records: &InstanceRecords| -> Vec<Grant<String>> {
            let running = records.values().filter(|record| record.may_be_running());
            running.flat_map(|record| self.storage_grants(record)).collect()
        };
        let grants = self.registry.read(of_running).await;

        let declared: Vec<String> = state.pools.iter().flat_map(|pools| pools.servers()).collect();
        let granted = grants.iter().map(|grant| &grant.server);
        let names: BTreeSet<String> = declared.iter().chain(granted).cloned().collect();
        let resolved = state.names.resolve(&names).await;
        let addresses_of = |name: &String| resolved.get(name).cloned().unwrap_or_default();

        // The kernel also knows what the administrator has attached, such as the share of a backup folder.
        let mut servers: BTreeSet<IpAddr> = declared.iter().flat_map(addresses_of).collect();
        servers.extend(mounts::server_addresses());
        servers.extend(block_device_servers(Path::new("/sys/class")));
        if *state.own.borrow() != servers {
            state.own.send_replace(servers.clone());
        }
        servers.extend(state.peers().hosts.values().flatten());

        let mut access = StorageAccess {
            servers,
            grants: Vec::new(),
        };
        for grant in &grants {
            let addresses = addresses_of(&grant.server).into_iter();
            access.grants.extend(addresses.map(|address| grant.at(address)));
        }
        access
    }
}

/// Returns the targets of iSCSI and of NVMe over fabrics that the host is connected to. `classes` is `/sys/class`.
fn block_device_servers(classes: &Path) -> BTreeSet<IpAddr> {
    let read_each = |class: &str, attribute: &str| -> Vec<String> {
        let devices = fs::read_dir(classes.join(class)).into_iter().flatten().flatten();
        devices
            .filter_map(|device| fs::read_to_string(device.path().join(attribute)).ok())
            .collect()
    };

    let iscsi = read_each("iscsi_connection", "persistent_address");
    let nvme = read_each("nvme", "address");
    let nvme_targets = nvme
        .iter()
        .filter_map(|address| address.split(',').find_map(|part| part.strip_prefix("traddr=")));

    let targets = iscsi.iter().map(String::as_str).chain(nvme_targets);
    targets.filter_map(|target| target.trim().parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_of_a_silent_peer_outlast_the_agent() {
        let state_dir = tempfile::tempdir().unwrap();
        let restart = || StorageServers::with_stored_peers(state_dir.path());
        let announced = BTreeMap::from([(Uuid::max(), BTreeSet::from([IpAddr::from([192, 0, 2, 5])]))]);

        assert!(restart().update_peers(|hosts| hosts.clone_from(&announced)));
        assert_eq!(restart().peers().hosts, announced);

        assert!(restart().update_peers(BTreeMap::clear));
        assert_eq!(*restart().peers(), PeerServers::default());
    }

    #[test]
    fn targets_of_network_block_devices_are_found() {
        let classes = tempfile::tempdir().unwrap();
        for (path, text) in [
            ("iscsi_connection/connection1:0/persistent_address", "192.0.2.7\n"),
            ("nvme/nvme0/address", "0000:01:00.0\n"),
            (
                "nvme/nvme1/address",
                "traddr=192.0.2.8,trsvcid=4420,src_addr=192.0.2.1\n",
            ),
        ] {
            let path = classes.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }

        let expected = [7, 8].map(|last| IpAddr::from([192, 0, 2, last]));
        assert_eq!(block_device_servers(classes.path()), BTreeSet::from(expected));
    }
}
