//! The authenticated caller of the pool API, and which instances it covers.

use api::{ApiError, ErrorCode, Instance, PoolToken, TokenRight, User, UserRole};
use uuid::Uuid;

use crate::compute::error::InstanceError;

/// The holder of a valid API token or personal secret.
#[derive(Debug, Clone)]
pub enum Principal {
    Token(PoolToken),
    User(User),
}

impl Principal {
    /// Returns the ID of the user or token.
    pub fn id(&self) -> Uuid {
        match self {
            Self::Token(token) => token.id,
            Self::User(user) => user.id,
        }
    }

    /// Returns whether `other` is the same caller with the same access.
    pub fn has_same_access(&self, other: &Self) -> bool {
        let has_same_rights = match (self, other) {
            (Self::Token(own), Self::Token(other)) => own.rights == other.rights,
            (Self::User(own), Self::User(other)) => own.spec.role == other.spec.role,
            _ => false,
        };
        has_same_rights && self.id() == other.id() && self.groups() == other.groups()
    }

    /// Returns the user if they are confined to their own instances.
    pub fn owner(&self) -> Option<&User> {
        match self {
            Self::User(user) if user.spec.role == UserRole::Owner => Some(user),
            _ => None,
        }
    }

    /// Returns the groups that the caller is restricted to, or none if it covers all instances.
    fn groups(&self) -> &[String] {
        match self {
            Self::Token(token) => token.groups.as_slice(),
            Self::User(_) => self
                .owner()
                .map(|owner| std::slice::from_ref(&owner.group))
                .unwrap_or_default(),
        }
    }

    /// Returns whether the caller is restricted to groups.
    pub fn is_restricted(&self) -> bool {
        !self.groups().is_empty()
    }

    fn covers_group(&self, group: Option<&str>) -> bool {
        !self.is_restricted() || self.groups().iter().any(|own| Some(own.as_str()) == group)
    }

    /// Returns whether the caller may know of the instance.
    pub fn covers(&self, instance: &Instance) -> bool {
        self.covers_group(instance.spec.placement.group.as_deref())
    }

    /// Checks that the caller may put an instance into `group`.
    pub fn check_group(&self, group: Option<&str>) -> Result<(), ApiError> {
        if self.covers_group(group) {
            return Ok(());
        }
        let groups = self.groups().join(", ");
        let message = match self {
            Self::Token(_) => format!("this token is restricted to instances in these groups: {groups}"),
            Self::User(_) => {
                format!("your instances must be in your group; set `placement.group` to {groups}")
            }
        };
        Err(ApiError::new(ErrorCode::NotAllowed, message))
    }

    /// Checks that the caller covers the existing instance `id` of `group`. An owner gets the same error as for a
    /// missing instance.
    pub fn check_instance(&self, id: Uuid, group: Option<&str>) -> Result<(), ApiError> {
        self.check_group(group).map_err(|denial| match self {
            Self::Token(_) => denial,
            Self::User(_) => InstanceError::NotFound { id }.to_api(),
        })
    }

    /// Returns whether the caller may see user data, keys and passwords.
    pub fn may_see_secrets(&self) -> bool {
        match self {
            Self::Token(token) => token.rights.contains(&TokenRight::Change),
            // An owner is root in their guests, where the user data is readable anyway.
            Self::User(user) => matches!(user.spec.role, UserRole::Owner | UserRole::Admin),
        }
    }

    /// Returns the name under which the audit log and tasks record the caller. It is sent in a header.
    pub fn audit_name(&self) -> String {
        match self {
            Self::Token(token) => {
                let name: String = token.name.chars().filter(char::is_ascii).collect();
                format!("token {name}")
            }
            Self::User(user) => format!("pool user {}", user.spec.name),
        }
    }

    /// Returns the error for something that a restricted caller cannot do.
    pub fn denial(&self, action: impl std::fmt::Display) -> ApiError {
        let subject = match self {
            Self::Token(_) => "a token that is restricted to groups",
            Self::User(_) => "an owner",
        };
        ApiError::new(ErrorCode::NotAllowed, format!("{subject} cannot {action}"))
    }
}
