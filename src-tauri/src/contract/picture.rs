use api::{
    ApiError, CarriedPlan, CatalogueImage, HostFacts, HostUsage, Image, ImageDownload, ImageOrigin, Instance,
    InstanceSpec, ServiceChange, Timestamp,
};
use planner::placing::PolicyName;
use serde::{Deserialize, Serialize};
use ts_rs::TS;
use uuid::Uuid;

use super::joining::Installing;

/// How the desktop reaches a machine.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize, TS)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum MachineAddress {
    /// This computer, through the agent's Unix socket.
    Local,
    /// Another machine, over SSH. What is absent comes from `~/.ssh/config`, then from SSH's defaults.
    Ssh {
        /// A host name, an IP address, or an alias from `~/.ssh/config`.
        host: String,
        /// The user to log in as.
        user: Option<String>,
        /// The TCP port, 1..=65535.
        port: Option<u16>,
        /// A private key's file.
        identity_file: Option<String>,
    },
}

/// The state of the session with a machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum Link {
    /// The first connection, or one that was asked for, is being made.
    Connecting,
    /// Events flow.
    Connected {
        /// Since when.
        since: Timestamp,
    },
    /// The link is down and will be tried again by itself; what is shown of the machine is the last that was seen.
    Unreachable {
        /// Since when.
        since: Timestamp,
        /// Why.
        error: ApiError,
        /// When it will be tried again.
        retry_at: Timestamp,
    },
    /// Trying again would change nothing: somebody has to do something first (a changed host key, a wrong password).
    Refused {
        /// Why, with the remedy.
        error: ApiError,
    },
}

/// A machine of the pool as the window shows it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub struct PoolMachine {
    /// The machine's identity in this desktop's pool.
    pub id: Uuid,
    /// The name that people know it by.
    pub name: String,
    /// How it is reached.
    pub address: MachineAddress,
    /// The state of the session with it.
    pub link: Link,
    /// What it is; absent until the first connection.
    pub host: Option<HostFacts>,
    /// How loaded it was when last seen; absent until the first connection.
    pub usage: Option<HostUsage>,
    /// Its images.
    pub images: Vec<Image>,
    /// The names of the images that it fetches when an instance needs them.
    pub fetches: Vec<String>,
    /// The images that are on their way to it, and those that did not come.
    pub downloads: Vec<ImageDownload>,
    /// The plans that it carries out for the pool, and those that it has carried out last.
    pub plans: Vec<CarriedPlan>,
    /// Those that this computer fetches or sends for it.
    pub relays: Vec<ImageDownload>,
    /// True where it takes no new instances; those that it has stay. An older agent cannot be told: then this desktop alone gives it none.
    pub draining: bool,
    /// True where its agent keeps deleted instances for a while; an older one removes them at once.
    pub keeps_deleted: bool,
    /// True where it was switched off or sent to sleep from here, and has not answered since.
    pub asleep: bool,
    /// True where it was restarted from here and does not answer yet, for as long as a restart may take.
    pub restarts: bool,
    /// The instances that run on it, though the picture has them on another machine.
    pub doubles: Vec<Instance>,
    /// How long a question to its agent and the answer take, in milliseconds; absent while that is not known.
    pub delay_ms: Option<u32>,
    /// How far its clock is ahead of this computer's, in seconds; negative behind, and 0 where both are right within a minute.
    pub clock_ahead_s: i32,
}

/// An instance and the machine that it is on.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
pub struct PlacedInstance {
    /// The machine's identity in the pool.
    pub machine: Uuid,
    /// The instance as last seen.
    pub instance: Instance,
}

/// Something on the shelf that can be dragged onto a machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct Template {
    /// A stable name, such as `tiny-linux`. The window has a title and a line of words for it in each language.
    pub id: String,
    /// What the user calls it, where it is one of their own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub title: Option<String>,
    /// The prefix of new instances' names: `tiny` gives `tiny-1`, `tiny-2`, …
    pub name_prefix: String,
    /// What new instances are; without a name. Where `first_boot` has no user, whoever starts one is let in with the keys of this computer.
    pub spec: InstanceSpec,
    /// The system, where its image is one of the catalogue's: it has a title of its own.
    pub catalogue: Option<CatalogueImage>,
    /// Where machines without its image can fetch that; of a template from a file alone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub image_origin: Option<ImageOrigin>,
}

/// The whole pool at one version.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
pub struct PoolPicture {
    /// Grows by one with every change; starts anew with the app.
    pub version: u32,
    /// The machines, in the order in which they were added; this computer first.
    pub machines: Vec<PoolMachine>,
    /// The instances of all machines, oldest first.
    pub instances: Vec<PlacedInstance>,
}

/// What changed from one version of the picture to a later one. Machines keep their order, new ones come last; instances are ordered
/// by `created_at`, then `id`.
///
/// Whoever holds `to` or a later version ignores it; whoever holds another version than `from` reads the whole again.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
pub struct PoolChange {
    /// The version that this applies to.
    pub from: u32,
    /// The version that it makes.
    pub to: u32,
    /// New or changed machines, whole.
    pub machines: Vec<PoolMachine>,
    /// Machines that left the pool.
    pub removed_machines: Vec<Uuid>,
    /// New or changed instances, whole.
    pub instances: Vec<PlacedInstance>,
    /// Instances that are gone.
    pub removed_instances: Vec<Uuid>,
}

/// What an entry of the activity list is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, TS)]
#[serde(rename_all = "snake_case")]
pub enum ActivityKind {
    /// A machine joined the pool.
    MachineAdded,
    /// A machine left the pool.
    MachineRemoved,
    /// A machine's link came up.
    MachineConnected,
    /// A machine's link went down.
    MachineUnreachable,
    /// A machine's link went down, as it was told to restart.
    MachineRestarts,
    /// A machine's link went down, as it was switched off or sent to sleep.
    MachineAsleep,
    /// A machine has booted since it was last heard, for whatever reason.
    MachineBooted,
    /// An instance was created.
    InstanceCreated,
    /// An instance's guest was powered on.
    InstanceStarted,
    /// An instance's login prompt came up.
    InstanceReady,
    /// An instance stopped.
    InstanceStopped,
    /// An instance failed.
    InstanceFailed,
    /// An instance has begun anew with its image.
    InstanceReset,
    /// An instance was deleted.
    InstanceDeleted,
    /// An instance has moved away, and the machine that has it now was not heard.
    InstanceLeft,
    /// A member of a service has gone, as that does not need it or has another in its place.
    MemberLeft,
    /// A service is to have another number of members.
    ServiceScaled,
    /// An instance is on another machine than before.
    InstanceMoved,
    /// The pool has started an instance from its copy, as its machine was lost.
    InstanceRecovered,
    /// An instance's disks can go back to this moment.
    SnapshotTaken,
    /// A command was refused.
    CommandRefused,
}

/// One line of the activity list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct ActivityEntry {
    /// Grows with every entry.
    pub id: u32,
    /// When it happened, by the desktop's clock.
    pub at: Timestamp,
    /// What it is about.
    pub kind: ActivityKind,
    /// The machine, as it was called then.
    pub machine: Option<String>,
    /// The instance or the service, as it was called then.
    pub instance: Option<String>,
    /// The instance's id, while the window can still open it.
    pub instance_id: Option<Uuid>,
    /// Milliseconds that it took, where that is of interest (boot time).
    pub took_ms: Option<u32>,
    /// From how many members to how many, and why, for a service that was scaled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub change: Option<ServiceChange>,
    /// The error, for failures and refusals.
    pub error: Option<ApiError>,
    /// The id that finds the same request in the agent's log.
    pub request_id: Option<String>,
}

/// Light, dark, or as the system says.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, TS)]
#[serde(rename_all = "snake_case")]
pub enum ThemeChoice {
    /// As the system says.
    #[default]
    System,
    /// Light.
    Light,
    /// Dark.
    Dark,
}

/// How the window shows the pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, TS)]
#[serde(rename_all = "snake_case")]
pub enum PoolView {
    /// As a picture of its machines.
    #[default]
    Map,
    /// As a table of its instances.
    List,
}

/// What a person has chosen for the window.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, TS)]
#[serde(deny_unknown_fields)]
#[expect(clippy::struct_excessive_bools, reason = "each is a choice of its own")]
pub struct Settings {
    /// Light or dark.
    pub theme: ThemeChoice,
    /// A language tag (`en`, `zh-CN`); absent follows the system.
    pub language: Option<String>,
    /// How machines are chosen.
    #[serde(default)]
    pub placement: PolicyName,
    /// Map or list.
    #[serde(default)]
    pub view: PoolView,
    /// How large the console's letters are, in CSS pixels, 8..=32; absent makes them as large as eighty columns allow.
    #[serde(default)]
    pub console_text_px: Option<u32>,
    /// Whether consoles tell screen readers what they show.
    #[serde(default)]
    pub screen_reader: bool,
    /// Whether the templates are folded away.
    #[serde(default)]
    pub shelf_folded: bool,
    /// Whether the details are folded away; what somebody chooses is still shown.
    #[serde(default)]
    pub panel_folded: bool,
    /// How large everything is drawn, 67..=300; absent is the usual size.
    #[serde(default)]
    pub zoom_percent: Option<u32>,
    /// Whether `ssh` reaches servers by their names from this computer's terminals: the app keeps a file for that beside `~/.ssh/config`.
    #[serde(default)]
    pub ssh_names: bool,
    /// Where new versions of the app are looked for: its git repository. Absent looks nowhere.
    #[serde(default)]
    pub source: Option<String>,
}

/// What is published of this app.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct Published {
    /// The newest version; absent where there is none yet.
    pub newest: Option<String>,
    /// Where people read of it.
    pub page: String,
}

/// What is pushed to the window.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum WindowEvent {
    /// Read the pool and the activity list again: the first event of every subscription, and the one in place of events that a slow
    /// window has missed.
    ReadAgain,
    /// The pool changed.
    Pool {
        /// How.
        change: PoolChange,
    },
    /// The activity list has a new entry.
    Activity {
        /// The entry.
        entry: ActivityEntry,
    },
    /// Somebody has dropped a file onto the window, from the file manager.
    FileDropped {
        /// Where it is on this computer.
        path: String,
        /// Where in the page it was let go, in CSS pixels from its upper left corner.
        x: f64,
        /// The same downwards.
        y: f64,
    },
    /// An agent is being installed on a machine that joins.
    Installing {
        /// How far it is.
        installing: Installing,
    },
    /// A file is on its way to a server.
    FileSending {
        /// How far it is.
        sending: FileSending,
    },
}

/// A file that goes to somebody's home folder on a server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct FileSending {
    /// Which one.
    pub id: Uuid,
    /// The server.
    pub instance: Uuid,
    /// The file's name.
    pub name: String,
    /// How much of it has gone, in hundredths.
    pub percent: u8,
    /// How it ended; absent while it goes.
    pub end: Option<SendingEnd>,
}

/// How it ended that a file was sent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum SendingEnd {
    /// It is there.
    Done,
    /// It was called back.
    Cancelled,
    /// It is not there.
    Failed {
        /// Why.
        error: ApiError,
    },
}
