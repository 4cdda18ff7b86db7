//! Writes small archives, so that tests do not need Proxmox VE.

use super::layout::{self, BLOCK_BYTES, CLUSTER_BYTES};

const UUID: [u8; 16] = *b"millpond-archive";

/// One cluster of a device.
struct Cluster<'a> {
    number: u32,
    device: u8,
    data: &'a [u8],
}

/// Returns an archive with a VM configuration and devices, each a name such as `drive-scsi0` and its content.
/// The devices are interleaved, as `vzdump` may do. The format holds 255 devices and 64 KiB of configuration;
/// the rest is cut off.
pub fn write(config: &str, devices: &[(&str, &[u8])]) -> Vec<u8> {
    let mut clusters = Vec::new();
    for (device, (_, content)) in (1..=u8::MAX).zip(devices) {
        let numbered = (0..=u32::MAX).zip(content.chunks(CLUSTER_BYTES));
        clusters.extend(numbered.map(|(number, data)| Cluster { number, device, data }));
    }
    clusters.sort_by_key(|cluster| cluster.number);
    let mut archive = header(config, devices);
    for group in clusters.chunks(layout::EXTENT_ENTRY_COUNT) {
        archive.extend(extent(group));
    }
    archive
}

fn header(config: &str, devices: &[(&str, &[u8])]) -> Vec<u8> {
    // The blobs start with one unused byte, since the offset 0 means "none".
    let mut header = vec![0; layout::FIXED_HEADER_BYTES + 1];
    put(&mut header, 0, &layout::MAGIC);
    put(&mut header, layout::VERSION_AT, &layout::VERSION.to_be_bytes());
    put(&mut header, layout::UUID_AT, &UUID);
    add_blob(
        &mut header,
        layout::CONFIG_NAMES_AT,
        format!("{}\0", layout::VM_CONFIG).as_bytes(),
    );
    add_blob(&mut header, layout::CONFIG_DATA_AT, config.as_bytes());
    for (id, (name, content)) in (1..=u8::MAX).zip(devices) {
        let entry = layout::DEVICES_AT + usize::from(id) * layout::DEVICE_ENTRY_BYTES;
        add_blob(&mut header, entry, format!("{name}\0").as_bytes());
        put(
            &mut header,
            entry + layout::DEVICE_SIZE_AT,
            &(content.len() as u64).to_be_bytes(),
        );
    }
    let size = header.len().next_multiple_of(layout::EXTENT_HEADER_BYTES);
    header.resize(size, 0);
    put_size(&mut header, layout::BLOBS_OFFSET_AT, layout::FIXED_HEADER_BYTES);
    put_size(
        &mut header,
        layout::BLOBS_SIZE_AT,
        size - layout::FIXED_HEADER_BYTES,
    );
    put_size(&mut header, layout::HEADER_SIZE_AT, size);
    let sum = layout::checksum(&header, layout::HEADER_SUM_AT);
    put(&mut header, layout::HEADER_SUM_AT, &sum);
    header
}

fn extent(clusters: &[Cluster<'_>]) -> Vec<u8> {
    let mut extent = vec![0; layout::EXTENT_HEADER_BYTES];
    let mut block_count = 0_u16;
    for (index, cluster) in clusters.iter().enumerate() {
        let mut mask = 0_u16;
        for (bit, block) in cluster.data.chunks(BLOCK_BYTES).enumerate() {
            if block != &[0; BLOCK_BYTES][..block.len()] {
                mask |= 1 << bit;
                block_count += 1;
                extent.extend_from_slice(block);
                extent.resize(extent.len() + BLOCK_BYTES - block.len(), 0);
            }
        }
        let entry = (u64::from(mask) << 48) | (u64::from(cluster.device) << 32) | u64::from(cluster.number);
        put(
            &mut extent,
            layout::EXTENT_ENTRIES_AT + index * layout::EXTENT_ENTRY_BYTES,
            &entry.to_be_bytes(),
        );
    }
    put(&mut extent, 0, &layout::EXTENT_MAGIC);
    put(
        &mut extent,
        layout::EXTENT_BLOCK_COUNT_AT,
        &block_count.to_be_bytes(),
    );
    put(&mut extent, layout::UUID_AT, &UUID);
    let sum = layout::checksum(&extent[..layout::EXTENT_HEADER_BYTES], layout::EXTENT_SUM_AT);
    put(&mut extent, layout::EXTENT_SUM_AT, &sum);
    extent
}

/// Appends a blob to the header, and stores its offset at `pointer_at`.
fn add_blob(header: &mut Vec<u8>, pointer_at: usize, data: &[u8]) {
    let offset = header.len() - layout::FIXED_HEADER_BYTES;
    put_size(header, pointer_at, offset);
    let length = u16::try_from(data.len()).unwrap_or(u16::MAX);
    header.extend(length.to_le_bytes());
    header.extend_from_slice(&data[..usize::from(length)]);
}

fn put_size(bytes: &mut [u8], offset: usize, size: usize) {
    put(
        bytes,
        offset,
        &u32::try_from(size).unwrap_or(u32::MAX).to_be_bytes(),
    );
}

fn put(bytes: &mut [u8], offset: usize, value: &[u8]) {
    bytes[offset..offset + value.len()].copy_from_slice(value);
}
