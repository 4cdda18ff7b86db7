//! Builds the request for an operation.

use std::fmt::Display;
use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use hyper::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use serde::Serialize;
use serde_json::Value;

use super::{ClientError, invalid_response};
use crate::edit;
use crate::operations::Operation;

/// An API request with its timeout and response size limit.
pub(super) struct ApiCall {
    /// Description for error messages, such as `start an instance`.
    pub operation: &'static str,
    pub method: Method,
    pub path: String,
    /// JSON, unless `headers` sets another content type. Empty if there is no body.
    pub body: Bytes,
    pub headers: Vec<(HeaderName, HeaderValue)>,
    /// See [`Operation::is_edit`].
    pub is_edit: bool,
    /// Runs from waiting for a free connection to the last byte of the response (for streams, of the response
    /// head).
    pub timeout: Duration,
    pub response_bytes_max: usize,
}

impl ApiCall {
    /// Starts a request. `parameters` fill the path in order, and `what` names the operation in error messages.
    pub fn new(operation: &Operation, what: &'static str, parameters: &[&dyn Display]) -> Self {
        let mut parameters = parameters.iter();
        let segments = operation.path.split('/').map(|segment| {
            let parameter = segment.starts_with('{').then(|| parameters.next()).flatten();
            parameter.map_or_else(|| segment.to_owned(), |value| percent_encode(&value.to_string()))
        });
        Self {
            operation: what,
            method: operation.method.clone(),
            path: segments.collect::<Vec<_>>().join("/"),
            body: Bytes::new(),
            headers: Vec::new(),
            is_edit: operation.is_edit,
            timeout: operation.timeout,
            response_bytes_max: operation.response_bytes_max,
        }
    }

    /// Adds a query parameter, unless it has no value.
    pub fn with_query(mut self, name: &str, value: Option<impl Display>) -> Self {
        if let Some(value) = value {
            let separator = if self.path.contains('?') { "&" } else { "?" };
            (self.path).extend([separator, name, "=", &percent_encode(&value.to_string())]);
        }
        self
    }

    pub fn with_json<T: Serialize>(mut self, body: &T) -> Result<Self, ClientError> {
        let json = if self.is_edit {
            edit::to_request(body).and_then(|request| serde_json::to_vec(&request))
        } else {
            serde_json::to_vec(body)
        };
        self.body = json.map_err(|err| invalid_response(self.operation, &err))?.into();
        Ok(self)
    }

    /// Changes the JSON body.
    pub fn rewrite(&mut self, change: impl FnOnce(&mut Value)) -> Result<(), ClientError> {
        let body = serde_json::from_slice(&self.body);
        let mut body = body.map_err(|err| invalid_response(self.operation, &err))?;

        change(&mut body);
        self.body = body.to_string().into();
        Ok(())
    }

    pub fn with_bytes(mut self, body: Bytes) -> Self {
        (self.headers).push((CONTENT_TYPE, HeaderValue::from_static("application/octet-stream")));
        self.body = body;
        self
    }
}

/// Removes the members of this name, at any depth.
pub(super) fn omit_member(json: &mut Value, name: &str) {
    match json {
        Value::Object(members) => {
            members.remove(name);
            members.values_mut().for_each(|member| omit_member(member, name));
        }
        Value::Array(items) => items.iter_mut().for_each(|item| omit_member(item, name)),
        _ => {}
    }
}

/// Percent-encodes text for use in a URL (RFC 3986, section 2.1).
fn percent_encode(text: &str) -> String {
    let escape = |byte: u8| match byte {
        b'-' | b'.' | b'_' | b'~' => char::from(byte).to_string(),
        _ if byte.is_ascii_alphanumeric() => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    text.bytes().map(escape).collect()
}
