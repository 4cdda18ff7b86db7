//! Contract types for managing users, and for giving each student of a class a user and an instance.

use api::{ApiError, InstanceSpec, SavedUser, Timestamp, User};
use planner::placement::BatchFailure;
use serde::{Deserialize, Serialize};
use ts_rs::TS;
use uuid::Uuid;

/// The pool's users, and where they sign in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct UserDirectory {
    /// Ordered by name.
    pub users: Vec<User>,
    /// The origin that `millpond serve` last had on this computer, if it ever ran here.
    pub server_url: Option<String>,
}

/// The contents of a roster file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(tag = "outcome", rename_all = "snake_case")]
pub enum RosterFile {
    Text {
        text: String,
        /// The legacy encoding that the file was assumed to have, such as `GBK`. Absent for Unicode.
        guessed_encoding: Option<String>,
    },
    /// A workbook or another binary file.
    NotText,
}

/// Why a roster cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum RosterProblem {
    NoNames,
    /// The table has no known header, and its cells do not show which columns hold the names.
    AmbiguousColumns,
    NameTooLong {
        /// The first characters of the name.
        start: String,
    },
    TooManyStudents {
        max: u32,
    },
}

/// What all students of a class get.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(deny_unknown_fields)]
pub struct ClassSettings {
    /// Name of the class. A class exists as long as a user belongs to it.
    pub name: String,
    /// The spec that the instances are derived from.
    pub template: InstanceSpec,
    /// Whether to keep the template's cloud-init user data, which every student can then read.
    pub keep_user_data: bool,
    /// When the access of new students ends.
    pub ends_at: Option<Timestamp>,
}

/// A setting of a template that students' instances do not get.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(rename_all = "snake_case")]
pub enum WithheldSetting {
    UserData,
    /// User data that was to be kept, but contains a private key.
    PrivateKey,
    PortForwards,
    /// LAN interfaces, and all interfaces after the first.
    Networks,
    SharedFolders,
    /// Devices passed through from a host.
    Devices,
}

/// What adding a roster to a class would do.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
#[serde(tag = "outcome", rename_all = "snake_case")]
pub enum ClassPreview {
    Read(ClassPlan),
    Unreadable { problem: RosterProblem },
}

/// The students of a roster, and the instances that they still need.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
pub struct ClassPlan {
    /// In the order of the roster.
    pub students: Vec<Student>,
    /// Lines of the roster that name no new student.
    pub skipped: Vec<String>,
    pub withheld: Vec<WithheldSetting>,
    /// Why the pool has no room for the instances. Absent if it has.
    pub refusal: Option<BatchFailure>,
}

/// A student on a roster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(deny_unknown_fields)]
pub struct Student {
    pub user_name: String,
    pub display_name: String,
    /// Whether an earlier student on the roster has the same name.
    pub is_namesake: bool,
    /// Whether the class already has this user.
    pub is_member: bool,
    /// The instance to create. Absent if the student has one.
    pub instance: Option<StudentInstance>,
}

/// An instance that a student is to get.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(deny_unknown_fields)]
pub struct StudentInstance {
    pub id: Uuid,
    pub name: String,
    /// Absent if the pool has no room for the class.
    pub host: Option<Uuid>,
}

/// A student who has a user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct Enrollment {
    /// Has a secret only if this request created the user.
    pub saved: SavedUser,
    /// Why the instance could not be created. It does not fail the command, which would lose the secret.
    pub error: Option<ApiError>,
}

/// A QR code without its quiet zone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct QrSymbol {
    /// Width and height, in modules.
    pub size: u32,
    /// SVG path data that fills the dark modules, one unit each.
    pub path: String,
}
