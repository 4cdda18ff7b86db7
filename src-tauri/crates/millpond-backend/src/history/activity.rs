//! Storage for the activity log.

use api::{ApiError, Restoration, ScalingEvent, Timestamp};
use sqlx::Row as _;
use sqlx::sqlite::SqliteRow;
use uuid::Uuid;

use super::{History, HistoryError, cannot, corrupt};
use crate::contract::{ActivityEntry, ActivityKind, ActivityPage};

/// Maximum number of entries retained. The oldest are pruned first.
pub const ACTIVITY_ENTRIES_MAX: u32 = 10_000;

/// An activity log entry that has not been assigned an id yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewActivityEntry {
    /// Time of the event, by the desktop's clock.
    pub at: Timestamp,
    pub kind: ActivityKind,
    /// Current name of the host.
    pub host: Option<String>,
    /// Current name of the instance or service.
    pub instance: Option<String>,
    pub instance_id: Option<Uuid>,
    pub duration_ms: Option<u32>,
    pub scaling: Option<ScalingEvent>,
    pub restoration: Option<Restoration>,
    /// Set for failed instances, connections and commands.
    pub error: Option<ApiError>,
    /// Identifies the request in the agent's log.
    pub request_id: Option<String>,
}

impl History {
    /// Appends an entry and prunes the oldest ones beyond [`ACTIVITY_ENTRIES_MAX`].
    pub async fn add_activity(&self, entry: NewActivityEntry) -> Result<ActivityEntry, HistoryError> {
        let encode_error = |err| HistoryError::Encode {
            subject: "an activity entry",
            err,
        };
        let kind = serde_json::to_string(&entry.kind).map_err(encode_error)?;
        let error = entry
            .error
            .as_ref()
            .map(serde_json::to_string)
            .transpose()
            .map_err(encode_error)?;
        let scaling = entry.scaling.as_ref().map(serde_json::to_string);
        let scaling = scaling.transpose().map_err(encode_error)?;
        let restoration = entry.restoration.as_ref().map(serde_json::to_string);
        let restoration = restoration.transpose().map_err(encode_error)?;
        let id: i64 = sqlx::query_scalar(
            "INSERT INTO activity (at, kind, machine, instance, instance_id, took_ms, change, restoration, error, request_id) \
             VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?) RETURNING id",
        )
        .bind(entry.at.unix_ms())
        .bind(kind)
        .bind(&entry.host)
        .bind(&entry.instance)
        .bind(entry.instance_id.map(|id| id.to_string()))
        .bind(entry.duration_ms)
        .bind(scaling)
        .bind(restoration)
        .bind(error)
        .bind(&entry.request_id)
        .fetch_one(&self.pool)
        .await
        .map_err(cannot("append to the activity log"))?;
        sqlx::query("DELETE FROM activity WHERE id <= ?")
            .bind(id - i64::from(ACTIVITY_ENTRIES_MAX))
            .execute(&self.pool)
            .await
            .map_err(cannot("prune the activity log"))?;
        Ok(ActivityEntry {
            id: u32::try_from(id).map_err(corrupt("activity", "id"))?,
            at: entry.at,
            kind: entry.kind,
            host: entry.host,
            instance: entry.instance,
            instance_id: entry.instance_id,
            duration_ms: entry.duration_ms,
            scaling: entry.scaling,
            restoration: entry.restoration,
            error: entry.error,
            request_id: entry.request_id,
        })
    }

    /// Returns the names of all instances mentioned in the activity log.
    pub async fn instance_names(&self) -> Result<Vec<String>, HistoryError> {
        sqlx::query_scalar(
            "SELECT DISTINCT instance FROM activity WHERE instance IS NOT NULL AND change IS NULL",
        )
        .fetch_all(&self.pool)
        .await
        .map_err(cannot("read instance names from the activity log"))
    }

    /// Returns up to `limit` entries, newest first. If `before` is set, returns only entries older than it.
    pub async fn activity(&self, before: Option<u32>, limit: u32) -> Result<ActivityPage, HistoryError> {
        let rows = sqlx::query("SELECT * FROM activity WHERE id < ? ORDER BY id DESC LIMIT ?")
            .bind(before.map_or(i64::MAX, i64::from))
            .bind(i64::from(limit) + 1)
            .fetch_all(&self.pool)
            .await
            .map_err(cannot("read the activity log"))?;
        let limit = usize::try_from(limit).unwrap_or(usize::MAX);
        let more = rows.len() > limit;
        let entries = rows
            .iter()
            .take(limit)
            .map(entry_from_row)
            .collect::<Result<Vec<_>, _>>()?;
        Ok(ActivityPage { entries, more })
    }
}

fn entry_from_row(row: &SqliteRow) -> Result<ActivityEntry, HistoryError> {
    let read_error = || cannot("read an activity entry");
    let id: i64 = row.try_get("id").map_err(read_error())?;
    let at: i64 = row.try_get("at").map_err(read_error())?;
    let kind: String = row.try_get("kind").map_err(read_error())?;
    let instance_id: Option<String> = row.try_get("instance_id").map_err(read_error())?;
    let scaling: Option<String> = row.try_get("change").map_err(read_error())?;
    let restoration: Option<String> = row.try_get("restoration").map_err(read_error())?;
    let error: Option<String> = row.try_get("error").map_err(read_error())?;
    Ok(ActivityEntry {
        id: u32::try_from(id).map_err(corrupt("activity", "id"))?,
        at: Timestamp::from_unix_ms(at)
            .ok_or("timestamp out of range")
            .map_err(corrupt("activity", "at"))?,
        kind: serde_json::from_str(&kind).map_err(corrupt("activity", "kind"))?,
        host: row.try_get("machine").map_err(read_error())?,
        instance: row.try_get("instance").map_err(read_error())?,
        instance_id: instance_id
            .map(|id| id.parse::<Uuid>())
            .transpose()
            .map_err(corrupt("activity", "instance_id"))?,
        duration_ms: row.try_get("took_ms").map_err(read_error())?,
        scaling: scaling
            .map(|scaling| serde_json::from_str(&scaling))
            .transpose()
            .map_err(corrupt("activity", "change"))?,
        restoration: restoration
            .map(|restoration| serde_json::from_str(&restoration))
            .transpose()
            .map_err(corrupt("activity", "restoration"))?,
        error: error
            .map(|error| serde_json::from_str(&error))
            .transpose()
            .map_err(corrupt("activity", "error"))?,
        request_id: row.try_get("request_id").map_err(read_error())?,
    })
}
