//! Why an image is not imported, and what to do about it.

use std::error::Error as _;
use std::io;
use std::path::{Path, PathBuf};

use api::{ApiError, ErrorCode};

use super::QEMU_IMG;
use crate::images::ImageError;

/// Why an image was not imported.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// Nothing to boot.
    #[error("nothing can boot this image: it has neither a kernel nor a disk")]
    NothingToBoot,
    /// What only a kernel reads.
    #[error("the initial RAM file system is for a kernel, and there is none")]
    InitrdAlone,
    /// Neither a kernel nor a boot loader.
    #[error(
        "nothing can boot this image: it has no kernel, and {disk} has no boot loader, neither for BIOS nor for UEFI"
    )]
    NoBootLoader {
        /// The disk.
        disk: String,
    },
    /// A file that was named cannot be read.
    #[error("cannot {operation} {}", path.display())]
    Source {
        /// What was attempted.
        operation: &'static str,
        /// The file.
        path: PathBuf,
        /// What the system said.
        #[source]
        err: io::Error,
    },
    /// The stream broke off.
    #[error("the disk did not arrive whole")]
    Stream(#[source] io::Error),
    /// Something writes to the file.
    #[error("{} is in use: {by} writes to it", path.display())]
    InUse {
        /// The file.
        path: PathBuf,
        /// The process.
        by: String,
    },
    /// The file is not what it was at the beginning.
    #[error("{} changed while it was read", path.display())]
    Changed {
        /// The file.
        path: PathBuf,
    },
    /// A file is not what it was named as, or nothing that can be imported.
    #[error("{file} is {found}")]
    Unfit {
        /// The file.
        file: String,
        /// What it is instead.
        found: String,
        /// What to do about it.
        remedy: &'static str,
    },
    /// A disk is not whole without another file.
    #[error("{disk} is no whole disk: it rests on another file, {named:?}")]
    RestsOn {
        /// The disk.
        disk: String,
        /// The other file, as the disk names it.
        named: String,
    },
    /// An archive has more than one disk.
    #[error("{archive} has {} disks, and an image has one: {}", disks.len(), disks.join(", "))]
    SeveralDisks {
        /// The archive.
        archive: String,
        /// The disks in it.
        disks: Vec<String>,
    },
    /// The disk is larger than any that is taken.
    #[error("{disk} is a disk of more than {} TiB", super::DISK_BYTES_MAX >> 40)]
    TooLarge {
        /// The disk.
        disk: String,
    },
    /// A word of the image breaks a rule.
    #[error("the image cannot be described like this: {0}")]
    Words(String),
    /// What converts disks is not there.
    #[error("{disk} has to be converted, and {QEMU_IMG} cannot be started")]
    NoConverter {
        /// The disk.
        disk: String,
        /// What the system said.
        #[source]
        err: io::Error,
    },
    /// A disk cannot be converted.
    #[error("{QEMU_IMG} cannot read {disk}: {said}")]
    Convert {
        /// The disk.
        disk: String,
        /// What it said.
        said: String,
    },
    /// Whoever watched has ended it.
    #[error("the import was cancelled")]
    Cancelled,
    /// The store refused.
    #[error(transparent)]
    Store(#[from] ImageError),
}

impl ImportError {
    /// What to do about it, where that is known.
    pub fn remedy(&self) -> Option<&'static str> {
        match self {
            Self::NothingToBoot => {
                Some("give a kernel with --kernel, or a disk that boots by itself with --disk")
            }
            Self::InitrdAlone => Some("give the kernel with --kernel"),
            Self::NoBootLoader { .. } => {
                Some("give its kernel with --kernel, or name the disk that the system is installed on")
            }
            Self::Source { err, .. } => match err.kind() {
                io::ErrorKind::NotFound => Some("check the path"),
                io::ErrorKind::PermissionDenied => Some("let this user read the file"),
                _ => None,
            },
            Self::Stream(_) => Some("send it again"),
            Self::InUse { .. } => {
                Some("stop what uses it, such as a virtual machine or a download, and import it then")
            }
            Self::Changed { .. } => Some("stop what writes to it, and import it again"),
            Self::Unfit { remedy, .. } => Some(remedy),
            Self::RestsOn { .. } => Some(
                "give that file, too, with --with; or make one disk of them first, as by `qemu-img convert -O qcow2 DISK WHOLE`",
            ),
            Self::SeveralDisks { .. } => Some(
                "unpack it with `tar -xf` or `unzip`, and give the disk that the system starts from with --disk",
            ),
            Self::TooLarge { .. } => Some("make the disk smaller where it was made"),
            Self::NoConverter { .. } => Some("install it: `sudo apt-get install qemu-utils`"),
            Self::Convert { .. } => Some(
                "compare its checksum with the one where it came from; if it is right, convert it to qcow2 with what made it",
            ),
            Self::Store(ImageError::DiskFull { .. }) => {
                Some("free some space, or choose another folder with --state-dir")
            }
            Self::Words(_) | Self::Cancelled | Self::Store(_) => None,
        }
    }
}

impl ImportError {
    /// The error as it crosses the wire.
    pub fn to_api(&self) -> ApiError {
        if let Self::Store(error) = self {
            return error.to_api();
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

/// A failed operation on a file that somebody named.
pub(super) fn source<'a>(
    operation: &'static str,
    path: &'a Path,
) -> impl Fn(io::Error) -> ImportError + use<'a> {
    move |err| ImportError::Source {
        operation,
        path: path.to_owned(),
        err,
    }
}

/// A file that is not what it should be.
pub(super) fn unfit(
    file: impl std::fmt::Display,
    found: impl Into<String>,
    remedy: &'static str,
) -> ImportError {
    ImportError::Unfit {
        file: file.to_string(),
        found: found.into(),
        remedy,
    }
}
