//! Writes a streamOptimized VMDK (VMware's Virtual Disk Format 5.0) in one pass, so that it can go straight into an
//! archive. The compressed grains come first, and the tables that locate them follow.

use std::io::{self, Write};

use flate2::Compression;
use flate2::write::ZlibEncoder;

/// The unit in which data is stored.
pub const GRAIN_BYTES: usize = 64 << 10;

const SECTOR_BYTES: u64 = 512;
const GRAIN_SECTORS: u64 = GRAIN_BYTES as u64 / SECTOR_BYTES;
const TABLE_ENTRIES: u32 = 512;
const DESCRIPTOR_SECTORS: u64 = 2;
/// The header's line endings are valid, grains are compressed, and the stream has markers.
const FLAGS: u32 = 1 | (1 << 16) | (1 << 17);
/// The first header does not know where the directory is; the footer does.
const DIRECTORY_AT_END: u64 = u64::MAX;

#[derive(Debug, Clone, Copy)]
enum Marker {
    End = 0,
    Table = 1,
    Directory = 2,
    Footer = 3,
}

/// Writer of a streamOptimized VMDK.
#[derive(Debug)]
pub struct VmdkWriter<W> {
    output: W,
    capacity_sectors: u64,
    written_sectors: u64,
    /// The sector of each grain table, or 0 if all of its grains are zero.
    directory: Vec<u32>,
    /// The index of the table being filled, and the sector of each of its grains.
    table: Option<(usize, Vec<u32>)>,
}

impl<W: Write> VmdkWriter<W> {
    /// Starts a disk of `capacity_bytes`.
    pub fn new(output: W, capacity_bytes: u64) -> io::Result<Self> {
        let capacity_sectors = capacity_bytes.div_ceil(SECTOR_BYTES);
        let tables = capacity_sectors.div_ceil(GRAIN_SECTORS * u64::from(TABLE_ENTRIES));
        let mut writer = Self {
            output,
            capacity_sectors,
            written_sectors: 0,
            directory: vec![0; usize::try_from(tables).map_err(io::Error::other)?],
            table: None,
        };
        let mut start = writer.header(DIRECTORY_AT_END);
        start.extend(descriptor(capacity_sectors).into_bytes());
        start.resize(GRAIN_BYTES, 0);
        writer.write_padded(&start)?;
        Ok(writer)
    }

    /// Writes the grain at `offset`, a multiple of [`GRAIN_BYTES`]. Offsets must increase. Grains that are skipped
    /// read as zeros.
    pub fn write_grain(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        let grain = usize::try_from(offset / GRAIN_BYTES as u64).map_err(io::Error::other)?;
        let (table_index, entry) = (grain / TABLE_ENTRIES as usize, grain % TABLE_ENTRIES as usize);
        if offset / SECTOR_BYTES >= self.capacity_sectors || data.len() > GRAIN_BYTES {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        if self
            .table
            .as_ref()
            .is_some_and(|(index, _)| *index != table_index)
        {
            self.write_table()?;
        }
        let mut encoder = ZlibEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(data)?;
        let compressed = encoder.finish()?;
        let mut record = (offset / SECTOR_BYTES).to_le_bytes().to_vec();
        record.extend(
            u32::try_from(compressed.len())
                .map_err(io::Error::other)?
                .to_le_bytes(),
        );
        record.extend(compressed);
        let sector = self.write_padded(&record)?;
        self.table
            .get_or_insert_with(|| (table_index, vec![0; TABLE_ENTRIES as usize]))
            .1[entry] = sector;
        Ok(())
    }

    /// Writes the tables and the footer, and returns the output.
    pub fn finish(mut self) -> io::Result<W> {
        self.write_table()?;
        let directory = to_bytes(&self.directory);
        let directory_at = self.write_marked(Marker::Directory, &directory)?;
        let footer = self.header(u64::from(directory_at));
        self.write_marked(Marker::Footer, &footer)?;
        self.write_marked(Marker::End, &[])?;
        Ok(self.output)
    }

    fn write_table(&mut self) -> io::Result<()> {
        if let Some((index, entries)) = self.table.take() {
            self.directory[index] = self.write_marked(Marker::Table, &to_bytes(&entries))?;
        }
        Ok(())
    }

    /// Writes metadata after a sector that announces it, and returns the metadata's sector.
    fn write_marked(&mut self, marker: Marker, bytes: &[u8]) -> io::Result<u32> {
        let mut announcement = (bytes.len() as u64).div_ceil(SECTOR_BYTES).to_le_bytes().to_vec();
        announcement.extend(to_bytes(&[0, marker as u32]));
        self.write_padded(&announcement)?;
        self.write_padded(bytes)
    }

    /// Writes whole sectors, and returns the number of the first.
    fn write_padded(&mut self, bytes: &[u8]) -> io::Result<u32> {
        let too_large =
            |_| io::Error::other("a VMDK holds at most 2 TiB of compressed data; export for libvirt instead");
        let first = u32::try_from(self.written_sectors).map_err(too_large)?;
        let sectors = (bytes.len() as u64).div_ceil(SECTOR_BYTES);
        let padding = usize::try_from(sectors * SECTOR_BYTES).map_err(io::Error::other)? - bytes.len();
        self.output.write_all(bytes)?;
        self.output.write_all(&vec![0; padding])?;
        self.written_sectors += sectors;
        Ok(first)
    }

    /// Returns the `SparseExtentHeader`, padded to a sector.
    fn header(&self, directory_at: u64) -> Vec<u8> {
        const VERSION: u32 = 3;
        const DESCRIPTOR_AT: u64 = 1;
        const NO_REDUNDANT_DIRECTORY: u64 = 0;
        const CLEAN_SHUTDOWN_AND_LINE_ENDINGS: &[u8] = b"\0\n \r\n";
        const DEFLATE: u16 = 1;
        let mut header = b"KDMV".to_vec();
        header.extend(to_bytes(&[VERSION, FLAGS]));
        let layout = [
            self.capacity_sectors,
            GRAIN_SECTORS,
            DESCRIPTOR_AT,
            DESCRIPTOR_SECTORS,
        ];
        header.extend(layout.into_iter().flat_map(u64::to_le_bytes));
        header.extend(TABLE_ENTRIES.to_le_bytes());
        // The last is the sector of the first grain.
        header.extend(
            [NO_REDUNDANT_DIRECTORY, directory_at, GRAIN_SECTORS]
                .into_iter()
                .flat_map(u64::to_le_bytes),
        );
        header.extend(CLEAN_SHUTDOWN_AND_LINE_ENDINGS);
        header.extend(DEFLATE.to_le_bytes());
        header.resize(512, 0);
        header
    }
}

fn to_bytes(numbers: &[u32]) -> Vec<u8> {
    numbers.iter().flat_map(|number| number.to_le_bytes()).collect()
}

fn descriptor(capacity_sectors: u64) -> String {
    let cylinders = (capacity_sectors / (255 * 63)).clamp(1, 65_535);
    format!(
        "# Disk DescriptorFile\nversion=1\nCID=fffffffe\nparentCID=ffffffff\ncreateType=\"streamOptimized\"\n\n\
         # Extent description\nRW {capacity_sectors} SPARSE \"disk.vmdk\"\n\n\
         # The Disk Data Base\n#DDB\n\nddb.virtualHWVersion = \"4\"\nddb.adapterType = \"lsilogic\"\n\
         ddb.geometry.cylinders = \"{cylinders}\"\nddb.geometry.heads = \"255\"\nddb.geometry.sectors = \"63\"\n"
    )
}
