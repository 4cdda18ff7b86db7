//! The pool self-test, which proves on each host what the pool claims.

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::{TaskState, Timestamp};

/// The first bytes of the IDs of what a self-test creates. They end in UUID version 8, which no generator uses.
const THROWAWAY_ID_PREFIX: [u8; 7] = [0x5e, 0x1f, 0x7e, 0x57, 0, 0, 0x80];

/// Turns a random ID into one that marks an instance or a backup job as a self-test's, so that any host can delete it.
#[doc(hidden)]
pub fn throwaway_id(random: Uuid) -> Uuid {
    let mut bytes = random.into_bytes();
    bytes[..THROWAWAY_ID_PREFIX.len()].copy_from_slice(&THROWAWAY_ID_PREFIX);
    Uuid::from_bytes(bytes)
}

/// Returns whether a self-test has created what has this ID.
#[doc(hidden)]
pub fn is_throwaway(id: Uuid) -> bool {
    id.as_bytes().starts_with(&THROWAWAY_ID_PREFIX)
}

/// Body of `POST /v1/self-test`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct StartSelfTest {
    /// A host without HA-protected instances, whose failure the test also simulates.
    #[serde(default)]
    pub drill_host: Option<Uuid>,
}

/// The progress or result of a self-test. It contains no secrets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct SelfTest {
    /// ID of its task, on the same host.
    pub task: Uuid,
    /// The state of its task: `failed` if a check has failed.
    pub state: TaskState,
    /// When it started.
    pub started_at: Timestamp,
    /// The hosts of the pool.
    pub hosts: Vec<SelfTestHost>,
    /// The checks that have started. A check is omitted if one that it depends on has not passed.
    pub checks: Vec<SelfTestCheck>,
    /// Whether some host may still have the test's instances. The agent keeps trying to delete them.
    pub needs_cleanup: bool,
}

/// A host in a self-test.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct SelfTestHost {
    /// Host ID.
    pub id: Uuid,
    /// Its name in the pool.
    pub name: String,
    /// Its operating system, kernel, CPU and agent version; `null` if it did not respond.
    pub system: Option<String>,
}

/// One check on one host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct SelfTestCheck {
    /// Host ID.
    pub host: Uuid,
    /// What is checked.
    pub kind: CheckKind,
    /// The name of the storage or of the other host, if the check has one.
    pub subject: Option<String>,
    /// The result.
    pub outcome: CheckOutcome,
    /// How long it took.
    pub duration_ms: u32,
    /// The measurement: microseconds for `link` and `storage`, bytes for `mtu`, and Mbit/s for `throughput`.
    pub value: Option<u32>,
    /// What went wrong, in English.
    pub problem: Option<String>,
    /// Why it was skipped.
    pub skip_reason: Option<SkipReason>,
}

/// What a check proves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum CheckKind {
    /// The host's agent responds.
    Agent,
    /// The host reaches another over the cluster network.
    Link,
    /// Packets of the cluster network's MTU reach the other host.
    Mtu,
    /// The host receives data from the other fast enough.
    Throughput,
    /// The host has or can build Tiny Linux.
    Image,
    /// A guest boots on QEMU.
    Qemu,
    /// That guest runs on KVM.
    Kvm,
    /// A guest boots on the microVM hypervisor.
    Microvm,
    /// A guest gets its address.
    Dhcp,
    /// A guest resolves an instance's name.
    Dns,
    /// A guest reaches another until a rule forbids it.
    Firewall,
    /// A guest boots with UEFI.
    Uefi,
    /// A guest boots with a TPM.
    Tpm,
    /// A guest's synced writes to a storage complete fast enough.
    Storage,
    /// An instance is backed up to the host's backup target.
    Backup,
    /// That backup is restored, and boots.
    Restore,
    /// A running guest migrates to the other host, and reaches the first from there.
    Migration,
    /// Another host takes over an instance when this one stops sending heartbeats.
    Failover,
    /// The host limits its guests' CPU and memory.
    Limits,
    /// The host reports no problem with its disks, memory, watchdog or vote in the cluster store.
    Health,
    /// A check added in a later version.
    #[serde(other)]
    Unknown,
}

/// The result of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum CheckOutcome {
    /// Not known yet.
    Running,
    /// It works.
    Passed,
    /// It works, but slowly, with a restart or with less protection.
    Warning,
    /// It does not work.
    Failed,
    /// It does not apply to the host.
    Skipped,
    /// A result added in a later version.
    #[serde(other)]
    Unknown,
}

/// Why a check does not apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum SkipReason {
    /// The host is suspended.
    Suspended,
    /// The host is in maintenance mode.
    Maintenance,
    /// The host, or the one that runs the test, is not on the cluster network.
    OffNetwork,
    /// The agent of the host, or of the other host, predates the check.
    AgentTooOld,
    /// The host is a witness, and runs no instances.
    Witness,
    /// The host cannot run microVMs.
    NoMicrovm,
    /// The host's instances have no addresses of their own.
    NoPoolNetwork,
    /// No backup job covers the host.
    NoBackupJob,
    /// A reason added in a later version.
    #[serde(other)]
    Unknown,
}

/// What a host has measured of its connection to another.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct LinkProbe {
    /// Round-trip time of a small packet, in microseconds; `null` if none returns.
    pub round_trip_us: Option<u32>,
    /// Size of the largest packet that returns, up to the cluster network's MTU.
    pub mtu: Option<u32>,
    /// Rate of a download from the other host's agent; `null` if that fails.
    pub mbit_per_s: Option<u32>,
}
