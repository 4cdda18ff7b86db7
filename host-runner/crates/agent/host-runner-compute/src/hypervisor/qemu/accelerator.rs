//! Hardware virtualization or software emulation, and the CPU model that goes with each.

use super::cpu_model::HOST_MODEL;
use crate::sys::architecture::is_arm;

/// Size of the TCG translation cache. QEMU's default is up to 1 GiB, but a larger cache does not speed up
/// boot.
pub(super) const TRANSLATION_CACHE_MIB: u32 = 64;

/// How QEMU executes guest code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Accelerator {
    /// Hardware virtualization.
    Kvm,
    /// Software emulation.
    Tcg,
}

impl Accelerator {
    pub fn new(has_hardware_virtualization: bool) -> Self {
        if has_hardware_virtualization {
            Self::Kvm
        } else {
            Self::Tcg
        }
    }

    /// Returns the value of `-accel`.
    pub fn argument(self) -> String {
        match self {
            Self::Kvm => "kvm".to_owned(),
            Self::Tcg => format!("tcg,thread=multi,tb-size={TRANSLATION_CACHE_MIB}"),
        }
    }

    /// Returns the CPU of a guest that has no named model.
    pub fn default_cpu(self) -> &'static str {
        match self {
            Self::Kvm => HOST_MODEL,
            Self::Tcg if is_arm() => "cortex-a72",
            // x86-64-v2, which current distributions require. Further features only slow TCG down.
            Self::Tcg => "qemu64,+ssse3,+sse4.1,+sse4.2,+popcnt",
        }
    }

    /// Returns whether the CPU model suits this accelerator: `host` needs KVM, and the TCG model is
    /// undesirable under KVM.
    pub fn supports_cpu(self, model: &str) -> bool {
        let other = match self {
            Self::Kvm => Self::Tcg,
            Self::Tcg => Self::Kvm,
        };
        model != other.default_cpu()
    }
}
