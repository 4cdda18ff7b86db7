//! Endpoints for the metrics history of the host and its instances.

use std::path::Path;

use api::{MetricsHistory, MetricsQuery, MetricsRange, Mib};
use axum::Json;
use axum::extract::State;

use super::ApiState;
use super::error::ErrorResponse;
use super::extract::{PathId, QueryParams};
use crate::compute::manager::InstanceError;
use crate::monitoring::metrics::{MetricsArchive, histories_dir};
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::clock;

type HistoryResult = Result<Json<MetricsHistory>, ErrorResponse>;

pub async fn host_metrics(
    State(api): State<ApiState>,
    QueryParams(query): QueryParams<MetricsQuery>,
) -> HistoryResult {
    let memory = api.instances.admission.facts.current().memory_total_mib;
    read_history(api.instances.files.agent_state_dir(), query.range, memory).await
}

pub async fn instance_metrics(
    State(api): State<ApiState>,
    PathId(id): PathId,
    QueryParams(query): QueryParams<MetricsQuery>,
) -> HistoryResult {
    let memory = api.instances.get(id).await?.spec.memory_mib;
    let dir = histories_dir(api.instances.files.agent_state_dir()).join(id.to_string());
    read_history(&dir, query.range, memory).await
}

async fn read_history(dir: &Path, range: MetricsRange, memory: Mib) -> HistoryResult {
    let archive = MetricsArchive::in_dir(dir);
    let read = spawn_blocking_thread(move || archive.read(range, clock::now(), memory));
    let history = read.await.map_err(InstanceError::from)?;
    Ok(Json(history.map_err(InstanceError::from)?))
}
