//! Storage pools for instance disks.

use std::fmt;

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::Mib;

/// Maximum number of storage pools per host, in addition to the default one.
pub const STORAGES_MAX: usize = 16;

/// Availability of a storage pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum StorageState {
    /// The storage pool is usable.
    Ready,
    /// The storage pool is unresponsive or no longer at its path. This does not imply data loss.
    Lost,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// Type of a storage pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum StorageKind {
    /// A directory that the host's administrator provides.
    #[default]
    Directory,
    /// An NFS export that the agent mounts.
    Nfs,
    /// An SMB share that the agent mounts.
    Smb,
    /// An RBD pool of a Ceph cluster.
    Ceph,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

impl StorageKind {
    /// Returns whether this is [`Directory`](Self::Directory).
    pub fn is_directory(&self) -> bool {
        *self == Self::Directory
    }
}

/// An additional storage pool for instance disks, such as a second disk or a network share that several hosts
/// mount.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct Storage {
    /// Storage pool ID, stored in its directory or derived from its Ceph pool. Hosts that report the same ID share the storage pool.
    pub id: Uuid,
    /// Name, identical on all hosts that share the storage pool: 1 to 63 characters of `a-z`, `0-9` and `-`.
    pub name: String,
    /// Directory on this host. For Ceph, the label `rbd:POOL`.
    pub path: String,
    /// Type of the storage pool. Absent for a directory.
    #[serde(default, skip_serializing_if = "StorageKind::is_directory")]
    #[ts(as = "Option<StorageKind>", optional)]
    pub kind: StorageKind,
    /// The network share that the agent mounts, such as `nas:/vms` or `//nas/vms`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub source: Option<String>,
    /// The Ceph cluster and pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub ceph: Option<CephStorage>,
    /// Whether it takes the disks that name no storage pool, in place of the local disk.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub is_default: bool,
    /// Whether it is a file system of its own inside the host. Such a storage pool takes the disks that fit nowhere
    /// else.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub is_local: bool,
    /// Whether it takes no new data, because it is being or has been evacuated.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub is_evacuated: bool,
    /// Current availability.
    pub state: StorageState,
    /// Why the storage pool is unavailable. Absent if it is usable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub problem: Option<String>,
    /// Last measured size. 0 before the first measurement.
    pub total_mib: Mib,
    /// Space that this host has allocated to instance disks.
    pub promised_mib: Mib,
    /// Space that this host can still allocate.
    pub free_mib: Mib,
    /// Last measured free space.
    pub available_mib: Mib,
}

/// Body of `POST /v1/storages`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct AddStorage {
    /// An existing directory, usually the mount point of a disk or network share.
    pub path: String,
    /// Name of the storage pool. Defaults to the directory's name. A storage pool that another host already
    /// uses keeps its name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub name: Option<String>,
}

/// Body of `PUT /v1/default-storage`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct SetDefaultStorage {
    /// Name of a folder or an NFS share, or `default` for the local disk.
    pub storage: String,
}

/// The Ceph cluster and pool of a storage pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct CephStorage {
    /// ID of the cluster.
    pub fsid: Uuid,
    /// Monitor addresses, as `HOST` or `HOST:PORT`.
    pub monitors: Vec<String>,
    /// Name of the RBD pool.
    pub pool: String,
    /// The cephx user, without `client.`.
    pub user: String,
    /// Health of the cluster. Absent while it is unreachable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub health: Option<CephHealth>,
}

/// Health of a Ceph cluster, as `ceph health` reports it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct CephHealth {
    /// Overall status.
    pub status: CephHealthStatus,
    /// Failing checks that are not muted, most severe first.
    pub checks: Vec<CephHealthCheck>,
}

/// Overall status of a Ceph cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum CephHealthStatus {
    /// `HEALTH_OK`.
    Ok,
    /// `HEALTH_WARN`.
    Warning,
    /// `HEALTH_ERR`.
    Error,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// A failing health check of a Ceph cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct CephHealthCheck {
    /// Ceph's code for the check, such as `OSD_DOWN`.
    pub code: String,
    /// Ceph's summary, such as `1 osds down`.
    pub summary: String,
}

/// Body of `POST /v1/ceph-storages`. `monitors`, `user` and `key` take precedence over what `config` and
/// `keyring` contain.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema, TS)]
pub struct AttachCeph {
    /// Name of the storage pool. Defaults to the name of the RBD pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub name: Option<String>,
    /// Monitor addresses, in any notation that Ceph's `mon_host` accepts.
    #[serde(default)]
    pub monitors: Vec<String>,
    /// Name of an existing RBD pool.
    pub pool: String,
    /// The cephx user, with or without `client.`. Optional if `keyring` has only one client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub user: Option<String>,
    /// The user's key, as `ceph auth get-key` prints it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub key: Option<String>,
    /// Contents of a `ceph.conf`. Only the monitors and the cluster ID are used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub config: Option<String>,
    /// Contents of a keyring.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub keyring: Option<String>,
}

impl fmt::Debug for AttachCeph {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("AttachCeph")
            .field("name", &self.name)
            .field("monitors", &self.monitors)
            .field("pool", &self.pool)
            .field("user", &self.user)
            .finish_non_exhaustive()
    }
}

/// Body of `PUT /v1/storages/{name}/key`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct ReplaceCephKey {
    /// The new key of the storage pool's cephx user, or a keyring that contains it.
    pub key: String,
}

impl fmt::Debug for ReplaceCephKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("ReplaceCephKey").finish_non_exhaustive()
    }
}

/// Protocol of a network share.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum ShareProtocol {
    /// NFS.
    Nfs,
    /// SMB, also known as CIFS.
    Smb,
}

/// Body of `POST /v1/share-storages`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct MountShare {
    /// Name of the storage pool. Defaults to the last component of `share`. A storage pool that another host
    /// already uses keeps its name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub name: Option<String>,
    /// Protocol of the share.
    pub protocol: ShareProtocol,
    /// Host name or IP address of the file server.
    pub server: String,
    /// The NFS export, such as `/srv/vms`, or the SMB share, such as `vms`.
    pub share: String,
    /// Protocol version: `3`, `4`, `4.0`, `4.1` or `4.2` for NFS; `2.1`, `3`, `3.0` or `3.1.1` for SMB.
    /// Negotiated by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub version: Option<String>,
    /// SMB user, optionally as `DOMAIN\user`. Without one, the share is mounted as a guest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub user: Option<String>,
    /// Password of the SMB user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub password: Option<String>,
}

impl fmt::Debug for MountShare {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("MountShare")
            .field("name", &self.name)
            .field("protocol", &self.protocol)
            .field("server", &self.server)
            .field("share", &self.share)
            .field("version", &self.version)
            .field("user", &self.user)
            .finish_non_exhaustive()
    }
}
