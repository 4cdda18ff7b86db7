//! ACPI tables, which describe the VM's devices and power controls to the guest.
//!
//! The VM uses hardware-reduced ACPI: there is no legacy power management, and a Generic Event Device (GED)
//! signals the power button. Section numbers refer to the ACPI specification, version 6.5.

use acpi_tables::fadt::{FADTBuilder, Flags};
use acpi_tables::gas::{AccessSize, AddressSpace, GAS};
use acpi_tables::madt::{EnabledStatus, IoApic, LocalInterruptController, MADT, ProcessorLocalApic};
use acpi_tables::rsdp::Rsdp;
use acpi_tables::sdt::Sdt;
use acpi_tables::xsdt::XSDT;
use acpi_tables::{Aml, aml};
use vm_memory::{Bytes, GuestAddress};

use crate::devices::power::{RESET_PORT, RESET_VALUE, SLEEP_CONTROL_PORT, SLEEP_STATUS_PORT, SLEEP_TYPE_OFF};
use crate::devices::serial;
use crate::memory::GuestMemory;
use crate::reset_vector;

/// Start of the tables, in the BIOS area. The RSDP comes first.
pub const TABLES_START: GuestAddress = GuestAddress(0xe_0000);
/// Exclusive upper bound of the tables.
const TABLES_END: u64 = reset_vector::ADDRESS.0;
/// IRQ of the power button.
pub const POWER_BUTTON_IRQ: u32 = 5;
/// IRQ that signals a new VM generation ID. Reuses the IRQ of the absent second serial port.
pub const VMGENID_IRQ: u32 = 3;

/// Length of the serial port's I/O range, as the `u8` that the resource descriptor takes.
const SERIAL_PORT_COUNT: u8 = 8;
const _: () = assert!(serial::PORT_COUNT == SERIAL_PORT_COUNT as u16);
const IO_APIC_ADDRESS: u32 = 0xfec0_0000;
const LOCAL_APIC_ADDRESS: u32 = 0xfee0_0000;
const OEM_ID: [u8; 6] = *b"MILLPD";
const OEM_TABLE_ID: [u8; 8] = *b"MICROVM ";

/// MMIO range and IRQ of a virtio device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VirtioMmioSlot {
    /// Base address of the registers.
    pub base: u32,
    /// Length of the register range in bytes.
    pub length: u32,
    /// Interrupt line.
    pub irq: u32,
}

/// Errors from writing the ACPI tables.
#[derive(Debug, thiserror::Error)]
pub enum AcpiError {
    /// The tables do not fit in the BIOS area.
    #[error("the ACPI tables need {0} bytes, which exceeds their reserved area")]
    TooLarge(u64),
    /// Writing to guest memory failed.
    #[error("cannot write the ACPI tables")]
    Write(#[source] vm_memory::GuestMemoryError),
}

/// Writes the tables to guest memory and returns the address of the RSDP. `generation_id` is the address of
/// the VM generation ID, if the VM has one.
pub fn write_tables(
    memory: &GuestMemory,
    vcpus: u8,
    devices: &[VirtioMmioSlot],
    generation_id: Option<u32>,
) -> Result<GuestAddress, AcpiError> {
    let mut writer = TableWriter {
        memory,
        // Reserve space for the RSDP, which comes first but is written last.
        next_address: TABLES_START.0 + Rsdp::len() as u64,
    };
    let dsdt = writer.append(&build_dsdt(devices, generation_id))?;
    let fadt = writer.append(&build_fadt(dsdt))?;
    let madt = writer.append(&build_madt(vcpus))?;
    let mut xsdt = XSDT::new(OEM_ID, OEM_TABLE_ID, 1);
    xsdt.add_entry(fadt);
    xsdt.add_entry(madt);
    let xsdt = writer.append(&xsdt)?;
    let mut rsdp = Vec::new();
    Rsdp::new(OEM_ID, xsdt).to_aml_bytes(&mut rsdp);
    memory
        .write_slice(&rsdp, TABLES_START)
        .map_err(AcpiError::Write)?;
    Ok(TABLES_START)
}

struct TableWriter<'a> {
    memory: &'a GuestMemory,
    next_address: u64,
}

impl TableWriter<'_> {
    fn append(&mut self, table: &dyn Aml) -> Result<u64, AcpiError> {
        let mut bytes = Vec::new();
        table.to_aml_bytes(&mut bytes);
        let start = self.next_address.next_multiple_of(16);
        let end = start + bytes.len() as u64;
        if end > TABLES_END {
            return Err(AcpiError::TooLarge(end - TABLES_START.0));
        }
        self.memory
            .write_slice(&bytes, GuestAddress(start))
            .map_err(AcpiError::Write)?;
        self.next_address = end;
        Ok(start)
    }
}

fn build_fadt(dsdt: u64) -> impl Aml {
    /// No VGA (bit 2), no PCI Express ASPM (bit 4), no CMOS RTC (bit 5), no 8042 (bit 1 clear).
    const IAPC_BOOT_ARCH_FLAGS: u16 = 1 << 2 | 1 << 4 | 1 << 5;
    let port = |address: u16| {
        GAS::new(
            AddressSpace::SystemIo,
            8,
            0,
            AccessSize::ByteAccess,
            address.into(),
        )
    };
    let mut fadt = FADTBuilder::new(OEM_ID, OEM_TABLE_ID, 1)
        .dsdt_64(dsdt)
        .flag(Flags::HwReducedAcpi)
        .flag(Flags::ResetRegSup)
        .flag(Flags::Headless);
    fadt.iapc_boot_arch = IAPC_BOOT_ARCH_FLAGS.into();
    fadt.reset_reg = port(RESET_PORT);
    fadt.reset_value = RESET_VALUE;
    fadt.sleep_control_reg = port(SLEEP_CONTROL_PORT);
    fadt.sleep_status_reg = port(SLEEP_STATUS_PORT);
    fadt.finalize()
}

fn build_madt(vcpus: u8) -> MADT {
    let mut madt = MADT::new(
        OEM_ID,
        OEM_TABLE_ID,
        1,
        LocalInterruptController::Address(LOCAL_APIC_ADDRESS),
    );
    for index in 0..vcpus {
        madt.add_structure(ProcessorLocalApic::new(index, index, EnabledStatus::Enabled));
    }
    madt.add_structure(IoApic::new(vcpus, IO_APIC_ADDRESS, 0));
    madt
}

fn build_dsdt(devices: &[VirtioMmioSlot], generation_id: Option<u32>) -> Sdt {
    let mut body = Vec::new();
    append_s5(&mut body);
    append_serial_port(&mut body);
    append_power_button(&mut body);
    if let Some(address) = generation_id {
        append_vmgenid(&mut body, address);
    }
    for (index, device) in (0_u32..).zip(devices) {
        append_virtio_device(&mut body, index, *device);
    }
    let mut dsdt = Sdt::new(*b"DSDT", 36, 2, OEM_ID, OEM_TABLE_ID, 1);
    dsdt.append_slice(&body);
    dsdt
}

/// Appends the `\_S5` object, which describes how to power off (7.4.2.6).
fn append_s5(body: &mut Vec<u8>) {
    aml::Name::new("_S5_".into(), &aml::Package::new(vec![&SLEEP_TYPE_OFF])).to_aml_bytes(body);
}

fn append_serial_port(body: &mut Vec<u8>) {
    aml::Device::new(
        "_SB_.COM1".into(),
        vec![
            &aml::Name::new("_HID".into(), &aml::EISAName::new("PNP0501")),
            &aml::Name::new("_UID".into(), &aml::ZERO),
            &aml::Name::new(
                "_CRS".into(),
                &aml::ResourceTemplate::new(vec![
                    &aml::Interrupt::new(true, true, false, false, serial::IRQ),
                    &aml::IO::new(serial::BASE_PORT, serial::BASE_PORT, 1, SERIAL_PORT_COUNT),
                ]),
            ),
        ],
    )
    .to_aml_bytes(body);
}

/// Appends the power button (PNP0C0C) and the event device that signals it.
fn append_power_button(body: &mut Vec<u8>) {
    aml::Device::new(
        "_SB_.PWRB".into(),
        vec![
            &aml::Name::new("_HID".into(), &aml::EISAName::new("PNP0C0C")),
            &aml::Name::new("_UID".into(), &aml::ZERO),
        ],
    )
    .to_aml_bytes(body);
    append_event_device(body, "_SB_.GED_", 0, POWER_BUTTON_IRQ, "\\_SB_.PWRB");
}

/// Appends the VM generation ID device and the event device that signals it. The 16-byte ID changes when the
/// guest is cloned, and Linux with `CONFIG_VMGENID` then reseeds its RNG.
///
/// Source: the kernel's `drivers/virt/vmgenid.c`.
fn append_vmgenid(body: &mut Vec<u8>, address: u32) {
    aml::Device::new(
        "_SB_.VGEN".into(),
        vec![
            &aml::Name::new("_HID".into(), &"VMGENCTR"),
            &aml::Name::new("_CID".into(), &"VM_Gen_Counter"),
            &aml::Name::new("ADDR".into(), &aml::Package::new(vec![&address, &aml::ZERO])),
        ],
    )
    .to_aml_bytes(body);
    append_event_device(body, "_SB_.GED1", 1, VMGENID_IRQ, "\\_SB_.VGEN");
}

/// Appends a Generic Event Device whose single interrupt notifies the device at `target` (5.6.9).
fn append_event_device(body: &mut Vec<u8>, name: &str, uid: u8, irq: u32, target: &str) {
    const NOTIFY_VALUE: u8 = 0x80;
    aml::Device::new(
        name.into(),
        vec![
            &aml::Name::new("_HID".into(), &"ACPI0013"),
            &aml::Name::new("_UID".into(), &uid),
            &aml::Name::new(
                "_CRS".into(),
                &aml::ResourceTemplate::new(vec![&aml::Interrupt::new(true, true, false, false, irq)]),
            ),
            &aml::Method::new(
                "_EVT".into(),
                1,
                true,
                vec![&aml::Notify::new(&aml::Path::new(target), &NOTIFY_VALUE)],
            ),
        ],
    )
    .to_aml_bytes(body);
}

fn append_virtio_device(body: &mut Vec<u8>, index: u32, device: VirtioMmioSlot) {
    aml::Device::new(
        aml::Path::new(&format!("_SB_.V{index:03}")),
        vec![
            &aml::Name::new("_HID".into(), &"LNRO0005"),
            &aml::Name::new("_UID".into(), &index),
            &aml::Name::new("_CCA".into(), &aml::ONE),
            &aml::Name::new(
                "_CRS".into(),
                &aml::ResourceTemplate::new(vec![
                    &aml::Memory32Fixed::new(true, device.base, device.length),
                    &aml::Interrupt::new(true, true, false, false, device.irq),
                ]),
            ),
        ],
    )
    .to_aml_bytes(body);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_table(memory: &GuestMemory, address: u64) -> Vec<u8> {
        let length: u32 = memory.read_obj(GuestAddress(address + 4)).unwrap();
        let mut bytes = vec![0; length as usize];
        memory.read_slice(&mut bytes, GuestAddress(address)).unwrap();
        bytes
    }

    #[test]
    fn xsdt_lists_tables_with_valid_checksums() {
        let memory = crate::memory::create(64, crate::memory::MemoryBacking::Shared).unwrap();
        let slots: Vec<VirtioMmioSlot> = (0..16)
            .map(|index| VirtioMmioSlot {
                base: 0xd000_0000 + index * 0x1000,
                length: 0x1000,
                irq: 6 + index,
            })
            .collect();
        let rsdp = write_tables(&memory, 64, &slots, Some(0xd_1000)).unwrap();
        let xsdt: u64 = memory.read_obj(GuestAddress(rsdp.0 + 24)).unwrap();
        let xsdt = read_table(&memory, xsdt);
        let mut signatures = Vec::new();
        for entry in xsdt[36..].chunks_exact(8) {
            let table = read_table(&memory, u64::from_le_bytes(entry.try_into().unwrap()));
            assert_eq!(table.iter().fold(0_u8, |sum, byte| sum.wrapping_add(*byte)), 0);
            signatures.push(String::from_utf8(table[..4].to_vec()).unwrap());
        }
        assert_eq!(signatures, ["FACP", "APIC"]);
    }
}
