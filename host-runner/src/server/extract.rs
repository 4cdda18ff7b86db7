//! Request extractors whose rejections use the API's error format.

use api::operations::{InstanceFilter, Operation};
use api::strict::{self, Malformed};
use api::{ApiError, BODY_BYTES_MAX, CHUNK_BYTES_MAX, ErrorCode, RunState};
use axum::extract::{FromRequest, FromRequestParts, Path, Query, Request};
use axum::http::header;
use axum::http::request::Parts;
use bytes::Bytes;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use serde::de::DeserializeOwned;
use uuid::Uuid;

use super::error::ErrorResponse;

/// The only path parameter of a route, as a string.
#[derive(Debug)]
pub struct PathText(pub String);

impl<S: Send + Sync> FromRequestParts<S> for PathText {
    type Rejection = ErrorResponse;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ErrorResponse> {
        match Path::<String>::from_request_parts(parts, state).await {
            Ok(Path(text)) => Ok(Self(text)),
            Err(_) => Err(ApiError::new(ErrorCode::MalformedRequest, "the path is not valid UTF-8").into()),
        }
    }
}

/// The path parameters of a route, as a tuple.
#[derive(Debug)]
pub struct PathParts<T>(pub T);

impl<S: Send + Sync, T: serde::de::DeserializeOwned + Send> FromRequestParts<S> for PathParts<T> {
    type Rejection = ErrorResponse;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ErrorResponse> {
        match Path::<T>::from_request_parts(parts, state).await {
            Ok(Path(values)) => Ok(Self(values)),
            Err(rejection) => Err(ApiError::new(ErrorCode::MalformedRequest, rejection.body_text()).into()),
        }
    }
}

/// The UUID in a path: the ID of an instance, service, plan or token.
#[derive(Debug, Clone, Copy)]
pub struct PathId(pub Uuid);

impl<S: Send + Sync> FromRequestParts<S> for PathId {
    type Rejection = ErrorResponse;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ErrorResponse> {
        let Path(text) = Path::<String>::from_request_parts(parts, state)
            .await
            .map_err(|_| invalid_id())?;
        parse_canonical_uuid(&text).map(Self)
    }
}

/// The instance ID and the snapshot ID in a path.
#[derive(Debug, Clone, Copy)]
pub struct SnapshotPathIds(pub Uuid, pub Uuid);

impl<S: Send + Sync> FromRequestParts<S> for SnapshotPathIds {
    type Rejection = ErrorResponse;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ErrorResponse> {
        let Path((instance, snapshot)) = Path::<(String, String)>::from_request_parts(parts, state)
            .await
            .map_err(|_| invalid_id())?;
        Ok(Self(
            parse_canonical_uuid(&instance)?,
            parse_canonical_uuid(&snapshot)?,
        ))
    }
}

/// Parses a UUID in hyphenated form only, so that each instance has a single path.
pub fn parse_canonical_uuid(text: &str) -> Result<Uuid, ErrorResponse> {
    match Uuid::parse_str(text) {
        Ok(id) if id.to_string() == text.to_ascii_lowercase() => Ok(id),
        _ => Err(invalid_id()),
    }
}

fn invalid_id() -> ErrorResponse {
    ApiError::new(
        ErrorCode::MalformedRequest,
        "the ID in the path is not a UUID such as 0198c0de-0000-7000-8000-000000000000; to look up an instance by name, use \
         GET /v1/instances?name=NAME",
    )
    .with("field", "id")
    .into()
}

/// A JSON body within the size limit of its [`Operation`]. Unknown fields are rejected, and an
/// empty body is treated as `{}`.
#[derive(Debug)]
pub struct JsonBody<T>(pub T);

impl<S: Send + Sync, T: DeserializeOwned> FromRequest<S> for JsonBody<T> {
    type Rejection = ErrorResponse;

    async fn from_request(request: Request, _: &S) -> Result<Self, ErrorResponse> {
        parse_json(&read_operation_body(request).await?).map(Self)
    }
}

/// Reads a body of at most the size that its operation allows.
pub async fn read_operation_body(request: Request) -> Result<Bytes, ErrorResponse> {
    let operation = request.extensions().get::<&Operation>();
    let bytes_max = operation.map_or(BODY_BYTES_MAX, |operation| operation.body_bytes_max);
    read_body(request, bytes_max).await
}

/// Parses bytes by the same rules as [`JsonBody`].
pub fn parse_json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, ErrorResponse> {
    let text = if bytes.trim_ascii().is_empty() {
        b"{}"
    } else {
        bytes
    };
    strict::from_slice(text).map_err(|error| malformed(error).into())
}

/// A raw body of at most [`CHUNK_BYTES_MAX`], such as a chunk of a file.
#[derive(Debug)]
pub struct RawBody(pub Bytes);

impl<S: Send + Sync> FromRequest<S> for RawBody {
    type Rejection = ErrorResponse;

    async fn from_request(request: Request, _: &S) -> Result<Self, ErrorResponse> {
        read_body(request, CHUNK_BYTES_MAX).await.map(Self)
    }
}

/// Deserialized query parameters.
#[derive(Debug)]
pub struct QueryParams<T>(pub T);

impl<S: Send + Sync, T: DeserializeOwned> FromRequestParts<S> for QueryParams<T> {
    type Rejection = ErrorResponse;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ErrorResponse> {
        let Query(params) = Query::<T>::try_from_uri(&parts.uri)
            .map_err(|rejection| ApiError::new(ErrorCode::MalformedRequest, rejection.body_text()))?;
        Ok(Self(params))
    }
}

/// Reads a body without buffering more than `bytes_max`. An oversized `Content-Length` is rejected without
/// reading anything.
pub async fn read_body(request: Request, bytes_max: usize) -> Result<Bytes, ErrorResponse> {
    let content_length = request
        .headers()
        .get(header::CONTENT_LENGTH)
        .and_then(|value| value.to_str().ok())
        .and_then(|value| value.parse::<u64>().ok());
    if content_length.is_some_and(|length| usize::try_from(length).map_or(true, |length| length > bytes_max))
    {
        return Err(too_large(bytes_max));
    }
    match Limited::new(request.into_body(), bytes_max).collect().await {
        Ok(body) => Ok(body.to_bytes()),
        Err(error) if error.is::<LengthLimitError>() => Err(too_large(bytes_max)),
        Err(error) => Err(ApiError::new(
            ErrorCode::MalformedRequest,
            format!("cannot read the request body: {error}"),
        )
        .into()),
    }
}

fn too_large(bytes_max: usize) -> ErrorResponse {
    let limit_kib = u32::try_from(bytes_max / 1024).unwrap_or(u32::MAX);
    ApiError::new(
        ErrorCode::BodyTooLarge,
        format!("the request body is larger than {limit_kib} KiB"),
    )
    .with("limit_kib", limit_kib)
    .into()
}

pub fn malformed(cause: Malformed) -> ApiError {
    let mut error = ApiError::new(
        ErrorCode::MalformedRequest,
        format!("invalid request body: {cause}"),
    );
    if cause.is_unknown_field() {
        error = error.with("why", Malformed::UNKNOWN_FIELD);
    }
    match cause.field {
        Some(field) => error.with("field", field),
        None => error,
    }
}

/// The filter of a request that lists instances.
#[derive(Debug)]
pub struct Filter(pub InstanceFilter);

impl<S: Send + Sync> FromRequestParts<S> for Filter {
    type Rejection = ErrorResponse;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ErrorResponse> {
        let malformed = |message: String| ApiError::new(ErrorCode::MalformedRequest, message);
        let Query(filter) = Query::<InstanceFilter>::try_from_uri(&parts.uri)
            .map_err(|rejection| malformed(rejection.body_text()))?;
        if filter.state == Some(RunState::Unknown) {
            let states =
                "creating, stopped, starting, running, paused, stopping, failed, deleting, unreachable";
            let message = format!("unknown state; valid states: {states}");
            return Err(malformed(message).with("field", "state").into());
        }
        Ok(Self(filter))
    }
}
