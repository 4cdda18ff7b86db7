//! The host's side of passthrough: its USB and PCI devices, their assignment to guests, and shared folders.

mod assignments;
mod drivers;
mod error;
mod folders;
mod host_usage;
mod inventory;
mod names;
mod sysfs;
#[cfg(test)]
mod tests;

pub use self::assignments::{GuestUsbDevice, HostDevices};
pub use self::error::PassthroughError;
pub use self::folders::{FolderError, GuestFolder, SharedFolders};

/// The PCI devices and shared folders that a guest is launched with. USB devices are attached afterwards.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GuestPassthrough {
    /// The addresses of each PCI device's functions, which are bound to `vfio-pci`.
    pub pci: Vec<Vec<String>>,
    /// Shared folders.
    pub folders: Vec<GuestFolder>,
}
