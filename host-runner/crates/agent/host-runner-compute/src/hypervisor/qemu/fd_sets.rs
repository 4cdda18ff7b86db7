//! Opens writable disk layers so that they can be passed to QEMU as fd sets.

use std::ffi::OsString;
use std::fs::File;
use std::os::fd::{AsRawFd as _, OwnedFd, RawFd};
use std::path::Path;

use super::disk_tuning::DiskTuning;
use super::io_mode::IoMode;
use crate::hypervisor::GuestDisk;
use crate::state::device_name::device_name;
use crate::sys::fs::{FileError, file_error};

/// Opens a file twice: read-write, and read-only for when it becomes a backing file.
pub fn open_rw_and_ro(path: &Path) -> Result<[OwnedFd; 2], FileError> {
    let open = |writable: bool| {
        let file = File::options().read(true).write(writable).open(path);
        file.map(OwnedFd::from).map_err(file_error("open", path))
    };
    Ok([open(true)?, open(false)?])
}

/// The open active layers of a guest that is about to start.
#[derive(Debug, Default)]
pub struct ActiveLayers {
    /// The `-add-fd` arguments. A disk's fd set ID is its index.
    pub arguments: Vec<OsString>,
    /// The descriptors that QEMU must inherit.
    pub descriptors: Vec<OwnedFd>,
    /// The I/O mode of each layer.
    pub modes: Vec<IoMode>,
    /// The one among `descriptors` through which QEMU reaches the disks that are being restored.
    pub restore_socket_dir: Option<RawFd>,
}

/// Opens the active layer of each disk, and `restore_socket_dir` if a disk needs it.
pub fn open_active_layers(
    disks: &[GuestDisk],
    tuning: DiskTuning,
    restore_socket_dir: &Path,
) -> Result<ActiveLayers, FileError> {
    let mut layers = ActiveLayers::default();
    if disks.iter().any(GuestDisk::is_restoring) {
        let dir = File::open(restore_socket_dir).map_err(file_error("open", restore_socket_dir))?;
        layers.restore_socket_dir = Some(dir.as_raw_fd());
        layers.descriptors.push(dir.into());
    }

    for (fdset, disk) in disks.iter().enumerate() {
        let Some(top) = disk.chain().first() else {
            layers.modes.push(IoMode::default());
            continue;
        };
        let (name, descriptors) = (device_name("disk", fdset), open_rw_and_ro(&top.path)?);
        layers.modes.push(tuning.apply(&descriptors, top.format));
        for descriptor in descriptors {
            let number = descriptor.as_raw_fd();
            layers.arguments.push("-add-fd".into());
            layers
                .arguments
                .push(format!("fd={number},set={fdset},opaque={name}").into());
            layers.descriptors.push(descriptor);
        }
    }
    Ok(layers)
}
