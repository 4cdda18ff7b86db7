//! Typed client for the agent's HTTP API, over a local Unix socket or SSH.
//!
//! A [`Connector`] opens byte streams to one agent's socket: `LocalConnector` for the local host,
//! [`ssh::SshSession`] for a remote one. A [`Client`] sends API requests over those streams. It never
//! retries: a create is idempotent for a given id, and the caller is best placed to decide when to repeat it.
//!
//! The agent is not trusted: every response has a size limit and every call has a timeout.
//!
//! ```no_run
//! use std::sync::Arc;
//!
//! use api::client::ssh::{self, SshOptions, SshTarget};
//! use api::client::{Client, RequestContext};
//! use futures::StreamExt;
//!
//! # async fn follow() -> Result<(), Box<dyn std::error::Error>> {
//! let target = SshTarget { host: "atlas.lan".into(), user: None, port: None, identity_file: None };
//! let session = ssh::connect(&target, &SshOptions::from_environment()).await?;
//! let client = Client::new(Arc::new(session.clone()));
//! let snapshot = client.snapshot(&RequestContext::generate()).await?;
//! let mut events = client.events(&RequestContext::generate(), snapshot.cursor).await?;
//! while let Some(event) = events.next().await {
//!     println!("{:?}", event?.body);
//! }
//! # Ok(())
//! # }
//! ```

mod audit;
mod backup_files;
mod backup_jobs;
mod backup_targets;
mod backups;
mod connector;
mod context;
mod disk_snapshots;
pub(crate) mod error;
mod error_text;
mod events;
mod failover;
mod firewall;
mod hardware;
mod history;
mod host_admin;
mod host_replacement;
mod http;
mod metrics;
mod mirror;
mod ownership;
mod plans;
mod pool;
mod pool_move;
mod prometheus;
mod replication;
mod restore_points;
mod restore_tests;
mod retry;
mod services;
mod sse;
pub mod ssh;
mod storage_pools;
mod tasks;
mod tokens;
mod updates;
mod ups;
mod users;
mod vm_export;
mod vm_import;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use hyper::header::{ACCEPT, CONTENT_TYPE, HeaderName, HeaderValue};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use backup_files::BackupSave;
#[cfg(unix)]
pub use connector::LocalConnector;
pub use connector::{BoxedStream, Connector, Duplex};
pub use context::RequestContext;
pub use error::{BrokenConnection, ClientError};
pub use events::EventStream;
pub use http::GuestStream;
pub use planner::Backoff;
pub use retry::Retry;
pub use tokens::ForwardedRequest;
pub use vm_export::ExportDownload;

use http::{ApiCall, HttpTransport};

use crate::{
    API_VERSION, CONSOLE_PROTOCOL, ConsoleLogin, CreateInstance, DeletedInstance, DownloadImage, ErrorCode,
    EventCursor, HostInfo, HostSnapshot, HostUsage, Image, ImageDownload, Instance, ReinstallInstance,
    RestoreInstance, SCREEN_PROTOCOL, StopInstance, UpdateHost, UploadChunk, contract_1,
};

#[doc(hidden)]
pub use crate::deprecated::client::*;

/// Time limit for a call, from waiting for a connection to the last byte of the response.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// Creating an instance may involve creating a large disk.
const CREATE_TIMEOUT: Duration = Duration::from_secs(60);
/// Opening a console waits for a guest that is still starting.
const CONSOLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Allows for sending one chunk of a file over a slow connection.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(60);
/// Size limit for a response that contains a list; 1,000 instances take about 1 MiB.
const LIST_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Size limit for a response that contains a single object.
const ITEM_BYTES_MAX: usize = 1024 * 1024;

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
    /// Calls fail with [`Unreachable`](ErrorCode::Unreachable) if the host is down or not on the cluster network,
    /// and with [`VersionMismatch`](ErrorCode::VersionMismatch) if its agent is too old.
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
        let body = self
            .http
            .call(context, get(OPERATION, "/v1/snapshot".into(), LIST_BYTES_MAX))
            .await?;
        parse_versioned(OPERATION, &body, |versions: &SnapshotVersion| {
            &versions.host.api_version
        })
    }

    /// Returns information about the host: `GET /v1/host`.
    ///
    /// # Errors
    /// Returns [`ClientError::VersionMismatch`] if the agent has a different major API version.
    pub async fn host(&self, context: &RequestContext) -> Result<HostInfo, ClientError> {
        const OPERATION: &str = "get host information";
        let body = self
            .http
            .call(context, get(OPERATION, "/v1/host".into(), ITEM_BYTES_MAX))
            .await?;
        parse_versioned(OPERATION, &body, |versions: &HostVersion| &versions.api_version)
    }

    /// Sets whether the host is draining, and so accepts no new instances: `PATCH /v1/host`.
    ///
    /// # Errors
    /// Fails with [`NoSuchEndpoint`](crate::ErrorCode::NoSuchEndpoint) if the agent does not support
    /// draining.
    pub async fn set_draining(
        &self,
        context: &RequestContext,
        draining: bool,
    ) -> Result<HostInfo, ClientError> {
        let change = UpdateHost {
            draining: Some(draining),
        };
        let call = build_call("update the host", Method::PATCH, "/v1/host".into(), Some(&change))?;
        self.call_json(context, call).await
    }

    /// Returns the host's resource usage: `GET /v1/usage`.
    pub async fn usage(&self, context: &RequestContext) -> Result<HostUsage, ClientError> {
        self.call_json(
            context,
            get("get resource usage", "/v1/usage".into(), ITEM_BYTES_MAX),
        )
        .await
    }

    /// Lists the host's images: `GET /v1/images`.
    pub async fn images(&self, context: &RequestContext) -> Result<Vec<Image>, ClientError> {
        self.call_json(context, get("list images", "/v1/images".into(), LIST_BYTES_MAX))
            .await
    }

    /// Starts downloading an image to the host: `PUT /v1/downloads/{image}`. Returns immediately; events
    /// report progress.
    ///
    /// # Errors
    /// Fails with [`ImageNotFound`](crate::ErrorCode::ImageNotFound) if the image is not in the host's
    /// catalogue.
    pub async fn download_image(
        &self,
        context: &RequestContext,
        image: &str,
        request: &DownloadImage,
    ) -> Result<ImageDownload, ClientError> {
        let path = format!("/v1/downloads/{image}");
        self.call_json(
            context,
            build_call("download an image", Method::PUT, path, Some(request))?,
        )
        .await
    }

    /// Cancels a download, or clears a failed one: `DELETE /v1/downloads/{image}`.
    pub async fn cancel_download(&self, context: &RequestContext, image: &str) -> Result<(), ClientError> {
        let path = format!("/v1/downloads/{image}");
        let call = build_call("cancel a download", Method::DELETE, path, None::<&()>)?;
        self.http.call(context, call).await.map(drop)
    }

    /// Uploads one chunk of an image file: `POST /v1/downloads/{image}/file`. Idempotent.
    pub async fn upload_image_chunk(
        &self,
        context: &RequestContext,
        image: &str,
        chunk: &UploadChunk,
        bytes: Bytes,
    ) -> Result<ImageDownload, ClientError> {
        const OPERATION: &str = "upload an image";
        let mut path = format!("/v1/downloads/{image}/file?at={}&total={}", chunk.at, chunk.total);
        for (name, value) in [("digest", &chunk.digest), ("title", &chunk.title)] {
            if let Some(value) = value {
                path.extend(["&", name, "=", &percent_encode(value)]);
            }
        }
        let content_type = HeaderValue::from_static("application/octet-stream");
        let call = ApiCall {
            method: Method::POST,
            body: bytes,
            headers: vec![(CONTENT_TYPE, content_type)],
            timeout: TRANSFER_TIMEOUT,
            ..get(OPERATION, path, ITEM_BYTES_MAX)
        };
        self.call_json(context, call).await
    }

    /// Removes an image: `DELETE /v1/images/{name}`.
    ///
    /// # Errors
    /// Fails with [`ImageInUse`](crate::ErrorCode::ImageInUse) while instances are based on the image.
    pub async fn remove_image(&self, context: &RequestContext, name: &str) -> Result<(), ClientError> {
        let path = format!("/v1/images/{name}");
        let call = build_call("remove an image", Method::DELETE, path, None::<&()>)?;
        self.http.call(context, call).await.map(drop)
    }

    /// Lists the host's instances: `GET /v1/instances`.
    pub async fn instances(&self, context: &RequestContext) -> Result<Vec<Instance>, ClientError> {
        self.call_json(
            context,
            get("list instances", "/v1/instances".into(), LIST_BYTES_MAX),
        )
        .await
    }

    /// Returns one instance: `GET /v1/instances/{id}`.
    ///
    /// # Errors
    /// Fails with [`InstanceNotFound`](crate::ErrorCode::InstanceNotFound) if the instance does not exist.
    pub async fn instance(&self, context: &RequestContext, id: Uuid) -> Result<Instance, ClientError> {
        let path = format!("/v1/instances/{id}");
        self.call_json(context, get("get an instance", path, ITEM_BYTES_MAX))
            .await
    }

    /// Creates or updates an instance: `PUT /v1/instances/{id}`. Idempotent.
    ///
    /// # Errors
    /// Each validation rule of [`InstanceSpec`](crate::InstanceSpec) has its own error code. If the host
    /// lacks resources, the code is [`InsufficientMemory`](crate::ErrorCode::InsufficientMemory) or similar,
    /// with the amounts in the details. Returns [`ClientError::TooOld`] if the agent's version does not
    /// support the request.
    pub async fn create(
        &self,
        context: &RequestContext,
        id: Uuid,
        create: &CreateInstance,
    ) -> Result<Instance, ClientError> {
        const OPERATION: &str = "create an instance";
        let path = format!("/v1/instances/{id}");
        let call = if self.contract(context).await? == 1 {
            let body = contract_1::create(create).map_err(|err| ClientError::TooOld { err })?;
            build_call(OPERATION, Method::PUT, path, Some(&body))?
        } else {
            build_call(OPERATION, Method::PUT, path, Some(create))?
        };
        let call = ApiCall {
            timeout: CREATE_TIMEOUT,
            ..call
        };
        self.call_json(context, call).await
    }

    /// Starts an instance: `POST /v1/instances/{id}/start`. Returns immediately; events report progress.
    ///
    /// # Errors
    /// Fails with [`WrongState`](crate::ErrorCode::WrongState) if the instance cannot be started in its
    /// current state. Also fails if the host lacks resources.
    pub async fn start(&self, context: &RequestContext, id: Uuid) -> Result<Instance, ClientError> {
        let path = format!("/v1/instances/{id}/start");
        self.call_json(
            context,
            build_call("start an instance", Method::POST, path, None::<&()>)?,
        )
        .await
    }

    /// Stops an instance: `POST /v1/instances/{id}/stop`. Returns immediately; an event reports when it has
    /// stopped.
    ///
    /// # Errors
    /// Fails with [`WrongState`](crate::ErrorCode::WrongState) if the instance cannot be stopped in its
    /// current state.
    pub async fn stop(
        &self,
        context: &RequestContext,
        id: Uuid,
        stop: &StopInstance,
    ) -> Result<Instance, ClientError> {
        let path = format!("/v1/instances/{id}/stop");
        self.call_json(
            context,
            build_call("stop an instance", Method::POST, path, Some(stop))?,
        )
        .await
    }

    /// Stops an instance and starts it again: `POST /v1/instances/{id}/restart`. Returns immediately.
    ///
    /// # Errors
    /// Fails with [`WrongState`](crate::ErrorCode::WrongState) if the instance is not running.
    pub async fn restart(
        &self,
        context: &RequestContext,
        id: Uuid,
        stop: &StopInstance,
    ) -> Result<Instance, ClientError> {
        let path = format!("/v1/instances/{id}/restart");
        self.call_json(
            context,
            build_call("restart an instance", Method::POST, path, Some(stop))?,
        )
        .await
    }

    /// Deletes an instance: `DELETE /v1/instances/{id}`. From contract 2, the agent retains it in the recycle
    /// bin for a limited time.
    ///
    /// # Errors
    /// Fails with [`InstanceNotFound`](crate::ErrorCode::InstanceNotFound) if the instance does not exist.
    pub async fn delete(&self, context: &RequestContext, id: Uuid) -> Result<(), ClientError> {
        let path = format!("/v1/instances/{id}");
        let call = build_call("delete an instance", Method::DELETE, path, None::<&()>)?;
        self.http.call(context, call).await.map(drop)
    }

    /// Reinstalls an instance by replacing it with a new one, `new_id`, which is returned: `POST
    /// /v1/instances/{id}/reset`. Requires an agent [with a recycle bin](Self::has_recycle_bin).
    ///
    /// # Errors
    /// Fails like [`start`](Self::start) if the new instance could not start; in that case nothing changes.
    pub async fn reinstall(
        &self,
        context: &RequestContext,
        id: Uuid,
        new_id: Uuid,
    ) -> Result<Instance, ClientError> {
        let (path, body) = (
            format!("/v1/instances/{id}/reset"),
            ReinstallInstance { id: new_id },
        );
        self.call_json(
            context,
            build_call("reinstall an instance", Method::POST, path, Some(&body))?,
        )
        .await
    }

    /// Returns whether the agent has a recycle bin for deleted instances (contract 2 and later). Always false
    /// before the agent's first response.
    pub fn has_recycle_bin(&self) -> bool {
        self.http.contract().is_some_and(|contract| contract >= 2)
    }

    /// Lists the instances in the recycle bin: `GET /v1/deleted-instances`. The list is empty if the agent is
    /// too old to have one.
    pub async fn deleted_instances(
        &self,
        context: &RequestContext,
    ) -> Result<Vec<DeletedInstance>, ClientError> {
        const OPERATION: &str = "list deleted instances";
        let call = get(OPERATION, "/v1/deleted-instances".into(), LIST_BYTES_MAX);
        match self.call_json(context, call).await {
            Err(ClientError::Refused { error, .. }) if error.code == ErrorCode::NoSuchEndpoint => {
                Ok(Vec::new())
            }
            result => result,
        }
    }

    /// Returns the user name and password for an instance's console: `GET /v1/instances/{id}/console-login`.
    /// Returns `None` before the first boot, or if the image defines its own users.
    pub async fn console_login(
        &self,
        context: &RequestContext,
        id: Uuid,
    ) -> Result<Option<ConsoleLogin>, ClientError> {
        let path = format!("/v1/instances/{id}/console-login");
        self.call_json(context, get("get the console login", path, ITEM_BYTES_MAX))
            .await
    }

    /// Restores an instance from the recycle bin and leaves it stopped: `POST
    /// /v1/deleted-instances/{id}/restore`.
    ///
    /// # Errors
    /// Fails with [`InstanceNotFound`](crate::ErrorCode::InstanceNotFound) if it is no longer in the recycle
    /// bin, or with [`NameTaken`](crate::ErrorCode::NameTaken) if another instance has its name.
    pub async fn restore(
        &self,
        context: &RequestContext,
        id: Uuid,
        request: &RestoreInstance,
    ) -> Result<Instance, ClientError> {
        let path = format!("/v1/deleted-instances/{id}/restore");
        self.call_json(
            context,
            build_call("restore a deleted instance", Method::POST, path, Some(request))?,
        )
        .await
    }

    /// Permanently removes an instance from the recycle bin: `DELETE /v1/deleted-instances/{id}`.
    pub async fn remove_deleted(&self, context: &RequestContext, id: Uuid) -> Result<(), ClientError> {
        let path = format!("/v1/deleted-instances/{id}");
        let call = build_call("remove a deleted instance", Method::DELETE, path, None::<&()>)?;
        self.http.call(context, call).await.map(drop)
    }

    /// Subscribes to the events that follow the cursor `after`: `GET /v1/events`.
    ///
    /// # Errors
    /// Fails with [`EventsLost`](crate::ErrorCode::EventsLost) if the agent has already discarded those
    /// events; fetch a new snapshot to resynchronize.
    pub async fn events(
        &self,
        context: &RequestContext,
        after: EventCursor,
    ) -> Result<EventStream, ClientError> {
        let mut call = get("read events", "/v1/events".into(), LIST_BYTES_MAX);
        call.headers
            .push((ACCEPT, HeaderValue::from_static("text/event-stream")));
        // A cursor is two numbers joined by a dash, so it is always a valid header value.
        if let Ok(value) = HeaderValue::from_str(&after.to_string()) {
            call.headers
                .push((HeaderName::from_static("last-event-id"), value));
        }
        let (connection, body) = self.http.stream(context, call).await?;
        Ok(EventStream::new(connection, body))
    }

    /// Opens an instance's console as a raw byte stream: `GET /v1/instances/{id}/console` (HTTP upgrade). The
    /// stream starts with a replay of the last 64 KiB of output.
    ///
    /// # Errors
    /// Fails with [`WrongState`](crate::ErrorCode::WrongState) if the instance is not running.
    pub async fn console(&self, context: &RequestContext, id: Uuid) -> Result<GuestStream, ClientError> {
        let path = format!("/v1/instances/{id}/console");
        let call = ApiCall {
            timeout: CONSOLE_TIMEOUT,
            ..get("open the console", path, ITEM_BYTES_MAX)
        };
        self.http.upgrade(context, call, CONSOLE_PROTOCOL).await
    }

    /// Opens an instance's screen as an RFB (VNC) stream: `GET /v1/instances/{id}/screen` (HTTP upgrade).
    ///
    /// # Errors
    /// Fails with [`WrongState`](crate::ErrorCode::WrongState) if the instance is not running or has no
    /// screen.
    pub async fn screen(&self, context: &RequestContext, id: Uuid) -> Result<GuestStream, ClientError> {
        let path = format!("/v1/instances/{id}/screen");
        let call = get("open the screen", path, ITEM_BYTES_MAX);
        self.http.upgrade(context, call, SCREEN_PROTOCOL).await
    }

    /// Connects to a TCP port on the host's 127.0.0.1, where port forwards to guests listen. Bypasses the
    /// agent's API.
    ///
    /// # Errors
    /// Returns [`ClientError::OpenPort`] if the port is unreachable.
    pub async fn port(&self, port: u16) -> Result<BoxedStream, ClientError> {
        self.http.open_port(port).await
    }

    /// Returns the newest contract that the agent supports, querying the agent if it has not responded yet.
    async fn contract(&self, context: &RequestContext) -> Result<u32, ClientError> {
        if self.http.contract().is_none() {
            self.host(context).await?;
        }
        Ok(self.http.contract().unwrap_or(1))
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

/// Percent-encodes text for use in a URL (RFC 3986, section 2.1).
fn percent_encode(text: &str) -> String {
    let escape = |byte: u8| match byte {
        b'-' | b'.' | b'_' | b'~' => char::from(byte).to_string(),
        _ if byte.is_ascii_alphanumeric() => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    text.bytes().map(escape).collect()
}

/// Builds a `GET` call with the default timeout.
fn get(operation: &'static str, path: String, response_bytes_max: usize) -> ApiCall {
    ApiCall {
        operation,
        method: Method::GET,
        path,
        body: Bytes::new(),
        headers: Vec::new(),
        timeout: DEFAULT_TIMEOUT,
        response_bytes_max,
    }
}

/// Builds a call with an optional JSON body, the default timeout and the response limit for a single object.
fn build_call(
    operation: &'static str,
    method: Method,
    path: String,
    body: Option<&impl Serialize>,
) -> Result<ApiCall, ClientError> {
    let body = body.map_or(Ok(Vec::new()), serde_json::to_vec);
    Ok(ApiCall {
        method,
        body: body.map_err(|err| invalid_response(operation, &err))?.into(),
        ..get(operation, path, ITEM_BYTES_MAX)
    })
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
