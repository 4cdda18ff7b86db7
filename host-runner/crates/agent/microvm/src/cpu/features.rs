//! CPUID feature words: extraction, intersection across hosts, and feature names.
//!
//! Sources: Intel SDM volume 2, CPUID; AMD64 Architecture Programmer's Manual volume 3, appendix E; the
//! kernel's `Documentation/virt/kvm/x86/cpuid.rst`. The names are those of `/proc/cpuinfo`, from the kernel's
//! `arch/x86/include/asm/cpufeatures.h`.

use std::collections::BTreeMap;
use std::fmt;

use kvm_bindings::kvm_cpuid_entry2;
use microvm_api::{FeatureWord, FeatureWords};

/// The leaves and subleaves that hold feature flags, and which of EAX, EBX, ECX and EDX hold them.
pub(super) const FEATURE_LEAVES: [(u32, u32, [bool; 4]); 11] = [
    (0x1, 0, [false, false, true, true]),
    (0x7, 0, [false, true, true, true]),
    (0x7, 1, [true, true, true, true]),
    (0x7, 2, [false, false, false, true]),
    (0xd, 0, [true, false, false, true]),
    (0xd, 1, [true, false, true, true]),
    (0x4000_0001, 0, [true, false, false, false]),
    (0x8000_0001, 0, [false, false, true, true]),
    (0x8000_0007, 0, [false, false, false, true]),
    (ADDRESS_WIDTHS_LEAF, 0, [false, true, false, false]),
    (0x8000_0021, 0, [true, false, false, false]),
];

/// The leaf whose EAX holds the address widths.
pub(super) const ADDRESS_WIDTHS_LEAF: u32 = 0x8000_0008;

/// Bits of feature leaves that do not describe the CPU. They reflect the VM's topology (HTT, `CMP_LEGACY`) or
/// what the guest has enabled (OSXSAVE, MONITOR, OSPKE).
const DYNAMIC_BITS: [(u32, u32, [u32; 4]); 3] = [
    (0x1, 0, [0, 0, 1 << 27 | 1 << 3, 1 << 28]),
    (0x7, 0, [0, 0, 1 << 4, 0]),
    (0x8000_0001, 0, [0, 0, 1 << 1, 0]),
];

/// Feature names by leaf, subleaf and register, starting at bit 0. `-` marks an unnamed bit.
const FEATURE_NAMES: [(u32, u32, usize, &str); 16] = [
    (
        0x1,
        0,
        2,
        "sse3 pclmulqdq dtes64 monitor ds_cpl vmx smx est tm2 ssse3 cid sdbg fma cx16 xtpr pdcm - pcid dca sse4_1 sse4_2 x2apic movbe \
         popcnt tsc_deadline_timer aes xsave osxsave avx f16c rdrand hypervisor",
    ),
    (
        0x1,
        0,
        3,
        "fpu vme de pse tsc msr pae mce cx8 apic - sep mtrr pge mca cmov pat pse36 pn clflush - dts acpi mmx fxsr sse sse2 ss ht tm ia64 \
         pbe",
    ),
    (
        0x7,
        0,
        1,
        "fsgsbase tsc_adjust sgx bmi1 hle avx2 fdp_excptn_only smep bmi2 erms invpcid rtm cqm zero_fcs_fds mpx rdt_a avx512f avx512dq \
         rdseed adx smap avx512ifma - clflushopt clwb intel_pt avx512pf avx512er avx512cd sha_ni avx512bw avx512vl",
    ),
    (
        0x7,
        0,
        2,
        "prefetchwt1 avx512vbmi umip pku ospke waitpkg avx512_vbmi2 shstk gfni vaes vpclmulqdq avx512_vnni avx512_bitalg tme \
         avx512_vpopcntdq - la57 - - - - - rdpid - bus_lock_detect cldemote - movdiri movdir64b enqcmd sgx_lc pks",
    ),
    (
        0x7,
        0,
        3,
        "- - avx512_4vnniw avx512_4fmaps fsrm uintr - - avx512_vp2intersect srbds_ctrl md_clear rtm_always_abort - tsx_force_abort \
         serialize hybrid tsxldtrk - pconfig arch_lbr ibt - amx_bf16 avx512_fp16 amx_tile amx_int8 spec_ctrl intel_stibp flush_l1d \
         arch_capabilities core_capabilities ssbd",
    ),
    (
        0x7,
        1,
        0,
        "- - - - avx_vnni avx512_bf16 - cmpccxadd - - fzrm fsrs fsrc - - - - - - - - amx_fp16 - avx_ifma - - lam",
    ),
    (
        0x7,
        1,
        3,
        "- - - - avx_vnni_int8 avx_ne_convert - - amx_complex - avx_vnni_int16 - - - prefetchiti - - - - avx10 - apx",
    ),
    (
        0xd,
        0,
        0,
        "xcr0_x87 xcr0_sse xcr0_avx - - xcr0_opmask xcr0_zmm xcr0_hi16_zmm - xcr0_pkru - - - - - - - xcr0_tile_config xcr0_tile_data",
    ),
    (0xd, 1, 0, "xsaveopt xsavec xgetbv1 xsaves xfd"),
    (0xd, 1, 2, "- - - - - - - - - - - xss_cet_user xss_cet_kernel"),
    (
        0x4000_0001,
        0,
        0,
        "kvmclock kvm_nopiodelay kvm_mmu kvmclock2 kvm_asyncpf kvm_steal_time kvm_pv_eoi kvm_pv_unhalt - kvm_pv_tlb_flush \
         kvm_asyncpf_vmexit kvm_pv_send_ipi kvm_poll_control kvm_pv_sched_yield kvm_asyncpf_int kvm_msi_ext_dest_id",
    ),
    (
        0x8000_0001,
        0,
        2,
        "lahf_lm cmp_legacy svm extapic cr8_legacy abm sse4a misalignsse 3dnowprefetch osvw ibs xop skinit wdt - lwp fma4 tce - nodeid_msr \
         - tbm topoext perfctr_core perfctr_nb - bpext ptsc perfctr_llc mwaitx",
    ),
    (
        0x8000_0001,
        0,
        3,
        "fpu vme de pse tsc msr pae mce cx8 apic - syscall mtrr pge mca cmov pat pse36 - mp nx - mmxext mmx fxsr fxsr_opt pdpe1gb rdtscp - \
         lm 3dnowext 3dnow",
    ),
    (0x8000_0007, 0, 3, "- - - - - - - - invariant_tsc"),
    (
        ADDRESS_WIDTHS_LEAF,
        0,
        1,
        "clzero irperf xsaveerptr - rdpru - - - - wbnoinvd - - amd_ibpb - amd_ibrs amd_stibp - amd_stibp_always_on - - - - - amd_ppin \
         amd_ssbd virt_ssbd amd_ssb_no - amd_psfd btc_no",
    ),
    (
        0x8000_0021,
        0,
        0,
        "no_nested_data_bp - lfence_rdtsc - - - null_sel_clr_base - auto_ibrs",
    ),
];

/// Address widths: physical in bits 7:0, linear in 15:8 and guest-physical in 23:16. Zero means unspecified.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct AddressWidths(pub u32);

impl AddressWidths {
    /// Returns the smaller of each width. A width that either side leaves unspecified stays unspecified.
    #[must_use]
    pub fn narrowest(self, other: Self) -> Self {
        let (ours, other) = (self.0.to_le_bytes(), other.0.to_le_bytes());
        Self(u32::from_le_bytes(std::array::from_fn(|index| {
            if index < 3 {
                ours[index].min(other[index])
            } else {
                0
            }
        })))
    }

    /// Returns the number of physical address bits.
    pub fn physical(self) -> u32 {
        self.0 & 0xff
    }
}

/// Extracts the feature words from the CPUID entries that KVM supports.
pub(super) fn extract_features(supported: &[kvm_cpuid_entry2]) -> FeatureWords {
    let words = FEATURE_LEAVES.map(|(leaf, subleaf, registers)| {
        let output = leaf_registers(supported, leaf, subleaf);
        let mut bits = masked(output, registers);
        if leaf == ADDRESS_WIDTHS_LEAF {
            bits[0] = output[0];
        }
        FeatureWord { leaf, subleaf, bits }
    });
    FeatureWords(words.to_vec())
}

/// Returns the features that both hosts have and the smaller address widths, sorted by leaf. Pure and
/// commutative.
fn intersection(first: &FeatureWords, second: &FeatureWords) -> FeatureWords {
    let (ours, theirs) = (by_leaf(first), by_leaf(second));
    let both = ours.iter().filter_map(|(key, ours)| {
        let theirs = theirs.get(key)?;
        let mut bits: [u32; 4] = std::array::from_fn(|register| ours[register] & theirs[register]);
        if key.0 == ADDRESS_WIDTHS_LEAF {
            bits[0] = AddressWidths(ours[0]).narrowest(AddressWidths(theirs[0])).0;
        }
        let (leaf, subleaf) = *key;
        Some(FeatureWord { leaf, subleaf, bits })
    });
    FeatureWords(both.collect())
}

/// Returns the features common to all hosts, which form the `pool` model. Returns `None` if there are no
/// hosts.
pub fn common_features(hosts: impl IntoIterator<Item = FeatureWords>) -> Option<FeatureWords> {
    let mut hosts = hosts.into_iter();
    let first = hosts.next()?;
    // Intersecting with itself sorts the entries even if there is only one host.
    let first = intersection(&first, &first);
    Some(hosts.fold(first, |common, host| intersection(&common, &host)))
}

/// Indexes the words by leaf and subleaf. The first of any duplicates wins.
fn by_leaf(words: &FeatureWords) -> BTreeMap<(u32, u32), [u32; 4]> {
    let rows = words.0.iter().rev();
    rows.map(|word| ((word.leaf, word.subleaf), word.bits)).collect()
}

/// Returns the bits of a leaf, or zeroes if it is not listed.
pub(super) fn feature_bits(words: &FeatureWords, leaf: u32, subleaf: u32) -> [u32; 4] {
    let is_match = |word: &&FeatureWord| word.leaf == leaf && word.subleaf == subleaf;
    words.0.iter().find(is_match).map_or([0; 4], |word| word.bits)
}

/// A non-empty set of required features that a host lacks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MissingFeatures(Vec<FeatureWord>);

impl MissingFeatures {
    /// Returns the `required` bits that are absent from `host`, or `None` if all are present.
    pub(super) fn find(required: impl Fn(u32, u32) -> [u32; 4], host: &[kvm_cpuid_entry2]) -> Option<Self> {
        let mut missing = Vec::new();
        for (leaf, subleaf, registers) in FEATURE_LEAVES {
            let (required, host) = (required(leaf, subleaf), leaf_registers(host, leaf, subleaf));
            let ignored = dynamic_bits(leaf, subleaf);
            let bits =
                std::array::from_fn(|register| required[register] & !host[register] & !ignored[register]);
            let bits = masked(bits, registers);
            if bits != [0; 4] {
                missing.push(FeatureWord { leaf, subleaf, bits });
            }
        }
        (!missing.is_empty()).then_some(Self(missing))
    }

    /// Returns the missing bits as feature words.
    pub fn words(&self) -> &[FeatureWord] {
        &self.0
    }
}

/// Lists the features by name, as in `avx2, bmi2`. Unnamed bits are listed by position.
impl fmt::Display for MissingFeatures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const REGISTERS: [&str; 4] = ["EAX", "EBX", "ECX", "EDX"];
        let mut separator = "";
        for word in &self.0 {
            for (register, bits) in word.bits.into_iter().enumerate() {
                for bit in (0..32).filter(|bit| bits >> bit & 1 == 1) {
                    f.write_str(separator)?;
                    separator = ", ";
                    match feature_name(word.leaf, word.subleaf, register, bit) {
                        Some(name) => f.write_str(name)?,
                        None => write!(
                            f,
                            "bit {bit} of {} in leaf {:#x}.{}",
                            REGISTERS.get(register).copied().unwrap_or_default(),
                            word.leaf,
                            word.subleaf
                        )?,
                    }
                }
            }
        }
        Ok(())
    }
}

fn feature_name(leaf: u32, subleaf: u32, register: usize, bit: usize) -> Option<&'static str> {
    let names = FEATURE_NAMES
        .iter()
        .find(|names| (names.0, names.1, names.2) == (leaf, subleaf, register))?
        .3;
    names.split_whitespace().nth(bit).filter(|name| *name != "-")
}

fn dynamic_bits(leaf: u32, subleaf: u32) -> [u32; 4] {
    let found = DYNAMIC_BITS.iter().find(|row| (row.0, row.1) == (leaf, subleaf));
    found.map_or([0; 4], |row| row.2)
}

/// Returns EAX, EBX, ECX and EDX of a leaf, or zeroes if it is absent, as a real CPU would.
pub(super) fn leaf_registers(entries: &[kvm_cpuid_entry2], leaf: u32, subleaf: u32) -> [u32; 4] {
    let is_match = |entry: &&kvm_cpuid_entry2| entry.function == leaf && entry.index == subleaf;
    entries.iter().find(is_match).map_or([0; 4], entry_registers)
}

pub(super) fn entry_registers(entry: &kvm_cpuid_entry2) -> [u32; 4] {
    [entry.eax, entry.ebx, entry.ecx, entry.edx]
}

fn masked(bits: [u32; 4], registers: [bool; 4]) -> [u32; 4] {
    std::array::from_fn(|register| if registers[register] { bits[register] } else { 0 })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn word(leaf: u32, bits: [u32; 4]) -> FeatureWord {
        FeatureWord {
            leaf,
            subleaf: 0,
            bits,
        }
    }

    #[test]
    fn pool_model_is_intersection_of_hosts() {
        let first = FeatureWords(vec![word(7, [0, 0b1110, 1, 0]), word(1, [0, 0, 1, 0])]);
        let second = FeatureWords(vec![word(7, [0, 0b0111, 0, 9])]);
        assert_eq!(
            intersection(&first, &second),
            FeatureWords(vec![word(7, [0, 0b0110, 0, 0])])
        );
        let common = common_features([first, second, FeatureWords(vec![word(7, [!0; 4])])]);
        assert_eq!(common, Some(FeatureWords(vec![word(7, [0, 0b0110, 0, 0])])));
        assert_eq!(common_features([]), None);
    }

    #[test]
    fn intersection_uses_narrowest_address_widths() {
        let words = |widths| FeatureWords(vec![word(ADDRESS_WIDTHS_LEAF, [widths, 0, 0, 0])]);
        let both = intersection(&words(0x0030_3930), &words(0x0000_3027));
        assert_eq!(both, words(0x0000_3027));
        assert_eq!(AddressWidths(0x0000_3027).physical(), 39);
    }

    #[test]
    fn extracts_feature_words_from_cpuid_entries() {
        let entry = |function, ebx| kvm_cpuid_entry2 {
            function,
            eax: 0x3028,
            ebx,
            ..Default::default()
        };
        let words = extract_features(&[entry(7, 0b101), entry(ADDRESS_WIDTHS_LEAF, 1)]);
        assert_eq!(
            feature_bits(&words, 7, 0),
            [0, 0b101, 0, 0],
            "EAX is the highest subleaf, not a feature word"
        );
        assert_eq!(feature_bits(&words, ADDRESS_WIDTHS_LEAF, 0), [0x3028, 1, 0, 0]);
        let text = serde_json::to_string(&words).unwrap();
        assert_eq!(serde_json::from_str::<FeatureWords>(&text).unwrap(), words);
    }

    #[test]
    fn missing_features_are_listed_by_name_or_position() {
        let required = |leaf, _| match leaf {
            7 => [!0, 1 << 5 | 1 << 22, 1 << 4, 0],
            1 => [0, 0, 1 << 27, 1 << 28],
            _ => [0; 4],
        };
        let missing = MissingFeatures::find(required, &[]).unwrap();
        // The other subleaves of leaf 7 require the same bits. OSXSAVE, HTT and OSPKE are dynamic and
        // ignored.
        let first = missing.words()[0];
        assert_eq!((first.leaf, first.bits), (7, [0, 1 << 5 | 1 << 22, 0, 0]));
        let message = missing.to_string();
        assert!(
            message.starts_with("avx2, bit 22 of EBX in leaf 0x7.0, "),
            "{message}"
        );
    }

    #[test]
    fn name_tables_fit_and_align_with_registers() {
        for (leaf, _, register, names) in FEATURE_NAMES {
            assert!(names.split_whitespace().count() <= 32, "{leaf:#x} {register}");
        }
        assert_eq!(feature_name(1, 0, 2, 31), Some("hypervisor"));
        assert_eq!(feature_name(7, 0, 1, 31), Some("avx512vl"));
        assert_eq!(feature_name(7, 0, 2, 31), Some("pks"));
        assert_eq!(feature_name(7, 0, 3, 31), Some("ssbd"));
        assert_eq!(feature_name(0x8000_0001, 0, 2, 29), Some("mwaitx"));
        assert_eq!(feature_name(0x8000_0001, 0, 3, 29), Some("lm"));
        assert_eq!(feature_name(ADDRESS_WIDTHS_LEAF, 0, 1, 28), Some("amd_psfd"));
    }

    /// Generates words for known and unknown leaves, including duplicates.
    fn arbitrary_words() -> impl Strategy<Value = FeatureWords> {
        let leaf = prop_oneof![Just(1_u32), Just(7), Just(ADDRESS_WIDTHS_LEAF), 0..9_u32];
        let row = (leaf, 0..3_u32, any::<[u32; 4]>());
        let row = row.prop_map(|(leaf, subleaf, bits)| FeatureWord { leaf, subleaf, bits });
        proptest::collection::vec(row, 0..12).prop_map(FeatureWords)
    }

    proptest! {
        #[test]
        fn intersection_is_commutative_associative_and_idempotent(a in arbitrary_words(), b in arbitrary_words(), c in arbitrary_words()) {
            let both = intersection(&a, &b);
            prop_assert_eq!(&both, &intersection(&b, &a));
            prop_assert_eq!(&both, &intersection(&both, &both));
            prop_assert_eq!(&both, &intersection(&both, &a));
            prop_assert_eq!(intersection(&both, &c), intersection(&a, &intersection(&b, &c)));
        }

        #[test]
        fn intersection_is_subset_of_both_inputs(a in arbitrary_words(), b in arbitrary_words()) {
            for word in intersection(&a, &b).0 {
                for input in [&a, &b] {
                    let has = feature_bits(input, word.leaf, word.subleaf);
                    for register in 0..4 {
                        if word.leaf == ADDRESS_WIDTHS_LEAF && register == 0 {
                            let (common_widths, input_widths) = (AddressWidths(word.bits[0]), AddressWidths(has[0]));
                            prop_assert_eq!(common_widths.narrowest(input_widths), common_widths);
                        } else {
                            prop_assert_eq!(word.bits[register] & !has[register], 0);
                        }
                    }
                }
            }
        }
    }
}
