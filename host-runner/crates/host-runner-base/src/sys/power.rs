//! Host power control through systemd (power off, suspend, reboot), and the setup of Wake-on-LAN and of the wake alarm.
//!
//! Guests are not handled here. They are shut down when systemd stops the agent, as in any other host
//! shutdown.

use std::fs;
use std::path::Path;
use std::process::{Output, Stdio};
use std::time::Duration;

use api::{ApiError, ErrorCode, PowerAction, Timestamp};
use tokio::process::Command;

/// Time limit for systemd to accept or reject the request. The action itself happens afterwards.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(20);
/// Locations of `ethtool`, which enables Wake-on-LAN.
const ETHTOOL_PATHS: [&str; 2] = ["/usr/sbin/ethtool", "/sbin/ethtool"];
const SYSFS_NET_DIR: &str = "/sys/class/net";

/// Error from a host power action.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PowerError {
    /// `systemctl` cannot be run.
    #[error("this host has no systemd; perform the power action manually")]
    NoSystemd,
    /// systemd rejected the request or did not respond.
    #[error("systemd did not perform the power action: {reason}")]
    Refused { reason: String },
    /// A program holds an inhibitor lock, which binds root too since systemd 257.
    #[error("a program blocks the power action ({reason}); `systemd-inhibit --list` shows all that do")]
    Inhibited { reason: String },
}

impl PowerError {
    /// Converts this error to its API representation.
    pub fn to_api(&self) -> ApiError {
        ApiError::new(ErrorCode::PowerFailed, self.to_string())
    }
}

/// Asks systemd to perform a power action. Returns shortly before the host goes down.
pub async fn request_action(action: PowerAction) -> Result<(), PowerError> {
    let verb = match action {
        PowerAction::Off => "poweroff",
        PowerAction::Restart => "reboot",
        PowerAction::Sleep => "suspend",
    };
    if action != PowerAction::Restart {
        enable_wake_on_lan().await;
    }
    systemctl(&["--no-ask-password", verb]).await
}

/// Powers the host off even if a program inhibits that, because the power is about to fail.
pub async fn force_power_off() -> Result<(), PowerError> {
    match request_action(PowerAction::Off).await {
        // `--check-inhibitors=no` would need polkit.
        Err(PowerError::Refused { .. } | PowerError::Inhibited { .. }) => {
            systemctl(&[
                "--no-block",
                "--job-mode=replace-irreversibly",
                "start",
                "poweroff.target",
            ])
            .await
        }
        outcome => outcome,
    }
}

async fn systemctl(arguments: &[&str]) -> Result<(), PowerError> {
    let output = run("systemctl", arguments).await?;
    if output.status.success() {
        return Ok(());
    }
    Err(refusal(&String::from_utf8_lossy(&output.stderr)))
}

fn first_line(stderr: &str) -> String {
    let line = stderr.lines().next().unwrap_or("no reason was given");
    line.chars().filter(|c| !c.is_control()).take(300).collect()
}

fn refusal(stderr: &str) -> PowerError {
    let reason = first_line(stderr);
    // systemctl's own check and logind's refusal are worded differently.
    if stderr.contains("inhibit") {
        PowerError::Inhibited { reason }
    } else {
        PowerError::Refused { reason }
    }
}

async fn run(program: &str, arguments: &[&str]) -> Result<Output, PowerError> {
    let command = Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    match tokio::time::timeout(COMMAND_TIMEOUT, command).await {
        Ok(Ok(output)) => Ok(output),
        Ok(Err(_)) => Err(PowerError::NoSystemd),
        Err(_) => Err(PowerError::Refused {
            reason: format!("no response within {} s", COMMAND_TIMEOUT.as_secs()),
        }),
    }
}

/// Enables Wake-on-LAN by magic packet. Many interfaces lose this setting on every boot.
pub async fn enable_wake_on_lan() {
    let nics = wake_capable_nics(Path::new(SYSFS_NET_DIR));
    for nic in nics.iter().filter(|nic| !nic.is_wake_enabled) {
        if let Err(error) = run("ethtool", &["-s", &nic.name, "wol", "g"]).await {
            tracing::debug!(%error, card = nic.name, "cannot enable Wake-on-LAN");
        }
    }
}

/// Sets the hardware clock to power the host on at `time`, or clears its alarm.
///
/// # Errors
/// Returns the cause as text. Some clocks hold no alarm that is more than a day ahead, and some hosts have none.
pub async fn set_wake_alarm(time: Option<Timestamp>) -> Result<(), String> {
    let unix_s = time.map(|time| time.unix_ms().div_euclid(1000).to_string());
    let arguments = match &unix_s {
        Some(unix_s) => vec!["--mode", "no", "--time", unix_s],
        None => vec!["--mode", "disable"],
    };

    let output = run("rtcwake", &arguments).await;
    let output = output.map_err(|_| "rtcwake, which util-linux provides, does not run".to_owned())?;
    if output.status.success() {
        return Ok(());
    }
    Err(first_line(&String::from_utf8_lossy(&output.stderr)))
}

/// A wired network interface that can wake the host.
#[derive(Debug, Clone, PartialEq, Eq)]
struct WakeCapableNic {
    name: String,
    mac: String,
    is_wake_enabled: bool,
}

/// Returns the MAC addresses at which a magic packet wakes the host.
pub fn wake_on_lan_macs() -> Vec<String> {
    // As root, the agent enables the remaining interfaces before the host suspends.
    let can_enable =
        rustix::process::geteuid().is_root() && ETHTOOL_PATHS.iter().any(|path| Path::new(path).exists());
    let nics = wake_capable_nics(Path::new(SYSFS_NET_DIR)).into_iter();
    nics.filter(|nic| nic.is_wake_enabled || can_enable)
        .map(|nic| nic.mac)
        .collect()
}

/// Lists the wired interfaces in `sysfs_dir` whose device can wake the host. Source:
/// Documentation/ABI/testing/sysfs-devices-power.
fn wake_capable_nics(sysfs_dir: &Path) -> Vec<WakeCapableNic> {
    let entries = fs::read_dir(sysfs_dir).into_iter().flatten().flatten();
    let mut nics: Vec<WakeCapableNic> = entries
        .filter_map(|entry| {
            let path = entry.path();
            let read_attribute = |file: &str| {
                fs::read_to_string(path.join(file))
                    .ok()
                    .map(|read_attribute| read_attribute.trim().to_owned())
            };
            let wakeup = read_attribute("device/power/wakeup").filter(|state| !state.is_empty())?;
            if path.join("wireless").exists() || path.join("phy80211").exists() {
                return None;
            }
            Some(WakeCapableNic {
                name: entry.file_name().to_str()?.to_owned(),
                mac: read_attribute("address").filter(|mac| mac.len() == 17)?,
                is_wake_enabled: wakeup == "enabled",
            })
        })
        .collect();
    nics.sort_by(|left, right| left.name.cmp(&right.name));
    nics
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_wired_nics_that_can_wake_host() {
        let root = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("eth0/address", "52:54:00:12:34:56\n"),
            ("eth0/device/power/wakeup", "enabled\n"),
            ("eth1/address", "52:54:00:12:34:57\n"),
            ("eth1/device/power/wakeup", "disabled\n"),
            ("lo/address", "00:00:00:00:00:00\n"),
            ("virtio/address", "52:54:00:12:34:58\n"),
            ("virtio/device/power/wakeup", "\n"),
            ("wlan0/address", "52:54:00:12:34:59\n"),
            ("wlan0/device/power/wakeup", "enabled\n"),
            ("wlan0/wireless/x", ""),
        ] {
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let found = wake_capable_nics(root.path());
        let summary: Vec<(&str, bool)> = found
            .iter()
            .map(|nic| (nic.name.as_str(), nic.is_wake_enabled))
            .collect();
        assert_eq!(summary, [("eth0", true), ("eth1", false)]);
    }

    #[test]
    fn inhibitor_is_told_from_other_refusals() {
        for stderr in [
            "Operation inhibited by \"APT\" (PID 7 \"apt-get\", user root), reason is \"APT is installing\".\n",
            "Call to Reboot failed: Operation denied due to active block inhibitor\n",
        ] {
            assert!(
                matches!(refusal(stderr), PowerError::Inhibited { .. }),
                "{stderr}"
            );
        }
        assert!(matches!(
            refusal("Failed to connect to bus\n"),
            PowerError::Refused { .. }
        ));
    }
}
