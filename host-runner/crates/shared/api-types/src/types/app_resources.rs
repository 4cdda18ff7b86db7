//! What an app uses outside its instance's disks: shares, the host's folders and the host's devices.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;

use super::{AppProject, DeviceRequest};

/// A project and its resources. Body of `PUT /v1/instances/{id}/app/definition`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct AppDefinition {
    /// The Compose file, its files and its variables.
    pub project: AppProject,
    /// Defaults to none.
    #[serde(default)]
    pub resources: AppResources,
}

/// What stands behind the paths and devices that a Compose file names.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(default)]
pub struct AppResources {
    /// What is mounted at each absolute path of the guest. All other paths are on the instance's disks.
    pub paths: BTreeMap<String, PathLocation>,
    /// The host's device for each path below `/dev`. The instance's hardware must request it too.
    pub devices: BTreeMap<String, DeviceRequest>,
}

impl AppResources {
    /// Returns whether the app uses nothing but its own disks.
    pub fn is_empty(&self) -> bool {
        self.paths.is_empty() && self.devices.is_empty()
    }
}

/// A place for an app's files that its snapshots, replicas and backups do not include.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum PathLocation {
    /// An NFS export, which the guest mounts.
    Nfs {
        /// Host name or address.
        server: String,
        /// The export, or a directory in it.
        path: String,
        /// Further options of `mount`, separated by commas.
        #[serde(default)]
        options: String,
    },
    /// An SMB share, which the guest mounts.
    Smb {
        /// Host name or address.
        server: String,
        /// The share's name, optionally followed by `/` and a directory in it.
        path: String,
        /// `NAME` or `DOMAIN\NAME`. Empty for guest access.
        #[serde(default)]
        user: String,
        /// The user's password.
        #[serde(default)]
        password: String,
        /// Further options of `mount`, separated by commas.
        #[serde(default)]
        options: String,
    },
    /// A shared folder of the host. The instance's hardware must have it too.
    SharedFolder {
        /// The folder's name.
        name: String,
        /// A directory in it. Empty for the whole folder.
        #[serde(default)]
        path: String,
    },
}

/// Displays as a URL without the login.
impl fmt::Display for PathLocation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (scheme, place, path) = match self {
            Self::Nfs { server, path, .. } => ("nfs", server, path),
            Self::Smb { server, path, .. } => ("smb", server, path),
            Self::SharedFolder { name, path } => ("folder", name, path),
        };

        write!(formatter, "{scheme}://{place}")?;
        match path.trim_matches('/') {
            "" => Ok(()),
            path => write!(formatter, "/{path}"),
        }
    }
}

// Keeps the password out of logs.
impl fmt::Debug for PathLocation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}
