//! Inventory validation: size limits, value ranges, duplicate IDs and dangling references.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use input::json::JsonError;
use uuid::Uuid;

use super::{HOSTS_MAX, Host, INSTANCES_MAX, INVENTORY_FORMAT, Instance, Inventory, UsageSeries};

/// Maximum number of devices that one instance requires.
const DEVICE_REQUIREMENTS_MAX: usize = 64;

/// One validation failure in an inventory.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[error("{whose}: {what}")]
pub struct InventoryFault {
    /// The offending host or instance, by name and ID, or `inventory` for the document itself.
    pub whose: String,
    /// The problem, including the value and its allowed range.
    pub what: String,
}

/// Why an inventory was rejected.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum InventoryError {
    /// The document is not valid JSON or does not match the schema.
    #[error("malformed inventory")]
    Malformed(#[from] JsonError),
    /// The inventory is inconsistent or exceeds a limit.
    #[error("the inventory has {}: {}", FaultCount(.0.len()), FaultList(.0))]
    Faults(Vec<InventoryFault>),
}

impl InventoryError {
    /// Maximum number of faults reported.
    pub const FAULTS_MAX: usize = 20;
}

/// Formats the number of faults. Collection stops at `FAULTS_MAX`, so that count is a lower bound.
struct FaultCount(usize);

impl fmt::Display for FaultCount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            1 => f.write_str("1 error"),
            InventoryError::FAULTS_MAX.. => write!(f, "{} or more errors", InventoryError::FAULTS_MAX),
            count => write!(f, "{count} errors"),
        }
    }
}

struct FaultList<'a>(&'a [InventoryFault]);

impl fmt::Display for FaultList<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, fault) in self.0.iter().enumerate() {
            if number > 0 {
                f.write_str("; ")?;
            }
            write!(f, "{fault}")?;
        }
        Ok(())
    }
}

pub(super) fn validate(inventory: &Inventory) -> Result<(), InventoryError> {
    let mut faults = FaultCollector::default();
    check_limits(inventory, &mut faults);
    let mut hosts = BTreeMap::new();
    for host in &inventory.machines {
        let object = || format!("host {} ({})", host.name, host.id);
        if hosts.insert(host.id, host.threads).is_some() {
            faults.push(object(), "duplicate host ID".into());
        }
        for problem in host_faults(host) {
            faults.push(object(), problem);
        }
    }
    let mut instances = BTreeSet::new();
    for instance in &inventory.instances {
        let object = || format!("instance {} ({})", instance.name, instance.id);
        if !instances.insert(instance.id) {
            faults.push(object(), "duplicate instance ID".into());
        }
        for problem in instance_faults(instance, &hosts) {
            faults.push(object(), problem);
        }
    }
    faults.into_result()
}

#[derive(Default)]
struct FaultCollector(Vec<InventoryFault>);

impl FaultCollector {
    fn push(&mut self, object: String, problem: String) {
        if self.0.len() < InventoryError::FAULTS_MAX {
            self.0.push(InventoryFault {
                whose: object,
                what: problem,
            });
        }
    }

    fn into_result(self) -> Result<(), InventoryError> {
        if self.0.is_empty() {
            Ok(())
        } else {
            Err(InventoryError::Faults(self.0))
        }
    }
}

fn check_limits(inventory: &Inventory, faults: &mut FaultCollector) {
    let mut report = |problem: String| faults.push("inventory".into(), problem);
    if inventory.format != INVENTORY_FORMAT {
        report(format!(
            "unsupported format {}, expected {INVENTORY_FORMAT}",
            inventory.format
        ));
    }
    if inventory.machines.len() > HOSTS_MAX {
        report(format!(
            "{} hosts exceed the limit of {HOSTS_MAX}",
            inventory.machines.len()
        ));
    }
    if inventory.instances.len() > INSTANCES_MAX {
        report(format!(
            "{} instances exceed the limit of {INSTANCES_MAX}",
            inventory.instances.len()
        ));
    }
}

fn range_fault(name: &str, value: f64, min: f64, max: f64) -> Option<String> {
    let in_range = value.is_finite() && value >= min && value <= max;
    (!in_range).then(|| format!("{name} {value} is not within {min}..={max}"))
}

fn host_faults(host: &Host) -> Vec<String> {
    let mut faults = Vec::new();
    faults.extend(range_fault("threads", f64::from(host.threads), 1.0, 65_536.0));
    faults.extend(range_fault(
        "reserved.threads",
        host.reserved.threads,
        0.0,
        f64::from(host.threads),
    ));
    if host.reserved.memory_mib > host.memory_mib {
        faults.push(format!(
            "reserved.memory_mib {} exceeds the host's memory_mib {}",
            host.reserved.memory_mib.0, host.memory_mib.0
        ));
    }
    if let Some(ratio) = host.overcommit.cpu {
        faults.extend(range_fault("overcommit.cpu", ratio, 0.1, 64.0));
    }
    faults.extend(range_fault("overcommit.memory", host.overcommit.memory, 0.1, 4.0));
    faults.extend(range_fault(
        "migration_mib_per_s",
        host.migration_mib_per_s,
        0.001,
        1e6,
    ));
    if !(2..=101).contains(&host.power.watts.len()) {
        faults.push(format!(
            "power.watts has {} points, expected 2..=101",
            host.power.watts.len()
        ));
    }
    for watts in &host.power.watts {
        faults.extend(range_fault("power.watts", *watts, 0.0, 1e6));
    }
    let mut names = BTreeSet::new();
    for storage in &host.storages {
        if !names.insert(&storage.name) {
            faults.push(format!("duplicate storage name {}", storage.name));
        }
    }
    let mut addresses = BTreeSet::new();
    for device in &host.devices {
        if !addresses.insert(&device.address) {
            faults.push(format!("duplicate device address {}", device.address));
        }
    }
    faults.extend(host.usage.as_ref().and_then(usage_fault));
    faults
}

fn instance_faults(instance: &Instance, hosts: &BTreeMap<Uuid, u32>) -> Vec<String> {
    let needs = &instance.needs;
    let mut faults = Vec::new();
    faults.extend(range_fault("vcpus", f64::from(needs.vcpus), 1.0, 1024.0));
    let mut check_reference = |field: &str, host: Option<Uuid>| {
        if let Some(id) = host.filter(|id| !hosts.contains_key(id)) {
            faults.push(format!("{field} refers to unknown host {id}"));
        }
    };
    check_reference("machine", instance.machine);
    check_reference("pin", needs.pin);
    if needs.devices.len() > DEVICE_REQUIREMENTS_MAX {
        faults.push(format!(
            "{} devices exceed the limit of {DEVICE_REQUIREMENTS_MAX}",
            needs.devices.len()
        ));
    }
    if (needs.devices.iter()).any(|device| device.model.is_none() && device.address.is_none()) {
        faults.push("a device has neither a model nor an address".into());
    }
    faults.extend(instance.usage.as_ref().and_then(usage_fault));
    faults
}

fn usage_fault(usage: &UsageSeries) -> Option<String> {
    if usage.values.len() > UsageSeries::SAMPLES_MAX {
        let samples = usage.values.len();
        return Some(format!(
            "usage has {samples} samples, the limit is {}",
            UsageSeries::SAMPLES_MAX
        ));
    }
    range_fault("usage.step_s", f64::from(usage.step_s), 1.0, 86_400.0)
}
