//! Why a remote target cannot be used, and the remedy for each cause.

use api::{PresentedHostKey, RemoteTargetFailure, RemoteTargetFault};

use crate::BackupError;
use crate::sys::fs::FileError;

/// Limit on the length of a cause, which a server may have written.
const CAUSE_CHARS_MAX: usize = 300;

/// A failed operation on a remote target.
#[derive(Debug, thiserror::Error)]
#[error("{cause}")]
pub struct RemoteError {
    pub fault: RemoteTargetFault,
    cause: String,
    host_key: Option<PresentedHostKey>,
    /// Whether the server has answered that it cannot serve requests at present.
    pub(super) is_service_failing: bool,
}

impl RemoteError {
    pub(super) fn new(fault: RemoteTargetFault, cause: impl AsRef<str>) -> Self {
        let printable = cause.as_ref().chars().filter(|character| !character.is_control());
        Self {
            fault,
            cause: printable.take(CAUSE_CHARS_MAX).collect(),
            host_key: None,
            is_service_failing: false,
        }
    }

    pub(super) fn other(cause: impl AsRef<str>) -> Self {
        Self::new(RemoteTargetFault::Unknown, cause)
    }

    pub(super) fn timed_out() -> Self {
        Self::new(RemoteTargetFault::Unreachable, "the server does not respond")
    }

    /// Returns the error for a host key that the user has yet to confirm.
    pub(super) fn host_key(fault: RemoteTargetFault, key: PresentedHostKey) -> Self {
        let cause = format!(
            "the server's host key {} is not the confirmed one",
            key.fingerprint
        );
        Self {
            host_key: Some(key),
            ..Self::new(fault, cause)
        }
    }

    /// Reclassifies the error of an operation that changes the target.
    pub(super) fn during_write(mut self) -> Self {
        if self.fault == RemoteTargetFault::AccessDenied {
            self.fault = RemoteTargetFault::ReadOnly;
        }
        self
    }

    /// Names the target that the error occurred at.
    pub(super) fn at(self, target: &str) -> BackupError {
        BackupError::Remote {
            target: target.to_owned(),
            error: Box::new(self),
        }
    }

    pub fn remedy(&self) -> &'static str {
        match self.fault {
            _ if self.is_service_failing => {
                "the service is failing or overloaded, so try again later, or check its status"
            }
            RemoteTargetFault::Unreachable => {
                "check the address, the port, the firewall and the host's proxy"
            }
            RemoteTargetFault::Certificate => {
                "use the name that the certificate was issued for, and give the target the certificate of its CA"
            }
            RemoteTargetFault::Credentials => {
                "check the access key and its secret, or install the target's public key on the SFTP server"
            }
            RemoteTargetFault::ClockSkew => "synchronize the clocks of this host and of the server",
            RemoteTargetFault::WrongRegion => "enter the bucket's region, and the endpoint of that region",
            RemoteTargetFault::BucketMissing => {
                "create the bucket, or correct its name or the addressing style"
            }
            RemoteTargetFault::FolderMissing => "create the folder on the server, or correct its path",
            RemoteTargetFault::AccessDenied => "allow the account to list and read the bucket or folder",
            RemoteTargetFault::ReadOnly => "allow the account to write and delete there",
            RemoteTargetFault::HostKeyUnconfirmed => {
                "compare the fingerprint with the server's, and confirm it"
            }
            RemoteTargetFault::HostKeyChanged => {
                "find out why it changed; if the server was reinstalled, edit the target and confirm the new key"
            }
            RemoteTargetFault::Unknown => "check the target's settings and the server's log",
        }
    }

    /// Converts the error to the result of a connection test.
    pub(super) fn into_failure(self) -> RemoteTargetFailure {
        RemoteTargetFailure {
            fault: self.fault,
            remedy: self.remedy().to_owned(),
            cause: self.cause,
            host_key: self.host_key,
        }
    }
}

impl From<FileError> for RemoteError {
    fn from(error: FileError) -> Self {
        Self::other(error.to_api().message)
    }
}
