//! Named users with roles and quotas, and the rule by which hosts merge their copies of them.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::{
    ChangedObject, DeletedVersions, Deletion, Field, FieldVersions, MergedByField, Mib, Timestamp,
    apply_deletions, merge_copies,
};
use crate::{ApiError, ErrorCode};

/// Maximum number of users that can be created in a pool.
pub const USERS_MAX: usize = 1_000;
/// Maximum length of a user's name.
pub const USER_NAME_CHARS_MAX: usize = 32;
/// Maximum length of a user's display name and class, in characters.
pub const USER_TEXT_CHARS_MAX: usize = 100;
/// Path below which the agent's socket serves the pool API.
pub const POOL_API_PREFIX: &str = "/pool-api";
/// Number of removals that the set lists. Agents record the others apart from it.
const REMOVALS_MAX: usize = 10_000;

/// What a user may do in the pool API.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum UserRole {
    /// Reads everything except secrets.
    Viewer,
    /// A viewer who also has power control, consoles and snapshots on all instances.
    Operator,
    /// Sees and manages only their own instances.
    Owner,
    /// Everything in the pool API, including managing users.
    Admin,
    /// A role added in a newer version. It grants nothing.
    #[serde(other)]
    Unknown,
}

impl UserRole {
    /// Returns whether the role has power control, consoles and snapshots on the instances that it sees.
    pub fn can_operate(self) -> bool {
        matches!(self, Self::Operator | Self::Owner | Self::Admin)
    }
}

/// Limits on the total of a user's instances, running or not. An absent limit means unlimited.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(default)]
pub struct Quota {
    /// Number of instances.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub instances: Option<u32>,
    /// Number of vCPUs.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub vcpus: Option<u32>,
    /// Guest memory.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub memory_mib: Option<Mib>,
    /// Size of the disks.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub disk_mib: Option<Mib>,
    /// Number of snapshots, not counting those of a schedule.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub snapshots: Option<u32>,
}

/// The total of a user's instances, as it counts towards the [`Quota`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct QuotaUsage {
    /// Number of instances.
    pub instances: u32,
    /// Number of vCPUs.
    pub vcpus: u32,
    /// Guest memory.
    pub memory_mib: Mib,
    /// Size of the disks.
    pub disk_mib: Mib,
    /// Number of snapshots.
    pub snapshots: u32,
}

/// The settings of a user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct UserSpec {
    /// User name: 1 to 32 characters of `a-z` and `0-9`. It cannot be changed.
    pub name: String,
    /// The person's name, in any script: one line of at most 100 characters. May be empty.
    #[serde(default)]
    #[schema(required = false)]
    pub display_name: String,
    /// What the user may do.
    pub role: UserRole,
    /// Limits on the user's instances. Defaults to none.
    #[serde(default)]
    #[schema(required = false)]
    pub quota: Quota,
    /// The class or team that the user belongs to: one line of 1 to 100 characters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub class: Option<String>,
    /// When access ends and an owner's instances are shut down. Absent if it never does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub ends_at: Option<Timestamp>,
}

impl UserSpec {
    /// Creates the settings of a user without a display name, quota, class or end date.
    pub fn new(name: impl Into<String>, role: UserRole) -> Self {
        Self {
            name: name.into(),
            display_name: String::new(),
            role,
            quota: Quota::default(),
            class: None,
            ends_at: None,
        }
    }

    /// Checks the name, the texts and the role.
    ///
    /// # Errors
    /// Fails with [`InvalidName`](ErrorCode::InvalidName), naming the field and its rule.
    pub fn validate(&self) -> Result<(), ApiError> {
        let is_line =
            |text: &str| text.chars().count() <= USER_TEXT_CHARS_MAX && !text.chars().any(char::is_control);
        // Without hyphens, the instance names `NAME-*` of two users cannot overlap.
        let is_name = (1..=USER_NAME_CHARS_MAX).contains(&self.name.len())
            && (self.name.bytes()).all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit());
        let is_class = |class: &str| is_line(class) && !class.trim().is_empty();
        let (field, rule) = if !is_name {
            let rule = format!("must have 1 to {USER_NAME_CHARS_MAX} characters of a-z and 0-9");
            ("name", rule)
        } else if !is_line(&self.display_name) {
            let rule = format!("must be one line of at most {USER_TEXT_CHARS_MAX} characters");
            ("display_name", rule)
        } else if !self.class.as_deref().is_none_or(is_class) {
            let rule = format!("must be one line of 1 to {USER_TEXT_CHARS_MAX} characters");
            ("class", rule)
        } else if self.role == UserRole::Unknown {
            ("role", "must be viewer, operator, owner or admin".to_owned())
        } else {
            return Ok(());
        };
        let name: String = self.name.chars().take(USER_NAME_CHARS_MAX).collect();
        let message = format!("cannot save user {name:?}: `{field}` {rule}");
        Err(ApiError::new(ErrorCode::InvalidName, message)
            .with("field", field)
            .with("rule", rule))
    }
}

/// A user of the pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct User {
    /// User ID.
    pub id: Uuid,
    /// The user's settings.
    pub spec: UserSpec,
    /// The placement group of the user's instances. It has a random suffix, so that a later user of the same
    /// name does not inherit them.
    pub group: String,
    /// When the user was created.
    pub created_at: Timestamp,
    /// When the settings last changed.
    pub changed_at: Timestamp,
}

impl User {
    /// Returns whether the user's end date has passed.
    pub fn has_expired(&self, now: Timestamp) -> bool {
        self.spec.ends_at.is_some_and(|end| end <= now)
    }
}

/// A user with their current usage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct UserStatus {
    /// The user.
    pub user: User,
    /// Usage on all hosts of the cluster network. An unreachable host counts as it last reported.
    pub usage: QuotaUsage,
}

/// Body of `POST /v1/users`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct SetUsers {
    /// The users to save, each with a different name.
    #[serde(serialize_with = "crate::edit::serialize_each")]
    pub users: Vec<UserSpec>,
    /// Whether to change the settings of users whose names exist. By default, such a name is an error.
    #[serde(default)]
    #[schema(required = false)]
    pub update_existing: bool,
}

/// A user who was just saved or given a new secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct SavedUser {
    /// The user.
    pub user: User,
    /// The new personal secret, which cannot be retrieved again. Absent if the secret is unchanged, and for a
    /// user of the LDAP directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub secret: Option<String>,
}

/// The stored form of a personal secret. Ordered by time of issue.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub struct SecretDigest {
    /// When the secret was issued. Of two secrets, the later one wins.
    pub issued_at: Timestamp,
    /// SHA-256 of the secret, in hex.
    pub sha256: String,
}

/// A user as hosts store and exchange it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UserRecord {
    /// The user.
    pub user: User,
    /// The user's secret. It is merged apart from the settings, so that no edit revives a replaced secret.
    pub digest: SecretDigest,
    /// What hosts need to merge simultaneous changes. Clients leave it as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    pub field_versions: Option<FieldVersions>,
}

impl MergedByField for UserRecord {
    type Settings = UserSpec;

    fn fields(&self) -> &'static [Field] {
        const FIELDS: &[Field] = &[
            Field::REST,
            Field::at("/display_name"),
            Field::at("/class"),
            Field::at("/role").ranked_by(role_strictness),
            Field::at("/ends_at").ranked_by(end_strictness),
            Field::limit("/quota/instances"),
            Field::limit("/quota/vcpus"),
            Field::limit("/quota/memory_mib"),
            Field::limit("/quota/disk_mib"),
            Field::limit("/quota/snapshots"),
        ];
        FIELDS
    }

    fn settings(&self) -> Self::Settings {
        self.user.spec.clone()
    }

    fn set_settings(&mut self, settings: Self::Settings) {
        self.user.spec = settings;
    }

    fn subject(&self) -> (ChangedObject, String) {
        (ChangedObject::User, self.user.spec.name.clone())
    }

    fn whole_version(&self) -> i64 {
        self.user.changed_at.unix_ms()
    }

    fn raise_version(&mut self) {
        self.user.changed_at = self.user.changed_at.next();
    }

    fn rank(&self) -> impl Ord {
        (self.user.changed_at, serde_json::to_string(&self.user).ok())
    }

    fn field_versions(&self) -> Option<&FieldVersions> {
        self.field_versions.as_ref()
    }

    fn set_field_versions(&mut self, versions: FieldVersions) {
        self.field_versions = Some(versions);
    }

    fn absorb(&mut self, earlier: &Self) {
        if earlier.digest > self.digest {
            self.digest.clone_from(&earlier.digest);
        }
    }
}

fn role_strictness(role: &Value) -> i64 {
    match UserRole::deserialize(role) {
        Ok(UserRole::Admin) => 0,
        Ok(UserRole::Operator) => 1,
        Ok(UserRole::Owner) => 2,
        Ok(UserRole::Viewer) => 3,
        Ok(UserRole::Unknown) | Err(_) => 4,
    }
}

fn end_strictness(ends_at: &Value) -> i64 {
    Timestamp::deserialize(ends_at).map_or(i64::MIN, |end| -end.unix_ms())
}

#[doc(hidden)]
impl UserRecord {
    /// Returns the key of the pool record with the user's passkeys and password.
    ///
    /// The web console writes that record, and the agent refuses the personal secret once it exists. The key has the
    /// time at which the secret was issued, so a new secret leaves the user without credentials on every host.
    pub fn credentials_key(&self) -> String {
        let prefix = Self::credentials_prefix(self.user.id);
        format!("{prefix}{}", self.digest.issued_at.unix_ms())
    }

    /// Returns the key of the pool record that lists the administrators whom `millpondctl setup` has created on a host
    /// that was alone. They are removed when the host joins another pool.
    pub fn setup_administrator_key(host: Uuid) -> String {
        format!("setup-administrators/{host}")
    }

    /// Returns the start of every [`credentials_key`](Self::credentials_key) that a user has had.
    pub fn credentials_prefix(user: Uuid) -> String {
        format!("accounts/{user}/credentials/")
    }
}

/// The record of a removed user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RemovedUser {
    /// User ID.
    pub id: Uuid,
    /// Time of the removal.
    pub removed_at: Timestamp,
    /// What hosts need to report simultaneous changes. Clients leave it as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    pub field_versions: Option<DeletedVersions>,
}

impl Deletion for RemovedUser {
    fn id(&self) -> Uuid {
        self.id
    }

    fn deleted_at(&self) -> Timestamp {
        self.removed_at
    }

    fn versions(&self) -> Option<&DeletedVersions> {
        self.field_versions.as_ref()
    }

    fn versions_mut(&mut self) -> &mut Option<DeletedVersions> {
        &mut self.field_versions
    }
}

/// One host's copy of the pool's users. Body of `PATCH /v1/user-set`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UserSet {
    /// The users, ordered by ID.
    pub users: Vec<UserRecord>,
    /// The latest removals.
    pub removed: Vec<RemovedUser>,
}

impl UserSet {
    /// Merges another copy into this one. A removal wins over every edit.
    pub fn merge(&mut self, other: Self) {
        let copies = self.users.drain(..).chain(other.users);
        self.users = merge_copies(copies, |record| record.user.id, UserRecord::merged);

        self.removed.extend(other.removed);
        apply_deletions(
            &mut self.removed,
            &mut self.users,
            |record| record.user.id,
            REMOVALS_MAX,
        );
    }
}

/// What one instance counts towards a quota, or will once a request in progress completes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct QuotaCharge {
    /// Instance ID.
    pub instance: Uuid,
    /// The instance's group.
    pub group: String,
    /// Number of vCPUs.
    pub vcpus: u32,
    /// Guest memory.
    pub memory_mib: Mib,
    /// Size of the disks.
    pub disk_mib: Mib,
    /// IDs of the snapshots that count.
    pub snapshots: Vec<Uuid>,
}

/// Names the only group whose [`HostCharges`] the caller needs. It is a header because release 0.4.0 refuses an unknown
/// query parameter, so the response may have other groups too.
pub const CHARGED_GROUP_HEADER: &str = "millpond-charged-group";

/// What one host contributes to the usage of all users.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HostCharges {
    /// The host's instances that have a group.
    pub instances: Vec<QuotaCharge>,
    /// The requests that the host is checking or forwarding.
    pub reservations: Vec<QuotaCharge>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: i64) -> Timestamp {
        Timestamp::from_unix_ms(ms).unwrap()
    }

    fn version(role: UserRole, changed_ms: i64, issued_ms: i64) -> UserSet {
        let user = User {
            id: Uuid::nil(),
            spec: UserSpec::new("mei", role),
            group: "mei-0a1b2c3d".to_owned(),
            created_at: at(0),
            changed_at: at(changed_ms),
        };
        let digest = SecretDigest {
            issued_at: at(issued_ms),
            sha256: issued_ms.to_string(),
        };
        UserSet {
            users: vec![UserRecord {
                user,
                digest,
                field_versions: None,
            }],
            removed: Vec::new(),
        }
    }

    fn merged_either_way(first: &UserSet, second: &UserSet) -> UserSet {
        let (mut forward, mut backward) = (first.clone(), second.clone());
        forward.merge(second.clone());
        backward.merge(first.clone());
        assert_eq!(forward, backward);
        forward
    }

    #[test]
    fn later_edit_does_not_revive_a_replaced_secret() {
        let merged = merged_either_way(&version(UserRole::Owner, 1, 5), &version(UserRole::Viewer, 9, 1));
        assert_eq!(merged, version(UserRole::Viewer, 9, 5));
    }

    #[test]
    fn simultaneous_edits_converge() {
        let merged = merged_either_way(&version(UserRole::Owner, 1, 1), &version(UserRole::Viewer, 1, 1));
        assert_eq!(merged.users.len(), 1);
    }

    #[test]
    fn removal_wins_over_a_later_edit() {
        let removal = UserSet {
            users: Vec::new(),
            removed: vec![RemovedUser {
                id: Uuid::nil(),
                removed_at: at(2),
                field_versions: None,
            }],
        };
        assert_eq!(
            merged_either_way(&removal, &version(UserRole::Admin, 9, 9)),
            removal
        );
    }

    #[test]
    fn names_are_plain_and_display_names_are_any_line() {
        let is_valid = |name: &str, display_name: &str| {
            let mut spec = UserSpec::new(name, UserRole::Owner);
            display_name.clone_into(&mut spec.display_name);
            spec.validate().is_ok()
        };
        assert!(is_valid("2024001", "李娜 👩‍💻") && is_valid("omar", "عمر") && is_valid("a", ""));
        assert!(!is_valid("", "") && !is_valid("li-na", "") && !is_valid("Mei", "") && !is_valid("李", ""));
        assert!(!is_valid("mei", "two\nlines") && !is_valid("mei", &"娜".repeat(101)));
    }

    #[test]
    fn credentials_key_keeps_its_stored_form() {
        let record = version(UserRole::Admin, 1, 1_234).users.remove(0);

        assert_eq!(
            record.credentials_key(),
            format!("accounts/{}/credentials/1234", record.user.id)
        );
    }
}
