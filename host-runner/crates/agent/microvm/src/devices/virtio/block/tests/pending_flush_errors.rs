//! Host write errors must fail snapshots and be reported to the guest.

use std::fs::File;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::PathBuf;
use std::sync::Arc;

use rustix::fs::{MemfdFlags, SealFlags};

use super::guest::*;
use super::images;
use crate::config::{DiskConfig, DiskFormat};
use crate::devices::virtio::VirtioDevice;
use crate::devices::virtio::block::image::{DiskImage, RawImage};

/// Creates an empty image in a memfd on which `F_SEAL_WRITE` can make writes fail. Returns the file and a
/// path that opens it.
fn sealable_image() -> (File, PathBuf) {
    let dir = tempfile::TempDir::new().unwrap();
    let image = dir.path().join("image");
    images::create_empty(&image, 1 << 20);
    let flags = MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING;
    let file = File::from(rustix::fs::memfd_create("image", flags).unwrap());
    std::io::copy(&mut File::open(image).unwrap(), &mut &file).unwrap();
    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    (file, path.into())
}

/// Returns a pipe, on which every sync fails.
fn unsyncable_file() -> File {
    let (_, writer) = std::io::pipe().unwrap();
    File::from(OwnedFd::from(writer))
}

#[test]
fn metadata_write_error_fails_save() {
    let (file, path) = sealable_image();
    let config = DiskConfig {
        path,
        format: DiskFormat::Qcow2,
        ..config_with_id("root")
    };
    let mut guest = BlockGuest::new(open(&config));
    assert_eq!(guest.run(OUT, 8, &[7; 4096], 0).0, OK);
    rustix::fs::fcntl_add_seals(&file, SealFlags::WRITE).unwrap();
    guest.disk.pause();
    let message = guest.disk.save().unwrap_err().to_string();
    let expected = "the saved state of disk root is incomplete: cannot write qcow2 metadata: ";
    assert!(message.starts_with(expected), "{message}");
    assert!(guest.disk.make_durable().is_err());
}

#[test]
fn successful_metadata_write_clears_error() {
    for mut backend in all_backends(64) {
        let disk = &mut backend.guest.disk;
        disk.pending_errors.metadata = Some(std::io::ErrorKind::StorageFull.into());
        assert!(disk.save().is_err(), "{}", backend.name);
        disk.pause();
        disk.save().unwrap();
    }
}

#[test]
fn writeback_error_fails_snapshot_and_next_flush() {
    for mut backend in all_backends(64) {
        let (name, guest) = (backend.name, &mut backend.guest);
        let image = Arc::clone(&guest.disk.image);
        guest.disk.image = Arc::new(DiskImage::Raw(RawImage {
            file: unsyncable_file(),
            direct: None,
        }));
        guest.disk.pause();
        let message = guest.disk.make_durable().unwrap_err().to_string();
        let expected = "the saved state of disk root is incomplete: the host failed to write back data: ";
        assert!(message.starts_with(expected), "{name}: {message}");
        // The kernel reports the error only once, so a later successful sync must not clear it.
        guest.disk.image = image;
        assert!(guest.disk.make_durable().is_err(), "{name}");
        assert!(guest.disk.save().is_err(), "{name}");
        guest.disk.resume();
        assert_eq!(guest.run(FLUSH, 0, &[], 0).0, IO_ERROR, "{name}");
        assert_eq!(guest.run(FLUSH, 0, &[], 0).0, OK, "{name}");
        guest.disk.pause();
        guest.disk.make_durable().unwrap();
        guest.disk.save().unwrap();
    }
}

#[test]
fn read_only_disk_is_not_synced() {
    let file = numbered_image(64);
    let mut config = config(&file);
    config.read_only = true;
    let mut disk = open(&config);
    disk.image = Arc::new(DiskImage::Raw(RawImage {
        file: unsyncable_file(),
        direct: None,
    }));
    disk.make_durable().unwrap();
}

#[test]
fn only_faults_of_the_host_count_as_storage_errors() {
    for mut backend in all_backends(64) {
        let disk = &mut backend.guest.disk;
        for code in [libc::EIO, libc::EINVAL, libc::EROFS] {
            disk.record_error(&std::io::Error::from_raw_os_error(code));
        }

        let stats = disk.stats();
        assert_eq!((stats.errors, stats.storage_errors), (3, 2), "{}", backend.name);
    }
}
