//! Initial vCPU registers for the Linux 64-bit and PVH boot protocols.
//!
//! Sources: the kernel's `Documentation/arch/x86/boot.rst`, "64-bit Boot Protocol"; Xen's
//! `docs/misc/pvh.pandoc`; Intel SDM volume 3, 3.4.5 (segment descriptors) and 4.5 (four-level paging).

use kvm_bindings::{Msrs, kvm_fpu, kvm_msr_entry, kvm_regs, kvm_segment, kvm_sregs};
use kvm_ioctls::VcpuFd;
use vm_memory::{Bytes, GuestAddress};

use super::msr::MICROCODE_REVISION;
use crate::memory::GuestMemory;

/// Address of the global descriptor table.
const GDT_ADDRESS: u64 = 0x500;
/// Address of the (empty) interrupt descriptor table.
const IDT_ADDRESS: u64 = 0x520;
/// Start of six pages of page tables: one PML4, one PDPT and four page directories.
const PML4_ADDRESS: u64 = 0x9000;
/// Initial stack pointer.
const BOOT_STACK_TOP: u64 = 0x8ff0;

const CR0_PE: u64 = 1;
const CR0_ET: u64 = 1 << 4;
const CR0_PG: u64 = 1 << 31;
const CR4_PAE: u64 = 1 << 5;
const EFER_LME: u64 = 1 << 8;
const EFER_LMA: u64 = 1 << 10;
/// MTRR default type: enabled, write-back.
const MTRR_WRITE_BACK: u64 = 1 << 11 | 6;
const MSR_MTRR_DEFAULT_TYPE: u32 = 0x2ff;
const MSR_MISC_ENABLE: u32 = 0x1a0;
/// Enables fast string operations.
const MISC_FAST_STRINGS: u64 = 1;

/// The kernel's entry point and boot protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EntryPoint {
    /// Long mode, with the address of the boot parameters in RSI.
    Linux64 {
        /// Address of the first instruction.
        address: GuestAddress,
        /// Address of the boot parameters (zero page).
        parameters: GuestAddress,
    },
    /// 32-bit protected mode without paging, with the address of the start info in EBX.
    Pvh {
        /// Address of the first instruction.
        address: GuestAddress,
        /// Address of the PVH start info.
        start_info: GuestAddress,
    },
}

/// Errors from setting a vCPU's initial registers.
#[derive(Debug, thiserror::Error)]
pub enum RegisterError {
    /// KVM rejected the registers.
    #[error("cannot set the {group} of vCPU {index}")]
    Set {
        /// The register group being set.
        group: &'static str,
        /// vCPU index.
        index: u8,
        /// Underlying KVM error.
        #[source]
        err: kvm_ioctls::Error,
    },
    /// Writing the GDT or page tables to guest memory failed.
    #[error("cannot write the boot vCPU's descriptor and page tables")]
    Tables(#[source] vm_memory::GuestMemoryError),
}

/// Sets a vCPU's initial registers. The boot vCPU starts at `entry`; the others wait for a startup IPI.
/// `microcode` overrides KVM's default microcode revision.
pub fn setup_boot_registers(
    vcpu: &VcpuFd,
    index: u8,
    entry: EntryPoint,
    memory: &GuestMemory,
    microcode: Option<u64>,
) -> Result<(), RegisterError> {
    let fail = |group| move |err| RegisterError::Set { group, index, err };
    setup_msrs(vcpu, index, microcode)?;
    setup_lapic(vcpu).map_err(fail("local APIC"))?;
    let fpu = kvm_fpu {
        fcw: 0x37f,
        mxcsr: 0x1f80,
        ..Default::default()
    };
    vcpu.set_fpu(&fpu).map_err(fail("floating-point registers"))?;
    if index != 0 {
        return Ok(());
    }
    let mut sregs = vcpu.get_sregs().map_err(fail("special registers"))?;
    let mut regs = kvm_regs {
        // Bit 1 is always set.
        rflags: 2,
        rsp: BOOT_STACK_TOP,
        rbp: BOOT_STACK_TOP,
        ..Default::default()
    };
    match entry {
        EntryPoint::Linux64 { address, parameters } => {
            set_long_mode(&mut sregs);
            write_page_tables(memory).map_err(RegisterError::Tables)?;
            regs.rip = address.0;
            regs.rsi = parameters.0;
        }
        EntryPoint::Pvh { address, start_info } => {
            set_protected_mode(&mut sregs);
            regs.rip = address.0;
            regs.rbx = start_info.0;
        }
    }
    write_gdt(memory, entry).map_err(RegisterError::Tables)?;
    vcpu.set_sregs(&sregs).map_err(fail("special registers"))?;
    vcpu.set_regs(&regs).map_err(fail("general registers"))
}

fn setup_msrs(vcpu: &VcpuFd, index: u8, microcode: Option<u64>) -> Result<(), RegisterError> {
    let entry = |register, data| kvm_msr_entry {
        index: register,
        data,
        ..Default::default()
    };
    // Preserve the bit that KVM sets to mark the branch trace store as unavailable. Without it, a kernel
    // would try to use one.
    let misc_enable = read_msr(vcpu, MSR_MISC_ENABLE).unwrap_or(0);
    let base_msrs = [
        entry(MSR_MTRR_DEFAULT_TYPE, MTRR_WRITE_BACK),
        entry(MSR_MISC_ENABLE, misc_enable | MISC_FAST_STRINGS),
    ];
    let microcode = microcode.map(|revision| entry(MICROCODE_REVISION, revision));
    for msr in base_msrs.into_iter().chain(microcode) {
        // Not every CPU has each MSR. If one is not written, the guest sees the default.
        if let Ok(msrs) = Msrs::from_entries(&[msr]) {
            vcpu.set_msrs(&msrs).map_err(|err| RegisterError::Set {
                group: "MSRs",
                index,
                err,
            })?;
        }
    }
    Ok(())
}

fn read_msr(vcpu: &VcpuFd, register: u32) -> Option<u64> {
    let entry = kvm_msr_entry {
        index: register,
        ..Default::default()
    };
    let mut request = Msrs::from_entries(&[entry]).ok()?;
    let count = vcpu.get_msrs(&mut request).ok()?;
    request.as_slice().get(..count)?.first().map(|msr| msr.data)
}

/// Configures LINT0 for PIC interrupts and LINT1 for NMIs, as firmware would.
fn setup_lapic(vcpu: &VcpuFd) -> Result<(), kvm_ioctls::Error> {
    const LVT_LINT0: usize = 0x350;
    const LVT_LINT1: usize = 0x360;
    const MODE_NMI: u32 = 4 << 8;
    const MODE_EXTINT: u32 = 7 << 8;
    let mut apic = vcpu.get_lapic()?;
    for (register, mode) in [(LVT_LINT0, MODE_EXTINT), (LVT_LINT1, MODE_NMI)] {
        for (target, byte) in apic.regs[register..register + 4]
            .iter_mut()
            .zip(mode.to_le_bytes())
        {
            *target = byte.cast_signed();
        }
    }
    vcpu.set_lapic(&apic)
}

/// Builds a flat segment that starts at 0 and covers the entire address space.
fn flat_segment(selector: u16, kind: u8, long: bool) -> kvm_segment {
    let code = kind & 0b1000 != 0;
    kvm_segment {
        base: 0,
        limit: 0xffff_ffff,
        selector,
        type_: kind,
        present: 1,
        dpl: 0,
        db: u8::from(!(long && code)),
        s: 1,
        l: u8::from(long && code),
        g: 1,
        ..Default::default()
    }
}

/// Segment type: execute, read, accessed.
const CODE_SEGMENT_TYPE: u8 = 0b1011;
/// Segment type: read, write, accessed.
const DATA_SEGMENT_TYPE: u8 = 0b0011;
const CODE_SELECTOR: u16 = 0x10;
const DATA_SELECTOR: u16 = 0x18;

fn set_flat_segments(sregs: &mut kvm_sregs, long: bool) {
    sregs.cs = flat_segment(CODE_SELECTOR, CODE_SEGMENT_TYPE, long);
    let data = flat_segment(DATA_SELECTOR, DATA_SEGMENT_TYPE, long);
    (sregs.ds, sregs.es, sregs.fs, sregs.gs, sregs.ss) = (data, data, data, data, data);
    // VM entry requires a busy TSS, although the guest never uses it.
    sregs.tr = kvm_segment {
        limit: 0x67,
        type_: 0b1011,
        present: 1,
        ..Default::default()
    };
    sregs.gdt.base = GDT_ADDRESS;
    sregs.gdt.limit = 4 * 8 - 1;
    sregs.idt.base = IDT_ADDRESS;
    sregs.idt.limit = 7;
}

fn set_long_mode(sregs: &mut kvm_sregs) {
    set_flat_segments(sregs, true);
    sregs.cr3 = PML4_ADDRESS;
    sregs.cr4 |= CR4_PAE;
    sregs.cr0 = CR0_PE | CR0_ET | CR0_PG;
    sregs.efer |= EFER_LME | EFER_LMA;
}

fn set_protected_mode(sregs: &mut kvm_sregs) {
    set_flat_segments(sregs, false);
    sregs.cr0 = CR0_PE | CR0_ET;
    sregs.cr4 = 0;
}

/// Identity-maps the first 4 GiB with 2 MiB pages.
fn write_page_tables(memory: &GuestMemory) -> Result<(), vm_memory::GuestMemoryError> {
    const PAGE_SIZE: u64 = 0x1000;
    const PRESENT_WRITABLE: u64 = 0b11;
    const LARGE_PAGE: u64 = 1 << 7;
    let pdpt = PML4_ADDRESS + PAGE_SIZE;
    memory.write_obj(pdpt | PRESENT_WRITABLE, GuestAddress(PML4_ADDRESS))?;
    for gib in 0..4 {
        let directory = pdpt + PAGE_SIZE * (gib + 1);
        memory.write_obj(directory | PRESENT_WRITABLE, GuestAddress(pdpt + gib * 8))?;
        let entries: Vec<u8> = (0..512)
            .flat_map(|entry| (((gib * 512 + entry) << 21) | PRESENT_WRITABLE | LARGE_PAGE).to_le_bytes())
            .collect();
        memory.write_slice(&entries, GuestAddress(directory))?;
    }
    Ok(())
}

/// Writes a GDT that matches the boot selectors, in case the kernel loads a segment before installing its own
/// table.
fn write_gdt(memory: &GuestMemory, entry: EntryPoint) -> Result<(), vm_memory::GuestMemoryError> {
    let long = matches!(entry, EntryPoint::Linux64 { .. });
    let descriptor = |segment: kvm_segment| -> u64 {
        let access = u64::from(segment.type_)
            | u64::from(segment.s) << 4
            | u64::from(segment.dpl) << 5
            | u64::from(segment.present) << 7;
        let flags = u64::from(segment.l) << 1 | u64::from(segment.db) << 2 | u64::from(segment.g) << 3;
        0xffff | access << 40 | 0xf << 48 | flags << 52
    };
    let table = [
        0,
        0,
        descriptor(flat_segment(CODE_SELECTOR, CODE_SEGMENT_TYPE, long)),
        descriptor(flat_segment(DATA_SELECTOR, DATA_SEGMENT_TYPE, long)),
    ];
    for (index, entry) in (0..).zip(table) {
        memory.write_obj::<u64>(entry, GuestAddress(GDT_ADDRESS + index * 8))?;
    }
    memory.write_obj::<u64>(0, GuestAddress(IDT_ADDRESS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn boot_msrs_preserve_kvm_bits_and_set_microcode() {
        const BTS_UNAVAILABLE: u64 = 1 << 11;
        let kvm = match kvm_ioctls::Kvm::new() {
            Ok(kvm) => kvm,
            Err(err) => {
                prerequisites::skip(format_args!("cannot open /dev/kvm: {err}"));
                return;
            }
        };
        let vm = kvm.create_vm().unwrap();
        let vcpu = vm.create_vcpu(0).unwrap();
        let initial = kvm_msr_entry {
            index: MSR_MISC_ENABLE,
            data: BTS_UNAVAILABLE,
            ..Default::default()
        };
        vcpu.set_msrs(&Msrs::from_entries(&[initial]).unwrap()).unwrap();
        setup_msrs(&vcpu, 0, Some(0x0b00_215a)).unwrap();
        assert_eq!(
            read_msr(&vcpu, MSR_MISC_ENABLE),
            Some(BTS_UNAVAILABLE | MISC_FAST_STRINGS)
        );
        assert_eq!(read_msr(&vcpu, MICROCODE_REVISION), Some(0x0b00_215a));
    }

    #[test]
    fn page_tables_identity_map_first_four_gib() {
        let memory = crate::memory::create(64, crate::memory::MemoryBacking::Shared).unwrap();
        write_page_tables(&memory).unwrap();
        let entry = |table: u64, index: u64| {
            memory
                .read_obj::<u64>(GuestAddress((table & !0xfff) + index * 8))
                .unwrap()
        };
        for address in [0, 0x1000_0000_u64, 0x7fff_ffff, 0xd000_0000, 0xffff_ffff] {
            let pdpt = entry(PML4_ADDRESS, 0);
            let directory = entry(pdpt, address >> 30);
            let page = entry(directory, (address >> 21) & 511);
            assert_eq!((page & !0x1f_ffff) | (address & 0x1f_ffff), address);
        }
    }

    #[test]
    fn code_segment_is_flat_and_matches_boot_mode() {
        for (entry, expected) in [
            (
                EntryPoint::Linux64 {
                    address: GuestAddress(0),
                    parameters: GuestAddress(0),
                },
                0x00af_9b00_0000_ffff_u64,
            ),
            (
                EntryPoint::Pvh {
                    address: GuestAddress(0),
                    start_info: GuestAddress(0),
                },
                0x00cf_9b00_0000_ffff,
            ),
        ] {
            let memory = crate::memory::create(64, crate::memory::MemoryBacking::Shared).unwrap();
            write_gdt(&memory, entry).unwrap();
            let code: u64 = memory
                .read_obj(GuestAddress(GDT_ADDRESS + u64::from(CODE_SELECTOR)))
                .unwrap();
            assert_eq!(code, expected, "{entry:?}");
        }
    }
}
