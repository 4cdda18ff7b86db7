//! Parses a row of the instance database into a record, or quarantines it.
//!
//! A row that is corrupt, edited by hand or written by another version must not stop the agent from managing
//! the other instances. The row and its instance are left untouched, and any resources that its guest may use
//! stay allocated.

use api::{CreateInstance, InstanceSpec, Mib, Timestamp};
use serde::de::DeserializeOwned;
use sqlx::Row as _;
use sqlx::sqlite::SqliteRow;
use uuid::Uuid;

use super::{InstanceRecord, RuntimeState};
use crate::state::mac_address::MacAddress;
use crate::state::validation;

/// A row that is not a valid instance record, with whatever could be read from it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuarantinedRow {
    /// The `id` column, verbatim.
    pub id: String,
    /// The `name` column, verbatim.
    pub name: String,
    /// Why the row is invalid.
    pub error: ColumnError,
    /// Guest memory, or `None` if it cannot be read.
    memory: Option<Mib>,
    /// Allocated disk space, or zero if it cannot be read.
    pub disk: Mib,
    /// MAC addresses, or empty if they cannot be read.
    pub macs: Vec<MacAddress>,
}

/// An invalid column value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid value in column {column}: {reason}")]
pub struct ColumnError {
    pub column: &'static str,
    pub reason: String,
}

impl QuarantinedRow {
    pub(super) fn salvage(row: &SqliteRow, error: ColumnError) -> Self {
        // Parse the spec as untyped JSON, so that its intact fields are still usable.
        let spec: Option<serde_json::Value> = decode(row, "spec").ok();
        let to_mib = |value: &serde_json::Value| {
            value
                .as_u64()
                .map(|mib| Mib(u32::try_from(mib).unwrap_or(u32::MAX)))
        };
        let spec = spec.unwrap_or_default();
        // The first release stored a single `disk_mib`; later ones store a `disks` list.
        let disks = spec["disks"]
            .as_array()
            .into_iter()
            .flatten()
            .map(|disk| &disk["size_mib"]);
        let disk = disks.chain([&spec["disk_mib"]]).filter_map(to_mib).sum();
        Self {
            id: row.try_get("id").unwrap_or_default(),
            name: row.try_get("name").unwrap_or_default(),
            error,
            memory: to_mib(&spec["memory_mib"]),
            disk,
            macs: decode(row, "macs").unwrap_or_default(),
        }
    }

    /// Returns the instance id, if the column holds a valid UUID.
    pub fn uuid(&self) -> Option<Uuid> {
        Uuid::parse_str(&self.id).ok()
    }

    /// Returns the memory to reserve while the guest is running. If the amount is unknown, this is the
    /// maximum, so that no memory is allocated twice.
    pub fn memory_while_running(&self) -> Mib {
        self.memory.unwrap_or(Mib(u32::MAX))
    }
}

/// Parses and validates a row.
pub(super) fn read_row(row: &SqliteRow) -> Result<InstanceRecord, ColumnError> {
    let id: String = column(row, "id")?;
    let name: String = column(row, "name")?;
    let generation: i64 = column(row, "generation")?;
    let created_at_ms: i64 = column(row, "created_at_ms")?;
    // Parse strictly: a newer version may have written fields that this one would drop.
    let text: String = column(row, "spec")?;
    let spec: InstanceSpec =
        api::strict::from_slice(text.as_bytes()).map_err(|err| column_error("spec", &err))?;
    let body = CreateInstance {
        generation: u32::try_from(generation).map_err(|err| column_error("generation", &err))?,
        spec,
        start: false,
    };
    validation::check_stored(&body).map_err(|err| column_error("spec", &err))?;
    if body.spec.name != name {
        return Err(column_error("name", &"it differs from the name in the spec"));
    }
    Ok(InstanceRecord {
        id: Uuid::parse_str(&id).map_err(|err| column_error("id", &err))?,
        generation: body.generation,
        spec: body.spec,
        intent: decode(row, "intent")?,
        launch: decode_optional(row, "launch")?,
        status: decode(row, "status")?,
        created_at: Timestamp::from_unix_ms(created_at_ms)
            .ok_or_else(|| column_error("created_at_ms", &"timestamp out of range"))?,
        created_by: decode_optional(row, "made_by")?,
        macs: decode(row, "macs")?,
        hardware: decode(row, "hardware")?,
        snapshots: decode(row, "snapshots")?,
        runtime: RuntimeState::default(),
    })
}

fn column_error(column: &'static str, reason: &dyn std::fmt::Display) -> ColumnError {
    ColumnError {
        column,
        reason: reason.to_string(),
    }
}

fn column<'r, T>(row: &'r SqliteRow, name: &'static str) -> Result<T, ColumnError>
where
    T: sqlx::Decode<'r, sqlx::Sqlite> + sqlx::Type<sqlx::Sqlite>,
{
    row.try_get(name).map_err(|err| column_error(name, &err))
}

fn decode<T: DeserializeOwned>(row: &SqliteRow, name: &'static str) -> Result<T, ColumnError> {
    let text: String = column(row, name)?;
    serde_json::from_str(&text).map_err(|err| column_error(name, &err))
}

fn decode_optional<T: DeserializeOwned>(
    row: &SqliteRow,
    name: &'static str,
) -> Result<Option<T>, ColumnError> {
    let text: Option<String> = column(row, name)?;
    text.map(|text| serde_json::from_str(&text).map_err(|err| column_error(name, &err)))
        .transpose()
}
