//! Endpoint for the agent's own log.

use api::{LogLine, LogQuery};
use axum::Json;

use super::extract::QueryParams;
use crate::sys::log_buffer::lines_after;

pub async fn lines(QueryParams(query): QueryParams<LogQuery>) -> Json<Vec<LogLine>> {
    Json(lines_after(query.after.unwrap_or(0)))
}
