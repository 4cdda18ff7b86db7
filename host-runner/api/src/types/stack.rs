use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::{FirstBoot, Mib};

/// The version of a stack's template that is written, and the newest that is read.
pub const STACK_TEMPLATE_VERSION: u32 = 1;
/// The most roles that a stack has.
pub const STACK_ROLES_MAX: usize = 10;
/// The most secrets that a role has.
pub const ROLE_SECRETS_MAX: usize = 10;

/// What a stack is made of: services that belong together, each in a role, as a database and those that choose its primary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(deny_unknown_fields)]
pub struct StackTemplate {
    /// The version of this form: 1.
    pub version: u32,
    /// What a stack of it is called where nobody says otherwise.
    pub name: String,
    /// What people call it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub title: Option<String>,
    /// Its roles, each behind those that it comes after.
    pub roles: Vec<RoleTemplate>,
}

/// One role of a stack. It becomes the service `STACK-ROLE`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(deny_unknown_fields)]
pub struct RoleTemplate {
    /// Its name, as an instance's.
    pub name: String,
    /// How many members it has.
    pub members: u32,
    /// Up to so many, as far as there is room when the stack is made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub members_if_room: Option<u32>,
    /// The roles whose members all answer before its first one starts. It is told of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<String>>", optional)]
    #[schema(required = false)]
    pub after: Vec<String>,
    /// What its members boot from: an image with cloud-init.
    pub image: String,
    /// Each member's virtual CPUs.
    pub vcpus: u32,
    /// Each member's memory.
    pub memory_mib: Mib,
    /// Each member's disk.
    pub disk_mib: Mib,
    /// As a service's.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub keeps_data: bool,
    /// The port at which each machine answers for it; the next free one where that is taken. Absent for what the stack alone uses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub port: Option<u16>,
    /// As a service's.
    pub member_port: u16,
    /// As a service's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub check_path: Option<String>,
    /// As a service's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub check_port: Option<u16>,
    /// As a service's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub primary_path: Option<String>,
    /// The names of passwords that are drawn when the stack is made. Its members are told them, and those of the roles after it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<String>>", optional)]
    #[schema(required = false)]
    pub secrets: Vec<String>,
    /// What `/bin/sh` does as root at each member's first boot. What the member is told is in variables that begin with `MILLPOND_`.
    pub script: String,
}

/// A service's place in a stack.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct Role {
    /// The stack's name, which is the group of all its members: they reach each other, and no other instance does.
    pub stack: String,
    /// The role's name.
    pub name: String,
    /// The roles that it comes after.
    #[serde(default)]
    #[schema(required = false)]
    pub after: Vec<String>,
    /// Its passwords, by name: letters and digits.
    #[serde(default)]
    #[schema(required = false)]
    pub secrets: BTreeMap<String, String>,
    /// The SHA-256 of the role's template, by which the same one is known again.
    pub template_digest: String,
}

/// The same as the window shows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct RoleState {
    /// The stack's name.
    pub stack: String,
    /// The role's name.
    pub name: String,
    /// The roles that it comes after.
    pub after: Vec<String>,
    /// Those of them that its first member still waits for.
    pub waits_for: Vec<String>,
    /// Whether it has passwords.
    pub has_secrets: bool,
}

/// Body of `PUT /v1/stacks/{name}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SetStack {
    /// What it is made of.
    pub template: StackTemplate,
    /// Who may log in to its members. Its `user_data` is each role's script.
    pub login: FirstBoot,
}

/// What would come of a [`SetStack`] now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct StackPlan {
    /// The stack's name.
    pub name: String,
    /// Whether it is as the template says already.
    pub is_unchanged: bool,
    /// The members of its new roles, in the order in which they start.
    pub members: Vec<PlannedMember>,
    /// The roles that it has and the template has not: they end.
    pub ends: Vec<String>,
}

/// A member that is not there yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct PlannedMember {
    /// Its role.
    pub role: String,
    /// Its name.
    pub name: String,
    /// Its memory.
    pub memory_mib: Mib,
    /// Where it would go as the pool is now, by the agent's id.
    pub machine: Uuid,
}
