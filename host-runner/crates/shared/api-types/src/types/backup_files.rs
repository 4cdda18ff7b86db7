//! Browsing the files in a backup.
//!
//! A file name is any sequence of bytes. A path in this API is therefore text in which `%`, control characters and
//! bytes that are not UTF-8 are written as `%XX`.

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::{IntoParams, ToSchema};
use uuid::Uuid;

use super::{BackupLocation, Task, Timestamp};

/// Maximum size of one chunk of a download. It can be sent within a minute at 1 Mbit/s.
pub const BACKUP_CHUNK_BYTES: usize = 4 << 20;

/// Leaves room for a suffix within the 255 bytes that file systems allow.
const LOCAL_NAME_BYTES_MAX: usize = 230;

/// Body of `PUT /v1/backup-sessions/{id}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct OpenBackup {
    /// Backup ID.
    pub backup: String,
    /// ID of the host that made the backup.
    pub machine: Uuid,
    /// Location of the backup.
    #[serde(default)]
    #[schema(required = false)]
    pub place: BackupLocation,
}

/// A backup that a host has opened for browsing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct BackupSession {
    /// The task that opens the backup.
    pub task: Task,
    /// The volumes on the backup's disks. Empty until the task has succeeded.
    pub volumes: Vec<BackupVolume>,
}

/// A partition, a logical volume or an unpartitioned disk in a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct BackupVolume {
    /// Name, such as `sda1` for the first partition of the first disk, or `vg0/root` for a logical volume.
    pub name: String,
    /// Type of the content as `blkid` names it, such as `ext4` or `crypto_LUKS`. Empty if unknown.
    pub file_system: String,
    /// File system label. May be empty.
    pub label: String,
    /// Size, in bytes.
    #[ts(type = "number")]
    pub size_bytes: u64,
    /// Why the volume cannot be browsed. `null` if it can.
    pub obstacle: Option<VolumeObstacle>,
}

/// Why a volume cannot be browsed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum VolumeObstacle {
    /// The volume is encrypted with LUKS or BitLocker.
    Encrypted,
    /// The volume is swap space.
    Swap,
    /// No file system was recognized.
    NoFileSystem,
    /// The file system is damaged, or the host's kernel does not support it.
    MountFailed,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// Query parameters of `GET /v1/backup-sessions/{id}/entries`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, IntoParams, TS)]
#[into_params(parameter_in = Query)]
pub struct BackupListingQuery {
    /// Name of the volume.
    pub volume: String,
    /// Absolute path of the directory within the volume.
    pub path: String,
    /// Number of entries to skip: the `next` of the previous page.
    #[serde(default)]
    #[param(required = false)]
    pub offset: u32,
}

/// A page of a directory in a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct BackupListing {
    /// Entries, ordered by name.
    pub entries: Vec<BackupEntry>,
    /// Number of entries in the directory.
    pub total: u32,
    /// Offset of the next page. `null` on the last page.
    pub next: Option<u32>,
}

/// An entry of a directory in a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct BackupEntry {
    /// Name for display, in which U+FFFD stands for what cannot be shown.
    pub name: String,
    /// Absolute path within the volume. `%`, control characters and bytes that are not UTF-8 are written as `%XX`.
    pub path: String,
    /// Type of the entry.
    pub kind: BackupEntryKind,
    /// Size of a regular file, in bytes.
    #[ts(type = "number | null")]
    pub size_bytes: Option<u64>,
    /// Time of the last change of the content.
    pub modified_at: Option<Timestamp>,
    /// Target of a symbolic link, for display.
    pub link_target: Option<String>,
}

/// Type of a directory entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum BackupEntryKind {
    /// A directory.
    Directory,
    /// A regular file.
    File,
    /// A symbolic link.
    Symlink,
    /// A device, a socket or a named pipe.
    Special,
    /// The entry cannot be read, or has a type added in a newer version.
    #[serde(other)]
    Unknown,
}

/// Body of `POST /v1/backup-sessions/{id}/downloads`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct StartBackupDownload {
    /// Name of the volume.
    pub volume: String,
    /// Absolute path of a regular file or a directory within the volume.
    pub path: String,
}

/// The download of a file, or of a directory as a tar archive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct BackupDownload {
    /// Download ID.
    pub id: Uuid,
    /// Suggested file name.
    pub name: String,
    /// Size, in bytes. `null` for an archive, which is written while it is read.
    #[ts(type = "number | null")]
    pub size_bytes: Option<u64>,
}

impl BackupDownload {
    /// Returns a name that is one ordinary path component on Linux, macOS and Windows. The suggested name comes from
    /// a guest, and is not trusted.
    pub fn local_name(&self) -> String {
        let is_unsafe = |character: char| character.is_control() || r#"/\:*?"<>|"#.contains(character);
        let mut name = self.name.replace(is_unsafe, "_");
        while name.len() > LOCAL_NAME_BYTES_MAX {
            name.pop();
        }
        // Windows drops trailing dots and spaces. This also disposes of `.` and `..`.
        let name = name.trim_end_matches(['.', ' ']);
        let stem = name.split('.').next().unwrap_or_default();
        let stem = stem.trim_end().to_ascii_uppercase();
        let is_device = matches!(
            stem.trim_end_matches(char::is_numeric),
            "CON" | "PRN" | "AUX" | "NUL" | "COM" | "LPT" | "CONIN$" | "CONOUT$"
        );
        if name.is_empty() || is_device {
            format!("_{name}")
        } else {
            name.to_owned()
        }
    }
}

/// Query parameters of `GET /v1/backup-sessions/{id}/downloads/{download}`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct BackupChunk {
    /// Byte offset of the chunk.
    pub at: u64,
}

/// Body of `POST /v1/backup-sessions/{id}/restores`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct RestoreBackupFile {
    /// Name of the volume.
    pub volume: String,
    /// Absolute path of a regular file, a symbolic link or a directory within the volume.
    pub path: String,
    /// Absolute path of the guest's directory that receives it. By default, the one in which it was.
    #[serde(default)]
    pub folder: Option<String>,
    /// Whether it replaces what has its name. A replaced directory is kept as `NAME.replaced-TIME`. Otherwise, if its
    /// name is taken, it gets one with the time of the backup.
    #[serde(default)]
    #[schema(required = false)]
    pub replace: bool,
}

/// The restore of a file or a directory that a host has accepted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct FileRestore {
    /// The task that carries it out.
    pub task: Task,
    /// The path that the result will have in the guest.
    pub destination: String,
}

/// How far a download has come on its way to a local folder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct BackupSaveProgress {
    /// Number of bytes received.
    #[ts(type = "number")]
    pub received_bytes: u64,
    /// Path of the local file. `null` until it is complete.
    pub path: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_name_is_one_ordinary_component() {
        let long = "长".repeat(200);
        for (name, expected) in [
            ("报告 2.txt", "报告 2.txt"),
            (".bashrc", ".bashrc"),
            ("../../x", ".._.._x"),
            ("C:\\x", "C__x"),
            ("..", "_"),
            ("", "_"),
            ("a\nb\"", "a_b_"),
            ("nul.txt", "_nul.txt"),
            ("COM1", "_COM1"),
            (long.as_str(), &long[..228]),
        ] {
            let download = BackupDownload {
                id: Uuid::nil(),
                name: name.to_owned(),
                size_bytes: None,
            };
            assert_eq!(download.local_name(), expected);
        }
    }
}
