//! The QEMU program of this host's architecture, and how to install it.

use crate::sys::architecture::is_arm;
use crate::sys::packages::uses_dnf;

#[derive(Debug, Clone, Copy)]
pub struct QemuPackage {
    pub binary: &'static str,
    pub install_hint: &'static str,
    pub install: &'static str,
    pub reinstall: &'static str,
}

macro_rules! qemu_package {
    ($binary:literal, apt: $apt:literal, dnf: $dnf:literal) => {
        if uses_dnf() {
            QemuPackage {
                binary: $binary,
                install_hint: concat!("install the ", $dnf, " package"),
                install: concat!(
                    "install it: `sudo dnf install ",
                    $dnf,
                    "`; RHEL and its derivatives have no suitable QEMU, and run only microVMs"
                ),
                reinstall: concat!("reinstall it: `sudo dnf reinstall ", $dnf, "-core`"),
            }
        } else {
            QemuPackage {
                binary: $binary,
                install_hint: concat!("install the ", $apt, " package"),
                install: concat!("install it: `sudo apt-get install ", $apt, "`"),
                reinstall: concat!("reinstall it: `sudo apt-get install --reinstall ", $apt, "`"),
            }
        }
    };
}

pub fn package() -> QemuPackage {
    if is_arm() {
        qemu_package!("qemu-system-aarch64", apt: "qemu-system-arm", dnf: "qemu-system-aarch64")
    } else {
        qemu_package!("qemu-system-x86_64", apt: "qemu-system-x86", dnf: "qemu-system-x86")
    }
}
