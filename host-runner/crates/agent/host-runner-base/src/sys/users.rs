//! User and group lookups through NSS, which covers both local files and directory services.
//!
//! A directory service can be slow. Callers that must not block should use a dedicated thread.

use nix::unistd::{Group, Uid, User};

/// Returns the name of the user with this id.
pub fn user_name(uid: u32) -> Option<String> {
    let lookup = User::from_uid(Uid::from_raw(uid));
    ok_or_log("a user id", lookup).map(|user| user.name)
}

/// Returns the user id and primary group id of the named user.
pub fn user_ids(name: &str) -> Option<(u32, u32)> {
    let user = ok_or_log("a user name", User::from_name(name))?;
    Some((user.uid.as_raw(), user.gid.as_raw()))
}

/// Returns the id of the named group.
pub fn group_id(name: &str) -> Option<u32> {
    Some(ok_or_log("a group name", Group::from_name(name))?.gid.as_raw())
}

fn ok_or_log<T>(subject: &str, lookup: nix::Result<Option<T>>) -> Option<T> {
    lookup
        .inspect_err(|error| tracing::warn!(%error, "cannot look up {subject}"))
        .ok()
        .flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn looks_up_users_and_groups() {
        assert_eq!(user_name(0).as_deref(), Some("root"));
        assert_eq!((user_ids("root"), group_id("root")), (Some((0, 0)), Some(0)));
        assert_eq!((user_ids("nobody of this name"), group_id("")), (None, None));
    }
}
