//! The stored state of an app. It is part of the instance record, so it follows the instance to other hosts.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::{
    AppFault, AppProject, AppResources, AppSettings, AppStatus, DeploymentReport, PathLocation,
    ShareProtocol, Timestamp,
};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// An instance's app.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppRecord {
    /// The last project that was submitted. The one that runs is on the data disk, so that it rolls back with the data.
    pub project: Arc<AppProject>,
    /// Those that were submitted with the project.
    #[serde(default, skip_serializing_if = "AppResources::is_empty")]
    pub resources: AppResources,
    /// The servers of earlier resources, which the guest goes on using until a new project has been deployed.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub replaced_servers: BTreeSet<ShareServer>,
    pub settings: AppSettings,
    /// Absent without a schedule, and until it has been computed.
    pub next_update_at: Option<Timestamp>,
    pub deployment: Option<Deployment>,
    pub last_deployment: Option<DeploymentReport>,
    /// The snapshot of the last deployment that took one. The next replaces it.
    pub snapshot: Option<Uuid>,
    /// Fingerprint of the images that were last started. If they do not run, they were rolled back, automatically or
    /// by the user, and the schedule does not try them again.
    pub tried_images: Option<String>,
    /// Whether the guest runs the project under a name that it declares, which its volumes bear too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_own_name: bool,
    /// The ports on the guest's 127.0.0.1 that port forwards may reach, each with whether it is a UDP port.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub routed_ports: BTreeSet<(u16, bool)>,
}

/// The server of one of an app's shares.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ShareServer {
    pub protocol: ShareProtocol,
    /// Host name or address.
    pub name: String,
}

/// A deployment in progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deployment {
    /// Also the ID of its snapshot.
    pub id: Uuid,
    pub cause: DeploymentCause,
    pub step: DeploymentStep,
    /// Fingerprint of the images that it has pulled.
    pub images: Option<String>,
    /// The instance's ownership epoch and run when the snapshot was requested.
    pub snapshot_run: Option<(u32, u32)>,
    /// Whether it goes on with the guest's images, because the pull has failed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub uses_local_images: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeploymentCause {
    NewProject,
    ManualUpdate,
    ScheduledUpdate,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeploymentStep {
    Install,
    Pull,
    Snapshot,
    Start,
    Verify,
}

impl Deployment {
    pub fn new(id: Uuid, cause: DeploymentCause) -> Self {
        Self {
            id,
            cause,
            step: DeploymentStep::Install,
            images: None,
            snapshot_run: None,
            uses_local_images: false,
        }
    }

    /// Returns whether it is neither changing the app, nor responsible for rolling a change back.
    pub fn can_cancel(&self) -> bool {
        self.step != DeploymentStep::Start && self.snapshot_run.is_none()
    }
}

impl AppRecord {
    /// Replaces the resources for the next deployment.
    pub fn set_resources(&mut self, resources: AppResources) {
        let in_use = self.share_servers();
        self.resources = resources;
        self.replaced_servers = &in_use - &self.submitted_servers();
    }

    /// Returns the servers from which the guest may have mounted a share.
    pub fn share_servers(&self) -> BTreeSet<ShareServer> {
        &self.submitted_servers() | &self.replaced_servers
    }

    fn submitted_servers(&self) -> BTreeSet<ShareServer> {
        let server_of = |location: &PathLocation| {
            let (protocol, name) = match location {
                PathLocation::Nfs { server, .. } => (ShareProtocol::Nfs, server.clone()),
                PathLocation::Smb { server, .. } => (ShareProtocol::Smb, server.clone()),
                PathLocation::SharedFolder { .. } => return None,
            };
            Some(ShareServer { protocol, name })
        };
        self.resources.paths.values().filter_map(server_of).collect()
    }

    /// Returns the app of a clone or an orphan, which keeps its images until the user updates it.
    #[must_use]
    pub fn for_copy(&self) -> Box<Self> {
        Box::new(Self {
            project: Arc::clone(&self.project),
            resources: self.resources.clone(),
            replaced_servers: self.replaced_servers.clone(),
            has_own_name: self.has_own_name,
            routed_ports: self.routed_ports.clone(),
            ..Self::default()
        })
    }

    /// Returns the app of the instance `id`, which replaces this one and has empty disks.
    #[must_use]
    pub fn for_reinstall(&self, id: Uuid) -> Box<Self> {
        Box::new(Self {
            settings: self.settings.clone(),
            deployment: Some(Deployment::new(id, DeploymentCause::NewProject)),
            ..*self.for_copy()
        })
    }

    /// Drops the updates that were due or running when the instance was backed up or deleted. They may be why it is restored.
    pub fn forget_updates(&mut self) {
        self.next_update_at = None;
        self.deployment
            .take_if(|deployment| deployment.cause != DeploymentCause::NewProject);
    }

    pub(super) fn to_api(&self, faults: &[AppFault]) -> AppStatus {
        AppStatus {
            settings: self.settings.clone(),
            next_update_at: self.next_update_at,
            is_deploying: self.deployment.is_some(),
            last_deployment: self.last_deployment.clone(),
            faults: if self.deployment.is_some() {
                Vec::new()
            } else {
                faults.to_vec()
            },
        }
    }
}
