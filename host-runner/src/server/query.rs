//! Identifies the operation of a request, and rejects query parameters that it does not declare. Otherwise a script
//! with a misspelt filter would receive every object and act on all of them.

use std::collections::HashMap;
use std::sync::Arc;

use api::operations::Operation;
use api::{ApiError, ErrorCode};
use axum::extract::{MatchedPath, Query, Request, State};
use axum::http::Uri;
use axum::middleware::Next;
use axum::response::Response;

use super::error::ErrorResponse;

/// The operations of a router by path, each with its query parameters.
#[derive(Debug, Default)]
pub struct OperationIndex(HashMap<&'static str, Vec<(&'static Operation, Vec<String>)>>);

impl OperationIndex {
    pub fn new(operations: impl Iterator<Item = &'static Operation>) -> Self {
        let mut index = Self::default();
        for operation in operations {
            let on_path = index.0.entry(operation.path).or_default();
            on_path.push((operation, operation.query_parameters()));
        }
        index
    }

    fn find(&self, request: &Request) -> Option<&(&'static Operation, Vec<String>)> {
        let on_path = self.0.get(request.extensions().get::<MatchedPath>()?.as_str())?;
        on_path
            .iter()
            .find(|(operation, _)| operation.method == request.method())
    }
}

/// Checks that `uri` has only parameters from `allowed`.
///
/// # Errors
/// The error names the first unknown parameter and lists the valid ones.
pub fn check_parameters(uri: &Uri, allowed: &[&str]) -> Result<(), ApiError> {
    let malformed = |message: String| ApiError::new(ErrorCode::MalformedRequest, message);
    let Query(given) = Query::<Vec<(String, String)>>::try_from_uri(uri)
        .map_err(|rejection| malformed(rejection.body_text()))?;
    let Some((unknown, _)) = given.iter().find(|(name, _)| !allowed.contains(&name.as_str())) else {
        return Ok(());
    };
    let truncated: String = unknown.chars().take(64).collect();
    let message = if allowed.is_empty() {
        format!("{} takes no query parameters, but got {truncated:?}", uri.path())
    } else {
        format!(
            "unknown query parameter {truncated:?}; valid parameters: {}",
            allowed.join(", ")
        )
    };
    Err(malformed(message).with("field", truncated))
}

/// Middleware that adds the [`Operation`] to a request's extensions, and rejects an unknown query parameter.
pub async fn identify_operation(
    State(operations): State<Arc<OperationIndex>>,
    mut request: Request,
    next: Next,
) -> Result<Response, ErrorResponse> {
    let mut allowed = Vec::new();
    if let Some((operation, parameters)) = operations.find(&request) {
        allowed.extend(parameters.iter().map(String::as_str));
        request.extensions_mut().insert(*operation);
    }
    check_parameters(request.uri(), &allowed)?;
    Ok(next.run(request).await)
}
