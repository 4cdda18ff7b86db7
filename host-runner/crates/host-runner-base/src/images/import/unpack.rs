//! Access to archives and compressed files for the import of whole VMs.

use std::io::{BufReader, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::ImportError;
use super::archive::ArchiveExtractor;
use super::decompress::{CountingReader, decoder_for, decompression_error};
use super::disk::staged_input;
use super::error::invalid_input;
use super::file_slice::FileSlice;
use super::formats::{DetectedFormat, detect_from_header};
use super::progress::{ImportCallback, ImportStep};
use super::staging_file::{InputStream, StagingFile};

/// Every compression format is recognized by this many leading bytes.
const MAGIC_BYTES: usize = 16;
const BUFFER_BYTES: usize = 256 << 10;

/// Returns the members of a tar archive, which are read in place.
///
/// # Errors
/// Also fails if a member is sparse or split into chunks.
pub fn tar_members(archive: &FileSlice) -> Result<Vec<FileSlice>, ImportError> {
    let mut refuse_to_extract = || {
        Err(invalid_input(
            archive.name(),
            "an archive with sparse or split members",
            "extract it with `tar -xf`, join any numbered chunks with `cat`, and import the folder",
        ))
    };
    let mut ignore_progress = |_| std::ops::ControlFlow::Continue(());
    let members =
        ArchiveExtractor::new(archive, &mut refuse_to_extract, &mut ignore_progress).tar_members()?;
    Ok(members.iter().map(|member| member.slice().clone()).collect())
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
