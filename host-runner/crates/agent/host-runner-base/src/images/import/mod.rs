//! Image import. An image is a kernel with an optional initrd and disk, a disk with its own boot loader, or
//! a CD.
//!
//! A disk is read from a file or a stream, may be compressed or inside an archive, and may have any format
//! that `qemu-img` reads. It is converted to raw once, and its format is never probed again.

mod archive;
mod archive_disk;
mod boot_sector;
mod chunks;
mod container;
mod decompress;
mod disk;
mod disk_copier;
mod disk_input;
mod el_torito;
mod error;
mod file_slice;
mod formats;
mod in_use;
mod lzop;
mod progress;
mod qemu_img;
mod staging_file;
#[cfg(test)]
mod tests;
mod truncation;
mod unpack;
mod virtual_disk;
mod vmdk;
mod vmdk_extent;

use std::fmt;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use api::{Image, Mib};

use self::boot_sector::BootLoader;
use self::error::{input_io_error, invalid_input};
use self::qemu_img::QEMU_IMG;
use super::ImageStore;
use super::digest::DigestAlgorithm;
use super::locations::{data_bytes, work_space};
use super::manifest::{BlobRef, DeviceModel, ImageFirmware, ImageManifest, check_name};
use super::publish::StagingArea;
use super::verifier::open_regular;
use crate::sys::architecture::is_arm;

pub use self::chunks::{chunk_name, join_chunks, parse_chunk_name};
pub(super) use self::container::{ContainerSource, import_container};
pub use self::disk_copier::DiskCopier;
pub use self::error::ImportError;
pub use self::file_slice::{FileSlice, RangeCallback, RemoteFile};
pub use self::in_use::find_writer;
pub use self::progress::{ImportCallback, ImportProgress, ImportStep};
pub use self::staging_file::{StagingFile, check_free_space};
pub use self::unpack::{decompress_to, decompressed, members_in_place, read_member, unpack_members};
pub use self::virtual_disk::{DeclaredBacking, DeclaredFormat, VirtualDisk};

/// Size limit of a kernel or initrd, which is copied into guest memory.
const BOOT_FILE_BYTES_MAX: u64 = 1 << 30;
/// Size limit of a disk: the maximum file size on ext4.
const DISK_BYTES_MAX: u64 = 16 << 40;

/// Declared format of a disk to import.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskFormat {
    /// Detect the format and any compression from the content.
    Auto,
    Raw,
    Qcow2,
}

/// Where the disk is read from.
pub enum DiskSource {
    /// A file on this host.
    File(PathBuf),
    /// A sparse file that the import may take away. If it is a raw disk, it becomes the image without being copied.
    Disposable(PathBuf),
    /// A stream, which is read to its end.
    Stream {
        /// Name to use in messages.
        name: String,
        reader: Box<dyn Read + Send>,
        /// Expected size in bytes, used only for progress reporting.
        length: Option<u64>,
    },
}

impl fmt::Debug for DiskSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => f.debug_tuple("File").field(path).finish(),
            Self::Disposable(path) => f.debug_tuple("Disposable").field(path).finish(),
            Self::Stream { name, .. } => f.debug_tuple("Stream").field(name).finish(),
        }
    }
}

/// A disk to import.
#[derive(Debug)]
pub struct DiskImport {
    /// The disk, or the archive or compressed file that contains it.
    pub source: DiskSource,
    pub format: DiskFormat,
    /// Additional files that the disk may refer to: backing files and VMDK extents.
    pub extra_files: Vec<PathBuf>,
}

/// Parameters of an image import.
#[derive(Debug)]
pub struct ImportRequest {
    pub name: String,
    /// Display name.
    pub title: String,
    /// One-line description; may be empty.
    pub summary: String,
    /// A bzImage or an x86-64 ELF file.
    pub kernel: Option<PathBuf>,
    pub initrd: Option<PathBuf>,
    /// Base disk for the image's instances.
    pub disk: Option<DiskImport>,
    /// Kernel command line; ignored without a kernel.
    pub command_line: String,
    /// Minimum memory that a guest needs to boot.
    pub memory_min: Mib,
    /// See [`BootFiles::boot_entries`](super::BootFiles::boot_entries). Cannot be combined with a kernel.
    pub boot_entries: Option<Vec<u8>>,
}

/// Imports an image. A failed import leaves nothing behind.
///
/// Reads and writes the entire image, so call it on a thread that may block. `on_progress` receives progress
/// and can cancel.
pub fn import(
    store: &ImageStore,
    request: ImportRequest,
    on_progress: ImportCallback<'_>,
) -> Result<Image, ImportError> {
    check_name(&request.name)?;
    if api::is_container_image(&request.name) {
        let remedy =
            "add a container image with `millpondctl image upload`, or give a disk a name without : and /";
        return Err(invalid_input(
            &request.name,
            "the name of a container image",
            remedy,
        ));
    }
    store.check_may_add(&request.name, false)?;
    match (&request.kernel, &request.initrd, &request.disk) {
        (None, _, None) => return Err(ImportError::NothingToBoot),
        (None, Some(_), Some(_)) => return Err(ImportError::InitrdWithoutKernel),
        _ => {}
    }
    let kernel = request.kernel.as_deref().map(open_kernel).transpose()?;
    let initrd = request.initrd.as_deref().map(open_boot_file).transpose()?;
    let has_kernel = kernel.is_some();
    let size = match request.disk.as_ref().map(|disk| &disk.source) {
        Some(DiskSource::File(path) | DiskSource::Disposable(path)) => Some(data_bytes(path)),
        Some(DiskSource::Stream { length, .. }) => *length,
        None => Some(0),
    };
    let staging = store.stage_for(work_space(size))?;
    let mut add = |file: Option<FileSlice>, step| {
        file.map(|file| add_copy(&staging, &file, step, on_progress))
            .transpose()
    };
    let kernel = add(kernel, ImportStep::CopyingKernel)?;
    let initrd = add(initrd, ImportStep::CopyingInitrd)?;
    let (mut disk, mut cd, mut requirements) = (None, None, BootRequirements::default());
    if let Some(request) = request.disk {
        let raw = disk::stage_raw(request, has_kernel, &staging, on_progress)?;
        if !has_kernel {
            requirements = BootRequirements::detect(&raw)?;
        }
        let blob = Some(finalize_blob(
            &staging,
            &raw.target,
            DigestAlgorithm::Fsverity,
            on_progress,
        )?);
        *(if raw.is_cd { &mut cd } else { &mut disk }) = blob;
    }
    let mut manifest = ImageManifest {
        version: ImageManifest::VERSION_MIN,
        name: request.name.clone(),
        title: request.title,
        summary: request.summary,
        kernel,
        initrd,
        disk,
        cd,
        container: None,
        is_data_cd: requirements.is_data_cd,
        firmware: requirements.needs_uefi.then_some(ImageFirmware::Uefi),
        boot_entries: None,
        devices: requirements.is_windows.then_some(DeviceModel::Emulated),
        command_line: if has_kernel {
            request.command_line
        } else {
            String::new()
        },
        memory_min_mib: request.memory_min,
        made_from: "import 1".to_owned(),
    };
    if let Some(entries) = &request.boot_entries {
        manifest.set_boot_entries(entries);
    }
    manifest.version = manifest.required_version();
    manifest
        .validate(&request.name)
        .map_err(ImportError::InvalidMetadata)?;
    staging.publish(&manifest)?;
    Ok(store.entry_blocking(&request.name)?)
}

/// Virtual hardware that a bootable disk or CD requires.
#[derive(Debug, Default)]
struct BootRequirements {
    /// Whether the boot loader supports only UEFI.
    needs_uefi: bool,
    /// Windows has no virtio drivers and needs emulated devices.
    is_windows: bool,
    /// A CD without a boot loader is still useful in a drive.
    is_data_cd: bool,
}

impl BootRequirements {
    fn detect(raw: &disk::RawDisk) -> Result<Self, ImportError> {
        let file = raw.target.file();
        let detected = if raw.is_cd {
            el_torito::detect_boot_loader(file)
        } else {
            boot_sector::detect_boot_loader(file)
                .and_then(|loader| Ok((loader, boot_sector::is_windows(file)?)))
        };
        let (loader, is_windows) = detected.map_err(input_io_error("read", raw.target.path()))?;
        if loader == BootLoader::None && !raw.is_cd {
            return Err(ImportError::NoBootLoader {
                disk: raw.name.clone(),
            });
        }
        Ok(Self {
            needs_uefi: loader == BootLoader::Uefi,
            is_windows,
            is_data_cd: loader == BootLoader::None,
        })
    }
}

/// Opens a regular file. Follows symbolic links, because the user chose the path.
fn open_input(path: &Path) -> Result<FileSlice, ImportError> {
    let resolved = path.canonicalize().map_err(input_io_error("find", path))?;
    let file: File = open_regular(&resolved).map_err(input_io_error("open", path))?;
    FileSlice::from_file(file, path.to_owned(), path.display().to_string())
}

fn open_boot_file(path: &Path) -> Result<FileSlice, ImportError> {
    let file = open_input(path)?;
    match file.length() {
        0 => Err(invalid_input(path.display(), "empty", "specify the correct file")),
        1..=BOOT_FILE_BYTES_MAX => Ok(file),
        _ => Err(invalid_input(
            path.display(),
            "larger than 1 GiB, the limit for a file that is copied into guest memory",
            "specify the correct file",
        )),
    }
}

/// Opens a kernel, which must be a bzImage (`HdrS` at 0x202, per the boot protocol) or an x86-64 ELF file
/// (`e_machine` 62). On ARM it must be an `Image`, which may be compressed with gzip or wrapped for UEFI.
fn open_kernel(path: &Path) -> Result<FileSlice, ImportError> {
    let file = open_boot_file(path)?;
    let head = file.read_vec(0, 0x206)?;
    let has = |offset: usize, magic: &[u8]| head.get(offset..offset + magic.len()) == Some(magic);
    if is_arm() {
        let is_image = has(0x38, b"ARM\x64") || has(0, b"\x1f\x8b") || has(4, b"zimg");
        let remedy = "specify an arm64 Image (often /boot/vmlinuz-…)";
        return is_image
            .then_some(file)
            .ok_or_else(|| invalid_input(path.display(), "not an ARM64 Linux kernel", remedy));
    }
    if has(0x202, b"HdrS") || (has(0, b"\x7fELF\x02\x01") && has(18, &[62, 0])) {
        return Ok(file);
    }
    Err(invalid_input(
        path.display(),
        "not an x86-64 Linux kernel",
        "specify a bzImage (often /boot/vmlinuz-…) or an ELF vmlinux",
    ))
}

fn add_copy(
    staging: &StagingArea,
    file: &FileSlice,
    step: ImportStep,
    on_progress: ImportCallback<'_>,
) -> Result<BlobRef, ImportError> {
    let target = StagingFile::new(staging.dir().join("copy"))?;
    disk_input::copy(file, &target, step, on_progress)?;
    finalize_blob(staging, &target, DigestAlgorithm::Sha256, on_progress)
}

/// Hashes a finished file and adds it to the store.
fn finalize_blob(
    staging: &StagingArea,
    target: &StagingFile,
    algorithm: DigestAlgorithm,
    on_progress: ImportCallback<'_>,
) -> Result<BlobRef, ImportError> {
    let total = target
        .file()
        .metadata()
        .map_err(|err| target.write_error(err))?
        .len();
    let mut is_cancelled = false;
    let added = staging.add_blob_with(target.path(), algorithm, &mut |done| {
        let flow = on_progress(ImportProgress {
            step: ImportStep::Hashing,
            done,
            total: Some(total),
        });
        is_cancelled = flow.is_break();
        flow
    });
    if is_cancelled {
        return Err(ImportError::Cancelled);
    }
    Ok(added?)
}

/// Returns the last component of a Unix or Windows path.
fn base_name(path: &str) -> &str {
    path.rsplit(['/', '\\']).next().unwrap_or(path)
}
