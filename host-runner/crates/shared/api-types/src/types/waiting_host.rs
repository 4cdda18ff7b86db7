//! PCs that have booted from the USB stick, and wait to become hosts.

use std::fmt;

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::{IntoParams, ToSchema};
use uuid::Uuid;

use super::{ApiRevision, BondMode, DiskToErase, FixedAddress, HostLink, Mib, PhysicalDisk};
use crate::ApiError;

/// The login that the stick creates on a host.
pub const STICK_LOGIN: &str = "admin";
/// The system takes 3 GiB with the stick's image, and needs room for updates.
pub const STICK_DISK_SIZE_MIN: Mib = Mib(8 * 1024);
/// Size of a chunk of the stick's image.
pub const STICK_CHUNK_BYTES: usize = 4 << 20;

/// What a waiting PC tells anyone who asks. Nothing in it is authenticated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct WaitingHost {
    /// Stays the same through the installation. It is not the host's later ID.
    pub id: Uuid,
    /// The name on its screen.
    pub name: String,
    /// The IP address at which it has answered.
    pub address: String,
    /// Version of the agent that it installs.
    pub agent_version: String,
    /// Revision of that agent's API.
    pub api_revision: ApiRevision,
    /// How far it is.
    pub stage: WaitingStage,
    /// Number of logical CPUs.
    pub cpus: u32,
    /// Its memory.
    pub memory_mib: Mib,
    /// The size of each disk, without the stick.
    pub disks_mib: Vec<Mib>,
    /// What is wrong with it.
    pub problems: Vec<WaitingProblem>,
}

/// How far a waiting PC is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum WaitingStage {
    /// It runs from the stick, and can be checked or installed.
    Ready,
    /// It checks its hardware.
    Checking,
    /// It partitions and formats the chosen disks.
    Erasing,
    /// It copies the system to them.
    Copying,
    /// It sets up the login, the network and the boot loader.
    Configuring,
    /// It restarts, to boot from its disk.
    Restarting,
    /// It runs from its disk, and has only to join or start a pool.
    Installed,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// Something that is wrong with a waiting PC.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum WaitingProblem {
    /// It has no KVM, so guests would be emulated.
    VirtualizationOff,
    /// It has no wired NIC that Linux can drive.
    NoNic,
    /// No NIC has a link.
    NoCable,
    /// No DHCP server has answered.
    NoAddress,
    /// It has no disk that is large enough.
    NoDisk,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

impl fmt::Display for WaitingProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::VirtualizationOff => {
                "Virtualization is off in the firmware. Enable VT-x or AMD-V (SVM) there."
            }
            Self::NoNic => "No wired network card. Try a USB adapter.",
            Self::NoCable => "No cable. Connect this PC to the LAN.",
            Self::NoAddress => "No address. Waiting for the LAN's DHCP server.",
            Self::NoDisk => "No disk of 8 GiB or more. If it has one, set the firmware's SATA mode to AHCI.",
            Self::Unknown => "A problem that this version does not know.",
        })
    }
}

/// What a waiting PC's screen shows, and what gives control of it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct WaitingHostAccess {
    /// Its IP address.
    pub address: String,
    /// Its four words.
    pub words: String,
}

impl fmt::Debug for WaitingHostAccess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WaitingHostAccess")
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}

/// What a waiting PC tells someone who knows its words.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct WaitingHostDetails {
    /// The part that it tells anyone.
    pub host: WaitingHost,
    /// Its disks, without the stick.
    pub disks: Vec<PhysicalDisk>,
    /// Its wired NICs.
    pub nics: Vec<HostLink>,
    /// Fingerprint of the Ed25519 key with which the host will answer SSH.
    pub ssh_fingerprint: String,
    /// The result of the last check of its hardware.
    pub report: Option<HardwareReport>,
    /// Why the last installation has failed.
    pub failure: Option<ApiError>,
}

/// How a PC is to be installed.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct HostInstallation {
    /// The host's name.
    pub name: String,
    /// One disk, or two for a mirror. They are erased.
    pub disks: Vec<DiskToErase>,
    /// How it is attached to the LAN.
    #[serde(default)]
    pub network: InstalledNetwork,
    /// Public keys for the login `admin`, each as a line of `authorized_keys`.
    #[serde(default)]
    pub ssh_keys: Vec<String>,
    /// Password of that login, of 8 to 256 characters. Required unless it has a key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub password: Option<String>,
}

impl fmt::Debug for HostInstallation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HostInstallation")
            .field("name", &self.name)
            .field("disks", &self.disks)
            .field("network", &self.network)
            .finish_non_exhaustive()
    }
}

/// How an installed host's bridge, `br0`, is attached to the LAN.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct InstalledNetwork {
    /// One NIC, or up to eight for a bond. By default, the NIC on which the PC has been reached.
    #[serde(default)]
    pub nics: Vec<String>,
    /// How a bond uses its NICs.
    #[serde(default)]
    pub bond_mode: BondMode,
    /// The host's own VLAN, 1 to 4094. By default, its frames are untagged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub vlan: Option<u16>,
    /// By default, the host asks DHCP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub fixed_address: Option<FixedAddress>,
}

/// Body of `POST /v1/onboarding`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct OnboardHost {
    /// The PC.
    pub access: WaitingHostAccess,
    /// Required if its stage is `ready`. Without it, an installation that is under way or done is continued.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub installation: Option<HostInstallation>,
}

/// How a PC's hardware has fared. It has no serial numbers, names or addresses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct HardwareReport {
    /// Millpond's version.
    pub version: String,
    /// The kernel's release.
    pub kernel: String,
    /// The PC's vendor and model.
    pub model: String,
    /// The firmware's version, and how it has booted.
    pub firmware: String,
    /// The CPU's model.
    pub cpu: String,
    /// Its memory.
    pub memory_mib: Mib,
    /// The results.
    pub checks: Vec<HardwareCheck>,
}

/// The result of one test of a PC's hardware.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct HardwareCheck {
    /// What was tested.
    pub kind: HardwareCheckKind,
    /// How it went.
    pub outcome: HardwareOutcome,
    /// What was seen, with a remedy if there is one, in English.
    pub detail: String,
}

/// A test of a PC's hardware.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum HardwareCheckKind {
    /// A guest boots on KVM.
    Guest,
    /// The NIC sends at full speed through a bridge.
    Network,
    /// The watchdog with which HA fences a host expires in time.
    Watchdog,
    /// A disk reports good health.
    Disk,
    /// A NIC accepts the setting to wake the PC.
    WakeOnLan,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// How a test of a PC's hardware went.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum HardwareOutcome {
    /// It works.
    Passed,
    /// The PC can be a host, with a limitation.
    Warning,
    /// It does not work.
    Failed,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// The image of the stick from which a host was installed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct StickImage {
    /// Version of the agent that it installs.
    pub version: String,
    /// File size, in bytes.
    #[ts(type = "number")]
    pub size_bytes: u64,
}

impl StickImage {
    /// Returns the name to save it under. The host cannot make that a path.
    pub fn file_name(&self) -> String {
        let is_plain = |character: &char| character.is_ascii_alphanumeric() || ".-".contains(*character);
        let version: String = self.version.chars().filter(is_plain).take(32).collect();
        format!("millpond_{version}_amd64.iso")
    }
}

/// Query parameters of `GET /v1/stick/content`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct StickChunk {
    /// Byte offset of the chunk.
    pub at: u64,
}

/// The way into the web console of a host that has just started a pool.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct ConsoleInvitation {
    /// The same invitation at each address of the host.
    pub links: Vec<String>,
    /// Fingerprint of the console's certificate, if that is self-signed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub fingerprint: Option<String>,
}

impl fmt::Debug for ConsoleInvitation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConsoleInvitation").finish_non_exhaustive()
    }
}
