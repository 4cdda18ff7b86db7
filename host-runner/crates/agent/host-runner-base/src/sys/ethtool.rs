//! Lists the host's wired network interfaces, and runs `ethtool` on them.

use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;

use super::packages::{Package, find_program};

const PROGRAM: &str = "ethtool";
const PACKAGE: Package = Package {
    debian: "ethtool",
    rpm: "ethtool",
};
/// Short, because a host on a failing UPS waits for it.
const TIMEOUT: Duration = Duration::from_secs(5);
const SYSFS_NET_DIR: &str = "/sys/class/net";

/// An Ethernet interface with hardware behind it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WiredInterface {
    pub name: String,
    pub mac: String,
    /// Changes when the driver is loaded again, which resets the interface's settings.
    pub index: u32,
    pub driver: String,
    /// Whether it is disabled or has no cable.
    pub is_down: bool,
    /// Whether its device can wake the host in some way, which need not be a magic packet. Source: Linux,
    /// `Documentation/ABI/testing/sysfs-devices-power`.
    pub is_wake_source: bool,
}

/// Returns the wired interfaces, sorted by name.
pub fn wired_interfaces() -> Vec<WiredInterface> {
    list_interfaces(Path::new(SYSFS_NET_DIR))
}

fn list_interfaces(sysfs_dir: &Path) -> Vec<WiredInterface> {
    let entries = fs::read_dir(sysfs_dir).into_iter().flatten().flatten();
    let mut interfaces: Vec<_> = entries
        .filter_map(|entry| read_interface(&entry.path()))
        .collect();
    interfaces.sort_by(|left, right| left.name.cmp(&right.name));
    interfaces
}

fn read_interface(dir: &Path) -> Option<WiredInterface> {
    let is_wireless = dir.join("wireless").exists() || dir.join("phy80211").exists();
    if is_wireless || !dir.join("device").exists() {
        return None;
    }

    let read = |file: &str| {
        let text = fs::read_to_string(dir.join(file)).unwrap_or_default();
        text.trim().to_owned()
    };
    let driver = fs::read_link(dir.join("device/driver")).unwrap_or_default();

    Some(WiredInterface {
        name: dir.file_name()?.to_str()?.to_owned(),
        mac: Some(read("address")).filter(|mac| mac.len() == 17)?,
        index: read("ifindex").parse().unwrap_or(0),
        driver: driver
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned(),
        is_down: read("operstate") == "down",
        is_wake_source: !read("device/power/wakeup").is_empty(),
    })
}

/// Installs `ethtool` if it is missing.
///
/// # Errors
/// Returns the reason for the failure, as a clause.
pub async fn ensure_installed() -> Result<(), String> {
    if find_program(PROGRAM).is_some() {
        return Ok(());
    }
    PACKAGE.install().await
}

/// Runs `ethtool`, and returns its standard output.
///
/// # Errors
/// Returns the reason for the failure, as a clause.
pub async fn run(arguments: Vec<String>) -> Result<String, String> {
    let path = find_program(PROGRAM).ok_or("the package ethtool is not installed")?;
    let running = Command::new(path)
        .args(arguments)
        .env("LC_ALL", "C")
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();

    let output = tokio::time::timeout(TIMEOUT, running)
        .await
        .map_err(|_| format!("ethtool did not finish within {} s", TIMEOUT.as_secs()))?
        .map_err(|error| format!("cannot run ethtool: {error}"))?;
    if !output.status.success() {
        let message = String::from_utf8_lossy(&output.stderr);
        return Err(format!(
            "ethtool failed: {}",
            message.lines().next().unwrap_or_default()
        ));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_wired_hardware_is_listed() {
        let root = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("eth0/address", "52:54:00:12:34:56\n"),
            ("eth0/ifindex", "2\n"),
            ("eth0/operstate", "up\n"),
            ("eth0/device/power/wakeup", "disabled\n"),
            ("eth1/address", "52:54:00:12:34:57\n"),
            ("eth1/operstate", "down\n"),
            ("eth1/device/power/wakeup", "\n"),
            ("br0/address", "52:54:00:12:34:56\n"),
            ("wlan0/address", "52:54:00:12:34:59\n"),
            ("wlan0/device/power/wakeup", "enabled\n"),
            ("wlan0/wireless/x", ""),
        ] {
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let link = root.path().join("eth0/device/driver");
        std::os::unix::fs::symlink("../../../bus/pci/drivers/e1000e", link).unwrap();

        let expected = [
            WiredInterface {
                name: "eth0".to_owned(),
                mac: "52:54:00:12:34:56".to_owned(),
                index: 2,
                driver: "e1000e".to_owned(),
                is_down: false,
                is_wake_source: true,
            },
            WiredInterface {
                name: "eth1".to_owned(),
                mac: "52:54:00:12:34:57".to_owned(),
                is_down: true,
                ..WiredInterface::default()
            },
        ];
        assert_eq!(list_interfaces(root.path()), expected);
    }
}
