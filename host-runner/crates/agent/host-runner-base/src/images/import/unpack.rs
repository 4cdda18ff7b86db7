//! Access to archives and compressed files for the import of whole VMs.

use std::io::{BufReader, Read};
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::archive::{ArchiveExtractor, corrupt_archive, unreadable_zip};
use super::decompress::{CountingReader, decoder_for, decompression_error};
use super::disk_input::{DiskInput, staged_input};
use super::error::invalid_input;
use super::file_slice::FileSlice;
use super::formats::{
    ContainerFormat, DetectedFormat, EXTRACT_FIRST_REMEDY, detect_format, detect_from_header,
};
use super::progress::{ImportCallback, ImportStep};
use super::staging_file::{InputStream, StagingFile};
use super::{ImportError, base_name};

/// Every compression format is recognized by this many leading bytes.
const MAGIC_BYTES: usize = 16;
const BUFFER_BYTES: usize = 256 << 10;

/// Returns the members of an archive if all can be read in place, and `None` if it has to be [unpacked](unpack_members).
pub fn members_in_place(archive: &FileSlice) -> Result<Option<Vec<FileSlice>>, ImportError> {
    match detect_format(archive)? {
        DetectedFormat::Compressed(_) | DetectedFormat::Zip => return Ok(None),
        // The oldest tar format has no signature.
        DetectedFormat::Tar | DetectedFormat::Disk(ContainerFormat::Raw) => {}
        DetectedFormat::Unsupported { description, remedy } => {
            return Err(invalid_input(archive.name(), description, remedy));
        }
        other => {
            let description = format!("not an archive, but {}", other.description());
            return Err(invalid_input(
                archive.name(),
                description,
                "add it as an image instead",
            ));
        }
    }

    // The extractor asks for a file only for a member that it cannot read in place.
    let mut needs_unpacking = false;
    let mut refuse_file = || {
        needs_unpacking = true;
        let description = "an archive with a sparse file";
        Err(invalid_input(archive.name(), description, EXTRACT_FIRST_REMEDY))
    };
    let mut ignore_progress = |_| ControlFlow::Continue(());
    let members = ArchiveExtractor::new(archive, &mut refuse_file, &mut ignore_progress).members();

    if needs_unpacking {
        return Ok(None);
    }
    Ok(Some(slices(&members?)))
}

/// Returns the members of any archive, extracting them to nameless files in `dir` where necessary.
pub fn unpack_members(
    archive: &FileSlice,
    dir: &Path,
    on_progress: ImportCallback<'_>,
) -> Result<Vec<FileSlice>, ImportError> {
    let mut new_file = || StagingFile::temporary(dir, 0);
    let archive = match detect_format(archive)? {
        DetectedFormat::Compressed(_) => decompress_to(archive, new_file()?, on_progress)?,
        _ => archive.clone(),
    };
    Ok(slices(
        &ArchiveExtractor::new(&archive, &mut new_file, on_progress).members()?,
    ))
}

fn slices(members: &[DiskInput]) -> Vec<FileSlice> {
    members.iter().map(|member| member.slice().clone()).collect()
}

/// Reads up to `bytes_max` of the first member whose name `is_wanted`, without unpacking the others.
pub fn read_member(
    archive: &FileSlice,
    is_wanted: fn(&str) -> bool,
    bytes_max: u64,
) -> Result<Option<Vec<u8>>, ImportError> {
    let corrupt = |err| corrupt_archive(archive, &err);
    let read = |member: &mut dyn Read| {
        let mut content = Vec::new();
        member
            .take(bytes_max)
            .read_to_end(&mut content)
            .map_err(corrupt)?;
        Ok(Some(content))
    };
    if detect_format(archive)? == DetectedFormat::Zip {
        let unreadable = |err| unreadable_zip(archive, err);
        let mut zip = zip::ZipArchive::new(archive.reader()).map_err(unreadable)?;
        let index =
            (0..zip.len()).find(|index| zip.name_for_index(*index).map(base_name).is_some_and(is_wanted));
        return index.map_or(Ok(None), |index| {
            read(&mut zip.by_index(index).map_err(unreadable)?)
        });
    }
    let mut tar = tar::Archive::new(decompressed(archive)?.0);
    for entry in tar.entries().map_err(corrupt)? {
        let mut entry = entry.map_err(corrupt)?;
        if is_wanted(base_name(&String::from_utf8_lossy(&entry.path_bytes()))) {
            return read(&mut entry);
        }
    }
    Ok(None)
}

/// Returns a file's content, decompressed if necessary, and a counter of the bytes read from the file.
pub fn decompressed(slice: &FileSlice) -> Result<(impl Read + use<>, Arc<AtomicU64>), ImportError> {
    let (reader, bytes_read) = CountingReader::new(slice.reader());
    let content: Box<dyn Read> = match detect_from_header(&slice.read_vec(0, MAGIC_BYTES)?) {
        Some(DetectedFormat::Compressed(compression)) => decoder_for(reader, compression),
        _ => Box::new(reader),
    };
    Ok((BufReader::with_capacity(BUFFER_BYTES, content), bytes_read))
}

/// Decompresses a file into `target`, and returns the result.
pub fn decompress_to(
    slice: &FileSlice,
    target: StagingFile,
    on_progress: ImportCallback<'_>,
) -> Result<FileSlice, ImportError> {
    let (mut content, bytes_read) = decompressed(slice)?;
    let input = InputStream {
        reader: &mut content,
        name: slice.name(),
        step: ImportStep::Unpacking,
        progress: &|_| (bytes_read.load(Ordering::Relaxed), Some(slice.length())),
        map_error: &|err| decompression_error(slice.name(), &err),
    };
    target.copy_from_stream(input, on_progress)?;
    Ok(staged_input(target, slice.name().to_owned())?.slice().clone())
}
