//! virtio-net status and counters, as reported by the API.

use serde::Serialize;

/// Counters for one direction.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct TrafficCounters {
    /// Frames delivered.
    pub frames: u64,
    /// Bytes delivered, excluding virtio-net headers.
    pub bytes: u64,
    /// Frames dropped because they did not fit in the guest's buffers or the backend rejected them.
    pub dropped: u64,
    /// Invalid descriptor chains from the guest and invalid frames from the backend.
    pub errors: u64,
}

/// Which component transfers the frames.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum DataPath {
    /// vhost-net. Its frames are not counted in [`TrafficCounters`]; see the TAP interface's counters on the
    /// host.
    #[serde(rename = "kernel")]
    Vhost,
    /// The VMM, because vhost-net is disabled or the backend does not support it.
    #[serde(rename = "own")]
    Userspace,
    /// The VMM, although vhost-net was requested. Holds the reason.
    #[serde(rename = "own_because")]
    UserspaceFallback(String),
}

/// Type of a device's backend.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum BackendKind {
    /// A TAP interface.
    Tap,
    /// A Unix stream socket.
    Stream,
}

impl std::iter::Sum for TrafficCounters {
    fn sum<I: Iterator<Item = Self>>(parts: I) -> Self {
        parts.fold(Self::default(), |sum, part| Self {
            frames: sum.frames + part.frames,
            bytes: sum.bytes + part.bytes,
            dropped: sum.dropped + part.dropped,
            errors: sum.errors + part.errors,
        })
    }
}

/// Counters of one queue pair since the VMM started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct PairCounters {
    /// Host to guest.
    pub received: TrafficCounters,
    /// Guest to host.
    pub sent: TrafficCounters,
}

/// Multiqueue status of a device.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct QueuePairStats {
    /// Number of pairs advertised to the driver.
    #[serde(rename = "most")]
    pub max: usize,
    /// Number of active pairs, or 0 while the device is inactive.
    pub in_use: usize,
    /// Why the device is limited to one pair although the VM could use more.
    #[serde(rename = "one_because")]
    pub single_pair_reason: Option<&'static str>,
    #[serde(rename = "each")]
    pub per_pair: Vec<PairCounters>,
}

/// A device's status, and its counters since the VMM started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct NetworkStats {
    pub backend: BackendKind,
    /// TAP interface name or socket path.
    pub peer: String,
    pub path: DataPath,
    /// `false` while a stream backend is disconnected.
    pub link_up: bool,
    /// Number of times that a stream backend has reconnected.
    pub reconnects: u64,
    pub queue_pairs: QueuePairStats,
    /// Host to guest: the sum of all pairs, plus invalid frames that the backend discarded itself.
    pub received: TrafficCounters,
    /// Guest to host: the sum of all pairs.
    pub sent: TrafficCounters,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::devices::virtio::block::BlockStats;

    #[test]
    fn agent_can_parse_disk_and_network_counters() {
        let traffic = |bytes| TrafficCounters {
            bytes,
            ..TrafficCounters::default()
        };
        let network = |backend| NetworkStats {
            backend,
            peer: String::new(),
            path: DataPath::Userspace,
            link_up: true,
            reconnects: 0,
            queue_pairs: QueuePairStats {
                max: 1,
                in_use: 1,
                single_pair_reason: None,
                per_pair: Vec::new(),
            },
            received: traffic(3),
            sent: traffic(4),
        };
        let disk = BlockStats {
            read_bytes: 1,
            written_bytes: 2,
            ..BlockStats::default()
        };
        let response = json!({
            "disks": { "disk": disk },
            "networks": { "passt": network(BackendKind::Stream), "tap": network(BackendKind::Tap) },
        });
        let stats: microvm_api::IoStats = serde_json::from_value(response).unwrap();
        let (disk, passt) = (stats.disks["disk"], &stats.networks["passt"]);
        assert_eq!((disk.read_bytes, disk.written_bytes), (1, 2));
        assert_eq!((passt.received.bytes, passt.sent.bytes), (3, 4));
        assert!(passt.is_complete() && !stats.networks["tap"].is_complete());
    }
}
