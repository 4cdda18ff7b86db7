#![expect(unsafe_code, reason = "the test thread unshares its mount namespace")]
//! Writes that stall because the host is out of disk space.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use rustix::thread::UnshareFlags;

use super::guest::*;
use super::images;
use crate::config::{DiskConfig, DiskFormat};
use crate::devices::virtio::VirtioDevice;
use crate::devices::virtio::block::{BackingFile, Block, SECTOR_BYTES};

/// Disk size in sectors, larger than the test file system.
const SECTORS: u64 = 8192;

/// Runs `test` on a thread with a small private tmpfs, passing the mount point. Skipped unless running as
/// root.
fn with_small_filesystem(test: impl FnOnce(&Path) + Send + 'static) {
    if !rustix::process::geteuid().is_root() {
        prerequisites::skip("mounting a file system requires root");
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    std::thread::spawn(move || {
        // The namespace is destroyed when its last thread exits.
        // SAFETY: only this thread's view of the file system changes; the file descriptor table stays shared.
        unsafe { rustix::thread::unshare_unsafe(UnshareFlags::NEWNS | UnshareFlags::FS).unwrap() };
        let mount = |arguments: &[&str]| {
            let mut command = Command::new("mount");
            command.args(arguments).arg(dir.path());
            assert!(command.status().unwrap().success(), "mount {arguments:?}");
        };
        let status = Command::new("mount").args(["--make-rprivate", "/"]).status();
        assert!(status.unwrap().success());
        mount(&["-t", "tmpfs", "-o", "size=2m", "tmpfs"]);
        test(dir.path());
    })
    .join()
    .unwrap();
}

/// Returns a guest for each backend, with a counter of its no-space notifications.
fn disks(dir: &Path) -> Vec<(&'static str, BlockGuest, Arc<AtomicUsize>)> {
    [
        ("io_uring", false, false),
        ("threads", true, false),
        ("qcow2", false, true),
    ]
    .into_iter()
    .map(|(name, use_threads, overlay)| {
        let raw = dir.join(name);
        fs::File::create(&raw)
            .unwrap()
            .set_len(SECTORS * SECTOR_BYTES)
            .unwrap();
        let mut config = DiskConfig {
            path: raw,
            ..config_with_id("root")
        };
        if overlay {
            config.path = dir.join("overlay");
            config.format = DiskFormat::Qcow2;
            images::create_overlay(&config.path, SECTORS * SECTOR_BYTES, name, "raw");
        }
        let mut disk = open_with(&config, use_threads);
        let notifications = count_notifications(&mut disk);
        (name, BlockGuest::new(disk), notifications)
    })
    .collect()
}

fn count_notifications(disk: &mut Block) -> Arc<AtomicUsize> {
    let notifications = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&notifications);
    disk.on_no_space(move || {
        count.fetch_add(1, Ordering::Relaxed);
        true
    });
    notifications
}

/// Fills the file system with a ballast file and returns its path.
fn fill_filesystem(dir: &Path) -> PathBuf {
    use std::io::Write as _;
    let path = dir.join("ballast");
    let mut file = fs::File::create(&path).unwrap();
    while file.write_all(&[1; 4096]).is_ok() {}
    path
}

/// Submits four writes, waits until they stall, and pauses the disk.
fn stall_writes(guest: &mut BlockGuest, notifications: &AtomicUsize) -> Vec<QueuedRequest> {
    let sent: Vec<_> = (0..4_u8)
        .map(|index| guest.queue_request(0, OUT, 1024 + 512 * u64::from(index), &[index + 1; 4096], 0))
        .collect();
    guest.disk.queue_notify(0);
    while notifications.load(Ordering::Relaxed) == 0 {
        guest.poll_once();
    }
    // The state driver would pause the VM at this point.
    guest.disk.pause();
    sent
}

#[test]
fn stalled_writes_complete_once_space_is_freed() {
    with_small_filesystem(|dir| {
        for (name, mut guest, notifications) in disks(dir) {
            let ballast = fill_filesystem(dir);
            let sent = stall_writes(&mut guest, &notifications);
            assert_eq!(guest.driver.take_used(0), [], "{name}");
            assert!(
                guest.disk.save().is_err(),
                "{name}: a snapshot would drop the stalled writes"
            );
            // Resuming too early stalls all writes again and sends another notification.
            guest.disk.resume();
            guest.disk.queue_notify(0);
            while notifications.load(Ordering::Relaxed) < 2 {
                guest.poll_once();
            }
            guest.disk.pause();
            assert_eq!(guest.driver.take_used(0), [], "{name}");
            assert_eq!(
                notifications.load(Ordering::Relaxed),
                2,
                "{name}: expected one notification per stall"
            );
            // Pause again before the device thread runs: no write may start after the pause.
            guest.disk.resume();
            guest.disk.pause();
            guest.disk.queue_notify(0);
            assert_eq!(guest.disk.engine.in_flight(), 0, "{name}");
            assert!(guest.disk.is_waiting_for_space(), "{name}");
            assert!(guest.disk.save().is_err(), "{name}: the writes are still stalled");

            fs::remove_file(ballast).unwrap();
            guest.disk.resume();
            guest.disk.queue_notify(0);
            guest.wait_for(0, sent.len());
            for sent in sent {
                assert_eq!(guest.status(sent), OK, "{name}");
            }
            for index in 0..4_u8 {
                let (_, _, data) = guest.run(IN, 1024 + 512 * u64::from(index), &[], 4096);
                assert_eq!(data, [index + 1; 4096], "{name}");
            }
            assert_eq!(guest.disk.stats().errors, 0, "{name}");
            guest.disk.save().unwrap();
        }
    });
}

#[test]
fn stalled_writes_are_retried_on_new_overlay() {
    with_small_filesystem(|dir| {
        for (name, mut guest, notifications) in disks(dir) {
            let (current, format) = match name {
                "qcow2" => ("overlay", "qcow2"),
                raw => (raw, "raw"),
            };
            let overlay_path = dir.join("new");
            images::create_overlay(&overlay_path, SECTORS * SECTOR_BYTES, current, format);
            let file = fs::File::options()
                .read(true)
                .write(true)
                .open(&overlay_path)
                .unwrap();
            let ballast = fill_filesystem(dir);
            let sent = stall_writes(&mut guest, &notifications);
            let (mut guest, result) = guest.add_overlay(&file);
            result.unwrap();
            assert!(guest.disk.is_waiting_for_space(), "{name}");
            let frozen = fs::read(dir.join(current)).unwrap();

            fs::remove_file(ballast).unwrap();
            guest.disk.resume();
            guest.disk.queue_notify(0);
            guest.wait_for(0, sent.len());
            for (sent, index) in sent.into_iter().zip(0..) {
                assert_eq!(guest.status(sent), OK, "{name}");
                let (_, _, data) = guest.run(IN, 1024 + 512 * u64::from(index), &[], 4096);
                assert_eq!(data, [index + 1; 4096], "{name}");
            }
            assert!(fs::read(dir.join(current)).unwrap() == frozen, "{name}");
            fs::remove_file(overlay_path).unwrap();
        }
    });
}

#[test]
fn backing_chain_can_be_reopened_while_writes_are_stalled() {
    with_small_filesystem(|dir| {
        let (name, mut guest, notifications) = disks(dir).pop().unwrap();
        let backing = BackingFile {
            file: fs::File::open(dir.join(name)).unwrap(),
            format: DiskFormat::Raw,
        };
        let ballast = fill_filesystem(dir);
        let sent = stall_writes(&mut guest, &notifications);
        let (mut guest, result) = guest.reopen_backing_chain(&[backing]);
        result.unwrap();
        assert!(guest.disk.is_waiting_for_space());

        fs::remove_file(ballast).unwrap();
        guest.disk.resume();
        guest.disk.queue_notify(0);
        guest.wait_for(0, sent.len());
        for (sent, index) in sent.into_iter().zip(0..) {
            assert_eq!(guest.status(sent), OK);
            let (_, _, data) = guest.run(IN, 1024 + 512 * u64::from(index), &[], 4096);
            assert_eq!(data, [index + 1; 4096]);
        }
    });
}

#[test]
fn reset_drops_stalled_writes_and_frees_slots() {
    with_small_filesystem(|dir| {
        for (name, mut guest, notifications) in disks(dir) {
            let ballast = fill_filesystem(dir);
            let sent = stall_writes(&mut guest, &notifications);
            guest.disk.reset();
            fs::remove_file(ballast).unwrap();
            guest.driver.reset();
            let features = guest.disk.features();
            guest.disk.activate(guest.driver.activation(features)).unwrap();
            assert!(
                sent.iter().all(|sent| guest.status(*sent) == STATUS_UNSET),
                "{name}"
            );
            // One request per slot.
            for sector in 0..128 {
                guest.queue_request(0, IN, sector, &[], 512);
            }
            guest.disk.queue_notify(0);
            assert_eq!(guest.wait_for(0, 128).len(), 128, "{name}");
            assert_eq!(guest.run(OUT, 0, &[9; 512], 0).0, OK, "{name}");
        }
    });
}

#[test]
fn waiting_status_clears_on_retry_or_reset() {
    with_small_filesystem(|dir| {
        for (name, mut guest, notifications) in disks(dir) {
            assert!(!guest.disk.is_waiting_for_space(), "{name}");
            let ballast = fill_filesystem(dir);
            stall_writes(&mut guest, &notifications);
            assert!(guest.disk.is_waiting_for_space(), "{name}");
            guest.disk.resume();
            assert!(!guest.disk.is_waiting_for_space(), "{name}: a retry is scheduled");
            guest.disk.queue_notify(0);
            while notifications.load(Ordering::Relaxed) < 2 {
                guest.poll_once();
            }
            guest.disk.pause();
            assert!(
                guest.disk.is_waiting_for_space(),
                "{name}: the file system is still full"
            );
            guest.disk.reset();
            assert!(!guest.disk.is_waiting_for_space(), "{name}");
            fs::remove_file(ballast).unwrap();
        }
    });
}

#[test]
fn write_fails_if_vm_cannot_be_paused() {
    with_small_filesystem(|dir| {
        for (name, mut guest, _) in disks(dir) {
            guest.disk.on_no_space(|| false);
            let ballast = fill_filesystem(dir);
            assert_eq!(guest.run(OUT, 2048, &[5; 4096], 0).0, IO_ERROR, "{name}");
            fs::remove_file(ballast).unwrap();
            assert_eq!(guest.run(OUT, 2048, &[5; 4096], 0).0, OK, "{name}");
        }
    });
}
