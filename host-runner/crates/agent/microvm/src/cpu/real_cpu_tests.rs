//! Tests CPUID filtering against what KVM reports on two real CPUs.
//!
//! The values come from published CPUID dumps, as processed by the kernel's `arch/x86/kvm/cpuid.c`.

use kvm_bindings::{kvm_cpuid_entry2, kvm_msr_entry};
use microvm_api::{CpuModel, CpusConfig};

use super::cpuid::{CpuidError, guest_entries};
use super::features::{MissingFeatures, common_features, extract_features, leaf_registers};
use super::msr::filter_by_cpuid;
use super::xsave::XSAVE_LEAF;
use super::{compatibility, cpuid_entry};

/// Returns the entries of an Intel Xeon with AMX (Sapphire Rapids, 806F8) on Linux 6.1 with nested
/// virtualization, for a process that has not requested AMX.
fn xeon() -> Vec<kvm_cpuid_entry2> {
    vec![
        cpuid_entry(0x0, 0, [0x1f, 0x756e_6547, 0x6c65_746e, 0x4965_6e69]),
        cpuid_entry(0x1, 0, [0x0008_06f8, 0x0001_0800, 0x76fa_b223, 0x0f8b_fbff]),
        cpuid_entry(0x2, 0, [0x00fe_ff01, 0xf0, 0, 0]),
        cpuid_entry(0x4, 0, [0xfc00_4121, 0x02c0_003f, 0x3f, 0]),
        cpuid_entry(0x4, 1, [0xfc00_4122, 0x01c0_003f, 0x3f, 0]),
        cpuid_entry(0x4, 2, [0xfc00_4143, 0x03c0_003f, 0x7ff, 0]),
        cpuid_entry(0x4, 3, [0xfc1f_c163, 0x0380_003f, 0x1_bfff, 4]),
        cpuid_entry(0x6, 0, [0x4, 0, 0, 0]),
        cpuid_entry(0x7, 0, [2, 0xf1bf_27eb, 0x1b41_5f6e, 0xafc1_4410]),
        cpuid_entry(0x7, 1, [0x30, 0, 0, 0]),
        cpuid_entry(0x7, 2, [0, 0, 0, 0x17]),
        cpuid_entry(0xa, 0, [0x0830_0802, 0, 0, 0x8603]),
        cpuid_entry(0xb, 0, [0; 4]),
        cpuid_entry(XSAVE_LEAF, 0, [0x0002_02e7, 576, 2816, 0]),
        cpuid_entry(XSAVE_LEAF, 1, [0x1f, 576, 0, 0]),
        cpuid_entry(XSAVE_LEAF, 2, [256, 576, 0, 0]),
        cpuid_entry(XSAVE_LEAF, 5, [64, 1088, 0, 0]),
        cpuid_entry(XSAVE_LEAF, 6, [512, 1152, 0, 0]),
        cpuid_entry(XSAVE_LEAF, 7, [1024, 1664, 0, 0]),
        cpuid_entry(XSAVE_LEAF, 9, [8, 2688, 0, 0]),
        cpuid_entry(XSAVE_LEAF, 17, [64, 2752, 2, 0]),
        cpuid_entry(0x1d, 0, [1, 0, 0, 0]),
        cpuid_entry(0x1d, 1, [0x0400_2000, 0x0008_0040, 0x10, 0]),
        cpuid_entry(0x1e, 0, [0, 0x4010, 0, 0]),
        cpuid_entry(0x1f, 0, [0; 4]),
        cpuid_entry(0x4000_0000, 0, [0x4000_0001, 0x4b4d_564b, 0x564b_4d56, 0x4d]),
        cpuid_entry(0x4000_0001, 0, [0x0100_7efb, 0, 0, 0]),
        cpuid_entry(0x8000_0000, 0, [0x8000_0008, 0, 0, 0]),
        cpuid_entry(0x8000_0001, 0, [0, 0, 0x121, 0x2c10_0800]),
        cpuid_entry(0x8000_0006, 0, [0, 0, 0x0800_7040, 0]),
        cpuid_entry(0x8000_0007, 0, [0, 0, 0, 0x100]),
        cpuid_entry(0x8000_0008, 0, [0x392e, 0x0100_d200, 0, 0]),
    ]
}

/// Returns the entries of an AMD EPYC (Genoa, Zen 4) on Linux 6.18 with nested virtualization and memory
/// encryption.
fn epyc() -> Vec<kvm_cpuid_entry2> {
    vec![
        cpuid_entry(0x0, 0, [0x10, 0x6874_7541, 0x444d_4163, 0x6974_6e65]),
        cpuid_entry(0x1, 0, [0x00a1_0f11, 0x0001_0800, 0x76fa_3203, 0x078b_fbff]),
        cpuid_entry(0x6, 0, [0x4, 0, 0, 0]),
        cpuid_entry(0x7, 0, [1, 0xf1bf_07ab, 0x0041_5fce, 0xbc00_0010]),
        cpuid_entry(0x7, 1, [0x20, 0, 0, 0]),
        cpuid_entry(0xb, 0, [0; 4]),
        cpuid_entry(XSAVE_LEAF, 0, [0x2e7, 576, 2440, 0]),
        cpuid_entry(XSAVE_LEAF, 1, [0xf, 576, 0x1800, 0]),
        cpuid_entry(XSAVE_LEAF, 2, [256, 576, 0, 0]),
        cpuid_entry(XSAVE_LEAF, 5, [64, 832, 0, 0]),
        cpuid_entry(XSAVE_LEAF, 6, [512, 896, 0, 0]),
        cpuid_entry(XSAVE_LEAF, 7, [1024, 1408, 0, 0]),
        cpuid_entry(XSAVE_LEAF, 9, [8, 2432, 0, 0]),
        cpuid_entry(XSAVE_LEAF, 11, [16, 0, 1, 0]),
        cpuid_entry(XSAVE_LEAF, 12, [24, 0, 1, 0]),
        cpuid_entry(0x4000_0000, 0, [0x4000_0001, 0x4b4d_564b, 0x564b_4d56, 0x4d]),
        cpuid_entry(0x4000_0001, 0, [0x0100_7efb, 0, 0, 0]),
        cpuid_entry(
            0x8000_0000,
            0,
            [0x8000_0022, 0x6874_7541, 0x444d_4163, 0x6974_6e65],
        ),
        cpuid_entry(
            0x8000_0001,
            0,
            [0x00a1_0f11, 0x4000_0000, 0x00c0_03f7, 0x2fd3_fbff],
        ),
        cpuid_entry(0x8000_0007, 0, [0, 0, 0, 0x100]),
        cpuid_entry(0x8000_0008, 0, [0x0034_3934, 0x530a_d205, 0x7000, 0]),
        cpuid_entry(0x8000_000a, 0, [1, 8, 0, 0x9]),
        cpuid_entry(0x8000_001d, 0, [0x4121, 0x01c0_003f, 0x3f, 0]),
        cpuid_entry(0x8000_001d, 1, [0x4122, 0x01c0_003f, 0x3f, 0]),
        cpuid_entry(0x8000_001d, 2, [0x4143, 0x01c0_003f, 0x7ff, 2]),
        cpuid_entry(0x8000_001d, 3, [0x3_c163, 0x03c0_003f, 0x7fff, 1]),
        cpuid_entry(0x8000_001e, 0, [0; 4]),
        cpuid_entry(0x8000_001f, 0, [0b1010, 51, 0, 0]),
        cpuid_entry(0x8000_0021, 0, [0x1800_0367, 0, 0x6, 0]),
        cpuid_entry(0x8000_0022, 0, [1, 6, 0, 0]),
    ]
}

fn cpus_config(model: CpuModel) -> CpusConfig {
    CpusConfig {
        count: 2,
        model,
        nested: false,
        invariant_tsc: false,
    }
}

fn pool_model_for(host: &[kvm_cpuid_entry2]) -> CpuModel {
    CpuModel::Pool(common_features([extract_features(host)]).unwrap())
}

/// Returns the names of the host features that are hidden from the guest.
fn hidden_feature_names(host: &[kvm_cpuid_entry2], cpus: &CpusConfig) -> String {
    let guest = guest_entries(host.to_vec(), cpus, 0).unwrap();
    let missing = MissingFeatures::find(|leaf, subleaf| leaf_registers(host, leaf, subleaf), &guest);
    missing.map(|missing| missing.to_string()).unwrap_or_default()
}

#[test]
fn host_model_hides_only_unsafe_features() {
    assert_eq!(
        hidden_feature_names(&xeon(), &cpus_config(CpuModel::Host)),
        "vmx, waitpkg, amx_bf16, amx_tile, amx_int8, xcr0_tile_config, xfd, invariant_tsc"
    );
    assert_eq!(
        hidden_feature_names(&epyc(), &cpus_config(CpuModel::Host)),
        "shstk, arch_capabilities, xss_cet_user, xss_cet_kernel, svm, invariant_tsc"
    );
}

#[test]
fn nested_and_invariant_tsc_are_exposed_on_request() {
    let opted_in = CpusConfig {
        nested: true,
        invariant_tsc: true,
        ..cpus_config(CpuModel::Host)
    };
    for (host, feature) in [(xeon(), "vmx"), (epyc(), "svm")] {
        let hidden = hidden_feature_names(&host, &opted_in);
        assert!(
            !hidden.contains(feature) && !hidden.contains("invariant_tsc"),
            "{hidden}"
        );
    }
    let mut without = xeon();
    without.retain(|entry| entry.function != 0x8000_0007);
    let result = guest_entries(without.clone(), &opted_in, 0);
    assert!(
        matches!(result, Err(CpuidError::InvariantTscUnsupported)),
        "{result:?}"
    );
    without.iter_mut().find(|entry| entry.function == 1).unwrap().ecx = 0;
    let result = guest_entries(without, &opted_in, 0);
    assert!(matches!(result, Err(CpuidError::NestedUnsupported)), "{result:?}");
}

/// Returns whether `components` is a valid XCR0 value. A kernel enables every component that CPUID
/// advertises.
///
/// Source: `__kvm_set_xcr` in the kernel's `arch/x86/kvm/x86.c`.
fn is_valid_xcr0(components: u32) -> bool {
    const AVX: u32 = 0b111;
    const AVX512: u32 = 0b1110_0000;
    const TILES: u32 = 0b11 << 17;
    let all_or_none = |group: u32| [0, group].contains(&(components & group));
    components & 0b11 == 0b11
        && all_or_none(AVX512)
        && all_or_none(TILES)
        && (components & AVX512 == 0 || components & AVX == AVX)
}

#[test]
fn exposed_xsave_components_are_valid_and_fully_described() {
    assert!(
        !is_valid_xcr0(leaf_registers(&xeon(), XSAVE_LEAF, 0)[0]),
        "KVM's unfiltered value should be invalid"
    );
    for (host, size) in [(xeon(), 2696), (epyc(), 2440)] {
        for model in [CpuModel::Host, pool_model_for(&host)] {
            let guest = guest_entries(host.clone(), &cpus_config(model), 0).unwrap();
            let [components, _, bytes, _] = leaf_registers(&guest, XSAVE_LEAF, 0);
            assert!(is_valid_xcr0(components), "{components:#x}");
            assert_eq!(bytes, size);
            let subleaves: Vec<u32> = guest
                .iter()
                .filter(|entry| entry.function == XSAVE_LEAF && entry.index >= 2)
                .map(|entry| entry.index)
                .collect();
            assert_eq!(subleaves, [2, 5, 6, 7, 9]);
        }
    }
}

#[test]
fn leaves_of_hidden_features_are_removed() {
    for host in [xeon(), epyc()] {
        let guest = guest_entries(host, &cpus_config(CpuModel::Host), 0).unwrap();
        for leaf in [0x12, 0x1d, 0x1e, 0x8000_000a, 0x8000_001f] {
            assert!(guest.iter().all(|entry| entry.function != leaf), "{leaf:#x}");
        }
    }
}

#[test]
fn core_count_uses_vendor_specific_leaves() {
    let core_count_fields = |host| {
        let guest = guest_entries(host, &cpus_config(CpuModel::Host), 1).unwrap();
        let legacy = leaf_registers(&guest, 0x8000_0001, 0)[2] >> 1 & 1;
        (
            legacy,
            leaf_registers(&guest, 0x8000_0008, 0)[2],
            leaf_registers(&guest, 0xb, 1)[1],
        )
    };
    assert_eq!(core_count_fields(xeon()), (0, 0, 2));
    assert_eq!(core_count_fields(epyc()), (1, 0x1001, 2));
}

#[test]
fn pool_model_does_not_require_hidden_features() {
    let model = pool_model_for(&xeon());
    // The same host after a kernel upgrade and a settings change: no AMX, nested virtualization or
    // performance counters.
    let mut upgraded = xeon();
    upgraded.retain(|entry| ![0x1d, 0x1e, 0xa].contains(&entry.function) && entry.index != 17);
    for entry in &mut upgraded {
        match (entry.function, entry.index) {
            (0x1, _) => entry.ecx &= !(1 << 5 | 1 << 15),
            (0x7, 0) => entry.edx &= !(1 << 22 | 1 << 24 | 1 << 25),
            (XSAVE_LEAF, 0) => entry.eax = 0x2e7,
            _ => {}
        }
    }
    guest_entries(upgraded, &cpus_config(model), 0).unwrap();
}

#[test]
fn guest_from_earlier_release_restores_on_same_host() {
    // The guest was given everything KVM listed, including AMX tile configuration without tile data, which
    // later kernels omit.
    let mut upgraded = xeon();
    upgraded.retain(|entry| entry.index != 17);
    upgraded
        .iter_mut()
        .find(|entry| entry.function == XSAVE_LEAF)
        .unwrap()
        .eax = 0x2e7;
    assert_eq!(compatibility::check(&xeon(), &upgraded), Ok(()));
}

#[test]
fn feature_msrs_follow_exposed_cpuid_bits() {
    let msr = |(index, data)| kvm_msr_entry {
        index,
        data,
        ..Default::default()
    };
    // The non-zero MSRs that Linux 6.1 reports for a vCPU that has not run.
    let saved = [
        (0x8b, 0x1_0000_0000),
        (0x9e, 0x3_0000),
        (0xce, 0x8000_0000),
        (0x10a, 0x0400_0000_0c08_e0eb),
        (0x1a0, 0x1801),
        (0x277, 0x0007_0406_0007_0406),
        (0x345, 0x2000),
        (0x4b56_4d05, 1),
    ]
    .map(msr);
    let dropped_msrs = |host: &[kvm_cpuid_entry2], model| {
        let guest = guest_entries(host.to_vec(), &cpus_config(model), 0).unwrap();
        let retained = filter_by_cpuid(&saved, &guest);
        let dropped = saved.iter().filter(|msr| !retained.contains(msr));
        dropped.map(|msr| msr.index).collect::<Vec<_>>()
    };
    assert_eq!(dropped_msrs(&xeon(), CpuModel::Host), [0_u32; 0]);
    assert_eq!(dropped_msrs(&xeon(), pool_model_for(&xeon())), [0x345]);
    assert_eq!(dropped_msrs(&epyc(), CpuModel::Host), [0x10a, 0x345]);
}
