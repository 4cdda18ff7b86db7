//! Passes a lab's script to Tiny Linux, which has neither cloud-init nor a driver for its seed disk's file system.
//!
//! The script takes the place of that disk, as raw text that is padded with zeros.

use std::path::Path;

use api::InstanceSpec;

use super::LaunchConfig;
use super::cloud_init::{SEED_DISK_FILE, SeedDisk};
use crate::images::{BootFiles, tiny};
use crate::sys::fs::{FileError, write_atomic};

const SECTOR_BYTES: usize = 512;

/// Returns the script of an instance that belongs to a lab and boots an image with the lab agent.
pub fn script<'a>(spec: &'a InstanceSpec, boot: &BootFiles) -> Option<&'a str> {
    spec.lab()?;
    let kernel = boot.kernel.as_ref()?;

    let script = spec.first_boot.as_ref()?.user_data.as_deref();
    script.filter(|_| tiny::has_lab_agent(&kernel.command_line))
}

/// Writes the disk into the instance directory `dir`.
pub fn write_disk(dir: &Path, script: &str) -> Result<SeedDisk, FileError> {
    let mut content = script.as_bytes().to_vec();
    content.resize(content.len().next_multiple_of(SECTOR_BYTES), 0);

    let path = dir.join(SEED_DISK_FILE);
    write_atomic(&path, &content)?;

    // The guest reports no first boot: it runs the script at every boot.
    Ok(SeedDisk { path, is_new: false })
}

/// Marks the launch of a guest that has such a disk, so that it runs the script and gets a channel for its agent.
pub fn announce(spec: &InstanceSpec, boot: &mut BootFiles) {
    if script(spec, boot).is_some()
        && let Some(kernel) = &mut boot.kernel
    {
        kernel.command_line = format!("{} {}", kernel.command_line, tiny::LAB_PARAMETER);
    }
}

pub fn is_announced(config: &LaunchConfig) -> bool {
    let kernel = config.boot.kernel.as_ref();
    kernel.is_some_and(|kernel| kernel.command_line.ends_with(tiny::LAB_PARAMETER))
}
