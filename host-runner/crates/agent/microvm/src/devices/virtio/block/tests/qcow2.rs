//! qcow2 images and backing chains.

use std::error::Error as _;
use std::path::Path;

use proptest::prelude::*;
use tempfile::TempDir;

use super::guest::*;
use super::images;
use crate::config::{DiskConfig, DiskFormat};
use crate::devices::virtio::block::fuzz::fuzz_qcow2;
use crate::devices::virtio::block::{Block, CHAIN_MAX, GrowDiskError, OpenDiskError, Qcow2Error};

const DISK_BYTES: u64 = 1 << 20;

fn qcow2_config(path: &Path) -> DiskConfig {
    DiskConfig {
        path: path.into(),
        format: DiskFormat::Qcow2,
        ..config_with_id("root")
    }
}

fn open_error(path: &Path) -> Qcow2Error {
    match Block::open(&qcow2_config(path), 1, || {}) {
        Ok(_) => panic!("opening {} should have failed", path.display()),
        Err(OpenDiskError::Qcow2 { err, .. }) => err,
        Err(error) => panic!("{error}"),
    }
}

#[test]
fn writes_go_to_overlay_and_leave_base_unchanged() {
    let dir = TempDir::new().unwrap();
    let base = dir.path().join("base");
    let bytes: Vec<u8> = (0..2048).flat_map(sector_data).collect();
    std::fs::write(&base, &bytes).unwrap();
    let disk = dir.path().join("disk");
    images::create_overlay(&disk, DISK_BYTES, "base", "raw");
    let mut guest = BlockGuest::new(open(&qcow2_config(&disk)));
    assert_eq!(guest.run(IN, 1000, &[], 512).2, sector_data(1000));
    assert_eq!(guest.run(OUT, 1000, &[0xee; 512], 0).0, OK);
    assert_eq!(guest.run(WRITE_ZEROES, 0, &encode_range(0, 500, 1), 0).0, OK);
    assert_eq!(guest.run(FLUSH, 0, &[], 0).0, OK);
    assert_eq!(guest.run(IN, 1000, &[], 512).2, [0xee; 512]);
    assert_eq!(guest.run(IN, 1001, &[], 512).2, sector_data(1001));
    assert!(std::fs::read(&base).unwrap() == bytes);
}

/// Returns the disk space allocated to a file.
fn allocated_bytes(path: &Path) -> u64 {
    use std::os::unix::fs::MetadataExt as _;
    std::fs::metadata(path).unwrap().blocks() * 512
}

#[test]
fn growing_allocates_almost_no_space() {
    const LARGE_BYTES: u64 = 1 << 40;
    let dir = TempDir::new().unwrap();
    let (empty, overlay) = (dir.path().join("empty"), dir.path().join("overlay"));
    images::create_empty(&empty, DISK_BYTES - 512);
    // The backing file is larger than the overlay.
    std::fs::write(dir.path().join("base"), vec![0xbb; 2 << 20]).unwrap();
    images::create_overlay(&overlay, DISK_BYTES - 512, "base", "raw");
    for path in [empty, overlay] {
        let mut guest = BlockGuest::new(open(&qcow2_config(&path)));
        guest.disk.grow(LARGE_BYTES).unwrap();
        let (end, sector) = (LARGE_BYTES / 512 - 1, DISK_BYTES / 512);
        for sector in [sector - 1, sector, 2 * sector - 1, 2 * sector, end] {
            assert_eq!(guest.run(IN, sector, &[], 512).2, [0; 512], "{sector}");
        }
        assert_eq!(guest.run(OUT, end, &[7; 512], 0).0, OK);
        assert_eq!(guest.run(IN, end, &[], 512).2, [7; 512]);
        assert!(allocated_bytes(&path) < 2 << 20, "{}", allocated_bytes(&path));
    }
}

#[test]
fn growth_beyond_limits_is_rejected() {
    let dir = TempDir::new().unwrap();
    let (empty, overlay) = (dir.path().join("empty"), dir.path().join("overlay"));
    images::create_empty(&empty, DISK_BYTES);
    let result = open(&qcow2_config(&empty)).grow(1 << 50);
    assert!(matches!(result, Err(GrowDiskError::TooLarge { .. })));
    let base = std::fs::File::create(dir.path().join("base")).unwrap();
    base.set_len(3 << 40).unwrap();
    images::create_overlay(&overlay, DISK_BYTES, "base", "raw");
    let mut disk = open(&qcow2_config(&overlay));
    let result = disk.grow(2 << 40);
    assert!(matches!(result, Err(GrowDiskError::BackingTooLarge { max }) if max == DISK_BYTES + (1 << 40)));
    assert_eq!(disk.capacity_bytes(), DISK_BYTES);
    // The failed resize left the image unchanged.
    drop(disk);
    assert_eq!(open(&qcow2_config(&overlay)).capacity_bytes(), DISK_BYTES);
}

#[test]
fn shared_base_image_cannot_be_opened_for_writing() {
    let dir = TempDir::new().unwrap();
    let base = dir.path().join("base");
    images::create_empty(&base, DISK_BYTES);
    for name in ["one", "two"] {
        images::create_overlay(&dir.path().join(name), DISK_BYTES, "base", "qcow2");
    }
    let _first = open(&qcow2_config(&dir.path().join("one")));
    let _second = open(&qcow2_config(&dir.path().join("two")));
    assert!(matches!(
        Block::open(&qcow2_config(&base), 1, || {}),
        Err(OpenDiskError::InUse { .. })
    ));
}

#[test]
fn overlong_backing_chain_is_rejected() {
    let dir = TempDir::new().unwrap();
    let layer_path = |number: usize| dir.path().join(format!("{number}"));
    images::create_empty(&layer_path(0), DISK_BYTES);
    for number in 1..=CHAIN_MAX {
        images::create_overlay(
            &layer_path(number),
            DISK_BYTES,
            &format!("{}", number - 1),
            "qcow2",
        );
    }
    open(&qcow2_config(&layer_path(CHAIN_MAX - 1)));
    assert!(matches!(
        open_error(&layer_path(CHAIN_MAX)),
        Qcow2Error::ChainTooLong
    ));
}

#[test]
fn backing_format_is_never_probed() {
    let dir = TempDir::new().unwrap();
    let base = dir.path().join("base");
    images::create_empty(&base, DISK_BYTES);
    let disk = dir.path().join("disk");
    for format in ["vmdk", "QCOW2", "file", "luks", ""] {
        images::create_overlay(&disk, DISK_BYTES, "base", format);
        assert!(
            matches!(open_error(&disk), Qcow2Error::UnsupportedBackingFormat { .. }),
            "{format}"
        );
        std::fs::remove_file(&disk).unwrap();
    }
    images::create_overlay(&disk, DISK_BYTES, "base", "raw");
    let mut image = std::fs::read(&disk).unwrap();
    // Replace the backing format header extension with one of an unknown type.
    let offset = image
        .windows(4)
        .position(|bytes| bytes == [0xe2, 0x79, 0x2a, 0xca])
        .unwrap();
    image[offset..offset + 4].copy_from_slice(&[0x12, 0x34, 0x56, 0x78]);
    std::fs::write(&disk, image).unwrap();
    assert!(matches!(open_error(&disk), Qcow2Error::NoBackingFormat));
}

#[test]
fn backing_name_must_be_path_of_regular_file() {
    let dir = TempDir::new().unwrap();
    let disk = dir.path().join("disk");
    for name in ["nbd:unix:/x", "json:{}", "file:base", "..", "/", "base/", "."] {
        images::create_overlay(&disk, DISK_BYTES, name, "raw");
        assert!(
            matches!(open_error(&disk), Qcow2Error::InvalidBackingName { .. }),
            "{name}"
        );
        std::fs::remove_file(&disk).unwrap();
    }
    images::create_overlay(&disk, DISK_BYTES, "/dev/zero", "raw");
    assert!(matches!(
        Block::open(&qcow2_config(&disk), 1, || {}),
        Err(OpenDiskError::WrongFileType { .. })
    ));
    std::fs::remove_file(&disk).unwrap();
    images::create_overlay(&disk, DISK_BYTES, "gone", "raw");
    let missing = Block::open(&qcow2_config(&disk), 1, || {})
        .map(|_| ())
        .unwrap_err();
    assert!(
        missing
            .to_string()
            .contains("/gone; check that it exists and that this user can read it"),
        "{missing}"
    );
}

#[test]
fn self_referencing_backing_file_is_rejected() {
    let dir = TempDir::new().unwrap();
    let disk = dir.path().join("disk");
    images::create_overlay(&disk, DISK_BYTES, "disk", "qcow2");
    assert!(Block::open(&qcow2_config(&disk), 1, || {}).is_err());
    let mut reader = qcow2_config(&disk);
    reader.read_only = true;
    assert!(matches!(
        Block::open(&reader, 1, || {}),
        Err(OpenDiskError::Qcow2 {
            err: Qcow2Error::ChainTooLong,
            ..
        })
    ));
}

#[test]
fn raw_disk_with_qcow2_header_stays_raw() {
    let dir = TempDir::new().unwrap();
    let disk = dir.path().join("disk");
    images::create_overlay(&disk, DISK_BYTES, "/etc/passwd", "raw");
    let mut config = qcow2_config(&disk);
    config.format = DiskFormat::Raw;
    let mut guest = BlockGuest::new(open(&config));
    assert_eq!(guest.run(IN, 0, &[], 512).2[..4], *b"QFI\xfb");
}

#[test]
fn invalid_image_error_keeps_its_source() {
    let file = numbered_image(64);
    let error = Block::open(&qcow2_config(file.path()), 1, || {})
        .map(|_| ())
        .unwrap_err();
    let reason = error.source().unwrap();
    assert_eq!(reason.to_string(), "not a usable qcow2 image");
    assert!(reason.source().is_some());
}

#[test]
fn corrupt_refcounts_prevent_opening_for_writing() {
    let dir = TempDir::new().unwrap();
    let path = dir.path().join("disk");
    let image = sample_image();
    let entry = |offset: usize| {
        usize::try_from(u64::from_be_bytes(image[offset..offset + 8].try_into().unwrap())).unwrap()
    };
    let table = entry(48);
    let block = entry(table);
    // Zero in turn the first refcount table entry, the header's refcount, and `refcount_table_clusters`.
    for (offset, count) in [(table, 8), (block, 2), (56, 4)] {
        let mut damaged = image.clone();
        damaged[offset..offset + count].fill(0);
        std::fs::write(&path, damaged).unwrap();
        assert!(
            matches!(open_error(&path), Qcow2Error::CorruptRefcounts),
            "{offset}"
        );
        // The image can still be opened read-only.
        let mut reader = qcow2_config(&path);
        reader.read_only = true;
        let mut guest = BlockGuest::new(open(&reader));
        assert_eq!(guest.run(IN, 8, &[], 4096).2, [0xee; 4096]);
    }
}

/// Returns an image with some data, small enough to mutate many times.
fn sample_image() -> Vec<u8> {
    let dir = TempDir::new().unwrap();
    let path = dir.path().join("disk");
    images::create_empty(&path, DISK_BYTES);
    let mut guest = BlockGuest::new(open(&qcow2_config(&path)));
    assert_eq!(guest.run(OUT, 8, &[0xee; 4096], 0).0, OK);
    drop(guest);
    std::fs::read(&path).unwrap()
}

#[test]
fn survives_truncated_image() {
    let image = sample_image();
    for length in (0..200).chain((200..image.len()).step_by(4096)) {
        fuzz_qcow2(&image[..length]);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(150))]
    #[test]
    fn survives_corrupt_metadata(
        changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>(), any::<bool>()), 1..12),
    ) {
        let mut image = sample_image();
        for (index, value, in_header) in changes {
            // Corrupt the header or the start of a cluster, where the tables are.
            let offset = if in_header {
                index.index(112)
            } else {
                let clusters = image.len() / 65536;
                (index.index(clusters * 64) / 64) * 65536 + index.index(64)
            };
            image[offset] = value;
        }
        fuzz_qcow2(&image);
    }

    #[test]
    fn survives_arbitrary_header(bytes in prop::collection::vec(any::<u8>(), 0..600)) {
        let image = [b"QFI\xfb\0\0\0\x03".to_vec(), bytes].concat();
        fuzz_qcow2(&image);
    }
}
