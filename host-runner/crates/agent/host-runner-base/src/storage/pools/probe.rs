//! One probe of a storage pool, by type. A probe can hang, so it runs on a thread of its own.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use api::{CephHealth, Mib};
use uuid::Uuid;

use super::{StorageConfig, StorageSpace, layout};
use crate::storage::ceph::{self, CephPool, PoolStatus};
use crate::storage::share::{MountFailure, MountPoint};
use crate::sys::steady_clock::file_expiry_time;

/// Each poll starts two Python programs, which is too costly for every round.
pub const CEPH_POLL_INTERVAL: Duration = Duration::from_secs(20);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Frequent attempts with a wrong password would get the account locked.
const LOGIN_RETRY_INTERVAL: Duration = Duration::from_secs(15 * 60);

/// What a successful probe found.
#[derive(Debug, Clone, Default)]
pub struct Measurement {
    pub space: StorageSpace,
    /// See [`layout::local_space`].
    pub local_space: Option<String>,
    pub ceph_health: Option<CephHealth>,
}

impl Measurement {
    pub fn of_directory(space: StorageSpace, local_space: Option<String>) -> Self {
        Self {
            space,
            local_space,
            ceph_health: None,
        }
    }
}

impl From<PoolStatus> for Measurement {
    fn from(status: PoolStatus) -> Self {
        Self {
            space: StorageSpace {
                total: status.total,
                available: status.available,
                occupied: Mib::ZERO,
            },
            local_space: None,
            ceph_health: Some(status.health),
        }
    }
}

#[derive(Debug)]
pub struct ProbeOutcome {
    /// The error says why the storage pool is unavailable.
    pub result: Result<Measurement, String>,
    /// Minimum time until the next probe.
    pub pause: Duration,
}

/// Probes a storage pool, after mounting it if that is the agent's job. Writes a heartbeat to a
/// directory if `heartbeat_host` is given.
pub fn run(
    config: &StorageConfig,
    credentials: &Path,
    local_instances: &BTreeSet<Uuid>,
    heartbeat_host: Option<Uuid>,
) -> ProbeOutcome {
    if let Some(pool) = &config.ceph {
        let result = poll_ceph(pool, config.id);
        let pause = if result.is_ok() {
            CEPH_POLL_INTERVAL
        } else {
            RETRY_INTERVAL
        };
        return ProbeOutcome { result, pause };
    }
    if let Some(share) = &config.share
        && let Err(error) = MountPoint::at(&config.path).ensure_mounted(share, credentials)
    {
        let is_rejected = error.failure == MountFailure::LoginRejected;
        return ProbeOutcome {
            result: Err(error.to_string()),
            pause: if is_rejected {
                LOGIN_RETRY_INTERVAL
            } else {
                RETRY_INTERVAL
            },
        };
    }
    if let Some(volume) = config.disk
        && let Err(error) = volume.ensure_mounted(&MountPoint::at(&config.path))
    {
        return ProbeOutcome {
            result: Err(error.to_string()),
            pause: RETRY_INTERVAL,
        };
    }

    let result = layout::probe(
        &config.path,
        config.id,
        local_instances,
        file_expiry_time(layout::UNUSED_IMAGE_RETENTION),
    );
    if let Some(heartbeat_host) = heartbeat_host.filter(|_| result.is_ok())
        && let Err(error) = layout::write_heartbeat(&layout::data_dir(&config.path), heartbeat_host)
    {
        tracing::debug!(%error, storage = config.name, "cannot write the heartbeat to the storage pool");
    }
    ProbeOutcome {
        result: result.map(|space| Measurement::of_directory(space, layout::local_space(&config.path))),
        pause: Duration::ZERO,
    }
}

fn poll_ceph(pool: &CephPool, id: Uuid) -> Result<Measurement, String> {
    let status = ceph::poll(pool).map_err(|error| error.reason)?;
    if status.fsid != pool.fsid {
        return Err(format!(
            "its monitors now belong to another cluster, {}",
            status.fsid
        ));
    }
    if status.storage_id != id {
        return Err(format!(
            "the pool {} has been deleted and created again",
            pool.pool
        ));
    }
    Ok(status.into())
}
