//! CPU compatibility check for snapshot restore and migration.
//!
//! KVM accepts any CPUID table, and a guest uses every instruction that the table advertises. The VMM must
//! therefore verify that this host has the guest's features before it sets any state.
//!
//! The check covers what a running kernel depends on: the vendor (MSRs and faults differ), the feature words,
//! the physical address width (page tables may use every bit) and the layout of the XSAVE area. Caches,
//! topology, model number and brand string may differ; the guest keeps its old values without harm.

use kvm_bindings::kvm_cpuid_entry2;

use super::features::{ADDRESS_WIDTHS_LEAF, AddressWidths, MissingFeatures, leaf_registers};
use super::hidden_features::usable_features;
use super::xsave::XSAVE_LEAF;

/// Reasons a saved guest cannot run on this host's CPU.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IncompatibleCpu {
    /// The CPU vendors differ.
    #[error("the guest was saved on CPU vendor {saved}, but this host's vendor is {host}")]
    Vendor {
        /// Vendor string in the snapshot.
        saved: String,
        /// Vendor string of this host.
        host: String,
    },
    /// This host lacks features that the guest was given.
    #[error(
        "this host's CPU lacks features exposed to the guest: {missing}; restore it on a host that has them, and use the `pool` CPU model \
         for guests that must migrate between different CPUs"
    )]
    MissingFeatures {
        /// The missing features.
        missing: MissingFeatures,
    },
    /// This host's physical addresses are too narrow.
    #[error("the guest uses {saved}-bit physical addresses, but this host supports only {host} bits")]
    AddressWidth {
        /// Physical address bits in the snapshot.
        saved: u32,
        /// Physical address bits on this host.
        host: u32,
    },
    /// The XSAVE area has a different layout.
    #[error(
        "XSAVE component {component} has a different size or offset on this host's CPU than in the snapshot"
    )]
    XsaveLayout {
        /// Index of the component: its bit in XCR0.
        component: u32,
    },
}

/// Checks a guest's saved CPUID entries against those that this host supports. Pure. `saved` comes from a
/// file and is untrusted.
pub(super) fn check(saved: &[kvm_cpuid_entry2], host: &[kvm_cpuid_entry2]) -> Result<(), IncompatibleCpu> {
    let (saved_value, host_value) = (vendor(saved), vendor(host));
    if saved_value != host_value {
        return Err(IncompatibleCpu::Vendor {
            saved: saved_value,
            host: host_value,
        });
    }
    if let Some(missing) = MissingFeatures::find(|leaf, subleaf| usable_features(saved, leaf, subleaf), host)
    {
        return Err(IncompatibleCpu::MissingFeatures { missing });
    }
    let physical_bits =
        |entries| AddressWidths(leaf_registers(entries, ADDRESS_WIDTHS_LEAF, 0)[0]).physical();
    let (saved_value, host_value) = (physical_bits(saved), physical_bits(host));
    if saved_value > host_value {
        return Err(IncompatibleCpu::AddressWidth {
            saved: saved_value,
            host: host_value,
        });
    }
    check_xsave_layout(saved, host)
}

/// Checks that each XSAVE component available to the guest has the same size and offset on this host.
fn check_xsave_layout(saved: &[kvm_cpuid_entry2], host: &[kvm_cpuid_entry2]) -> Result<(), IncompatibleCpu> {
    let components = usable_features(saved, XSAVE_LEAF, 0)[0];
    for component in (2..32).filter(|component| components >> component & 1 == 1) {
        let size_and_offset = |entries| {
            let [size, offset, ..] = leaf_registers(entries, XSAVE_LEAF, component);
            (size, offset)
        };
        if size_and_offset(saved) != size_and_offset(host) {
            return Err(IncompatibleCpu::XsaveLayout { component });
        }
    }
    Ok(())
}

/// Returns the vendor string from EBX, EDX and ECX of leaf 0, with non-printable bytes escaped.
fn vendor(entries: &[kvm_cpuid_entry2]) -> String {
    let [_, ebx, ecx, edx] = leaf_registers(entries, 0, 0);
    let name: Vec<u8> = [ebx, edx, ecx].into_iter().flat_map(u32::to_le_bytes).collect();
    name.escape_ascii().to_string()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::cpuid_entry;
    use super::*;

    fn vendor_entry(name: [u8; 12]) -> kvm_cpuid_entry2 {
        let word = |at: usize| u32::from_le_bytes([name[at], name[at + 1], name[at + 2], name[at + 3]]);
        cpuid_entry(0, 0, [0xd, word(0), word(8), word(4)])
    }

    /// Returns an AMD CPU with AVX2, 48 physical address bits and the AVX state at offset 576.
    fn base_cpu() -> Vec<kvm_cpuid_entry2> {
        vec![
            vendor_entry(*b"AuthenticAMD"),
            cpuid_entry(7, 0, [0, 1 << 5, 0, 0]),
            cpuid_entry(0xd, 0, [0b111, 832, 832, 0]),
            cpuid_entry(0xd, 2, [256, 576, 0, 0]),
            cpuid_entry(ADDRESS_WIDTHS_LEAF, 0, [0x3030, 0, 0, 0]),
        ]
    }

    fn base_cpu_with(index: usize, entry: kvm_cpuid_entry2) -> Vec<kvm_cpuid_entry2> {
        let mut entries = base_cpu();
        entries[index] = entry;
        entries
    }

    #[test]
    fn accepts_identical_or_more_capable_host() {
        let supersets = [
            base_cpu_with(1, cpuid_entry(7, 0, [0, 1 << 5 | 1 << 8, 0, 0])),
            base_cpu_with(4, cpuid_entry(ADDRESS_WIDTHS_LEAF, 0, [0x3034, 0, 0, 0])),
        ];
        for host in [vec![base_cpu()], supersets.to_vec()].concat() {
            assert_eq!(check(&base_cpu(), &host), Ok(()));
        }
    }

    #[test]
    fn error_names_missing_features() {
        let without = base_cpu_with(1, cpuid_entry(7, 0, [0; 4]));
        let error = check(&base_cpu(), &without).unwrap_err().to_string();
        assert!(
            error.contains("exposed to the guest: avx2;") && error.contains("`pool`"),
            "{error}"
        );
        assert_eq!(
            check(&without, &base_cpu()),
            Ok(()),
            "a host with extra features is compatible"
        );
    }

    #[test]
    fn rejects_vendor_address_width_and_xsave_mismatches() {
        let vendor = check(&base_cpu(), &base_cpu_with(0, vendor_entry(*b"GenuineIntel")));
        assert_eq!(
            vendor,
            Err(IncompatibleCpu::Vendor {
                saved: "AuthenticAMD".to_owned(),
                host: "GenuineIntel".to_owned()
            })
        );
        let narrow = check(
            &base_cpu(),
            &base_cpu_with(4, cpuid_entry(ADDRESS_WIDTHS_LEAF, 0, [0x302b, 0, 0, 0])),
        );
        assert_eq!(narrow, Err(IncompatibleCpu::AddressWidth { saved: 48, host: 43 }));
        let shifted = check(
            &base_cpu(),
            &base_cpu_with(3, cpuid_entry(0xd, 2, [256, 640, 0, 0])),
        );
        assert_eq!(shifted, Err(IncompatibleCpu::XsaveLayout { component: 2 }));
    }

    #[test]
    fn ignores_amx_exposed_by_earlier_release() {
        let exposed = base_cpu_with(2, cpuid_entry(0xd, 0, [0b111 | 1 << 17, 832, 832, 0]));
        let exposed = [
            exposed,
            vec![
                cpuid_entry(0xd, 17, [64, 2752, 2, 0]),
                cpuid_entry(7, 1, [1 << 21, 0, 0, 0]),
            ],
        ];
        assert_eq!(check(&exposed.concat(), &base_cpu()), Ok(()));
    }

    #[test]
    fn ignores_bits_that_reflect_guest_state() {
        // OSXSAVE and OSPKE mirror CR4. HTT and `CMP_LEGACY` are set for multiple vCPUs.
        let running = [
            base_cpu(),
            vec![
                cpuid_entry(1, 0, [0, 0, 1 << 27, 1 << 28]),
                cpuid_entry(0x8000_0001, 0, [0, 0, 1 << 1, 0]),
            ],
        ];
        assert_eq!(check(&running.concat(), &base_cpu()), Ok(()));
    }

    proptest! {
        #[test]
        fn arbitrary_cpuid_entries_do_not_panic(
            saved in proptest::collection::vec((0..40_u32, 0..4_u32, any::<[u32; 4]>()), 0..40),
            extended: bool,
        ) {
            let base = if extended { 0x8000_0000 } else { 0 };
            let saved: Vec<_> = saved.into_iter().map(|(leaf, index, bits)| cpuid_entry(base + leaf, index, bits)).collect();
            // Every CPU is compatible with itself.
            prop_assert_eq!(check(&saved, &saved), Ok(()));
            let _result = check(&saved, &base_cpu()).map_err(|error| error.to_string());
        }
    }
}
