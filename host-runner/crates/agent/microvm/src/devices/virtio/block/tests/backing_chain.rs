//! Reopening a disk's backing chain while the guest uses it.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use super::guest::*;
use super::images;
use super::overlay::read_all;
use crate::config::DiskFormat::{Qcow2, Raw};
use crate::config::{DiskConfig, DiskFormat};
use crate::devices::virtio::VirtioDevice;
use crate::devices::virtio::block::{BackingChainError, BackingFile, OPEN_CHAIN_MAX, SECTOR_BYTES, lock};
use crate::error_chain::format_error_chain;

/// Four clusters.
const SECTORS: u64 = 512;
const BYTES: u64 = SECTORS * SECTOR_BYTES;

/// Returns a disk whose active layer `top` is on the raw file `disk`.
fn layered_fixture() -> BackendFixture {
    all_backends(SECTORS).remove(0).with_overlay("top")
}

/// Opens the named files of the fixture's directory for reading.
fn open_files(backend: &BackendFixture, chain: &[(&str, DiskFormat)]) -> Vec<BackingFile> {
    chain
        .iter()
        .map(|&(name, format)| BackingFile {
            file: File::open(backend.dir.path().join(name)).unwrap(),
            format,
        })
        .collect()
}

#[track_caller]
fn reopen(mut backend: BackendFixture, chain: &[(&str, DiskFormat)]) -> BackendFixture {
    let files = open_files(&backend, chain);
    let (guest, result) = backend.guest.reopen_backing_chain(&files);
    result.unwrap();
    backend.guest = guest;
    backend
}

/// Asserts that `files` is rejected for `reason` and that the disk is unchanged.
#[track_caller]
fn expect_rejected(mut backend: BackendFixture, files: &[BackingFile], reason: &str) -> BackendFixture {
    let contents = read_all(&mut backend.guest);
    let chain_ids = backend.guest.disk.image.chain_ids().unwrap();
    let (mut guest, result) = backend.guest.reopen_backing_chain(files);
    let error = format_error_chain(&result.unwrap_err());
    assert!(error.contains(reason), "{error}");
    assert_eq!(guest.disk.image.chain_ids().unwrap(), chain_ids);
    assert!(read_all(&mut guest) == contents, "{reason}");
    backend.guest = guest;
    backend
}

/// Fills a sector with `byte`, on the disk and in `model`. Does not flush.
fn write_sector(guest: &mut BlockGuest, model: &mut [u8], sector: u64, byte: u8) {
    assert_eq!(guest.run(OUT, sector, &[byte; 512], 0).0, OK);
    let start = usize::try_from(sector * SECTOR_BYTES).unwrap();
    model[start..start + 512].fill(byte);
}

/// Creates a qcow2 image without a backing file, as merging a whole chain would.
fn create_merged(path: &Path, contents: &[u8]) {
    images::create_empty(path, BYTES);
    let config = DiskConfig {
        path: path.into(),
        format: Qcow2,
        ..config_with_id("merged")
    };
    let mut guest = BlockGuest::new(open(&config));
    assert_eq!(guest.run(OUT, 0, contents, 0).0, OK);
    assert_eq!(guest.run(FLUSH, 0, &[], 0).0, OK);
}

/// Returns the names of the fixture's files that this process has open.
fn open_file_names(backend: &BackendFixture) -> BTreeSet<String> {
    let dir = backend.dir.path().canonicalize().unwrap();
    fs::read_dir("/proc/self/fd")
        .unwrap()
        .filter_map(|entry| fs::read_link(entry.ok()?.path()).ok())
        .filter_map(|path| Some(path.strip_prefix(&dir).ok()?.to_str()?.to_owned()))
        .collect()
}

#[test]
fn unflushed_writes_survive_reopen() {
    let mut backend = layered_fixture();
    let mut model = read_all(&mut backend.guest);
    let dir = backend.dir.path().to_owned();
    fs::copy(dir.join("disk"), dir.join("copy")).unwrap();
    write_sector(&mut backend.guest, &mut model, 3, 0xf1);
    backend = reopen(backend, &[("copy", Raw)]);
    // Reading or copying from the previous file would now go wrong.
    fs::write(dir.join("disk"), b"").unwrap();
    write_sector(&mut backend.guest, &mut model, 300, 0xf2);
    assert!(read_all(&mut backend.guest) == model);

    assert_eq!(backend.guest.run(FLUSH, 0, &[], 0).0, OK);
    drop(backend.guest);
    fs::rename(dir.join("copy"), dir.join("disk")).unwrap();
    images::check(&backend.config.path);
    assert!(read_all(&mut BlockGuest::new(open(&backend.config))) == model);
}

#[test]
fn reopening_after_each_overlay_closes_merged_files() {
    let mut backend = layered_fixture().with_overlay("layer-0");
    let mut model = read_all(&mut backend.guest);
    for round in 1..=u8::try_from(OPEN_CHAIN_MAX + 2).unwrap() {
        let top = format!("layer-{round}");
        let frozen = format!("layer-{}", round - 1);
        let merged = format!("merged-{round}");
        create_merged(&backend.dir.path().join(&merged), &model);
        write_sector(&mut backend.guest, &mut model, u64::from(round) * 13, !round);
        backend = backend.with_overlay(&top);
        backend = reopen(backend, &[(frozen.as_str(), Qcow2), (merged.as_str(), Qcow2)]);
        assert!(read_all(&mut backend.guest) == model, "round {round}");
        assert_eq!(backend.guest.disk.image.chain_ids().unwrap().len(), 3);
        assert_eq!(open_file_names(&backend), BTreeSet::from([top, frozen, merged]));
    }
}

#[test]
fn reopen_moves_locks_to_new_files() {
    let mut backend = layered_fixture();
    let dir = backend.dir.path().to_owned();
    let lock_for_writing = |name: &str| {
        let file = File::options()
            .read(true)
            .write(true)
            .open(dir.join(name))
            .unwrap();
        lock::lock(&file, true)
    };
    backend = reopen(backend, &[("disk", Raw)]);
    assert!(lock_for_writing("disk").is_err());
    fs::copy(dir.join("disk"), dir.join("copy")).unwrap();
    backend = reopen(backend, &[("copy", Raw)]);
    assert!(lock_for_writing("copy").is_err());
    lock_for_writing("disk").unwrap();
    drop(backend);
}

#[test]
fn reopen_keeps_pause_saved_state_and_pending_errors() {
    let mut backend = layered_fixture();
    backend.guest.disk.pause();
    let state = backend.guest.disk.save().unwrap();
    backend = reopen(backend, &[("disk", Raw)]);
    assert_eq!(backend.guest.disk.save().unwrap(), state);

    let error = std::io::Error::from_raw_os_error(libc::EIO);
    backend.guest.disk.pending_errors.record_writeback_error(error);
    backend = reopen(backend, &[("disk", Raw)]);
    let flush = backend.guest.queue_request(0, FLUSH, 0, &[], 0);
    backend.guest.disk.queue_notify(0);
    assert_eq!(backend.guest.disk.engine.in_flight(), 0);
    assert_eq!(backend.guest.status(flush), STATUS_UNSET);
    backend.guest.disk.resume();
    backend.guest.disk.queue_notify(0);
    backend.guest.wait_for(0, 1);
    assert_eq!(backend.guest.status(flush), IO_ERROR);
}

#[test]
fn unsuitable_chain_is_rejected() {
    let mut backend = layered_fixture().with_overlay("newer");
    let dir = backend.dir.path().to_owned();
    fs::write(dir.join("short"), [7; 4096]).unwrap();
    fs::write(dir.join("busy"), [7; 4096]).unwrap();
    let writer = File::options()
        .read(true)
        .write(true)
        .open(dir.join("busy"))
        .unwrap();
    lock::lock(&writer, true).unwrap();
    images::create_empty(&dir.join("alone"), BYTES);
    let cases: [(&[(&str, DiskFormat)], &str); 11] = [
        (&[], "must have 1 to 23 files, got 0"),
        (&[("disk", Raw); 24], "must have 1 to 23 files, got 24"),
        (&[(".", Raw)], "it is a directory"),
        (
            &[("newer", Qcow2), ("top", Qcow2), ("disk", Raw)],
            "it is the disk's active layer",
        ),
        (&[("top", Qcow2), ("top", Raw)], "appears twice"),
        (&[("busy", Raw)], "it is in use"),
        (&[("disk", Qcow2)], "not a usable qcow2 image"),
        (&[("top", Qcow2)], "continues with no file"),
        (&[("top", Qcow2), ("alone", Qcow2)], "continues with a qcow2 file"),
        (&[("disk", Raw), ("short", Raw)], "it needs no backing file"),
        (&[("short", Raw)], "virtual size is 4096 bytes"),
    ];
    for (chain, reason) in cases {
        let files = open_files(&backend, chain);
        backend = expect_rejected(backend, &files, reason);
    }
    reopen(backend, &[("top", Qcow2), ("disk", Raw)]);
}

#[test]
fn backing_file_must_be_opened_like_at_launch() {
    let mut backend = layered_fixture();
    let path = backend.dir.path().join("disk");
    let open_with_flags = |flags| File::options().read(true).custom_flags(flags).open(&path);
    let mut cases = vec![
        (
            File::options().read(true).write(true).open(&path).unwrap(),
            "for reading only",
        ),
        (open_with_flags(libc::O_PATH).unwrap(), "for reading only"),
    ];
    // The temporary directory may not support direct I/O.
    if let Ok(file) = open_with_flags(libc::O_DIRECT) {
        cases.push((file, "without O_DIRECT"));
    }
    for (file, reason) in cases {
        backend = expect_rejected(backend, &[BackingFile { file, format: Raw }], reason);
    }
}

#[test]
fn disk_without_backing_files_is_rejected() {
    let backend = all_backends(SECTORS).remove(0);
    let files = open_files(&backend, &[("disk", Raw)]);
    let config = DiskConfig {
        path: backend.dir.path().join("alone"),
        format: Qcow2,
        ..config_with_id("alone")
    };
    images::create_empty(&config.path, BYTES);
    for guest in [backend.guest, BlockGuest::new(open(&config))] {
        let (_, result) = guest.reopen_backing_chain(&files);
        assert!(matches!(result, Err(BackingChainError::NoBackingChain)));
    }
}
