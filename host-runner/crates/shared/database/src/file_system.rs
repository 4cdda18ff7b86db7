//! Selects the SQLite journal mode that is safe on a database's file system.

use std::path::Path;

use sqlx::sqlite::SqliteJournalMode;

/// statfs(2) magic numbers of network file systems: NFS, the SMB variants, AFS, 9P, Ceph and FUSE (for
/// example `sshfs`).
#[cfg(target_os = "linux")]
const NETWORK_FILE_SYSTEMS: [i64; 8] = [
    0x6969,
    0xff53_4d42,
    0xfe53_4d42,
    0x517b,
    0x5346_414f,
    0x0102_1997,
    0x00c3_6400,
    0x6573_5546,
];

/// Returns the journal mode for a database at `path`.
///
/// The write-ahead log is faster, but relies on memory shared by all processes that have the file open. Two
/// computers with the same network home directory would corrupt it, so network file systems use the rollback
/// journal, which needs only locks. Source: sqlite.org, "Write-Ahead Logging".
pub fn journal_mode(path: &Path) -> SqliteJournalMode {
    if is_shared(path.parent().unwrap_or(path)) {
        SqliteJournalMode::Delete
    } else {
        SqliteJournalMode::Wal
    }
}

#[cfg(target_os = "linux")]
fn is_shared(dir: &Path) -> bool {
    #[expect(
        clippy::useless_conversion,
        reason = "the type of `f_type` depends on the architecture"
    )]
    let magic = |stats: rustix::fs::StatFs| i64::from(stats.f_type);
    rustix::fs::statfs(dir).is_ok_and(|stats| NETWORK_FILE_SYSTEMS.contains(&magic(stats)))
}

#[cfg(not(target_os = "linux"))]
fn is_shared(_folder: &Path) -> bool {
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_disk_uses_write_ahead_log() {
        let dir = tempfile::tempdir().unwrap();
        assert!(matches!(
            journal_mode(&dir.path().join("a.sqlite")),
            SqliteJournalMode::Wal
        ));
    }
}
