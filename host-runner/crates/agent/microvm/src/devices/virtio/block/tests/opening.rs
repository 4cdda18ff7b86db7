//! Opening and locking disks, and the resulting errors.

use std::os::unix::net::UnixListener;

use super::guest::*;
use crate::config::DiskConfig;
use crate::devices::virtio::block::image::DiskImage;
use crate::devices::virtio::block::{Block, OpenDiskError, open as files};

fn open_error(config: &DiskConfig) -> OpenDiskError {
    match Block::open(config, 1, || {}) {
        Ok(_) => panic!("opening {} should have failed", config.path.display()),
        Err(error) => error,
    }
}

#[test]
fn missing_file_error_names_path() {
    let config = config_with_id("root");
    assert_eq!(
        open_error(&config).to_string(),
        "disk root: cannot open /nonexistent; check that it exists and that this user can write it"
    );
}

#[test]
fn only_regular_files_and_block_devices_are_accepted() {
    let dir = tempfile::TempDir::new().unwrap();
    let mut config = config_with_id("root");
    config.read_only = true;
    let pipe = dir.path().join("pipe");
    rustix::fs::mknodat(
        rustix::fs::CWD,
        &pipe,
        rustix::fs::FileType::Fifo,
        rustix::fs::Mode::RUSR | rustix::fs::Mode::WUSR,
        0,
    )
    .unwrap();
    for (path, expected) in [
        (dir.path().to_owned(), "a directory"),
        (pipe, "a named pipe"),
        ("/dev/null".into(), "a character device"),
    ] {
        config.path = path;
        assert!(
            matches!(open_error(&config), OpenDiskError::WrongFileType { file_type: actual, .. } if actual == expected)
        );
    }
    config.path = dir.path().join("socket");
    let _listener = UnixListener::bind(&config.path).unwrap();
    assert!(matches!(open_error(&config), OpenDiskError::Open { .. }));
}

#[test]
fn image_is_left_in_blocking_mode() {
    use rustix::fs::OFlags;
    let file = numbered_image(8);
    for direct in [false, true] {
        let config = DiskConfig {
            direct,
            ..config(&file)
        };
        let DiskImage::Raw(disk) = files::open(&config).unwrap().image else {
            panic!("expected a raw image");
        };
        let flags = rustix::fs::fcntl_getfl(&disk.file).unwrap();
        assert!(!flags.contains(OFlags::NONBLOCK), "{flags:?}");
        assert_eq!(flags.contains(OFlags::DIRECT), direct, "{flags:?}");
    }
}

#[test]
fn file_smaller_than_one_sector_is_rejected() {
    let file = numbered_image(1);
    file.as_file().set_len(511).unwrap();
    assert!(matches!(
        open_error(&config(&file)),
        OpenDiskError::TooSmall { bytes: 511, .. }
    ));
    // A trailing partial sector is ignored.
    file.as_file().set_len(1000).unwrap();
    assert_eq!(open(&config(&file)).capacity_bytes(), 512);
}

#[test]
fn writer_excludes_all_other_users() {
    let file = numbered_image(8);
    let writer = config(&file);
    let mut reader = writer.clone();
    reader.read_only = true;
    let first = open(&writer);
    assert!(matches!(
        open_error(&writer),
        OpenDiskError::InUse { writable: true, .. }
    ));
    assert!(matches!(
        open_error(&reader),
        OpenDiskError::InUse { writable: false, .. }
    ));
    drop(first);
    let readers = (open(&reader), open(&reader));
    let message = open_error(&writer).to_string();
    assert!(
        message.ends_with("is in use by another VM or program; stop it first"),
        "{message}"
    );
    drop(readers);
    open(&writer);
}
