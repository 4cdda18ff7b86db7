//! Files that an OVF package has split into chunks. Source: OVF (DSP0243), "File references".

use std::io;
use std::ops::Range;
use std::sync::Arc;

use super::ImportError;
use super::file_slice::{FileSlice, RangeCallback, RemoteFile};

const NUMBER_DIGITS: usize = 9;

/// Returns the name of a chunk of the file `name`.
pub fn chunk_name(name: &str, number: usize) -> String {
    format!("{name}.{number:0NUMBER_DIGITS$}")
}

/// Splits `disk.vmdk.000000002` into the file's name and the chunk's number.
pub fn parse_chunk_name(name: &str) -> Option<(&str, usize)> {
    let (file_name, number) = name.rsplit_once('.')?;
    let is_chunk = number.len() == NUMBER_DIGITS && number.bytes().all(|byte| byte.is_ascii_digit());
    Some((file_name, number.parse().ok().filter(|_| is_chunk)?))
}

/// Returns a file that reads the chunks in order, without copying them.
pub fn join_chunks(name: &str, chunks: Vec<FileSlice>) -> FileSlice {
    let mut length = 0_u64;
    let placed = chunks.into_iter().map(|chunk| {
        let start = length;
        length = length.saturating_add(chunk.length());
        (start..length, chunk)
    });
    let file = ChunkedFile(placed.collect());
    FileSlice::from_remote(Arc::new(file), name, length)
}

/// Each chunk with its place in the file.
#[derive(Debug)]
struct ChunkedFile(Vec<(Range<u64>, FileSlice)>);

impl ChunkedFile {
    /// Returns the chunks that `range` overlaps, each with its start and the overlap relative to that.
    fn overlaps(&self, range: Range<u64>) -> impl Iterator<Item = (&FileSlice, u64, Range<u64>)> {
        let Range { start, end } = range;
        let first = self.0.partition_point(|(place, _)| place.end <= start);
        let overlapping = (self.0.iter().skip(first)).take_while(move |(place, _)| place.start < end);
        overlapping.map(move |(place, chunk)| {
            (
                chunk,
                place.start,
                start.saturating_sub(place.start)..end.min(place.end) - place.start,
            )
        })
    }
}

impl RemoteFile for ChunkedFile {
    fn read_exact_at(&self, mut buffer: &mut [u8], offset: u64) -> io::Result<()> {
        for (chunk, _, overlap) in self.overlaps(offset..offset.saturating_add(buffer.len() as u64)) {
            let count = chunk.read_at(buffer, overlap.start)?;
            buffer = &mut buffer[count..];
        }
        buffer
            .is_empty()
            .then_some(())
            .ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }

    fn read_ranges(&self, ranges: &[Range<u64>], on_data: RangeCallback<'_>) -> Result<(), ImportError> {
        for (index, range) in ranges.iter().enumerate() {
            for (chunk, start, overlap) in self.overlaps(range.clone()) {
                chunk.read_ranges(&[overlap], &mut |_, bytes, offset| {
                    on_data(index, bytes, start + offset)
                })?;
            }
        }
        Ok(())
    }
}
