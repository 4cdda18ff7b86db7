//! Copies sparse files, such as disk images, using reflinks if possible and preserving holes otherwise.

use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::ops::{ControlFlow, Range};
use std::os::unix::fs::FileExt as _;

use rustix::io::Errno;

/// Size of each read.
const CHUNK_BYTES: usize = 1 << 20;
/// Granularity at which zeroes become holes: the block size of most file systems.
const BLOCK_BYTES: usize = 4096;

/// Error from copying a sparse file.
#[derive(Debug, thiserror::Error)]
pub enum SparseCopyError {
    /// Reading the source failed.
    #[error("cannot read")]
    Read(#[source] io::Error),
    /// Writing the destination failed.
    #[error("cannot write")]
    Write(#[source] io::Error),
    /// The progress callback cancelled the copy.
    #[error("cancelled")]
    Cancelled,
}

/// Called after each chunk with the percentage completed (0 to 100, never decreasing). Returning `Break`
/// cancels the operation.
pub type ProgressCallback<'a> = &'a mut dyn FnMut(u8) -> ControlFlow<()>;

/// Copies `from` into the empty file `to`, as a reflink if the file system supports it. Otherwise only the
/// data regions are copied, and all-zero blocks become holes too, because some file systems do not report
/// holes and a disk may be mostly zeroes.
pub fn copy(
    from: &mut File,
    to: &mut File,
    on_progress: ProgressCallback<'_>,
) -> Result<(), SparseCopyError> {
    if reflink(from, to) {
        // The copy is complete, so it is too late to cancel.
        let _ignored = on_progress(100);
        return Ok(());
    }
    let length = from.metadata().map_err(SparseCopyError::Read)?.len();
    to.set_len(length).map_err(SparseCopyError::Write)?;
    read_data(from, 0..length, &mut |chunk, offset| {
        write_data(to, chunk, offset).map_err(SparseCopyError::Write)?;
        let done = u128::from(offset) + chunk.len() as u128;
        let percent = u8::try_from(done * 100 / u128::from(length.max(1))).unwrap_or(100);
        if on_progress(percent).is_break() {
            return Err(SparseCopyError::Cancelled);
        }
        Ok(())
    })
}

/// Makes the empty file `to` a reflink of `from`. Returns whether that succeeded.
pub fn reflink(from: &File, to: &File) -> bool {
    rustix::fs::ioctl_ficlone(to, from).is_ok()
}

/// Receives a chunk of data and its offset in the file.
pub type ChunkCallback<'a, E> = &'a mut dyn FnMut(&[u8], u64) -> Result<(), E>;

/// Reads a range of a file in order, in chunks of at most 1 MiB, skipping holes.
pub fn read_data<E: From<SparseCopyError>>(
    from: &File,
    range: Range<u64>,
    on_chunk: ChunkCallback<'_, E>,
) -> Result<(), E> {
    let mut chunk = vec![0; CHUNK_BYTES];
    let mut offset = range.start;
    while let Some((start, end)) = next_data_region(from, offset, range.end)? {
        offset = start;
        while offset < end {
            let chunk_len = usize::try_from(end - offset)
                .unwrap_or(CHUNK_BYTES)
                .min(CHUNK_BYTES);
            let read = from
                .read_at(chunk.get_mut(..chunk_len).unwrap_or_default(), offset)
                .map_err(SparseCopyError::Read)?;
            if read == 0 {
                return Err(SparseCopyError::Read(io::ErrorKind::UnexpectedEof.into()).into());
            }
            on_chunk(chunk.get(..read).unwrap_or_default(), offset)?;
            offset += read as u64;
        }
    }
    Ok(())
}

/// Writes the non-zero blocks of `bytes` to a region of `to` that is still a hole. Returns the number of
/// bytes written.
pub fn write_data(to: &File, bytes: &[u8], offset: u64) -> io::Result<u64> {
    let mut written = 0;
    // `begin..end` is the pending run of non-zero data.
    let (mut begin, mut end) = (0, 0);
    let mut flush = |begin: usize, end: usize| -> io::Result<()> {
        written += (end - begin) as u64;
        to.write_all_at(bytes.get(begin..end).unwrap_or_default(), offset + begin as u64)
    };
    while end < bytes.len() {
        // Align to the file's blocks, regardless of where `bytes` starts.
        let aligned = BLOCK_BYTES - usize::try_from((offset + end as u64) % BLOCK_BYTES as u64).unwrap_or(0);
        let next = bytes.len().min(end + aligned);
        if is_zero(bytes.get(end..next).unwrap_or_default()) {
            if begin < end {
                flush(begin, end)?;
            }
            begin = next;
        }
        end = next;
    }
    if begin < end {
        flush(begin, end)?;
    }
    Ok(written)
}

/// Returns about how many of `bytes` [`write_data`] would write.
pub fn data_length(bytes: &[u8]) -> u64 {
    let blocks = bytes.chunks(BLOCK_BYTES).filter(|block| !is_zero(block));
    blocks.map(|block| block.len() as u64).sum()
}

fn is_zero(block: &[u8]) -> bool {
    const ZEROES: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];
    ZEROES.get(..block.len()) == Some(block)
}

/// Starts writing back the `length` bytes at `offset` that were just written. The disk then works during a transfer,
/// instead of in the flush after it. The data stays cached, because the kernel drops only pages that are clean.
pub fn start_writeback(file: &File, offset: u64, length: usize) {
    if let Some(length) = NonZeroU64::new(length as u64) {
        let _advisory = rustix::fs::fadvise(file, offset, Some(length), rustix::fs::Advice::DontNeed);
    }
}

/// Returns the start and end of the next data region, or `None` if only a hole remains. On a file system that
/// does not report holes, the whole rest is data.
fn next_data_region(file: &File, offset: u64, length: u64) -> Result<Option<(u64, u64)>, SparseCopyError> {
    use rustix::fs::{SeekFrom, seek};
    if offset >= length {
        return Ok(None);
    }
    let start = match seek(file, SeekFrom::Data(offset)) {
        Ok(start) => start,
        Err(Errno::NXIO) => return Ok(None),
        Err(Errno::INVAL | Errno::OPNOTSUPP) => return Ok(Some((offset, length))),
        Err(err) => return Err(SparseCopyError::Read(err.into())),
    };
    let end = seek(file, SeekFrom::Hole(start)).map_err(|err| SparseCopyError::Read(err.into()))?;
    Ok(Some((start, end.min(length))))
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Seek as _, SeekFrom, Write as _};
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[test]
    fn copy_preserves_data_and_holes() {
        let (mut from, mut to) = (tempfile::tempfile().unwrap(), tempfile::tempfile().unwrap());
        from.set_len(64 << 20).unwrap();
        from.write_all_at(b"first", 0).unwrap();
        from.write_all_at(&vec![7; CHUNK_BYTES + 5], 40 << 20).unwrap();
        let mut reported = Vec::new();
        copy(&mut from, &mut to, &mut |percent| {
            reported.push(percent);
            ControlFlow::Continue(())
        })
        .unwrap();
        let read = |file: &mut File| {
            let mut bytes = Vec::new();
            file.seek(SeekFrom::Start(0)).unwrap();
            file.read_to_end(&mut bytes).unwrap();
            bytes
        };
        assert!(read(&mut from) == read(&mut to));
        assert!(
            to.metadata().unwrap().blocks() * 512 < 16 << 20,
            "holes are preserved"
        );
        assert!(
            reported.is_sorted() && reported.last() == Some(&64),
            "the file ends with a hole: {reported:?}"
        );
    }

    #[test]
    fn copy_can_be_cancelled_after_any_chunk() {
        let (mut from, mut to) = (tempfile::tempfile().unwrap(), tempfile::tempfile().unwrap());
        from.write_all_at(&vec![7; 4 * CHUNK_BYTES], 0).unwrap();
        let mut chunks = 0;
        let result = copy(&mut from, &mut to, &mut |percent| {
            chunks += 1;
            if percent >= 50 {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        });
        // With reflinks, the copy completes in one step.
        assert!(matches!(
            (result, chunks),
            (Err(SparseCopyError::Cancelled), 2) | (Ok(()), 1)
        ));
    }

    #[test]
    fn zero_blocks_become_holes() {
        let (mut from, mut to) = (tempfile::tempfile().unwrap(), tempfile::tempfile().unwrap());
        let mut bytes = vec![0; 8 << 20];
        for offset in [0, BLOCK_BYTES * 3 - 1, BLOCK_BYTES * 700, (8 << 20) - 1] {
            bytes[offset] = 9;
        }
        from.write_all(&bytes).unwrap();
        copy(&mut from, &mut to, &mut |_| ControlFlow::Continue(())).unwrap();
        let mut copied = vec![1; bytes.len()];
        to.read_exact_at(&mut copied, 0).unwrap();
        assert!(copied == bytes);
        assert!(
            to.metadata().unwrap().blocks() * 512 < 1 << 20,
            "zero blocks use no space"
        );
    }

    #[test]
    fn empty_and_fully_sparse_files_are_copied() {
        for length in [0, 1 << 20] {
            let (mut from, mut to) = (tempfile::tempfile().unwrap(), tempfile::tempfile().unwrap());
            from.set_len(length).unwrap();
            copy(&mut from, &mut to, &mut |_| ControlFlow::Continue(())).unwrap();
            assert_eq!(to.metadata().unwrap().len(), length);
        }
    }
}
