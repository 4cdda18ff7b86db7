//! Converts errors to HTTP responses, all with the same JSON body ([`ApiError`]) and a matching status.

use api::{ApiError, ErrorCode};
use axum::Json;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};

use crate::compute::manager::InstanceError;
use crate::compute::metrics::UsageError;

/// An API error and its HTTP status.
#[derive(Debug)]
pub struct ErrorResponse {
    status: StatusCode,
    error: ApiError,
}

impl ErrorResponse {
    pub fn code(&self) -> ErrorCode {
        self.error.code
    }

    /// Creates a response with a status other than the default for the error's code.
    pub fn with_status(status: StatusCode, error: ApiError) -> Self {
        Self { status, error }
    }
}

/// Returns the default HTTP status for an error code.
pub fn default_status(code: ErrorCode) -> StatusCode {
    StatusCode::from_u16(code.http_status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}

impl From<ApiError> for ErrorResponse {
    fn from(error: ApiError) -> Self {
        Self {
            status: default_status(error.code),
            error,
        }
    }
}

impl From<InstanceError> for ErrorResponse {
    fn from(error: InstanceError) -> Self {
        let api_error = error.to_api();
        if api_error.code == ErrorCode::Internal {
            tracing::error!(error = &error as &dyn std::error::Error, "request failed");
        }
        if error.is_precondition_failure() {
            return Self::with_status(StatusCode::PRECONDITION_FAILED, api_error);
        }
        // A missing image is a 404 if the image itself was requested, but a 409 if an instance needs it.
        if error.is_refusal() {
            return Self::with_status(StatusCode::CONFLICT, api_error);
        }
        api_error.into()
    }
}

impl From<UsageError> for ErrorResponse {
    fn from(error: UsageError) -> Self {
        match error {
            UsageError::Capacity(error) => error.into(),
            UsageError::Host(error) => {
                tracing::error!(error = &error as &dyn std::error::Error, "request failed");
                ApiError::new(ErrorCode::Internal, error.to_string()).into()
            }
        }
    }
}

impl IntoResponse for ErrorResponse {
    fn into_response(self) -> Response {
        tracing::info!(code = ?self.error.code, status = self.status.as_u16(), reason = %self.error, "request rejected");
        let mut response = (self.status, Json(self.error)).into_response();
        if self.status == StatusCode::PAYLOAD_TOO_LARGE {
            // The rest of the body is not read, so the connection cannot be reused.
            response
                .headers_mut()
                .insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}
