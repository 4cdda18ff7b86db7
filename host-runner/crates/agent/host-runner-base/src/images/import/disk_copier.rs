//! Copies a foreign disk to a raw file in batches, so that an interrupted copy can continue.
//!
//! `qemu-img map` tells where a container keeps its data. Plain data is then read directly, in the order of
//! the file and skipping everything unallocated. Only compressed data passes through `qemu-img convert`.

use std::collections::VecDeque;
use std::ops::{ControlFlow, Range};
use std::time::{Duration, Instant};

use super::file_slice::FileSlice;
use super::qemu_img::{self, MapEntry, SourceDisk};
use super::staging_file::StagingFile;
use super::virtual_disk::{DiskPart, VirtualDisk};
use super::{ImportError, vmdk_extent};

/// Amount of data in a batch.
const BATCH_BYTES: u64 = 32 << 20;
/// A conversion that takes less time is followed by one twice as large, up to [`CONVERSION_BYTES_MAX`]. That
/// saves starting thousands of processes for the empty parts of a VHDX, whose map shows only data.
const CONVERSION_TIME: Duration = Duration::from_secs(1);
const CONVERSION_BYTES_MAX: u64 = 1 << 30;
/// Limit on the `qemu-img` processes that convert one disk.
const CONVERTERS_MAX: u64 = 4;
/// Size of the range that is mapped at once.
const MAP_WINDOW_BYTES: u64 = 16 << 30;
/// Batches are cut at multiples of this, since `qemu-img` works in sectors.
const ALIGNMENT_BYTES: u64 = 1 << 20;

/// An unfinished copy of one disk.
pub struct DiskCopier<'a> {
    disk: &'a VirtualDisk,
    target: &'a StagingFile,
    is_cancelled: &'a (dyn Fn() -> bool + Sync),
    /// Everything before this offset is copied.
    position: u64,
    /// The data between `position` and `mapped_until`.
    mapped: VecDeque<MapEntry>,
    mapped_until: u64,
    conversion_bytes: u64,
}

impl<'a> DiskCopier<'a> {
    /// Prepares to copy from `position`, which is 0 or a result of [`next_batch`](Self::next_batch). From there
    /// on, `target` must contain only zeroes or data of this disk.
    pub fn new(
        disk: &'a VirtualDisk,
        target: &'a StagingFile,
        position: u64,
        is_cancelled: &'a (dyn Fn() -> bool + Sync),
    ) -> Self {
        Self {
            disk,
            target,
            is_cancelled,
            position,
            mapped: VecDeque::new(),
            mapped_until: position,
            conversion_bytes: BATCH_BYTES,
        }
    }

    /// Copies a batch and returns the offset that the copy has reached, or `None` if it is complete. Does not
    /// flush the target.
    pub fn next_batch(&mut self) -> Result<Option<u64>, ImportError> {
        self.check_cancelled()?;
        let disk = self.disk;
        let Some((range, part)) = disk.parts.iter().find(|(range, _)| range.end > self.position) else {
            return Ok(None);
        };
        self.position = match part {
            DiskPart::Raw(slice) => {
                let start = self.position.max(range.start);
                let length = BATCH_BYTES.min(range.end - start);
                let in_file = start - range.start..start - range.start + length;
                self.copy_ranges(slice, vec![(in_file, start)])?;
                start + length
            }
            DiskPart::SparseExtent(slice) => {
                vmdk_extent::read(slice, range.end - range.start, &mut |bytes, offset| {
                    self.write(bytes, range.start + offset)
                })?;
                range.end
            }
            DiskPart::Container(chain) => self.copy_from_container(chain, range.end)?,
        };
        Ok(Some(self.position))
    }

    fn copy_from_container(&mut self, chain: &SourceDisk, size: u64) -> Result<u64, ImportError> {
        if self.mapped.is_empty() {
            let window = self.position..size.min(self.position + MAP_WINDOW_BYTES);
            self.mapped = qemu_img::map(chain, &window, &mut |_| self.flow())?.into();
            self.mapped_until = window.end;
        }
        let mut bytes_ahead = 0;
        let needs_conversion = (self.mapped.iter())
            .take_while(|entry| {
                bytes_ahead += entry.length;
                bytes_ahead - entry.length < BATCH_BYTES
            })
            .any(|entry| entry.offset.is_none());
        if needs_conversion {
            self.convert(chain)?;
        } else {
            let entries = self.take(BATCH_BYTES);
            let layers = std::iter::successors(Some(chain), |layer| layer.backing.as_deref());
            for (depth, layer) in layers.enumerate() {
                let in_layer = entries.iter().filter(|entry| entry.depth == depth);
                let ranges = in_layer.filter_map(|entry| {
                    let offset = entry.offset?;
                    Some((offset..offset.saturating_add(entry.length), entry.start))
                });
                self.copy_ranges(&layer.slice, ranges.collect())?;
            }
        }
        Ok(self.mapped.front().map_or(self.mapped_until, |entry| entry.start))
    }

    /// Removes up to `bytes` of data from the start of the map.
    fn take(&mut self, mut bytes: u64) -> Vec<MapEntry> {
        let mut taken = Vec::new();
        while bytes > 0
            && let Some(mut entry) = self.mapped.pop_front()
        {
            if entry.length > bytes {
                let mut rest = entry;
                (rest.start, rest.length) = (entry.start + bytes, entry.length - bytes);
                rest.offset = entry.offset.map(|offset| offset.saturating_add(bytes));
                self.mapped.push_front(rest);
                entry.length = bytes;
            }
            bytes -= entry.length;
            taken.push(entry);
        }
        taken
    }

    /// Converts the next part of the map, in several processes: decompression takes most of the time.
    fn convert(&mut self, chain: &SourceDisk) -> Result<(), ImportError> {
        let converters = match chain.slice.local_file() {
            Some(_) => {
                std::thread::available_parallelism().map_or(1, |cpus| CONVERTERS_MAX.min(cpus.get() as u64))
            }
            // Several readers would defeat the read-ahead.
            None => 1,
        };
        let remaining: u64 = self.mapped.iter().map(|entry| entry.length).sum();
        let share = remaining
            .div_ceil(converters)
            .next_multiple_of(ALIGNMENT_BYTES)
            .min(self.conversion_bytes);
        let ranges: Vec<(u64, u64)> = (0..converters)
            .filter_map(|_| {
                let entries = self.take(share);
                let (first, last) = (entries.first()?, entries.last()?);
                Some((first.start, last.start + last.length - first.start))
            })
            .collect();
        let (copier, started) = (&*self, Instant::now());
        std::thread::scope(|scope| {
            let convert = |range| {
                let size = copier.disk.size();
                scope.spawn(move || {
                    qemu_img::convert(chain, copier.target, range, size, &mut |_| copier.flow())
                })
            };
            let threads: Vec<_> = ranges.into_iter().map(convert).collect();
            threads.into_iter().try_for_each(|thread| {
                thread
                    .join()
                    .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
            })
        })?;
        self.conversion_bytes = if started.elapsed() < CONVERSION_TIME {
            CONVERSION_BYTES_MAX.min(self.conversion_bytes * 2)
        } else {
            BATCH_BYTES.max(self.conversion_bytes / 2)
        };
        Ok(())
    }

    /// Copies ranges of a file, each to the given offset of the disk.
    fn copy_ranges(&self, slice: &FileSlice, mut ranges: Vec<(Range<u64>, u64)>) -> Result<(), ImportError> {
        ranges.sort_by_key(|(range, _)| range.start);
        let (ranges, starts): (Vec<_>, Vec<_>) = ranges.into_iter().unzip();
        slice.read_ranges(&ranges, &mut |index, bytes, offset| {
            self.write(bytes, starts[index] + (offset - ranges[index].start))
        })
    }

    fn write(&self, bytes: &[u8], offset: u64) -> Result<(), ImportError> {
        self.check_cancelled()?;
        self.target
            .write(bytes, offset)
            .map_err(|err| self.target.write_error(err))
    }

    fn flow(&self) -> ControlFlow<()> {
        if (self.is_cancelled)() {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    }

    fn check_cancelled(&self) -> Result<(), ImportError> {
        if (self.is_cancelled)() {
            return Err(ImportError::Cancelled);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::process::Command;

    use super::super::{DeclaredFormat, open_input};
    use super::*;

    fn shell(dir: &Path, script: &str) {
        let output = Command::new("sh")
            .args(["-ec", script])
            .current_dir(dir)
            .output()
            .unwrap();
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
    }

    fn open(dir: &Path, name: &str, declared: DeclaredFormat) -> Result<VirtualDisk, ImportError> {
        VirtualDisk::open(
            open_input(&dir.join(name))?,
            declared,
            crate::images::DeclaredBacking::Unknown,
            &mut |_, name| open_input(&dir.join(name)),
        )
    }

    /// Copies each batch with a new copier, as if the agent were killed after every one.
    fn assert_copies(dir: &Path, name: &str) {
        let disk = open(dir, name, DeclaredFormat::Unknown).unwrap();
        disk.check_complete().unwrap();
        let target = StagingFile::open(dir.join(format!("{name}.copy")), disk.size()).unwrap();
        let mut position = 0;
        while let Some(next) = DiskCopier::new(&disk, &target, position, &|| false)
            .next_batch()
            .unwrap()
        {
            assert!(next > position, "{name} is stuck at {position}");
            position = next;
        }
        shell(
            dir,
            &format!(
                "qemu-img compare -F raw {name} {name}.copy >&2; [ $(du -m {name}.copy | cut -f 1) -lt 45 ]"
            ),
        );
    }

    #[test]
    fn copies_every_layout_exactly_and_sparsely() {
        let dir = tempfile::tempdir().unwrap();
        shell(
            dir.path(),
            "truncate -s 100M base.raw
            qemu-io -f raw -c 'write -P 1 512 1k' -c 'write -P 2 20M 34M' -c 'write -P 3 99M 1M' base.raw
            qemu-img create -f qcow2 -b base.raw -F raw middle.qcow2 120M
            qemu-io -c 'write -P 4 110M 1M' -c 'write -P 5 21M 4k' -c 'write -z 22M 1M' middle.qcow2
            qemu-img create -f qcow2 -b middle.qcow2 -F qcow2 top.qcow2
            qemu-io -c 'write -c -P 6 115M 64k' -c 'write -P 7 0 512' top.qcow2
            qemu-img convert -O vmdk -o subformat=streamOptimized base.raw stream.vmdk
            qemu-img convert -O vmdk -o subformat=twoGbMaxExtentSparse base.raw split.vmdk
            qemu-img convert -O vmdk -o subformat=monolithicFlat base.raw flat.vmdk
            qemu-img convert -O vhdx base.raw disk.vhdx",
        );
        for name in [
            "base.raw",
            "top.qcow2",
            "stream.vmdk",
            "split.vmdk",
            "flat.vmdk",
            "disk.vhdx",
        ] {
            assert_copies(dir.path(), name);
        }
    }

    #[test]
    fn refuses_disks_that_it_would_misread() {
        let dir = tempfile::tempdir().unwrap();
        shell(
            dir.path(),
            "qemu-img create -f vmdk base.vmdk 1M
            qemu-img create -f vmdk -b base.vmdk -F vmdk delta.vmdk
            qemu-img create -f qcow2 -u -b loop.qcow2 -F qcow2 new.qcow2 1M; mv new.qcow2 loop.qcow2
            qemu-img create -f qcow2 -o data_file=data.raw external.qcow2 1M
            qemu-img create -f vpc child.vhd 1M
            printf '\\004' | dd of=child.vhd bs=1 seek=63 conv=notrunc
            qemu-img create -f qcow2 cut.qcow2 4M
            qemu-io -c 'write 0 2M' cut.qcow2
            truncate -s 1M cut.qcow2",
        );
        for (name, cause) in [
            ("delta.vmdk", "snapshot"),
            ("loop.qcow2", "backing chain"),
            ("external.qcow2", "another file"),
            ("child.vhd", "differencing"),
            ("cut.qcow2", "truncated"),
            ("data.raw", "not in the format"),
        ] {
            let opened = open(dir.path(), name, DeclaredFormat::Container);
            let error = opened.and_then(|disk| disk.check_complete()).unwrap_err();
            assert!(error.to_string().contains(cause), "{name}: {error}");
        }
    }

    #[test]
    fn raw_disk_is_never_probed() {
        let dir = tempfile::tempdir().unwrap();
        shell(
            dir.path(),
            "qemu-img create -f qcow2 -u -b other -F raw guest.raw 1G; truncate -s 1M guest.raw",
        );
        assert_eq!(
            open(dir.path(), "guest.raw", DeclaredFormat::Raw).unwrap().size(),
            1 << 20
        );
    }
}
