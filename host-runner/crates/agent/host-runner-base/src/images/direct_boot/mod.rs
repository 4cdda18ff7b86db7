//! Direct kernel boot: extracts the kernel and initrd from the guest's own disk.
//!
//! This lets a hypervisor without firmware boot the guest, and a kernel update inside the guest takes effect
//! at the next start. The kernel is the one that the boot loader would pick: the first entry of its
//! configuration. That is usually a script, so only literal entries are supported; all other guests need
//! QEMU.

mod boot_config;
mod partitions;

use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::Arc;

use ext4_view::{Ext4, Ext4Error, Ext4Read};

use self::boot_config::BootLoaderEntry;
use crate::images::KernelFiles;
use crate::storage::disks::{DiskFile, DiskReader};
use crate::sys::fs::{FileError, file_error, rename};

/// Size limits for the boot configuration, kernel and initrd. Typical sizes are 20 KiB, 15 MiB and 100 MiB.
const CONFIG_BYTES_MAX: u64 = 1 << 20;
const KERNEL_BYTES_MAX: u64 = 128 << 20;
const INITRD_BYTES_MAX: u64 = 512 << 20;
/// Names of the extracted files in the instance directory.
const KERNEL_FILE: &str = "own-kernel";
const INITRD_FILE: &str = "own-initrd";

/// Error from extracting a kernel from a guest's disk.
#[derive(Debug, thiserror::Error)]
pub enum DirectBootError {
    #[error("the disk has no ext4 file system with a boot loader configuration in a standard location")]
    NoBootConfig,
    /// The configuration exists but has no usable entry.
    #[error("the boot loader configuration {path} {reason}")]
    UnsupportedConfig {
        /// Path in the guest's file system.
        path: String,
        /// Completes the sentence that starts with the path.
        reason: &'static str,
    },
    /// The configuration, or a file that it refers to, cannot be read.
    #[error("cannot read the boot file {path} from the disk: {reason}")]
    Unreadable {
        /// Path in the guest's file system.
        path: String,
        reason: String,
    },
    #[error("cannot read the disk")]
    Disk(#[source] io::Error),
    /// An operation on a host file failed.
    #[error(transparent)]
    File(#[from] FileError),
}

/// Reads one partition, or an unpartitioned disk, for the ext4 parser.
struct PartitionReader {
    disk: Arc<DiskReader>,
    start: u64,
}

impl Ext4Read for PartitionReader {
    fn read(
        &mut self,
        offset: u64,
        buffer: &mut [u8],
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let disk_offset = self.start.checked_add(offset).ok_or(io::ErrorKind::InvalidInput);
        Ok(self.disk.read_at(buffer, disk_offset.map_err(io::Error::from)?)?)
    }
}

/// Extracts the kernel and initrd from a disk into the instance directory, and returns them with the command
/// line.
///
/// The disk must not be written to meanwhile. A corrupt file system may cause a panic, so call this on a
/// dedicated thread.
///
/// # Errors
/// Fails if the guest cannot boot without its boot loader.
pub fn extract_kernel(chain: &[DiskFile], dir: &Path) -> Result<KernelFiles, DirectBootError> {
    let disk = Arc::new(DiskReader::open(chain).map_err(DirectBootError::Disk)?);
    let mut result = Err(DirectBootError::NoBootConfig);
    for start in partitions::start_offsets(&disk).map_err(DirectBootError::Disk)? {
        let partition = PartitionReader {
            disk: Arc::clone(&disk),
            start,
        };
        // Skip partitions that are not ext4.
        let Ok(filesystem) = Ext4::load(Box::new(partition)) else {
            continue;
        };
        match find_default_entry(&filesystem) {
            Ok(Some(entry)) => return extract_entry(&filesystem, &entry, dir),
            Ok(None) => {}
            Err(error) => result = Err(error),
        }
    }
    result
}

/// Returns the boot loader's default entry, or `None` if the file system has no boot configuration.
fn find_default_entry(filesystem: &Ext4) -> Result<Option<BootLoaderEntry>, DirectBootError> {
    for dir in boot_config::BLS_ENTRY_DIRS {
        let Ok(entries) = filesystem.read_dir(dir) else {
            continue;
        };
        let names = entries.filter_map(|entry| entry.ok()?.file_name().as_str().ok().map(str::to_owned));
        if let Some(newest) = boot_config::newest_bls_entry(names) {
            let path = format!("{dir}/{newest}");
            return parse_config(filesystem, &path, boot_config::parse_bls_entry);
        }
    }
    for (path, parse) in boot_config::CONFIG_FILES {
        if filesystem.exists(path).unwrap_or(false) {
            return parse_config(filesystem, path, parse);
        }
    }
    Ok(None)
}

fn parse_config(
    filesystem: &Ext4,
    path: &str,
    parse: impl Fn(&str) -> Result<BootLoaderEntry, &'static str>,
) -> Result<Option<BootLoaderEntry>, DirectBootError> {
    let text = read_guest_file(filesystem, path, CONFIG_BYTES_MAX)?;
    let entry = parse(&String::from_utf8_lossy(&text));
    entry
        .map(Some)
        .map_err(|reason| DirectBootError::UnsupportedConfig {
            path: path.to_owned(),
            reason,
        })
}

fn read_guest_file(filesystem: &Ext4, path: &str, max_bytes: u64) -> Result<Vec<u8>, DirectBootError> {
    let unreadable = |reason: String| DirectBootError::Unreadable {
        path: path.to_owned(),
        reason,
    };
    let ext4_error = |error: Ext4Error| unreadable(error.to_string());
    let length = filesystem.metadata(path).map_err(ext4_error)?.len();
    if length > max_bytes {
        return Err(unreadable(format!(
            "its size of {length} bytes exceeds the limit of {max_bytes}"
        )));
    }
    filesystem.read(path).map_err(ext4_error)
}

fn extract_entry(
    filesystem: &Ext4,
    entry: &BootLoaderEntry,
    dir: &Path,
) -> Result<KernelFiles, DirectBootError> {
    // If /boot is a separate partition, paths may or may not include the /boot prefix, depending on the boot
    // loader.
    let resolve_path = |path: &str| {
        let without_boot = path.strip_prefix("/boot").filter(|rest| rest.starts_with('/'));
        let candidates = [
            Some(path.to_owned()),
            without_boot.map(str::to_owned),
            Some(format!("/boot{path}")),
        ];
        let exists = |path: &String| filesystem.exists(path.as_str()).unwrap_or(false);
        let found = candidates.into_iter().flatten().find(exists);
        found.unwrap_or_else(|| path.to_owned())
    };
    let extract = |path: &str, max_bytes: u64, name: &str| -> Result<std::path::PathBuf, DirectBootError> {
        let content = read_guest_file(filesystem, &resolve_path(path), max_bytes)?;
        let (temp_path, final_path) = (dir.join(format!("{name}.new")), dir.join(name));
        let file = File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&temp_path);
        file.and_then(|mut file| file.write_all(&content))
            .map_err(file_error("write", &temp_path))?;
        rename(&temp_path, &final_path)?;
        Ok(final_path)
    };
    let initrd = entry.initrd.as_deref();
    Ok(KernelFiles {
        path: extract(&entry.kernel, KERNEL_BYTES_MAX, KERNEL_FILE)?,
        initrd: initrd
            .map(|path| extract(path, INITRD_BYTES_MAX, INITRD_FILE))
            .transpose()?,
        command_line: boot_config::with_serial_console(&entry.command_line),
    })
}

#[cfg(test)]
mod tests;
