//! Middleware that lets the edits of one object take turns.
//!
//! An [edit](api::edit) is completed from the stored settings and then saved. Without turns, it would save the old value
//! of a setting that another request has changed in between.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use api::operations::Operation;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;

use super::ApiState;
use super::error::ErrorResponse;
use super::extract::read_operation_body;

type EditLock = tokio::sync::Mutex<()>;

/// The locks of the paths that are being edited.
#[derive(Debug, Default)]
pub struct EditLocks(Mutex<HashMap<String, Weak<EditLock>>>);

impl EditLocks {
    fn of_path(&self, path: &str) -> Arc<EditLock> {
        let mut locks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        locks.retain(|_, lock| lock.strong_count() > 0);

        locks.get(path).and_then(Weak::upgrade).unwrap_or_else(|| {
            let lock = Arc::default();
            locks.insert(path.to_owned(), Arc::downgrade(&lock));
            lock
        })
    }
}

pub async fn take_turns(
    State(api): State<ApiState>,
    request: Request,
    next: Next,
) -> Result<Response, ErrorResponse> {
    let operation = request.extensions().get::<&Operation>();
    if !operation.is_some_and(|operation| operation.is_edit) {
        return Ok(next.run(request).await);
    }

    // The body comes first, so that a client which sends it slowly keeps nobody waiting.
    let (parts, body) = request.into_parts();
    let body = read_operation_body(Request::from_parts(parts.clone(), body)).await?;

    let lock = api.edit_locks.of_path(parts.uri.path());
    let _turn = lock.lock().await;
    Ok(next.run(Request::from_parts(parts, body.into())).await)
}
