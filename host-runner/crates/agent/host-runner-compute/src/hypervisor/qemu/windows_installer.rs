//! Gets Windows Setup going: attaches the CD with its answers, and presses the key that its boot loader waits
//! for.

use std::path::{Path, PathBuf};
use std::time::Duration;

use api::GuestOs;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::arguments::CommandLine;
use super::display::USB_ID;
use super::guest_os;
use super::qmp::Qmp;
use crate::hypervisor::{HypervisorError, LaunchConfig, windows_setup};
use crate::images::BootMethod;
use crate::sys::fs::FileError;

/// "Press any key to boot from CD or DVD" is shown for about five seconds.
const KEY_INTERVAL: Duration = Duration::from_millis(500);
/// How long the firmware may take to reach that prompt.
const PROMPT_TIMEOUT: Duration = Duration::from_secs(120);
/// The firmware and the prompt read far less than this, and Setup far more before it shows a button that a key
/// could press.
const SETUP_LOADING_BYTES: u64 = 16 << 20;

/// What one launch needs for installing Windows.
#[derive(Debug, Default)]
pub struct WindowsInstaller {
    answers_cd: Option<PathBuf>,
    /// Whether this is the first boot from the installation CD.
    pub awaits_key: bool,
}

impl WindowsInstaller {
    /// Writes the CD with the answers to the instance directory `dir`, if the guest has any. Blocks.
    pub fn prepare(config: &LaunchConfig, dir: &Path) -> Result<Self, FileError> {
        let setup = config.requested.windows_setup.as_ref();
        let is_windows = setup.is_some() || config.requested.os == Some(GuestOs::Windows);
        if !is_windows || config.boot.boot_method() != BootMethod::Uefi {
            return Ok(Self::default());
        }
        // The disk of an incoming guest is still being written.
        let is_blank = !config.restores_state && windows_setup::is_first_disk_blank(&config.disks)?;
        let may_install = is_blank && !windows_setup::has_unpartitioned_data(&config.disks)?;
        let clock = guest_os::clock_base(config);
        let answers_cd =
            setup.map(|setup| windows_setup::write_cd(dir, &config.name, setup, clock, may_install));
        Ok(Self {
            answers_cd: answers_cd.transpose()?,
            awaits_key: is_blank && config.cd_media.iter().any(Option::is_some),
        })
    }

    /// Adds the CD in a USB drive, which needs no driver and no SATA port. A USB stick could become disk 0.
    pub fn add_answers_cd(&self, line: &mut CommandLine) {
        let Some(path) = &self.answers_cd else { return };
        let node = json!({
            "driver": "raw", "node-name": "answers", "read-only": true,
            "file": { "driver": "file", "filename": path.to_string_lossy(), "read-only": true },
        });
        line.option("-blockdev", node.to_string());
        line.option("-device", format!("usb-bot,id=answers-drive,bus={USB_ID}.0"));
        line.option("-device", "scsi-cd,bus=answers-drive.0,drive=answers");
    }
}

/// Presses Enter in the guest of QEMU process `pid` until Setup is loading. Setup's own restarts then pass the
/// prompt and boot from the disk.
pub async fn press_key_until_setup_loads(socket: PathBuf, pid: u32) {
    let deadline = Instant::now() + PROMPT_TIMEOUT;
    while Instant::now() < deadline {
        sleep(KEY_INTERVAL).await;
        match press_key(&socket, pid).await {
            // QEMU refuses keys until the guest is powered on.
            Ok(true) | Err(HypervisorError::CommandFailed { .. } | HypervisorError::TimedOut { .. }) => {}
            Ok(false) | Err(_) => return,
        }
    }
}

/// Returns whether the key is still needed. Connects each time, because live migration shares the socket.
async fn press_key(socket: &Path, pid: u32) -> Result<bool, HypervisorError> {
    let (mut qmp, peer) = Qmp::connect(socket).await?;
    let counters = qmp.disk_counters().await?;
    if peer != pid || counters.is_none_or(|counters| counters.input >= SETUP_LOADING_BYTES) {
        return Ok(false);
    }
    let keys = json!({ "keys": [{ "type": "qcode", "data": "ret" }] });
    qmp.execute("press a key", "send-key", keys).await?;
    Ok(true)
}
