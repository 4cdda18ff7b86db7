//! Rolling updates of a pool's hosts, and the update operations of a single host.

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::{TaskState, Timestamp};
use crate::ApiError;

/// What a rolling update does. Body of `PUT /v1/rolling-updates/{id}` and `POST /v1/rolling-updates/preview`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(default)]
pub struct RollingUpdateOptions {
    /// IDs of the hosts to update. Empty selects all hosts of the pool.
    pub hosts: Vec<Uuid>,
    /// Whether to upgrade the distribution's packages, from each host's own repositories. Default false.
    pub packages: bool,
    /// Whether to reboot each host. Default true.
    pub reboot: bool,
    /// Whether instances that cannot be migrated may be shut down for the reboot, and those that cannot migrate
    /// while they run may restart. Default false.
    pub allow_downtime: bool,
}

impl Default for RollingUpdateOptions {
    fn default() -> Self {
        Self {
            hosts: Vec::new(),
            packages: false,
            reboot: true,
            allow_downtime: false,
        }
    }
}

/// A step in the update of one host, in execution order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum UpdateStep {
    /// Wait until all hosts, quorum and replicas are healthy.
    Check,
    /// Enter maintenance mode and migrate the running instances to other hosts.
    Drain,
    /// Upgrade the distribution's packages.
    Packages,
    /// Install the newer agent of another host.
    Agent,
    /// Reboot the host.
    Reboot,
    /// Wait until the host is back on the cluster network and in the cluster store.
    Rejoin,
    /// Leave maintenance mode and migrate the instances back.
    Refill,
    /// Wait until the host's instances run and all replicas have caught up.
    Verify,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// What a rolling update would do now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct UpdatePreview {
    /// The hosts, in update order.
    pub hosts: Vec<HostUpdatePreview>,
    /// Why the update cannot start. Empty if it can.
    pub obstacles: Vec<ApiError>,
}

/// What a rolling update would do to one host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct HostUpdatePreview {
    /// Host ID.
    pub host: Uuid,
    /// Host name.
    pub name: String,
    /// The steps. Empty if there is nothing to do, or the host cannot be updated.
    pub steps: Vec<UpdateStep>,
    /// The current agent version. `null` if the host does not respond.
    pub agent_version: Option<String>,
    /// The agent version that the update installs. `null` if it installs none.
    pub new_agent_version: Option<String>,
    /// Why the host keeps its agent although another host has a newer one. This does not prevent the update.
    pub agent_obstacle: Option<ApiError>,
    /// Names of the instances that are live-migrated away and back.
    pub live_migrated: Vec<String>,
    /// Names of the instances that pause or restart while they are migrated.
    pub interrupted: Vec<String>,
    /// Names of the running instances that cannot be migrated.
    pub stranded: Vec<String>,
}

/// A running or finished rolling update, as reported by the host that coordinates it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct RollingUpdate {
    /// Update ID, chosen by the client that started it.
    pub id: Uuid,
    /// The task through which the update is cancelled, retried or dismissed. `null` once it has expired.
    pub task: Option<Uuid>,
    /// The request.
    pub options: RollingUpdateOptions,
    /// `running`, `succeeded`, `failed` or `cancelled`.
    pub state: TaskState,
    /// Whether the update was cancelled and is returning its current host to service.
    pub is_cancelling: bool,
    /// When the update started.
    pub started_at: Timestamp,
    /// The hosts, in update order.
    pub hosts: Vec<HostUpdateProgress>,
    /// Why the update failed, or why it is waiting.
    pub error: Option<ApiError>,
}

/// The progress of one host in a rolling update.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct HostUpdateProgress {
    /// Host ID.
    pub host: Uuid,
    /// Host name.
    pub name: String,
    /// `pending`, `running`, `succeeded`, `failed` or `cancelled`.
    pub state: TaskState,
    /// All steps for this host.
    pub steps: Vec<UpdateStep>,
    /// The step that is running or has failed. `null` before the first step and after the last.
    pub step: Option<UpdateStep>,
}

/// The file format in which a host installs its agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum AgentPackageFormat {
    /// The Debian package `millpond-agent`.
    Deb,
    /// The archive that is unpacked below `/opt/millpond`.
    Archive,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// What a host can update, and its latest update operation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HostUpdateStatus {
    /// Whether the agent can upgrade the distribution's packages.
    pub can_upgrade_packages: bool,
    /// How the running agent was installed. `null` unless root installed it from a package or an archive; the
    /// host then neither accepts an agent from another host nor offers its own.
    pub agent_format: Option<AgentPackageFormat>,
    /// IDs of the hosts whose agent this host may install. Only root on this host can change the list.
    pub trusted_sources: Vec<Uuid>,
    /// ID of the running rolling update that this host coordinates, if any.
    pub coordinates: Option<Uuid>,
    /// The latest operation, if any.
    pub operation: Option<UpdateOperation>,
}

/// An update operation on one host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum UpdateAction {
    /// Upgrade the distribution's packages.
    Packages,
    /// Fetch the agent of a trusted host, and install it if it is newer.
    Agent {
        /// ID of that host.
        source: Uuid,
    },
    /// Reboot. The operation succeeds when the agent runs in a new boot.
    Reboot,
}

/// Body of `PUT /v1/host/update`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StartUpdateOperation {
    /// Operation ID, chosen by the client.
    pub id: Uuid,
    /// What to do.
    pub action: UpdateAction,
}

/// The state of an update operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UpdateOperation {
    /// Operation ID.
    pub id: Uuid,
    /// `running`, `succeeded`, `failed` or `interrupted`.
    pub state: TaskState,
    /// Why the operation failed.
    pub error: Option<ApiError>,
}
