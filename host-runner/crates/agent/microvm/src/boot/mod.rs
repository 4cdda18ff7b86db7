//! Direct kernel boot: loads the kernel, initrd and command line, and writes the boot parameters.
//!
//! A bzImage boots through the Linux 64-bit boot protocol, and an ELF kernel through PVH.

mod debug_info;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
mod linux;
mod pvh;
mod sparse_reader;
#[cfg(test)]
mod test_elf;

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::path::{Path, PathBuf};

use linux_loader::loader::{BzImage, Elf, KernelLoader, KernelLoaderResult, PvhBootCapability};
use vm_memory::{Bytes, GuestAddress};

use crate::config::BootConfig;
use crate::cpu::EntryPoint;
use crate::memory::{self, GuestMemory, HIGH_MEMORY_START, LOW_MEMORY_END};

use self::sparse_reader::SparseReader;

/// Guest address of the command line.
const CMDLINE_ADDRESS: GuestAddress = GuestAddress(0x2_0000);
/// Size of the kernel's command line buffer, including the terminating NUL.
pub const COMMAND_LINE_MAX: usize = 2048;
/// Guest address of the boot parameters (zero page) or the PVH start info.
const BOOT_PARAMS_ADDRESS: GuestAddress = GuestAddress(0x7000);

/// Errors from loading the kernel and initrd.
#[derive(Debug, thiserror::Error)]
pub enum BootError {
    /// A file could not be opened or read.
    #[error("cannot read {role} {}", path.display())]
    Read {
        /// Role of the file: the kernel or the initrd.
        role: &'static str,
        /// Path of the file.
        path: PathBuf,
        /// Underlying I/O error.
        #[source]
        err: io::Error,
    },
    /// The kernel image has an unknown format.
    #[error("{} is neither a bzImage nor an ELF kernel", path.display())]
    UnknownFormat {
        /// Path of the kernel image.
        path: PathBuf,
    },
    /// The loader rejected the kernel image.
    #[error("cannot load the kernel {}", path.display())]
    Load {
        /// Path of the kernel image.
        path: PathBuf,
        /// Underlying loader error.
        #[source]
        err: linux_loader::loader::Error,
    },
    /// The kernel has no supported entry point.
    #[error("the kernel {} {reason}", path.display())]
    NoEntryPoint {
        /// Path of the kernel image.
        path: PathBuf,
        /// What the kernel lacks, phrased to follow its path in the message.
        reason: &'static str,
    },
    /// The initrd does not fit in guest memory.
    #[error("the initrd {} ({} MiB) does not fit next to the kernel in {memory_mib} MiB of memory", path.display(), size.div_ceil(1 << 20))]
    InitrdTooLarge {
        /// Path of the initrd.
        path: PathBuf,
        /// Size of the initrd in bytes.
        size: u64,
        /// Guest memory size in MiB.
        memory_mib: u32,
    },
    /// The command line is too long.
    #[error("the kernel command line is {0} bytes long; the limit is {max}", max = COMMAND_LINE_MAX - 1)]
    CommandLineTooLong(usize),
    /// The command line contains a NUL byte.
    #[error("the kernel command line contains a NUL byte")]
    CommandLineContainsNul,
    /// Writing to guest memory failed.
    #[error("cannot write the boot parameters")]
    Write(#[source] vm_memory::GuestMemoryError),
}

/// An entry of the memory map passed to the kernel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MemoryMapEntry {
    /// Guest-physical start address.
    pub start: u64,
    /// Size in bytes.
    pub size: u64,
    /// Whether the range is usable RAM rather than reserved.
    pub usable: bool,
}

/// Location of the initrd in guest memory.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Initrd {
    pub address: GuestAddress,
    pub size: u64,
}

/// Loads the kernel, initrd and command line into guest memory and returns the boot vCPU's entry point.
///
/// `rsdp` is the address of the ACPI RSDP.
pub fn load(boot: &BootConfig, memory: &GuestMemory, rsdp: GuestAddress) -> Result<EntryPoint, BootError> {
    write_command_line(&boot.command_line, memory)?;
    let mut kernel = open("the kernel", &boot.kernel)?;
    let loaded = load_kernel(&mut kernel, boot, memory)?;
    let initrd_limit = loaded
        .setup_header
        .map_or(u64::from(u32::MAX), |header| header.initrd_addr_max.into());
    let kernel_end = linux::kernel_end(&loaded);
    let initrd = match &boot.initrd {
        Some(path) => {
            let mut file = open("the initrd", path)?;
            Some(load_initrd(path, &mut file, memory, kernel_end, initrd_limit)?)
        }
        None => None,
    };
    write_boot_params(boot, memory, &loaded, initrd, rsdp)
}

/// Writes the boot parameters for the protocol that the kernel supports, and returns its entry point.
fn write_boot_params(
    boot: &BootConfig,
    memory: &GuestMemory,
    loaded: &KernelLoaderResult,
    initrd: Option<Initrd>,
    rsdp: GuestAddress,
) -> Result<EntryPoint, BootError> {
    let map = memory_map(memory);
    match (loaded.setup_header, loaded.pvh_boot_cap) {
        (Some(header), _) => linux::write_zero_page(memory, loaded, header, initrd, rsdp, &map)
            .map_err(|error| error.with_path(&boot.kernel)),
        (None, PvhBootCapability::PvhEntryPresent(address)) => {
            let start_info = pvh::write_start_info(memory, initrd, rsdp, &map).map_err(BootError::Write)?;
            Ok(EntryPoint::Pvh { address, start_info })
        }
        (None, _) => Err(BootError::NoEntryPoint {
            path: boot.kernel.clone(),
            reason: "has no PVH entry point (CONFIG_PVH); use its bzImage instead",
        }),
    }
}

fn open(role: &'static str, path: &Path) -> Result<File, BootError> {
    File::open(path).map_err(|err| BootError::Read {
        role,
        path: path.to_owned(),
        err,
    })
}

fn load_kernel(
    kernel: &mut File,
    boot: &BootConfig,
    memory: &GuestMemory,
) -> Result<KernelLoaderResult, BootError> {
    const ELF_MAGIC: [u8; 4] = *b"\x7fELF";
    let path = &boot.kernel;
    let read_error = |err| BootError::Read {
        role: "the kernel",
        path: path.clone(),
        err,
    };
    let mut magic = [0; 4];
    kernel.read_exact(&mut magic).map_err(read_error)?;
    kernel.seek(SeekFrom::Start(0)).map_err(read_error)?;
    let start = GuestAddress(HIGH_MEMORY_START);
    if magic == ELF_MAGIC {
        let mapped = map_debug_info(kernel, memory);
        let mut kernel = SparseReader::new(kernel, mapped);
        return Elf::load(memory, None, &mut kernel, Some(start)).map_err(|err| BootError::Load {
            path: path.clone(),
            err,
        });
    }
    match BzImage::load(memory, None, kernel, Some(start)) {
        Ok(loaded) => Ok(loaded),
        Err(linux_loader::loader::Error::Bzimage(linux_loader::loader::bzimage::Error::InvalidBzImage)) => {
            Err(BootError::UnknownFormat { path: path.clone() })
        }
        Err(err) => Err(BootError::Load {
            path: path.clone(),
            err,
        }),
    }
}

/// Maps the kernel's debug sections into guest memory directly from the file, and returns the mapped file
/// ranges.
///
/// A range that cannot be mapped, for example because guest memory is shared, is copied with the rest of the
/// kernel.
fn map_debug_info(kernel: &File, memory: &GuestMemory) -> Vec<Range<u64>> {
    let extents = debug_info::find_extents(kernel).into_iter();
    extents
        .filter(|extent| memory::map_file(memory, GuestAddress(extent.address), kernel, &extent.file).is_ok())
        .map(|extent| extent.file)
        .collect()
}

fn write_command_line(text: &str, memory: &GuestMemory) -> Result<(), BootError> {
    if text.len() >= COMMAND_LINE_MAX {
        return Err(BootError::CommandLineTooLong(text.len()));
    }
    if text.contains('\0') {
        return Err(BootError::CommandLineContainsNul);
    }
    memory
        .write_slice(text.as_bytes(), CMDLINE_ADDRESS)
        .map_err(BootError::Write)?;
    memory
        .write_obj(0_u8, GuestAddress(CMDLINE_ADDRESS.0 + text.len() as u64))
        .map_err(BootError::Write)
}

/// Loads the initrd at the highest address that the kernel can reach, which leaves space below it for the
/// kernel to decompress.
fn load_initrd(
    path: &Path,
    file: &mut File,
    memory: &GuestMemory,
    kernel_end: u64,
    limit: u64,
) -> Result<Initrd, BootError> {
    const PAGE_SIZE: u64 = 4096;
    let read_error = |err| BootError::Read {
        role: "the initrd",
        path: path.to_owned(),
        err,
    };
    let size = file.seek(SeekFrom::End(0)).map_err(read_error)?;
    file.seek(SeekFrom::Start(0)).map_err(read_error)?;
    let too_large = || BootError::InitrdTooLarge {
        path: path.to_owned(),
        size,
        memory_mib: memory::size_mib(memory),
    };
    let low_end = memory::layout(memory::size_mib(memory))
        .first()
        .map_or(0, |range| range.end);
    let end = low_end.min(limit.saturating_add(1));
    let start = end
        .checked_sub(size)
        .map(|start| start & !(PAGE_SIZE - 1))
        .ok_or_else(too_large)?;
    if start < kernel_end {
        return Err(too_large());
    }
    let length = usize::try_from(size).map_err(|_| too_large())?;
    let address = GuestAddress(start);
    memory
        .read_exact_volatile_from(address, file, length)
        .map_err(|err| read_error(io::Error::other(err)))?;
    Ok(Initrd { address, size })
}

/// Builds the guest-physical memory map for the kernel.
fn memory_map(memory: &GuestMemory) -> Vec<MemoryMapEntry> {
    let mut map = vec![
        MemoryMapEntry {
            start: 0,
            size: LOW_MEMORY_END,
            usable: true,
        },
        MemoryMapEntry {
            start: LOW_MEMORY_END,
            size: HIGH_MEMORY_START - LOW_MEMORY_END,
            usable: false,
        },
    ];
    for range in memory::layout(memory::size_mib(memory)) {
        let start = range.start.max(HIGH_MEMORY_START);
        map.push(MemoryMapEntry {
            start,
            size: range.end - start,
            usable: true,
        });
    }
    map
}

#[cfg(test)]
mod tests;
