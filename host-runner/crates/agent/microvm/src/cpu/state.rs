//! Saves and restores vCPU state.
//!
//! The order of the ioctls matters, and follows the kernel's `Documentation/virt/kvm/api.rst`:
//!
//! - Pending events are read and written last, because reading other registers may deliver them.
//! - The local APIC follows the special registers, which include its base address.
//! - The TSC deadline is written after the APIC and the TSC, but read before the APIC. A timer that expires
//!   between the two reads then fires twice rather than never.

use kvm_bindings::{
    CpuId, KVM_MAX_CPUID_ENTRIES, kvm_cpuid_entry2, kvm_debugregs, kvm_lapic_state, kvm_mp_state,
    kvm_msr_entry, kvm_regs, kvm_sregs, kvm_vcpu_events, kvm_xcrs, kvm_xsave,
};
use kvm_ioctls::{Kvm, VcpuFd};
use serde::{Deserialize, Serialize};

use super::compatibility;
use super::state_error::{VcpuStateError, kvm_error};
use super::{msr, tsc};

/// Saved state of one vCPU.
#[derive(Debug, Serialize, Deserialize)]
pub struct VcpuState {
    cpuid: Vec<kvm_cpuid_entry2>,
    regs: kvm_regs,
    sregs: kvm_sregs,
    xsave: kvm_xsave,
    xcrs: kvm_xcrs,
    debug: kvm_debugregs,
    lapic: kvm_lapic_state,
    msrs: Vec<kvm_msr_entry>,
    events: kvm_vcpu_events,
    mp_state: kvm_mp_state,
    tsc_khz: u32,
}

/// Returns whether the guest has enabled Intel VMX or AMD SVM. This also holds while a nested guest is
/// running: the registers are then the nested guest's, and the same bits must be set in them.
///
/// Sources: Intel SDM volume 3, 25.7 and 28.3.1.1; AMD64 Architecture Programmer's Manual volume 2, 15.4 and
/// 15.5.1.
fn is_nested_enabled(sregs: &kvm_sregs) -> bool {
    const CR4_VMXE: u64 = 1 << 13;
    const EFER_SVME: u64 = 1 << 12;
    sregs.cr4 & CR4_VMXE != 0 || sregs.efer & EFER_SVME != 0
}

/// Saves the state of a paused vCPU.
pub fn save(kvm: &Kvm, vcpu: &VcpuFd) -> Result<VcpuState, VcpuStateError> {
    let mp_state = vcpu.get_mp_state().map_err(kvm_error("read the MP state"))?;
    let regs = vcpu.get_regs().map_err(kvm_error("read the general registers"))?;
    let sregs = vcpu
        .get_sregs()
        .map_err(kvm_error("read the special registers"))?;
    if is_nested_enabled(&sregs) {
        return Err(VcpuStateError::NestedEnabled);
    }
    let xsave = vcpu.get_xsave().map_err(kvm_error("read the XSAVE state"))?;
    let xcrs = vcpu
        .get_xcrs()
        .map_err(kvm_error("read the extended control registers"))?;
    let debug = vcpu
        .get_debug_regs()
        .map_err(kvm_error("read the debug registers"))?;
    let msrs = msr::read_all(kvm, vcpu)?;
    let lapic = vcpu.get_lapic().map_err(kvm_error("read the local APIC"))?;
    let cpuid = vcpu
        .get_cpuid2(KVM_MAX_CPUID_ENTRIES)
        .map_err(kvm_error("read CPUID"))?;
    let events = vcpu
        .get_vcpu_events()
        .map_err(kvm_error("read the pending events"))?;
    Ok(VcpuState {
        cpuid: cpuid.as_slice().to_vec(),
        regs,
        sregs,
        xsave,
        xcrs,
        debug,
        lapic,
        msrs,
        events,
        mp_state,
        // Not every KVM reports the frequency. With 0, the destination uses its own.
        tsc_khz: vcpu.get_tsc_khz().unwrap_or(0),
    })
}

/// Checks that the host, with the supported CPUID entries `host`, has every feature exposed to the saved
/// vCPU.
pub fn check_compatibility(state: &VcpuState, host: &[kvm_cpuid_entry2]) -> Result<(), VcpuStateError> {
    Ok(compatibility::check(&state.cpuid, host)?)
}

/// Returns the number of ticks to add to the TSCs of vCPUs saved `elapsed_ns` ago. Uses the first vCPU's
/// frequency for all of them.
pub fn tsc_advance(vcpus: &[VcpuState], elapsed_ns: u64) -> u64 {
    let khz = vcpus.first().map_or(0, |vcpu| vcpu.tsc_khz);
    let registers = vcpus.iter().flat_map(|vcpu| &vcpu.msrs);
    let counters = registers.filter(|msr| msr.index == tsc::IA32_TSC);
    tsc::ticks_to_add(elapsed_ns, khz, counters.map(|msr| msr.data))
}

/// Restores `state` into a new vCPU and advances its TSC by `tsc_advance` ticks. KVM validates each register.
pub fn restore(vcpu: &VcpuFd, state: &VcpuState, tsc_advance: u64) -> Result<(), VcpuStateError> {
    let cpuid = CpuId::from_entries(&state.cpuid).map_err(|_| VcpuStateError::TooManyEntries)?;
    vcpu.set_cpuid2(&cpuid).map_err(kvm_error("set CPUID"))?;
    restore_tsc_frequency(vcpu, state)?;
    vcpu.set_mp_state(state.mp_state)
        .map_err(kvm_error("set the MP state"))?;
    vcpu.set_regs(&state.regs)
        .map_err(kvm_error("set the general registers"))?;
    vcpu.set_sregs(&state.sregs)
        .map_err(kvm_error("set the special registers"))?;
    set_xsave(vcpu, &state.xsave).map_err(kvm_error("set the XSAVE state"))?;
    // On a CPU without XSAVE, such as a Westmere Xeon, KVM reports no such registers and refuses even an empty list.
    if state.xcrs.nr_xcrs > 0 {
        vcpu.set_xcrs(&state.xcrs)
            .map_err(kvm_error("set the extended control registers"))?;
    }
    vcpu.set_debug_regs(&state.debug)
        .map_err(kvm_error("set the debug registers"))?;
    vcpu.set_lapic(&state.lapic)
        .map_err(kvm_error("set the local APIC"))?;
    let msrs = msr::filter_by_cpuid(&state.msrs, &state.cpuid);
    msr::write_all(vcpu, &tsc::prepare_for_restore(&msrs, tsc_advance))?;
    vcpu.set_vcpu_events(&state.events)
        .map_err(kvm_error("set the pending events"))
}

/// Restores the saved TSC frequency.
fn restore_tsc_frequency(vcpu: &VcpuFd, state: &VcpuState) -> Result<(), VcpuStateError> {
    let host_khz = vcpu.get_tsc_khz().ok();
    let saved_khz = state.tsc_khz;
    if saved_khz == 0 || host_khz == Some(saved_khz) {
        return Ok(());
    }
    match vcpu.set_tsc_khz(saved_khz) {
        Err(err) if has_invariant_tsc(&state.cpuid) => Err(VcpuStateError::TscFrequency {
            saved_khz,
            host_khz,
            err,
        }),
        // A guest without an invariant TSC tolerates frequency changes and uses kvm-clock.
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Returns whether the CPUID entries advertise an invariant TSC.
fn has_invariant_tsc(cpuid: &[kvm_cpuid_entry2]) -> bool {
    const INVARIANT: u32 = 1 << 8;
    cpuid
        .iter()
        .any(|entry| entry.function == 0x8000_0007 && entry.edx & INVARIANT != 0)
}

#[expect(
    unsafe_code,
    reason = "`KVM_SET_XSAVE` is unsafe in kvm-ioctls because AMX state exceeds the size of the structure"
)]
fn set_xsave(vcpu: &VcpuFd, xsave: &kvm_xsave) -> Result<(), kvm_ioctls::Error> {
    // SAFETY: the kernel reads at most the 4096 bytes of `kvm_xsave` unless the process has requested dynamic
    // features (`ARCH_REQ_XCOMP_GUEST_PERM`), which this one never does. `xsave` refers to a complete
    // structure.
    unsafe { vcpu.set_xsave(xsave) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_enabled_vmx_and_svm() {
        // Bits that Linux normally sets: paging, SSE and SMEP in CR4; long mode, `syscall` and NX in EFER.
        let linux = kvm_sregs {
            cr4: 0x0037_06f0,
            efer: 0xd01,
            ..Default::default()
        };
        assert!(!is_nested_enabled(&linux));
        let intel = kvm_sregs {
            cr4: linux.cr4 | 0x2000,
            ..linux
        };
        let amd = kvm_sregs {
            efer: 0x1d01,
            ..linux
        };
        assert!(is_nested_enabled(&intel) && is_nested_enabled(&amd));
    }
}
