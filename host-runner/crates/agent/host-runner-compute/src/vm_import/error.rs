//! Errors of VM imports.

use std::io;

use api::client::TransportError as _;
use api::{ApiError, ErrorCode};
use ssh_client::SshError;

use crate::compute::manager::InstanceError;
use crate::images::ImportError;
use crate::sys::blocking::BlockingTaskError;
use crate::sys::fs::FileError;

/// Why a source cannot be read or a VM cannot be imported.
#[derive(Debug, thiserror::Error)]
pub enum VmImportError {
    #[error("{reason}")]
    InvalidRequest { field: &'static str, reason: String },
    /// Connecting or logging in failed, or the connection was lost.
    #[error(transparent)]
    Connection(ApiError),
    #[error("cannot read {path}: {err}")]
    Unreadable { path: String, err: io::Error },
    /// A problem with the source or its VM, with the remedy.
    #[error("{0}")]
    Source(String),
    /// A command on the source failed, for this reason.
    #[error("a command on the source failed: {0}")]
    Command(String),
    #[error("the VM changed during the import: {0}. Leave it shut down, and import it again")]
    Changed(String),
    #[error("Proxmox VE is backing the VM up; the import continues afterwards")]
    BackupRunning,
    #[error("{0}")]
    WrongState(String),
    #[error("the import was cancelled")]
    Cancelled,
    /// The instance exists, but what was to follow the import failed.
    #[error("the VM is imported, but was not started: {0}")]
    NotStarted(ApiError),
    #[error(transparent)]
    Disk(#[from] ImportError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Instance(Box<InstanceError>),
    #[error(transparent)]
    Task(#[from] BlockingTaskError),
}

impl From<InstanceError> for VmImportError {
    fn from(error: InstanceError) -> Self {
        Self::Instance(Box::new(error))
    }
}

impl From<SshError> for VmImportError {
    fn from(error: SshError) -> Self {
        Self::Connection(error.to_api())
    }
}

impl VmImportError {
    pub(super) fn invalid(field: &'static str, reason: impl Into<String>) -> Self {
        let reason = reason.into();
        Self::InvalidRequest { field, reason }
    }

    pub(super) fn unreadable(path: &str, err: impl Into<io::Error>) -> Self {
        let (path, err) = (path.to_owned(), err.into());
        Self::Unreadable { path, err }
    }

    /// Returns whether the source may become reachable again without anyone's help.
    pub(super) fn is_transient(&self) -> bool {
        matches!(self, Self::Connection(error) if matches!(error.code, ErrorCode::Unreachable | ErrorCode::TimedOut))
    }

    pub(super) fn is_not_found(&self) -> bool {
        matches!(self, Self::Unreadable { err, .. } if err.kind() == io::ErrorKind::NotFound)
    }

    /// Converts the error to its API representation.
    pub fn to_api(&self) -> ApiError {
        let with_code = |code| ApiError::new(code, self.to_string());
        match self {
            Self::InvalidRequest { field, .. } => {
                with_code(ErrorCode::MalformedRequest).with("field", *field)
            }
            Self::Connection(error) => error.clone(),
            Self::Unreadable { err, .. } if err.kind() == io::ErrorKind::PermissionDenied => {
                with_code(ErrorCode::NotAllowed)
            }
            Self::Unreadable { .. } | Self::Source(_) | Self::Command(_) | Self::Changed(_) => {
                with_code(ErrorCode::ImportFailed)
            }
            Self::WrongState(_) | Self::BackupRunning => with_code(ErrorCode::WrongState),
            Self::Cancelled => with_code(ErrorCode::Cancelled),
            Self::NotStarted(cause) => ApiError {
                message: self.to_string(),
                ..cause.clone()
            },
            Self::Disk(error) => {
                let mut error = error.to_api();
                if error.code == ErrorCode::NoImage {
                    error.code = ErrorCode::ImportFailed;
                }
                error
            }
            Self::File(error) => error.to_api(),
            Self::Instance(error) => error.to_api(),
            Self::Task(_) => with_code(ErrorCode::Internal),
        }
    }

    /// Returns the cause and the remedy, for a note.
    pub(super) fn explanation(&self) -> String {
        let message = self.to_api().message;
        if let Self::Disk(error) = self
            && let Some(remedy) = error.remedy()
        {
            return format!("{message}; {remedy}");
        }
        message
    }
}
