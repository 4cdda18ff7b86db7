//! Identifies the user at the other end of a connection by the socket's peer credentials.
//!
//! Over SSH this is the login user: both the SSH server and `host-runner connect` open the socket as that
//! user.

use std::io;
use std::time::Duration;

use tokio::net::UnixStream;

use crate::state::db::UnixUser;
use crate::sys::users;

/// Timeout for looking up a user name.
const USER_LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// The user `nobody`.
const NOBODY_UID: u32 = 65_534;
/// The name that systemd gives the web console's user.
const WEB_CONSOLE_LOGIN: &str = "millpond-web";

/// Request extension that names the original caller of a forwarded request, for the audit log.
#[derive(Debug, Clone)]
pub struct OnBehalfOf(pub String);

/// The user who opened a connection, according to the kernel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Caller {
    uid: u32,
}

impl Caller {
    /// Returns the identity used for requests from other hosts of the pool.
    pub fn root() -> Self {
        Self { uid: 0 }
    }

    /// Returns the identity of an administrator on another host. An import reads local files with its caller's
    /// rights, and that user has no account here.
    pub fn forwarded() -> Self {
        Self { uid: NOBODY_UID }
    }

    /// Reads the peer credentials of `stream`.
    pub fn from_stream(stream: &UnixStream) -> io::Result<Self> {
        Ok(Self {
            uid: stream.peer_cred()?.uid(),
        })
    }

    /// Returns the user's name as the audit log records it.
    pub async fn login(self) -> String {
        // Without systemd the web console has no account of its own. No other process of `nobody` can open the socket.
        if self.uid == NOBODY_UID {
            return WEB_CONSOLE_LOGIN.to_owned();
        }

        let user = self.resolve_user().await;
        user.name.unwrap_or_else(|| format!("user {}", user.uid))
    }

    /// Looks up the user's current name.
    pub async fn resolve_user(self) -> UnixUser {
        let uid = self.uid;
        let name = tokio::task::spawn_blocking(move || users::user_name(uid));
        // If the directory service hangs, continue without the name instead of failing the request.
        let name = tokio::time::timeout(USER_LOOKUP_TIMEOUT, name).await;
        UnixUser {
            uid,
            name: name.ok().and_then(Result::ok).flatten(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn web_console_is_logged_by_its_name_and_not_as_nobody() {
        assert_eq!(Caller { uid: NOBODY_UID }.login().await, "millpond-web");
        assert_eq!(Caller::root().login().await, "root");
    }
}
