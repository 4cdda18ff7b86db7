//! Importing an image: a kernel, an initial RAM file system and a disk, as many of them as there are; without a kernel, a disk that brings
//! its own boot loader, or the CD that a system is installed from.
//!
//! A disk comes from a file or as a stream, packed or in an archive, in any format that `qemu-img` reads. It becomes raw, and is never
//! looked at again for what it might be.

mod archive;
mod archive_disk;
mod boot_sector;
mod cd;
mod disk;
mod error;
mod formats;
mod in_use;
mod part;
mod progress;
mod qemu_img;
mod target;
#[cfg(test)]
mod tests;
mod truncation;
mod unpack;
mod vmdk;
mod vmdk_extent;

use std::fmt;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use api::{Image, Mib};

use self::boot_sector::BootLoader;
use self::error::{source, unfit};
use self::part::Part;
use self::qemu_img::QEMU_IMG;
use self::target::Target;
use super::ImageStore;
use super::digest::Method;
use super::manifest::{BlobRef, Devices, Firmware, Manifest, check_name};
use super::publish::Staging;
use super::verified::open_regular;

pub use self::error::ImportError;
pub use self::progress::{Progress, Step, Watch};
pub use self::target::has_room;

/// The most that a kernel and an initial RAM file system may have, in bytes: what they have is copied into the guest's memory.
const BOOT_FILE_BYTES_MAX: u64 = 1 << 30;
/// The largest disk, in bytes: what the usual file system of Linux holds in one file.
const DISK_BYTES_MAX: u64 = 16 << 40;

/// The format of a disk to import.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskFormat {
    /// As its content says; packed or not.
    Any,
    /// The bytes themselves.
    Raw,
    /// QEMU's copy-on-write format.
    Qcow2,
}

/// Where a disk comes from.
pub enum DiskSource {
    /// A file of this machine.
    File(PathBuf),
    /// What somebody sends, until its end.
    Stream {
        /// What people call it.
        name: String,
        /// The bytes, in order.
        bytes: Box<dyn Read + Send>,
        /// How many there will be, where that is known: it is only shown.
        length: Option<u64>,
    },
}

impl fmt::Debug for DiskSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => f.debug_tuple("File").field(path).finish(),
            Self::Stream { name, .. } => f.debug_tuple("Stream").field(name).finish(),
        }
    }
}

/// A disk to import.
#[derive(Debug)]
pub struct DiskOrder {
    /// The disk, or what it is packed in.
    pub source: DiskSource,
    /// Its format.
    pub format: DiskFormat,
    /// The files that it may name: what it rests on, and what the rest of it is in.
    pub with: Vec<PathBuf>,
}

/// What to import.
#[derive(Debug)]
pub struct Import {
    /// The image's name.
    pub name: String,
    /// What people read.
    pub title: String,
    /// One line about it; empty for none.
    pub summary: String,
    /// The kernel: a bzImage, or an ELF file for x86-64.
    pub kernel: Option<PathBuf>,
    /// The initial RAM file system.
    pub initrd: Option<PathBuf>,
    /// The disk that each instance begins with.
    pub disk: Option<DiskOrder>,
    /// The kernel's command line; nothing where there is no kernel.
    pub command_line: String,
    /// The least memory that a guest of it boots with.
    pub memory_min: Mib,
}

/// Imports an image; one of its name is replaced. Reads and writes as much as the image has, so it belongs on a thread that may block;
/// `watch` hears how far it is, and can end it. Nothing is left behind where it fails.
pub fn import(store: &ImageStore, order: Import, watch: Watch<'_>) -> Result<Image, ImportError> {
    check_name(&order.name)?;
    match (&order.kernel, &order.initrd, &order.disk) {
        (None, _, None) => return Err(ImportError::NothingToBoot),
        (None, Some(_), Some(_)) => return Err(ImportError::InitrdAlone),
        _ => {}
    }
    let kernel = order.kernel.as_deref().map(open_kernel).transpose()?;
    let initrd = order.initrd.as_deref().map(open_boot_file).transpose()?;
    let has_kernel = kernel.is_some();
    let staging = store.stage()?;
    let mut add = |file: Option<Part>, step| {
        file.map(|file| add_copy(&staging, &file, step, watch))
            .transpose()
    };
    let kernel = add(kernel, Step::CopyingKernel)?;
    let initrd = add(initrd, Step::CopyingInitrd)?;
    let (mut disk, mut cd, mut start) = (None, None, Start::default());
    if let Some(order) = order.disk {
        let raw = disk::fetch(order, has_kernel, &staging, watch)?;
        if !has_kernel {
            start = Start::of(&raw)?;
        }
        let whole = Some(seal(&staging, &raw.target, Method::Fsverity, watch)?);
        *(if raw.is_cd { &mut cd } else { &mut disk }) = whole;
    }
    let mut manifest = Manifest {
        version: Manifest::VERSION_MIN,
        name: order.name.clone(),
        title: order.title,
        summary: order.summary,
        kernel,
        initrd,
        disk,
        cd,
        firmware: start.needs_uefi.then_some(Firmware::Uefi),
        devices: start.is_windows.then_some(Devices::Emulated),
        command_line: if has_kernel {
            order.command_line
        } else {
            String::new()
        },
        memory_min_mib: order.memory_min,
        made_from: "import 1".to_owned(),
    };
    manifest.version = manifest.version_needed();
    manifest.check(&order.name).map_err(ImportError::Words)?;
    staging.publish(&manifest)?;
    Ok(store.image(&order.name)?)
}

/// What a disk or a CD needs of the machine that starts from it.
#[derive(Debug, Default)]
struct Start {
    /// Whether it starts by UEFI alone.
    needs_uefi: bool,
    /// Whether it is Windows, which has no drivers for virtio.
    is_windows: bool,
}

impl Start {
    fn of(raw: &disk::RawDisk) -> Result<Self, ImportError> {
        let file = raw.target.file();
        let found = if raw.is_cd {
            cd::boot_loader(file)
        } else {
            boot_sector::boot_loader(file).and_then(|loader| Ok((loader, boot_sector::is_windows(file)?)))
        };
        let (loader, is_windows) = found.map_err(source("read", raw.target.path()))?;
        if loader == BootLoader::None {
            return Err(ImportError::NoBootLoader {
                disk: raw.name.clone(),
            });
        }
        Ok(Self {
            needs_uefi: loader == BootLoader::Uefi,
            is_windows,
        })
    }
}

/// Opens a regular file. A link is followed: whoever names it means what it leads to.
fn open(path: &Path) -> Result<Part, ImportError> {
    let meant = path.canonicalize().map_err(source("find", path))?;
    let file: File = open_regular(&meant).map_err(source("open", path))?;
    Part::whole(file, path.to_owned(), path.display().to_string())
}

fn open_boot_file(path: &Path) -> Result<Part, ImportError> {
    let file = open(path)?;
    match file.length() {
        0 => Err(unfit(path.display(), "empty", "name the right file")),
        1..=BOOT_FILE_BYTES_MAX => Ok(file),
        _ => Err(unfit(
            path.display(),
            "larger than 1 GiB, which is copied into each guest's memory",
            "name the right file",
        )),
    }
}

/// A kernel is a bzImage (boot protocol: `HdrS` at 0x202), or an ELF file for x86-64 (machine 62).
fn open_kernel(path: &Path) -> Result<Part, ImportError> {
    let file = open_boot_file(path)?;
    let head = file.bytes(0, 0x206)?;
    let has = |at: usize, magic: &[u8]| head.get(at..at + magic.len()) == Some(magic);
    if has(0x202, b"HdrS") || (has(0, b"\x7fELF\x02\x01") && has(18, &[62, 0])) {
        return Ok(file);
    }
    Err(unfit(
        path.display(),
        "no Linux kernel for x86-64",
        "name a bzImage (often /boot/vmlinuz-…) or an ELF vmlinux",
    ))
}

fn add_copy(staging: &Staging, file: &Part, step: Step, watch: Watch<'_>) -> Result<BlobRef, ImportError> {
    let target = Target::new(staging.folder().join("copy"))?;
    disk::copy(file, &target, step, watch)?;
    seal(staging, &target, Method::Sha256, watch)
}

/// Puts a whole file into the store.
fn seal(
    staging: &Staging,
    target: &Target,
    method: Method,
    watch: Watch<'_>,
) -> Result<BlobRef, ImportError> {
    let total = target
        .file()
        .metadata()
        .map_err(|err| target.unwritable(err))?
        .len();
    let mut is_cancelled = false;
    let added = staging.add_as(target.path(), method, &mut |done| {
        let goes_on = watch(Progress {
            step: Step::Sealing,
            done,
            total: Some(total),
        });
        is_cancelled = goes_on.is_break();
        goes_on
    });
    if is_cancelled {
        return Err(ImportError::Cancelled);
    }
    Ok(added?)
}

/// The last part of a path, as this system or Windows writes it.
fn base_name(path: &str) -> &str {
    path.rsplit(['/', '\\']).next().unwrap_or(path)
}
