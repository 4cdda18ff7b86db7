//! Rosters, classes and their students.

use api::{InstanceSpec, Timestamp};
use serde::{Deserialize, Serialize};
use ts_rs::TS;
use uuid::Uuid;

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
    /// UTF-16 without a byte order mark.
    UnmarkedUtf16,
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
    /// The instance to create. Absent if the student has one, or is to get none.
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
