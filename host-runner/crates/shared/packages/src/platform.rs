//! The CPU architectures that the agent is built for, and the packages that it needs on each.

use crate::agent::{RUNTIME_DEPENDENCIES, RuntimeDependency, dependency};

/// The dependencies of a witness, which runs no guests.
const WITNESS_PACKAGES: [&str; 4] = ["nftables", "dnsmasq-base", "iproute2", "restic"];

/// Linux on one CPU architecture.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Platform {
    /// x86-64.
    Amd64,
    /// 64-bit ARM.
    Arm64,
}

impl Platform {
    /// Every platform.
    pub const ALL: [Self; 2] = [Self::Amd64, Self::Arm64];

    /// Reads the output of `uname -m`.
    pub fn from_machine(name: &str) -> Option<Self> {
        match name {
            "x86_64" => Some(Self::Amd64),
            "aarch64" => Some(Self::Arm64),
            _ => None,
        }
    }

    /// Returns Debian's name of the architecture.
    pub fn name(self) -> &'static str {
        match self {
            Self::Amd64 => "amd64",
            Self::Arm64 => "arm64",
        }
    }

    /// Returns the programs that the agent uses on this platform.
    pub fn dependencies(self) -> impl Iterator<Item = RuntimeDependency> {
        RUNTIME_DEPENDENCIES
            .into_iter()
            .filter_map(move |common| match (self, common.package) {
                (Self::Arm64, "qemu-system-x86") => Some(
                    dependency("qemu-system-arm", "/usr/bin/qemu-system-aarch64")
                        .or_rpm("qemu-system-aarch64"),
                ),
                (Self::Arm64, "ovmf") => {
                    Some(dependency("qemu-efi-aarch64", "/usr/share/AAVMF").or_rpm("edk2-aarch64"))
                }
                // Only microVMs use it.
                (Self::Arm64, "passt") => None,
                _ => Some(common),
            })
    }
}

/// Returns whether a host that runs no guests needs this runtime dependency, given by either of its names.
pub fn is_needed_by_witness(package: &str) -> bool {
    RUNTIME_DEPENDENCIES
        .iter()
        .filter(|dependency| WITNESS_PACKAGES.contains(&dependency.package))
        .any(|dependency| dependency.package == package || dependency.rpm_package == Some(package))
}
