//! Moves devices between their host drivers and `vfio-pci`. These writes block while a driver lets go.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};

use super::error::PassthroughError;
use super::sysfs::{PCI_DEVICES, USB_DEVICES, entries, link_name};
use crate::sys::fs::{FileError, file_error};

const VFIO_DRIVER: &str = "vfio-pci";

fn write(path: &Path, value: &str) -> Result<(), FileError> {
    let file = File::options().write(true).truncate(true).open(path);
    file.and_then(|mut file| file.write_all(value.as_bytes()))
        .map_err(file_error("write", path))
}

/// Returns whether a PCI function is bound to `vfio-pci`.
pub fn is_bound_to_vfio(root: &Path, address: &str) -> bool {
    link_name(root.join(PCI_DEVICES).join(address).join("driver")).as_deref() == Some(VFIO_DRIVER)
}

/// Takes a PCI function from its host driver and binds it to `vfio-pci`. Idempotent.
pub fn bind_to_vfio(root: &Path, address: &str) -> Result<(), PassthroughError> {
    if is_bound_to_vfio(root, address) {
        return Ok(());
    }
    load_vfio(root)?;
    let dir = root.join(PCI_DEVICES).join(address);
    write(&dir.join("driver_override"), VFIO_DRIVER)?;
    if dir.join("driver").exists() {
        write(&dir.join("driver/unbind"), address)?;
    }
    Ok(write(
        &root.join("sys/bus/pci/drivers").join(VFIO_DRIVER).join("bind"),
        address,
    )?)
}

fn load_vfio(root: &Path) -> Result<(), PassthroughError> {
    let driver = root.join("sys/bus/pci/drivers").join(VFIO_DRIVER);
    if !driver.exists()
        && let Err(error) = Command::new("modprobe")
            .arg(VFIO_DRIVER)
            .stdin(Stdio::null())
            .output()
    {
        tracing::warn!(%error, "cannot run modprobe");
    }
    driver.exists().then_some(()).ok_or(PassthroughError::NoVfio)
}

/// Undoes [`bind_to_vfio`], however far it got. Idempotent.
pub fn return_pci_function(root: &Path, address: &str) -> Result<(), FileError> {
    let dir = root.join(PCI_DEVICES).join(address);
    if !dir.exists() {
        return Ok(());
    }
    write(&dir.join("driver_override"), "\n")?;
    if is_bound_to_vfio(root, address) {
        write(&dir.join("driver/unbind"), address)?;
    }
    write(&root.join("sys/bus/pci/drivers_probe"), address)
}

/// Offers a USB device's interfaces to the host's drivers. QEMU does that itself unless it is killed.
pub fn return_usb_device(root: &Path, port: &str) -> Result<(), FileError> {
    let prefix = format!("{port}:");
    (entries(root.join(USB_DEVICES)).iter())
        .filter(|(name, dir)| name.starts_with(&prefix) && !dir.join("driver").exists())
        .try_for_each(|(interface, _)| write(&root.join("sys/bus/usb/drivers_probe"), interface))
}
