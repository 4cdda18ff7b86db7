//! Helpers that create and check qcow2 images.

use std::io::ErrorKind;
use std::path::Path;
use std::process::Command;

use imago::file::File as Storage;
use imago::qcow2::Qcow2;
use imago::{FormatCreateBuilder, Storage as _, StorageCreateOptions};

fn create_storage(path: &Path) -> Storage {
    Storage::create_open(StorageCreateOptions::new().filename(path)).unwrap()
}

/// Creates an empty image with a virtual size of `bytes`.
pub fn create_empty(path: &Path, bytes: u64) {
    Qcow2::<Storage>::create_builder(create_storage(path))
        .size(bytes)
        .create()
        .unwrap();
}

/// Creates an empty image with a backing file.
pub fn create_overlay(path: &Path, bytes: u64, backing: &str, format: &str) {
    Qcow2::<Storage>::create_builder(create_storage(path))
        .size(bytes)
        .backing(backing.into(), format.into())
        .create()
        .unwrap();
}

/// Runs `qemu-img check` on an image that is not in use. Skipped if `qemu-img` is not installed.
pub fn check(path: &Path) {
    match Command::new("qemu-img").args(["check", "-q"]).arg(path).status() {
        Err(error) if error.kind() == ErrorKind::NotFound => prerequisites::skip("qemu-img is not installed"),
        status => assert!(status.unwrap().success(), "{}", path.display()),
    }
}
