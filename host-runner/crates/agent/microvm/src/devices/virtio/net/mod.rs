//! virtio-net device (virtio 1.2, section 5.1). Transfers Ethernet frames between the guest and a backend: a
//! TAP interface or a Unix stream socket.
//!
//! ```text
//! virtqueues --- rx.rs <-- readv --- backend.rs: tap.rs
//!     |          tx.rs --- writev -->     |      stream.rs
//!     |                                   |
//!     +------- vhost.rs (vhost-net) ------+      TAP only, if available
//! ```
//!
//! # Multiqueue
//!
//! With a TAP interface created with `multi_queue`, the device offers one queue pair per vCPU, up to
//! [`QUEUE_PAIRS_MAX`] (`VIRTIO_NET_F_MQ`). The driver sets the number of active pairs through the control
//! queue; initially and after a reset, only the first is active. Each pair maps to a TAP queue, which is
//! attached only while the pair is active. With vhost-net, each pair has its own vhost instance and kernel
//! thread. On the userspace data path, one thread serves all pairs in bounded batches (decision 0014).
//! Single-queue TAP interfaces and stream sockets have one pair.
//!
//! # Threat model
//!
//! The guest controls every byte of its frames and their virtio-net headers, and the addresses of its
//! buffers. Frames are passed unmodified to the kernel, which validates the header, so malformed frames
//! affect only the network that the guest is connected to. **The guest can spoof any source address**; to
//! prevent that, filter on the host side of the TAP interface. Incoming frames are equally untrusted: their
//! length determines only which guest buffers are used.
//!
//! Attaching or detaching a TAP queue takes a lock shared by all of the host's interfaces, so the guest may
//! change the number of active pairs only a few times per second.

mod active;
mod backend;
mod chain;
mod control;
mod data_path;
mod device;
mod error;
mod event_handler;
mod features;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
mod iovec;
mod mac;
mod multiqueue;
mod poller;
mod queue_common;
mod rx;
mod shared_limiter;
mod state;
mod stats;
mod stream;
mod tap;
#[cfg(any(test, feature = "fuzzing"))]
mod test_double;
#[cfg(test)]
mod tests;
mod tx;
mod used_ring;
mod vhost;

use std::os::fd::OwnedFd;

pub use error::OpenNetworkError;
pub use features::Offloads;
pub use mac::{MacAddr, MacAddrError};
pub use stats::{BackendKind, DataPath, NetworkStats, PairCounters, QueuePairStats, TrafficCounters};

use crate::config::{BucketConfig, NetworkBackend, NetworkConfig, QUEUE_PAIRS_MAX, RateLimits};
use crate::devices::rate_limit::RateLimiter;
use active::ActiveNetState;
use backend::Backend;
use poller::NetPoller;
use shared_limiter::SharedRateLimiter;
use stream::StreamBackend;
use tap::Tap;
use vhost::Vhost;

/// Size of the virtio-net header that precedes each frame (section 5.1.6). Since virtio 1.0 it is the same
/// with and without mergeable buffers.
const VNET_HEADER_BYTES: usize = 12;
/// Minimum frame size: an Ethernet header.
const FRAME_BYTES_MIN: usize = 14;
/// Maximum size of each virtqueue.
const QUEUE_SIZE: u16 = 256;
/// Rate limit on changes to the number of active queue pairs.
const PAIR_CHANGE_LIMIT: BucketConfig = BucketConfig {
    per_second: 2,
    burst: 16,
};
/// `VIRTIO_NET_S_LINK_UP` in the `status` configuration field.
const STATUS_LINK_UP: u16 = 1;
/// MTU assumed if the backend reports none.
const MTU_DEFAULT: usize = 1500;

/// A virtio-net device.
pub struct NetDevice {
    id: String,
    mac: MacAddr,
    mtu: Option<u16>,
    offered_features: u64,
    backend: Backend,
    /// Number of queue pairs advertised to the driver (`max_virtqueue_pairs`).
    max_pairs: usize,
    /// Why the device is limited to one queue pair although the VM could use more.
    single_pair_reason: Option<&'static str>,
    /// Number of active pairs at the next activation: 1, except after a restore.
    initial_pairs: usize,
    poller: NetPoller,
    rx_limiter: SharedRateLimiter,
    tx_limiter: SharedRateLimiter,
    pair_change_limiter: RateLimiter,
    /// Indexed by queue pair.
    counters: Vec<PairCounters>,
    vhost: Option<Vhost>,
    data_path: DataPath,
    dirty_tracking: bool,
    active: Option<ActiveNetState>,
    paused: bool,
}

impl NetDevice {
    /// Opens the configured backend and creates the device for a VM with `vcpus` vCPUs.
    pub fn open(config: &NetworkConfig, vcpus: u8) -> Result<Self, OpenNetworkError> {
        match &config.backend {
            NetworkBackend::Tap {
                name,
                vhost,
                queue_pairs,
            } => {
                let max_pairs = usize::from(queue_pairs.unwrap_or(vcpus)).clamp(1, QUEUE_PAIRS_MAX);
                let tap = Tap::open(name, max_pairs)?;
                let single_pair_reason = (max_pairs > tap.queue_count())
                    .then_some("the TAP interface has a single queue; create it with multi_queue for more");
                Self::with_backend(config, Backend::Tap(tap), *vhost, single_pair_reason)
            }
            NetworkBackend::Stream { path } => {
                let backend = Backend::Stream(Box::new(StreamBackend::open(path)?));
                let single_pair_reason =
                    (vcpus > 1).then_some("a stream socket does not support multiple queues");
                Self::with_backend(config, backend, false, single_pair_reason)
            }
        }
    }

    /// Creates a device from TAP queues that another process opened, with one queue pair for each.
    ///
    /// All `queues` must be attached to the same interface with `IFF_TAP`, `IFF_NO_PI` and `IFF_VNET_HDR`,
    /// plus `IFF_MULTI_QUEUE` if there are several. Of the backend settings in `config`, only `vhost` is
    /// used.
    pub fn from_tap_fds(config: &NetworkConfig, queues: Vec<OwnedFd>) -> Result<Self, OpenNetworkError> {
        let vhost = matches!(config.backend, NetworkBackend::Tap { vhost: true, .. });
        Self::with_backend(config, Backend::Tap(Tap::adopt(queues)?), vhost, None)
    }

    fn with_backend(
        config: &NetworkConfig,
        mut backend: Backend,
        use_vhost: bool,
        single_pair_reason: Option<&'static str>,
    ) -> Result<Self, OpenNetworkError> {
        let mac = config.mac.parse().map_err(|err| OpenNetworkError::InvalidMac {
            id: config.id.clone(),
            mac: config.mac.clone(),
            err,
        })?;
        let setup_error = |err| OpenNetworkError::EventSetup {
            id: config.id.clone(),
            err,
        };
        let poller = NetPoller::new().map_err(setup_error)?;
        let pairs = backend.max_pairs();
        for pair in 0..pairs {
            if let Some(fd) = backend.raw_fd(pair) {
                poller.register_backend(pair, fd).map_err(setup_error)?;
            }
        }
        if let Backend::Stream(stream) = &backend {
            poller.register_timer(stream.timer_fd()).map_err(setup_error)?;
        }
        backend.set_active_pairs(1).map_err(setup_error)?;
        let (vhost, data_path) = if use_vhost {
            open_vhost(config, pairs)
        } else {
            (None, DataPath::Userspace)
        };
        let offered_features = features::offered(backend.offloads(), backend.mtu().is_some(), pairs);
        let limiter = |limits: &RateLimits| RateLimiter::new(limits).map_err(setup_error);
        let pair_change_limits = RateLimits {
            bytes: None,
            operations: (pairs > 1).then_some(PAIR_CHANGE_LIMIT),
        };
        Ok(Self {
            id: config.id.clone(),
            mac,
            mtu: backend.mtu(),
            offered_features: vhost
                .as_ref()
                .map_or(offered_features, |vhost| vhost.filter_features(offered_features)),
            max_pairs: pairs,
            single_pair_reason,
            initial_pairs: 1,
            poller,
            rx_limiter: SharedRateLimiter::new(limiter(&config.limit)?),
            tx_limiter: SharedRateLimiter::new(limiter(&config.limit)?),
            pair_change_limiter: limiter(&pair_change_limits)?,
            backend,
            counters: vec![PairCounters::default(); pairs],
            vhost,
            data_path,
            dirty_tracking: false,
            active: None,
            paused: false,
        })
    }

    /// Returns the device's status and its counters since the VMM started.
    pub fn stats(&self) -> NetworkStats {
        let (reconnects, errors) = match &self.backend {
            Backend::Stream(stream) => (stream.reconnects(), stream.errors()),
            Backend::Tap(_) => (0, 0),
        };
        let backend_errors = TrafficCounters {
            errors,
            ..TrafficCounters::default()
        };
        let received = self.counters.iter().map(|pair| pair.received);
        NetworkStats {
            backend: self.backend.kind(),
            peer: self.backend.peer_name(),
            path: self.data_path.clone(),
            link_up: self.backend.is_up(),
            reconnects,
            queue_pairs: QueuePairStats {
                max: self.max_pairs,
                in_use: self.active.as_ref().map_or(0, |active| active.in_use),
                single_pair_reason: self.single_pair_reason,
                per_pair: self.counters.clone(),
            },
            received: received.chain([backend_errors]).sum(),
            sent: self.counters.iter().map(|pair| pair.sent).sum(),
        }
    }

    /// Builds the configuration space (section 5.1.4). The driver reads `max_virtqueue_pairs` only with
    /// `VIRTIO_NET_F_MQ`.
    fn config_space(&self) -> [u8; 12] {
        let status = u16::from(self.backend.is_up()) * STATUS_LINK_UP;
        // At most `QUEUE_PAIRS_MAX`.
        let pairs = u16::try_from(self.max_pairs).unwrap_or(1);
        let mut space = [0; 12];
        let fields = [
            self.mac.octets().as_slice(),
            &status.to_le_bytes(),
            &pairs.to_le_bytes(),
            &self.mtu.unwrap_or(0).to_le_bytes(),
        ]
        .concat();
        for (dest, byte) in space.iter_mut().zip(fields) {
            *dest = byte;
        }
        space
    }
}

/// Opens vhost-net for `pairs` queue pairs, or falls back to the userspace data path with the reason.
fn open_vhost(config: &NetworkConfig, pairs: usize) -> (Option<Vhost>, DataPath) {
    if config.limit.bytes.is_some() || config.limit.operations.is_some() {
        let reason = "vhost-net does not support rate limits".to_owned();
        return (None, DataPath::UserspaceFallback(reason));
    }
    match Vhost::open(pairs) {
        Ok(vhost) => (Some(vhost), DataPath::Vhost),
        Err(error) => (
            None,
            DataPath::UserspaceFallback(format!("/dev/vhost-net: {error}")),
        ),
    }
}
