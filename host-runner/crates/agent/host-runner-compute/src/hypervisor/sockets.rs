//! Places a guest's Unix sockets so that they survive removal of the runtime directory.
//!
//! ```text
//! STATE/instances/ID/NAME      the socket that the hypervisor listens on
//! RUNTIME/instances/ID/NAME    a symlink to it, short enough for a socket address
//! ```
//!
//! A logout removes a user's runtime directory, and a temporary file cleaner may remove any. This agent or
//! the next then recreates the symlinks. If the state directory's file system does not support sockets, the
//! hypervisor listens in the runtime directory instead.

use std::fs::{self, File};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::symlink;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};

use uuid::Uuid;

use crate::hypervisor::instance_dir::InstanceFiles;
use crate::sys::fs::{FileError, create_private_dir, file_error, remove_file_if_exists};

/// Socket locations of one guest.
#[derive(Debug, Clone)]
pub struct GuestSockets {
    runtime_dir: PathBuf,
    state_dir: PathBuf,
}

impl GuestSockets {
    /// Returns the socket locations for an instance.
    pub fn new(files: &InstanceFiles, id: Uuid) -> Self {
        Self {
            runtime_dir: files.runtime_dir(id),
            state_dir: files.state_dir(id),
        }
    }

    /// Removes stale sockets with these names and creates the symlinks. Returns the directory in which the
    /// hypervisor must create the sockets.
    pub fn prepare(&self, names: &[&str]) -> Result<&Path, FileError> {
        create_private_dir(&self.runtime_dir)?;
        let use_state_dir = supports_sockets(&self.state_dir);
        for name in names {
            remove_file_if_exists(&self.runtime_dir.join(name))?;
            remove_file_if_exists(&self.state_dir.join(name))?;
            if use_state_dir {
                self.create_symlink(name)?;
            }
        }
        Ok(if use_state_dir {
            &self.state_dir
        } else {
            &self.runtime_dir
        })
    }

    /// Returns the path to connect to, recreating the symlink if it was removed.
    pub fn path(&self, name: &str) -> PathBuf {
        let path = self.runtime_dir.join(name);
        let is_link_missing = fs::symlink_metadata(&path).is_err() && self.state_dir.join(name).exists();
        if is_link_missing
            && let Err(error) = create_private_dir(&self.runtime_dir).and_then(|()| self.create_symlink(name))
        {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "cannot recreate symlink to guest socket"
            );
        }
        path
    }

    fn create_symlink(&self, name: &str) -> Result<(), FileError> {
        let path = self.runtime_dir.join(name);
        symlink(self.state_dir.join(name), &path).map_err(file_error("create", &path))
    }
}

/// Returns whether the directory's file system supports sockets. Uses `/proc/self/fd` because the real path
/// may be too long for a socket address.
pub fn supports_sockets(dir: &Path) -> bool {
    let Ok(dir) = File::open(dir) else {
        return false;
    };
    let probe = PathBuf::from(format!("/proc/self/fd/{}/probe.sock", dir.as_raw_fd()));
    // An agent that was killed during the probe may have left the socket behind.
    let _may_not_exist = fs::remove_file(&probe);
    let connected = UnixListener::bind(&probe).and_then(|_listener| UnixStream::connect(&probe));
    let _may_not_exist = fs::remove_file(&probe);
    connected.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn socket_survives_runtime_directory_removal() {
        let dir = tempfile::tempdir().unwrap();
        // Too long for a socket address.
        let state = dir.path().join("s".repeat(100));
        let files = InstanceFiles::open(&state, &dir.path().join("r")).unwrap();
        let id = Uuid::now_v7();
        create_private_dir(&files.state_dir(id)).unwrap();
        let sockets = GuestSockets::new(&files, id);
        for _ in 0..2 {
            let socket_dir = sockets.prepare(&["a.sock"]).unwrap();
            assert_eq!(socket_dir, files.state_dir(id));
            assert_eq!(
                fs::read_dir(socket_dir).unwrap().count(),
                0,
                "stale socket should be removed"
            );
            let socket_dir = File::open(socket_dir).unwrap();
            let listener =
                UnixListener::bind(format!("/proc/self/fd/{}/a.sock", socket_dir.as_raw_fd())).unwrap();
            UnixStream::connect(sockets.path("a.sock")).unwrap();
            fs::remove_dir_all(dir.path().join("r")).unwrap();
            UnixStream::connect(sockets.path("a.sock")).unwrap();
            drop(listener);
        }
    }

    #[test]
    fn falls_back_to_runtime_directory() {
        let dir = tempfile::tempdir().unwrap();
        let files = InstanceFiles::open(&dir.path().join("s"), &dir.path().join("r")).unwrap();
        let id = Uuid::now_v7();
        let sockets = GuestSockets::new(&files, id);
        let socket_dir = sockets.prepare(&["a.sock"]).unwrap();
        assert_eq!(socket_dir, files.runtime_dir(id));
        let _listener = UnixListener::bind(socket_dir.join("a.sock")).unwrap();
        UnixStream::connect(sockets.path("a.sock")).unwrap();
    }
}
