//! The preset for Windows guests, and their unattended installation.

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;

use super::{CdDrive, ClockBase, DiskSpec, Firmware, GuestOs, Hardware, InstanceSpec, Mib};

/// Answers for Windows Setup. The computer name is the instance name. The account's password is generated,
/// and available at `GET /v1/instances/{id}/console-login`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
pub struct WindowsSetup {
    /// Name of the local administrator account to create.
    pub user: String,
    /// Language of the installation medium, such as `en-US`.
    pub locale: String,
    /// Edition to install, such as `Windows 11 Pro`. If absent, Setup asks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub edition: Option<String>,
}

/// Name of the CD image with the VirtIO drivers for Windows. `PUT /v1/downloads/virtio-win` with an empty
/// object downloads it.
pub const VIRTIO_WIN_IMAGE: &str = "virtio-win";

/// Returns the spec of a Windows 11 or Server 2025 guest, at the minimum size that Windows 11 accepts.
///
/// `installer` and `drivers` name CD images. The disk and the NIC keep the defaults for Windows, for which
/// Setup needs no drivers.
pub fn windows_spec(
    name: &str,
    installer: &str,
    drivers: Option<&str>,
    setup: Option<WindowsSetup>,
) -> InstanceSpec {
    let drive = |image: &str| CdDrive {
        image: Some(image.to_owned()),
    };
    // Unattended, Setup guesses the time zone from the locale. A clock in the host's local time would then be hours off,
    // which Kerberos does not tolerate.
    let clock = if setup.is_some() {
        ClockBase::Utc
    } else {
        ClockBase::Local
    };

    let mut spec = InstanceSpec::new(name, installer, 2, Mib(4 * 1024));
    spec.disks = vec![DiskSpec::new(Mib(64 * 1024))];
    *spec.hardware_mut() = Hardware {
        firmware: Some(Firmware::SecureBoot),
        tpm: true,
        os: Some(GuestOs::Windows),
        clock: Some(clock),
        cd_drives: Some([installer].into_iter().chain(drivers).map(drive).collect()),
        windows_setup: setup,
        ..Hardware::default()
    };
    spec
}
