//! Passes the chunks of a browser's upload on to a host. Nothing is stored on the way.

use std::sync::Arc;

use api::ImportChunk;
use api::client::RequestContext;
use axum::body::Bytes;
use axum::extract::{Path, Query};
use axum::response::{IntoResponse as _, Response};
use axum::{Extension, Json};
use millpond_backend::app::App;
use millpond_backend::commands::command_error;
use uuid::Uuid;

use super::call::error_response;
use super::sessions::Session;

/// `POST /api/uploads/{host}/{upload}/{file}`: responds with how much of the file the host has.
pub(super) async fn upload_chunk(
    Extension(app): Extension<Arc<App>>,
    Extension(session): Extension<Session>,
    Path((host, upload, file)): Path<(Uuid, Uuid, String)>,
    Query(chunk): Query<ImportChunk>,
    bytes: Bytes,
) -> Response {
    let context = &RequestContext::generate().for_user(session.user_name.as_deref());
    match app
        .call(host, async |agent| {
            agent
                .upload_import_chunk(context, upload, &file, chunk, bytes)
                .await
        })
        .await
    {
        Ok(file) => Json(file).into_response(),
        Err(error) => error_response(command_error(&error, None, context)),
    }
}
