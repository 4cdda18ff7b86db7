//! What the user is shown before an installation. These types are part of the UI's contract.

use api_types::Mib;
use serde::{Deserialize, Serialize};
use ts_rs::TS;

/// Other virtualization or container software found on a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, TS)]
#[serde(rename_all = "snake_case")]
pub enum OtherRuntime {
    /// Proxmox VE.
    Proxmox,
    /// libvirt, as used by virt-manager and GNOME Boxes.
    Libvirt,
    Incus,
    Lxd,
    Xen,
    Virtualbox,
    Docker,
}

/// Results of a read-only probe of a host that has no reachable agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct HostProbe {
    /// Operating system, such as `Debian GNU/Linux 12 (bookworm)`.
    pub os: String,
    /// Number of hardware threads.
    pub threads: u32,
    pub memory_mib: Mib,
    /// Free space on the file system that would hold instance disks.
    pub disk_free_mib: Mib,
    /// Without hardware virtualization, guests are emulated and slow.
    pub hardware_virtualization: bool,
    /// Seconds by which the host's clock is ahead of this computer's; negative if it is behind.
    pub clock_ahead_s: i32,
    /// IP addresses with their interfaces, such as `eth0 192.0.2.7/24`.
    pub addresses: Vec<String>,
    /// Millpond does not touch the guests, networks or disks of these runtimes.
    #[serde(rename = "neighbours")]
    pub other_runtimes: Vec<OtherRuntime>,
    /// Memory used by the running guests of other runtimes. It is not allocatable to instances.
    #[serde(rename = "others_memory_mib")]
    pub other_guests_memory_mib: Mib,
    /// Version of an agent that is installed but not running, or not accessible to this login.
    #[serde(rename = "agent")]
    pub agent_version: Option<String>,
}

/// How the agent is installed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(rename_all = "snake_case")]
pub enum InstallMethod {
    /// As the Debian package `millpond-agent`.
    Package,
    /// In its own directory under `/opt/millpond`.
    #[serde(rename = "folder")]
    Directory,
    /// For this user only, under their home directory.
    Home,
    /// Already installed: only start the agent and grant this login access.
    #[serde(rename = "start")]
    StartExisting,
}

/// Privileges that the installation runs with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(rename_all = "snake_case")]
pub enum InstallPrivileges {
    /// The login user is root.
    Root,
    /// `sudo` without a password.
    Sudo,
    /// `sudo` with the login password.
    SudoPassword,
    /// Only the login user's own privileges.
    #[serde(rename = "own")]
    Unprivileged,
}

/// The changes that an installation would make to a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct InstallPlan {
    #[serde(rename = "way")]
    pub method: InstallMethod,
    #[serde(rename = "rights")]
    pub privileges: InstallPrivileges,
    /// Version of the agent.
    pub version: String,
    /// Files and directories that will be created or replaced.
    #[serde(rename = "places")]
    pub paths: Vec<String>,
    /// Distribution packages that are needed to run guests and are not installed yet.
    pub packages: Vec<String>,
    /// Those of them that a witness needs too.
    #[serde(default)]
    pub witness_packages: Vec<String>,
    /// Whether the agent will start at boot.
    #[serde(rename = "starts_with_machine")]
    pub starts_at_boot: bool,
}
