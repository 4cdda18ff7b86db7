//! Tests of the desktop app's database (retention, ordering, permissions and schema upgrades), and of the
//! instance names derived from it.

use api::{Mib, Timestamp};
use millpond_backend::contract::{ActivityKind, ThemeChoice};
use millpond_backend::history::{
    ACTIVITY_ENTRIES_MAX, FILE_NAME, History, HistoryError, LOCATION_RETENTION, NewActivityEntry,
    USAGE_RETENTION, UsageSample,
};
use millpond_backend::pool::InstanceLocation;
use pool_ops::create::next_name;
use proptest::prelude::*;
use sqlx::SqlitePool;
use sqlx::sqlite::SqliteConnectOptions;
use uuid::Uuid;

fn at(ms: i64) -> Timestamp {
    Timestamp::from_unix_ms(1_800_000_000_000 + ms).expect("valid timestamp")
}

fn entry(number: u32) -> NewActivityEntry {
    NewActivityEntry {
        at: at(i64::from(number)),
        kind: ActivityKind::HostConnected,
        host: Some(format!("machine-{number}")),
        instance: None,
        instance_id: Some(Uuid::from_u128(u128::from(number))),
        duration_ms: Some(number),
        restoration: Some(api::Restoration {
            at: at(1),
            source: api::RestorationSource::Snapshot,
            name: Some("before-upgrade".to_owned()),
            data_at: at(0),
        }),
        scaling: Some(api::ScalingEvent {
            at: at(0),
            from: 1,
            to: number,
            why: api::ScalingReason::Busy,
            cpu_percent: Some(80),
            requests_per_s: None,
        }),
        error: Some(api::ApiError::new(api::ErrorCode::DiskFull, "full").with("path", "/var")),
        request_id: Some("click-1".into()),
    }
}

fn sample(ms: i64, cpu_percent: f64) -> UsageSample {
    UsageSample {
        at: at(ms),
        cpu_percent,
        memory_used: Mib(2048),
        memory_total: Mib(8192),
    }
}

#[tokio::test]
async fn activity_is_paged_newest_first() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let history = History::open(dir.path()).await.expect("open database");
    let mut written = Vec::new();
    for number in 0..7 {
        written.insert(
            0,
            history
                .add_activity(entry(number))
                .await
                .expect("add activity entry"),
        );
    }
    let first = history.activity(None, 3).await.expect("read activity page");
    assert_eq!((first.entries.as_slice(), first.more), (&written[..3], true));
    let second = history
        .activity(Some(first.entries[2].id), 3)
        .await
        .expect("read activity page");
    assert_eq!((second.entries.as_slice(), second.more), (&written[3..6], true));
    let last = history
        .activity(Some(second.entries[2].id), 3)
        .await
        .expect("read activity page");
    assert_eq!((last.entries.as_slice(), last.more), (&written[6..], false));
}

#[tokio::test]
async fn activity_log_drops_oldest_entries() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let history = History::open(dir.path()).await.expect("open database");
    let extra = 20;
    for number in 0..ACTIVITY_ENTRIES_MAX + extra {
        history
            .add_activity(entry(number))
            .await
            .expect("add activity entry");
    }
    let oldest = history
        .activity(Some(extra + 5), 200)
        .await
        .expect("read activity page");
    let ids: Vec<u32> = oldest.entries.iter().map(|entry| entry.id).collect();
    assert_eq!(ids, (extra + 1..extra + 5).rev().collect::<Vec<u32>>());
}

#[tokio::test]
async fn usage_samples_are_retained_for_two_hours() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let history = History::open(dir.path()).await.expect("open database");
    let host = Uuid::from_u128(1);
    let other = Uuid::from_u128(2);
    let retention_ms = i64::try_from(USAGE_RETENTION.as_millis()).expect("retention fits in i64");
    let early = [
        (host, sample(0, 1.0)),
        (host, sample(10_000, 2.0)),
        (other, sample(0, 9.0)),
    ];
    history
        .add_usage(&early, at(10_000))
        .await
        .expect("add usage samples");
    let late = [(host, sample(retention_ms + 5_000, 3.0))];
    history
        .add_usage(&late, at(retention_ms + 5_000))
        .await
        .expect("add usage samples");
    let retained = history
        .usage(host, at(-1_000_000))
        .await
        .expect("read usage samples");
    assert_eq!(retained, [sample(10_000, 2.0), sample(retention_ms + 5_000, 3.0)]);
}

#[tokio::test]
async fn latest_instance_location_is_retained_for_a_month() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let history = History::open(dir.path()).await.expect("open database");
    let location = |instance, host, migrated_at| InstanceLocation {
        instance: Uuid::from_u128(instance),
        agent_id: Uuid::from_u128(host),
        migrated_at,
    };
    let retention_ms = i64::try_from(LOCATION_RETENTION.as_millis()).expect("retention fits in i64");
    let early = [location(1, 10, None), location(2, 10, None)];
    history
        .save_locations(&early, at(0))
        .await
        .expect("save locations");
    let migrated = location(1, 11, Some(at(5_000)));
    history
        .save_locations(&[migrated], at(5_000))
        .await
        .expect("save locations");
    let mut stored = history.locations().await.expect("read locations");
    stored.sort_by_key(|location| location.instance);
    assert_eq!(stored, [migrated, early[1]]);
    let new = location(3, 10, None);
    history
        .save_locations(&[new], at(retention_ms + 1))
        .await
        .expect("save locations");
    let mut stored = history.locations().await.expect("read locations");
    stored.sort_by_key(|location| location.instance);
    assert_eq!(
        stored,
        [migrated, new],
        "the second instance's location must have expired"
    );
}

#[cfg(unix)]
#[tokio::test]
async fn data_directory_is_private_to_user() {
    use std::os::unix::fs::PermissionsExt as _;
    let dir = tempfile::tempdir().expect("create temp dir");
    let data = dir.path().join("a/b");
    History::open(&data).await.expect("open database").close().await;
    let mode = std::fs::metadata(&data)
        .expect("data directory exists")
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o700);
}

#[tokio::test]
async fn corrupt_database_is_reported_and_left_unchanged() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let path = dir.path().join(FILE_NAME);
    let bytes = "not a database, but a letter to somebody ".repeat(100);
    std::fs::write(&path, &bytes).expect("write file");
    let error = History::open(dir.path())
        .await
        .expect_err("file is not a database");
    assert!(
        matches!(error, HistoryError::Open { .. } | HistoryError::Upgrade(_)),
        "{error:?}"
    );
    assert!(error.to_string().contains(FILE_NAME), "{error}");
    assert_eq!(std::fs::read_to_string(&path).expect("read file"), bytes);
}

#[test]
fn generated_name_follows_highest_number_used() {
    let taken = ["tiny-1", "tiny-3", "tiny", "tiny-x", "roomy-2", "tiny-1-1"];
    assert_eq!(next_name("tiny", 0, taken.into_iter()), "tiny-4");
    assert_eq!(next_name("tiny", 7, taken.into_iter()), "tiny-8");
    assert_eq!(next_name("web", 0, taken.into_iter()), "web-1");
}

proptest! {
    #[test]
    fn generated_name_is_never_taken(taken in prop::collection::vec(0..40_u32, 0..60)) {
        let taken: Vec<String> = taken.into_iter().map(|number| format!("tiny-{number}")).collect();
        let name = next_name("tiny", 0, taken.iter().map(String::as_str));
        prop_assert!(!taken.contains(&name));
    }
}

#[tokio::test]
async fn schema_6_database_is_upgraded_and_backed_up() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let path = dir.path().join(FILE_NAME);
    let options = SqliteConnectOptions::new()
        .filename(&path)
        .create_if_missing(true);
    let old_database = SqlitePool::connect_with(options).await.expect("create database");
    sqlx::raw_sql(include_str!("../inputs/database-6.sql"))
        .execute(&old_database)
        .await
        .expect("load schema 6 dump");
    old_database.close().await;

    let history = History::open(dir.path()).await.expect("open database");
    let hosts = history.hosts().await.expect("read hosts");
    let summary: Vec<_> = hosts
        .iter()
        .map(|host| (host.name.as_str(), host.draining))
        .collect();
    assert_eq!(summary, [("workbench", false), ("atlas", true)]);
    assert_eq!(
        history
            .cached_host(hosts[1].id)
            .await
            .expect("read cached host state"),
        None
    );
    let settings = history.settings().await.expect("read settings");
    assert_eq!(
        (settings.theme, settings.language.as_deref()),
        (ThemeChoice::Dark, Some("zh-CN"))
    );
    assert_eq!(
        history.instance_names().await.expect("read instance names"),
        ["web-7"]
    );
    assert!(dir.path().join(format!("{FILE_NAME}.schema-6")).exists());
}

#[tokio::test]
async fn templates_of_schemas_9_and_10_are_kept() {
    for version in [9, 10] {
        let dir = tempfile::tempdir().expect("create temp dir");
        let options = SqliteConnectOptions::new()
            .filename(dir.path().join(FILE_NAME))
            .create_if_missing(true);
        let old_database = SqlitePool::connect_with(options).await.expect("create database");
        // Read as the releases read them, so that the checksums are theirs.
        let folder = std::path::Path::new("crates/millpond-backend/src/history/migrations");
        let mut schema = sqlx::migrate::Migrator::new(folder)
            .await
            .expect("read migrations");
        schema.migrations.to_mut().retain(|step| step.version <= version);
        schema.run(&old_database).await.expect("create the old schema");
        let template = r#"{"id":"own-1","title":"网站","name_prefix":"web","catalogue":null,"spec":{"name":"","image":"debian-13","vcpus":2,"memory_mib":512}}"#;
        sqlx::query("INSERT INTO templates VALUES ('own-1', ?)")
            .bind(template)
            .execute(&old_database)
            .await
            .expect("insert");
        old_database.close().await;

        let history = History::open(dir.path()).await.expect("open database");
        let templates = history.templates().await.expect("read templates");
        assert_eq!(
            (
                templates.len(),
                templates[0].title.as_deref(),
                templates[0].spec.vcpus
            ),
            (1, Some("网站"), 2)
        );
    }
}
