//! Saves and restores a vCPU's model-specific registers (MSRs).
//!
//! KVM has its own default values for feature MSRs. Up to Linux 6.12 it returns them even if the guest lacks
//! the matching CPUID feature, and then refuses to set them. Such a guest cannot read these MSRs, so they are
//! not restored.
//!
//! Sources: the kernel's `Documentation/virt/kvm/api.rst` (`KVM_X86_QUIRK_STUFF_FEATURE_MSRS`) and
//! `arch/x86/kvm/x86.c`.

use kvm_bindings::{Msrs, kvm_cpuid_entry2, kvm_msr_entry};
use kvm_ioctls::{Kvm, VcpuFd};

use super::features::leaf_registers;
use super::state_error::{VcpuStateError, kvm_error};

/// Maximum number of MSRs passed to KVM in one ioctl.
const MSR_BATCH_MAX: usize = 128;

/// Feature MSRs, each with the CPUID bit that advertises it: leaf, subleaf, register (EAX to EDX) and bit.
const FEATURE_MSRS: [(u32, (u32, u32, usize, u32)); 2] = [
    // IA32_ARCH_CAPABILITIES
    (0x10a, (0x7, 0, 3, 29)),
    // IA32_PERF_CAPABILITIES, advertised by PDCM
    (0x345, (0x1, 0, 2, 15)),
];

/// `IA32_UCODE_REV`, which AMD calls `PATCH_LEVEL`.
pub(super) const MICROCODE_REVISION: u32 = 0x8b;

/// Returns this host's microcode revision, if KVM reports it.
///
/// Guest kernels apply errata based on the CPU model and this revision. On AMD Zen 5, Linux disables RDSEED
/// if the revision is too low, as KVM's default is.
///
/// Source: the kernel's `arch/x86/kernel/cpu/amd.c`.
pub fn microcode_revision(kvm: &Kvm) -> Option<u64> {
    let entry = kvm_msr_entry {
        index: MICROCODE_REVISION,
        ..Default::default()
    };
    let mut request = Msrs::from_entries(&[entry]).ok()?;
    let count = kvm.get_msrs(&mut request).ok()?;
    let revision = request.as_slice().get(..count)?.first()?.data;
    (revision != 0).then_some(revision)
}

/// Returns the saved MSRs that exist for a guest with the given CPUID entries.
pub(super) fn filter_by_cpuid(msrs: &[kvm_msr_entry], cpuid: &[kvm_cpuid_entry2]) -> Vec<kvm_msr_entry> {
    let is_available = |msr: &&kvm_msr_entry| {
        let feature = FEATURE_MSRS.iter().find(|(register, _)| *register == msr.index);
        feature.is_none_or(|(_, (leaf, subleaf, register, bit))| {
            leaf_registers(cpuid, *leaf, *subleaf)[*register] >> bit & 1 == 1
        })
    };
    msrs.iter().filter(is_available).copied().collect()
}

/// Reads every MSR that KVM lists and the guest has.
pub(super) fn read_all(kvm: &Kvm, vcpu: &VcpuFd) -> Result<Vec<kvm_msr_entry>, VcpuStateError> {
    let list = kvm.get_msr_index_list().map_err(kvm_error("list the MSRs"))?;
    let mut msrs = Vec::new();
    for batch in list.as_slice().chunks(MSR_BATCH_MAX) {
        let mut batch: Vec<kvm_msr_entry> = batch
            .iter()
            .map(|index| kvm_msr_entry {
                index: *index,
                ..Default::default()
            })
            .collect();
        // KVM stops at the first MSR that the guest does not have. Skip it and continue.
        while !batch.is_empty() {
            let mut request = Msrs::from_entries(&batch).map_err(|_| VcpuStateError::TooManyEntries)?;
            let count = vcpu.get_msrs(&mut request).map_err(kvm_error("read the MSRs"))?;
            msrs.extend_from_slice(request.as_slice().get(..count).unwrap_or_default());
            batch.drain(..(count + 1).min(batch.len()));
        }
    }
    Ok(msrs)
}

/// Writes the MSRs in order.
pub(super) fn write_all(vcpu: &VcpuFd, msrs: &[kvm_msr_entry]) -> Result<(), VcpuStateError> {
    for mut batch in msrs.chunks(MSR_BATCH_MAX) {
        while !batch.is_empty() {
            let request = Msrs::from_entries(batch).map_err(|_| VcpuStateError::TooManyEntries)?;
            let written = vcpu.set_msrs(&request).map_err(kvm_error("set the MSRs"))?;
            let Some(rejected) = batch.get(written) else { break };
            // A rejected MSR can be skipped if it holds its power-on value of zero.
            if rejected.data != 0 {
                return Err(VcpuStateError::MsrRejected {
                    register: rejected.index,
                });
            }
            batch = &batch[written + 1..];
        }
    }
    Ok(())
}
