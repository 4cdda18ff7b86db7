//! Errors of the Tiny Linux build and their remedies.

use std::io;
use std::path::PathBuf;

use api::{ApiError, ErrorCode};

use crate::images::ImageError;
use crate::sys::fs::FileError;

/// Error from building Tiny Linux. A failed build leaves nothing behind and keeps any existing image.
#[derive(Debug, thiserror::Error)]
pub enum BuildTinyError {
    #[error("the program `{program}` is not installed")]
    ProgramNotFound {
        program: &'static str,
        remedy: &'static str,
    },
    /// An installed program could not be started.
    #[error("cannot run `{program}`")]
    SpawnFailed {
        program: String,
        #[source]
        err: io::Error,
    },
    /// A program exited unsuccessfully.
    #[error("`{command}` failed: {stderr}")]
    CommandFailed {
        command: String,
        /// The tail of its stderr.
        stderr: String,
        remedy: &'static str,
    },
    #[error("`{command}` timed out after {timeout_s} s")]
    TimedOut { command: String, timeout_s: u64 },
    /// The distribution has none of the supported kernel packages.
    #[error("apt found none of the kernel packages {tried:?}")]
    NoKernelPackage { tried: Vec<String> },
    /// The packages lack something that the build needs.
    #[error("the packages {packages:?} contain no {missing}")]
    IncompletePackages {
        packages: Vec<String>,
        missing: &'static str,
    },
    /// The kernel is wrapped or compressed in an unknown way, so no guest would boot.
    #[error("the distribution's kernel contains no ARM64 Image that boots without firmware")]
    UnknownKernelFormat,
    /// A required module is neither in the packages nor built in.
    #[error("kernel {kernel} has no module {module}")]
    MissingModule {
        /// The kernel release.
        kernel: String,
        module: String,
    },
    /// `BusyBox` lacks applets that the guest needs.
    #[error("busybox at {} lacks the applets {missing:?}", path.display())]
    MissingApplets {
        path: PathBuf,
        missing: Vec<&'static str>,
    },
    #[error(transparent)]
    File(FileError),
    /// The image could not be published.
    #[error(transparent)]
    Store(#[from] ImageError),
    /// A blocking task was cancelled because the process is exiting.
    #[error("the build was interrupted")]
    Interrupted(#[source] tokio::task::JoinError),
}

impl BuildTinyError {
    pub(super) fn io(operation: &'static str, path: impl Into<PathBuf>, err: io::Error) -> Self {
        let path = path.into();
        match err.kind() {
            // Report a full disk with the same variant as the store does.
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                Self::Store(ImageError::DiskFull { path, err })
            }
            _ => Self::File(FileError { operation, path, err }),
        }
    }

    /// Converts the error to its API representation, with the remedy appended to the message.
    pub fn to_api(&self) -> ApiError {
        self.to_api_for("Tiny Linux")
    }

    pub(in crate::images) fn to_api_for(&self, product: &str) -> ApiError {
        let mut message = format!("cannot build {product}: {self}");
        if let Some(remedy) = self.remedy() {
            message.push_str("; ");
            message.push_str(remedy);
        }
        ApiError::new(ErrorCode::DownloadFailed, message)
    }

    /// Returns advice for the user, if there is any.
    pub fn remedy(&self) -> Option<&str> {
        match self {
            Self::ProgramNotFound { remedy, .. } | Self::CommandFailed { remedy, .. } => Some(remedy),
            Self::TimedOut { .. } => {
                Some("the host, its disk or its network is very slow; try again when it is less busy")
            }
            Self::NoKernelPackage { .. } => Some(
                "refresh the package lists with `sudo apt-get update`; Tiny Linux is built from Debian or Ubuntu packages",
            ),
            Self::IncompletePackages { .. } | Self::MissingModule { .. } => {
                Some("refresh the package lists with `sudo apt-get update` and try again")
            }
            Self::UnknownKernelFormat => Some("update the agent, or use an image from the catalogue"),
            Self::MissingApplets { .. } => {
                Some("install the distribution's build with `sudo apt-get install busybox-static`")
            }
            Self::Store(ImageError::DiskFull { .. }) => Some("free about 250 MB on that disk and try again"),
            Self::Store(ImageError::Busy) => Some("wait for the other build to finish"),
            Self::File(_) | Self::SpawnFailed { .. } | Self::Store(_) | Self::Interrupted(_) => None,
        }
    }
}
