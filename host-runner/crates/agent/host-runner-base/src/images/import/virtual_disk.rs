//! Opens the disk of a foreign VM, with its backing files and extents, without reading its data.
//!
//! A scan opens hundreds of disks, possibly over a slow link, so the headers of the common formats are read
//! here and not by `qemu-img`.

use std::ops::{ControlFlow, Range};

use api::Firmware;

use super::boot_sector::{BootLoader, detect_boot_loader};
use super::disk::{external_data_file, vmdk_snapshot_error};
use super::error::invalid_input;
use super::file_slice::FileSlice;
use super::formats::{ContainerFormat, DetectedFormat, detect_format};
use super::qemu_img::{self, SourceDisk};
use super::staging_file::StagingFile;
use super::vmdk::{ExtentData, VmdkDescriptor};
use super::{DISK_BYTES_MAX, ImportError, truncation, vmdk_extent};

/// Maximum number of files in a backing chain, which has one for each external snapshot.
const BACKING_CHAIN_MAX: usize = 64;
const SECTOR_BYTES: u64 = 512;
/// The header of a qcow2 disk, with its extensions and backing file name, is within this many bytes.
const QCOW2_HEADER_BYTES: usize = 64 << 10;
/// The partition table is within this many bytes of the start of a disk.
const PARTITION_TABLE_BYTES: u64 = 64 << 10;
const FLATTEN_REMEDY: &str = "flatten it first, for example with `qemu-img convert -O qcow2 DISK OUTPUT`";

/// What a VM's definition says about the format of a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeclaredFormat {
    /// Raw. The content is never examined: the guest may have written any header to it.
    Raw,
    /// Any format with a header, such as qcow2 or VMDK.
    Container,
    /// Nothing; the content decides.
    Unknown,
}

/// What a VM's definition says about the backing file of a disk.
#[derive(Debug)]
pub enum DeclaredBacking {
    /// Nothing; the disk's header decides.
    Unknown,
    /// The disk has none.
    Absent,
    /// This file, with its own format and backing file, whatever the header names.
    File(FileSlice, DeclaredFormat, Box<DeclaredBacking>),
}

/// The guest-visible content of a foreign disk.
#[derive(Debug, Clone)]
pub struct VirtualDisk {
    size: u64,
    /// In order. The gaps between them read as zeroes.
    pub(super) parts: Vec<(Range<u64>, DiskPart)>,
}

/// How a range of a disk is stored.
#[derive(Debug, Clone)]
pub(super) enum DiskPart {
    Raw(FileSlice),
    /// One file of a split VMDK.
    SparseExtent(FileSlice),
    /// A format that `qemu-img` reads. Always the entire disk.
    Container(SourceDisk),
}

/// Opens the file that another one refers to by name. The caller decides which files may be reached.
type Resolver<'a, E> = &'a mut dyn FnMut(&FileSlice, &str) -> Result<FileSlice, E>;

impl VirtualDisk {
    /// Opens a disk. `resolve` receives each file that refers to another, and the name that it uses.
    pub fn open<E: From<ImportError>>(
        slice: FileSlice,
        declared: DeclaredFormat,
        backing: DeclaredBacking,
        resolve: Resolver<'_, E>,
    ) -> Result<Self, E> {
        let name = slice.name().to_owned();
        let format = format_of(&slice, declared)?;
        let descriptor = match format {
            ContainerFormat::Vmdk | ContainerFormat::VmdkDescriptor => VmdkDescriptor::read(&slice)?,
            _ => None,
        };
        let disk = if let Some(descriptor) = descriptor {
            Self::from_extents(&slice, &descriptor, resolve)?
        } else if format == ContainerFormat::Raw {
            Self::whole(slice.length(), DiskPart::Raw(slice))
        } else {
            let (chain, size) = open_chain(slice, format, backing, BACKING_CHAIN_MAX, resolve)?;
            Self::whole(size - size % SECTOR_BYTES, DiskPart::Container(chain))
        };
        match disk.size {
            0 => Err(invalid_input(name, "empty", "copy it again").into()),
            1..=DISK_BYTES_MAX => Ok(disk),
            _ => Err(ImportError::TooLarge { disk: name }.into()),
        }
    }

    fn whole(size: u64, part: DiskPart) -> Self {
        let parts = vec![(0..size, part)];
        Self { size, parts }
    }

    fn from_extents<E: From<ImportError>>(
        slice: &FileSlice,
        descriptor: &VmdkDescriptor,
        resolve: Resolver<'_, E>,
    ) -> Result<Self, E> {
        if let Some(parent) = &descriptor.parent {
            return Err(vmdk_snapshot_error(slice.name(), parent).into());
        }
        let (mut size, mut parts) = (0, Vec::new());
        for extent in &descriptor.extents {
            let range = size..size + extent.length;
            size = range.end;
            match &extent.data {
                ExtentData::Zeroes => {}
                ExtentData::Sparse { file } => {
                    parts.push((range, DiskPart::SparseExtent(resolve(slice, file)?)));
                }
                ExtentData::Flat { file, start } => {
                    let file = resolve(slice, file)?;
                    let data = file.subslice(*start, extent.length, file.name().to_owned());
                    if data.length() < extent.length {
                        return Err(invalid_input(file.name(), "truncated", "copy it again").into());
                    }
                    parts.push((range, DiskPart::Raw(data)));
                }
            }
        }
        Ok(Self { size, parts })
    }

    /// Returns the size that the guest sees, in bytes.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Returns whether the disk is one file without a header, which cannot tell that it is truncated.
    pub fn is_raw(&self) -> bool {
        matches!(self.parts.as_slice(), [(_, DiskPart::Raw(_))])
    }

    /// Returns the firmware that can boot the disk, if its partition table tells.
    pub fn detect_firmware(&self) -> Result<Option<Firmware>, ImportError> {
        let Some((range, part)) = self.parts.first().filter(|(range, _)| range.start == 0) else {
            return Ok(None);
        };
        let length = range.end.min(PARTITION_TABLE_BYTES);
        let head = StagingFile::temporary(&std::env::temp_dir(), length)?;
        let mut write = |bytes: &[u8], offset| head.write(bytes, offset).map_err(|err| head.write_error(err));
        match part {
            DiskPart::Raw(slice) => write(
                &slice.read_vec(0, usize::try_from(length).unwrap_or_default())?,
                0,
            )?,
            DiskPart::SparseExtent(slice) => vmdk_extent::read(slice, length, &mut write)?,
            DiskPart::Container(chain) => {
                qemu_img::convert(chain, &head, (0, length), length, &mut |_| {
                    ControlFlow::Continue(())
                })?;
            }
        }
        Ok(
            match detect_boot_loader(head.file()).map_err(|err| head.write_error(err))? {
                BootLoader::Bios => Some(Firmware::Bios),
                BootLoader::Uefi => Some(Firmware::Uefi),
                BootLoader::None => None,
            },
        )
    }

    /// Rejects a disk that has a file shorter than its tables require. Reads all of those tables.
    pub fn check_complete(&self) -> Result<(), ImportError> {
        let Some((_, DiskPart::Container(top))) = self.parts.first() else {
            return Ok(());
        };
        std::iter::successors(Some(top), |layer| layer.backing.as_deref())
            .filter(|layer| layer.format != ContainerFormat::Raw)
            .try_for_each(|layer| truncation::check(&layer.slice, DetectedFormat::Disk(layer.format)))
    }
}

fn format_of(slice: &FileSlice, declared: DeclaredFormat) -> Result<ContainerFormat, ImportError> {
    if declared == DeclaredFormat::Raw {
        return Ok(ContainerFormat::Raw);
    }
    match detect_format(slice)? {
        DetectedFormat::Disk(ContainerFormat::Raw) | DetectedFormat::Cd
            if declared == DeclaredFormat::Container =>
        {
            Err(invalid_input(
                slice.name(),
                "not in the format that the VM's definition states",
                "copy it again, or correct the definition",
            ))
        }
        DetectedFormat::Cd => Ok(ContainerFormat::Raw),
        DetectedFormat::Disk(format) => Ok(format),
        other => Err(invalid_input(
            slice.name(),
            other.description(),
            "extract it first",
        )),
    }
}

/// Opens a file and its backing files. Also returns the size that the guest sees.
fn open_chain<E: From<ImportError>>(
    slice: FileSlice,
    format: ContainerFormat,
    backing: DeclaredBacking,
    files_max: usize,
    resolve: Resolver<'_, E>,
) -> Result<(SourceDisk, u64), E> {
    if files_max == 0 {
        let description = format!("in a backing chain of more than {BACKING_CHAIN_MAX} files");
        return Err(invalid_input(slice.name(), description, FLATTEN_REMEDY).into());
    }
    let mut disk = SourceDisk {
        slice,
        format,
        backing: None,
    };
    let size = match format {
        ContainerFormat::Raw => disk.slice.length(),
        ContainerFormat::Qcow2 => {
            let header = Qcow2Summary::read(&disk.slice)?;
            let base = match (backing, header.backing) {
                (DeclaredBacking::File(base, declared, below), _) => Some((base, declared, *below)),
                (DeclaredBacking::Unknown, Some((name, declared))) => {
                    Some((resolve(&disk.slice, &name)?, declared, DeclaredBacking::Unknown))
                }
                // Which of the two the guest saw depends on the hypervisor's version.
                (DeclaredBacking::Absent, Some((name, _))) => {
                    let description = format!(
                        "based on {name:?}, although the VM's definition ends the backing chain here"
                    );
                    return Err(
                        invalid_input(disk.slice.name(), description, "correct the definition").into(),
                    );
                }
                (_, None) => None,
            };
            if let Some((base, declared, below)) = base {
                let format = format_of(&base, declared)?;
                disk.backing = Some(Box::new(
                    open_chain(base, format, below, files_max - 1, resolve)?.0,
                ));
            }
            header.size
        }
        _ => standalone_size(&disk)?,
    };
    Ok((disk, size))
}

/// Returns the size of a disk in a format whose backing files are not followed, and fails if it has one.
fn standalone_size(disk: &SourceDisk) -> Result<u64, ImportError> {
    /// Type of a VHD, in its footer and in the copy at the start. QEMU reads one without its parent.
    const VHD_DIFFERENCING: [u8; 4] = [0, 0, 0, 4];
    let name = disk.slice.name();
    if disk.format == ContainerFormat::Vhd {
        let head = disk.slice.read_vec(0, 64)?;
        if head.starts_with(b"conectix") && head.ends_with(&VHD_DIFFERENCING) {
            let remedy = "merge it into its parent in Hyper-V Manager, and import that";
            return Err(invalid_input(name, "a differencing disk", remedy));
        }
    }
    let info = qemu_img::inspect(disk, &mut |_| ControlFlow::Continue(()))?;
    match info.backing_filename {
        _ if info.encrypted => Err(encrypted_error(name)),
        Some(parent) => Err(vmdk_snapshot_error(name, &parent)),
        None => Ok(info.virtual_size),
    }
}

fn encrypted_error(name: &str) -> ImportError {
    invalid_input(
        name,
        "encrypted",
        "decrypt it first with the tool that created it",
    )
}

/// The fields of a qcow2 header that locate the data. Source: QEMU's `docs/interop/qcow2.txt`.
struct Qcow2Summary {
    size: u64,
    backing: Option<(String, DeclaredFormat)>,
}

impl Qcow2Summary {
    fn read(slice: &FileSlice) -> Result<Self, ImportError> {
        const ENCRYPTION_METHOD: Range<usize> = 32..36;
        if let Some(reference) = external_data_file(slice)? {
            let description = format!("a qcow2 disk whose data is in another file, {reference:?}");
            return Err(invalid_input(slice.name(), description, FLATTEN_REMEDY));
        }
        let head = slice.read_vec(0, QCOW2_HEADER_BYTES)?;
        if head.get(ENCRYPTION_METHOD).is_some_and(|method| method != [0; 4]) {
            return Err(encrypted_error(slice.name()));
        }
        Self::parse(&head)
            .ok_or_else(|| invalid_input(slice.name(), "not a valid qcow2 disk", "copy it again"))
    }

    fn parse(head: &[u8]) -> Option<Self> {
        const BACKING_FORMAT_EXTENSION: usize = 0xe279_2aca;
        const VERSION_2_HEADER_BYTES: usize = 72;
        let field = |offset: usize, length: usize| head.get(offset..offset.checked_add(length)?);
        let u64_at = |offset| Some(u64::from_be_bytes(field(offset, 8)?.try_into().ok()?));
        let u32_at = |offset| usize::try_from(u32::from_be_bytes(field(offset, 4)?.try_into().ok()?)).ok();
        let (size, name_offset) = (u64_at(24)?, usize::try_from(u64_at(8)?).ok()?);
        if name_offset == 0 || u32_at(16)? == 0 {
            return Some(Self { size, backing: None });
        }
        let name = String::from_utf8(field(name_offset, u32_at(16)?)?.to_vec()).ok()?;
        let mut declared = DeclaredFormat::Unknown;
        let mut offset = if u32_at(4)? < 3 {
            VERSION_2_HEADER_BYTES
        } else {
            u32_at(100)?
        };
        while offset < name_offset && u32_at(offset)? != 0 {
            let data = field(offset + 8, u32_at(offset + 4)?)?;
            if u32_at(offset)? == BACKING_FORMAT_EXTENSION {
                declared = if data == b"raw" {
                    DeclaredFormat::Raw
                } else {
                    DeclaredFormat::Container
                };
            }
            offset += 8 + data.len().next_multiple_of(8);
        }
        Some(Self {
            size,
            backing: Some((name, declared)),
        })
    }
}
