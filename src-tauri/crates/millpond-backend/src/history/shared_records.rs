//! This app's copy of the pool records that all desktops and web consoles share. It works without any host.

use api::PoolRecord;
use serde::Serialize;

use super::{History, HistoryError, cannot};

impl History {
    /// Returns the records whose key starts with `prefix`, including deletions, ordered by key.
    pub(crate) async fn shared_records(&self, prefix: &str) -> Result<Vec<PoolRecord>, HistoryError> {
        let rows: Vec<(String, i64, String)> = sqlx::query_as(
            "SELECT key, version, value FROM shared_records WHERE instr(key, ?) = 1 ORDER BY key",
        )
        .bind(prefix)
        .fetch_all(&self.pool)
        .await
        .map_err(cannot("read the templates and shared settings"))?;
        let parse = |(key, version, value): (String, i64, String)| {
            Some(PoolRecord {
                key,
                version,
                value: serde_json::from_str(&value).ok()?,
                expires_at: None,
                field_versions: None,
            })
        };
        Ok(rows.into_iter().filter_map(parse).collect())
    }

    /// Stores an edit. The value `()` deletes the record.
    pub(crate) async fn edit_shared_record(
        &self,
        key: &str,
        value: &impl Serialize,
    ) -> Result<(), HistoryError> {
        let value = serde_json::to_value(value).map_err(|err| HistoryError::Encode {
            subject: "a shared record",
            err,
        })?;
        let previous = self
            .shared_records(key)
            .await?
            .first()
            .map(|record| record.version);
        self.merge_shared_record(&PoolRecord::edited(key, value, previous, crate::clock::now()))
            .await
    }

    /// Stores a record, unless a later one is there.
    pub(crate) async fn merge_shared_record(&self, record: &PoolRecord) -> Result<(), HistoryError> {
        sqlx::query("INSERT INTO shared_records VALUES (?1, ?2, ?3) ON CONFLICT (key) DO UPDATE SET version = ?2, value = ?3 WHERE version <= ?2")
            .bind(&record.key)
            .bind(record.version)
            .bind(record.value.to_string())
            .execute(&self.pool)
            .await
            .map_err(cannot("save a template or a shared setting"))?;
        Ok(())
    }
}
