//! Resizing of running instances, and overcommitment of a host's memory and storage.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::{Bounds, Mib};

/// The range within which an instance can be resized while it runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct Hotplug {
    /// Highest number of vCPUs, at most 240.
    pub vcpus_max: u32,
    /// The memory that the guest boots with. It needs a virtio-mem driver to see the rest.
    pub memory_min_mib: Mib,
    /// Largest memory size, at most 256 GiB. This and `memory_mib` exceed `memory_min_mib` by multiples of 128 MiB.
    pub memory_max_mib: Mib,
}

impl Hotplug {
    /// Higher APIC IDs need an emulated IOMMU.
    pub const VCPUS_MAX: u32 = 240;
    /// Leaves room for devices within the 39 address bits of desktop CPUs.
    pub const MEMORY_MAX: Mib = Mib(256 << 10);
    /// The size of a memory block in Linux.
    pub const MEMORY_STEP: Mib = Mib(128);
}

/// The state of a running guest that has a guarantee below its memory size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct MemoryLoan {
    /// The memory that the guest may use now, including its guarantee.
    pub granted_mib: Mib,
    /// The memory that it uses, with room to grow.
    pub wanted_mib: Mib,
    /// Whether it has needed more than the host could lend for two minutes.
    pub is_short: bool,
    /// Whether its balloon has not responded for three minutes. Admission then counts its whole memory.
    pub lacks_balloon: bool,
}

/// A host's settings for overcommitment. Body of `PUT /v1/overcommit`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(default)]
pub struct Overcommit {
    /// Whether the kernel merges identical pages of guests (KSM).
    pub page_sharing: bool,
    /// The thin-provisioned storage pools by name. The host's local disk is `default`.
    pub thin: BTreeMap<String, ThinProvisioning>,
}

/// Lets the disks in a storage pool be larger in total than its space.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct ThinProvisioning {
    /// Limit on the total size of the disks, in percent of the space for them: 100 to 2,000.
    pub ratio_percent: u32,
    /// With less actual free space than this, no more is overcommitted.
    pub reserve_mib: Mib,
}

impl ThinProvisioning {
    /// Allowed values of `ratio_percent`.
    pub const RATIO_PERCENT: Bounds = Bounds { min: 100, max: 2_000 };
}

/// A better size for an instance, judging by its last 30 days.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct SizingAdvice {
    /// Instance ID.
    pub instance: Uuid,
    /// Recommended number of vCPUs.
    pub vcpus: u32,
    /// Recommended memory size.
    pub memory_mib: Mib,
    /// Number of days for which the instance was measured.
    pub days: u32,
    /// The CPU usage that 95% of its four-hour periods stayed below; 100 is one vCPU.
    pub cpu_peak_percent: u32,
    /// The most memory that the guest used, without caches. Absent if it does not report that.
    pub memory_peak_mib: Option<Mib>,
}
