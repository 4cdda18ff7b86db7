//! The lab file: a stack template with networks, instructions and checks.

use std::collections::BTreeMap;

use api::Mib;
use catalogue::stacks::ParameterName;
use serde::{Deserialize, Serialize};

/// The format version that this build writes, and the newest that it reads.
pub const VERSION: u32 = 1;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LabTemplate {
    pub version: u32,
    pub name: String,
    pub title: Option<String>,
    pub lesson: Option<String>,
    #[serde(default)]
    pub instructions: String,
    #[serde(default, skip_serializing)]
    pub common_script: String,
    #[serde(default, skip_serializing)]
    pub parameters: BTreeMap<ParameterName, String>,
    pub roles: Vec<Role>,
    #[serde(default, skip_serializing)]
    pub checks: Vec<Check>,
    /// By language tag.
    #[serde(default, skip_serializing)]
    pub translations: BTreeMap<String, Translation>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Role {
    pub name: String,
    pub members: Option<u32>,
    pub image: String,
    pub vcpus: u32,
    pub memory_mib: Mib,
    pub disk_mib: Mib,
    /// Without any, the role has one interface on the pool network, as in a stack.
    #[serde(default)]
    pub interfaces: Vec<Interface>,
    #[serde(default, skip_serializing)]
    pub after: Vec<String>,
    pub member_port: Option<u16>,
    #[serde(default, skip_serializing)]
    pub secrets: Vec<String>,
    #[serde(default)]
    pub script: String,

    // A lab has no load balancer and replaces no member. These are accepted so that any stack template is a lab.
    #[serde(rename = "members_if_room")]
    pub _members_if_room: Option<u32>,
    #[serde(rename = "keeps_data")]
    pub _keeps_data: Option<bool>,
    #[serde(rename = "port")]
    pub _port: Option<u16>,
    #[serde(rename = "public")]
    pub _public: Option<bool>,
    #[serde(rename = "check_path")]
    pub _check_path: Option<String>,
    #[serde(rename = "check_port")]
    pub _check_port: Option<u16>,
    #[serde(rename = "primary_path")]
    pub _primary_path: Option<String>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Interface {
    /// An isolated network, or [`POOL_NETWORK`].
    pub network: String,
    /// Of the role's first member, with the prefix length. Each further member gets the next address.
    pub address: Option<String>,
    pub gateway: Option<String>,
}

/// The name that stands for the pool network.
pub const POOL_NETWORK: &str = "pool";

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Check {
    pub name: String,
    pub title: String,
    #[serde(default)]
    pub hint: String,
    /// The node that the script runs in.
    pub from: String,
    /// The nodes that are cut off while it runs.
    #[serde(default)]
    pub without: Vec<String>,
    pub script: String,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Translation {
    pub title: Option<String>,
    pub instructions: Option<String>,
    /// By the check's name.
    #[serde(default)]
    pub checks: BTreeMap<String, CheckTranslation>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CheckTranslation {
    pub title: Option<String>,
    pub hint: Option<String>,
}
