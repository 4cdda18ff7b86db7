//! Converts an input file or stream to a raw disk. Decompression, archive extraction and format conversion
//! are applied in turn, as the content requires.

use std::fs;
use std::io::{BufRead as _, Read};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use super::archive::ArchiveExtractor;
use super::decompress::{CountingReader, decoder_for, decompression_error};
use super::disk_input::{DiskInput, copy, copy_to, staged_input};
use super::error::{input_io_error, invalid_input};
use super::file_slice::FileSlice;
use super::formats::{CompressionFormat, ContainerFormat, DetectedFormat, detect_format, detect_from_header};
use super::progress::{ImportCallback, ImportStep, report_progress};
use super::qemu_img::{self, SourceDisk};
use super::staging_file::{InputStream, StagingFile};
use super::vmdk::{ExtentData, VmdkDescriptor};
use super::{DISK_BYTES_MAX, DiskFormat, DiskImport, DiskSource, ImportError, base_name, in_use, open_input};
use super::{archive_disk, truncation, vmdk_extent};
use crate::images::publish::StagingArea;

/// Limits nesting, such as a compressed archive that contains a compressed disk.
const NESTING_DEPTH_MAX: usize = 5;
/// Maximum number of disks in a backing chain.
const BACKING_CHAIN_MAX: usize = 16;

/// A staged raw disk, ready to be inspected and added to the store.
#[derive(Debug)]
pub(super) struct RawDisk {
    pub(super) target: StagingFile,
    /// Name of the input, for messages.
    pub(super) name: String,
    /// Whether this is a bootable CD, which is attached next to the instance's disk.
    pub(super) is_cd: bool,
}

/// Reads a disk and converts it to raw. Fails if an input file is open for writing or changes meanwhile.
pub(super) fn stage_raw(
    request: DiskImport,
    has_kernel: bool,
    staging: &StagingArea,
    on_progress: ImportCallback<'_>,
) -> Result<RawDisk, ImportError> {
    let mut converter = DiskConverter {
        staging,
        file_count: 0,
        allowed_files: request
            .extra_files
            .iter()
            .map(|path| open_input(path))
            .collect::<Result<_, _>>()?,
        has_kernel,
    };
    let watched = request.extra_files.iter().chain(match &request.source {
        DiskSource::File(path) => Some(path),
        DiskSource::Disposable(_) | DiskSource::Stream { .. } => None,
    });
    let guards: Vec<ChangeGuard> = watched.map(ChangeGuard::new).collect::<Result<_, _>>()?;
    let first = match request.source {
        DiskSource::File(path) => DiskInput::Borrowed(open_input(&path)?),
        DiskSource::Disposable(path) => converter.take(&path)?,
        DiskSource::Stream { name, reader, length } => {
            converter.receive(name, reader, length, on_progress)?
        }
    };
    let raw = converter.convert_to_raw(first, request.format, on_progress)?;
    for guard in guards {
        guard.check()?;
    }
    Ok(raw)
}

/// State of one conversion to raw.
struct DiskConverter<'a> {
    staging: &'a StagingArea,
    /// Number of staging files created so far.
    file_count: usize,
    /// The only files that the disk may refer to: those the user listed, and archive members.
    allowed_files: Vec<FileSlice>,
    has_kernel: bool,
}

impl DiskConverter<'_> {
    fn next_staging_path(&mut self) -> PathBuf {
        self.file_count += 1;
        self.staging.dir().join(format!("disk-{}", self.file_count))
    }

    fn create_staging_file(&mut self) -> Result<StagingFile, ImportError> {
        StagingFile::new(self.next_staging_path())
    }

    /// Moves a file into the staging area. One on another file system is read where it is.
    fn take(&mut self, path: &Path) -> Result<DiskInput, ImportError> {
        let staged = self.next_staging_path();
        if fs::rename(path, &staged).is_err() {
            return Ok(DiskInput::Borrowed(open_input(path)?));
        }

        staged_input(StagingFile::existing(staged)?, path.display().to_string())
    }

    fn convert_to_raw(
        &mut self,
        mut input: DiskInput,
        format: DiskFormat,
        on_progress: ImportCallback<'_>,
    ) -> Result<RawDisk, ImportError> {
        for _ in 0..NESTING_DEPTH_MAX {
            let slice = input.slice().clone();
            let kind = detect_format(&slice)?;
            check_declared_format(&slice, format, kind)?;
            // Skip the check for a disk declared raw: a guest may have written any partition table to it.
            if format != DiskFormat::Raw {
                truncation::check(&slice, kind)?;
            }
            input = match kind {
                DetectedFormat::Compressed(compression) => {
                    self.decompress(&slice, compression, on_progress)?
                }
                DetectedFormat::Tar | DetectedFormat::Zip => self.extract_disk(&slice, on_progress)?,
                DetectedFormat::Unsupported { description, remedy } => {
                    return Err(invalid_input(slice.name(), description, remedy));
                }
                DetectedFormat::Disk(ContainerFormat::Raw) => return self.finish_raw(input, on_progress),
                // With a kernel, a CD image is an ordinary root disk.
                DetectedFormat::Cd => {
                    return Ok(RawDisk {
                        is_cd: !self.has_kernel,
                        ..self.finish_raw(input, on_progress)?
                    });
                }
                DetectedFormat::Disk(ContainerFormat::VmdkDescriptor | ContainerFormat::Vmdk) => {
                    return match VmdkDescriptor::read(&slice)? {
                        Some(descriptor) => self.assemble_vmdk(&slice, &descriptor, on_progress),
                        None => self.convert(&slice, ContainerFormat::Vmdk, on_progress),
                    };
                }
                DetectedFormat::Disk(format) => return self.convert(&slice, format, on_progress),
            };
        }
        Err(invalid_input(
            input.slice().name(),
            "nested in too many archives or layers of compression",
            "extract it and import the disk inside",
        ))
    }

    /// Validates the size of a raw disk and copies it to a staging file, unless it already is one.
    fn finish_raw(
        &mut self,
        input: DiskInput,
        on_progress: ImportCallback<'_>,
    ) -> Result<RawDisk, ImportError> {
        let (slice, staged) = match input {
            DiskInput::Borrowed(slice) => (slice, None),
            DiskInput::Staged(slice, target) => (slice, Some(target)),
        };
        let (length, name) = (slice.length(), slice.name().to_owned());
        if length == 0 || !length.is_multiple_of(512) {
            let description =
                format!("not a raw disk: its size of {length} bytes is not a positive multiple of 512");
            return Err(invalid_input(
                name,
                description,
                "specify the correct file, or download it again if it is truncated",
            ));
        }
        if length > DISK_BYTES_MAX {
            return Err(ImportError::TooLarge { disk: name });
        }
        let target = if let Some(target) = staged {
            target
        } else {
            let target = self.create_staging_file()?;
            copy(&slice, &target, ImportStep::CopyingDisk, on_progress)?;
            target
        };
        Ok(RawDisk {
            target,
            name,
            is_cd: false,
        })
    }

    fn receive(
        &mut self,
        name: String,
        reader: Box<dyn Read + Send>,
        length: Option<u64>,
        on_progress: ImportCallback<'_>,
    ) -> Result<DiskInput, ImportError> {
        let (mut reader, bytes_read) = CountingReader::new(reader);
        let head = reader.fill_buf().map_err(ImportError::Stream)?;
        // Decompress on the fly, so that the compressed data needs no disk space.
        let compression = match detect_from_header(head) {
            Some(DetectedFormat::Compressed(compression)) => Some(compression),
            _ => None,
        };
        let mut content = match compression {
            Some(compression) => decoder_for(reader, compression),
            None => Box::new(reader),
        };
        let map_error = |err| match compression {
            Some(_) => decompression_error(&name, &err),
            None => ImportError::Stream(err),
        };
        let input = InputStream {
            reader: &mut content,
            name: &name,
            step: ImportStep::Receiving,
            progress: &|_| (bytes_read.load(Ordering::Relaxed), length),
            map_error: &map_error,
        };
        let target = self.create_staging_file()?;
        target.copy_from_stream(input, on_progress)?;
        staged_input(target, name)
    }

    fn decompress(
        &mut self,
        slice: &FileSlice,
        compression: CompressionFormat,
        on_progress: ImportCallback<'_>,
    ) -> Result<DiskInput, ImportError> {
        let (compressed, bytes_read) = CountingReader::new(slice.reader());
        let mut content = decoder_for(compressed, compression);
        let input = InputStream {
            reader: &mut content,
            name: slice.name(),
            step: ImportStep::Unpacking,
            progress: &|_| (bytes_read.load(Ordering::Relaxed), Some(slice.length())),
            map_error: &|err| decompression_error(slice.name(), &err),
        };
        let target = self.create_staging_file()?;
        target.copy_from_stream(input, on_progress)?;
        staged_input(target, slice.name().to_owned())
    }

    fn extract_disk(
        &mut self,
        archive: &FileSlice,
        on_progress: ImportCallback<'_>,
    ) -> Result<DiskInput, ImportError> {
        let mut new_file = || self.create_staging_file();
        let members = ArchiveExtractor::new(archive, &mut new_file, on_progress).members()?;
        self.allowed_files
            .extend(members.iter().map(|member| member.slice().clone()));
        archive_disk::select(archive, members)
    }

    fn convert(
        &mut self,
        slice: &FileSlice,
        format: ContainerFormat,
        on_progress: ImportCallback<'_>,
    ) -> Result<RawDisk, ImportError> {
        let (disk, length) = self.resolve_backing_chain(slice, format, on_progress)?;
        let target = self.create_staging_file()?;
        target.set_length(length)?;
        qemu_img::convert(&disk, &target, (0, length), length, on_progress)?;
        Ok(RawDisk {
            target,
            name: slice.name().to_owned(),
            is_cd: false,
        })
    }

    /// Resolves the backing chain of a disk. Returns the chain and its virtual size.
    fn resolve_backing_chain(
        &self,
        slice: &FileSlice,
        format: ContainerFormat,
        on_progress: ImportCallback<'_>,
    ) -> Result<(SourceDisk, u64), ImportError> {
        let mut disks: Vec<SourceDisk> = Vec::new();
        let mut next = Some((slice.clone(), format));
        let mut length = 0;
        while let Some((slice, format)) = next.take() {
            if disks.len() == BACKING_CHAIN_MAX {
                let detected =
                    format!("a disk with more than {BACKING_CHAIN_MAX} files in its backing chain");
                return Err(invalid_input(
                    slice.name(),
                    detected,
                    "flatten it first, for example with `qemu-img convert -O qcow2 DISK OUTPUT`",
                ));
            }
            let disk = SourceDisk {
                slice,
                format,
                backing: None,
            };
            if disk.format == ContainerFormat::Qcow2
                && let Some(reference) = external_data_file(&disk.slice)?
            {
                return Err(ImportError::MissingDependency {
                    disk: disk.slice.name().to_owned(),
                    reference,
                });
            }
            if disk.format != ContainerFormat::Raw {
                let info = qemu_img::inspect(&disk, on_progress)?;
                if info.encrypted {
                    return Err(invalid_input(
                        disk.slice.name(),
                        "encrypted",
                        "decrypt it first with the tool that created it",
                    ));
                }
                if disks.is_empty() {
                    length = info.virtual_size;
                }
                if let Some(reference) = info.backing_filename {
                    if disk.format == ContainerFormat::Vmdk {
                        return Err(vmdk_snapshot_error(disk.slice.name(), &reference));
                    }
                    let base = self.find_allowed_file(disk.slice.name(), &reference)?;
                    let format = match detect_format(&base)? {
                        DetectedFormat::Disk(format) => format,
                        detected => {
                            return Err(invalid_input(
                                base.name(),
                                detected.description(),
                                "extract it first",
                            ));
                        }
                    };
                    truncation::check(&base, DetectedFormat::Disk(format))?;
                    next = Some((base, format));
                }
            }
            disks.push(disk);
        }
        let chain = disks.into_iter().rev().reduce(|base, disk| SourceDisk {
            backing: Some(Box::new(base)),
            ..disk
        });
        chain.map(|disk| (disk, length)).ok_or(ImportError::NothingToBoot)
    }

    /// Finds a file that `disk` refers to among the allowed files, by base name.
    fn find_allowed_file(&self, disk: &str, reference: &str) -> Result<FileSlice, ImportError> {
        let file_name = base_name(reference);
        let matching = self
            .allowed_files
            .iter()
            .find(|file| base_name(file.name()) == file_name);
        matching.cloned().ok_or_else(|| ImportError::MissingDependency {
            disk: disk.to_owned(),
            reference: reference.to_owned(),
        })
    }

    /// Assembles a raw disk from the extents of a VMDK descriptor.
    fn assemble_vmdk(
        &mut self,
        slice: &FileSlice,
        descriptor: &VmdkDescriptor,
        on_progress: ImportCallback<'_>,
    ) -> Result<RawDisk, ImportError> {
        if let Some(parent) = &descriptor.parent {
            return Err(vmdk_snapshot_error(slice.name(), parent));
        }
        // Locate all extents before writing anything.
        let files = descriptor
            .files()
            .map(|file| self.find_allowed_file(slice.name(), file))
            .collect::<Result<Vec<_>, _>>()?;
        let mut files = files.into_iter();
        let total = descriptor.extents.iter().map(|extent| extent.length).sum();
        let target = self.create_staging_file()?;
        target.set_length(total)?;
        let mut offset = 0;
        for extent in &descriptor.extents {
            match &extent.data {
                ExtentData::Zeroes => {}
                ExtentData::Flat { start, .. } => {
                    let file = files.next().ok_or(ImportError::NothingToBoot)?;
                    let extent_slice = file.subslice(*start, extent.length, file.name().to_owned());
                    if extent_slice.length() < extent.length {
                        return Err(invalid_input(file.name(), "truncated", "download it again"));
                    }
                    copy_to(
                        &extent_slice,
                        &target,
                        offset,
                        (ImportStep::Converting, total),
                        on_progress,
                    )?;
                }
                ExtentData::Sparse { .. } => {
                    let file = files.next().ok_or(ImportError::NothingToBoot)?;
                    vmdk_extent::read(&file, extent.length, &mut |bytes, extent_offset| {
                        let offset = offset + extent_offset;
                        target
                            .write(bytes, offset)
                            .map_err(|err| target.write_error(err))?;
                        report_progress(
                            on_progress,
                            ImportStep::Converting,
                            offset + bytes.len() as u64,
                            Some(total),
                        )
                    })?;
                }
            }
            offset += extent.length;
        }
        Ok(RawDisk {
            target,
            name: slice.name().to_owned(),
            is_cd: false,
        })
    }
}

/// Returns the error for a VMDK delta disk, which is not supported.
pub(super) fn vmdk_snapshot_error(disk: &str, parent: &str) -> ImportError {
    invalid_input(
        disk,
        format!("a snapshot (delta disk) of {parent:?}"),
        "delete the VM's snapshots in its hypervisor, or export it as an OVA and import that",
    )
}

const OMIT_FORMAT_REMEDY: &str = "omit --format to detect the format from the content";

/// Rejects a file whose content does not match the declared format, which is probably a mistake.
fn check_declared_format(
    slice: &FileSlice,
    declared: DiskFormat,
    kind: DetectedFormat,
) -> Result<(), ImportError> {
    let is_match = match declared {
        DiskFormat::Auto => true,
        DiskFormat::Raw => matches!(
            kind,
            DetectedFormat::Disk(ContainerFormat::Raw) | DetectedFormat::Cd
        ),
        DiskFormat::Qcow2 => kind == DetectedFormat::Disk(ContainerFormat::Qcow2),
    };
    if is_match {
        return Ok(());
    }
    Err(match declared {
        DiskFormat::Qcow2 => invalid_input(
            slice.name(),
            format!("not a qcow2 disk; it is {}", kind.description()),
            OMIT_FORMAT_REMEDY,
        ),
        DiskFormat::Raw | DiskFormat::Auto => {
            invalid_input(slice.name(), kind.description(), OMIT_FORMAT_REMEDY)
        }
    })
}

/// Returns the name of a qcow2 disk's external data file, if it has one.
///
/// Source: QEMU's `docs/interop/qcow2.txt`, "Header" (incompatible features, bit 2) and "Header extensions"
/// (0x44415441).
pub(super) fn external_data_file(slice: &FileSlice) -> Result<Option<String>, ImportError> {
    const EXTERNAL_DATA_FEATURE: u32 = 1 << 2;
    const DATA_FILE_NAME_EXTENSION: u32 = 0x4441_5441;
    let head = slice.read_vec(0, 64 << 10)?;
    let u32_at = |offset: usize| {
        let bytes = head.get(offset..offset.checked_add(4)?)?;
        Some(u32::from_be_bytes(bytes.try_into().ok()?))
    };
    let version = u32_at(4).unwrap_or(0);
    if version < 3 || u32_at(76).is_none_or(|features| features & EXTERNAL_DATA_FEATURE == 0) {
        return Ok(None);
    }
    let mut offset = u32_at(100)
        .and_then(|length| usize::try_from(length).ok())
        .unwrap_or(104);
    while let (Some(kind @ 1..), Some(length)) = (u32_at(offset), u32_at(offset + 4)) {
        let length = usize::try_from(length).unwrap_or(usize::MAX);
        let Some(end) = (offset + 8).checked_add(length) else {
            break;
        };
        if kind == DATA_FILE_NAME_EXTENSION {
            let name = head.get(offset + 8..end).unwrap_or_default();
            return Ok(Some(String::from_utf8_lossy(name).into_owned()));
        }
        offset = end.next_multiple_of(8);
    }
    // An external data file without a name is left for `qemu-img` to reject.
    Ok(None)
}

/// Detects concurrent writes to an input file.
struct ChangeGuard {
    path: PathBuf,
    initial_fingerprint: (u64, u64, i64, i64),
}

impl ChangeGuard {
    fn new(path: &PathBuf) -> Result<Self, ImportError> {
        let slice = open_input(path)?;
        if let Some(writer) = slice.local_file().and_then(in_use::find_writer) {
            return Err(ImportError::InUse {
                path: path.clone(),
                writer,
            });
        }
        Ok(Self {
            path: path.clone(),
            initial_fingerprint: Self::fingerprint(path)?,
        })
    }

    fn fingerprint(path: &PathBuf) -> Result<(u64, u64, i64, i64), ImportError> {
        let metadata = fs::metadata(path).map_err(input_io_error("stat", path))?;
        Ok((
            metadata.ino(),
            metadata.len(),
            metadata.mtime(),
            metadata.mtime_nsec(),
        ))
    }

    fn check(self) -> Result<(), ImportError> {
        if Self::fingerprint(&self.path)? == self.initial_fingerprint {
            Ok(())
        } else {
            Err(ImportError::InputChanged { path: self.path })
        }
    }
}
