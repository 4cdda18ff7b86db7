//! Reads sysfs and procfs. A device can vanish at any moment, so a missing file is not an error.

use std::fs;
use std::path::{Path, PathBuf};

/// PCI devices by address, relative to the root directory.
pub const PCI_DEVICES: &str = "sys/bus/pci/devices";
/// USB devices by port, and their interfaces, relative to the root directory.
pub const USB_DEVICES: &str = "sys/bus/usb/devices";

/// Returns the trimmed text of a file, or an empty string.
pub fn read(path: impl AsRef<Path>) -> String {
    let bytes = fs::read(path).unwrap_or_default();
    String::from_utf8_lossy(&bytes).trim().to_owned()
}

/// Returns the names and paths of a directory's entries, sorted by name.
pub fn entries(dir: impl AsRef<Path>) -> Vec<(String, PathBuf)> {
    let all = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut entries: Vec<_> = all
        .filter_map(|entry| Some((entry.file_name().into_string().ok()?, entry.path())))
        .collect();
    entries.sort();
    entries
}

/// Returns the last component of a symlink's target, such as the name of a device's driver.
pub fn link_name(link: impl AsRef<Path>) -> Option<String> {
    Some(fs::read_link(link).ok()?.file_name()?.to_str()?.to_owned())
}
