//! The VM definitions and archives of other hypervisors.
//!
//! Each reader turns a definition into a [`ForeignVm`]: a proposed instance spec, the locations of the disks,
//! and a note for everything that affects the guest and does not carry over. A reader only describes what the
//! source had; the `draft` module decides, for all formats alike, how that maps to an instance.
//!
//! [`export`] writes such definitions for an instance.
//!
//! All input is untrusted. The crate opens no files and no connections, and checks every location that it
//! returns.

#![warn(missing_docs)]

mod draft;
mod error;
pub mod export;
pub mod libvirt;
mod location;
mod name;
mod notes;
pub mod ovf;
pub mod proxmox;
mod text;
pub mod vhdx;
mod vm;
pub mod vma;
mod vmware;
pub mod vmx;
mod xml;

use api_types::VmFormat;

pub use error::FormatError;
pub use location::{Compression, DiskFormat, ForeignFile, Location, is_same_file_name};
pub use name::instance_name;
pub use vm::{BackingChain, ForeignDisk, ForeignVm};

/// Maximum size of a definition or manifest.
pub const DEFINITION_BYTES_MAX: usize = 4 << 20;

/// Returns the format of a file that defines a VM, or `None` for any other file. `head` is the start of the
/// file, which decides for the extensions that other programs use too.
pub fn detect(file_name: &str, head: &[u8]) -> Option<VmFormat> {
    let name = file_name.to_ascii_lowercase();
    // Without its zero bytes, UTF-16 can be searched like UTF-8.
    let text = || String::from_utf8_lossy(head).replace('\0', "");
    match name.rsplit_once('.')? {
        (_, "ova" | "ovf") => Some(VmFormat::Ovf),
        (_, "vmx" | "vmtx") => Some(VmFormat::Vmx),
        (_, "vhdx" | "vhd" | "avhdx" | "avhd") => Some(VmFormat::Vhdx),
        (_, "vma") => Some(VmFormat::Vma),
        (stem, "zst" | "gz" | "lzo") if matches!(stem.rsplit_once('.'), Some((_, "vma"))) => {
            Some(VmFormat::Vma)
        }
        (stem, "gz" | "xz" | "zst" | "bz2" | "zip") if matches!(stem.rsplit_once('.'), Some((_, "ova"))) => {
            Some(VmFormat::Ovf)
        }
        (_, "xml") if text().contains("<domain") => Some(VmFormat::Libvirt),
        (_, "conf") if proxmox::resembles_config(&text()) => Some(VmFormat::Proxmox),
        _ => None,
    }
}
