use std::io;

use api::{ApiError, ErrorCode, STORE_MACHINES_MAX, STORE_MACHINES_MIN};

use super::members::Version;
use crate::files::FileError;
use crate::host::HostError;
use crate::links::LinkError;

const UPGRADE_ETCD: &str = "upgrade its distribution (Ubuntu 24.04, Debian 12 or later), or install a newer etcd as /usr/local/bin/etcd";

/// Why the pool's store cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// So many machines do not keep it.
    #[error(
        "{STORE_MACHINES_MIN}, 5 or {STORE_MACHINES_MAX} machines keep what the pool decides by, and not {given}: as long as most of them are there, it does"
    )]
    Count {
        /// How many were given.
        given: usize,
    },
    /// A machine that is to keep it is not linked with this one.
    #[error("{machine} is not linked with the others")]
    NotLinked {
        /// What people call it.
        machine: String,
    },
    /// Others keep it already.
    #[error("other machines keep the pool's store already; end that first")]
    KeptByOthers,
    /// It is to keep it in the place of another machine, and the others do not know that yet.
    #[error("the machines that keep the pool's store have not taken this one in yet")]
    NotTakenIn,
    /// The others speak a version that this machine's etcd does not.
    #[error(
        "this machine has etcd {own}, and the others speak {spoken}: it cannot help them decide before its system is upgraded"
    )]
    TooOld {
        /// This machine's.
        own: Version,
        /// The store's.
        spoken: Version,
    },
    /// The host's etcd is older than any that works.
    #[error(
        "cannot run the cluster store on {host}: it has etcd {found}, and {minimum} or newer is required; {UPGRADE_ETCD}",
        minimum = Version::MINIMUM
    )]
    UnsupportedEtcd {
        /// The host's name.
        host: String,
        /// The installed version.
        found: Version,
    },
    /// The kernel does not say for how long it has been running.
    #[error("this machine has no clock that goes on while it sleeps")]
    NoClock,
    /// The program is not there, and cannot be had.
    #[error("etcd cannot be installed: {said}")]
    NotInstalled {
        /// Why.
        said: String,
    },
    /// It does not start.
    #[error("etcd does not start")]
    Start(#[source] io::Error),
    /// None of its machines answers.
    #[error("the pool's store does not answer: {said}")]
    Silent {
        /// What came of the last try.
        said: String,
    },
    /// One has answered what makes no sense.
    #[error("the pool's store answers something else than etcd does")]
    Answer(#[from] serde_json::Error),
    /// A certificate cannot be used.
    #[error(transparent)]
    Link(#[from] LinkError),
    /// A file cannot be read or written.
    #[error(transparent)]
    File(#[from] FileError),
    /// What the machine knows of its pool cannot be read or written.
    #[error(transparent)]
    Pool(#[from] HostError),
}

impl StoreError {
    /// The error as it crosses the wire.
    pub fn to_api(&self) -> ApiError {
        match self {
            Self::Count { .. } => {
                ApiError::new(ErrorCode::OutOfRange, self.to_string()).with("field", "machines")
            }
            Self::NotLinked { .. } => {
                let remedy = "link the machines first: Link machines… in the pool's panel";
                ApiError::new(ErrorCode::LinkFailed, format!("{self}; {remedy}")).with("remedy", remedy)
            }
            Self::UnsupportedEtcd { host, found } => ApiError::new(ErrorCode::WrongState, self.to_string())
                .with("why", "etcd_too_old")
                .with("host", host.as_str())
                .with("found", found.to_string())
                .with("minimum", Version::MINIMUM.to_string())
                .with("remedy", UPGRADE_ETCD),
            Self::Link(error) => error.to_api(),
            Self::File(error) => error.to_api(),
            Self::KeptByOthers => ApiError::new(ErrorCode::WrongState, self.to_string()),
            Self::Silent { .. } => ApiError::new(ErrorCode::Unreachable, self.to_string()),
            _ => ApiError::new(ErrorCode::Internal, self.to_string()),
        }
    }
}
