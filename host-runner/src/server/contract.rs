//! States the API's contract in every response.

use api::{CONTRACT, CONTRACT_HEADER};
use axum::http::HeaderValue;
use axum::response::Response;

/// Adds [`CONTRACT_HEADER`] to a response.
pub async fn add_header(mut response: Response) -> Response {
    let headers = response.headers_mut();
    headers.insert(CONTRACT_HEADER, HeaderValue::from(CONTRACT));
    response
}
