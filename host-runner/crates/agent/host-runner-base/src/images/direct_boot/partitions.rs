//! Finds where the file systems of a disk may start.

use std::io;

use crate::storage::disks::DiskReader;
use crate::sys::partition_table::{
    GPT_HEADER_BYTES, GPT_HEADER_OFFSET, GptHeader, MBR_PROTECTIVE, parse_mbr,
};

/// Returns the byte offset of each partition, preceded by 0 in case the disk is a single file system.
pub fn start_offsets(disk: &DiskReader) -> io::Result<Vec<u64>> {
    let read = |offset, length| {
        let mut bytes = vec![0; length];
        disk.read_at(&mut bytes, offset).map(|()| bytes)
    };
    let mut offsets = vec![0];
    for entry in parse_mbr(&read(0, 512)?).unwrap_or_default() {
        match entry.kind {
            0 => {}
            MBR_PROTECTIVE => {
                if let Some(gpt) = GptHeader::parse(&read(GPT_HEADER_OFFSET, GPT_HEADER_BYTES)?) {
                    let entries = gpt.parse_entries(&read(gpt.table_offset, gpt.table_bytes)?);
                    // A saturated offset has overflowed.
                    offsets.extend(
                        entries
                            .iter()
                            .map(|entry| entry.start)
                            .filter(|start| *start != u64::MAX),
                    );
                }
            }
            _ => offsets.push(entry.start),
        }
    }
    Ok(offsets)
}
