//! Distinguishes a corrupt instance database from one that is only inaccessible, and renames the corrupt
//! file.

use std::io;
use std::path::{Path, PathBuf};

use api::Timestamp;
use database::UpgradeError;
use sqlx::error::DatabaseError;

use super::InstanceDbError;

/// The primary result codes `SQLITE_CORRUPT` and `SQLITE_NOTADB`, found in the low byte of an extended code.
const CORRUPTION_CODES: [i32; 2] = [11, 26];

/// Returns a description of the corruption, or `None` if `error` has another cause.
pub(super) fn describe(error: &InstanceDbError) -> Option<String> {
    match error {
        InstanceDbError::Open { err, .. } | InstanceDbError::Upgrade(UpgradeError::Read { err, .. }) => {
            sqlite_message(err)
        }
        _ => None,
    }
}

/// Returns SQLite's message if `err` reports corruption.
pub(super) fn sqlite_message(err: &sqlx::Error) -> Option<String> {
    let error = err.as_database_error()?;
    let code: i32 = error.code().and_then(|code| code.parse().ok())?;
    CORRUPTION_CODES
        .contains(&(code & 0xff))
        .then(|| DatabaseError::message(error).to_owned())
}

/// Renames the database and its `-wal` and `-shm` files to an unused name, so that they remain available for
/// inspection. Returns the new path.
pub(super) fn set_aside(path: &Path, now: Timestamp) -> io::Result<PathBuf> {
    let suffix = format!(".damaged-{}", now.unix_ms());
    for sidecar in ["-wal", "-shm", ""] {
        let (from, to) = (
            with_suffix(path, sidecar),
            with_suffix(path, &format!("{suffix}{sidecar}")),
        );
        match std::fs::rename(&from, to) {
            Err(err) if err.kind() == io::ErrorKind::NotFound && !sidecar.is_empty() => {}
            result => result?,
        }
    }
    Ok(with_suffix(path, &suffix))
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}
