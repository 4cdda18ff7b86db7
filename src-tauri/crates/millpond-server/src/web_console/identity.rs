//! Someone for whom the identity provider or the LDAP directory vouches, and the user that follows from that. No I/O.

use api::{USER_NAME_CHARS_MAX, USER_TEXT_CHARS_MAX, UserRole, UserSpec};
use serde_json::Value;
use uuid::Uuid;

use crate::secret;

/// Highest first.
const ROLES: [UserRole; 4] = [
    UserRole::Admin,
    UserRole::Operator,
    UserRole::Owner,
    UserRole::Viewer,
];

/// What tells an identity from all others for good. A name does not: it can change, and pass to someone else.
pub(super) enum IdentityId {
    Oidc {
        issuer: String,
        subject: Value,
    },
    /// The account's `objectGUID` or `entryUUID`, which is the same on every server of a directory.
    Ldap(Uuid),
}

impl IdentityId {
    /// Returns the end of the keys of the identity's pool records.
    pub(super) fn digest(&self) -> String {
        // An issuer starts with `https://`, so the two kinds cannot collide.
        secret::digest(&match self {
            Self::Oidc { issuer, subject } => format!("{issuer} {subject}"),
            Self::Ldap(account) => format!("ldap {account}"),
        })
    }
}

pub(super) struct Identity {
    pub(super) id: IdentityId,
    /// The logins or addresses from which to derive a user name, best first.
    pub(super) names: Vec<String>,
    pub(super) display_name: String,
}

impl Identity {
    pub(super) fn new_user(&self, role: UserRole, is_taken: impl Fn(&str) -> bool) -> UserSpec {
        let mut stems = self.names.iter().map(|name| stem_of(name));
        let stem = stems
            .find(|stem| !stem.is_empty())
            .unwrap_or_else(|| "user".to_owned());

        let numbered = (2..10_000).map(|number| format!("{stem}{number}"));
        let mut names = std::iter::once(stem.clone()).chain(numbered);
        let display_name = self.display_name.chars().filter(|c| !c.is_control());
        UserSpec {
            display_name: display_name.take(USER_TEXT_CHARS_MAX).collect(),
            ..UserSpec::new(names.find(|name| !is_taken(name)).unwrap_or_default(), role)
        }
    }
}

/// Returns what a user name can have of a login, leaving room for a number.
fn stem_of(login: &str) -> String {
    let local_part = login.chars().take_while(|c| *c != '@');
    let letters = local_part.filter(char::is_ascii_alphanumeric);
    letters
        .take(USER_NAME_CHARS_MAX - 4)
        .map(|c| c.to_ascii_lowercase())
        .collect()
}

pub(super) fn highest_role(roles: impl IntoIterator<Item = UserRole>) -> Option<UserRole> {
    let roles: Vec<UserRole> = roles.into_iter().collect();
    ROLES.into_iter().find(|role| roles.contains(role))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn identity_of_single_sign_on_keeps_its_stored_key() {
        let id = IdentityId::Oidc {
            issuer: "https://id.example".to_owned(),
            subject: json!("7"),
        };
        assert_eq!(id.digest(), secret::digest(r#"https://id.example "7""#));
    }
}
