//! CPU features that KVM reports but the VMM hides from guests, always or unless requested.
//!
//! `KVM_GET_SUPPORTED_CPUID` includes features that need support from the VMM. Exposing one without that
//! support is harmful, because the guest kernel will use it.
//!
//! - AMX: KVM provides tile state only if the process has requested it. Linux 5.17 to 6.3 report the tile
//!   configuration regardless, and a guest kernel that enables it without the tile data crashes.
//! - Memory encryption (SEV): a kernel that sees it reads an MSR that only encrypted guests have, before it
//!   can handle a fault.
//! - Shadow stacks and indirect branch tracking (CET, since Linux 6.18): snapshots do not include the shadow
//!   stack pointer.
//! - Enclaves (SGX): the VM has no enclave memory.
//! - `WAITPKG`: a guest could idle a physical CPU that it shares with other guests.
//! - `IA32_ARCH_CAPABILITIES` on AMD: no AMD CPU has it. KVM emulates it, which crashes guest kernels other
//!   than Linux.
//!
//! Sources: the kernel's `Documentation/virt/kvm/api.rst` ("Known KVM API problems"),
//! `Documentation/arch/x86/xstate.rst`, `arch/x86/kvm/cpuid.c` and, on the guest side,
//! `arch/x86/boot/startup/sme.c`.

use kvm_bindings::kvm_cpuid_entry2;
use microvm_api::{CpusConfig, FeatureWords};

use super::features::leaf_registers;

/// A leaf, a subleaf and bit masks for EAX, EBX, ECX and EDX.
type LeafMask = (u32, u32, [u32; 4]);

/// AMX instructions, tile state, and XFD, which only AMX uses.
const AMX: [LeafMask; 4] = [
    (0x7, 0, [0, 0, 0, 1 << 22 | 1 << 24 | 1 << 25]),
    (0x7, 1, [1 << 21, 0, 0, 1 << 8]),
    (0xd, 0, [1 << 17 | 1 << 18, 0, 0, 0]),
    (0xd, 1, [1 << 4, 0, 0, 0]),
];
/// SGX, `WAITPKG`, and CET with its two XSAVE components.
const SGX_WAITPKG_CET: [LeafMask; 2] = [
    (0x7, 0, [0, 1 << 2, 1 << 5 | 1 << 7 | 1 << 30, 1 << 20]),
    (0xd, 1, [0, 0, 1 << 11 | 1 << 12, 0]),
];
const ARCH_CAPABILITIES: LeafMask = (0x7, 0, [0, 0, 0, 1 << 29]);
/// Intel VMX and AMD SVM.
const NESTED: [LeafMask; 2] = [(0x1, 0, [0, 0, 1 << 5, 0]), (0x8000_0001, 0, [0, 0, 1 << 2, 0])];
const INVARIANT_TSC: LeafMask = (0x8000_0007, 0, [0, 0, 0, 1 << 8]);

/// Leaves for SGX, AMX (two) and memory encryption.
const HIDDEN_LEAVES: [u32; 4] = [0x12, 0x1d, 0x1e, 0x8000_001f];
/// Leaf that lists the SVM features.
const SVM_LEAF: u32 = 0x8000_000a;

/// The CPUID bits and leaves hidden from a guest.
#[derive(Debug, Clone)]
pub(super) struct HiddenFeatures {
    bits: Vec<LeafMask>,
    leaves: Vec<u32>,
}

impl HiddenFeatures {
    /// Selects the features to hide, given the vCPU configuration and the host's supported entries.
    pub fn for_guest(cpus: &CpusConfig, host: &[kvm_cpuid_entry2]) -> Self {
        let mut bits = [AMX.as_slice(), &SGX_WAITPKG_CET].concat();
        let mut leaves = HIDDEN_LEAVES.to_vec();
        if is_amd(host) {
            bits.push(ARCH_CAPABILITIES);
        }
        if !cpus.nested {
            bits.extend(NESTED);
            leaves.push(SVM_LEAF);
        }
        if !cpus.invariant_tsc {
            bits.push(INVARIANT_TSC);
        }
        Self { bits, leaves }
    }

    /// Removes the hidden features from `entries`.
    pub fn remove_from(&self, entries: &mut Vec<kvm_cpuid_entry2>) {
        entries.retain(|entry| !self.leaves.contains(&entry.function));
        for entry in entries {
            let [eax, ebx, ecx, edx] = combined_mask(&self.bits, entry.function, entry.index);
            entry.eax &= !eax;
            entry.ebx &= !ebx;
            entry.ecx &= !ecx;
            entry.edx &= !edx;
        }
    }

    /// Returns a pool model without the hidden features. A host need not have features that are never
    /// exposed.
    pub fn filter_model(&self, words: &FeatureWords) -> FeatureWords {
        let mut words = words.clone();
        for word in &mut words.0 {
            word.bits = clear_bits(word.bits, combined_mask(&self.bits, word.leaf, word.subleaf));
        }
        words
    }
}

/// Returns a leaf of a saved guest without AMX. An earlier release exposed AMX, but no guest could use it.
pub(super) fn usable_features(saved: &[kvm_cpuid_entry2], leaf: u32, subleaf: u32) -> [u32; 4] {
    clear_bits(
        leaf_registers(saved, leaf, subleaf),
        combined_mask(&AMX, leaf, subleaf),
    )
}

/// Returns whether `entries` advertise each opt-in feature: nested virtualization and an invariant TSC.
pub(super) fn opt_in_support(entries: &[kvm_cpuid_entry2]) -> [bool; 2] {
    let has = |masks: &[LeafMask]| {
        masks.iter().any(|(leaf, subleaf, bits)| {
            let output = leaf_registers(entries, *leaf, *subleaf);
            output.iter().zip(bits).any(|(output, bits)| output & bits != 0)
        })
    };
    [has(&NESTED), has(&[INVARIANT_TSC])]
}

/// Returns whether the vendor is AMD, or Hygon, whose CPUs are AMD designs.
pub(super) fn is_amd(entries: &[kvm_cpuid_entry2]) -> bool {
    /// EBX of leaf 0: "Auth" and "Hygo".
    const VENDOR_PREFIXES: [u32; 2] = [0x6874_7541, 0x6f67_7948];
    VENDOR_PREFIXES.contains(&leaf_registers(entries, 0, 0)[1])
}

fn combined_mask(bits: &[LeafMask], leaf: u32, subleaf: u32) -> [u32; 4] {
    let matching = bits.iter().filter(|row| (row.0, row.1) == (leaf, subleaf));
    matching.fold([0; 4], |all, row| {
        std::array::from_fn(|register| all[register] | row.2[register])
    })
}

fn clear_bits(bits: [u32; 4], mask: [u32; 4]) -> [u32; 4] {
    std::array::from_fn(|register| bits[register] & !mask[register])
}
