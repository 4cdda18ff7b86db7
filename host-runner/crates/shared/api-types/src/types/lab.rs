//! Labs: sets of instances and isolated networks, of which every student of a class gets a copy.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::{InstanceSpec, Mib, Timestamp};
use crate::ApiError;

/// Maximum size of a lab file.
pub const LAB_FILE_BYTES_MAX: usize = 96 << 10;
/// Maximum number of instances, and of networks, that a student may add to a lab.
pub const LAB_EXTRAS_MAX: u32 = 10;
/// Starts the user data of a lab's instance. The lab's name completes the line.
pub const LAB_SCRIPT_HEADER: &str = "#!/bin/sh\n# millpond-lab: ";

impl InstanceSpec {
    /// Returns the name of the lab that the instance belongs to.
    ///
    /// User data cannot be changed, so no existing instance can be passed off as part of a lab.
    pub fn lab(&self) -> Option<&str> {
        let script = self.first_boot.as_ref()?.user_data.as_deref()?;
        script.strip_prefix(LAB_SCRIPT_HEADER)?.lines().next()
    }
}

/// Text for students.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct LabText {
    /// The text as it was written.
    pub text: String,
    /// Translations, by language tag such as `zh-CN`.
    pub translations: BTreeMap<String, String>,
}

/// A lab, without its scripts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct Lab {
    /// Lab name.
    pub name: String,
    /// Display name.
    pub title: LabText,
    /// What students are to do.
    pub instructions: LabText,
    /// ID of the built-in lesson on the lab's concept.
    pub lesson: Option<String>,
    /// Whether the lab ships with the agent.
    pub is_built_in: bool,
    /// The instances of each copy.
    pub nodes: Vec<LabNode>,
    /// The checks, in the order in which they run.
    pub checks: Vec<LabCheck>,
}

/// An instance as a lab defines it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct LabNode {
    /// Name within the lab. A student's instance is named `USER-NODE`.
    pub name: String,
    /// Image name.
    pub image: String,
    /// Number of vCPUs.
    pub vcpus: u32,
    /// Guest memory.
    pub memory_mib: Mib,
    /// Disk size.
    pub disk_mib: Mib,
    /// Network interfaces, in the guest's order.
    pub interfaces: Vec<LabInterface>,
}

/// A network interface in a lab.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct LabInterface {
    /// Name of its isolated network. Absent for the pool network, which leads to the Internet.
    pub network: Option<String>,
    /// The address that the lab gives it, such as `10.0.1.1/24`.
    pub address: Option<String>,
    /// Whether its cable is plugged in.
    pub is_connected: bool,
}

/// A test of a student's work.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct LabCheck {
    /// Identifies the check within its lab.
    pub name: String,
    /// What is true when it passes.
    pub title: LabText,
    /// Shown when it fails. May be empty.
    pub hint: LabText,
}

/// The TOML file of a lab.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(deny_unknown_fields)]
pub struct LabFile {
    /// The file's text, of at most 96 KiB.
    pub text: String,
}

/// Body of `POST /v1/labs/{name}/capture`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(deny_unknown_fields)]
pub struct CaptureLab {
    /// The group whose instances become the lab. They must be stopped.
    pub group: String,
    /// Display name of the lab.
    pub title: String,
}

/// Body of `POST /v1/labs/{name}/assign` and `…/capacity`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(deny_unknown_fields)]
pub struct AssignLab {
    /// The class whose owners get the lab.
    pub class: String,
    /// How many instances each student may add, at most 10.
    pub extra_instances: u32,
    /// How many networks each student may add, at most 10.
    pub extra_networks: u32,
}

/// Body of `POST /v1/labs/{name}/withdraw`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(deny_unknown_fields)]
pub struct WithdrawLab {
    /// The class whose copies are deleted.
    pub class: String,
}

/// Whether the hosts that are on have room for a class's copies of a lab.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct LabCapacity {
    /// Number of students who lack a complete copy.
    pub copies_needed: u32,
    /// How many of those copies fit.
    pub copies_that_fit: u32,
    /// Number of hosts that they would run on.
    pub hosts: u32,
    /// Whether there is also room for every instance that the students may add.
    pub has_room_for_extras: bool,
    /// Why the first copy that does not fit is refused.
    pub refusal: Option<ApiError>,
    /// Names of the hosts that are on but cannot run labs: they lack pool networking.
    pub unfit_hosts: Vec<String>,
    /// Number of instances of an earlier lab, which would move to the recycle bin.
    pub replaced_instances: u32,
    /// The students who would get no copy for now. The other figures leave them out.
    pub skipped_students: Vec<SkippedStudent>,
}

/// A student whose copy cannot be created or replaced, such as while its host is off.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct SkippedStudent {
    /// User name.
    pub user_name: String,
    /// Why not.
    pub cause: ApiError,
}

/// The lab that a class has been given.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct LabAssignment {
    /// Lab name.
    pub lab: String,
    /// How many instances each student may add.
    pub extra_instances: u32,
    /// How many networks each student may add.
    pub extra_networks: u32,
}

/// A class, with its lab and its students' results.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct ClassLab {
    /// Class name.
    pub class: String,
    /// Absent if the class has no lab.
    pub assignment: Option<LabAssignment>,
    /// Whether a host is going through the students to create or delete their copies.
    pub is_updating: bool,
    /// The class's owners, by user name.
    pub students: Vec<LabStudent>,
}

/// A student as the teacher sees them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct LabStudent {
    /// User ID.
    pub user: Uuid,
    /// User name.
    pub user_name: String,
    /// The student's own name.
    pub display_name: String,
    /// The lab of which the student has a copy, or part of one.
    pub lab: Option<String>,
    /// The state of their copy of the class's lab.
    pub state: LabCopyState,
    /// Names of the hosts that have its instances.
    pub hosts: Vec<String>,
    /// What is being done with it.
    pub activity: Option<LabActivity>,
    /// Why the last attempt to create, check or delete it failed.
    pub problem: Option<ApiError>,
    /// The latest result of each lab that the student has checked.
    pub results: Vec<LabResult>,
}

/// How much of a lab a student has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum LabCopyState {
    /// None of its instances.
    Missing,
    /// Some of them.
    Incomplete,
    /// All of them, running or not.
    Complete,
    /// One of them is on a host that does not respond.
    HostOff,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// Work on a student's copy. No other action is accepted until it ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum LabActivity {
    /// Instances are being created, changed or deleted.
    Building,
    /// The checks are running.
    Checking,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// The outcome of one run of a lab's checks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct LabResult {
    /// Lab name.
    pub lab: String,
    /// When the run ended.
    pub checked_at: Timestamp,
    /// When all checks first passed in one run. Later runs and resets keep it.
    pub completed_at: Option<Timestamp>,
    /// One entry per check.
    pub checks: Vec<LabCheckResult>,
}

/// The outcome of one check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct LabCheckResult {
    /// Name of the check.
    pub name: String,
    /// The node that it runs in.
    pub node: String,
    /// The outcome.
    pub outcome: LabCheckOutcome,
    /// The end of what a failed check has printed. It comes from the student's guest.
    pub output: String,
}

/// Whether a check has passed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum LabCheckOutcome {
    /// Its script exited with 0.
    Passed,
    /// Its script exited with another status.
    Failed,
    /// Its script did not end in time.
    TimedOut,
    /// The instance that it runs in is missing or not running.
    NotRunning,
    /// That instance's guest agent does not respond, as while it boots.
    NotResponding,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// A student's copy of their class's lab.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct StudentLab {
    /// The lab.
    pub lab: Lab,
    /// How many instances the student may add.
    pub extra_instances: u32,
    /// How many networks the student may add.
    pub extra_networks: u32,
    /// The lab's nodes, followed by the instances that the student has added.
    pub instances: Vec<LabInstance>,
    /// The networks that the student has added.
    pub added_networks: Vec<String>,
    /// What is being done with the copy.
    pub activity: Option<LabActivity>,
    /// Why the last attempt to create or check it failed.
    pub problem: Option<ApiError>,
    /// The latest run of the checks.
    pub result: Option<LabResult>,
}

/// An instance of a student's copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct LabInstance {
    /// Name within the lab.
    pub node: String,
    /// Instance ID. Absent if the instance does not exist.
    pub id: Option<Uuid>,
    /// Its state.
    pub state: LabInstanceState,
    /// Whether the student has added it.
    pub is_added: bool,
    /// Whether an interface has been added that the guest gets when it next starts.
    pub needs_restart: bool,
    /// Its network interfaces, including such ones.
    pub interfaces: Vec<LabInterface>,
}

/// The state of an instance in a lab.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum LabInstanceState {
    /// It has not been created, or has been deleted.
    Missing,
    /// Its host does not respond.
    HostOff,
    /// It is being created, or is booting.
    Starting,
    /// It has booted.
    Running,
    /// It is off, or shutting down.
    Stopped,
    /// It could not be started.
    Failed,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// What a student does with their copy. Consoles and power use the routes of instances.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum LabAction {
    /// Runs the checks, in the background.
    Check,
    /// Moves the copy's instances to the recycle bin and creates new ones, in the background.
    Reset,
    /// Creates the lab's instances that are missing, in the background.
    Complete,
    /// Pulls or plugs in a cable on an isolated network.
    SetCable {
        /// The instance's name within the lab.
        node: String,
        /// Position of the interface, from 0.
        interface: u32,
        /// Whether to plug it in.
        is_connected: bool,
    },
    /// Gives an instance another interface, which a running guest gets when it next starts.
    AddInterface {
        /// The instance's name within the lab.
        node: String,
        /// The network to attach it to.
        network: String,
    },
    /// Adds an instance without a script or an address.
    AddInstance {
        /// Its name within the lab.
        node: String,
        /// The lab's node whose image and size it gets.
        like: String,
        /// The network to attach it to.
        network: String,
    },
    /// Adds an isolated network.
    AddNetwork {
        /// Its name.
        network: String,
    },
    /// Removes an added network that no instance is attached to.
    RemoveNetwork {
        /// Its name.
        network: String,
    },
}
