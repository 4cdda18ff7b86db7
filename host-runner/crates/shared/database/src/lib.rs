//! Schema migrations for SQLite files: the agent's instance database and the desktop app's database.
//!
//! A file is backed up before each upgrade, so that the program can be downgraded again:
//!
//! ```text
//! ledger.sqlite             current database
//! ledger.sqlite.schema-1    backup from before the upgrade to schema version 2
//! ```

mod backups;
mod file_system;

use std::io;
use std::path::{Path, PathBuf};

use sqlx::migrate::{MigrateError, Migration, MigrationType, Migrator};
use sqlx::{SqlSafeStr as _, SqlitePool};

pub use file_system::journal_mode;

/// Result code for a full file system.
const SQLITE_FULL: i32 = 13;
/// Primary result code (the low byte) of all I/O errors. A full disk can cause some of them instead of
/// `SQLITE_FULL`.
const SQLITE_IOERR: i32 = 10;

/// A database could not be upgraded. The file is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum UpgradeError {
    /// A newer program has upgraded the schema beyond what this one supports.
    #[error("{}", schema_too_new_message(path, *found, *known, writer.as_deref(), copy.as_deref()))]
    SchemaTooNew {
        /// Path of the database.
        path: PathBuf,
        /// Schema version of the database.
        found: i64,
        /// Newest schema version that this program supports.
        known: i64,
        /// Name and version of the program that upgraded the schema.
        writer: Option<String>,
        /// Newest backup that this program can use.
        copy: Option<PathBuf>,
    },
    /// There is no disk space for the backup or the migration.
    #[error(
        "cannot back up and upgrade {}: the disk is full; nothing was changed; free some space and \
         start again",
        path.display()
    )]
    DiskFull {
        /// Path of the database.
        path: PathBuf,
    },
    /// The database cannot be read.
    #[error("cannot read {}", path.display())]
    Read {
        /// Path of the database.
        path: PathBuf,
        /// The underlying error.
        #[source]
        err: sqlx::Error,
    },
    /// The backup cannot be created.
    #[error("cannot back up {} to {} before upgrading its schema", path.display(), copy.display())]
    Backup {
        /// Path of the database.
        path: PathBuf,
        /// Intended path of the backup.
        copy: PathBuf,
        /// The underlying error.
        #[source]
        err: io::Error,
    },
    /// A migration failed.
    #[error("cannot upgrade the schema of {}", path.display())]
    Migrate {
        /// Path of the database.
        path: PathBuf,
        /// The underlying error.
        #[source]
        err: MigrateError,
    },
}

fn schema_too_new_message(
    path: &Path,
    found: i64,
    supported: i64,
    writer: Option<&str>,
    backup: Option<&Path>,
) -> String {
    let path = path.display();
    let writer = writer.unwrap_or("a newer version of this program");
    let alternative = backup.map_or(String::new(), |backup| {
        format!(
            ", or replace the database with its backup {}, which lacks later changes",
            backup.display()
        )
    });
    format!(
        "{path} was written by {writer} and has schema version {found}, but this program supports only \
         versions up to {supported}; reinstall the newer program{alternative}"
    )
}

/// Migrates an open database to the newest schema, backing it up first if the schema will change.
///
/// `migrations` has the SQL that leads to each schema version, from version 1. A database records the checksum of
/// each text that it has run, so a released one must never change.
///
/// `program` is this program's name and version. It is recorded for the error message of older programs.
///
/// # Errors
/// See [`UpgradeError`]. The database is unchanged after any error.
pub async fn upgrade(
    path: &Path,
    pool: &SqlitePool,
    migrations: &[&'static str],
    program: &str,
) -> Result<(), UpgradeError> {
    let migrator = migrator(migrations);
    let supported = migrator.iter().last().map_or(0, |migration| migration.version);

    let read_error = |err| UpgradeError::Read {
        path: path.to_owned(),
        err,
    };
    let found = schema_version(pool).await.map_err(read_error)?;
    match found {
        Some(found) if found > supported => {
            return Err(UpgradeError::SchemaTooNew {
                path: path.to_owned(),
                found,
                known: supported,
                writer: find_writer(pool, found).await,
                copy: backups::newest_supported(path, supported),
            });
        }
        Some(found) if found < supported => backups::create(path, pool, found).await?,
        Some(_) | None => {}
    }
    migrator.run(pool).await.map_err(|err| match err {
        MigrateError::Execute(err) | MigrateError::ExecuteMigration(err, _) if is_disk_full(&err, path) => {
            UpgradeError::DiskFull {
                path: path.to_owned(),
            }
        }
        err => UpgradeError::Migrate {
            path: path.to_owned(),
            err,
        },
    })?;
    if found != Some(supported) {
        // Best effort: without this record, an older program's error message only lacks the name.
        let _best_effort = record_writer(pool, supported, program).await;
    }
    Ok(())
}

fn migrator(migrations: &[&'static str]) -> Migrator {
    let numbered = (1..).zip(migrations).map(|(version, sql)| {
        let description = format!("schema version {version}");
        Migration::new(
            version,
            description.into(),
            MigrationType::Simple,
            sql.into_sql_str(),
            false,
        )
    });
    Migrator::with_migrations(numbered.collect())
}

/// Returns the schema version, or `None` for a new database.
async fn schema_version(pool: &SqlitePool) -> Result<Option<i64>, sqlx::Error> {
    let has_versions: bool =
        sqlx::query_scalar("SELECT EXISTS (SELECT 1 FROM sqlite_schema WHERE name = '_sqlx_migrations')")
            .fetch_one(pool)
            .await?;
    if !has_versions {
        return Ok(None);
    }
    sqlx::query_scalar("SELECT max(version) FROM _sqlx_migrations")
        .fetch_one(pool)
        .await
}

/// Records which program upgraded the schema to `version`.
async fn record_writer(pool: &SqlitePool, version: i64, program: &str) -> Result<(), sqlx::Error> {
    sqlx::query(
        "CREATE TABLE IF NOT EXISTS upgraded_by (version INTEGER NOT NULL PRIMARY KEY, program TEXT NOT NULL) STRICT",
    )
    .execute(pool)
    .await?;
    sqlx::query("INSERT OR REPLACE INTO upgraded_by (version, program) VALUES (?, ?)")
        .bind(version)
        .bind(program)
        .execute(pool)
        .await?;
    Ok(())
}

/// Returns the program that upgraded the schema to `version`, if it was recorded.
async fn find_writer(pool: &SqlitePool, version: i64) -> Option<String> {
    sqlx::query_scalar("SELECT program FROM upgraded_by WHERE version = ?")
        .bind(version)
        .fetch_one(pool)
        .await
        .ok()
}

/// Returns whether a statement failed because the database's file system is full.
pub fn is_disk_full(err: &sqlx::Error, path: &Path) -> bool {
    if let sqlx::Error::Io(io) = err {
        return io.kind() == io::ErrorKind::StorageFull;
    }
    let code = err
        .as_database_error()
        .and_then(sqlx::error::DatabaseError::code)
        .and_then(|code| code.parse::<i32>().ok());
    match code.map(|code| code & 0xff) {
        Some(SQLITE_FULL) => true,
        Some(SQLITE_IOERR) => file_system_is_full(path),
        _ => false,
    }
}

#[cfg(unix)]
fn file_system_is_full(path: &Path) -> bool {
    let dir = path.parent().unwrap_or(path);
    rustix::fs::statvfs(dir).is_ok_and(|stats| stats.f_bavail == 0)
}

#[cfg(not(unix))]
fn file_system_is_full(_path: &Path) -> bool {
    false
}
