//! Reads the members of tar and ZIP archives. An OVA is a tar archive, and so are Vagrant boxes and Incus images.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, Read};

use tar::{Archive, Entry};
use zip::ZipArchive;

use super::archive_disk::is_metadata;
use super::disk::{DiskInput, copy_to, staged_input};
use super::error::invalid_input;
use super::file_slice::{FileSlice, SliceReader};
use super::formats::EXTRACT_FIRST_REMEDY;
use super::progress::{ImportCallback, ImportStep};
use super::staging_file::{InputStream, StagingFile};
use super::{DISK_BYTES_MAX, ImportError, base_name};

const MEMBERS_MAX: usize = 10_000;
/// Limits the number of extracted files, each of which stays open.
const EXTRACTED_MAX: usize = 500;
/// Smaller files in a ZIP archive are not extracted, except VMDK descriptors and extents.
const ZIP_DISK_BYTES_MIN: u64 = 64 << 10;
/// Limits the in-memory map of a sparse member.
const SPARSE_EXTENTS_MAX: u64 = 1 << 22;
const TAR_BLOCK_BYTES: u64 = 512;

/// Makes the members of an archive readable. Members stored contiguously are read in place; the others are
/// extracted to staging files.
pub(super) struct ArchiveExtractor<'a, 'w> {
    archive: &'a FileSlice,
    new_file: &'a mut dyn FnMut() -> Result<StagingFile, ImportError>,
    on_progress: ImportCallback<'w>,
    extracted: usize,
}

impl<'a, 'w> ArchiveExtractor<'a, 'w> {
    pub(super) fn new(
        archive: &'a FileSlice,
        new_file: &'a mut dyn FnMut() -> Result<StagingFile, ImportError>,
        on_progress: ImportCallback<'w>,
    ) -> Self {
        Self {
            archive,
            new_file,
            on_progress,
            extracted: 0,
        }
    }

    pub(super) fn tar_members(mut self) -> Result<Vec<DiskInput>, ImportError> {
        let archive = self.archive;
        let corrupt = |err| corrupt_archive(archive, &err);
        let mut members = Vec::new();
        let mut chunked: BTreeMap<String, BTreeMap<usize, FileSlice>> = BTreeMap::new();
        let mut tar = Archive::new(archive.reader());
        for (index, entry) in tar.entries_with_seek().map_err(corrupt)?.enumerate() {
            let mut entry = entry.map_err(corrupt)?;
            if index == MEMBERS_MAX {
                return Err(self.too_many_files());
            }
            let kind = entry.header().entry_type();
            let path = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
            let (name, start, length) = (base_name(&path), entry.raw_file_position(), entry.size());
            if kind.is_gnu_sparse() {
                members.push(self.extract(name, &mut entry, length)?);
            } else if kind.is_file() {
                let slice = archive.subslice(start, length, name.to_owned());
                if slice.length() < length {
                    return Err(corrupt(io::Error::other(format!("truncated in member {path:?}"))));
                }
                if let Some(size) = pax_sparse_size(&mut entry).map_err(corrupt)? {
                    members.push(self.expand_sparse(&slice, size)?);
                } else if let Some((file_name, number)) = ovf_chunk(name) {
                    chunked
                        .entry(file_name.to_owned())
                        .or_default()
                        .insert(number, slice);
                } else {
                    members.push(DiskInput::Borrowed(slice));
                }
            }
        }
        for (name, chunks) in chunked {
            members.push(self.join_chunks(name, &chunks)?);
        }
        Ok(members)
    }

    pub(super) fn zip_members(mut self) -> Result<Vec<DiskInput>, ImportError> {
        let archive = self.archive;
        let unreadable = |err: zip::result::ZipError| match err {
            zip::result::ZipError::InvalidArchive(_) => invalid_input(
                archive.name(),
                "a ZIP archive that is truncated or corrupt",
                "download it again",
            ),
            err => invalid_input(
                archive.name(),
                format!("a ZIP archive that cannot be read: {err}"),
                EXTRACT_FIRST_REMEDY,
            ),
        };
        let mut zip = ZipArchive::new(archive.reader()).map_err(unreadable)?;
        if zip.len() > MEMBERS_MAX {
            return Err(self.too_many_files());
        }
        let mut members = Vec::new();
        for index in 0..zip.len() {
            let mut file = zip.by_index(index).map_err(unreadable)?;
            let path = String::from_utf8_lossy(file.name_raw()).into_owned();
            let (name, size) = (base_name(&path), file.size());
            let is_vmdk = name
                .rsplit('.')
                .next()
                .is_some_and(|extension| extension.eq_ignore_ascii_case("vmdk"));
            if file.is_file() && !is_metadata(name) && (size >= ZIP_DISK_BYTES_MIN || is_vmdk) {
                members.push(self.extract(name, &mut file, size)?);
            }
        }
        Ok(members)
    }

    fn create_staging_file(&mut self) -> Result<StagingFile, ImportError> {
        self.extracted += 1;
        if self.extracted > EXTRACTED_MAX {
            return Err(self.too_many_files());
        }
        (self.new_file)()
    }

    fn too_many_files(&self) -> ImportError {
        invalid_input(
            self.archive.name(),
            "an archive with too many files to be a disk image",
            EXTRACT_FIRST_REMEDY,
        )
    }

    fn extract(&mut self, name: &str, reader: &mut dyn Read, length: u64) -> Result<DiskInput, ImportError> {
        let (archive, target) = (self.archive, self.create_staging_file()?);
        let input = InputStream {
            reader,
            name,
            step: ImportStep::Unpacking,
            progress: &|offset| (offset, Some(length)),
            map_error: &|err| corrupt_archive(archive, &err),
        };
        target.copy_from_stream(input, self.on_progress)?;
        staged_input(target, name.to_owned())
    }

    fn join_chunks(
        &mut self,
        name: String,
        chunks: &BTreeMap<usize, FileSlice>,
    ) -> Result<DiskInput, ImportError> {
        if let Some(missing) = (0..chunks.len()).find(|number| !chunks.contains_key(number)) {
            let problem = io::Error::other(format!("chunk {missing} of {name} is missing"));
            return Err(corrupt_archive(self.archive, &problem));
        }
        let total = chunks.values().map(FileSlice::length).sum();
        let target = self.create_staging_file()?;
        target.set_length(total)?;
        let mut offset = 0;
        for chunk in chunks.values() {
            copy_to(
                chunk,
                &target,
                offset,
                (ImportStep::Unpacking, total),
                self.on_progress,
            )?;
            offset += chunk.length();
        }
        staged_input(target, name)
    }

    fn expand_sparse(&mut self, slice: &FileSlice, size: u64) -> Result<DiskInput, ImportError> {
        let name = slice.name().to_owned();
        if size > DISK_BYTES_MAX {
            return Err(ImportError::TooLarge { disk: name });
        }
        let (extents, mut data_offset) =
            sparse_map(slice).map_err(|err| corrupt_archive(self.archive, &err))?;
        let target = self.create_staging_file()?;
        target.set_length(size)?;
        for (offset, length) in extents {
            let data = slice.subslice(data_offset, length, name.clone());
            if data.length() < length || offset.saturating_add(length) > size {
                let problem = io::Error::other(format!("the sparse map of {name} is invalid"));
                return Err(corrupt_archive(self.archive, &problem));
            }
            copy_to(
                &data,
                &target,
                offset,
                (ImportStep::Unpacking, size),
                self.on_progress,
            )?;
            data_offset += length;
        }
        staged_input(target, name)
    }
}

fn corrupt_archive(archive: &FileSlice, err: &io::Error) -> ImportError {
    invalid_input(
        archive.name(),
        format!("a corrupt archive: {err}"),
        "download it again and verify it against the published checksum",
    )
}

/// Splits `disk.vmdk.000000002` into the file's name and the chunk's number. Source: OVF (DSP0243), "File references".
fn ovf_chunk(name: &str) -> Option<(&str, usize)> {
    let (file_name, number) = name.rsplit_once('.')?;
    let is_chunk = number.len() == 9 && number.bytes().all(|byte| byte.is_ascii_digit());
    Some((file_name, number.parse().ok().filter(|_| is_chunk)?))
}

/// Returns the real size of a member in sparse format 1.0, which bsdtar writes by default and GNU tar with
/// `--format=pax --sparse`.
fn pax_sparse_size(entry: &mut Entry<'_, SliceReader>) -> io::Result<Option<u64>> {
    for extension in entry.pax_extensions()?.into_iter().flatten() {
        let extension = extension?;
        match extension.key() {
            Ok("GNU.sparse.realsize") => {
                let size = extension.value().map_err(io::Error::other)?;
                return size.parse().map(Some).map_err(io::Error::other);
            }
            Ok("GNU.sparse.size") => {
                return Err(io::Error::other("sparse formats before 1.0 are not supported"));
            }
            _ => {}
        }
    }
    Ok(None)
}

/// Returns the offset and length of each data extent, and the position at which their data starts.
///
/// The member starts with decimal lines: the number of extents, then two lines for each, padded to a block
/// boundary.
fn sparse_map(slice: &FileSlice) -> io::Result<(Vec<(u64, u64)>, u64)> {
    const LINE_BYTES_MAX: u64 = 21;
    let mut reader = BufReader::new(slice.reader());
    let mut consumed = 0;
    let mut number = || {
        let mut line = String::new();
        consumed += (&mut reader).take(LINE_BYTES_MAX).read_line(&mut line)? as u64;
        line.trim_end().parse::<u64>().map_err(io::Error::other)
    };
    let count = number()?;
    if count > SPARSE_EXTENTS_MAX {
        return Err(io::Error::other("a sparse file has too many extents"));
    }
    let extents = (0..count)
        .map(|_| Ok((number()?, number()?)))
        .collect::<io::Result<_>>()?;
    Ok((extents, consumed.next_multiple_of(TAR_BLOCK_BYTES)))
}
