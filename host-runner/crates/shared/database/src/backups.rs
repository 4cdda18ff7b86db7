//! Backups of a database from before each schema upgrade. Only the newest few are retained.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use sqlx::SqlitePool;

use crate::{UpgradeError, is_disk_full};

const BACKUPS_RETAINED: usize = 3;

/// Returns the path of the backup for a schema version.
fn backup_path(path: &Path, version: i64) -> PathBuf {
    with_suffix(path, &format!(".schema-{version}"))
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

/// Durably backs up the database as of its last committed transaction, including the write-ahead log.
pub(crate) async fn create(path: &Path, pool: &SqlitePool, version: i64) -> Result<(), UpgradeError> {
    let backup = backup_path(path, version);
    let partial = with_suffix(&backup, ".new");
    let result = match vacuum_into(pool, &partial).await {
        Ok(()) => commit(&partial, &backup).map_err(|err| backup_error(path, &backup, sqlx::Error::Io(err))),
        Err(err) => Err(backup_error(path, &backup, err)),
    };
    if result.is_err() {
        // Remove the partial file, which may be what filled the file system.
        let _best_effort = std::fs::remove_file(&partial);
        return result;
    }
    prune(path);
    Ok(())
}

fn backup_error(path: &Path, backup: &Path, err: sqlx::Error) -> UpgradeError {
    if is_disk_full(&err, path) {
        return UpgradeError::DiskFull {
            path: path.to_owned(),
        };
    }
    UpgradeError::Backup {
        path: path.to_owned(),
        copy: backup.to_owned(),
        err: match err {
            sqlx::Error::Io(err) => err,
            err => io::Error::other(err),
        },
    }
}

async fn vacuum_into(pool: &SqlitePool, partial: &Path) -> Result<(), sqlx::Error> {
    match std::fs::remove_file(partial) {
        Err(err) if err.kind() != io::ErrorKind::NotFound => return Err(err.into()),
        _ => {}
    }
    let name = partial.to_str().ok_or_else(|| {
        let reason = "SQLite requires file names in UTF-8";
        sqlx::Error::Io(io::Error::new(io::ErrorKind::InvalidFilename, reason))
    })?;
    sqlx::query("VACUUM INTO ?").bind(name).execute(pool).await?;
    Ok(())
}

/// Syncs a complete backup and renames it into place. SQLite does not sync the output of `VACUUM INTO`.
fn commit(partial: &Path, backup: &Path) -> io::Result<()> {
    File::options().write(true).open(partial)?.sync_all()?;
    std::fs::rename(partial, backup)?;
    #[cfg(unix)]
    if let Some(dir) = backup.parent() {
        File::open(dir)?.sync_all()?;
    }
    Ok(())
}

/// Returns the schema versions that have a backup, newest first.
fn versions(path: &Path) -> Vec<i64> {
    let (Some(dir), Some(name)) = (path.parent(), path.file_name().and_then(|name| name.to_str())) else {
        return Vec::new();
    };
    let prefix = format!("{name}.schema-");
    let mut versions: Vec<i64> = std::fs::read_dir(dir)
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|entry| entry.file_name().to_str()?.strip_prefix(&prefix)?.parse().ok())
        .collect();
    versions.sort_unstable_by(|a, b| b.cmp(a));
    versions
}

/// Returns the newest backup whose schema version is at most `supported`.
pub(crate) fn newest_supported(path: &Path, supported: i64) -> Option<PathBuf> {
    let version = versions(path).into_iter().find(|version| *version <= supported)?;
    Some(backup_path(path, version))
}

fn prune(path: &Path) {
    for version in versions(path).into_iter().skip(BACKUPS_RETAINED) {
        // A surplus backup is harmless, and the next upgrade retries.
        let _best_effort = std::fs::remove_file(backup_path(path, version));
    }
}
