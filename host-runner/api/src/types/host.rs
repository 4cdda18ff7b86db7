use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::later::each_known;
use super::{
    EngineKind, Health, HostDoor, HostFailover, HostLinks, HostPoolAddress, Mib, PoolPlace, ServiceState,
    Storage, Timestamp,
};

/// How instances on this machine reach the network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum NetworkMode {
    /// A user-mode network: out to anywhere, in only through published ports on loopback.
    User,
    /// The pool's network: each instance has an address of its own, which its machine and the others of its group reach.
    Pool,
    /// One that this version does not know.
    #[serde(other)]
    Unknown,
}

/// Whether the CPU can run guests itself.
///
/// An open `/dev/kvm` is not enough: without `vmx` or `svm` among the CPU's flags, guests are emulated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct HardwareVirtualization {
    /// True where guests run on the CPU itself.
    pub available: bool,
    /// The finding in words: what is there, or what is missing and the remedy.
    pub reason: String,
}

/// How one thing that `host-runner doctor` looks at turned out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum CapabilityState {
    /// It works.
    Ok,
    /// It is missing, and the machine does its work without it in a lesser way.
    Limited,
    /// It is missing, and instances cannot run.
    Missing,
    /// One that this version does not know.
    #[serde(other)]
    Unknown,
}

/// What `host-runner doctor` looks at.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum CapabilityName {
    /// The engine QEMU.
    Qemu,
    /// Whether the CPU runs guests itself.
    HardwareVirtualization,
    /// The engine of microVMs.
    Microvm,
    /// The folder of what lasts.
    StateFolder,
    /// The folder of guests' sockets.
    RuntimeFolder,
    /// The image that is made on the machine.
    TinyLinux,
    /// How instances reach the network.
    Network,
    /// Whether guests are held to their share of the machine.
    Limits,
    /// The way in for desktops.
    Ssh,
    /// The group whose members may manage the machine.
    Group,
    /// The user that guests' engines run as.
    GuestUser,
    /// Whether a user's guests outlive the user's logins.
    Linger,
    /// Whether another agent offers the same machine.
    OtherAgent,
    /// Something that this version does not know.
    #[serde(other)]
    Unknown,
}

/// One thing that this machine can do or lacks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct Capability {
    /// Which.
    pub name: CapabilityName,
    /// How it turned out.
    pub state: CapabilityState,
    /// What was found, in words.
    pub finding: String,
    /// What to do about it; absent when nothing is to be done.
    pub remedy: Option<String>,
}

/// What a machine is. Where something of it changes, `host_changed` among the events says so within seconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct HostFacts {
    /// The machine's identity, made at the agent's first start and kept.
    pub id: Uuid,
    /// The machine's host name.
    pub hostname: String,
    /// The operating system, such as `Debian GNU/Linux 12 (bookworm)`.
    pub os: String,
    /// The kernel's release, such as `6.1.0-28-amd64`.
    pub kernel: String,
    /// The CPU's architecture, such as `x86_64`.
    pub arch: String,
    /// The CPU's brand string; empty where it has none.
    pub cpu_model: String,
    /// Hardware threads.
    pub threads: u32,
    /// All memory of the machine that guests and programs can have: without what is reserved as huge pages, and at most the limit of the
    /// container that the agent is in.
    pub memory_total_mib: Mib,
    /// Memory that the machine offers to instances: the total less what is kept for the machine itself.
    pub memory_offered_mib: Mib,
    /// What of the offered memory the engine of each instance takes beside its guest; 0 where the owner offers so little that engines
    /// live on the rest.
    #[serde(default)]
    pub instance_overhead_mib: Mib,
    /// Whether the CPU runs guests itself.
    pub hardware_virtualization: HardwareVirtualization,
    /// The engines that work here.
    #[serde(deserialize_with = "each_known")]
    pub engines: Vec<EngineKind>,
    /// How instances reach the network.
    pub network: NetworkMode,
    /// True when the agent runs as root.
    pub privileged: bool,
    /// Whether it is a laptop or the like, which somebody may carry away.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub portable: bool,
    /// Whether the machine takes no new instances, as somebody has asked for; absent from an agent that cannot be asked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub draining: Option<bool>,
    /// The machine's place in its pool; absent from an older agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub pool: Option<PoolPlace>,
    /// How it is linked with the other machines of its pool; absent while it is not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub links: Option<HostLinks>,
    /// Whether the pool starts instances elsewhere by itself; absent where it does not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub failover: Option<HostFailover>,
    /// The pool's services, as this machine sees them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<ServiceState>>", optional)]
    #[schema(required = false)]
    pub services: Vec<ServiceState>,
    /// How it is a door to the Internet for a pool; absent where it is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub door: Option<HostDoor>,
    /// Its part in keeping the pool's address; absent where the pool has none, or the machine is in another network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub pool_address: Option<HostPoolAddress>,
    /// How it is; absent from an older agent, and within its first moments.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub health: Option<Health>,
    /// Its own addresses, at which others of its networks reach it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<String>>", optional)]
    #[schema(required = false, value_type = Vec<String>)]
    pub addresses: Vec<IpAddr>,
    /// The MAC addresses by which a magic packet wakes the machine; none where it cannot be woken.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<String>>", optional)]
    #[schema(required = false)]
    pub wakes_on: Vec<String>,
    /// Everything that `host-runner doctor` found.
    pub capabilities: Vec<Capability>,
    /// The agent's version, such as `0.1.0`.
    pub agent_version: String,
    /// The contract's version, see [`API_VERSION`](super::API_VERSION).
    pub api_version: String,
}

/// What is to change of a machine; what is absent stays.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct ChangeHost {
    /// Whether it takes no new instances. What is there runs on, and can be started again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub draining: Option<bool>,
}

/// What becomes of a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum PowerAction {
    /// It is switched off.
    Off,
    /// It starts anew.
    Restart,
    /// It sleeps, with all that runs on it.
    Sleep,
}

/// Body of `POST /v1/host/power`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SwitchHost {
    /// What is to become of it.
    pub action: PowerAction,
}

/// How loaded a machine is, sampled every two seconds.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema, TS)]
pub struct HostUsage {
    /// When the sample was taken, by the machine's clock.
    pub sampled_at: Timestamp,
    /// CPU in use over all threads, 0..=100.
    pub cpu_percent: f64,
    /// Memory in use by everything on the machine.
    pub memory_used_mib: Mib,
    /// Memory promised to instances that run or start.
    pub memory_promised_mib: Mib,
    /// Memory that one more instance could be promised, after what its engine and those of the others need beside it.
    pub memory_free_mib: Mib,
    /// The size of the file system that holds the instances' disks.
    pub disk_total_mib: Mib,
    /// Disk promised to instances.
    pub disk_promised_mib: Mib,
    /// Disk that can still be promised.
    pub disk_free_mib: Mib,
    /// What is free on that file system now: snapshots and images take of it, too. Absent where the agent is older than this member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub disk_available_mib: Option<Mib>,
    /// The places for disks beside the machine's own, by name; the members above are about its own alone.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<Storage>>", optional)]
    #[schema(required = false)]
    pub storages: Vec<Storage>,
    /// Seconds since the machine started.
    pub uptime_s: u32,
}
