//! The scheduler's input: a point-in-time snapshot of the pool's hosts, instances and resource usage.
//!
//! An [`Inventory`] is plain data, serialized as one JSON document. `millpondctl pool dump` writes it,
//! `millpondctl plan` reads it, and its schema is `host-runner/docs/inventory.schema.json`. To schedule
//! against it, build a [`Pool`](crate::Pool) from it.

mod architecture;
mod clock_skew;
mod device;
mod feature;
mod host;
mod instance;
mod lookalikes;
mod usage;
mod validation;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub use architecture::Architecture;
pub use clock_skew::ClockSkew;
pub use device::{Device, DeviceRequirement};
pub use feature::HostFeature;
pub use host::{
    Host, HostState, Overcommit, PORTABLE_TAG, PowerCurve, ReportedCapacity, ReservedResources, Storage,
};
pub use instance::{
    Activity, Affinity, AffinityKind, AffinityTarget, DiskRequirement, Instance, Mobility, Requirements,
};
pub use lookalikes::Lookalikes;
pub use usage::UsageSeries;
pub use validation::{InventoryError, InventoryFault};

/// Inventory format version that this crate reads and writes.
pub const INVENTORY_FORMAT: u32 = 1;

/// Maximum number of hosts in an inventory.
pub const HOSTS_MAX: usize = 100_000;

/// Maximum number of instances in an inventory.
pub const INSTANCES_MAX: usize = 2_000_000;

/// A point-in-time snapshot of the pool.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Inventory {
    /// Format version; must be [`INVENTORY_FORMAT`].
    pub format: u32,
    /// Revision of the pool state in this snapshot. A plan made from one revision is revalidated against the
    /// next.
    pub version: u32,
    /// Time of the snapshot, in seconds since the Unix epoch.
    pub taken_at_s: i64,
    /// All hosts. Their order only breaks ties.
    pub machines: Vec<Host>,
    /// All instances, placed or not.
    pub instances: Vec<Instance>,
}

impl Inventory {
    /// Returns an inventory with no hosts or instances.
    pub fn empty() -> Self {
        Self {
            format: INVENTORY_FORMAT,
            version: 0,
            taken_at_s: 0,
            machines: Vec::new(),
            instances: Vec::new(),
        }
    }

    /// Parses and validates a JSON inventory.
    ///
    /// # Errors
    /// Returns the position of a syntax or schema error, or the faults found by [`check`](Self::check).
    pub fn from_json(text: &str) -> Result<Self, InventoryError> {
        let inventory: Self = input::json::from_str(text)?;
        inventory.check()?;
        Ok(inventory)
    }

    /// Validates what the types cannot express: size limits, value ranges, unique IDs and references to
    /// hosts.
    ///
    /// # Errors
    /// Returns up to [`InventoryError::FAULTS_MAX`] faults.
    pub fn check(&self) -> Result<(), InventoryError> {
        validation::validate(self)
    }

    /// Returns the hosts whose clocks appear skewed relative to the snapshot time.
    pub fn clock_skews(&self) -> Vec<ClockSkew> {
        clock_skew::detect(self)
    }

    /// Returns pairs of distinct names that were probably meant to be the same, such as `ssd` and `SSD`.
    /// Generated inventories have none.
    pub fn lookalikes(&self) -> Vec<Lookalikes> {
        lookalikes::find_lookalikes(self)
    }
}
