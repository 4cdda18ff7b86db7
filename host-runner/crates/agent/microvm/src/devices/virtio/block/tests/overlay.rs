//! Adding overlays to a disk while the guest uses it.

use std::fs::{self, File};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::guest::*;
use super::images;
use crate::config::{BucketConfig, DiskConfig, DiskFormat};
use crate::devices::event_loop::lock;
use crate::devices::virtio::VirtioDevice;
use crate::devices::virtio::block::image::{DiskImage, RawImage};
use crate::devices::virtio::block::{
    Block, CHAIN_MAX, GrowDiskError, OPEN_CHAIN_MAX, OpenDiskError, OverlayError, SECTOR_BYTES, lock as locks,
};

/// Just under 4 MiB, and not a multiple of the cluster size.
const SECTORS: u64 = 8191;
const SEED: u64 = 0x5ea1;

/// Reads the entire disk.
pub fn read_all(guest: &mut BlockGuest) -> Vec<u8> {
    let mark = guest.driver.heap_mark();
    let length = u32::try_from(guest.disk.capacity_bytes()).unwrap();
    let (status, _, bytes) = guest.run(IN, 0, &[], length);
    assert_eq!(status, OK);
    guest.driver.free_since(mark);
    bytes
}

/// Issues random writes, write zeroes and reads. `model` tracks the expected disk contents.
fn run_random_io(guest: &mut BlockGuest, model: &mut [u8], rng: &mut StdRng) {
    for _ in 0..100 {
        let mark = guest.driver.heap_mark();
        let sectors = rng.random_range(1..=40);
        let sector = rng.random_range(0..=SECTORS - sectors);
        let [start, end] =
            [sector, sector + sectors].map(|boundary| usize::try_from(boundary * SECTOR_BYTES).unwrap());
        let region = &mut model[start..end];
        match rng.random_range(0..4) {
            0 => {
                let zeroes = encode_range(sector, u32::try_from(sectors).unwrap(), rng.random_range(0..2));
                region.fill(0);
                assert_eq!(guest.run(WRITE_ZEROES, 0, &zeroes, 0).0, OK);
            }
            1 => {
                let (status, _, read) = guest.run(IN, sector, &[], u32::try_from(region.len()).unwrap());
                assert!(
                    (status, &*read) == (OK, region),
                    "{sectors} sectors from {sector}"
                );
            }
            _ => {
                rng.fill(region);
                assert_eq!(guest.run(OUT, sector, region, 0).0, OK);
            }
        }
        guest.driver.free_since(mark);
    }
}

#[test]
fn overlays_preserve_contents_and_frozen_images_never_change() {
    for mut backend in all_backends(SECTORS) {
        let mut rng = StdRng::seed_from_u64(SEED);
        let mut model = read_all(&mut backend.guest);
        let mut frozen: Vec<(DiskConfig, Vec<u8>, Vec<u8>)> = Vec::new();
        for name in ["first", "second", "third"] {
            run_random_io(&mut backend.guest, &mut model, &mut rng);
            let frozen_config = DiskConfig {
                read_only: true,
                ..backend.config.clone()
            };
            backend = backend.with_overlay(name);
            let file = fs::read(&frozen_config.path).unwrap();
            frozen.push((frozen_config, file, model.clone()));
            assert!(read_all(&mut backend.guest) == model, "{}, {name}", backend.name);
        }
        run_random_io(&mut backend.guest, &mut model, &mut rng);
        assert_eq!(backend.guest.run(FLUSH, 0, &[], 0).0, OK);
        assert_eq!(backend.guest.disk.stats().errors, 0);
        for (config, file, model) in &frozen {
            assert!(
                fs::read(&config.path).unwrap() == *file,
                "{}",
                config.path.display()
            );
            // A second VM can open the frozen image and sees its old contents while the first still runs.
            assert!(read_all(&mut BlockGuest::new(open(config))) == *model);
        }
        let newest = backend.config.clone();
        drop(backend.guest);
        for config in frozen.iter().map(|(config, ..)| config).chain([&newest]) {
            if config.format == DiskFormat::Qcow2 {
                images::check(&config.path);
            }
        }
        // Reopen the chain through the backing file names in the headers.
        assert!(
            read_all(&mut BlockGuest::new(open(&newest))) == model,
            "{}",
            backend.name
        );
    }
}

#[test]
fn concurrent_writes_survive_overlay_switches() {
    const REGIONS: u64 = 64;
    for mut backend in all_backends(SECTORS) {
        let mut overlays = Vec::new();
        for name in ["first", "second", "third"] {
            overlays.push(backend.create_overlay(name));
            backend.config.path = backend.dir.path().join(name);
            backend.config.format = DiskFormat::Qcow2;
        }
        let BlockGuest { disk, mut driver } = backend.guest;
        let disk = Mutex::new(disk);
        let mut round = 0;
        thread::scope(|scope| {
            let overlay_thread = scope.spawn(|| {
                for file in &overlays {
                    Block::add_overlay(&disk, file, [&disk]).unwrap();
                }
            });
            let mut last = false;
            while !last {
                last = overlay_thread.is_finished();
                round = round % 250 + 1;
                let mark = driver.heap_mark();
                let sent: Vec<_> = (0..REGIONS)
                    .map(|region| queue_request(&mut driver, 0, OUT, region * 100, &[round; 1024], 0))
                    .collect();
                lock(&disk).queue_notify(0);
                let mut used = 0;
                while used < sent.len() {
                    thread::yield_now();
                    lock(&disk).source_ready(0);
                    used += driver.take_used(0).len();
                }
                assert!(sent.iter().all(|sent| driver.read_bytes(sent.status, 1) == [OK]));
                driver.free_since(mark);
            }
        });
        let disk = disk.into_inner().unwrap();
        let mut guest = BlockGuest { disk, driver };
        for region in 0..REGIONS {
            assert_eq!(
                guest.run(IN, region * 100, &[], 1024).2,
                [round; 1024],
                "{}",
                backend.name
            );
        }
    }
}

#[test]
fn switch_drains_requests_and_keeps_event_sources() {
    for mut backend in all_backends(SECTORS) {
        let file = backend.create_overlay("new");
        let sources = |guest: &BlockGuest| -> Vec<_> {
            let sources = guest.disk.sources().into_iter();
            sources.map(|source| source.fd).collect()
        };
        let before = sources(&backend.guest);
        let sent: Vec<_> = (0..80)
            .map(|index| backend.guest.queue_request(0, OUT, index * 64, &[0x99; 4096], 0))
            .collect();
        backend.guest.disk.queue_notify(0);
        let (mut guest, outcome) = backend.guest.add_overlay(&file);
        outcome.unwrap();
        assert!(
            sent.iter().all(|sent| guest.status(*sent) == OK),
            "{}",
            backend.name
        );
        assert_eq!(guest.driver.take_used(0).len(), 80);
        assert_eq!(
            sources(&guest),
            before,
            "the event sources were registered at startup and must not change"
        );
        assert!(
            guest.driver.take_kick(0),
            "requests may have arrived during the switch"
        );
        assert_eq!(
            guest.run(IN, 79 * 64, &[], 4096).2,
            [0x99; 4096],
            "{}",
            backend.name
        );
    }
}

#[test]
fn paused_or_inactive_disk_stays_so_after_overlay() {
    for mut backend in all_backends(SECTORS) {
        assert_eq!(backend.guest.run(OUT, 5, &[5; 512], 0).0, OK);
        backend.guest.disk.pause();
        let state = backend.guest.disk.save().unwrap();
        backend = backend.with_overlay("paused");
        backend.guest.queue_request(0, OUT, 6, &[6; 512], 0);
        backend.guest.disk.queue_notify(0);
        assert_eq!(backend.guest.driver.take_used(0), [], "{}", backend.name);
        assert_eq!(backend.guest.disk.save().unwrap(), state, "{}", backend.name);
        backend.guest.disk.resume();
        backend.guest.disk.queue_notify(0);
        backend.guest.wait_for(0, 1);

        backend.guest.disk.reset();
        backend = backend.with_overlay("reset");
        backend.guest.driver.reset();
        let features = backend.guest.disk.features();
        let activation = backend.guest.driver.activation(features);
        backend.guest.disk.activate(activation).unwrap();
        let read = backend.guest.run(IN, 5, &[], 1024).2;
        assert_eq!(read, [[5; 512], [6; 512]].concat(), "{}", backend.name);
    }
}

#[test]
fn overlay_keeps_features_config_and_rate_limit() {
    let BackendFixture {
        name,
        guest,
        mut config,
        dir,
    } = raw_fixture();
    drop(guest);
    config.limit.operations = Some(BucketConfig {
        per_second: 200,
        burst: 4,
    });
    let guest = BlockGuest::new(open(&config));
    let describe = |guest: &BlockGuest| {
        let mut space = [0; 64];
        guest.disk.read_config(0, &mut space);
        (guest.disk.features(), guest.disk.queue_sizes(), space)
    };
    let before = describe(&guest);
    let backend = BackendFixture {
        name,
        guest,
        config,
        dir,
    };
    let BackendFixture { mut guest, .. } = backend.with_overlay("new");
    assert_eq!(describe(&guest), before);
    for sector in 0..24 {
        guest.queue_request(0, IN, sector, &[], 512);
    }
    guest.disk.queue_notify(0);
    assert_eq!(guest.wait_for_edges(0, 24).len(), 24);
    assert!(guest.disk.stats().throttled > 0);
    assert_eq!(guest.disk.stats().reads, 24);
}

#[test]
fn forced_write_through_ends_after_switch() {
    static CLOCK_READS: AtomicU64 = AtomicU64::new(0);
    for mut backend in all_backends(SECTORS) {
        let overlay = backend.create_overlay("new");
        // Make every sync appear slow.
        backend.guest.disk.scheduler.now =
            || Instant::now() + Duration::from_secs(CLOCK_READS.fetch_add(1, Ordering::Relaxed));
        let error = std::io::Error::from_raw_os_error(libc::EIO);
        backend.guest.disk.pending_errors.record_writeback_error(error);
        let (mut guest, result) = backend.guest.add_overlay(&overlay);
        assert!(matches!(result, Err(OverlayError::Incomplete(_))));
        assert!(!guest.disk.force_write_through, "{}", backend.name);
        assert_eq!(guest.run(FLUSH, 0, &[], 0).0, IO_ERROR);
        let (guest, outcome) = guest.add_overlay(&overlay);
        outcome.unwrap();
        assert!(!guest.disk.force_write_through, "{}", backend.name);
    }
    // Each sync reads the clock twice.
    assert!(CLOCK_READS.load(Ordering::Relaxed) >= 3 * 2 * 2 * 4);
}

#[test]
fn disk_can_grow_between_overlays() {
    for mut backend in all_backends(SECTORS) {
        backend = backend.with_overlay("first");
        backend.guest.disk.grow(5 << 20).unwrap();
        assert_eq!(backend.guest.run(OUT, 10_000, &[7; 512], 0).0, OK);
        backend = backend.with_overlay("second");
        assert!(matches!(
            backend.guest.disk.grow(1 << 20),
            Err(GrowDiskError::InvalidSize { .. })
        ));
        backend.guest.disk.grow(6 << 20).unwrap();
        for (sector, bytes) in [
            (SECTORS - 1, sector_data(SECTORS - 1)),
            (SECTORS, vec![0; 512]),
            (10_000, vec![7; 512]),
            (12_000, vec![0; 512]),
        ] {
            let read = backend.guest.run(IN, sector, &[], 512).2;
            assert_eq!(read, bytes, "{}, {sector}", backend.name);
        }
    }
}

#[test]
fn frozen_image_is_shared_read_only() {
    for mut backend in all_backends(SECTORS) {
        let writer = backend.config.clone();
        backend = backend.with_overlay("new");
        let is_locked = |config| matches!(Block::open(config, 1, || {}), Err(OpenDiskError::InUse { .. }));
        assert!(is_locked(&writer), "{}", backend.name);
        assert!(
            is_locked(&backend.config),
            "{}: the overlay should be locked by this VM",
            backend.name
        );
        let file = writer.path.file_name().unwrap().to_str().unwrap();
        let format = if writer.format == DiskFormat::Raw {
            "raw"
        } else {
            "qcow2"
        };
        let mut clone = backend.config.clone();
        clone.path = backend.dir.path().join("clone");
        images::create_overlay(&clone.path, SECTORS * SECTOR_BYTES, file, format);
        let mut clone = BlockGuest::new(open(&clone));
        assert_eq!(clone.run(OUT, 3, &[1; 512], 0).0, OK);
        assert_eq!(
            backend.guest.run(IN, 3, &[], 512).2,
            sector_data(3),
            "{}",
            backend.name
        );
    }
}

#[test]
fn overlay_must_match_direct_io_mode() {
    // The default temporary directory may not support direct I/O.
    let dir = tempfile::TempDir::new_in(std::env::current_dir().unwrap()).unwrap();
    let mut config = config_with_id("root");
    config.path = dir.path().join("disk");
    config.direct = true;
    let bytes: Vec<u8> = (0..=SECTORS).flat_map(sector_data).collect();
    fs::write(&config.path, &bytes).unwrap();
    let Ok(disk) = Block::open(&config, 1, || {}) else {
        prerequisites::skip("the file system does not support direct I/O with 512-byte blocks");
        return;
    };
    let overlay = dir.path().join("new");
    images::create_overlay(&overlay, bytes.len() as u64, "disk", "raw");
    let open = |flags| {
        let mut options = File::options();
        options
            .read(true)
            .write(true)
            .custom_flags(flags)
            .open(&overlay)
            .unwrap()
    };
    let (guest, result) = BlockGuest::new(disk).add_overlay(&open(0));
    assert!(matches!(
        result,
        Err(OverlayError::DirectIoMismatch { direct: true })
    ));
    let (mut guest, outcome) = guest.add_overlay(&open(libc::O_DIRECT));
    outcome.unwrap();
    assert_eq!(guest.run(OUT, 9, &[9; 512], 0).0, OK);
    let read = guest.run(IN, 8, &[], 3 * 512).2;
    assert_eq!(read, [sector_data(8), vec![9; 512], sector_data(10)].concat());
    assert!(fs::read(&config.path).unwrap() == bytes);
}

fn raw_fixture() -> BackendFixture {
    all_backends(64).into_iter().next().unwrap()
}

/// Asserts that `file` is rejected as an overlay and that the disk still works. Returns the error.
#[track_caller]
fn expect_rejected(mut backend: BackendFixture, file: &File) -> (BackendFixture, OverlayError) {
    let current = Arc::clone(&backend.guest.disk.image);
    let (mut guest, result) = backend.guest.add_overlay(file);
    assert!(Arc::ptr_eq(&guest.disk.image, &current));
    assert_eq!(guest.run(OUT, 63, &[1; 512], 0).0, OK);
    assert_eq!(guest.run(IN, 63, &[], 512).2, [1; 512]);
    backend.guest = guest;
    (backend, result.unwrap_err())
}

fn open_read_write(path: &Path) -> File {
    File::options().read(true).write(true).open(path).unwrap()
}

#[test]
fn overlay_must_be_regular_file_open_read_write() {
    let disk = raw_fixture();
    let _new = disk.create_overlay("new");
    let path = disk.dir.path().join("new");
    let (disk, error) = expect_rejected(disk, &File::open("/").unwrap());
    assert_eq!(
        error.to_string(),
        "the overlay is a directory, not a regular file"
    );
    let (mut disk, error) = expect_rejected(disk, &open_read_write(Path::new("/dev/null")));
    assert!(matches!(error, OverlayError::WrongFileType("a character device")));
    let wrong_modes = [
        File::options().read(true).open(&path),
        File::options().write(true).open(&path),
        File::options().read(true).append(true).open(&path),
        File::options()
            .read(true)
            .write(true)
            .custom_flags(libc::O_PATH)
            .open(&path),
    ];
    for file in wrong_modes {
        let error;
        (disk, error) = expect_rejected(disk, &file.unwrap());
        assert!(matches!(error, OverlayError::WrongOpenMode), "{error}");
    }
    // The rejected attempts left the file usable.
    disk.guest.add_overlay(&open_read_write(&path)).1.unwrap();
}

#[test]
fn overlay_must_be_empty_and_match_current_image() {
    const BYTES: u64 = 64 * SECTOR_BYTES;
    let mut disk = raw_fixture();
    let written = disk.dir.path().join("written");
    fs::write(disk.dir.path().join("base"), vec![0; 64 * 512]).unwrap();
    images::create_overlay(&written, BYTES, "base", "raw");
    let mut config = config_with_id("other");
    (config.path, config.format) = (written.clone(), DiskFormat::Qcow2);
    assert_eq!(BlockGuest::new(open(&config)).run(OUT, 0, &[1; 512], 0).0, OK);

    let old = disk.dir.path().join("old");
    images::create_overlay(&old, BYTES, "disk", "raw");
    let mut image = fs::read(&old).unwrap();
    image[7] = 2;
    fs::write(&old, image).unwrap();
    let garbage = disk.dir.path().join("none");
    fs::write(&garbage, [7; 4096]).unwrap();
    let standalone = disk.dir.path().join("alone");
    images::create_empty(&standalone, BYTES);
    for (name, bytes, backing, format) in [
        ("format", BYTES, "disk", "qcow2"),
        ("larger", BYTES + SECTOR_BYTES, "disk", "raw"),
        ("smaller", BYTES - SECTOR_BYTES, "disk", "raw"),
        ("device", BYTES, "nbd:unix:/x", "raw"),
    ] {
        images::create_overlay(&disk.dir.path().join(name), bytes, backing, format);
    }
    for (name, reason) in [
        ("written", "the overlay is not empty"),
        (
            "old",
            "the overlay is qcow2 version 2, but version 3 is required; create it with compat=1.1",
        ),
        ("none", "the overlay is not a usable image"),
        (
            "alone",
            "the overlay has no backing file; it must name the disk's current image",
        ),
        (
            "format",
            "the overlay's backing format is qcow2, but the disk's current image is raw",
        ),
        (
            "larger",
            "the overlay's virtual size is 33280 bytes, but the disk's is 32768",
        ),
        (
            "smaller",
            "the overlay's virtual size is 32256 bytes, but the disk's is 32768",
        ),
        ("device", "the overlay is not a usable image"),
    ] {
        let path = disk.dir.path().join(name);
        let file = open_read_write(&path);
        let error;
        (disk, error) = expect_rejected(disk, &file);
        assert_eq!(error.to_string(), reason, "{name}");
        // The lock was released although the file is still open here.
        locks::lock(&open_read_write(&path), true).unwrap();
    }
}

#[test]
fn image_already_in_use_is_rejected_as_overlay() {
    let disk = raw_fixture();
    let overlay = disk.create_overlay("new");
    let mut config = disk.config.clone();
    (config.path, config.format) = (disk.dir.path().join("other"), DiskFormat::Qcow2);
    images::create_overlay(&config.path, 64 * SECTOR_BYTES, "none", "raw");
    fs::write(disk.dir.path().join("none"), vec![0; 64 * 512]).unwrap();
    let other = open(&config);
    let (mut disk, error) = expect_rejected(disk, &open_read_write(&config.path));
    assert!(matches!(error, OverlayError::InUse), "{error}");
    drop(other);

    // Reuse the same open file description, which locking cannot detect.
    let (guest, outcome) = disk.guest.add_overlay(&overlay);
    outcome.unwrap();
    disk.guest = guest;
    disk.config.format = DiskFormat::Qcow2;
    disk = disk.with_overlay("newer");
    let (disk, error) = expect_rejected(disk, &overlay);
    assert!(matches!(error, OverlayError::AlreadyAttached), "{error}");
    let (first, other) = (Mutex::new(disk.guest.disk), Mutex::new(raw_fixture().guest.disk));
    let error = Block::add_overlay(&other, &overlay, [&first, &other]);
    assert!(matches!(error, Err(OverlayError::AlreadyAttached)));
}

#[test]
fn adding_same_overlay_twice_is_idempotent() {
    let mut disk = raw_fixture();
    let overlay = disk.create_overlay("new");
    for _ in 0..2 {
        let (mut guest, outcome) = disk.guest.add_overlay(&overlay);
        outcome.unwrap();
        assert_eq!(guest.disk.image.chain_ids().unwrap().len(), 2);
        assert_eq!(guest.run(OUT, 1, &[1; 512], 0).0, OK);
        disk.guest = guest;
    }
}

#[test]
fn backing_chain_length_is_limited() {
    for mut backend in all_backends(64) {
        let chain_length = backend.guest.disk.image.chain_ids().unwrap().len();
        for number in chain_length..CHAIN_MAX {
            backend = backend.with_overlay(&number.to_string());
            assert_eq!(backend.guest.run(OUT, number as u64, &[0xcc; 512], 0).0, OK);
        }
        let longest_at_launch = DiskConfig {
            read_only: true,
            ..backend.config.clone()
        };
        for number in CHAIN_MAX..OPEN_CHAIN_MAX {
            backend = backend.with_overlay(&number.to_string());
        }
        let overlay = backend.create_overlay("one-more");
        let (backend, error) = expect_rejected(backend, &overlay);
        assert_eq!(
            error.to_string(),
            "the disk's backing chain already has the maximum of 32 files; merge some of them and reopen the chain"
        );
        // A chain of maximum length can still be opened.
        let (name, mut reopened) = (backend.name, BlockGuest::new(open(&longest_at_launch)));
        for sector in chain_length..CHAIN_MAX {
            assert_eq!(reopened.run(IN, sector as u64, &[], 512).2, [0xcc; 512], "{name}");
        }
    }
}

#[test]
fn read_only_disk_or_device_rejects_overlay() {
    let backend = raw_fixture();
    let overlay = backend.create_overlay("new");
    let BackendFixture {
        mut guest,
        mut config,
        ..
    } = backend;
    guest.disk.image = Arc::new(DiskImage::Raw(RawImage {
        file: open_read_write(Path::new("/dev/null")),
        direct: None,
    }));
    let (guest, result) = guest.add_overlay(&overlay);
    assert!(matches!(result, Err(OverlayError::BlockDevice)));
    drop(guest);
    config.read_only = true;
    let (_, result) = BlockGuest::new(open(&config)).add_overlay(&overlay);
    assert!(matches!(result, Err(OverlayError::ReadOnly)));
}

#[test]
fn pending_writeback_error_blocks_overlay() {
    for mut backend in all_backends(64) {
        let overlay = backend.create_overlay("new");
        let error = std::io::Error::from_raw_os_error(libc::EIO);
        backend.guest.disk.pending_errors.record_writeback_error(error);
        let (mut guest, result) = backend.guest.add_overlay(&overlay);
        assert_eq!(
            result.unwrap_err().to_string(),
            "the disk's current image is incomplete: the host failed to write back data: Input/output error (os error 5)"
        );
        // The guest's next flush reports the error once, after which the overlay can be added.
        assert_eq!(guest.run(FLUSH, 0, &[], 0).0, IO_ERROR, "{}", backend.name);
        assert_eq!(guest.run(FLUSH, 0, &[], 0).0, OK, "{}", backend.name);
        guest.add_overlay(&overlay).1.unwrap();
    }
}
