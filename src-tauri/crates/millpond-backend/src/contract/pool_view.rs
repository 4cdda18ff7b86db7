//! Contract types for the state that the UI displays: the pool view, templates, the activity log, settings
//! and pushed events.

use api::{
    ApiError, CatalogueImage, HostInfo, HostUsage, Image, ImageDownload, ImageOrigin, Instance, InstanceSpec,
    PlanExecution, Restoration, ScalingEvent, Timestamp,
};
use planner::placement::PolicyName;
use serde::{Deserialize, Serialize};
use ts_rs::TS;
use uuid::Uuid;

use super::provisioning::InstallStatus;
use super::tasks::PlacedTask;

/// How the desktop app connects to a host.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize, TS)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum HostAddress {
    /// This computer, through the agent's Unix socket.
    Local,
    /// A remote host, over SSH. Absent values come from `~/.ssh/config`, then from the SSH defaults.
    Ssh {
        /// A host name, an IP address, or an alias from `~/.ssh/config`.
        host: String,
        /// The user to log in as.
        user: Option<String>,
        /// TCP port, 1..=65535.
        port: Option<u16>,
        /// Path of a private key file.
        identity_file: Option<String>,
    },
    /// A member of the pool, through the agent of the host that serves the web console.
    Member { id: Uuid },
}

/// State of the desktop app's connection to a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum ConnectionState {
    /// The first connection, or one that the user requested, is in progress.
    Connecting,
    /// Connected and receiving events.
    Connected { since: Timestamp },
    /// The connection is down and will be retried automatically. The view shows the host's last known state.
    Unreachable {
        since: Timestamp,
        error: ApiError,
        /// Time of the next attempt.
        retry_at: Timestamp,
    },
    /// Retrying cannot help until the user acts, for example on a changed host key or a wrong password.
    Refused {
        /// The cause and the remedy.
        error: ApiError,
    },
}

/// A host as the UI displays it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
pub struct PoolHost {
    /// Id of the host in this desktop's pool. It differs from the agent's own id.
    pub id: Uuid,
    /// Display name.
    pub name: String,
    pub address: HostAddress,
    #[serde(rename = "link")]
    pub connection: ConnectionState,
    /// Absent until the first connection.
    #[serde(rename = "host")]
    pub info: Option<HostInfo>,
    /// Latest usage sample; absent until the first connection.
    pub usage: Option<HostUsage>,
    pub images: Vec<Image>,
    /// Names of the images that the host obtains on demand when an instance needs them.
    #[serde(rename = "fetches")]
    pub on_demand_images: Vec<String>,
    /// The images that the host copies from another when an instance needs them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<api::PeerImage>>", optional)]
    pub peer_images: Vec<api::PeerImage>,
    /// Image downloads that are in progress or have failed.
    pub downloads: Vec<ImageDownload>,
    /// Plans that the host is executing for the pool, or executed most recently.
    pub plans: Vec<PlanExecution>,
    /// Images that this computer is downloading or uploading on the host's behalf.
    pub relays: Vec<ImageDownload>,
    /// Whether the host is closed to new instances; existing ones stay.
    pub draining: bool,
    /// Whether the host was deliberately powered off or suspended and has not responded since.
    pub asleep: bool,
    /// Whether the host is unreachable because of a requested restart that is not yet overdue.
    #[serde(rename = "restarts")]
    pub restarting: bool,
    /// Instances that are running on this host although the view places them on another.
    #[serde(rename = "doubles")]
    pub duplicates: Vec<Instance>,
    /// Round-trip time of a request to the agent, if measured.
    #[serde(rename = "delay_ms")]
    pub latency_ms: Option<u32>,
    /// Seconds by which the host's clock is ahead of this computer's; negative if it is behind, and 0 if the
    /// clocks agree to within about a minute.
    pub clock_ahead_s: i32,
}

/// An instance and its host.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
pub struct PlacedInstance {
    /// Id of the host in this desktop's pool.
    #[serde(rename = "machine")]
    pub host: Uuid,
    /// Last known state of the instance.
    pub instance: Instance,
}

/// An instance template, which the user can drag onto a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct Template {
    /// Stable id, such as `tiny-linux`. The UI uses it to look up a translated title and description.
    pub id: String,
    /// Title of a custom template.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub title: Option<String>,
    /// Prefix for instance names: `tiny` yields `tiny-1`, `tiny-2`, …
    pub name_prefix: String,
    /// Spec for new instances, without a name. If `first_boot` has no user, the local user's login and SSH
    /// keys are used.
    pub spec: InstanceSpec,
    /// Catalogue entry of the image, if it has one. The entry provides its own title.
    pub catalogue: Option<CatalogueImage>,
    /// Where hosts can download the image if they lack it. Set only for templates read from a file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub image_origin: Option<ImageOrigin>,
}

/// The complete pool view at one version.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
pub struct PoolSnapshot {
    /// Incremented with every delta, and reset when the app restarts.
    pub version: u32,
    /// In the order in which they were added, this computer first.
    #[serde(rename = "machines")]
    pub hosts: Vec<PoolHost>,
    /// Instances of all hosts, oldest first.
    pub instances: Vec<PlacedInstance>,
}

/// The difference between two versions of the pool view. Hosts keep their order and new ones are appended;
/// instances are ordered by `created_at`, then `id`.
///
/// A client at version `to` or later ignores the delta. Otherwise, a client that is not at version `from`
/// must fetch a new snapshot.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
pub struct PoolDelta {
    /// Version that the delta applies to.
    pub from: u32,
    /// Version that results from applying it.
    pub to: u32,
    /// Full state of each new or changed host.
    #[serde(rename = "machines")]
    pub hosts: Vec<PoolHost>,
    #[serde(rename = "removed_machines")]
    pub removed_hosts: Vec<Uuid>,
    /// Full state of each new or changed instance.
    pub instances: Vec<PlacedInstance>,
    pub removed_instances: Vec<Uuid>,
}

/// Type of an activity log entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, TS)]
#[serde(rename_all = "snake_case")]
pub enum ActivityKind {
    /// A host was added to the pool.
    #[serde(rename = "machine_added")]
    HostAdded,
    /// A host was removed from the pool.
    #[serde(rename = "machine_removed")]
    HostRemoved,
    /// The connection to a host was established.
    #[serde(rename = "machine_connected")]
    HostConnected,
    /// A host became unreachable.
    #[serde(rename = "machine_unreachable")]
    HostUnreachable,
    /// A host disconnected because it was asked to restart.
    #[serde(rename = "machine_restarts")]
    HostRestarting,
    /// A host disconnected because it was powered off or suspended.
    #[serde(rename = "machine_asleep")]
    HostAsleep,
    /// A host has booted since it last reported, for any reason.
    #[serde(rename = "machine_booted")]
    HostBooted,
    /// An instance was created.
    InstanceCreated,
    /// An instance's guest was powered on.
    InstanceStarted,
    /// An instance reached its login prompt.
    InstanceReady,
    /// An instance stopped.
    InstanceStopped,
    /// An instance failed.
    InstanceFailed,
    /// An instance was reinstalled from its image.
    #[serde(rename = "instance_reset")]
    InstanceReinstalled,
    /// An instance was deleted.
    InstanceDeleted,
    /// An instance was rolled back to a snapshot.
    InstanceRolledBack,
    /// An instance was restored from a backup or from the recycle bin.
    InstanceRestored,
    /// An instance migrated away, and its new host has not reported it.
    #[serde(rename = "instance_left")]
    InstanceMigratedAway,
    /// A service member was removed because it was replaced or no longer needed.
    #[serde(rename = "member_left")]
    MemberRemoved,
    /// The desired number of members of a service changed.
    ServiceScaled,
    /// An instance is now on a different host.
    #[serde(rename = "instance_moved")]
    InstanceMigrated,
    /// The pool started an instance from its replica because its host failed.
    InstanceRecovered,
    /// A snapshot of an instance's disks was taken.
    SnapshotTaken,
    /// A command failed.
    #[serde(rename = "command_refused")]
    CommandFailed,
}

/// An entry in the activity log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct ActivityEntry {
    /// Increases with every entry.
    pub id: u32,
    /// Time of the event, by the desktop's clock.
    pub at: Timestamp,
    pub kind: ActivityKind,
    /// Name of the host at the time.
    #[serde(rename = "machine")]
    pub host: Option<String>,
    /// Name of the instance or service at the time.
    pub instance: Option<String>,
    /// Lets the UI link to the instance while it exists.
    pub instance_id: Option<Uuid>,
    /// Duration, if relevant (boot time).
    #[serde(rename = "took_ms")]
    pub duration_ms: Option<u32>,
    /// For a scaled service: the old and new member counts, and the reason.
    #[serde(rename = "change", default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub scaling: Option<ScalingEvent>,
    /// For a rollback or a restore: where the data came from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub restoration: Option<Restoration>,
    /// Set for failed instances, connections and commands.
    pub error: Option<ApiError>,
    /// Identifies the request in the agent's log.
    pub request_id: Option<String>,
}

/// Colour theme of the UI.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, TS)]
#[serde(rename_all = "snake_case")]
pub enum ThemeChoice {
    /// Follow the system setting.
    #[default]
    System,
    Light,
    Dark,
}

/// How the UI lays out the pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, TS)]
#[serde(rename_all = "snake_case")]
pub enum ViewMode {
    /// A map of the hosts.
    #[default]
    Map,
    /// A table of the instances.
    List,
}

/// The user's preferences for the app.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, TS)]
#[serde(deny_unknown_fields)]
#[expect(clippy::struct_excessive_bools, reason = "the options are independent")]
pub struct Settings {
    pub theme: ThemeChoice,
    /// Language tag (`en`, `zh-CN`). If absent, follows the system.
    pub language: Option<String>,
    /// Placement policy for choosing hosts.
    #[serde(default)]
    pub placement: PolicyName,
    #[serde(default)]
    pub view: ViewMode,
    /// Console font size in CSS pixels, 8..=32. If absent, the largest size that fits 80 columns.
    #[serde(default)]
    pub console_text_px: Option<u32>,
    /// Whether consoles expose their output to screen readers.
    #[serde(default)]
    pub screen_reader: bool,
    /// Whether the template list is collapsed.
    #[serde(rename = "shelf_folded", default)]
    pub templates_collapsed: bool,
    /// Whether the details panel is collapsed. An item that the user selects is still shown.
    #[serde(rename = "panel_folded", default)]
    pub details_collapsed: bool,
    /// Zoom level of the UI, 67..=300. If absent, 100.
    #[serde(default)]
    pub zoom_percent: Option<u32>,
    /// Whether `ssh` on this computer can reach instances by name. The app maintains a file of aliases next
    /// to `~/.ssh/config` for this.
    #[serde(rename = "ssh_names", default)]
    pub ssh_aliases: bool,
    /// URL of the git repository to check for new releases. If absent, no check is made.
    #[serde(default)]
    pub source: Option<String>,
    /// SSH servers that VMs were listed on, most recent first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<super::SavedImportServer>>", optional)]
    pub import_servers: Vec<super::SavedImportServer>,
}

/// Result of checking for new releases of the app.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct ReleaseInfo {
    /// Latest version; absent if there is no release yet.
    pub newest: Option<String>,
    /// URL of the project's web page.
    pub page: String,
}

/// An event pushed to the UI.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum UiEvent {
    /// The UI must reload the pool view and the activity log. This is the first event of every subscription,
    /// and it replaces any events that a slow subscriber missed.
    #[serde(rename = "read_again")]
    Resync,
    /// Another desktop or web console has changed the templates or the pool's settings.
    SharedRecords,
    /// The pool view changed.
    Pool {
        #[serde(rename = "change")]
        delta: PoolDelta,
    },
    /// An entry was added to the activity log.
    Activity { entry: ActivityEntry },
    /// A task started, progressed, finished or was dismissed.
    Task { placed: Box<PlacedTask> },
    /// The user dragged a file from a file manager and dropped it on the app.
    FileDropped {
        /// Path on this computer.
        path: String,
        /// Drop position, in CSS pixels from the left edge of the page.
        x: f64,
        /// Drop position, in CSS pixels from the top edge of the page.
        y: f64,
    },
    /// An agent installation made progress.
    Installing {
        #[serde(rename = "installing")]
        status: InstallStatus,
    },
    /// A file upload made progress or finished.
    #[serde(rename = "file_sending")]
    FileUpload {
        #[serde(rename = "sending")]
        upload: FileUpload,
    },
}

/// State of a file upload to a user's home directory in an instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct FileUpload {
    pub id: Uuid,
    pub instance: Uuid,
    /// File name.
    pub name: String,
    pub percent: u8,
    /// Absent while the upload is in progress.
    #[serde(rename = "end")]
    pub outcome: Option<UploadOutcome>,
}

/// Outcome of a file upload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum UploadOutcome {
    Done,
    Cancelled,
    Failed { error: ApiError },
}
