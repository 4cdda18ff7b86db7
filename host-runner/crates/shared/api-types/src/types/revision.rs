//! The revision of the API, by which agents and clients of different releases know what the other would drop.

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::{BackupRetention, HostInfo, RollBack};
use crate::{ApiError, ErrorCode};

const OUTDATED_AGENT: &str = "outdated_agent";

/// Tells which members of an instance a program knows. Every release that adds one raises the number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(transparent)]
pub struct ApiRevision(pub u32);

impl ApiRevision {
    /// Release 0.4.0.
    pub const V0_4: Self = Self(5);
    /// Release 0.5.0.
    pub const V0_5: Self = Self(6);
    /// The revision of this build.
    pub const CURRENT: Self = Self::V0_5;
    /// The oldest agent that this build works with: the previous release, which a rolling update meets.
    pub const OLDEST_SUPPORTED: Self = Self::V0_4;
    /// Stands for every agent that states no revision.
    pub const UNSTATED: Self = Self(0);
}

impl HostInfo {
    /// Returns the revision of the host's agent.
    pub fn revision(&self) -> ApiRevision {
        self.api_revision.unwrap_or(ApiRevision::UNSTATED)
    }

    /// Returns whether the host's agent is recent enough for anything but its upgrade.
    pub fn is_supported(&self) -> bool {
        self.revision() >= ApiRevision::OLDEST_SUPPORTED
    }

    /// Returns whether the host keeps the Internet away from the open ports that are not public.
    pub fn limits_ports_to_lan(&self) -> bool {
        self.revision() >= ApiRevision::V0_5
    }

    /// Refuses an agent that is not [supported](Self::is_supported). `name` is how the user knows the host.
    pub fn check_supported(&self, name: &str) -> Result<(), ApiError> {
        if self.is_supported() {
            return Ok(());
        }

        let version = self.agent_version.as_str();
        let message = format!("agent {version} is no longer supported; upgrade the agent on {name}");
        Err(version_mismatch(name, OUTDATED_AGENT, message).with("version", version))
    }

    /// Refuses a rollback that is to keep the present state, if the agent would ignore that and discard it.
    pub fn check_rollback(&self, name: &str, options: &RollBack) -> Result<(), ApiError> {
        if options.discard || self.revision() >= ApiRevision::V0_5 {
            return Ok(());
        }

        let message = format!(
            "cannot keep the present state during the rollback; upgrade the agent on {name}, or discard that state"
        );
        Err(version_mismatch(name, "rollback", message))
    }

    /// Refuses a retention if the agent would prune backups that it keeps.
    pub fn check_retention(&self, name: &str, retention: BackupRetention) -> Result<(), ApiError> {
        if !retention.counts_within_a_day() || self.revision() >= ApiRevision::V0_5 {
            return Ok(());
        }

        let message = format!(
            "cannot keep hourly or latest backups: {name} would prune them; upgrade the agent on {name}"
        );
        Err(version_mismatch(name, "retention", message))
    }

    /// Refuses the backup of a single instance, if the agent cannot make one.
    pub fn check_instance_backup(&self, name: &str) -> Result<(), ApiError> {
        if self.revision() >= ApiRevision::V0_5 {
            return Ok(());
        }

        let message = format!("cannot back up a single instance; upgrade the agent on {name}, or run a job");
        Err(version_mismatch(name, "backup", message))
    }

    /// Refuses to restore a file into an instance, on the host that reads the backup and on that of the instance.
    pub fn check_file_restore(&self, name: &str) -> Result<(), ApiError> {
        if self.revision() >= ApiRevision::V0_5 {
            return Ok(());
        }

        let message = format!(
            "cannot restore a file into an instance; upgrade the agent on {name}, or download the file"
        );
        Err(version_mismatch(name, "file_restore", message))
    }

    /// Refuses a copy in a rehearsal, if the agent cannot make one.
    pub fn check_rehearsal(&self, name: &str) -> Result<(), ApiError> {
        if self.revision() >= ApiRevision::V0_5 {
            return Ok(());
        }

        let message = format!("cannot start a rehearsal; upgrade the agent on {name}");
        Err(version_mismatch(name, "rehearsal", message))
    }

    /// Refuses an LDAP directory, if the agent would not keep its users from getting a personal link.
    pub fn check_ldap(&self, name: &str) -> Result<(), ApiError> {
        if self.revision() >= ApiRevision::V0_5 {
            return Ok(());
        }

        let message = format!("cannot sign users in through an LDAP directory; upgrade the agent on {name}");
        Err(version_mismatch(name, "ldap", message))
    }

    /// Refuses a witness container, if the agent would neither reach it nor keep it in the cluster configuration.
    pub fn check_witness_container(&self, name: &str) -> Result<(), ApiError> {
        if self.revision() >= ApiRevision::V0_5 {
            return Ok(());
        }

        let message = format!("cannot use a witness container; upgrade the agent on {name}");
        Err(version_mismatch(name, "witness_container", message))
    }

    /// Returns whether the agent can carry out a batch that changes these hosts.
    pub fn can_run_batch(&self, mut hosts: impl Iterator<Item = Uuid>) -> bool {
        let peers = self.links.as_ref().map_or(&[][..], |network| &network.machines);
        let reaches = |host| host == self.id || peers.iter().any(|peer| peer.machine == host);

        self.revision() >= ApiRevision::V0_5 && hosts.all(reaches)
    }

    /// Refuses an edit for which the agent is to restart the instance, if it cannot do that.
    pub fn check_edit_with_restart(&self, name: &str) -> Result<(), ApiError> {
        if self.revision() >= ApiRevision::V0_5 {
            return Ok(());
        }

        let message = format!(
            "cannot restart an instance for a change; upgrade the agent on {name}, or stop the instance first"
        );
        Err(version_mismatch(name, "edit", message))
    }

    /// Refuses to make a new storage the default in the request that creates it, if the agent cannot do that.
    pub fn check_new_default_storage(&self, name: &str) -> Result<(), ApiError> {
        if self.revision() >= ApiRevision::V0_5 {
            return Ok(());
        }

        let message = format!(
            "cannot make a new storage the default; upgrade the agent on {name}, or set the default afterwards"
        );
        Err(version_mismatch(name, "storage", message))
    }

    /// Refuses an upload or a replacement of an image, if the agent would overwrite one of that name unasked.
    pub fn check_image_write(&self, name: &str) -> Result<(), ApiError> {
        if self.revision() >= ApiRevision::V0_5 {
            return Ok(());
        }

        let message = format!("cannot upload or replace an image; upgrade the agent on {name}");
        Err(version_mismatch(name, "image", message))
    }
}

impl ApiError {
    /// Returns whether this is the refusal of [`HostInfo::check_supported`].
    pub fn is_outdated_agent(&self) -> bool {
        self.code == ErrorCode::VersionMismatch && self.details.get("why") == Some(&OUTDATED_AGENT.into())
    }
}

fn version_mismatch(host: &str, why: &str, message: String) -> ApiError {
    ApiError::new(ErrorCode::VersionMismatch, message)
        .with("why", why)
        .with("machine", host)
}
