//! The host that has the VMs to import: this one, or an SSH server.
//!
//! Everything here blocks, because the readers of disks and archives do. Use it on a dedicated thread.

mod file_server;
mod link;
mod local;
mod ssh;

use std::time::Duration;

pub use self::local::LocalHost;
pub use self::ssh::SshHost;
use super::error::VmImportError;
use crate::images::FileSlice;

/// Time for which a source may stay silent.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(120);
/// Time limit for undoing something on a source.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(20);
/// Starts every script. A shell without a login often lacks the administration tools in its `PATH`.
const SCRIPT_PROLOGUE: &str = "export LC_ALL=C PATH=\"$PATH:/usr/sbin:/sbin\"\n";

/// What a path refers to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileKind {
    File,
    BlockDevice,
    Folder,
    Other,
}

/// Metadata of a file on a source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileInfo {
    /// The path as it was asked for.
    pub path: String,
    /// The path without symbolic links.
    pub real_path: String,
    pub kind: FileKind,
    pub size: u64,
    /// The space that the file occupies.
    pub allocated: u64,
    /// Changes when a regular file is written to.
    pub stamp: String,
}

/// Read-only access to a source.
pub trait SourceHost {
    /// Runs a POSIX shell script and returns its output. Fails if the script does.
    fn run(&self, script: &str) -> Result<Vec<u8>, VmImportError>;

    /// Runs a script even if the import is cancelled, and only logs a failure.
    fn clean_up(&self, script: &str);

    /// Examines an absolute path, following symbolic links.
    fn stat(&self, path: &str) -> Result<FileInfo, VmImportError>;

    /// Opens a regular file or a block device.
    fn open(&self, file: &FileInfo) -> Result<FileSlice, VmImportError>;

    /// Fails if the connection was lost or the work was cancelled, which explains any other error.
    fn check_connection(&self) -> Result<(), VmImportError>;
}

/// Returns the error for a script that failed.
fn script_error(stderr: &str) -> VmImportError {
    let cause = stderr.lines().rfind(|line| !line.trim().is_empty());
    VmImportError::Command(cause.unwrap_or("it gave no reason").to_owned())
}
