//! Why an update cannot start, is waiting, or has failed.

use api::{ApiError, ErrorCode};

/// An obstacle to an update. `host` is a host's name, and `hosts` and `instances` are lists of names.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UpdateError {
    #[error("{host} does not respond; check its power and network connection")]
    Unreachable { host: String },
    #[error("{host} is suspended; wake it, or update only the other hosts")]
    Suspended { host: String },
    #[error(
        "{host} is not connected to the coordinating host by the cluster network; join both to it, or update only the other hosts"
    )]
    OffNetwork { host: String },
    #[error(
        "a rolling update needs release 0.4.0 or later on every host; first upgrade the agent on {hosts}, in the desktop app or from its package"
    )]
    OutdatedAgents { hosts: String },
    #[error("{host} cannot reach all other hosts on the cluster network")]
    Disconnected { host: String },
    #[error("HA is not ready on {host}, so a reboot could cost the pool its quorum")]
    NoQuorum { host: String },
    #[error("{host} has a storage or power problem; resolve its alerts first")]
    Unhealthy { host: String },
    #[error("the replicas of {instances} have not caught up")]
    ReplicasBehind { instances: String },
    #[error("{host} is executing a plan or migrating an instance")]
    Migrating { host: String },
    #[error("{host} is busy with another update")]
    Busy { host: String },
    #[error(
        "{instances} cannot be migrated off {host}; stop them, make room on another host, or allow downtime"
    )]
    Stranded { host: String, instances: String },
    #[error("{instances} can leave {host} only with a restart; shut them down, or allow downtime")]
    NeedsRestart { host: String, instances: String },
    #[error("{instances} did not start again on {host}")]
    NotRestarted { host: String, instances: String },
    #[error("the agent on {host} cannot upgrade packages: it must run as root and have apt, dnf or zypper")]
    NoPackageManager { host: String },
    #[error(
        "the agent on {host} was not installed by root from a package or an archive; update it the way it was installed"
    )]
    UnmanagedAgent { host: String },
    #[error(
        "{host} does not trust a host with a newer agent; run `sudo host-runner update trust` on it once, or update its agent in the desktop app"
    )]
    Untrusted { host: String },
    #[error("nothing to do: no selected host can get a newer agent; upgrade the packages or reboot")]
    NothingToDo,
    #[error("{host} is rebooting")]
    Rebooting { host: String },
    #[error("cannot migrate {instances}: {reason}")]
    MigrationFailed { instances: String, reason: String },
    #[error("cannot upgrade the packages of {host}: {reason}")]
    PackagesFailed { host: String, reason: String },
    #[error("cannot update the agent of {host}: {reason}")]
    AgentFailed { host: String, reason: String },
    #[error("cannot reboot {host}: {reason}")]
    RebootFailed { host: String, reason: String },
}

impl From<UpdateError> for ApiError {
    fn from(error: UpdateError) -> Self {
        let api_error = Self::new(ErrorCode::UpdateFailed, error.to_string());
        let (why, host, instances, reason) = match error {
            UpdateError::Unreachable { host } => ("unreachable", Some(host), None, None),
            UpdateError::Suspended { host } => ("suspended", Some(host), None, None),
            UpdateError::OffNetwork { host } => ("off_network", Some(host), None, None),
            UpdateError::OutdatedAgents { hosts } => ("outdated_agent", Some(hosts), None, None),
            UpdateError::Disconnected { host } => ("disconnected", Some(host), None, None),
            UpdateError::NoQuorum { host } => ("no_quorum", Some(host), None, None),
            UpdateError::Unhealthy { host } => ("unhealthy", Some(host), None, None),
            UpdateError::ReplicasBehind { instances } => ("replicas_behind", None, Some(instances), None),
            UpdateError::Migrating { host } => ("migrating", Some(host), None, None),
            UpdateError::Busy { host } => ("busy", Some(host), None, None),
            UpdateError::NeedsRestart { host, instances } => {
                ("needs_restart", Some(host), Some(instances), None)
            }
            UpdateError::Stranded { host, instances } => ("stranded", Some(host), Some(instances), None),
            UpdateError::NotRestarted { host, instances } => {
                ("not_restarted", Some(host), Some(instances), None)
            }
            UpdateError::NoPackageManager { host } => ("no_package_manager", Some(host), None, None),
            UpdateError::UnmanagedAgent { host } => ("unmanaged_agent", Some(host), None, None),
            UpdateError::Untrusted { host } => ("untrusted", Some(host), None, None),
            UpdateError::NothingToDo => ("nothing_to_do", None, None, None),
            UpdateError::Rebooting { host } => ("rebooting", Some(host), None, None),
            UpdateError::MigrationFailed { instances, reason } => {
                ("migration_failed", None, Some(instances), Some(reason))
            }
            UpdateError::PackagesFailed { host, reason } => {
                ("packages_failed", Some(host), None, Some(reason))
            }
            UpdateError::AgentFailed { host, reason } => ("agent_failed", Some(host), None, Some(reason)),
            UpdateError::RebootFailed { host, reason } => ("reboot_failed", Some(host), None, Some(reason)),
        };
        let details = [("host", host), ("instances", instances), ("reason", reason)];
        details
            .into_iter()
            .filter_map(|(key, value)| Some((key, value?)))
            .fold(api_error.with("why", why), |error, (key, value)| {
                error.with(key, value)
            })
    }
}
