//! Hypervisor errors and their conversion to API errors.

use std::io;
use std::path::PathBuf;

use api::{ApiError, ErrorCode, HypervisorKind};
use uuid::Uuid;

use super::describe;
use super::kvm_conflict::detect_kvm_conflict;
use crate::sys::fs::FileError;

/// Failure of a hypervisor operation.
#[derive(Debug, thiserror::Error)]
pub enum HypervisorError {
    /// A program that the hypervisor needs cannot be spawned.
    #[error("cannot run {program}")]
    Spawn {
        /// Affected hypervisor.
        hypervisor: HypervisorKind,
        /// Program name or path.
        program: String,
        /// Underlying I/O error.
        #[source]
        err: io::Error,
    },
    /// The hypervisor cannot run the instance on this host.
    #[error("{} cannot run the instance on this host: {reason}", describe(*hypervisor).name)]
    Unavailable {
        /// Affected hypervisor.
        hypervisor: HypervisorKind,
        /// The cause, as a clause.
        reason: String,
        /// Suggested fix.
        remedy: String,
    },
    /// The hypervisor process exited before the guest could run.
    #[error("{} exited during startup ({exit_status})", describe(*hypervisor).name)]
    ExitedDuringStartup {
        /// Affected hypervisor.
        hypervisor: HypervisorKind,
        /// Exit code or signal, as text.
        exit_status: String,
        /// Log tail.
        log: String,
    },
    /// A requested host port is in use.
    #[error("host port {port} is already in use; choose another or have one assigned automatically")]
    PortTaken {
        /// Host port.
        port: u16,
    },
    /// A host port cannot be bound for a port forward.
    #[error("cannot forward a host port to instance port {guest}")]
    PortForward {
        /// Guest port.
        guest: u16,
        /// Underlying I/O error.
        #[source]
        err: io::Error,
    },
    /// A port that is open to the LAN would also be open to the Internet.
    #[error(
        "cannot open instance port {guest} to the LAN alone: this host has the public address {address}, and user-mode \
         networking cannot filter clients; make the port public or private, or use pool networking"
    )]
    PortWouldBePublic {
        /// Guest port.
        guest: u16,
        /// The host's address.
        address: std::net::IpAddr,
    },
    /// passt, the guest's network backend, failed to start.
    #[error("passt, the guest's network backend, exited during startup ({exit_status})")]
    PasstExited {
        /// Exit code or signal, as text.
        exit_status: String,
        /// Log tail.
        log: String,
    },
    /// An operation timed out.
    #[error("cannot {operation} ({}): timed out after {timeout_ms} ms", describe(*hypervisor).name)]
    TimedOut {
        /// Affected hypervisor.
        hypervisor: HypervisorKind,
        /// The operation, as a verb phrase.
        operation: &'static str,
        /// The timeout in milliseconds.
        timeout_ms: u32,
    },
    /// An operation failed with an I/O or protocol error.
    #[error("cannot {operation} ({})", describe(*hypervisor).name)]
    Control {
        /// Affected hypervisor.
        hypervisor: HypervisorKind,
        /// The operation, as a verb phrase.
        operation: &'static str,
        /// Underlying I/O error.
        #[source]
        err: io::Error,
    },
    /// The hypervisor rejected a command or could not complete it.
    #[error("cannot {operation} ({}): {reason}", describe(*hypervisor).name)]
    CommandFailed {
        /// Affected hypervisor.
        hypervisor: HypervisorKind,
        /// The operation, as a verb phrase.
        operation: &'static str,
        /// The cause, usually the hypervisor's own error message.
        reason: String,
    },
    /// The control socket is served by a different guest.
    #[error("control socket {} belongs to guest {found}, expected {expected}", path.display())]
    IdentityMismatch {
        /// Path of the control socket.
        path: PathBuf,
        /// Expected instance ID.
        expected: Uuid,
        /// ID that the hypervisor reported.
        found: String,
    },
    /// The guest is paused because the file system holding its disk is full.
    #[error(
        "the disk that holds {} is full: the guest is paused and will resume automatically once space is available",
        path.display()
    )]
    DiskFull {
        /// Location of the guest's disk.
        path: PathBuf,
    },
    #[error(
        "the guest is paused, because a request to one of its disks has failed; check the storage, and the guest continues once it works"
    )]
    DiskRequestFailed,
    /// The guest is running without a network.
    #[error(
        "the guest has no network: passt, its network backend, exited and could not be restarted yet; restart the \
         instance if this persists"
    )]
    NetworkDown,
    /// The guest is running, but its frames have nowhere to go.
    #[error("the guest has no network, because its loopback-filter process exited; restart the instance")]
    LoopbackFilterExited,
    /// The guest is running, but its TPM does not respond.
    #[error(
        "the guest has lost its TPM, because swtpm exited; the TPM state is intact, so restart the instance"
    )]
    TpmExited,
    /// The guest kernel panicked during boot, and the hypervisor is still running.
    #[error(
        "the guest kernel panicked during boot; check the console for the cause, then force-stop and start the instance"
    )]
    GuestPanicked,
    /// The guest is running, but its hypervisor cannot receive commands.
    #[error(
        "cannot shut down the guest: the hypervisor's control socket is gone, possibly removed by a logout or a \
         temporary file cleaner. Shut down from inside the guest, or force-stop the instance, which cuts its power"
    )]
    ControlSocketLost,
    /// The guest's lock is held by a process that cannot be identified.
    #[error("cannot find the process that holds the lock on {}", path.display())]
    LockHolderNotFound {
        /// Path of the lock file.
        path: PathBuf,
    },
    /// A file operation failed.
    #[error(transparent)]
    File(#[from] FileError),
}

impl HypervisorError {
    /// Converts this into an API error.
    pub fn to_api(&self) -> ApiError {
        let mut message = self.to_string();
        if let Some(source) = std::error::Error::source(self) {
            message = format!("{message}: {source}");
        }
        let hypervisor_failed = |message: String| {
            let error = ApiError::new(ErrorCode::EngineFailed, message);
            match self.hypervisor() {
                Some(hypervisor) => error.with("engine", describe(hypervisor).wire_name),
                None => error,
            }
        };
        match self {
            Self::Spawn {
                err,
                program,
                hypervisor,
            } if err.kind() == io::ErrorKind::NotFound => ApiError::new(
                ErrorCode::NoEngine,
                format!("{program} is not installed on this host"),
            )
            .with("remedy", (describe(*hypervisor).install_hint)(program)),
            Self::Unavailable { remedy, .. } => {
                ApiError::new(ErrorCode::NoEngine, message).with("remedy", remedy.as_str())
            }
            Self::ExitedDuringStartup { log, .. } | Self::PasstExited { log, .. } => {
                if let Some((conflict, remedy)) = detect_kvm_conflict(log) {
                    return hypervisor_failed(format!("{message}: {conflict}"))
                        .with("log", log.as_str())
                        .with("remedy", remedy);
                }
                let reason = log.lines().last().unwrap_or("no log output").to_owned();
                hypervisor_failed(format!("{message}: {reason}")).with("log", log.as_str())
            }
            Self::PortTaken { port } => {
                ApiError::new(ErrorCode::PortTaken, message).with("port", u32::from(*port))
            }
            Self::PortForward { err, .. } if err.kind() == io::ErrorKind::AddrNotAvailable => {
                let remedy = "bring up the host's loopback interface: `sudo ip link set lo up`";
                hypervisor_failed(format!("{message}; {remedy}")).with("remedy", remedy)
            }
            Self::PortForward { err, .. } if err.kind() == io::ErrorKind::PermissionDenied => {
                let remedy = "choose a host port of 1024 or above, or have one assigned automatically";
                hypervisor_failed(format!("{message}; {remedy}")).with("remedy", remedy)
            }
            Self::PortWouldBePublic { guest, address } => ApiError::new(ErrorCode::NoNetwork, message)
                .with("why", "public_address")
                .with("port", u32::from(*guest))
                .with("address", address.to_string()),
            Self::TimedOut { timeout_ms, .. } => {
                ApiError::new(ErrorCode::TimedOut, message).with("deadline_ms", *timeout_ms)
            }
            Self::DiskFull { path } => {
                ApiError::new(ErrorCode::DiskFull, message).with("path", path.display().to_string())
            }
            Self::GuestPanicked => ApiError::new(ErrorCode::GuestPanicked, message),
            Self::File(error) => error.to_api(),
            Self::Spawn { .. }
            | Self::PortForward { .. }
            | Self::Control { .. }
            | Self::CommandFailed { .. }
            | Self::IdentityMismatch { .. }
            | Self::NetworkDown
            | Self::LoopbackFilterExited
            | Self::TpmExited
            | Self::DiskRequestFailed
            | Self::ControlSocketLost
            | Self::LockHolderNotFound { .. } => hypervisor_failed(message),
        }
    }

    /// Returns whether the hypervisor itself failed, so that another may be tried. False if the fault lies
    /// with the instance, or if its guest may still be running.
    pub fn allows_fallback(&self) -> bool {
        match self {
            Self::Spawn { .. }
            | Self::Unavailable { .. }
            | Self::ExitedDuringStartup { .. }
            | Self::PasstExited { .. }
            | Self::TimedOut { .. }
            | Self::Control { .. }
            | Self::CommandFailed { .. } => true,
            Self::PortTaken { .. }
            | Self::PortForward { .. }
            | Self::PortWouldBePublic { .. }
            | Self::IdentityMismatch { .. }
            | Self::DiskFull { .. }
            | Self::NetworkDown
            | Self::GuestPanicked
            | Self::LoopbackFilterExited
            | Self::TpmExited
            | Self::DiskRequestFailed
            | Self::ControlSocketLost
            | Self::LockHolderNotFound { .. }
            | Self::File(_) => false,
        }
    }

    /// Returns whether the control socket is missing or has no listener, in which case retrying is pointless.
    pub fn is_control_socket_lost(&self) -> bool {
        let lost_kinds = [io::ErrorKind::NotFound, io::ErrorKind::ConnectionRefused];
        matches!(self, Self::Control { err, .. } if lost_kinds.contains(&err.kind()))
    }

    /// Returns the affected hypervisor, if the error concerns one.
    fn hypervisor(&self) -> Option<HypervisorKind> {
        match self {
            Self::Spawn { hypervisor, .. }
            | Self::Unavailable { hypervisor, .. }
            | Self::ExitedDuringStartup { hypervisor, .. }
            | Self::TimedOut { hypervisor, .. }
            | Self::Control { hypervisor, .. }
            | Self::CommandFailed { hypervisor, .. } => Some(*hypervisor),
            Self::PasstExited { .. } | Self::NetworkDown => Some(HypervisorKind::Microvm),
            Self::PortTaken { .. }
            | Self::PortForward { .. }
            | Self::PortWouldBePublic { .. }
            | Self::IdentityMismatch { .. }
            | Self::DiskFull { .. }
            | Self::GuestPanicked
            | Self::LoopbackFilterExited
            | Self::TpmExited
            | Self::DiskRequestFailed
            | Self::ControlSocketLost
            | Self::LockHolderNotFound { .. }
            | Self::File(_) => None,
        }
    }
}
