//! Instances in the inventory: resource requirements, affinity rules and migration modes.

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::{DeviceRequirement, HostFeature, UsageSeries};
use crate::{HypervisorKind, Mib};

/// A disk that an instance requires.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = DiskNeed)]
pub struct DiskRequirement {
    /// Disk size.
    pub size_mib: Mib,
    /// Required storage pool. If absent, the host chooses one.
    #[serde(default)]
    pub storage: Option<String>,
    /// Whether a host that lacks the named storage pool may use another one instead.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_leave: bool,
}

/// What an affinity or anti-affinity rule refers to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(tag = "of", rename_all = "snake_case", deny_unknown_fields)]
pub enum AffinityTarget {
    /// The host of another instance.
    Instance {
        /// Instance ID.
        id: Uuid,
    },
    /// The hosts of the other instances in a group.
    Group {
        /// Group name.
        name: String,
    },
    /// Hosts with a tag.
    Tag {
        /// Tag name.
        name: String,
    },
    /// Hosts at a site.
    Site {
        /// Site name.
        name: String,
    },
    /// A target added in a later version. Invalid in files, but may appear in an agent's response.
    #[serde(skip_deserializing)]
    Unknown,
}

/// Affinity or anti-affinity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum AffinityKind {
    /// Affinity: run on a matching host. For a group, that is any host with a member, once a member is
    /// placed.
    Together,
    /// Anti-affinity: avoid matching hosts.
    Apart,
}

/// An affinity or anti-affinity rule.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(deny_unknown_fields)]
pub struct Affinity {
    /// Affinity or anti-affinity.
    pub kind: AffinityKind,
    /// What the rule refers to.
    pub target: AffinityTarget,
    /// If true, a host that violates the rule is rejected; otherwise it only scores lower.
    pub hard: bool,
}

/// How an instance may be migrated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum Mobility {
    /// Live or offline migration.
    #[default]
    Live,
    /// Offline migration only: stopped on the source and started on the destination.
    Cold,
    /// Never migrated.
    Fixed,
    /// A mode added in a later version, treated as fixed. Invalid in files, but may appear in an agent's
    /// response.
    #[serde(skip_deserializing)]
    Unknown,
}

/// An instance's resource requirements and placement constraints.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Needs)]
pub struct Requirements {
    /// Number of vCPUs, 1..=1,024.
    pub vcpus: u32,
    /// Guest memory.
    pub memory_mib: Mib,
    /// The instance's disks.
    #[serde(default)]
    pub disks: Vec<DiskRequirement>,
    /// Image that must be available on the host, if any.
    #[serde(default)]
    pub image: Option<String>,
    /// Required hypervisor. If absent, the host chooses one.
    #[serde(default)]
    pub engine: Option<HypervisorKind>,
    /// Required hardware class.
    #[serde(default)]
    pub hardware: Option<String>,
    /// Features that the host must provide.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub features: Vec<HostFeature>,
    /// Devices that the instance has to itself while it runs, at most 64.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<DeviceRequirement>,
    /// Group that the instance belongs to, for use in affinity rules.
    #[serde(default)]
    pub group: Option<String>,
    /// Affinity and anti-affinity rules.
    #[serde(default)]
    pub affinities: Vec<Affinity>,
    /// Preferred host, all else being equal. Not binding.
    #[serde(default)]
    pub hint: Option<Uuid>,
    /// Host that the instance is pinned to. All other hosts are rejected, and no plan migrates the instance.
    #[serde(default)]
    pub pin: Option<Uuid>,
    /// Scheduling priority. If not all instances fit, higher values are placed first.
    #[serde(default)]
    pub priority: i32,
    /// How the instance may be migrated.
    #[serde(default)]
    pub mobility: Mobility,
    /// Whether it need not restart if its host fails, as a copy in a rehearsal.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_disposable: bool,
}

impl Requirements {
    /// Creates requirements for CPU and memory only.
    pub fn new(vcpus: u32, memory_mib: Mib) -> Self {
        Self {
            vcpus,
            memory_mib,
            disks: Vec::new(),
            image: None,
            engine: None,
            hardware: None,
            features: Vec::new(),
            devices: Vec::new(),
            group: None,
            affinities: Vec::new(),
            hint: None,
            pin: None,
            priority: 0,
            mobility: Mobility::Live,
            is_disposable: false,
        }
    }

    /// Returns the total size of all disks.
    pub fn disk_mib(&self) -> Mib {
        self.disks.iter().map(|disk| disk.size_mib).sum()
    }
}

/// Whether an instance occupies CPU and memory, or only disk space.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Activity {
    /// Running, starting or paused: CPU, memory and disk space are allocated.
    #[default]
    Running,
    /// Only disk space is allocated.
    Stopped,
}

/// An instance (VM) in the pool.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Instance {
    /// Instance ID.
    pub id: Uuid,
    /// Display name.
    pub name: String,
    /// Current host; absent if the instance is not placed yet.
    #[serde(default)]
    pub machine: Option<Uuid>,
    /// Whether the instance is running.
    #[serde(default)]
    pub activity: Activity,
    /// Resource requirements and placement constraints.
    pub needs: Requirements,
    /// CPU usage history, in threads (0..=vCPUs).
    #[serde(default)]
    pub usage: Option<UsageSeries>,
    /// Time of the last migration, in seconds since the Unix epoch; absent if never migrated.
    #[serde(default)]
    pub moved_at_s: Option<i64>,
}
