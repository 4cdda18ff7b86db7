use serde::{Deserialize, Serialize};
use serde_json::Value;
use ts_rs::TS;
use utoipa::{IntoParams, ToSchema};
use uuid::Uuid;

use super::{InstanceSpec, Mib, Timestamp};
use crate::ApiError;

/// How many minutes are between two copies where nobody says otherwise.
pub const COPY_MINUTES_USUAL: u32 = 15;
/// The most minutes between two copies: a week.
pub const COPY_MINUTES_MAX: u32 = 7 * 24 * 60;

/// Body of `PUT /v1/instances/{id}/copy`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct KeepCopy {
    /// The machine that is to have the second copy, by its id. It is linked with this one.
    pub machine: Uuid,
    /// How many minutes are between two copies, 1 to 10,080.
    #[serde(default = "usual_minutes")]
    #[schema(required = false)]
    pub every_minutes: u32,
    /// Whether that machine starts the instance by itself when its own is lost. It takes a pool with [failover](super::HostFailover).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    pub failover: bool,
}

fn usual_minutes() -> u32 {
    COPY_MINUTES_USUAL
}

/// The second copy of an instance's disks, as the machine with the first knows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct InstanceCopy {
    /// The machine that has it.
    pub machine: Uuid,
    /// How many minutes are between two copies.
    pub every_minutes: u32,
    /// Whether that machine is to start the instance by itself when its own is lost.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub failover: bool,
    /// Whether it would do so now: the pool has noted it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub is_guarded: bool,
    /// The moment that the copy shows; absent until there is a whole one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub taken_at: Option<Timestamp>,
    /// How much of the next one has been sent, 0 to 100, while that is under way.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub percent: Option<u8>,
    /// Why the last try did not succeed. There will be others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub problem: Option<ApiError>,
    /// The replica on the former host, which is kept until `machine` has a complete one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub previous: Option<ReplicaLocation>,
}

impl InstanceCopy {
    /// The replica that a failover would start from; `None` until there is a complete one.
    pub fn complete_replica(&self) -> Option<ReplicaLocation> {
        let machine = self.machine;
        let current = self
            .taken_at
            .map(|taken_at| ReplicaLocation { machine, taken_at });
        current.or(self.previous)
    }
}

/// A complete replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct ReplicaLocation {
    /// The host that stores it.
    pub machine: Uuid,
    /// The time of its data.
    pub taken_at: Timestamp,
}

/// Body of `PUT /v1/instances/{id}/move`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct MoveInstance {
    /// The machine that is to have the instance, by its id. It is linked with this one.
    pub machine: Uuid,
}

/// What is being done to move an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum MoveStep {
    /// Its disks are sent, while it goes on.
    Copying,
    /// It goes over while it runs: what changes of its disks and its memory follows, until it stands still for a moment.
    Carrying,
    /// It shuts down, and what it has written meanwhile is sent.
    Stopping,
    /// The other machine takes it over. Nothing calls that off.
    HandingOver,
    /// It did not succeed, and the instance is as it was.
    Failed,
    /// One that this version does not know.
    #[serde(other)]
    Unknown,
}

/// An instance on its way to another machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct InstanceMove {
    /// That machine.
    pub machine: Uuid,
    /// What is being done.
    pub step: MoveStep,
    /// How much has been sent, 0 to 100, while something is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub percent: Option<u8>,
    /// Why it failed, or what keeps it waiting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub problem: Option<ApiError>,
}

/// A copy of another machine's instance.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema, TS)]
pub struct HeldCopy {
    /// The instance's id.
    pub id: Uuid,
    /// What it is meant to be.
    pub spec: InstanceSpec,
    /// The machine that it runs on, by its id.
    pub from: Uuid,
    /// The moment that the copy shows.
    pub taken_at: Timestamp,
    /// What it occupies here.
    pub occupied_mib: Mib,
}

/// Body of `POST /v1/copies/{id}/start`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = StartCopy)]
pub struct StartReplica {
    /// False to have the instance here without starting it.
    #[serde(default = "yes")]
    #[schema(required = false)]
    pub start: bool,
    /// The source of a migration, which is asked whether it still hands the instance over. Absent in a failover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub given_by: Option<Uuid>,
    /// True to take over even though the owner is up or another host has a newer replica. A reachable owner shuts the instance down first, and keeps its
    /// disks as a stopped instance.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    pub force: bool,
}

impl From<StartCopy> for StartReplica {
    fn from(StartCopy { start, given_by }: StartCopy) -> Self {
        Self {
            start,
            given_by,
            force: false,
        }
    }
}

/// A [`StartReplica`] without `force`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct StartCopy {
    /// False to have the instance here without starting it.
    #[serde(default = "yes")]
    #[schema(required = false)]
    pub start: bool,
    /// The machine that gives it away, where it moves: that is asked whether it still does. Absent where it is lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub given_by: Option<Uuid>,
}

impl StartCopy {
    /// Has the instance here whose machine is lost.
    pub fn of_lost(start: bool) -> Self {
        Self {
            start,
            given_by: None,
        }
    }
}

fn yes() -> bool {
    true
}

/// What one machine offers another of an instance: a moment of its disks, as files that never change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyOffer {
    /// The machine that has it.
    pub from: Uuid,
    /// The moment.
    pub taken_at: Timestamp,
    /// The instance, as it is described beside its disks.
    pub instance: Value,
    /// The file of each disk that shows it at that moment.
    pub sealed: Vec<String>,
    /// Which files show it, and which show its snapshots: for each the file, and those below it in their order. Who has one has all below it.
    pub chains: Vec<Vec<String>>,
    /// All of them.
    pub files: Vec<OfferedFile>,
    /// What lies beside the disks: by its name the file that has it.
    pub beside: std::collections::BTreeMap<String, String>,
    /// What it is started from, for a machine that does not have that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<OfferedImage>,
    /// Whether it is to run there as soon as it is there.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub runs_there: bool,
    /// Where all of its disks are on a storage that the other machine may have, too: then nothing of them has to be sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shared: Option<SharedFiles>,
}

/// Files of an instance's disks on a storage that several machines have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedFiles {
    /// The storage, by [`Storage::id`](super::Storage::id).
    pub storage: Uuid,
    /// The instance's folder there.
    pub folder: String,
    /// The files that show the moment, by their names: for each its path in that folder. They are there until all has come.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub paths: std::collections::BTreeMap<String, String>,
}

/// An image that goes along with an instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfferedImage {
    /// Its name.
    pub name: String,
    /// Its manifest, as each machine writes it.
    pub manifest: String,
    /// Which of the files it is made of.
    pub files: Vec<String>,
}

/// A file of a copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfferedFile {
    /// Its name, which no other content has.
    pub name: String,
    /// The room that it takes.
    pub size_mib: Mib,
    /// Changes where the file is written anew under its name: what was sent of it before is worth nothing then.
    pub stamp: String,
}

/// What a machine is told of a running guest that is to come to it: its disks lie over the copy that is there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpectGuest {
    /// The file of each disk that shows it as it is in that copy.
    pub sealed: Vec<String>,
    /// Whether a CPU runs it, and does not merely translate it.
    pub accelerated: bool,
    /// That CPU's brand string.
    pub cpu_model: String,
    /// The digest of its image: what it was started from is a part of it while it runs.
    #[serde(default)]
    pub image: String,
    /// Whether this only asks if a guest could come that stands still meanwhile, with its memory in the copy. Nothing is made for it yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_question: bool,
    /// The snapshot with its memory, where that is in the copy: such a guest may be asked for again until its engine has read it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory: Option<Uuid>,
}

/// What a machine says to that.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuestExpected {
    /// Why the guest cannot come while it runs; absent where the machine waits for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<String>,
    /// Whether it takes memory in copies; agents before this one do not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub takes_memory: bool,
    /// Whether its engine still reads its memory.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_starting: bool,
}

/// What of a running guest a connection carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GuestPart {
    /// What its disks hold, by the protocol of network block devices.
    Disk,
    /// Its memory and its devices, as its engine writes them.
    Memory,
}

impl GuestPart {
    /// Its word in a path.
    pub fn word(self) -> &'static str {
        match self {
            Self::Disk => "disk",
            Self::Memory => "memory",
        }
    }
}

/// What a machine lacks of an offer; once that is nothing, it has the copy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyLacks {
    /// The files.
    pub missing: Vec<MissingFile>,
}

/// A file that is not there, or not whole.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingFile {
    /// Its name.
    pub name: String,
    /// How much of it is there.
    pub received_mib: Mib,
}

/// Where a piece of a copy's file belongs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct CopyPiece {
    /// How many bytes are before it. Between it and the piece before there are only zeroes.
    pub at: u64,
    /// Where the piece before it ended: so much of the file is there, or it has to be sent again.
    pub before: u64,
    /// How many bytes the whole file has. An empty piece at its end completes it.
    pub total: u64,
    /// The file's stamp.
    pub stamp: String,
}

/// Whether a machine has an instance of its own whose copy it once held.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceHere {
    /// How often that has changed its machine; absent where there is none. One that was deleted there counts for as long as it can be brought back.
    pub moves: Option<u32>,
    /// Whether the copy is there yet, and so has not become the instance.
    #[serde(default)]
    pub has_copy: bool,
}
