//! The QEMU program of this host's architecture, and how to install it.

use crate::sys::architecture::is_arm;

#[derive(Debug, Clone, Copy)]
pub struct QemuPackage {
    pub binary: &'static str,
    pub install_hint: &'static str,
    pub install: &'static str,
    pub reinstall: &'static str,
}

macro_rules! qemu_package {
    ($binary:literal, $debian_name:literal) => {
        QemuPackage {
            binary: $binary,
            install_hint: concat!("install the ", $debian_name, " package"),
            install: concat!("install it: `sudo apt-get install ", $debian_name, "`"),
            reinstall: concat!(
                "reinstall it: `sudo apt-get install --reinstall ",
                $debian_name,
                "`"
            ),
        }
    };
}

pub fn package() -> QemuPackage {
    if is_arm() {
        qemu_package!("qemu-system-aarch64", "qemu-system-arm")
    } else {
        qemu_package!("qemu-system-x86_64", "qemu-system-x86")
    }
}
