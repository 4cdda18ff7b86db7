//! Errors of exports.

use api::{ApiError, EXPORT_RETENTION_HOURS, ErrorCode};
use uuid::Uuid;

use crate::compute::error::InstanceError;
use crate::images::ImageError;
use crate::sys::blocking::BlockingTaskError;
use crate::sys::fs::FileError;

/// An export cannot be started, written or read.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    #[error("{field} {rule}")]
    Invalid { field: &'static str, rule: &'static str },
    #[error(
        "cannot export the instance as an OVA, because it boots its image's kernel instead of a boot loader; \
         export it for libvirt, which includes the kernel"
    )]
    NoBootLoader,
    #[error(
        "cannot export a container as a VM; run its image elsewhere, and copy its volumes with `instance exec` and tar"
    )]
    Container,
    #[error("cannot export an ARM instance as an OVA, which describes a PC; export it for libvirt")]
    ArmAsOva,
    #[error("the instance is already being exported; wait for that task, or cancel it")]
    InProgress,
    #[error(
        "export {id} not found; exports are deleted after {EXPORT_RETENTION_HOURS} hours and when the agent restarts"
    )]
    NotFound { id: Uuid },
    #[error("the export has no such file, or is not complete yet")]
    NoSuchFile,
    #[error("the instance was started or changed during the export; keep it stopped, or export a snapshot")]
    DiskChanged,
    #[error("the export was cancelled")]
    Cancelled,
    #[error(transparent)]
    Instance(#[from] InstanceError),
    #[error(transparent)]
    Image(#[from] ImageError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Thread(#[from] BlockingTaskError),
}

impl ExportError {
    /// Converts this error to its API representation.
    pub fn to_api(&self) -> ApiError {
        let with_code = |code| ApiError::new(code, self.to_string());
        match self {
            Self::Invalid { field, .. } => with_code(ErrorCode::MalformedRequest).with("field", *field),
            Self::NoSuchFile => with_code(ErrorCode::MalformedRequest).with("field", "file"),
            Self::NoBootLoader => with_code(ErrorCode::ExportFailed).with("why", "no_boot_loader"),
            Self::Container => with_code(ErrorCode::ExportFailed).with("why", "container"),
            Self::ArmAsOva => with_code(ErrorCode::ExportFailed).with("why", "architecture"),
            Self::InProgress => with_code(ErrorCode::ExportFailed).with("why", "in_progress"),
            Self::DiskChanged => with_code(ErrorCode::ExportFailed).with("why", "disk_changed"),
            Self::NotFound { id } => with_code(ErrorCode::TaskNotFound).with("id", id.to_string()),
            Self::Cancelled => with_code(ErrorCode::Cancelled),
            Self::Thread(_) => with_code(ErrorCode::Internal),
            Self::Instance(error) => error.to_api(),
            Self::Image(error) => error.to_api(),
            Self::File(error) => error.to_api(),
        }
    }
}
