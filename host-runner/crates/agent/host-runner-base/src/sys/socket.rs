//! The agent's Unix sockets and their file permissions.
//!
//! Connecting to the API socket grants full control, so only the agent's user and, for a root agent, the
//! `millpond` group can do so. The pool API's socket is open to all users because it requires a token.

use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::Gid;
use tokio::net::{UnixListener, UnixStream};
use tokio::time::{Interval, MissedTickBehavior, interval};

use crate::sys::fs::{FileError, file_error};
use crate::sys::lockfile::{self, LockError, LockFile};
use crate::sys::users;

/// Interval for checking that the socket file still exists.
const SOCKET_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Group whose members can manage the host if the agent runs as root.
const ADMIN_GROUP: &str = "millpond";

/// Errors from binding a socket.
#[derive(Debug, thiserror::Error)]
pub enum SocketError {
    /// Another agent owns the socket, or its lock cannot be acquired.
    #[error(transparent)]
    Lock(#[from] LockError),
    #[error("{} exists and is not a socket; remove or rename it, or choose another path with --socket", path.display())]
    NotASocket { path: PathBuf },
    #[error(transparent)]
    File(#[from] FileError),
}

/// Which users can connect to a socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SocketAccess {
    /// The agent's user and, for a root agent, the `millpond` group.
    Administrators,
    AllUsers,
}

/// Device and inode number of a file.
type FileId = (u64, u64);

fn file_id(metadata: &std::fs::Metadata) -> FileId {
    (metadata.dev(), metadata.ino())
}

/// A listening socket that binds again if its file is deleted or replaced, so that the agent stays reachable.
#[derive(Debug)]
pub struct AgentSocket {
    path: PathBuf,
    access: SocketAccess,
    /// Keeps other agents from binding the same path.
    lock: LockFile,
    listener: UnixListener,
    bound_file: FileId,
    check_interval: Interval,
    /// Whether the current failure to rebind has been logged.
    failure_logged: bool,
}

impl AgentSocket {
    /// Acquires the socket's lock file and binds the socket.
    pub async fn open(path: &Path, access: SocketAccess) -> Result<Self, SocketError> {
        let lock = lockfile::acquire(&lockfile::path_for_socket(path)).await?;
        let (listener, bound_file) = bind(path, access)?;
        let mut check_interval = interval(SOCKET_CHECK_INTERVAL);
        check_interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Ok(Self {
            path: path.to_owned(),
            access,
            lock,
            listener,
            bound_file,
            check_interval,
            failure_logged: false,
        })
    }

    /// Waits for the next connection, rebinding in the meantime if the socket file disappears. Cancel-safe.
    pub async fn accept(&mut self) -> io::Result<UnixStream> {
        loop {
            tokio::select! {
                accepted = self.listener.accept() => return accepted.map(|(stream, _)| stream),
                _ = self.check_interval.tick() => self.rebind_if_missing(),
            }
        }
    }

    fn rebind_if_missing(&mut self) {
        if self.owns_path() {
            return;
        }
        match self.rebind() {
            Ok(()) => {
                self.failure_logged = false;
                tracing::warn!(path = %self.path.display(), "the socket file was missing; bound it again");
            }
            Err(error) if !self.failure_logged => {
                self.failure_logged = true;
                tracing::error!(
                    error = &error as &dyn std::error::Error,
                    "the socket file is missing and cannot be bound again; clients cannot connect"
                );
            }
            Err(_) => {}
        }
    }

    fn owns_path(&self) -> bool {
        std::fs::symlink_metadata(&self.path).is_ok_and(|metadata| file_id(&metadata) == self.bound_file)
    }

    fn rebind(&mut self) -> Result<(), SocketError> {
        let lock_path = lockfile::path_for_socket(&self.path);
        let locked_file = self.lock.metadata().map(|metadata| file_id(&metadata)).ok();
        let file_at_path = std::fs::symlink_metadata(&lock_path)
            .map(|metadata| file_id(&metadata))
            .ok();
        if locked_file.is_none() || locked_file != file_at_path {
            // The lock file was removed too. If another agent has locked a new one, the socket now belongs to
            // that agent.
            self.lock = lockfile::try_acquire(&lock_path)?;
        }
        (self.listener, self.bound_file) = bind(&self.path, self.access)?;
        Ok(())
    }

    /// Stops listening, and removes the socket file unless it has been replaced.
    pub fn close(self) {
        if self.owns_path()
            && let Err(error) = std::fs::remove_file(&self.path)
        {
            tracing::debug!(%error, "cannot remove the socket file");
        }
    }
}

/// Binds the socket and sets its permissions. The caller must hold the socket's lock, which guarantees that
/// an existing socket file is stale.
fn bind(path: &Path, access: SocketAccess) -> Result<(UnixListener, FileId), SocketError> {
    match std::fs::symlink_metadata(path) {
        Ok(metadata) if metadata.file_type().is_socket() => {
            std::fs::remove_file(path).map_err(file_error("remove the stale socket", path))?;
        }
        Ok(_) => {
            return Err(SocketError::NotASocket {
                path: path.to_owned(),
            });
        }
        Err(err) if err.kind() == io::ErrorKind::NotFound => {}
        Err(err) => return Err(file_error("stat", path)(err).into()),
    }
    let listener = UnixListener::bind(path).map_err(file_error("bind", path))?;
    let group = millpond_group().filter(|_| rustix::process::geteuid().is_root());
    if let Some(group) = group {
        rustix::fs::chown(path, None, Some(group))
            .map_err(|err| file_error("assign the millpond group to", path)(err.into()))?;
    }
    let mode = match access {
        SocketAccess::AllUsers => 0o666,
        SocketAccess::Administrators if group.is_some() => 0o660,
        SocketAccess::Administrators => 0o600,
    };
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode))
        .map_err(file_error("set the permissions of", path))?;
    let metadata = std::fs::symlink_metadata(path).map_err(file_error("stat", path))?;
    Ok((listener, file_id(&metadata)))
}

fn millpond_group() -> Option<Gid> {
    users::group_id(ADMIN_GROUP).map(Gid::from_raw)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn bind_replaces_stale_socket_but_not_regular_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("api.sock");
        drop(bind(&path, SocketAccess::Administrators).unwrap());
        drop(bind(&path, SocketAccess::Administrators).unwrap());
        std::fs::remove_file(&path).unwrap();
        std::fs::write(&path, "precious").unwrap();
        assert!(matches!(
            bind(&path, SocketAccess::Administrators),
            Err(SocketError::NotASocket { .. })
        ));
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "precious");
    }

    #[tokio::test]
    async fn rebinds_deleted_socket_unless_another_agent_owns_it() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("api.sock");
        let mut socket = AgentSocket::open(&path, SocketAccess::Administrators)
            .await
            .unwrap();
        std::fs::remove_file(&path).unwrap();
        let connect = async {
            while UnixStream::connect(&path).await.is_err() {
                tokio::task::yield_now().await;
            }
        };
        let deadline = Duration::from_secs(20);
        tokio::time::timeout(deadline, async { tokio::join!(connect, socket.accept()) })
            .await
            .expect("the socket should be bound again")
            .1
            .unwrap();
        // Both files are removed, and another agent takes over the path.
        std::fs::remove_file(&path).unwrap();
        std::fs::remove_file(lockfile::path_for_socket(&path)).unwrap();
        let other = AgentSocket::open(&path, SocketAccess::Administrators)
            .await
            .unwrap();
        socket.rebind_if_missing();
        assert!(other.owns_path() && !socket.owns_path());
        socket.close();
        assert!(other.owns_path(), "the other agent's socket must not be removed");
        other.close();
        assert!(!path.exists());
    }
}
