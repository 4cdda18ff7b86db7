//! What a token does not see that may change nothing: whoever has a database's password or a service's key can do more than look.

use api::{PoolToken, TokenRight};
use axum::body::Body;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use serde_json::Value;

/// The members that hold secrets, wherever in an answer they stand.
const SECRET: [&str; 3] = ["user_data", "certificate", "secrets"];

/// Whether a token is shown them.
pub fn are_shown_to(token: &PoolToken) -> bool {
    token.rights.contains(&TokenRight::Change)
}

/// Takes them out.
pub fn withhold(told: &mut Value) {
    match told {
        Value::Object(members) => {
            members.retain(|name, _| !SECRET.contains(&name.as_str()));
            members.values_mut().for_each(withhold);
        }
        Value::Array(items) => items.iter_mut().for_each(withhold),
        _ => {}
    }
}

/// An answer without them, where it is JSON.
pub async fn without(response: Response) -> Response {
    let kind = response.headers().get(header::CONTENT_TYPE);
    if !kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/json")) {
        return response;
    }
    let (mut parts, body) = response.into_parts();
    // It is in memory already, and was bounded where it came from.
    let body = axum::body::to_bytes(body, usize::MAX).await.unwrap_or_default();
    if body.is_empty() {
        return Response::from_parts(parts, Body::empty());
    }
    let Ok(mut told) = serde_json::from_slice::<Value>(&body) else {
        return StatusCode::BAD_GATEWAY.into_response();
    };
    withhold(&mut told);
    parts.headers.remove(header::CONTENT_LENGTH);
    Response::from_parts(parts, Body::from(told.to_string()))
}
