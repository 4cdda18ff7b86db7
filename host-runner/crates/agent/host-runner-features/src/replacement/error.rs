//! Why a host replacement or a quorum recovery cannot start, or is waiting.

use api::{ApiError, ErrorCode};

#[derive(Debug, thiserror::Error)]
pub enum ReplacementError {
    #[error("a host cannot replace itself; send the request to the new host")]
    SameHost,
    #[error("{host} is busy with another replacement or recovery; wait for its task, or cancel it")]
    Busy { host: String },
    #[error("{host} is not connected to the other hosts; join it to the cluster network")]
    OffNetwork { host: String },
    #[error("{host} does not respond; reconnect it, or confirm that it is powered off for good")]
    Unreachable { host: String },
    #[error("HA has no quorum; bring the voting hosts back, or recover the quorum first")]
    NoQuorum,
    #[error("too few other hosts vote to do without {host}; bring back or add a host, or disable HA")]
    VoteNeeded { host: String },
    #[error("{host} does not vote yet: {reason}")]
    NotVoting { host: String, reason: String },
    #[error("no other host can take {instances} from {host}; make room, or remove what ties them to it")]
    Stranded { host: String, instances: String },
    #[error(
        "{instances} can leave {host} only with a restart; shut them down, or migrate them with a restart first"
    )]
    NeedsRestart { host: String, instances: String },
    #[error("cannot migrate {instances}: {reason}")]
    MigrationFailed { instances: String, reason: String },
    #[error("cannot fail over {instances}: {reason}")]
    FailoverFailed { instances: String, reason: String },
    #[error("no other host can store the replica of {instances}; add a host, or disable its replication")]
    NoReplicaHost { instances: String },
    #[error("the replicas of {instances} are not complete, or HA does not protect them yet")]
    Unprotected { instances: String },
    #[error(
        "nothing would back up {instances} afterwards; choose another new host, or first give them a backup job whose target is not their new host"
    )]
    EndsBackups { instances: String },
    #[error("the outcome differs from the preview: {reason}; correct that, or request the replacement again")]
    UnannouncedLoss { reason: String },
    #[error("HA is disabled, so there is no quorum to recover")]
    HaDisabled,
    #[error("HA has quorum, so there is nothing to recover; replace the failed host instead")]
    HasQuorum,
    #[error("{host} responds, so it has not failed")]
    HostResponds { host: String },
    #[error("the voting host {host} does not respond; reconnect it, or name it as failed")]
    VoterUnaccounted { host: String },
}

impl From<ReplacementError> for ApiError {
    fn from(error: ReplacementError) -> Self {
        use ReplacementError as E;
        let api_error = Self::new(ErrorCode::ReplacementFailed, error.to_string());
        let (why, host, instances, reason) = match error {
            E::SameHost => ("same_host", None, None, None),
            E::Busy { host } => ("busy", Some(host), None, None),
            E::OffNetwork { host } => ("off_network", Some(host), None, None),
            E::Unreachable { host } => ("unreachable", Some(host), None, None),
            E::NoQuorum => ("no_quorum", None, None, None),
            E::VoteNeeded { host } => ("vote_needed", Some(host), None, None),
            E::NotVoting { host, reason } => ("not_voting", Some(host), None, Some(reason)),
            E::Stranded { host, instances } => ("stranded", Some(host), Some(instances), None),
            E::NeedsRestart { host, instances } => ("needs_restart", Some(host), Some(instances), None),
            E::MigrationFailed { instances, reason } => {
                ("migration_failed", None, Some(instances), Some(reason))
            }
            E::FailoverFailed { instances, reason } => {
                ("failover_failed", None, Some(instances), Some(reason))
            }
            E::NoReplicaHost { instances } => ("no_replica_host", None, Some(instances), None),
            E::Unprotected { instances } => ("unprotected", None, Some(instances), None),
            E::EndsBackups { instances } => ("ends_backups", None, Some(instances), None),
            E::UnannouncedLoss { reason } => ("unannounced_loss", None, None, Some(reason)),
            E::HaDisabled => ("ha_disabled", None, None, None),
            E::HasQuorum => ("has_quorum", None, None, None),
            E::HostResponds { host } => ("host_responds", Some(host), None, None),
            E::VoterUnaccounted { host } => ("voter_unaccounted", Some(host), None, None),
        };
        let details = [("host", host), ("instances", instances), ("reason", reason)];
        let details = details.into_iter().filter_map(|(key, value)| Some((key, value?)));
        details.fold(api_error.with("why", why), |error, (key, value)| {
            error.with(key, value)
        })
    }
}
