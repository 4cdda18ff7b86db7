//! Import errors and their remedies.

use std::error::Error as _;
use std::io;
use std::path::{Path, PathBuf};

use api::{ApiError, ErrorCode};

use super::QEMU_IMG;
use crate::images::ImageError;
use crate::sys::fs::{FileError, file_error};
use crate::sys::packages::install_remedy;

/// Error from an image import.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    #[error("the image is not bootable: it has neither a kernel nor a disk")]
    NothingToBoot,
    #[error("an initrd requires a kernel")]
    InitrdWithoutKernel,
    #[error("the image is not bootable: it has no kernel, and {disk} has no boot loader for BIOS or UEFI")]
    NoBootLoader { disk: String },
    /// An input file cannot be read.
    #[error(transparent)]
    InputIo(FileError),
    #[error("the disk stream was interrupted")]
    Stream(#[source] io::Error),
    /// Another process has the input file open for writing.
    #[error("{} is in use: {writer} has it open for writing", path.display())]
    InUse {
        path: PathBuf,
        /// Name and ID of the process.
        writer: String,
    },
    #[error("{} changed while it was being read", path.display())]
    InputChanged { path: PathBuf },
    /// A file has the wrong type or an unsupported format, or is corrupt.
    #[error("{file} is {description}")]
    InvalidInput {
        file: String,
        /// Completes the sentence "FILE is …".
        description: String,
        remedy: &'static str,
    },
    /// The disk refers to a backing file, data file or extent that was not supplied or cannot be used.
    #[error("{disk} is incomplete: it depends on another file, {reference:?}")]
    MissingDependency {
        disk: String,
        /// The path as recorded in the disk.
        reference: String,
    },
    #[error("{archive} contains {} disks, but an image can have only one: {}", disks.len(), disks.join(", "))]
    MultipleDisks { archive: String, disks: Vec<String> },
    #[error("{disk} exceeds the maximum disk size of {} TiB", super::DISK_BYTES_MAX >> 40)]
    TooLarge { disk: String },
    /// The title or another manifest field is invalid.
    #[error("invalid image metadata: {0}")]
    InvalidMetadata(String),
    /// `qemu-img` cannot be started.
    #[error("cannot run {QEMU_IMG} to convert {disk}")]
    ConverterUnavailable {
        disk: String,
        #[source]
        err: io::Error,
    },
    /// `qemu-img` failed on the disk.
    #[error("{QEMU_IMG} cannot read {disk}: {reason}")]
    ConversionFailed { disk: String, reason: String },
    #[error(transparent)]
    Container(container_image::ContainerImageError),
    /// The progress callback cancelled the import.
    #[error("the import was cancelled")]
    Cancelled,
    #[error(transparent)]
    Store(#[from] ImageError),
}

impl ImportError {
    /// Returns advice for the user, if there is any.
    pub fn remedy(&self) -> Option<&'static str> {
        match self {
            Self::NothingToBoot => Some("specify a kernel with --kernel, or a bootable disk with --disk"),
            Self::InitrdWithoutKernel => Some("specify the kernel with --kernel"),
            Self::NoBootLoader { .. } => {
                Some("specify its kernel with --kernel, or use the disk that contains the operating system")
            }
            Self::InputIo(FileError { err, .. }) => match err.kind() {
                io::ErrorKind::NotFound => Some("check the path"),
                io::ErrorKind::PermissionDenied => Some("give this user read access to the file"),
                _ => None,
            },
            Self::Stream(_) => Some("send it again"),
            Self::InUse { .. } => {
                Some("stop the process that uses it, such as a VM or a download, then import it again")
            }
            Self::InputChanged { .. } => Some("stop the process that writes to it, then import it again"),
            Self::InvalidInput { remedy, .. } => Some(remedy),
            Self::MissingDependency { .. } => Some(
                "supply that file with --extra-file, or flatten the disk first, for example with `qemu-img convert -O qcow2 DISK OUTPUT`",
            ),
            Self::MultipleDisks { .. } => {
                Some("extract it with `tar -xf` or `unzip`, and specify the boot disk with --disk")
            }
            Self::TooLarge { .. } => Some("shrink the disk with the tool that created it"),
            Self::ConverterUnavailable { .. } => {
                Some(install_remedy!("install it with", apt: "qemu-utils", dnf: "qemu-img"))
            }
            Self::ConversionFailed { .. } => Some(
                "verify it against the published checksum; if that matches, convert it to qcow2 with the tool that created it",
            ),
            Self::Store(ImageError::DiskFull { .. }) => {
                Some("free some space, or choose another directory with --state-dir")
            }
            Self::InvalidMetadata(_) | Self::Container(_) | Self::Cancelled | Self::Store(_) => None,
        }
    }
}

impl ImportError {
    /// Converts the error to its API representation.
    pub fn to_api(&self) -> ApiError {
        match self {
            Self::Store(error) => return error.to_api(),
            Self::Container(error) => return error.to_api(),
            _ => {}
        }
        let mut message = self.to_string();
        if let Some(cause) = self.source() {
            message = format!("{message}: {cause}");
        }
        let code = match self {
            Self::Cancelled => ErrorCode::Cancelled,
            _ => ErrorCode::NoImage,
        };
        let error = ApiError::new(code, message);
        match self.remedy() {
            Some(remedy) => error.with("remedy", remedy),
            None => error,
        }
    }
}

/// Returns a closure that wraps an I/O error on an input file.
pub(super) fn input_io_error<'a>(
    operation: &'static str,
    path: &'a Path,
) -> impl Fn(io::Error) -> ImportError + use<'a> {
    move |err| ImportError::InputIo(file_error(operation, path)(err))
}

/// Creates an [`ImportError::InvalidInput`] error, which reads "`file` is `description`".
pub(super) fn invalid_input(
    file: impl std::fmt::Display,
    description: impl Into<String>,
    remedy: &'static str,
) -> ImportError {
    ImportError::InvalidInput {
        file: file.to_string(),
        description: description.into(),
        remedy,
    }
}
