//! Table of supported hypervisors and their static properties.

use api::{CapabilityName, CapabilityState, HardwareVirtualization, HypervisorKind, HypervisorRequest, Mib};
use futures::future::BoxFuture;

use super::{Hypervisor, microvm, qemu};
use crate::hypervisor::instance_dir::InstanceFiles;

/// All hypervisors, in order of preference. A new driver needs its own submodule and an entry here.
pub const HYPERVISORS: [&HypervisorDescriptor; 2] = [&microvm::DESCRIPTOR, &qemu::DESCRIPTOR];

/// Host-independent properties of a hypervisor.
#[derive(Debug)]
pub struct HypervisorDescriptor {
    /// Identifier in the API.
    pub kind: HypervisorKind,
    /// Serialized form of `kind`.
    pub wire_name: &'static str,
    /// The `doctor` check that covers this hypervisor.
    pub capability: CapabilityName,
    /// Name for use in messages.
    pub name: &'static str,
    /// Returns the host memory needed per guest on top of guest RAM, including networking. An upper bound on
    /// measured values.
    pub memory_overhead: fn(accelerated: bool) -> Mib,
    /// Whether it can enforce a network rate limit.
    pub supports_network_limit: bool,
    /// Whether it has firmware, which an image without a kernel needs to run its boot loader.
    pub has_firmware: bool,
    /// Returns instructions for installing a missing program.
    pub install_hint: fn(program: &str) -> &'static str,
    /// Runs the `doctor` check for this hypervisor.
    pub diagnose: fn(HardwareVirtualization) -> BoxFuture<'static, HypervisorDiagnosis>,
    /// Creates the driver.
    pub create: fn(InstanceFiles, &HardwareVirtualization) -> Box<dyn Hypervisor>,
}

/// Result of a hypervisor's `doctor` check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HypervisorDiagnosis {
    /// `ok` if the hypervisor can run guests on this host.
    pub state: CapabilityState,
    /// Human-readable result.
    pub message: String,
    /// Suggested fix.
    pub remedy: Option<&'static str>,
}

/// Returns the descriptor of a hypervisor.
pub fn describe(hypervisor: HypervisorKind) -> &'static HypervisorDescriptor {
    let found = HYPERVISORS
        .into_iter()
        .find(|descriptor| descriptor.kind == hypervisor);
    // A test checks that every kind has an entry.
    found.unwrap_or(&qemu::DESCRIPTOR)
}

/// Per-guest memory overhead of each hypervisor on a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryOverheads {
    /// Whether the host has hardware virtualization.
    pub accelerated: bool,
    /// The hypervisor used by instances that do not request one.
    pub default_kind: HypervisorKind,
}

impl MemoryOverheads {
    /// Creates the table from the host's available hypervisors, in order of preference.
    pub fn new(hypervisors: &[HypervisorKind], accelerated: bool) -> Self {
        Self {
            accelerated,
            default_kind: hypervisors.first().copied().unwrap_or(HypervisorKind::Qemu),
        }
    }

    /// Returns the overhead of the hypervisor that a request resolves to.
    pub fn for_request(self, hypervisor: HypervisorRequest) -> Mib {
        self.for_kind(hypervisor.kind().unwrap_or(self.default_kind))
    }

    /// Returns the overhead of a hypervisor.
    pub fn for_kind(self, hypervisor: HypervisorKind) -> Mib {
        (describe(hypervisor).memory_overhead)(self.accelerated)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_has_descriptor_with_its_wire_name() {
        for kind in [HypervisorKind::Qemu, HypervisorKind::Microvm] {
            let hypervisor = describe(kind);
            assert_eq!(hypervisor.kind, kind);
            assert_eq!(serde_json::json!(kind), hypervisor.wire_name);
        }
    }
}
