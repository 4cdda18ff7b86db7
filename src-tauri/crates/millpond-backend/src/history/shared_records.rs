//! This app's copy of the pool records that all desktops and web consoles share. It works without any host.

use api::{Author, MergedByField as _, PoolRecord, Timestamp};
use serde::Serialize;
use serde_json::json;
use sqlx::SqliteExecutor;
use uuid::Uuid;

use super::{History, HistoryError, cannot};

impl History {
    /// Returns the records whose key starts with `prefix`, including deletions, ordered by key.
    pub(crate) async fn shared_records(&self, prefix: &str) -> Result<Vec<PoolRecord>, HistoryError> {
        select(&self.pool, prefix)
            .await
            .map_err(cannot("read the templates and shared settings"))
    }

    /// Stores a person's edit. The value `()` deletes the record.
    pub(crate) async fn edit_shared_record(
        &self,
        key: &str,
        value: &impl Serialize,
    ) -> Result<(), HistoryError> {
        self.write_shared_record(key, value, Author::person).await
    }

    /// Stores what the app has found out by itself.
    pub(crate) async fn note_shared_record(
        &self,
        key: &str,
        value: &impl Serialize,
    ) -> Result<(), HistoryError> {
        self.write_shared_record(key, value, Author::pool).await
    }

    async fn write_shared_record(
        &self,
        key: &str,
        value: &impl Serialize,
        author: fn(Uuid, Timestamp) -> Author,
    ) -> Result<(), HistoryError> {
        let value = serde_json::to_value(value).map_err(|err| HistoryError::Encode {
            subject: "a shared record",
            err,
        })?;
        let id: Vec<u8> = sqlx::query_scalar("SELECT id FROM author")
            .fetch_one(&self.pool)
            .await
            .map_err(cannot("read the ID of this app"))?;

        let author = author(Uuid::from_slice(&id).unwrap_or_default(), crate::clock::now());
        self.update_shared_record(key, |stored| stored.edited_by(author, value))
            .await
    }

    /// Merges a host's copy of a record into this app's.
    pub(crate) async fn merge_shared_record(&self, record: &PoolRecord) -> Result<(), HistoryError> {
        self.update_shared_record(&record.key, |stored| stored.merged(record.clone()))
            .await
    }

    async fn update_shared_record(
        &self,
        key: &str,
        change: impl FnOnce(PoolRecord) -> PoolRecord,
    ) -> Result<(), HistoryError> {
        let updated = async {
            // With the write lock from the start, because the exchanges with all hosts run at once.
            let mut transaction = self.pool.begin_with("BEGIN IMMEDIATE").await?;
            let stored = select(&mut *transaction, key).await?;
            let stored = stored.into_iter().find(|record| record.key == key);
            let record = change(stored.unwrap_or_else(|| PoolRecord::absent(key, 0)));

            sqlx::query("REPLACE INTO shared_records VALUES (?, ?, ?, ?)")
                .bind(key)
                .bind(record.version)
                .bind(record.value.to_string())
                .bind(record.field_versions.map(|versions| json!(versions).to_string()))
                .execute(&mut *transaction)
                .await?;
            transaction.commit().await
        };
        updated
            .await
            .map_err(cannot("save a template or a shared setting"))
    }
}

async fn select(database: impl SqliteExecutor<'_>, prefix: &str) -> sqlx::Result<Vec<PoolRecord>> {
    type Row = (String, i64, String, Option<String>);

    let rows: Vec<Row> = sqlx::query_as(
        "SELECT key, version, value, field_versions FROM shared_records WHERE instr(key, ?) = 1 ORDER BY key",
    )
    .bind(prefix)
    .fetch_all(database)
    .await?;

    let parse = |(key, version, value, versions): Row| {
        Some(PoolRecord {
            key,
            version,
            value: serde_json::from_str(&value).ok()?,
            expires_at: None,
            field_versions: versions.and_then(|text| serde_json::from_str(&text).ok()),
        })
    };
    Ok(rows.into_iter().filter_map(parse).collect())
}

#[cfg(test)]
mod tests {
    use api::ChangedObject;

    use super::*;

    #[tokio::test]
    async fn edits_of_two_apps_merge_by_field_and_the_loser_is_reported() {
        const KEY: &str = "shared/templates/web";
        let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let first = History::open(dirs[0].path()).await.unwrap();
        let second = History::open(dirs[1].path()).await.unwrap();
        let stored = async |app: &History| app.shared_records(KEY).await.unwrap().remove(0);
        let save = async |app: &History, title: &str, prefix: &str, vcpus: u32| {
            let template = json!({"title": title, "name_prefix": prefix, "spec": {"vcpus": vcpus}});
            app.edit_shared_record(KEY, &template).await.unwrap();
        };
        save(&first, "Web", "web", 1).await;
        second.merge_shared_record(&stored(&first).await).await.unwrap();

        save(&first, "Shop", "web", 2).await;
        save(&second, "Web", "www", 4).await;
        first.merge_shared_record(&stored(&second).await).await.unwrap();

        let merged = stored(&first).await;
        assert_eq!(
            [&merged.value["title"], &merged.value["name_prefix"]],
            ["Shop", "www"]
        );
        let overruled = merged.overruled_changes();
        let reported: Vec<_> = overruled
            .iter()
            .map(|change| (change.object, change.name.as_str()))
            .collect();
        assert_eq!(reported, [(ChangedObject::Template, "Shop")]);
        assert!(merged.supersedes(&stored(&second).await));
    }
}
