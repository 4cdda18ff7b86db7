//! Reads a sparse kernel image into guest memory without touching the pages under its holes.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;

use rustix::io::Errno;
use vm_memory::bitmap::BitmapSlice;
use vm_memory::{ReadVolatile, VolatileMemoryError, VolatileSlice};

/// Reads a file into fresh guest memory and skips its holes, because that memory is already zero. A third of
/// an uncompressed kernel is `.bss` and gaps between sections, which the host then need not read or allocate.
///
/// Memory under a hole keeps anything written earlier. That happens only if the kernel's own segments
/// overlap, and harms only that guest.
///
/// Source: lseek(2), `SEEK_DATA` and `SEEK_HOLE`.
pub(super) struct SparseReader<'a> {
    file: &'a mut File,
    /// The most recently found data extent.
    data: Range<u64>,
    /// File ranges that are already mapped into guest memory. They are skipped like holes.
    mapped: Vec<Range<u64>>,
}

impl<'a> SparseReader<'a> {
    /// Creates a reader that also skips `mapped`, the file ranges already mapped at their destination.
    pub fn new(file: &'a mut File, mapped: Vec<Range<u64>>) -> Self {
        Self {
            file,
            data: 0..0,
            mapped,
        }
    }

    /// Returns the kind and remaining length of the extent at `position`. Leaves the file offset unspecified.
    fn extent_at(&mut self, position: u64) -> io::Result<Extent> {
        use rustix::fs::{SeekFrom, seek};
        if let Some(mapped) = self.mapped.iter().find(|mapped| mapped.contains(&position)) {
            return Ok(Extent::Hole(mapped.end - position));
        }
        if !self.data.contains(&position) {
            let file = &*self.file;
            self.data = match seek(file, SeekFrom::Data(position)) {
                Ok(start) => start..seek(file, SeekFrom::Hole(start))?,
                // A trailing hole, or the end of the file.
                Err(Errno::NXIO) => {
                    let end = file.metadata()?.len();
                    return Ok(Extent::Hole(end.saturating_sub(position)));
                }
                // The file system does not support holes.
                Err(Errno::INVAL | Errno::OPNOTSUPP) => position..u64::MAX,
                Err(err) => return Err(err.into()),
            };
        }
        let hole = self.data.start.saturating_sub(position);
        if hole > 0 {
            return Ok(Extent::Hole(hole));
        }
        let mapped = self.mapped.iter().map(|mapped| mapped.start);
        let mapped = mapped.filter(|start| *start > position).min();
        let end = self.data.end.min(mapped.unwrap_or(u64::MAX));
        // Saturate in case the file system reports an extent that ends before it starts.
        Ok(Extent::Data(end.saturating_sub(position)))
    }
}

/// A range of data or a hole, with its length in bytes.
enum Extent {
    Data(u64),
    Hole(u64),
}

impl SparseReader<'_> {
    /// Reads or skips the next extent. Returns the number of bytes of `buf` covered, or 0 at the end of the
    /// file.
    fn read_extent<B: BitmapSlice>(&mut self, buf: &VolatileSlice<B>) -> Result<usize, VolatileMemoryError> {
        let clamp = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX).min(buf.len());
        let position = self
            .file
            .stream_position()
            .map_err(VolatileMemoryError::IOError)?;
        let (to, data) = match self.extent_at(position).map_err(VolatileMemoryError::IOError)? {
            Extent::Data(bytes) => (position, Some(clamp(bytes))),
            Extent::Hole(bytes) => (position + clamp(bytes) as u64, None),
        };
        self.file
            .seek(SeekFrom::Start(to))
            .map_err(VolatileMemoryError::IOError)?;
        match data {
            Some(bytes) => self.file.read_volatile(&mut buf.subslice(0, bytes)?),
            None => Ok(usize::try_from(to - position).unwrap_or(usize::MAX)),
        }
    }
}

impl ReadVolatile for SparseReader<'_> {
    /// Reads like a file, but leaves memory under holes untouched. Returns a short count only at the end of
    /// the file, because the caller treats any short read as EOF.
    fn read_volatile<B: BitmapSlice>(
        &mut self,
        buf: &mut VolatileSlice<B>,
    ) -> Result<usize, VolatileMemoryError> {
        let mut done = 0;
        while done < buf.len() {
            match self.read_extent(&buf.offset(done)?) {
                Ok(0) => break,
                Ok(bytes) => done += bytes,
                Err(VolatileMemoryError::IOError(err)) if err.kind() == io::ErrorKind::Interrupted => {}
                Err(err) => return Err(err),
            }
        }
        Ok(done)
    }
}

impl Read for SparseReader<'_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        self.file.read(buf)
    }
}

impl Seek for SparseReader<'_> {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        self.file.seek(position)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt as _;

    use proptest::prelude::*;
    use vm_memory::VolatileMemory as _;

    use super::*;

    /// Creates a memfd, which supports holes regardless of the file system used for temporary files.
    fn sparse_file(length: u64) -> File {
        let file = File::from(rustix::fs::memfd_create("sparse", rustix::fs::MemfdFlags::CLOEXEC).unwrap());
        file.set_len(length).unwrap();
        file
    }

    /// Reads into a buffer filled with `fill` and returns the bytes covered by the read.
    fn read_into_filled(
        file: &mut File,
        from: u64,
        length: usize,
        fill: u8,
    ) -> Result<Vec<u8>, VolatileMemoryError> {
        let mut memory = vec![fill; length];
        file.seek(SeekFrom::Start(from)).unwrap();
        let slice = VolatileSlice::from(memory.as_mut_slice());
        let read =
            SparseReader::new(file, Vec::new()).read_volatile(&mut slice.get_slice(0, length).unwrap())?;
        assert_eq!(file.stream_position().unwrap(), from + read as u64);
        memory.truncate(read);
        Ok(memory)
    }

    #[test]
    fn memory_under_holes_is_untouched() {
        let mut file = sparse_file(4 << 20);
        file.write_all_at(&[7; 4096], 1 << 20).unwrap();
        let memory = read_into_filled(&mut file, 0, 3 << 20, 0x55).unwrap();
        let (before, rest) = memory.split_at(1 << 20);
        let (data, after) = rest.split_at(4096);
        assert!(before.iter().all(|byte| *byte == 0x55));
        assert_eq!(data, [7; 4096]);
        assert!(after.iter().all(|byte| *byte == 0x55));
    }

    #[test]
    fn read_stops_at_eof_after_data_or_hole() {
        let mut file = sparse_file(1 << 20);
        assert_eq!(
            read_into_filled(&mut file, 0, (1 << 20) + 1, 0).unwrap().len(),
            1 << 20
        );
        assert!(read_into_filled(&mut file, 2 << 20, 1, 0).unwrap().is_empty());
        file.write_all_at(&[7; 100], (1 << 20) - 100).unwrap();
        assert_eq!(
            read_into_filled(&mut file, 0, (1 << 20) + 1, 0).unwrap().len(),
            1 << 20
        );
        assert_eq!(read_into_filled(&mut file, (1 << 20) - 1, 1, 0).unwrap(), [7]);
    }

    proptest! {
        #[test]
        fn matches_plain_read_into_zeroed_memory(
            pieces in prop::collection::vec((0..64_u64, 1..3_usize, any::<u8>()), 0..8),
            from in 0..300_000_u64,
            length in 0..300_000_usize,
        ) {
            let mut file = sparse_file(600_000);
            for (block, blocks, byte) in pieces {
                file.write_all_at(&vec![byte; blocks * 4096], block * 8192).unwrap();
            }
            let mut expected = vec![0; length];
            file.read_exact_at(&mut expected, from).unwrap();
            prop_assert_eq!(read_into_filled(&mut file, from, length, 0).unwrap(), expected);
        }
    }
}
