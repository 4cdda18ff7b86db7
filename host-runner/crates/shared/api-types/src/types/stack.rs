//! Stacks: related services that are deployed together from a template.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::{CloudInitSettings, Mib};

/// Stack template format version that this build writes, and the newest that it reads.
pub const STACK_TEMPLATE_VERSION: u32 = 1;
/// Maximum number of roles per stack.
pub const STACK_ROLES_MAX: usize = 10;
/// Maximum number of secrets per role.
pub const ROLE_SECRETS_MAX: usize = 10;

/// Template of a stack: related services, each with a role, such as a database and the nodes that elect its
/// primary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(deny_unknown_fields)]
pub struct StackTemplate {
    /// Format version. Currently 1.
    pub version: u32,
    /// Default stack name.
    pub name: String,
    /// Display name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub title: Option<String>,
    /// Roles, each listed after its dependencies.
    pub roles: Vec<RoleTemplate>,
}

/// A role in a stack template. It is deployed as the service `STACK-ROLE`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(deny_unknown_fields)]
pub struct RoleTemplate {
    /// Role name, with the same syntax as an instance name.
    pub name: String,
    /// Number of members.
    pub members: u32,
    /// A larger number of members to create, as far as capacity allows when the stack is created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub members_if_room: Option<u32>,
    /// Roles that this role depends on. All their members must be healthy before its first member starts, and
    /// its members receive information about them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<String>>", optional)]
    #[schema(required = false)]
    pub after: Vec<String>,
    /// Image of the members. It must include cloud-init.
    pub image: String,
    /// Number of vCPUs per member.
    pub vcpus: u32,
    /// Memory per member.
    pub memory_mib: Mib,
    /// Disk size per member.
    pub disk_mib: Mib,
    /// Whether the members are stateful, as in a service spec.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub keeps_data: bool,
    /// TCP port on which every host serves the role. If it is taken, the next free port is used. Absent if
    /// the role is internal to the stack.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub port: Option<u16>,
    /// Whether `port` admits clients on the Internet, and not only the LAN. If absent, the service keeps its setting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub public: Option<bool>,
    /// TCP port on which the members listen.
    pub member_port: u16,
    /// Path for HTTP health checks, as in a service spec.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub check_path: Option<String>,
    /// Port for HTTP health checks, as in a service spec.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub check_port: Option<u16>,
    /// Path that identifies the primary, as in a service spec.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub primary_path: Option<String>,
    /// Names of passwords to generate when the stack is created. They are passed to the members of this role
    /// and, unless the name starts with `unshared-`, of the roles that depend on it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<String>>", optional)]
    #[schema(required = false)]
    pub secrets: Vec<String>,
    /// Script that `/bin/sh` runs as root on each member's first boot. Its parameters are in environment
    /// variables that start with `MILLPOND_`.
    pub script: String,
}

/// A service's role in a stack.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct Role {
    /// Stack name. It is also the group of all members, so they can reach each other and other instances
    /// cannot reach them.
    pub stack: String,
    /// Role name.
    pub name: String,
    /// Roles that this role depends on.
    #[serde(default)]
    #[schema(required = false)]
    pub after: Vec<String>,
    /// Generated alphanumeric passwords, by name.
    #[serde(default)]
    #[schema(required = false)]
    pub secrets: BTreeMap<String, String>,
    /// SHA-256 of the role's template, used to detect changes.
    pub template_digest: String,
}

/// Status of a service's role in a stack, without its secrets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct RoleState {
    /// Stack name.
    pub stack: String,
    /// Role name.
    pub name: String,
    /// Roles that this role depends on.
    pub after: Vec<String>,
    /// Dependencies that the first member is still waiting for.
    pub waits_for: Vec<String>,
    /// Whether the role has generated passwords.
    pub has_secrets: bool,
    /// Whether the role is a Kubernetes control plane, for which a kubeconfig can be made from its secrets.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub has_kubeconfig: bool,
}

/// Body of `PUT /v1/stacks/{name}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SetStack {
    /// Template to deploy.
    pub template: StackTemplate,
    /// Login settings for the members. Each role's script is used as the `user_data`.
    pub login: CloudInitSettings,
    /// Existing roles that may be deleted with their members, because the template lacks them. If it lacks any other,
    /// the request is refused. A plan lists them in `ends`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub delete_roles: Vec<String>,
}

impl SetStack {
    /// Creates a request that deletes no role.
    pub fn new(template: StackTemplate, login: CloudInitSettings) -> Self {
        Self {
            template,
            login,
            delete_roles: Vec::new(),
        }
    }
}

/// Dry-run result of a [`SetStack`] request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct StackPlan {
    /// Stack name.
    pub name: String,
    /// Whether the stack already matches the template.
    pub is_unchanged: bool,
    /// Members of the new roles, in start order.
    pub members: Vec<PlannedMember>,
    /// Existing roles that would be deleted because the template lacks them.
    pub ends: Vec<String>,
}

/// A member that a stack deployment would create.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct PlannedMember {
    /// Role name.
    pub role: String,
    /// Instance name.
    pub name: String,
    /// Memory size.
    pub memory_mib: Mib,
    /// ID of the host on which the member would currently be placed.
    pub machine: Uuid,
}
