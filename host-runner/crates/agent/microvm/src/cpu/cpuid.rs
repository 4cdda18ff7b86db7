//! Builds the guest's CPUID table from the CPU model and the vCPU topology.
//!
//! Sources: AMD64 Architecture Programmer's Manual volume 3, appendix E; Intel SDM volume 2, CPUID; the
//! kernel's `Documentation/virt/kvm/x86/cpuid.rst`.

use kvm_bindings::{CpuId, KVM_MAX_CPUID_ENTRIES, kvm_cpuid_entry2};
use kvm_ioctls::Kvm;
use microvm_api::{CpuModel, CpusConfig, FeatureWords};

use super::features::{MissingFeatures, entry_registers, extract_features};
use super::hidden_features::{HiddenFeatures, is_amd, opt_in_support};
use super::pool_model::apply_pool_model;
use super::xsave;

/// CPUID.1:ECX: a hypervisor is present.
const HYPERVISOR: u32 = 1 << 31;
/// CPUID.1:ECX: the local APIC timer supports TSC-deadline mode.
const TSC_DEADLINE: u32 = 1 << 24;
/// CPUID.1:EDX: the package has multiple logical processors.
const HTT: u32 = 1 << 28;
/// `CPUID.8000_0001:ECX`: the count in CPUID.1:EBX refers to cores.
const CMP_LEGACY: u32 = 1 << 1;

/// Errors from building the guest's CPUID table.
#[derive(Debug, thiserror::Error)]
pub enum CpuidError {
    /// `KVM_GET_SUPPORTED_CPUID` failed.
    #[error("cannot query the CPU features that KVM supports")]
    GetSupported(#[source] kvm_ioctls::Error),
    /// This host lacks features that the pool model requires.
    #[error("this host's CPU lacks features of the pool's CPU model: {missing}")]
    MissingFeatures {
        /// The missing features.
        missing: MissingFeatures,
    },
    /// The pool model has wider physical addresses than this host.
    #[error(
        "the pool's CPU model uses {required}-bit physical addresses, but this host supports only {host} bits"
    )]
    AddressWidth {
        /// Physical address bits of the model.
        required: u32,
        /// Physical address bits on this host.
        host: u32,
    },
    /// Nested virtualization was requested but is unavailable.
    #[error(
        "`cpus.nested`: nested virtualization is disabled on this host; load kvm_intel or kvm_amd with `nested=1`, or omit this field"
    )]
    NestedUnsupported,
    /// An invariant TSC was requested but is unavailable.
    #[error(
        "`cpus.invariant_tsc`: this host's TSC is not invariant; omit this field to let the guest use kvm-clock"
    )]
    InvariantTscUnsupported,
    /// The table has more entries than KVM accepts.
    #[error("too many CPUID entries")]
    TooManyEntries,
}

/// Returns the feature words that this host can expose to guests.
pub fn host_feature_words(kvm: &Kvm) -> Result<FeatureWords, CpuidError> {
    Ok(extract_features(&supported_cpuid(kvm)?))
}

/// Builds the CPUID table of the vCPU at `index`.
pub fn vcpu_cpuid(kvm: &Kvm, cpus: &CpusConfig, index: u8) -> Result<CpuId, CpuidError> {
    let entries = guest_entries(supported_cpuid(kvm)?, cpus, index)?;
    CpuId::from_entries(&entries).map_err(|_| CpuidError::TooManyEntries)
}

/// Derives one vCPU's CPUID entries from the entries that the host supports. The topology is one socket with
/// one single-threaded core per vCPU. Pure.
pub(super) fn guest_entries(
    host: Vec<kvm_cpuid_entry2>,
    cpus: &CpusConfig,
    index: u8,
) -> Result<Vec<kvm_cpuid_entry2>, CpuidError> {
    let hidden = HiddenFeatures::for_guest(cpus, &host);
    let mut entries = host;
    if let CpuModel::Pool(words) = &cpus.model {
        apply_pool_model(&mut entries, &hidden.filter_model(words))?;
    }
    hidden.remove_from(&mut entries);
    let [nested, invariant_tsc] = opt_in_support(&entries);
    if cpus.nested && !nested {
        return Err(CpuidError::NestedUnsupported);
    }
    if cpus.invariant_tsc && !invariant_tsc {
        return Err(CpuidError::InvariantTscUnsupported);
    }
    xsave::normalize(&mut entries);
    let amd = is_amd(&entries);
    for entry in &mut entries {
        set_topology(entry, cpus.count, index, amd);
    }
    set_extended_topology(&mut entries, cpus.count, index);
    set_default_brand(&mut entries);
    Ok(entries)
}

/// Returns the CPUID entries that KVM supports on this host, plus the bits that KVM leaves to the VMM.
pub fn supported_cpuid(kvm: &Kvm) -> Result<Vec<kvm_cpuid_entry2>, CpuidError> {
    let mut entries = kvm
        .get_supported_cpuid(KVM_MAX_CPUID_ENTRIES)
        .map_err(CpuidError::GetSupported)?
        .as_slice()
        .to_vec();
    for entry in &mut entries {
        if entry.function == 1 {
            // KVM emulates both features but leaves it to the VMM to advertise them.
            entry.ecx |= HYPERVISOR;
            if kvm.check_extension(kvm_ioctls::Cap::TscDeadlineTimer) {
                entry.ecx |= TSC_DEADLINE;
            }
        }
    }
    Ok(entries)
}

/// Returns the number of APIC ID bits needed for `count` processors.
fn apic_id_bits(count: u32) -> u32 {
    count.next_power_of_two().trailing_zeros()
}

fn set_topology(entry: &mut kvm_cpuid_entry2, count: u8, index: u8, amd: bool) {
    let (count, index) = (u32::from(count), u32::from(index));
    match entry.function {
        0x1 => {
            entry.ebx = (entry.ebx & 0xffff) | (count << 16) | (index << 24);
            entry.edx = if count > 1 {
                entry.edx | HTT
            } else {
                entry.edx & !HTT
            };
        }
        // Intel cache topology: the last level is shared by all cores, and the others are private.
        0x4 => {
            let level = (entry.eax >> 5) & 7;
            let sharing = if level >= 3 { count - 1 } else { 0 };
            entry.eax = (entry.eax & 0x3fff) | (sharing << 14) | ((count - 1).min(63) << 26);
        }
        // These fields are reserved on Intel, where a kernel that sees `CMP_LEGACY` skips further topology
        // detection.
        0x8000_0001 if amd => {
            entry.ecx = if count > 1 {
                entry.ecx | CMP_LEGACY
            } else {
                entry.ecx & !CMP_LEGACY
            };
        }
        0x8000_0008 if amd => entry.ecx = (entry.ecx & !0xf0ff) | (count - 1) | (apic_id_bits(count) << 12),
        // AMD cache topology, in the same format as Intel's.
        0x8000_001d => {
            let level = (entry.eax >> 5) & 7;
            let sharing = if level >= 3 { count - 1 } else { 0 };
            entry.eax = (entry.eax & 0x3fff) | (sharing << 14);
        }
        0x8000_001e => {
            entry.eax = index;
            entry.ebx = index;
            entry.ecx = 0;
        }
        _ => {}
    }
}

/// Rebuilds leaves 0xb and 0x1f: the thread level, then the core level.
fn set_extended_topology(entries: &mut Vec<kvm_cpuid_entry2>, count: u8, index: u8) {
    /// Makes KVM distinguish the entries of a leaf by subleaf.
    const SIGNIFICANT_INDEX: u32 = 1;
    let max_leaf = entries
        .iter()
        .find(|entry| entry.function == 0)
        .map_or(0, |entry| entry.eax);
    for leaf in [0xb_u32, 0x1f] {
        entries.retain(|entry| entry.function != leaf);
        if leaf > max_leaf.max(0xb) {
            continue;
        }
        let levels = [
            (0_u32, 1_u32, 1_u32),
            (apic_id_bits(count.into()), u32::from(count), 2),
            (0, 0, 0),
        ];
        for (level, (shift, logical, kind)) in (0_u32..).zip(levels) {
            entries.push(kvm_cpuid_entry2 {
                function: leaf,
                index: level,
                flags: SIGNIFICANT_INDEX,
                eax: shift,
                ebx: logical,
                ecx: level | (kind << 8),
                edx: u32::from(index),
                ..Default::default()
            });
        }
    }
    for entry in entries.iter_mut().filter(|entry| entry.function == 0) {
        entry.eax = entry.eax.max(0xb);
    }
}

/// Sets a default brand string if KVM provides none.
fn set_default_brand(entries: &mut Vec<kvm_cpuid_entry2>) {
    let is_brand_leaf = |entry: &kvm_cpuid_entry2| (0x8000_0002..=0x8000_0004).contains(&entry.function);
    if entries
        .iter()
        .any(|entry| is_brand_leaf(entry) && entry_registers(entry) != [0; 4])
    {
        return;
    }
    entries.retain(|entry| !is_brand_leaf(entry));
    let mut name = [0_u8; 48];
    let text = b"Millpond vCPU";
    name[..text.len()].copy_from_slice(text);
    for (function, bytes) in (0x8000_0002..).zip(name.chunks_exact(16)) {
        let word = |at: usize| u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]]);
        entries.push(kvm_cpuid_entry2 {
            function,
            eax: word(0),
            ebx: word(4),
            ecx: word(8),
            edx: word(12),
            ..Default::default()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leaf(function: u32) -> kvm_cpuid_entry2 {
        kvm_cpuid_entry2 {
            function,
            ..Default::default()
        }
    }

    #[test]
    fn vcpus_are_cores_of_one_package_with_unique_ids() {
        for count in [1_u8, 2, 3, 4, 64] {
            for index in 0..count {
                let mut entries = vec![leaf(0), leaf(1)];
                set_extended_topology(&mut entries, count, index);
                let cores = entries
                    .iter()
                    .find(|entry| entry.function == 0xb && entry.index == 1)
                    .unwrap();
                assert_eq!((cores.ebx, cores.edx), (count.into(), index.into()));
                assert!(
                    u32::from(count) <= 1 << cores.eax,
                    "{count} APIC IDs must fit in {} bits",
                    cores.eax
                );
                set_topology(&mut entries[1], count, index, false);
                assert_eq!(entries[1].ebx >> 24, u32::from(index));
            }
        }
    }
}
