//! The Linux 64-bit boot protocol: fills in the boot parameters (zero page) for a bzImage.
//!
//! Source: the kernel's `Documentation/arch/x86/boot.rst` and `zero-page.rst`.

use std::path::Path;

use linux_loader::loader::KernelLoaderResult;
use linux_loader::loader::bootparam::{boot_params, setup_header};
use vm_memory::{Bytes, GuestAddress};

use super::{BOOT_PARAMS_ADDRESS, BootError, CMDLINE_ADDRESS, Initrd, MemoryMapEntry};
use crate::cpu::EntryPoint;
use crate::memory::GuestMemory;

/// `type_of_loader` value for a boot loader without an assigned ID.
const LOADER_UNDEFINED: u8 = 0xff;
/// Set if the kernel has a 64-bit entry point, 512 bytes after the 32-bit one.
const XLF_KERNEL_64: u16 = 1;
const ENTRY_64_OFFSET: u64 = 0x200;
const E820_RAM: u32 = 1;
const E820_RESERVED: u32 = 2;

/// A [`BootError`] that does not have the kernel's path yet.
pub(super) enum BootParamsError {
    NoEntryPoint(&'static str),
    Write(vm_memory::GuestMemoryError),
}

impl BootParamsError {
    pub(super) fn with_path(self, path: &Path) -> BootError {
        match self {
            Self::NoEntryPoint(reason) => BootError::NoEntryPoint {
                path: path.to_owned(),
                reason,
            },
            Self::Write(err) => BootError::Write(err),
        }
    }
}

/// Returns the end address of the kernel after decompression.
pub(super) fn kernel_end(loaded: &KernelLoaderResult) -> u64 {
    match &loaded.setup_header {
        // The kernel decompresses at its preferred address or its load address, whichever is higher.
        Some(header) => {
            let decompress_at = header.pref_address.max(loaded.kernel_load.0);
            loaded
                .kernel_end
                .max(decompress_at.saturating_add(header.init_size.into()))
        }
        None => loaded.kernel_end,
    }
}

/// Writes the boot parameters and returns the 64-bit entry point.
pub(super) fn write_zero_page(
    memory: &GuestMemory,
    loaded: &KernelLoaderResult,
    mut header: setup_header,
    initrd: Option<Initrd>,
    rsdp: GuestAddress,
    map: &[MemoryMapEntry],
) -> Result<EntryPoint, BootParamsError> {
    // The header is packed, so its fields are read by value.
    if header.version < 0x020c || header.xloadflags & XLF_KERNEL_64 == 0 {
        return Err(BootParamsError::NoEntryPoint(
            "has no 64-bit entry point (boot protocol 2.12, CONFIG_X86_64)",
        ));
    }
    header.type_of_loader = LOADER_UNDEFINED;
    header.cmd_line_ptr = to_u32(CMDLINE_ADDRESS.0);
    if let Some(initrd) = initrd {
        header.ramdisk_image = to_u32(initrd.address.0);
        header.ramdisk_size = to_u32(initrd.size);
    }
    let mut parameters = boot_params {
        hdr: header,
        acpi_rsdp_addr: rsdp.0,
        ..Default::default()
    };
    for (entry, table) in map.iter().zip(parameters.e820_table.iter_mut()) {
        table.addr = entry.start;
        table.size = entry.size;
        table.r#type = if entry.usable { E820_RAM } else { E820_RESERVED };
        parameters.e820_entries += 1;
    }
    memory
        .write_obj(parameters, BOOT_PARAMS_ADDRESS)
        .map_err(BootParamsError::Write)?;
    Ok(EntryPoint::Linux64 {
        address: GuestAddress(loaded.kernel_load.0 + ENTRY_64_OFFSET),
        parameters: BOOT_PARAMS_ADDRESS,
    })
}

/// Narrows a value that is below 4 GiB by construction.
fn to_u32(value: u64) -> u32 {
    u32::try_from(value).unwrap_or(u32::MAX)
}
