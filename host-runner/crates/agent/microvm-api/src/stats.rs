//! The part of the response to `GET /v1/stats` that the agent reads.

use std::collections::BTreeMap;

use serde::Deserialize;

/// Bytes that a VM's devices have transferred since the VMM started.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct IoStats {
    /// Disks by ID.
    pub disks: BTreeMap<String, DiskIo>,
    /// Network interfaces by ID.
    pub networks: BTreeMap<String, NetworkIo>,
}

/// Bytes transferred by a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub struct DiskIo {
    /// Bytes that the guest has read.
    pub read_bytes: u64,
    /// Bytes that the guest has written.
    pub written_bytes: u64,
    /// Requests that have failed because of the host's storage. An older VMM does not count them.
    #[serde(default)]
    pub storage_errors: u64,
}

/// Bytes transferred by a network interface.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct NetworkIo {
    /// `stream` or `tap`.
    pub backend: String,
    /// Host to guest.
    pub received: Traffic,
    /// Guest to host.
    pub sent: Traffic,
}

impl NetworkIo {
    /// Returns whether the counters are certain to include every frame. With a tap device, vhost-net may
    /// bypass the VMM.
    pub fn is_complete(&self) -> bool {
        self.backend == "stream"
    }
}

/// Traffic in one direction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub struct Traffic {
    /// Bytes delivered.
    pub bytes: u64,
}
