//! The kernel's IP forwarding switches, and whether it was Millpond that turned them on.
//!
//! The switches apply to the whole host. A host that was not a router must not become one because it runs guests, so the firewall blocks
//! transit traffic for each family that Millpond enabled. A marker file in the runtime directory records that until the next boot.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use super::NetworkError;
use super::tap::{SYSCTL_NET, write_setting};
use crate::sys::fs::{file_error, remove_file_if_exists};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum IpFamily {
    V4,
    V6,
}

impl IpFamily {
    const ALL: [Self; 2] = [Self::V4, Self::V6];

    /// Returns the family's name in nftables' `meta nfproto`.
    pub fn name(self) -> &'static str {
        match self {
            Self::V4 => "ipv4",
            Self::V6 => "ipv6",
        }
    }

    fn sysctl_path(self) -> PathBuf {
        Path::new(SYSCTL_NET).join(match self {
            Self::V4 => "ipv4/ip_forward",
            Self::V6 => "ipv6/conf/all/forwarding",
        })
    }

    fn marker_path(self, dir: &Path) -> PathBuf {
        dir.join(format!("enabled-{}-forwarding", self.name()))
    }

    pub fn is_forwarded(self) -> bool {
        fs::read_to_string(self.sysctl_path()).is_ok_and(|value| value.trim() == "1")
    }
}

/// Checks that the kernel's network settings are writable, without changing any.
pub fn check_writable() -> std::io::Result<()> {
    fs::File::options()
        .write(true)
        .open(IpFamily::V4.sysctl_path())
        .map(drop)
}

/// Returns the families whose forwarding Millpond has enabled, or will enable for `needed`.
pub fn owned_families(dir: &Path, needed: &[IpFamily]) -> BTreeSet<IpFamily> {
    let is_owned = |family: &IpFamily| {
        family.marker_path(dir).exists() || (needed.contains(family) && !family.is_forwarded())
    };
    IpFamily::ALL.into_iter().filter(is_owned).collect()
}

/// Turns on forwarding for the `needed` families, leaving a marker for each switch that was off.
pub fn enable(dir: &Path, needed: &[IpFamily]) -> Result<(), NetworkError> {
    for family in needed.iter().filter(|family| !family.is_forwarded()) {
        fs::create_dir_all(dir).map_err(file_error("create", dir))?;
        write_setting(&family.marker_path(dir), "")?;
        if *family == IpFamily::V6 {
            keep_accepting_router_advertisements()?;
        }
        write_setting(&family.sysctl_path(), "1")?;
    }
    Ok(())
}

/// Turns off what [`enable`] turned on.
pub fn restore(dir: &Path) -> Result<(), NetworkError> {
    for family in owned_families(dir, &[]) {
        write_setting(&family.sysctl_path(), "0")?;
        remove_file_if_exists(&family.marker_path(dir))?;
    }
    Ok(())
}

/// A forwarding kernel drops the routes that it learned from its router unless `accept_ra` is 2.
/// Source: Linux, `Documentation/networking/ip-sysctl.rst`.
fn keep_accepting_router_advertisements() -> Result<(), NetworkError> {
    let all = Path::new(SYSCTL_NET).join("ipv6/conf");
    for interface in fs::read_dir(&all).map_err(file_error("read", &all))?.flatten() {
        let setting = interface.path().join("accept_ra");
        if fs::read_to_string(&setting).is_ok_and(|value| value.trim() == "1") {
            write_setting(&setting, "2")?;
        }
    }
    Ok(())
}
