//! Errors of the cluster store (etcd).

use std::io;

use api::{ApiError, ErrorCode, STORE_HOSTS_MAX, STORE_HOSTS_MIN};

use super::members::EtcdVersion;
use crate::cluster::mesh::ClusterNetworkError;
use crate::host::HostError;
use crate::sys::fs::FileError;

const UPGRADE_REMEDY: &str = "upgrade its distribution (Ubuntu 24.04, Debian 12 or later), or install a newer etcd as /usr/local/bin/etcd";

/// Why a cluster store operation failed.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The number of members is not supported.
    #[error(
        "the cluster store needs {STORE_HOSTS_MIN}, 5 or {STORE_HOSTS_MAX} distinct hosts, not {count}; it has a quorum while a majority of them is up"
    )]
    InvalidMemberCount {
        /// The number of distinct hosts requested.
        count: usize,
    },
    /// A member has not joined the cluster network.
    #[error("{host} has not joined the cluster network")]
    NotJoined {
        /// The host's name.
        host: String,
    },
    /// The store already has different members.
    #[error("the cluster store already runs on other hosts; disable it first")]
    AlreadyEnabled,
    /// This host is to replace a member, but etcd has not added it yet.
    #[error("this host has not been added to the etcd cluster yet")]
    NotAdded,
    /// This host's etcd is older than the cluster's version.
    #[error(
        "cannot join the cluster store: this host has etcd {local}, but the cluster runs {cluster}; if this lasts, upgrade the host's operating system, or disable HA and enable it again"
    )]
    OlderThanCluster {
        /// The installed version.
        local: EtcdVersion,
        /// The cluster's version.
        cluster: EtcdVersion,
    },
    /// The host's etcd is older than the minimum supported version.
    #[error(
        "cannot run the cluster store on {host}: it has etcd {found}, and {minimum} or newer is required; {UPGRADE_REMEDY}",
        minimum = EtcdVersion::MINIMUM
    )]
    UnsupportedEtcd {
        /// The host's name.
        host: String,
        /// The installed version.
        found: EtcdVersion,
    },
    /// The address of a witness container cannot be parsed.
    #[error(
        "cannot add the witness container: its address must be a name or an IP address, with an optional port, such as 192.168.1.5 or nas:7777"
    )]
    InvalidWitnessAddress,
    /// The store has no quorum without the witness container.
    #[error(
        "cannot remove or replace the witness container: HA would lose its quorum; bring back or replace the voting host that is down, or disable HA"
    )]
    WitnessNeeded,
    /// The container was given something else than a join code.
    #[error(
        "cannot start the witness: its join code is incomplete; copy the whole Compose file from the console"
    )]
    InvalidWitnessCode,
    /// The container cannot listen, or handle signals.
    #[error("cannot start the witness: {0}")]
    WitnessStart(io::Error),
    /// The kernel does not report the time since boot.
    #[error("this host has no clock that advances during suspend")]
    NoClock,
    /// etcd is missing and its installation failed.
    #[error("cannot install etcd: {reason}")]
    NotInstalled {
        /// The installation error.
        reason: String,
    },
    /// The etcd process cannot be spawned.
    #[error("cannot start etcd")]
    Start(#[source] io::Error),
    /// The etcd process has exited.
    #[error("etcd exited unexpectedly: {output}")]
    Exited {
        /// The reason, as far as it is known.
        output: String,
    },
    /// No member responded successfully.
    #[error("the cluster store is unreachable: {reason}")]
    Unreachable {
        /// The error of the last attempt.
        reason: String,
    },
    /// A member's response cannot be parsed.
    #[error("invalid response from etcd")]
    InvalidResponse(#[from] serde_json::Error),
    /// A certificate cannot be used.
    #[error(transparent)]
    ClusterNetwork(#[from] ClusterNetworkError),
    /// A file cannot be read or written.
    #[error(transparent)]
    File(#[from] FileError),
    /// The cluster configuration cannot be read or written.
    #[error(transparent)]
    ClusterConfig(#[from] HostError),
}

impl StoreError {
    /// Converts the error to its API representation.
    pub fn to_api(&self) -> ApiError {
        match self {
            Self::InvalidMemberCount { .. } => {
                ApiError::new(ErrorCode::OutOfRange, self.to_string()).with("field", "machines")
            }
            Self::NotJoined { .. } => {
                let remedy = "join the hosts first: choose \"Join cluster network…\" in the pool's panel";
                ApiError::new(ErrorCode::LinkFailed, format!("{self}; {remedy}")).with("remedy", remedy)
            }
            Self::UnsupportedEtcd { host, found } => ApiError::new(ErrorCode::WrongState, self.to_string())
                .with("why", "etcd_too_old")
                .with("host", host.as_str())
                .with("found", found.to_string())
                .with("minimum", EtcdVersion::MINIMUM.to_string())
                .with("remedy", UPGRADE_REMEDY),
            Self::ClusterNetwork(error) => error.to_api(),
            Self::File(error) => error.to_api(),
            Self::InvalidWitnessAddress => ApiError::new(ErrorCode::MalformedRequest, self.to_string())
                .with("field", "address")
                .with("why", "witness_address"),
            Self::WitnessNeeded => {
                ApiError::new(ErrorCode::WrongState, self.to_string()).with("why", "witness_needed")
            }
            Self::AlreadyEnabled => ApiError::new(ErrorCode::WrongState, self.to_string()),
            Self::Unreachable { .. } => ApiError::new(ErrorCode::Unreachable, self.to_string()),
            _ => ApiError::new(ErrorCode::Internal, self.to_string()),
        }
    }
}
