//! The desktop app's SQLite database: hosts, settings, templates, the activity log and usage samples for
//! charts.
//!
//! Secrets are never stored here; the schema has no column for them.

mod activity;
mod host_cache;
mod hosts;
mod import_requests;
mod locations;
pub mod recorder;
mod settings;
mod shared_records;
mod templates;
mod usage;

use std::path::{Path, PathBuf};
use std::time::Duration;

use database::{UpgradeError, journal_mode, upgrade};
use sqlx::SqlitePool;
use sqlx::sqlite::{SqliteConnectOptions, SqlitePoolOptions, SqliteSynchronous};

pub use activity::{ACTIVITY_ENTRIES_MAX, NewActivityEntry};
pub use hosts::SavedHost;
pub use locations::LOCATION_RETENTION;
pub use usage::{USAGE_RETENTION, UsageSample};

/// Name of the database file in the data directory.
pub const FILE_NAME: &str = "millpond.sqlite";

/// The SQL of each schema version, in order.
const MIGRATIONS: &[&str] = &[
    include_str!("migrations/0001_machines.sql"),
    include_str!("migrations/0002_settings.sql"),
    include_str!("migrations/0003_activity.sql"),
    include_str!("migrations/0004_usage.sql"),
    include_str!("migrations/0005_draining.sql"),
    include_str!("migrations/0006_whereabouts.sql"),
    include_str!("migrations/0007_last_seen.sql"),
    include_str!("migrations/0008_templates.sql"),
    include_str!("migrations/0009_service_changes.sql"),
    include_str!("migrations/0010_import_requests.sql"),
    include_str!("migrations/0011_shared_records.sql"),
    include_str!("migrations/0012_restorations.sql"),
    include_str!("migrations/0013_field_versions.sql"),
];

/// Program name and version recorded in the database.
const WRITER_NAME: &str = concat!("Millpond ", env!("CARGO_PKG_VERSION"));

/// How long a statement waits for a concurrent writer, in this process or in another that uses the same
/// directory.
const BUSY_TIMEOUT: Duration = Duration::from_secs(5);

/// An error from the desktop app's database.
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    #[error("cannot create directory {}", path.display())]
    CreateDir {
        path: PathBuf,
        #[source]
        err: std::io::Error,
    },
    #[error("cannot open {}", path.display())]
    Open {
        path: PathBuf,
        #[source]
        err: sqlx::Error,
    },
    /// The schema cannot be upgraded to the version that this app requires.
    #[error(transparent)]
    Upgrade(#[from] UpgradeError),
    /// An SQL statement failed.
    #[error("cannot {operation}")]
    Statement {
        /// A verb phrase, such as "read the settings".
        operation: &'static str,
        #[source]
        err: sqlx::Error,
    },
    /// A stored value is invalid.
    #[error("invalid value in column {table}.{column}: {reason}")]
    Corrupt {
        table: &'static str,
        column: &'static str,
        reason: String,
    },
    #[error("cannot encode {subject} as JSON")]
    Encode {
        /// A noun phrase, such as "a template".
        subject: &'static str,
        #[source]
        err: serde_json::Error,
    },
}

/// Handle to the database. Cheap to clone.
#[derive(Debug, Clone)]
pub struct History {
    pool: SqlitePool,
}

impl History {
    /// Opens the database in `dir` and runs pending schema migrations. Creates the file and a private
    /// directory if they do not exist.
    pub async fn open(dir: &Path) -> Result<Self, HistoryError> {
        create_private_dir(dir).map_err(|err| HistoryError::CreateDir {
            path: dir.to_owned(),
            err,
        })?;
        let path = dir.join(FILE_NAME);
        let options = SqliteConnectOptions::new()
            .filename(&path)
            .create_if_missing(true)
            .foreign_keys(true)
            .journal_mode(journal_mode(&path))
            // Losing the last activity entry in a power failure is acceptable. Corruption is not, and the
            // journal prevents it.
            .synchronous(SqliteSynchronous::Normal)
            .busy_timeout(BUSY_TIMEOUT);
        let pool = SqlitePoolOptions::new()
            .max_connections(3)
            .acquire_timeout(Duration::from_secs(10))
            .connect_with(options)
            .await
            .map_err(|err| HistoryError::Open {
                path: path.clone(),
                err,
            })?;
        upgrade(&path, &pool, MIGRATIONS, WRITER_NAME).await?;
        Ok(Self { pool })
    }

    /// Flushes pending writes and closes the database.
    pub async fn close(&self) {
        self.pool.close().await;
    }
}

/// Creates a directory and its parents, accessible only to the current user. An existing directory is left
/// unchanged.
pub fn create_private_dir(dir: &Path) -> std::io::Result<()> {
    let mut builder = std::fs::DirBuilder::new();
    builder.recursive(true);
    #[cfg(unix)]
    {
        use std::os::unix::fs::DirBuilderExt as _;
        builder.mode(0o700);
    }
    builder.create(dir)
}

/// Returns a `map_err` adapter that names the failed operation.
fn cannot(operation: &'static str) -> impl FnOnce(sqlx::Error) -> HistoryError {
    move |err| HistoryError::Statement { operation, err }
}

/// Returns a `map_err` adapter that names the column containing an invalid value.
fn corrupt<E: std::fmt::Display>(
    table: &'static str,
    column: &'static str,
) -> impl FnOnce(E) -> HistoryError {
    move |reason| HistoryError::Corrupt {
        table,
        column,
        reason: reason.to_string(),
    }
}
