//! The instance register: the pool's record of which instances exist, were deleted, or are lost.

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::incident::NamedHost;
use super::restore_point::RestorePoint;
use super::{Architecture, Instance, InstanceSpec, LanNetwork, Mib, RunState, Timestamp};

/// What has become of an instance. Of two simultaneous changes the greater wins, so a tie never deletes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum Presence {
    /// It was deleted, reinstalled, moved to another pool, or given up.
    Deleted,
    /// Nobody has deleted it, but its host has left the pool or no longer has it.
    Lost,
    /// It is on a host of the pool, which may be down.
    Existing,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// An entry of the instance register. Of two entries for one instance the greater wins, in the order of the fields.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema, TS)]
pub struct RegisteredInstance {
    /// Instance ID.
    pub id: Uuid,
    /// The highest ownership epoch that an instance with this ID has had.
    pub epoch: u32,
    /// Orders the changes within an epoch.
    pub revision: u32,
    /// What has become of the instance.
    pub presence: Presence,
    /// ID of the host that has it, or had it last.
    pub host: Uuid,
    /// Instance name.
    pub name: String,
    /// Its placement group.
    pub group: Option<String>,
    /// Whether it is a stateless member of a service, or belongs to a self-test. Such an instance is never lost.
    pub is_disposable: bool,
    /// Distinguishes the instance from another one that was created with the same ID.
    pub created_at: Timestamp,
    /// When it was deleted, if it was and the time is known.
    pub deleted_at: Option<Timestamp>,
    /// Its named LAN networks and fixed addresses, which stay in use while its host does not respond.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<LanNetwork>>", optional)]
    #[schema(required = false)]
    pub lans: Vec<LanNetwork>,
}

impl RegisteredInstance {
    /// Returns what stands for the instance in a list while its host does not respond.
    pub fn to_unreachable(&self) -> Instance {
        let mut spec = InstanceSpec::new(self.name.clone(), "", 0, Mib(0));
        spec.disks.clear();
        spec.networks.clear();
        spec.placement.group.clone_from(&self.group);

        Instance {
            id: self.id,
            generation: 0,
            spec,
            wanted_running: false,
            state: RunState::Unreachable,
            progress: None,
            failure: None,
            engine: None,
            ports: Vec::new(),
            udp_ports: Vec::new(),
            address: None,
            ipv6: None,
            lan_address: None,
            usage: None,
            copied_percent: None,
            image_digest: None,
            created_at: self.created_at,
            started_at: None,
            boot_ms: None,
            has_screen: false,
            takes_disks: false,
            migration_blocker: None,
            guest_status: None,
            first_boot: None,
            power_cut_after_ms: None,
            moves: self.epoch,
            copy: None,
            moving: None,
            recovered: None,
            restored: None,
            restoring: None,
            rehearsal: None,
            ports_given_up: Vec::new(),
            left_of: None,
            reset_to: None,
            reset_of: None,
            architecture: Architecture::default(),
            snapshots: Vec::new(),
            snapshot_schedule: None,
            app: None,
            container: None,
            pending_hardware: None,
            disk_move: None,
            macs: Vec::new(),
            machine_type: None,
            cpu_model: None,
            cpu_features: Vec::new(),
            has_outdated_cpu: false,
            vm_generation_id: None,
        }
    }
}

/// A lost instance, and what it can be recovered from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct LostInstance {
    /// Instance ID.
    pub id: Uuid,
    /// Instance name.
    pub name: String,
    /// The host that had it last.
    pub host: NamedHost,
    /// Its newest restore point.
    pub last_backup: Option<RestorePoint>,
    /// Its newest replica on a host that responds.
    pub replica: Option<SurvivingReplica>,
}

/// The replica of a lost instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct SurvivingReplica {
    /// The host that stores it.
    pub host: NamedHost,
    /// Point in time of its data.
    pub taken_at: Timestamp,
}
