//! Tests of opening a database that an older or newer program has written.

#![expect(clippy::unwrap_used, reason = "test helpers panic if their setup fails")]

use std::path::Path;

use database::{UpgradeError, upgrade};
use sqlx::SqlitePool;
use sqlx::sqlite::{SqliteConnectOptions, SqliteJournalMode};

const STATEMENTS: [&str; 6] = [
    "CREATE TABLE pets (name TEXT NOT NULL)",
    "ALTER TABLE pets ADD COLUMN legs INTEGER NOT NULL DEFAULT 4",
    "ALTER TABLE pets ADD COLUMN colour TEXT",
    "ALTER TABLE pets ADD COLUMN age INTEGER",
    "ALTER TABLE pets ADD COLUMN owner TEXT",
    "ALTER TABLE pets ADD COLUMN food TEXT",
];

async fn open(path: &Path) -> SqlitePool {
    let options = SqliteConnectOptions::new()
        .filename(path)
        .create_if_missing(true)
        .journal_mode(SqliteJournalMode::Wal);
    SqlitePool::connect_with(options).await.unwrap()
}

async fn open_and_upgrade(path: &Path, version: usize) -> Result<SqlitePool, UpgradeError> {
    let pool = open(path).await;
    let name = format!("pets 0.{version}");
    upgrade(path, &pool, &STATEMENTS[..version], &name).await?;
    Ok(pool)
}

async fn names(pool: &SqlitePool) -> Vec<String> {
    sqlx::query_scalar("SELECT name FROM pets")
        .fetch_all(pool)
        .await
        .unwrap()
}

fn files(dir: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(dir).unwrap();
    let mut names: Vec<String> = entries
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .filter(|name| !name.ends_with("-wal") && !name.ends_with("-shm"))
        .collect();
    names.sort();
    names
}

#[tokio::test]
async fn upgrade_makes_backup_that_older_program_can_open() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("pets.sqlite");
    let old = open_and_upgrade(&path, 1).await.unwrap();
    assert_eq!(
        files(dir.path()),
        ["pets.sqlite"],
        "a new database needs no backup"
    );
    // Leave the connection open, so that this row exists only in the write-ahead log.
    sqlx::query("INSERT INTO pets VALUES ('Rex')")
        .execute(&old)
        .await
        .unwrap();
    let new = open_and_upgrade(&path, 2).await.unwrap();
    assert_eq!(names(&new).await, ["Rex"]);
    assert_eq!(files(dir.path()), ["pets.sqlite", "pets.sqlite.schema-1"]);
    drop((old, new));
    open_and_upgrade(&path, 2).await.unwrap();
    assert_eq!(files(dir.path()).len(), 2, "an unchanged schema needs no backup");

    let backup = open_and_upgrade(&dir.path().join("pets.sqlite.schema-1"), 1)
        .await
        .unwrap();
    assert_eq!(names(&backup).await, ["Rex"]);
}

#[tokio::test]
async fn only_newest_backups_are_retained() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("pets.sqlite");
    for version in 1..=6 {
        open_and_upgrade(&path, version).await.unwrap();
    }
    let expected = [
        "pets.sqlite",
        "pets.sqlite.schema-3",
        "pets.sqlite.schema-4",
        "pets.sqlite.schema-5",
    ];
    assert_eq!(files(dir.path()), expected);
}

#[tokio::test]
async fn newer_schema_is_rejected_with_writer_and_remedy() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("pets.sqlite");
    open_and_upgrade(&path, 2).await.unwrap();
    open_and_upgrade(&path, 3).await.unwrap();
    let error = open_and_upgrade(&path, 2).await.unwrap_err().to_string();
    for fragment in [
        "was written by pets 0.3",
        "has schema version 3, but this program supports only versions up to 2",
        "reinstall the newer program, or replace the database with its backup",
        "pets.sqlite.schema-2, which lacks later changes",
    ] {
        assert!(error.contains(fragment), "{fragment}: {error}");
    }
    open_and_upgrade(&path, 3).await.unwrap();
}

#[tokio::test]
async fn failed_backup_leaves_database_unchanged() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("pets.sqlite");
    open_and_upgrade(&path, 1).await.unwrap();
    // Block the temporary path with a non-empty directory, which can be neither removed nor overwritten.
    std::fs::create_dir_all(dir.path().join("pets.sqlite.schema-1.new/x")).unwrap();
    let error = open_and_upgrade(&path, 2).await.unwrap_err();
    assert!(matches!(error, UpgradeError::Backup { .. }), "{error:?}");
    open_and_upgrade(&path, 1).await.unwrap();
}
