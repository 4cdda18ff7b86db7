//! Access to an existing Ceph cluster through the `ceph` and `rbd` programs.
//!
//! Every command gets the monitors, user and key file as arguments, so `/etc/ceph` has no effect and a host
//! can use several clusters.

mod command;
mod monitor;
mod settings;
mod status;
mod verify;

use std::ffi::OsStr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use self::command::{CephCommand, CephError, CephErrorKind};
pub use self::monitor::Monitor;
pub use self::settings::{CephKey, CephSettings, InvalidSettings};
pub use self::status::{PoolStatus, poll};
pub use self::verify::{AttachError, install_client, verify};

/// An RBD pool and the credentials for it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CephPool {
    /// ID of the cluster.
    pub fsid: Uuid,
    pub monitors: Vec<Monitor>,
    pub pool: String,
    /// The cephx user, without `client.`.
    pub user: String,
    /// A private file with the key in base64 and no newline. Its path follows from the state directory.
    #[serde(skip)]
    pub key_file: PathBuf,
}

impl CephPool {
    /// Prepares an `rbd` command. Name images with [`image`](Self::image).
    pub fn rbd(&self, args: impl IntoIterator<Item = impl AsRef<OsStr>>) -> CephCommand {
        CephCommand::new("rbd", self, args)
    }

    /// Prepares a `ceph` command.
    pub fn ceph(&self, args: impl IntoIterator<Item = impl AsRef<OsStr>>) -> CephCommand {
        CephCommand::new("ceph", self, args)
    }

    /// Returns `POOL/NAME`.
    pub fn image(&self, name: &str) -> String {
        format!("{}/{name}", self.pool)
    }

    /// Returns the monitors as hosts and ports, for the `server` option of QEMU's rbd driver.
    pub fn qemu_servers(&self) -> Vec<(String, String)> {
        let servers = self.monitors.iter().flat_map(|monitor| {
            let ports = monitor.ports().into_iter();
            ports.map(|port| (monitor.host.clone(), port.to_string()))
        });
        servers.collect()
    }
}
