//! Presents a backing chain as one standalone qcow2 file, without writing that file.
//!
//! Once it is known which clusters have data, every byte of the file follows from its offset:
//!
//! ```text
//! header | L1 table | refcount table | refcount blocks | L2 tables | data, in the guest's order
//! ```
//!
//! Source: QEMU's `docs/interop/qcow2.rst`.

use std::io;
use std::ops::Range;

use super::DiskFile;
use super::image::{DiskReader, HoleFinder};

/// QEMU's default.
const CLUSTER_BITS: u32 = 16;
const CLUSTER_BYTES: u64 = 1 << CLUSTER_BITS;
/// Number of entries in one cluster of the L1 table, an L2 table or the refcount table.
const TABLE_ENTRIES: u64 = CLUSTER_BYTES / 8;
/// A refcount has 16 bits.
const REFCOUNT_ORDER: u32 = 4;
const REFCOUNTS_PER_BLOCK: u64 = CLUSTER_BYTES / 2;
/// Marks an entry whose cluster has a refcount of 1, as all have here.
const COPIED: u64 = 1 << 63;
const HEADER_BYTES: u32 = 104;
/// Few clusters with data begin with this many zeroes, so the scan seldom reads more of one.
const PROBE_BYTES: usize = 512;
/// Number of clusters or holes that the scan passes between reports of its progress.
const STEPS_PER_REPORT: u64 = 256;
/// How much of a hole is skipped in one step.
const HOLE_SEARCH_BYTES: u64 = 1 << 30;

/// A disk as a qcow2 file. The disk must not change while this exists.
#[derive(Debug)]
pub struct Qcow2View {
    reader: DiskReader,
    virtual_size: u64,
    /// In the guest's order.
    runs: Vec<Run>,
    /// The index in the L1 table of each L2 table.
    l2_tables: Vec<u64>,
    layout: Layout,
}

/// Adjacent clusters with data.
#[derive(Debug)]
struct Run {
    guest: Range<u64>,
    /// Number of clusters in all earlier runs.
    preceding: u64,
}

impl Run {
    fn following(&self) -> u64 {
        self.preceding + (self.guest.end - self.guest.start)
    }
}

/// The cluster at which each part of the file starts.
#[derive(Debug)]
struct Layout {
    refcount_table: u64,
    refcount_blocks: u64,
    l2_tables: u64,
    data: u64,
    end: u64,
}

impl Layout {
    const L1_TABLE: u64 = 1;

    fn new(virtual_size: u64, l2_table_count: u64, data_count: u64) -> Self {
        let refcount_table = Self::L1_TABLE + l1_entries(virtual_size).div_ceil(TABLE_ENTRIES);

        // The refcount blocks also count themselves.
        let mut block_count: u64 = 1;
        loop {
            let refcount_blocks = refcount_table + block_count.div_ceil(TABLE_ENTRIES);
            let l2_tables = refcount_blocks + block_count;
            let data = l2_tables + l2_table_count;
            let end = data + data_count;

            let needed = end.div_ceil(REFCOUNTS_PER_BLOCK);
            if needed <= block_count {
                return Self {
                    refcount_table,
                    refcount_blocks,
                    l2_tables,
                    data,
                    end,
                };
            }
            block_count = needed;
        }
    }
}

fn l1_entries(virtual_size: u64) -> u64 {
    virtual_size.div_ceil(CLUSTER_BYTES * TABLE_ENTRIES)
}

impl Qcow2View {
    /// Finds the clusters of `chain` that are not all zeroes. `on_progress` gets the offset that this has reached,
    /// and fails to stop it.
    pub fn scan<E>(
        chain: &[DiskFile],
        read_error: impl Fn(io::Error) -> E,
        mut on_progress: impl FnMut(u64) -> Result<(), E>,
    ) -> Result<Self, E> {
        let virtual_size = chain.first().map_or(0, |top| top.virtual_size);
        let reader = DiskReader::open(chain).map_err(&read_error)?;
        let holes = HoleFinder::open(chain).map_err(&read_error)?;

        let mut runs = Vec::new();
        let mut buffer = vec![0; 1 << CLUSTER_BITS];
        let mut offset = 0;
        for step in 0_u64.. {
            if offset >= virtual_size {
                break;
            }
            if step.is_multiple_of(STEPS_PER_REPORT) {
                on_progress(offset)?;
            }

            let searched = offset..virtual_size.min(offset + HOLE_SEARCH_BYTES);
            let hole = holes.next_data(searched).map_err(&read_error)? - offset;
            if hole >= CLUSTER_BYTES {
                offset += hole - hole % CLUSTER_BYTES;
                continue;
            }

            let cluster = prefix(&mut buffer, virtual_size - offset);
            if has_data(&reader, cluster, offset).map_err(&read_error)? {
                add_cluster(&mut runs, offset / CLUSTER_BYTES);
            }
            offset += CLUSTER_BYTES;
        }
        Ok(Self::new(reader, virtual_size, runs))
    }

    fn new(reader: DiskReader, virtual_size: u64, runs: Vec<Run>) -> Self {
        let tables_of = |run: &Run| run.guest.start / TABLE_ENTRIES..run.guest.end.div_ceil(TABLE_ENTRIES);
        let mut l2_tables: Vec<u64> = runs.iter().flat_map(tables_of).collect();
        l2_tables.dedup();

        let data_count = runs.last().map_or(0, Run::following);
        Self {
            layout: Layout::new(virtual_size, l2_tables.len() as u64, data_count),
            reader,
            virtual_size,
            runs,
            l2_tables,
        }
    }

    /// Returns the size of the file, in bytes.
    pub fn size(&self) -> u64 {
        self.layout.end * CLUSTER_BYTES
    }

    /// Returns `length` bytes of the file, or fewer at its end.
    pub fn read(&self, mut offset: u64, length: usize) -> io::Result<Vec<u8>> {
        let available = usize::try_from(self.size().saturating_sub(offset)).unwrap_or(usize::MAX);
        let mut bytes = vec![0; length.min(available)];

        let mut filled = 0;
        while filled < bytes.len() {
            let count = match offset.checked_sub(self.layout.data * CLUSTER_BYTES) {
                Some(in_data) => self.read_data(&mut bytes[filled..], in_data)?,
                None => self.read_metadata(&mut bytes[filled..], offset),
            };
            filled += count;
            offset += count as u64;
        }
        Ok(bytes)
    }

    /// Fills a zeroed buffer, at most to the end of a run. Returns the number of bytes.
    fn read_data(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let index = (self.runs).partition_point(|run| run.following() * CLUSTER_BYTES <= offset);
        let run = self.runs.get(index).ok_or(io::ErrorKind::UnexpectedEof)?;
        let guest_offset = offset + (run.guest.start - run.preceding) * CLUSTER_BYTES;
        let buffer = prefix(buffer, run.guest.end * CLUSTER_BYTES - guest_offset);

        // The last cluster can extend beyond the disk.
        let in_disk = prefix(buffer, self.virtual_size.saturating_sub(guest_offset));
        if !in_disk.is_empty() {
            self.reader.read_at(in_disk, guest_offset)?;
        }
        Ok(buffer.len())
    }

    /// Fills a buffer, at most to the end of a cluster. Returns the number of bytes.
    fn read_metadata(&self, buffer: &mut [u8], offset: u64) -> usize {
        let mut cluster = self.metadata_cluster(offset / CLUSTER_BYTES);
        cluster.resize(1 << CLUSTER_BITS, 0);

        let skipped = usize::try_from(offset % CLUSTER_BYTES).unwrap_or_default();
        let count = buffer.len().min(cluster.len() - skipped);
        buffer[..count].copy_from_slice(&cluster[skipped..][..count]);
        count
    }

    /// Returns a cluster before the data, without some of its trailing zeroes.
    fn metadata_cluster(&self, cluster: u64) -> Vec<u8> {
        let layout = &self.layout;

        if cluster < Layout::L1_TABLE {
            self.header()
        } else if cluster < layout.refcount_table {
            table(cluster - Layout::L1_TABLE, COPIED, |entry| {
                let index = self.l2_tables.binary_search(&entry).ok()?;
                Some(layout.l2_tables + index as u64)
            })
        } else if cluster < layout.refcount_blocks {
            table(cluster - layout.refcount_table, 0, |entry| {
                Some(layout.refcount_blocks + entry).filter(|block| *block < layout.l2_tables)
            })
        } else if cluster < layout.l2_tables {
            let first = (cluster - layout.refcount_blocks) * REFCOUNTS_PER_BLOCK;
            let counted = first..layout.end.min(first + REFCOUNTS_PER_BLOCK);
            counted.flat_map(|_| 1_u16.to_be_bytes()).collect()
        } else {
            let index = usize::try_from(cluster - layout.l2_tables).unwrap_or_default();
            table(self.l2_tables[index], COPIED, |guest| self.data_cluster(guest))
        }
    }

    /// Returns the cluster of the file that has a cluster of the guest.
    fn data_cluster(&self, guest: u64) -> Option<u64> {
        let run = (self.runs).get(self.runs.partition_point(|run| run.guest.end <= guest))?;
        Some(self.layout.data + run.preceding + guest.checked_sub(run.guest.start)?)
    }

    fn header(&self) -> Vec<u8> {
        let layout = &self.layout;
        let count = |value: u64| u32::try_from(value).unwrap_or(u32::MAX).to_be_bytes();
        let offset = |cluster: u64| (cluster * CLUSTER_BYTES).to_be_bytes();

        let fields: [&[u8]; 13] = [
            b"QFI\xfb",
            &3_u32.to_be_bytes(),
            // No backing file.
            &[0; 12],
            &CLUSTER_BITS.to_be_bytes(),
            &self.virtual_size.to_be_bytes(),
            // No encryption.
            &[0; 4],
            &count(l1_entries(self.virtual_size)),
            &offset(Layout::L1_TABLE),
            &offset(layout.refcount_table),
            &count(layout.refcount_blocks - layout.refcount_table),
            // No snapshots, and no optional features.
            &[0; 36],
            &REFCOUNT_ORDER.to_be_bytes(),
            &HEADER_BYTES.to_be_bytes(),
        ];
        fields.concat()
    }
}

/// Returns one cluster of a table whose entries point to the clusters that `target` returns.
fn table(index: u64, flags: u64, target: impl Fn(u64) -> Option<u64>) -> Vec<u8> {
    (index * TABLE_ENTRIES..(index + 1) * TABLE_ENTRIES)
        .map(|entry| target(entry).map_or(0, |cluster| (cluster * CLUSTER_BYTES) | flags))
        .flat_map(u64::to_be_bytes)
        .collect()
}

fn has_data(reader: &DiskReader, cluster: &mut [u8], offset: u64) -> io::Result<bool> {
    static ZEROES: [u8; 1 << CLUSTER_BITS] = [0; 1 << CLUSTER_BITS];

    for length in [PROBE_BYTES.min(cluster.len()), cluster.len()] {
        reader.read_at(&mut cluster[..length], offset)?;
        if cluster[..length] != ZEROES[..length] {
            return Ok(true);
        }
    }
    Ok(false)
}

fn add_cluster(runs: &mut Vec<Run>, cluster: u64) {
    if let Some(last) = runs.last_mut().filter(|last| last.guest.end == cluster) {
        last.guest.end += 1;
        return;
    }

    runs.push(Run {
        guest: cluster..cluster + 1,
        preceding: runs.last().map_or(0, Run::following),
    });
}

fn prefix(buffer: &mut [u8], length: u64) -> &mut [u8] {
    let length = buffer.len().min(length.try_into().unwrap_or(usize::MAX));
    &mut buffer[..length]
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::os::unix::fs::FileExt as _;
    use std::path::Path;
    use std::process::Command;

    use super::super::LayerFormat;
    use super::*;

    fn raw_disk(dir: &Path, virtual_size: u64, writes: &[(u64, &[u8])]) -> [DiskFile; 1] {
        let path = dir.join("disk.raw");
        let file = File::create(&path).unwrap();
        file.set_len(virtual_size).unwrap();
        for (offset, bytes) in writes {
            file.write_all_at(bytes, *offset).unwrap();
        }

        [DiskFile {
            path,
            format: LayerFormat::Raw,
            virtual_size,
        }]
    }

    fn qemu_img(dir: &Path, arguments: &str) {
        let mut command = Command::new("qemu-img");
        let output = command
            .args(arguments.split(' '))
            .current_dir(dir)
            .output()
            .unwrap();
        assert!(output.status.success(), "{arguments}: {output:?}");
    }

    #[test]
    fn file_equals_the_disk_and_has_only_its_data() {
        let check = |size: u64, writes: &[(u64, &[u8])], data_clusters: u64| {
            let dir = tempfile::tempdir().unwrap();
            let chain = raw_disk(dir.path(), size, writes);
            let view = Qcow2View::scan(&chain, |err| err, |_| Ok(())).unwrap();
            assert_eq!(view.layout.end - view.layout.data, data_clusters);

            // A resumed download reads at any offset.
            let offsets = (0..view.size()).step_by(50_001);
            let pieces: Vec<_> = offsets.map(|offset| view.read(offset, 50_001).unwrap()).collect();
            assert!(pieces.concat() == view.read(0, usize::MAX).unwrap());
            assert!(view.read(u64::MAX, 1).unwrap().is_empty());

            std::fs::write(dir.path().join("disk.qcow2"), pieces.concat()).unwrap();
            qemu_img(dir.path(), "check -f qcow2 disk.qcow2");
            qemu_img(dir.path(), "compare -f qcow2 -F raw disk.qcow2 disk.raw");
        };

        check(1 << 20, &[], 0);
        check(
            1 << 20,
            &[(0, &vec![0; 1 << 20]), (3 * CLUSTER_BYTES - 1, b"a")],
            1,
        );
        check(CLUSTER_BYTES + 512, &[(CLUSTER_BYTES + 511, b"z")], 1);
        // Across two L2 tables, and after one that is absent.
        check(
            3 << 30,
            &[(9, b"a"), ((512 << 20) - 1, b"bc"), (2 << 30, b"d")],
            4,
        );
    }

    #[test]
    fn metadata_is_valid_where_its_tables_take_several_clusters() {
        let dir = tempfile::tempdir().unwrap();
        let chain = raw_disk(dir.path(), 512, &[]);
        let size = 5 << 40;

        // The smallest counts that need one more refcount block lie in this range.
        for count in (REFCOUNTS_PER_BLOCK - 12..REFCOUNTS_PER_BLOCK - 6).chain([3 * REFCOUNTS_PER_BLOCK]) {
            let end = size / CLUSTER_BYTES;
            let run = Run {
                guest: end - count..end,
                preceding: 0,
            };
            let view = Qcow2View::new(DiskReader::open(&chain).unwrap(), size, vec![run]);

            let metadata = view.read(0, (view.layout.data * CLUSTER_BYTES).try_into().unwrap());
            let file = File::create(dir.path().join("disk.qcow2")).unwrap();
            file.write_all_at(&metadata.unwrap(), 0).unwrap();
            file.set_len(view.size()).unwrap();
            qemu_img(dir.path(), "check -f qcow2 disk.qcow2");
        }
    }
}
