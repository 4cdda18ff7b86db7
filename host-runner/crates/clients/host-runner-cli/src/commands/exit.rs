//! Exit statuses by class of error. `docs/automation.md` documents them, so they must not change.

use std::process::ExitCode;

use api::ErrorCode;

use super::CommandError;
use super::client::RequestError;
use super::connect::ConnectError;
use super::lookup::LookupError;

/// Why a command failed, as its exit status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum ExitStatus {
    Failed = 1,
    /// Also clap's status.
    Usage = 2,
    /// Also the status of `plan` for an instance that cannot be placed.
    NoCapacity = 3,
    NotFound = 4,
    Refused = 5,
    Unreachable = 6,
    NotPermitted = 7,
    TimedOut = 8,
}

impl From<ExitStatus> for ExitCode {
    fn from(status: ExitStatus) -> Self {
        Self::from(status as u8)
    }
}

impl ExitStatus {
    pub(super) fn from_error(error: &CommandError) -> Self {
        match error {
            CommandError::Request(error) => Self::from_request_error(error),
            CommandError::NoSuchStorage { .. } | CommandError::NoSuchRemote { .. } => Self::NotFound,
            CommandError::FoldersNeedRoot => Self::NotPermitted,
            _ => Self::Failed,
        }
    }

    fn from_request_error(error: &RequestError) -> Self {
        match error {
            RequestError::Agent { err, .. } => Self::from_code(err.to_api().code),
            RequestError::NoAgent(ConnectError::Connect { err, .. })
                if err.kind() == std::io::ErrorKind::PermissionDenied =>
            {
                Self::NotPermitted
            }
            RequestError::NoAgent(_) => Self::Unreachable,
            RequestError::Failed(error) => Self::from_code(error.code),
            RequestError::Name(LookupError::NotFound { .. }) | RequestError::StackNotFound { .. } => {
                Self::NotFound
            }
            RequestError::Name(LookupError::Ambiguous { .. })
            | RequestError::InvalidService(_)
            | RequestError::InvalidHardware(_)
            | RequestError::InvalidTemplate(_) => Self::Usage,
            RequestError::TaskState { .. } => Self::Refused,
            _ => Self::Failed,
        }
    }

    fn from_code(code: ErrorCode) -> Self {
        match code {
            ErrorCode::InsufficientMemory
            | ErrorCode::InsufficientDisk
            | ErrorCode::TooManyVcpus
            | ErrorCode::PlacementRule
            | ErrorCode::LanNetworkMissing
            | ErrorCode::QuotaExceeded
            | ErrorCode::DiskFull => Self::NoCapacity,
            ErrorCode::Unreachable
            | ErrorCode::HostKeyUnknown
            | ErrorCode::HostKeyChanged
            | ErrorCode::AgentMissing => Self::Unreachable,
            ErrorCode::TimedOut | ErrorCode::ShutdownTimedOut => Self::TimedOut,
            // Unlike their HTTP statuses suggest: the object may exist although an older agent lacks the
            // endpoint, and a failed backup was not refused.
            ErrorCode::NoSuchEndpoint | ErrorCode::Cancelled | ErrorCode::BackupFailed => Self::Failed,
            _ => match code.http_status() {
                400 | 413 | 422 => Self::Usage,
                403 => Self::NotPermitted,
                404 => Self::NotFound,
                409 => Self::Refused,
                _ => Self::Failed,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_codes_have_the_documented_statuses() {
        for (code, status) in [
            (ErrorCode::Internal, 1),
            (ErrorCode::NoSuchEndpoint, 1),
            (ErrorCode::BackupFailed, 1),
            (ErrorCode::InvalidName, 2),
            (ErrorCode::InsufficientMemory, 3),
            (ErrorCode::SnapshotNotFound, 4),
            (ErrorCode::WrongState, 5),
            (ErrorCode::Unreachable, 6),
            (ErrorCode::AuthenticationFailed, 7),
            (ErrorCode::TimedOut, 8),
        ] {
            assert_eq!(ExitStatus::from_code(code) as u8, status, "{code:?}");
        }
    }
}
