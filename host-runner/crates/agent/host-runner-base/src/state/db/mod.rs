//! Instance database: persists the host's instance records in SQLite (`ledger.sqlite`).
//!
//! It uses WAL mode with `synchronous=FULL`, so an acknowledged request survives a power failure. One
//! connection is enough, since the agent is the only writer and serves reads from memory.

mod app;
mod cds;
mod container;
mod corruption;
mod disk_move;
mod mirror;
mod mirror_state;
mod record;
mod rehearsal;
mod reserve;
mod restore;
mod row;
mod vm_generation_id;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::{ApiError, ErrorCode};
use database::{UpgradeError, is_disk_full, journal_mode, upgrade};
use serde::Serialize;
use sqlx::sqlite::{SqliteConnectOptions, SqlitePool, SqlitePoolOptions, SqliteSynchronous};
use sqlx::{ConnectOptions as _, Connection as _};
use uuid::Uuid;

pub use app::{AppRecord, Deployment, DeploymentCause, DeploymentStep, ShareServer};
pub use cds::{CdBindings, cd_bindings};
pub use container::IMAGE_BINDING_KEY;
pub use disk_move::{DiskMove, DiskMovePhase};
pub use mirror::{Mirror, MirrorPhase};
pub use record::{
    DiskDisposition, GuestCapabilities, HardwareShape, IncomingMigration, InstanceIntent, InstanceRecord,
    InstanceStatus, LaunchRecord, MemoryOrigin, MigrationState, PowerState, ReinstallOrigin, ReplicationJob,
    RuntimeState, SnapshotJob, SnapshotRecord, UnixUser,
};
pub use rehearsal::{ExpiryStep, RehearsalRecord};
pub use restore::{RestorePhase, RestoreState};
pub use row::QuarantinedRow;

use self::reserve::SpaceReserve;
use self::row::read_row;

use crate::sys::clock::now;

const FILE_NAME: &str = "ledger.sqlite";
/// The SQL of each schema version, in order.
const MIGRATIONS: &[&str] = &[
    include_str!("migrations/0001_instances.sql"),
    include_str!("migrations/0002_kept_for_life.sql"),
    include_str!("migrations/0003_snapshots.sql"),
];

/// Name and version of this program, recorded with schema upgrades.
const PROGRAM: &str = concat!("host-runner ", env!("CARGO_PKG_VERSION"));

/// Error from the instance database.
#[derive(Debug, thiserror::Error)]
pub enum InstanceDbError {
    /// The database cannot be opened.
    #[error("cannot open the instance database {}", path.display())]
    Open {
        path: PathBuf,
        #[source]
        err: sqlx::Error,
    },
    /// The schema cannot be brought to the version that this agent needs.
    #[error("cannot use the instance database; running guests continue without an agent")]
    Upgrade(#[source] UpgradeError),
    /// The database's file system is full.
    #[error("the disk that holds {} is full", path.display())]
    DiskFull { path: PathBuf },
    /// An SQL statement failed.
    #[error("cannot {operation} in the instance database")]
    Statement {
        operation: &'static str,
        #[source]
        err: sqlx::Error,
    },
}

impl InstanceDbError {
    /// Converts this error to its API representation.
    pub fn to_api(&self) -> ApiError {
        match self {
            Self::DiskFull { path } => ApiError::new(
                ErrorCode::DiskFull,
                format!("{self}; free some space and try again"),
            )
            .with("path", path.display().to_string()),
            Self::Open { .. } | Self::Upgrade(_) | Self::Statement { .. } => {
                ApiError::new(ErrorCode::Internal, self.to_string())
            }
        }
    }
}

/// Contents of the instance database.
#[derive(Debug, Default)]
pub struct LoadedRows {
    /// The valid records, oldest first.
    pub records: Vec<InstanceRecord>,
    /// Rows that this version cannot parse or validate. They are left unmodified.
    pub quarantined: Vec<QuarantinedRow>,
}

/// Handle to the instance database.
#[derive(Debug, Clone)]
pub struct InstanceDb {
    pool: SqlitePool,
    path: PathBuf,
    reserve: SpaceReserve,
}

impl InstanceDb {
    /// Returns whether an agent has created its database in the state directory.
    pub fn exists(state_dir: &Path) -> bool {
        state_dir.join(FILE_NAME).exists()
    }

    /// Opens `ledger.sqlite` in the state directory, creating it if necessary, and upgrades its schema.
    ///
    /// A corrupt database is renamed and replaced with an empty one. The instances can then be recovered from
    /// their manifests.
    pub async fn open(state_dir: &Path) -> Result<Self, InstanceDbError> {
        let path = state_dir.join(FILE_NAME);
        let corruption = match Self::open_file(&path).await {
            Ok(db) => match db.check_integrity().await {
                Ok(()) => return Ok(db),
                Err(corruption) => {
                    db.close().await;
                    corruption
                }
            },
            Err(error) => corruption::describe(&error).ok_or(error)?,
        };
        let renamed_to = corruption::set_aside(&path, now()).map_err(|err| InstanceDbError::Open {
            path: path.clone(),
            err: err.into(),
        })?;
        tracing::error!(
            path = %path.display(), corruption, renamed_to = %renamed_to.display(),
            "the instance database was corrupted by a power failure or a failing disk and has been renamed; instance disks are untouched, and \
             the instances will be recovered from their manifests"
        );
        Self::open_file(&path).await
    }

    async fn open_file(path: &Path) -> Result<Self, InstanceDbError> {
        let options = SqliteConnectOptions::new()
            .filename(path)
            .create_if_missing(true)
            .journal_mode(journal_mode(path))
            .synchronous(SqliteSynchronous::Full)
            .busy_timeout(Duration::from_secs(5));
        let pool = SqlitePoolOptions::new()
            .max_connections(1)
            .acquire_timeout(Duration::from_secs(10))
            .connect_with(options)
            .await
            .map_err(|err| Self::open_error(path, err))?;
        upgrade(path, &pool, MIGRATIONS, PROGRAM)
            .await
            .map_err(InstanceDbError::Upgrade)?;
        Ok(Self {
            pool,
            path: path.to_owned(),
            reserve: SpaceReserve::for_database(path),
        })
    }

    /// Checks the whole file, since SQLite would otherwise notice a corrupt page only when it is read.
    /// Returns SQLite's description of any corruption.
    async fn check_integrity(&self) -> Result<(), String> {
        let result: Result<String, _> = sqlx::query_scalar("PRAGMA quick_check(1)")
            .fetch_one(&self.pool)
            .await;
        match result {
            Ok(result) if result == "ok" => Ok(()),
            Ok(result) => Err(result),
            // Other errors will surface on the next read.
            Err(err) => corruption::sqlite_message(&err).map_or(Ok(()), Err),
        }
    }

    fn open_error(path: &Path, err: sqlx::Error) -> InstanceDbError {
        let path = path.to_owned();
        if is_disk_full(&err, &path) {
            InstanceDbError::DiskFull { path }
        } else {
            InstanceDbError::Open { path, err }
        }
    }

    /// Reads all rows, separating valid records from invalid rows.
    pub async fn load(&self) -> Result<LoadedRows, InstanceDbError> {
        let rows = sqlx::query("SELECT * FROM instances ORDER BY created_at_ms, id")
            .fetch_all(&self.pool)
            .await
            .map_err(|err| self.statement_error("read the instances", err))?;
        let mut loaded = LoadedRows::default();
        for row in &rows {
            match read_row(row) {
                Ok(record) => loaded.records.push(record),
                Err(error) => loaded.quarantined.push(QuarantinedRow::salvage(row, error)),
            }
        }
        Ok(loaded)
    }

    /// Reads the instance names from a database of any schema version, without modifying it.
    pub async fn read_names(state_dir: &Path) -> Result<BTreeMap<Uuid, String>, InstanceDbError> {
        let operation = "read the instance names";
        let options = SqliteConnectOptions::new()
            .filename(state_dir.join(FILE_NAME))
            .read_only(true);
        let statement_error = |err| InstanceDbError::Statement { operation, err };
        let mut connection = options.connect().await.map_err(statement_error)?;
        let rows: Vec<(String, String)> = sqlx::query_as("SELECT id, name FROM instances")
            .fetch_all(&mut connection)
            .await
            .map_err(statement_error)?;
        connection.close().await.map_err(statement_error)?;
        let parse_row = |(id, name): (String, String)| Some((Uuid::parse_str(&id).ok()?, name));
        Ok(rows.into_iter().filter_map(parse_row).collect())
    }

    /// Returns the path of the database file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Inserts or updates a record in one transaction. If the disk is full, a deletion, a stop or the end of a
    /// group's access is still recorded by releasing the space reserve.
    pub async fn save(&self, record: &InstanceRecord) -> Result<(), InstanceDbError> {
        let is_stopping = !record.intent.wanted_running && record.launch.is_some();
        let frees_resources = record.intent.deleting || is_stopping;

        let result = self.write(record).await;
        let may_use_reserve = matches!(result, Err(InstanceDbError::DiskFull { .. }))
            && (frees_resources || self.leaves_its_group(record).await);
        if !may_use_reserve || !self.reserve.release() {
            return result;
        }
        self.write(record).await
    }

    /// Returns whether the stored instance is in a group, and `record` is not in that one.
    async fn leaves_its_group(&self, record: &InstanceRecord) -> bool {
        let query = "SELECT json_extract(spec, '$.placement.group') FROM instances WHERE id = ?";
        let stored = sqlx::query_scalar::<_, Option<String>>(query)
            .bind(record.id.to_string())
            .fetch_one(&self.pool)
            .await;
        stored.is_ok_and(|group| group.is_some() && group != record.spec.placement.group)
    }

    async fn write(&self, record: &InstanceRecord) -> Result<(), InstanceDbError> {
        let operation = "write an instance";
        let launch = record
            .launch
            .as_ref()
            .map(|launch| encode(launch, operation))
            .transpose()?;
        let created_by = (record.created_by.as_ref())
            .map(|login| encode(login, operation))
            .transpose()?;
        // An update never changes the creator or the creation time.
        sqlx::query(
            "INSERT INTO instances (id, name, generation, created_at_ms, made_by, spec, intent, launch, status, macs, hardware, snapshots)
             VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)
             ON CONFLICT (id) DO UPDATE SET name = excluded.name, generation = excluded.generation, spec = excluded.spec,
                 intent = excluded.intent, launch = excluded.launch, status = excluded.status, macs = excluded.macs,
                 hardware = excluded.hardware, snapshots = excluded.snapshots",
        )
        .bind(record.id.to_string())
        .bind(&record.spec.name)
        .bind(i64::from(record.generation))
        .bind(record.created_at.unix_ms())
        .bind(created_by)
        .bind(encode(&record.spec, operation)?)
        .bind(encode(&record.intent, operation)?)
        .bind(launch)
        .bind(encode(&record.status, operation)?)
        .bind(encode(&record.macs, operation)?)
        .bind(encode(&record.hardware, operation)?)
        .bind(encode(&record.snapshots, operation)?)
        .execute(&self.pool)
        .await
        .map_err(|err| self.statement_error(operation, err))?;
        Ok(())
    }

    /// Removes a record. Succeeds if it does not exist.
    pub async fn remove(&self, id: Uuid) -> Result<(), InstanceDbError> {
        match self.delete_row(id).await {
            Err(InstanceDbError::DiskFull { .. }) if self.reserve.release() => self.delete_row(id).await,
            result => {
                // The instance's disks have been removed, so there may be space for the reserve again.
                self.reserve.allocate();
                result
            }
        }
    }

    async fn delete_row(&self, id: Uuid) -> Result<(), InstanceDbError> {
        sqlx::query("DELETE FROM instances WHERE id = ?")
            .bind(id.to_string())
            .execute(&self.pool)
            .await
            .map_err(|err| self.statement_error("remove an instance", err))?;
        Ok(())
    }

    /// Closes the database, which checkpoints the write-ahead log.
    pub async fn close(&self) {
        self.pool.close().await;
    }

    fn statement_error(&self, operation: &'static str, err: sqlx::Error) -> InstanceDbError {
        if is_disk_full(&err, &self.path) {
            InstanceDbError::DiskFull {
                path: self.path.clone(),
            }
        } else {
            InstanceDbError::Statement { operation, err }
        }
    }
}

fn encode<T: Serialize>(value: &T, operation: &'static str) -> Result<String, InstanceDbError> {
    serde_json::to_string(value).map_err(|err| InstanceDbError::Statement {
        operation,
        err: sqlx::Error::Encode(Box::new(err)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::testing::{launch, record};

    #[tokio::test]
    async fn records_survive_reopening() {
        let dir = tempfile::tempdir().unwrap();
        let mut saved = record(512, 1_000);
        saved.intent.power_on();
        saved.launch = Some(launch(1, false));
        let db = InstanceDb::open(dir.path()).await.unwrap();
        db.save(&saved).await.unwrap();
        saved.generation = 2;
        db.save(&saved).await.unwrap();
        db.close().await;
        let db = InstanceDb::open(dir.path()).await.unwrap();
        assert_eq!(db.load().await.unwrap().records, [saved.clone()]);
        let names = InstanceDb::read_names(dir.path()).await.unwrap();
        assert_eq!(names.get(&saved.id), Some(&saved.spec.name));
        db.remove(saved.id).await.unwrap();
        db.remove(saved.id).await.unwrap();
        assert_eq!(db.load().await.unwrap().records, []);
    }

    #[tokio::test]
    async fn database_rejects_duplicate_names() {
        let dir = tempfile::tempdir().unwrap();
        let db = InstanceDb::open(dir.path()).await.unwrap();
        db.save(&record(16, 0)).await.unwrap();
        let error = db.save(&record(16, 0)).await.unwrap_err();
        assert!(matches!(error, InstanceDbError::Statement { .. }), "{error:?}");
    }

    /// Lists the corrupt databases that were renamed in `dir`, without their `-wal` and `-shm` files.
    fn renamed_databases(dir: &Path) -> Vec<PathBuf> {
        let is_database = |path: &PathBuf| {
            let time = path
                .extension()
                .unwrap()
                .to_str()
                .unwrap()
                .strip_prefix("damaged-");
            time.is_some_and(|time| time.parse::<u64>().is_ok())
        };
        let entries = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
        entries.filter(is_database).collect()
    }

    #[tokio::test]
    async fn corrupt_database_is_renamed_and_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ledger.sqlite");
        let db = InstanceDb::open(dir.path()).await.unwrap();
        db.save(&record(16, 0)).await.unwrap();
        db.close().await;
        let intact = std::fs::read(&path).unwrap();
        let mut torn = intact.clone();
        torn[4_096..].fill(0);
        for corrupt in [b"no database at all, but long enough to look".to_vec(), torn] {
            std::fs::write(&path, &corrupt).unwrap();
            let db = InstanceDb::open(dir.path()).await.unwrap();
            assert_eq!(db.load().await.unwrap().records, []);
            db.save(&record(16, 0)).await.unwrap();
            db.close().await;
            let renamed = renamed_databases(dir.path());
            assert_eq!(renamed.len(), 1, "{renamed:?}");
            assert_eq!(std::fs::read(&renamed[0]).unwrap(), corrupt);
            std::fs::remove_file(&renamed[0]).unwrap();
        }
        // An intact database is kept, even if it has a newer schema.
        std::fs::write(&path, &intact).unwrap();
        let db = InstanceDb::open(dir.path()).await.unwrap();
        assert_eq!(db.load().await.unwrap().records.len(), 1);
        let newer = "INSERT INTO _sqlx_migrations (version, description, success, checksum, execution_time) VALUES (99, 'n', 1, x'00', 1)";
        sqlx::query(newer).execute(&db.pool).await.unwrap();
        db.close().await;
        assert!(matches!(
            InstanceDb::open(dir.path()).await,
            Err(InstanceDbError::Upgrade(_))
        ));
        assert_eq!(renamed_databases(dir.path()), Vec::<PathBuf>::new());
    }

    #[tokio::test]
    async fn schema_1_upgrade_preserves_records_and_macs() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ledger.sqlite");
        let options = SqliteConnectOptions::new()
            .filename(&path)
            .create_if_missing(true);
        let pool = SqlitePool::connect_with(options).await.unwrap();
        sqlx::raw_sql(include_str!("../../../../../../tests/inputs/ledger-1.sql"))
            .execute(&pool)
            .await
            .unwrap();
        pool.close().await;

        let db = InstanceDb::open(dir.path()).await.unwrap();
        let loaded = db.load().await.unwrap();
        assert_eq!(loaded.quarantined, []);
        let found: Vec<_> = (loaded.records.iter())
            .map(|record| (record.spec.name.as_str(), record.macs[0].to_string()))
            .collect();
        let expected = [
            ("web-1", "52:54:00:12:34:56"),
            ("database", "52:54:00:00:00:02"),
            ("scratch", "52:54:00:12:34:56"),
            ("router", "52:54:00:2b:3c:4d"),
        ];
        assert_eq!(found, expected.map(|(name, mac)| (name, mac.to_owned())));
        assert!(
            dir.path().join("ledger.sqlite.schema-1").exists(),
            "a backup allows downgrading"
        );
        // The upgraded records round-trip.
        for record in &loaded.records {
            db.save(record).await.unwrap();
        }
        assert_eq!(db.load().await.unwrap().records, loaded.records);
    }
}
