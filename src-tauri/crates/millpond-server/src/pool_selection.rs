//! Selects the pool of a console request, by its query parameter `pool`.
//!
//! Users are those of the first pool, and must not learn of any other. Only a session from a login link, which
//! stands for the server's own account, reaches the others.

use std::sync::Arc;

use api::client::RequestContext;
use axum::Extension;
use axum::extract::{Query, Request, State};
use axum::middleware::Next;
use axum::response::Response;
use millpond_backend::app::App;
use millpond_backend::app::pools::FIRST_POOL;
use millpond_backend::commands::command_error;
use millpond_backend::error::AppError;
use serde::Deserialize;
use uuid::Uuid;

use super::call::error_response;
use super::sessions::Session;

#[derive(Debug, Deserialize)]
pub(super) struct PoolQuery {
    pool: Option<Uuid>,
}

/// Middleware that passes the pool's [`App`] on as an extension.
pub(super) async fn select_pool(
    State(first): State<Arc<App>>,
    Extension(session): Extension<Session>,
    Query(query): Query<PoolQuery>,
    mut request: Request,
    next: Next,
) -> Response {
    let selected = match query.pool.unwrap_or(FIRST_POOL) {
        FIRST_POOL => Ok(first),
        _ if session.belongs_to_user() => Err(AppError::UnknownPool),
        pool => first.pools().get(pool),
    };
    match selected {
        Ok(app) => {
            request.extensions_mut().insert(app);
            next.run(request).await
        }
        Err(error) => error_response(command_error(&error, None, &RequestContext::generate())),
    }
}
