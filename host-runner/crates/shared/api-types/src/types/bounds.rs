//! Valid ranges of the numbers in requests.

use serde::Serialize;
use ts_rs::TS;

/// An inclusive range of valid values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, TS)]
pub struct Bounds {
    /// Smallest valid value.
    pub min: u32,
    /// Largest valid value.
    pub max: u32,
}

impl Bounds {
    const fn new(min: u32, max: u32) -> Self {
        Self { min, max }
    }

    /// Returns whether `value` is within the bounds.
    pub fn contains(self, value: u32) -> bool {
        (self.min..=self.max).contains(&value)
    }
}

/// Host-independent ranges of the numbers in an instance spec. The UI's form and the OpenAPI document are
/// derived from them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, TS)]
pub struct SpecBounds {
    /// Number of vCPUs.
    pub vcpus: Bounds,
    /// Guest memory, in MiB.
    pub memory_mib: Bounds,
    /// Number of disks.
    pub disks: Bounds,
    /// Disk size, in MiB.
    pub disk_mib: Bounds,
    /// Disk throughput limit, in MiB/s.
    pub disk_mib_per_second: Bounds,
    /// Disk IOPS limit.
    pub disk_requests_per_second: Bounds,
    /// Number of NICs.
    pub networks: Bounds,
    /// NIC bandwidth limit, in Mbit/s.
    pub network_mbit_per_second: Bounds,
    /// NIC packet rate limit, in frames per second.
    pub network_frames_per_second: Bounds,
    /// Number of port forwards.
    pub ports: Bounds,
    /// Start priority after a host reboot.
    pub autostart_priority: Bounds,
    /// Delay before lower-priority instances start, in seconds.
    pub autostart_delay_s: Bounds,
}

/// The ranges that every host accepts. Whether an instance fits on a particular host is decided by placement.
pub const SPEC_BOUNDS: SpecBounds = SpecBounds {
    vcpus: Bounds::new(1, 64),
    memory_mib: Bounds::new(16, 16_777_216),
    disks: Bounds::new(0, 8),
    disk_mib: Bounds::new(1, 67_108_864),
    disk_mib_per_second: Bounds::new(1, 1_048_576),
    disk_requests_per_second: Bounds::new(1, 10_000_000),
    networks: Bounds::new(1, 8),
    network_mbit_per_second: Bounds::new(1, 1_000_000),
    network_frames_per_second: Bounds::new(1, 100_000_000),
    ports: Bounds::new(0, 128),
    autostart_priority: Bounds::new(0, 100),
    autostart_delay_s: Bounds::new(0, 3_600),
};

/// Valid timeouts of a graceful stop, in milliseconds.
pub const STOP_DEADLINE_MS: Bounds = Bounds::new(1_000, 600_000);
