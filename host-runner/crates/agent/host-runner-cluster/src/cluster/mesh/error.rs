//! Errors of the cluster network and the ingress gateway.

use api::{ApiError, ErrorCode};

use crate::host::HostError;
use crate::network::NetworkError;
use crate::sys::fs::FileError;

/// Why a cluster network or ingress gateway operation failed.
#[derive(Debug, thiserror::Error)]
pub enum ClusterNetworkError {
    /// The cluster network has no instance addresses to route to.
    #[error("pool networking is not available on this host")]
    NoPoolNetworking,
    /// The pool network's route would conflict with another network.
    #[error("another network on this host overlaps the pool network {pool}/16")]
    RouteConflict {
        /// The pool's network address.
        pool: std::net::Ipv4Addr,
    },
    /// The peer API server cannot listen.
    #[error("cannot listen on TCP port {port} in the cluster network: {reason}")]
    PortInUse {
        /// The TCP port.
        port: u16,
        /// The operating system's error.
        reason: String,
    },
    /// The ingress gateway's configuration is invalid.
    #[error(
        "invalid ingress configuration: expected private addresses, valid WireGuard keys and at most {} distinct ports",
        api::INGRESS_PORTS_MAX
    )]
    InvalidIngressConfig,
    /// An ingress gateway cannot be a pool member.
    #[error("this host is an ingress gateway, which pool members do not trust")]
    IsIngressGateway,
    /// An ingress gateway is typically a rented server, so it must hold no instance data.
    #[error("a host with instances cannot be an ingress gateway")]
    HasInstances,
    /// A trusted pool member cannot also be an ingress gateway.
    #[error("a trusted member of a cluster network cannot be an ingress gateway")]
    AlreadyJoined,
    /// Peers could not use this value as an endpoint.
    #[error("{hostname:?} is neither a host name nor an address")]
    InvalidHostname {
        /// The rejected value.
        hostname: String,
    },
    /// No port is free for WireGuard.
    #[error("UDP ports {first} to {last} are all in use")]
    NoFreePort {
        /// Start of the port range.
        first: u16,
        /// End of the port range, inclusive.
        last: u16,
    },
    /// Neither the kernel nor wireguard-go can create the interface.
    #[error("cannot create the WireGuard interface")]
    WireGuardUnavailable(#[source] NetworkError),
    /// The interface exists, but a request to it failed.
    #[error("cannot configure WireGuard: {reason}")]
    WireGuard {
        /// WireGuard's error.
        reason: String,
    },
    /// A certificate or its key cannot be generated or loaded.
    #[error("cannot generate or load this host's certificate: {reason}")]
    Certificate {
        /// The TLS library's error.
        reason: String,
    },
    /// The host's network cannot be configured.
    #[error(transparent)]
    Network(#[from] NetworkError),
    /// A file cannot be read or written.
    #[error(transparent)]
    File(#[from] FileError),
    /// The cluster configuration cannot be read or written.
    #[error(transparent)]
    ClusterConfig(#[from] HostError),
}

impl ClusterNetworkError {
    /// Returns what the administrator can do about the error.
    fn remedy(&self) -> Option<&'static str> {
        match self {
            Self::NoPoolNetworking => Some(
                "it needs an agent that runs as root, such as that of the package millpond-agent; if this one does, \
                 run `millpondctl doctor` for details",
            ),
            Self::WireGuardUnavailable(_) => {
                Some("use Linux 5.6 or later, which includes WireGuard, or install wireguard-go")
            }
            Self::HasInstances => Some("migrate or delete its instances first"),
            Self::AlreadyJoined => Some("remove the host from the cluster network first"),
            Self::IsIngressGateway => Some("disable the ingress gateway first"),
            Self::NoFreePort { .. } => Some("stop a program that uses one of them"),
            Self::PortInUse { .. } => {
                Some("stop the program that uses the port, or leave the cluster network and join it again")
            }
            Self::RouteConflict { .. } => {
                Some("disconnect the other network (a VPN, for example) before joining")
            }
            _ => None,
        }
    }

    /// Returns a stable reason code for the errors that clients describe in their own words.
    fn reason_code(&self) -> Option<&'static str> {
        match self {
            // Only a failure of `ip` means that WireGuard is missing; wireguard-go may also be installed and
            // fail.
            Self::WireGuardUnavailable(NetworkError::CommandFailed { program: "ip", .. }) => {
                Some("no_wireguard")
            }
            Self::HasInstances => Some("occupied"),
            Self::AlreadyJoined => Some("linked"),
            _ => None,
        }
    }

    /// Converts the error to its API representation.
    pub fn to_api(&self) -> ApiError {
        let mut message = self.to_string();
        let mut cause = std::error::Error::source(self);
        while let Some(error) = cause {
            message.extend([": ", &error.to_string()]);
            cause = error.source();
        }
        let remedy = self.remedy();
        if let Some(remedy) = remedy {
            message.extend(["; ", remedy]);
        }
        let error = match self {
            Self::InvalidHostname { .. } => {
                ApiError::new(ErrorCode::OutOfRange, message).with("field", "hosts")
            }
            Self::InvalidIngressConfig => ApiError::new(ErrorCode::OutOfRange, message).with("field", "door"),
            Self::File(error) => error.to_api(),
            _ => ApiError::new(ErrorCode::LinkFailed, message),
        };
        let error = self
            .reason_code()
            .map_or(error.clone(), |code| error.with("why", code));
        remedy.map_or(error.clone(), |remedy| error.with("remedy", remedy))
    }
}
