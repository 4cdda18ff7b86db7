//! Errors of operations on physical disks.

use api::{ApiError, ErrorCode, Mib};

/// Why a physical disk cannot be listed, erased or mounted.
#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    #[error("only an agent that runs as root can manage disks; install the package millpond-agent")]
    NotRoot,
    #[error("this host has no disk {id:?}; `millpondctl disk list` shows its disks")]
    NotFound { id: String },
    #[error("choose one disk, or two different ones for a mirror")]
    WrongCount,
    #[error("cannot erase disk {id}: {reason}")]
    InUse { id: String, reason: String },
    #[error("disk {id} has data ({found}); to erase it for good, confirm with {id}")]
    Unconfirmed { id: String, found: String },
    #[error("disk {id} has {size}, but needs at least {needed}")]
    TooSmall { id: String, size: Mib, needed: Mib },
    #[error("disk {id} has no storage that this host could attach")]
    NoStorage { id: String },
    #[error("cannot replace a disk of {storage}: {reason}")]
    NoReplacement { storage: String, reason: &'static str },
    #[error("its disk is missing; connect it, and it is mounted again")]
    Missing,
    #[error(
        "its file system has become read-only after an error; check the disk and the kernel log, then reboot"
    )]
    ReadOnly,
    #[error("{program} has failed: {reason}")]
    Program { program: &'static str, reason: String },
}

impl DiskError {
    /// Converts this to an API error.
    pub fn to_api(&self) -> ApiError {
        let with_code = |code| ApiError::new(code, self.to_string());
        let conflict = |why| with_code(ErrorCode::WrongState).with("why", why);

        match self {
            Self::NotRoot => conflict("disk_needs_root"),
            Self::NotFound { .. } | Self::WrongCount => {
                with_code(ErrorCode::InvalidName).with("field", "disks")
            }
            Self::InUse { id, .. } => conflict("disk_in_use").with("disk", id.as_str()),
            Self::Unconfirmed { id, .. } => conflict("disk_has_data").with("disk", id.as_str()),
            Self::TooSmall { id, needed, .. } => conflict("disk_too_small")
                .with("disk", id.as_str())
                .with("needed_mib", *needed),
            Self::NoStorage { .. }
            | Self::NoReplacement { .. }
            | Self::Missing
            | Self::ReadOnly
            | Self::Program { .. } => conflict("disk_failed"),
        }
    }
}
