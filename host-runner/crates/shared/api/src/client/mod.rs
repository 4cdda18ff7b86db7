//! Typed client for the agent's HTTP API.
//!
//! A [`Connector`] opens byte streams to one agent's socket: `LocalConnector` for the local host,
//! `ssh_client::SshSession` for a remote one. A [`Client`] sends API requests over those streams. It does
//! not retry after a failure: a create is idempotent for a given id, and the caller is best placed to decide
//! when to repeat it. Only a request with a dispensable member that the previous release refuses is sent
//! again, without that member.
//!
//! The agent is not trusted: every response has a size limit and every call has a timeout.

mod adapters;
mod backup_files;
mod call;
mod connector;
mod context;
pub(crate) mod error;
pub mod error_text;
mod events;
mod generated;
mod http;
mod quota_charges;
mod retry;
mod sse;
mod stick;
mod streams;
mod vm_export;
mod vm_import;

use std::sync::Arc;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use uuid::Uuid;

pub use backup_files::BackupSave;
#[cfg(unix)]
pub use connector::LocalConnector;
pub use connector::{BoxedStream, Connector, Duplex};
pub use context::RequestContext;
pub use error::{BrokenConnection, ClientError, TransportError};
pub use events::EventStream;
#[doc(hidden)]
pub use generated::{DesktopCall, PreparedCall, desktop_calls};
#[cfg(feature = "typescript")]
pub use generated::{DesktopSignature, desktop_signatures};
pub use http::GuestStream;
pub use planner::Backoff;
pub use retry::Retry;
pub use streams::ForwardedRequest;
pub use vm_export::ExportDownload;

use call::ApiCall;
use http::HttpTransport;

use crate::{API_VERSION, HostInfo, HostSnapshot, operations};

/// API client for one agent. Cheap to clone; clones share a connection pool.
///
/// Each method documents its HTTP request; `host-runner openapi` prints the full API contract. A call fails
/// with [`ClientError::DeadlineExceeded`] after 10 s, except for slow operations such as creating an instance
/// (60 s) or opening a console (30 s). At most four calls run concurrently; further calls are queued.
#[derive(Debug, Clone)]
pub struct Client {
    http: Arc<HttpTransport>,
}

impl Client {
    /// Creates a client that uses `connector`. No connection is opened until the first call.
    pub fn new(connector: Arc<dyn Connector>) -> Self {
        Self {
            http: Arc::new(HttpTransport::new(connector)),
        }
    }

    /// Returns a client for another host of the pool, which this client's agent reaches over the cluster network.
    /// It has a connection pool of its own, and cannot open raw streams such as [`port`](Self::port).
    ///
    /// Calls fail with [`Unreachable`](ErrorCode::Unreachable) if the host is down or not on the cluster network.
    #[must_use]
    pub fn for_host(&self, host: Uuid) -> Self {
        Self {
            http: Arc::new(self.http.for_host(host)),
        }
    }

    /// Returns the full state of the host at one point in time: `GET /v1/snapshot`.
    ///
    /// # Errors
    /// Returns [`ClientError::VersionMismatch`] if the agent has a different major API version, so make this
    /// the first call of a session.
    pub async fn snapshot(&self, context: &RequestContext) -> Result<HostSnapshot, ClientError> {
        const OPERATION: &str = "get the host snapshot";
        let call = ApiCall::new(&operations::GET_SNAPSHOT, OPERATION, &[]);
        let body = self.http.call(context, call).await?;
        parse_snapshot(OPERATION, &body)
    }

    /// Returns information about the host: `GET /v1/host`.
    ///
    /// # Errors
    /// Returns [`ClientError::VersionMismatch`] if the agent has a different major API version.
    pub async fn host(&self, context: &RequestContext) -> Result<HostInfo, ClientError> {
        const OPERATION: &str = "get host information";
        let call = ApiCall::new(&operations::GET_HOST, OPERATION, &[]);
        let body = self.http.call(context, call).await?;
        parse_host(OPERATION, &body)
    }

    /// Connects to a TCP port on the host's 127.0.0.1, where port forwards to guests listen. Bypasses the
    /// agent's API.
    ///
    /// # Errors
    /// Returns [`ClientError::OpenPort`] if the port is unreachable.
    pub async fn port(&self, port: u16) -> Result<BoxedStream, ClientError> {
        self.http.open_port(port).await
    }

    async fn call_json<T: DeserializeOwned>(
        &self,
        context: &RequestContext,
        call: ApiCall,
    ) -> Result<T, ClientError> {
        let operation = call.operation;
        parse_response(operation, &self.http.call(context, call).await?)
    }
}

fn parse_response<T: DeserializeOwned>(operation: &'static str, body: &[u8]) -> Result<T, ClientError> {
    serde_json::from_slice(body).map_err(|err| invalid_response(operation, &err))
}

fn invalid_response(operation: &'static str, err: &serde_json::Error) -> ClientError {
    ClientError::BadAnswer {
        operation,
        reason: err.to_string(),
    }
}

fn parse_snapshot(operation: &'static str, body: &[u8]) -> Result<HostSnapshot, ClientError> {
    parse_versioned(operation, body, |versions: &SnapshotVersion| {
        &versions.host.api_version
    })
}

fn parse_host(operation: &'static str, body: &[u8]) -> Result<HostInfo, ClientError> {
    parse_versioned(operation, body, |versions: &HostVersion| &versions.api_version)
}

#[derive(Deserialize)]
struct HostVersion {
    api_version: String,
}

#[derive(Deserialize)]
struct SnapshotVersion {
    host: HostVersion,
}

/// Checks the API version of a response, then parses it. A response from another major version may not parse
/// at all, and must be reported as a version mismatch rather than as malformed.
fn parse_versioned<V: DeserializeOwned, T: DeserializeOwned>(
    operation: &'static str,
    body: &[u8],
    version: fn(&V) -> &String,
) -> Result<T, ClientError> {
    let envelope: V = parse_response(operation, body)?;
    let host = version(&envelope);
    if major_version(host) != major_version(API_VERSION) {
        return Err(ClientError::VersionMismatch {
            host: host.chars().filter(|c| !c.is_control()).take(32).collect(),
        });
    }
    parse_response(operation, body)
}

fn major_version(version: &str) -> &str {
    version.split_once('.').map_or(version, |(major, _)| major)
}

#[cfg(test)]
mod tests;
