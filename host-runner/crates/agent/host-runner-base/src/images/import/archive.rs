//! Reads the members of tar and ZIP archives. An OVA is a tar archive, and so are Vagrant boxes and Incus images.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, Read};

use tar::{Archive, Entry};
use zip::ZipArchive;

use super::archive_disk::is_metadata;
use super::chunks::{join_chunks, parse_chunk_name};
use super::disk_input::{DiskInput, copy_to, staged_input};
use super::error::invalid_input;
use super::file_slice::{FileSlice, SliceReader};
use super::formats::{DetectedFormat, EXTRACT_FIRST_REMEDY, detect_format};
use super::progress::{ImportCallback, ImportStep};
use super::staging_file::{InputStream, StagingFile};
use super::{DISK_BYTES_MAX, ImportError, base_name};

const MEMBERS_MAX: usize = 10_000;
/// Limits the number of extracted files, each of which stays open.
const EXTRACTED_MAX: usize = 500;
/// Smaller files in a ZIP archive are not extracted, unless they are needed.
const ZIP_DISK_BYTES_MIN: u64 = 64 << 10;
/// VMDK descriptors and extents, and the description of a VM.
const NEEDED_EXTENSIONS: [&str; 3] = ["vmdk", "ovf", "mf"];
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

    /// Returns the members. A file in chunks is among them both as its chunks and as a whole.
    pub(super) fn members(self) -> Result<Vec<DiskInput>, ImportError> {
        let archive = self.archive;
        let mut members = match detect_format(archive)? {
            DetectedFormat::Zip => self.zip_members()?,
            _ => self.tar_members()?,
        };
        let mut chunked: BTreeMap<String, BTreeMap<usize, FileSlice>> = BTreeMap::new();
        for slice in members.iter().map(DiskInput::slice) {
            if let Some((name, number)) = parse_chunk_name(slice.name()) {
                chunked
                    .entry(name.to_owned())
                    .or_default()
                    .insert(number, slice.clone());
            }
        }
        for (name, chunks) in chunked {
            if let Some(missing) = (0..chunks.len()).find(|number| !chunks.contains_key(number)) {
                let problem = io::Error::other(format!("chunk {missing} of {name} is missing"));
                return Err(corrupt_archive(archive, &problem));
            }
            members.push(DiskInput::Borrowed(join_chunks(
                &name,
                chunks.into_values().collect(),
            )));
        }
        Ok(members)
    }

    fn tar_members(mut self) -> Result<Vec<DiskInput>, ImportError> {
        let archive = self.archive;
        let corrupt = |err| corrupt_archive(archive, &err);
        let mut members = Vec::new();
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
                } else {
                    members.push(DiskInput::Borrowed(slice));
                }
            }
        }
        Ok(members)
    }

    fn zip_members(mut self) -> Result<Vec<DiskInput>, ImportError> {
        let archive = self.archive;
        let unreadable = |err| unreadable_zip(archive, err);
        let mut zip = ZipArchive::new(archive.reader()).map_err(unreadable)?;
        if zip.len() > MEMBERS_MAX {
            return Err(self.too_many_files());
        }
        let mut members = Vec::new();
        for index in 0..zip.len() {
            let mut file = zip.by_index(index).map_err(unreadable)?;
            let path = String::from_utf8_lossy(file.name_raw()).into_owned();
            let (name, size) = (base_name(&path), file.size());
            let extension = name.rsplit('.').next().unwrap_or_default().to_ascii_lowercase();
            let is_needed =
                NEEDED_EXTENSIONS.contains(&extension.as_str()) || parse_chunk_name(name).is_some();
            if file.is_file()
                && (is_needed || (size >= ZIP_DISK_BYTES_MIN && !is_metadata(name)))
                && !name.starts_with("._")
            {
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

pub(super) fn unreadable_zip(archive: &FileSlice, err: zip::result::ZipError) -> ImportError {
    let (description, remedy) = match err {
        zip::result::ZipError::InvalidArchive(_) => (
            "a ZIP archive that is truncated or corrupt".to_owned(),
            "download it again",
        ),
        err => (
            format!("a ZIP archive that cannot be read: {err}"),
            EXTRACT_FIRST_REMEDY,
        ),
    };
    invalid_input(archive.name(), description, remedy)
}

pub(super) fn corrupt_archive(archive: &FileSlice, err: &io::Error) -> ImportError {
    // The error can quote the damaged bytes.
    let cause = err
        .to_string()
        .replace(|c: char| c.is_control() || c == char::REPLACEMENT_CHARACTER, "");
    invalid_input(
        archive.name(),
        format!("a corrupt archive: {cause}"),
        "download it again and verify it against the published checksum",
    )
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
