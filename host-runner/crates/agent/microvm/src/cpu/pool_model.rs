//! The `pool` CPU model: restricts CPUID so that a guest can migrate between hosts.
//!
//! Leaves fall into three groups. Those in [`FEATURE_LEAVES`] keep only the bits that the model lists. Those
//! that describe the CPU or KVM without advertising an instruction or register ([`DESCRIPTIVE_LEAVES`]) are
//! unchanged. All others are removed, because they differ between hosts or describe state that is not in a
//! snapshot.

use kvm_bindings::kvm_cpuid_entry2;
use microvm_api::FeatureWords;

use super::CpuidError;
use super::features::{
    ADDRESS_WIDTHS_LEAF, AddressWidths, FEATURE_LEAVES, MissingFeatures, entry_registers, feature_bits,
};
use super::xsave::XSAVE_LEAF;

/// Leaves for the vendor, caches, topology, frequencies, XSAVE layout, KVM signature and brand string. Leaf 6
/// is included because KVM synthesizes it.
const DESCRIPTIVE_LEAVES: [u32; 18] = [
    0x0,
    0x2,
    0x4,
    0x6,
    0xb,
    XSAVE_LEAF,
    0x15,
    0x16,
    0x1f,
    0x4000_0000,
    0x8000_0000,
    0x8000_0002,
    0x8000_0003,
    0x8000_0004,
    0x8000_0005,
    0x8000_0006,
    0x8000_001d,
    0x8000_001e,
];

/// Features never exposed by the pool model, because they need a removed leaf or state that is not in a
/// snapshot: nested virtualization (VMX, SVM), performance counters and tracing (PDCM, PT, LBR, IBS), Key
/// Locker and AVX10.
const NON_MIGRATABLE: [(u32, u32, [u32; 4]); 4] = [
    (0x1, 0, [0, 0, 1 << 5 | 1 << 15, 0]),
    (0x7, 0, [0, 1 << 25, 1 << 23, 1 << 19]),
    (0x7, 1, [0, 0, 0, 1 << 19]),
    (0x8000_0001, 0, [0, 0, 1 << 2 | 1 << 10, 0]),
];

/// Restricts the CPUID entries to a pool model.
///
/// # Errors
/// Returns [`CpuidError::MissingFeatures`] if this host lacks a feature of the model, and
/// [`CpuidError::AddressWidth`] if its physical addresses are narrower.
pub(super) fn apply_pool_model(
    entries: &mut Vec<kvm_cpuid_entry2>,
    words: &FeatureWords,
) -> Result<(), CpuidError> {
    let required = |leaf, subleaf| {
        let (required, excluded) = (
            feature_bits(words, leaf, subleaf),
            non_migratable_bits(leaf, subleaf),
        );
        std::array::from_fn(|register| required[register] & !excluded[register])
    };
    if let Some(missing) = MissingFeatures::find(required, entries) {
        return Err(CpuidError::MissingFeatures { missing });
    }
    entries.retain(|entry| is_retained_leaf(entry.function, entry.index));
    for entry in entries.iter_mut() {
        let row = FEATURE_LEAVES
            .iter()
            .find(|row| (row.0, row.1) == (entry.function, entry.index));
        let Some((leaf, subleaf, registers)) = row else {
            continue;
        };
        let (host, required, excluded) = (
            entry_registers(entry),
            feature_bits(words, *leaf, *subleaf),
            non_migratable_bits(*leaf, *subleaf),
        );
        let limited: [u32; 4] = std::array::from_fn(|register| {
            if registers[register] {
                host[register] & required[register] & !excluded[register]
            } else {
                host[register]
            }
        });
        [entry.eax, entry.ebx, entry.ecx, entry.edx] = limited;
        if *leaf == ADDRESS_WIDTHS_LEAF {
            entry.eax = narrow_address_widths(host[0], required[0])?;
        }
    }
    Ok(())
}

fn is_retained_leaf(leaf: u32, subleaf: u32) -> bool {
    DESCRIPTIVE_LEAVES.contains(&leaf) || FEATURE_LEAVES.iter().any(|row| (row.0, row.1) == (leaf, subleaf))
}

fn non_migratable_bits(leaf: u32, subleaf: u32) -> [u32; 4] {
    let found = NON_MIGRATABLE
        .iter()
        .find(|row| (row.0, row.1) == (leaf, subleaf));
    found.map_or([0; 4], |row| row.2)
}

/// Returns the model's address widths, or the host's if the model does not specify them.
fn narrow_address_widths(host: u32, required: u32) -> Result<u32, CpuidError> {
    let (host, required) = (AddressWidths(host), AddressWidths(required));
    if required.physical() == 0 {
        return Ok(host.0);
    }
    if required.physical() > host.physical() {
        return Err(CpuidError::AddressWidth {
            required: required.physical(),
            host: host.physical(),
        });
    }
    Ok(host.narrowest(required).0)
}

#[cfg(test)]
mod tests {
    use microvm_api::FeatureWord;
    use proptest::prelude::*;

    use super::super::cpuid_entry;
    use super::super::features::extract_features;
    use super::*;

    fn model(words: &[(u32, u32, [u32; 4])]) -> FeatureWords {
        let words = words.iter().map(|(leaf, subleaf, bits)| FeatureWord {
            leaf: *leaf,
            subleaf: *subleaf,
            bits: *bits,
        });
        FeatureWords(words.collect())
    }

    #[test]
    fn error_names_feature_missing_on_host() {
        let mut host = vec![cpuid_entry(7, 0, [0, 0b01, 0, 0])];
        let error = apply_pool_model(&mut host, &model(&[(7, 0, [0, 0b1001, 0, 0])])).unwrap_err();
        assert!(error.to_string().ends_with(": bmi1"), "{error}");
    }

    #[test]
    fn masks_only_feature_registers() {
        let mut host = vec![cpuid_entry(1, 0, [77, 0, 0b11, 0])];
        apply_pool_model(&mut host, &model(&[(1, 0, [0, 0, 0b01, 0])])).unwrap();
        assert_eq!((host[0].eax, host[0].ecx), (77, 0b01));
    }

    #[test]
    fn keeps_descriptive_leaves_and_removes_unknown_ones() {
        let descriptive = [0, 4, 0x1f, 0x4000_0000, 0x8000_001d];
        let unknown = [
            3,
            5,
            0xa,
            0x14,
            0x1d,
            0x1e,
            0x24,
            0x8000_000a,
            0x8000_001f,
            0x8000_0022,
            0xc000_0001,
        ];
        let mut host: Vec<_> = descriptive
            .iter()
            .chain(&unknown)
            .map(|leaf| cpuid_entry(*leaf, 0, [1; 4]))
            .collect();
        // An unknown subleaf is removed even if its leaf is known.
        host.push(cpuid_entry(7, 3, [1; 4]));
        apply_pool_model(&mut host, &model(&[])).unwrap();
        let retained: Vec<u32> = host.iter().map(|entry| entry.function).collect();
        assert_eq!(retained, descriptive);
    }

    #[test]
    fn non_migratable_features_are_never_exposed() {
        let all = [(1, 0, [0, 0, !0, !0]), (0x8000_0001, 0, [0, 0, !0, !0])];
        let mut host: Vec<_> = all
            .iter()
            .map(|(leaf, subleaf, bits)| cpuid_entry(*leaf, *subleaf, *bits))
            .collect();
        apply_pool_model(&mut host, &model(&all)).unwrap();
        assert_eq!(host[0].ecx & 1 << 5, 0, "VMX");
        assert_eq!(host[1].ecx & 1 << 2, 0, "SVM");
        assert_eq!(host[0].edx, !0);
        let mut without = vec![cpuid_entry(1, 0, [0, 0, !(1 << 5 | 1 << 15), !0]), host[1]];
        apply_pool_model(&mut without, &model(&all[..1]))
            .expect("a host need not have features that are never exposed");
    }

    #[test]
    fn address_widths_follow_model_but_never_exceed_host() {
        let widths = |eax| [cpuid_entry(ADDRESS_WIDTHS_LEAF, 0, [eax, 0, 0, 0])].to_vec();
        let model_with_widths = |eax| model(&[(ADDRESS_WIDTHS_LEAF, 0, [eax, 0, 0, 0])]);
        let mut host = widths(0x3030);
        apply_pool_model(&mut host, &model_with_widths(0x3027)).unwrap();
        assert_eq!(host[0].eax, 0x3027);
        let mut host = widths(0x3030);
        apply_pool_model(&mut host, &model(&[])).unwrap();
        assert_eq!(host[0].eax, 0x3030, "the model does not specify address widths");
        assert!(matches!(
            apply_pool_model(&mut widths(0x3027), &model_with_widths(0x3030)),
            Err(CpuidError::AddressWidth {
                required: 48,
                host: 39
            })
        ));
    }

    proptest! {
        #[test]
        fn exposes_only_features_listed_in_model(
            outputs in proptest::collection::vec(any::<[u32; 4]>(), FEATURE_LEAVES.len()), mask: [u32; 4]
        ) {
            let mut host: Vec<_> = FEATURE_LEAVES.iter().zip(&outputs)
                .map(|((leaf, subleaf, _), output)| cpuid_entry(*leaf, *subleaf, *output)).collect();
            let mut words = extract_features(&host);
            for word in &mut words.0 {
                if word.leaf != ADDRESS_WIDTHS_LEAF {
                    word.bits = std::array::from_fn(|register| word.bits[register] & mask[register]);
                }
            }
            apply_pool_model(&mut host, &words).unwrap();
            for word in extract_features(&host).0 {
                let listed = feature_bits(&words, word.leaf, word.subleaf);
                for (register, listed) in listed.into_iter().enumerate() {
                    if (word.leaf, register) != (ADDRESS_WIDTHS_LEAF, 0) {
                        prop_assert_eq!(word.bits[register] & !listed, 0, "{:#x}.{}", word.leaf, word.subleaf);
                    }
                }
            }
        }
    }
}
