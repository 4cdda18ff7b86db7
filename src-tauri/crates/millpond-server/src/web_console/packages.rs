//! `POST /api/packages/{id}`: receives a chunk of an agent's package, which the console can then install on hosts.

use std::sync::Arc;

use api::ImportChunk;
use axum::body::Bytes;
use axum::extract::{Path, Query, State};
use axum::response::{IntoResponse as _, Response};
use axum::{Extension, Json};
use millpond_backend::app::App;
use millpond_backend::error::AppError;
use millpond_backend::hosts::receive_package_chunk;
use uuid::Uuid;

use crate::call::{StaleSignIn, refusal};

pub(super) async fn upload_chunk(
    State(app): State<Arc<App>>,
    stale: Option<Extension<StaleSignIn>>,
    Path(id): Path<Uuid>,
    Query(position): Query<ImportChunk>,
    bytes: Bytes,
) -> Response {
    if stale.is_some() {
        return refusal(&AppError::StaleSession);
    }

    match receive_package_chunk(&app, id, position, &bytes).await {
        Ok(package) => Json(package).into_response(),
        Err(error) => refusal(&error),
    }
}
