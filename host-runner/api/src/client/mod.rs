//! The typed client: the same over a local socket and over SSH.
//!
//! A [`Connector`] opens byte streams to one agent's HTTP socket: a `LocalConnector` on this computer, an [`ssh::SshSession`] to
//! another. A [`Client`] speaks the contract over them. It never retries by itself: a create is safe to repeat with the same id, and the
//! caller knows best when.
//!
//! What comes from an agent is not trusted: every answer has a size limit, and every call a deadline.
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
mod backoff;
mod backups;
mod care;
mod connector;
mod context;
mod copies;
mod disk_snapshots;
pub(crate) mod error;
mod events;
mod failover;
mod http;
mod ownership;
mod plans;
mod pool;
mod services;
mod sse;
pub mod ssh;
mod storages;
mod tokens;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use hyper::header::{ACCEPT, CONTENT_TYPE, HeaderName, HeaderValue};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use backoff::Backoff;
#[cfg(unix)]
pub use connector::LocalConnector;
pub use connector::{BoxedStream, Connector, Duplex};
pub use context::RequestContext;
pub use error::{BrokenConnection, ClientError};
pub use events::EventStream;
pub use http::GuestStream;
pub use tokens::PassedOn;

use http::{Call, Http};

use crate::{
    API_VERSION, CONSOLE_PROTOCOL, ChangeHost, ConsoleLogin, CreateInstance, DeletedInstance, DownloadImage,
    ErrorCode, EventCursor, FilePiece, HostFacts, HostUsage, Image, ImageDownload, Instance, ResetInstance,
    RestoreInstance, SCREEN_PROTOCOL, Snapshot, StopInstance, contract_1,
};

/// How long a call may take, from the wait for a connection to the last byte of the answer.
const DEADLINE: Duration = Duration::from_secs(10);
/// The same for a create, which may make a large disk.
const CREATE_DEADLINE: Duration = Duration::from_secs(60);
/// The same for a console, which waits for a guest that is being started.
const CONSOLE_DEADLINE: Duration = Duration::from_secs(30);
/// A piece of a file may go up a slow line.
const PIECE_DEADLINE: Duration = Duration::from_secs(60);
/// The largest answer that lists things, in bytes; 1,000 instances are about one MiB.
const LIST_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The largest answer about one thing, in bytes.
const ITEM_BYTES_MAX: usize = 1024 * 1024;

/// Speaks the contract with one agent. Cheap to clone; clones share their connections.
///
/// Each call is documented with its HTTP request; `host-runner openapi` prints the whole contract. Each answers within 10 s (a create
/// within 60 s, a console within 30 s) or fails with [`ClientError::DeadlineExceeded`]. At most four calls are under way at once, and more wait their turn.
#[derive(Debug, Clone)]
pub struct Client {
    http: Arc<Http>,
}

impl Client {
    /// A client over `connector`; nothing is opened before the first call.
    pub fn new(connector: Arc<dyn Connector>) -> Self {
        Self {
            http: Arc::new(Http::new(connector)),
        }
    }

    /// Everything about the host at one moment: `GET /v1/snapshot`.
    ///
    /// # Errors
    /// Besides those of every call, [`ClientError::VersionMismatch`]: begin a session with this call.
    pub async fn snapshot(&self, context: &RequestContext) -> Result<Snapshot, ClientError> {
        const OPERATION: &str = "read the snapshot";
        let body = self
            .http
            .call(context, get(OPERATION, "/v1/snapshot".into(), LIST_BYTES_MAX))
            .await?;
        versioned(OPERATION, &body, |seen: &SnapshotVersion| &seen.host.api_version)
    }

    /// What the machine is: `GET /v1/host`.
    ///
    /// # Errors
    /// Besides those of every call, [`ClientError::VersionMismatch`].
    pub async fn host(&self, context: &RequestContext) -> Result<HostFacts, ClientError> {
        const OPERATION: &str = "read the machine's facts";
        let body = self
            .http
            .call(context, get(OPERATION, "/v1/host".into(), ITEM_BYTES_MAX))
            .await?;
        versioned(OPERATION, &body, |seen: &HostVersion| &seen.api_version)
    }

    /// Says whether the machine takes new instances: `PATCH /v1/host`.
    ///
    /// # Errors
    /// Refused with [`NoSuchEndpoint`](crate::ErrorCode::NoSuchEndpoint) by agents that cannot be asked.
    pub async fn set_draining(
        &self,
        context: &RequestContext,
        draining: bool,
    ) -> Result<HostFacts, ClientError> {
        let change = ChangeHost {
            draining: Some(draining),
        };
        let call = send(
            "change the machine",
            Method::PATCH,
            "/v1/host".into(),
            Some(&change),
        )?;
        self.json(context, call).await
    }

    /// How loaded the machine is: `GET /v1/usage`.
    pub async fn usage(&self, context: &RequestContext) -> Result<HostUsage, ClientError> {
        self.json(context, get("read the usage", "/v1/usage".into(), ITEM_BYTES_MAX))
            .await
    }

    /// Its images: `GET /v1/images`.
    pub async fn images(&self, context: &RequestContext) -> Result<Vec<Image>, ClientError> {
        self.json(
            context,
            get("list the images", "/v1/images".into(), LIST_BYTES_MAX),
        )
        .await
    }

    /// Has the machine fetch an image: `PUT /v1/downloads/{image}`. Answers at once; events tell how far it has come.
    ///
    /// # Errors
    /// Refused with [`ImageNotFound`](crate::ErrorCode::ImageNotFound) where its catalogue has no such system.
    pub async fn download_image(
        &self,
        context: &RequestContext,
        image: &str,
        order: &DownloadImage,
    ) -> Result<ImageDownload, ClientError> {
        let path = format!("/v1/downloads/{image}");
        self.json(context, send("fetch an image", Method::PUT, path, Some(order))?)
            .await
    }

    /// Calls a download off, or forgets how it failed: `DELETE /v1/downloads/{image}`.
    pub async fn cancel_download(&self, context: &RequestContext, image: &str) -> Result<(), ClientError> {
        let path = format!("/v1/downloads/{image}");
        let call = send("call a download off", Method::DELETE, path, None::<&()>)?;
        self.http.call(context, call).await.map(drop)
    }

    /// Sends a piece of an image's file: `POST /v1/downloads/{image}/file`. Safe to repeat.
    pub async fn send_piece(
        &self,
        context: &RequestContext,
        image: &str,
        piece: &FilePiece,
        bytes: Bytes,
    ) -> Result<ImageDownload, ClientError> {
        const OPERATION: &str = "send an image";
        let mut path = format!("/v1/downloads/{image}/file?at={}&total={}", piece.at, piece.total);
        for (name, value) in [("digest", &piece.digest), ("title", &piece.title)] {
            if let Some(value) = value {
                path.extend(["&", name, "=", &escaped(value)]);
            }
        }
        let octets = HeaderValue::from_static("application/octet-stream");
        let call = Call {
            method: Method::POST,
            body: bytes,
            headers: vec![(CONTENT_TYPE, octets)],
            deadline: PIECE_DEADLINE,
            ..get(OPERATION, path, ITEM_BYTES_MAX)
        };
        self.json(context, call).await
    }

    /// Removes an image: `DELETE /v1/images/{name}`.
    ///
    /// # Errors
    /// Refused with [`ImageInUse`](crate::ErrorCode::ImageInUse) while instances are started from it.
    pub async fn remove_image(&self, context: &RequestContext, name: &str) -> Result<(), ClientError> {
        let path = format!("/v1/images/{name}");
        let call = send("remove an image", Method::DELETE, path, None::<&()>)?;
        self.http.call(context, call).await.map(drop)
    }

    /// Its instances: `GET /v1/instances`.
    pub async fn instances(&self, context: &RequestContext) -> Result<Vec<Instance>, ClientError> {
        self.json(
            context,
            get("list the instances", "/v1/instances".into(), LIST_BYTES_MAX),
        )
        .await
    }

    /// One instance: `GET /v1/instances/{id}`.
    ///
    /// # Errors
    /// Refused with [`InstanceNotFound`](crate::ErrorCode::InstanceNotFound) where there is none.
    pub async fn instance(&self, context: &RequestContext, id: Uuid) -> Result<Instance, ClientError> {
        let path = format!("/v1/instances/{id}");
        self.json(context, get("read an instance", path, ITEM_BYTES_MAX))
            .await
    }

    /// Creates an instance, or changes it: `PUT /v1/instances/{id}`. Safe to repeat with the same arguments.
    ///
    /// # Errors
    /// Refused with a code for each rule of [`InstanceSpec`](crate::InstanceSpec) that is broken, and for what the machine lacks:
    /// [`InsufficientMemory`](crate::ErrorCode::InsufficientMemory) and its like, with the numbers. [`ClientError::TooOld`] where the agent's
    /// version does not know what is asked for.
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
            send(OPERATION, Method::PUT, path, Some(&body))?
        } else {
            send(OPERATION, Method::PUT, path, Some(create))?
        };
        let call = Call {
            deadline: CREATE_DEADLINE,
            ..call
        };
        self.json(context, call).await
    }

    /// Powers an instance on: `POST /v1/instances/{id}/start`. Answers at once; events tell how far it has come.
    ///
    /// # Errors
    /// Refused with [`WrongState`](crate::ErrorCode::WrongState) where it cannot be started, and for what the machine lacks.
    pub async fn start(&self, context: &RequestContext, id: Uuid) -> Result<Instance, ClientError> {
        let path = format!("/v1/instances/{id}/start");
        self.json(
            context,
            send("start an instance", Method::POST, path, None::<&()>)?,
        )
        .await
    }

    /// Stops an instance: `POST /v1/instances/{id}/stop`. Answers at once; events tell when it has stopped.
    ///
    /// # Errors
    /// Refused with [`WrongState`](crate::ErrorCode::WrongState) where it cannot be stopped.
    pub async fn stop(
        &self,
        context: &RequestContext,
        id: Uuid,
        stop: &StopInstance,
    ) -> Result<Instance, ClientError> {
        let path = format!("/v1/instances/{id}/stop");
        self.json(context, send("stop an instance", Method::POST, path, Some(stop))?)
            .await
    }

    /// Stops an instance and powers it on again: `POST /v1/instances/{id}/restart`. Answers at once.
    ///
    /// # Errors
    /// Refused with [`WrongState`](crate::ErrorCode::WrongState) where it does not run.
    pub async fn restart(
        &self,
        context: &RequestContext,
        id: Uuid,
        stop: &StopInstance,
    ) -> Result<Instance, ClientError> {
        let path = format!("/v1/instances/{id}/restart");
        self.json(
            context,
            send("restart an instance", Method::POST, path, Some(stop))?,
        )
        .await
    }

    /// Deletes an instance: `DELETE /v1/instances/{id}`. Its agent keeps it for a while, where it is of contract 2.
    ///
    /// # Errors
    /// Refused with [`InstanceNotFound`](crate::ErrorCode::InstanceNotFound) where there is none.
    pub async fn delete(&self, context: &RequestContext, id: Uuid) -> Result<(), ClientError> {
        let path = format!("/v1/instances/{id}");
        let call = send("delete an instance", Method::DELETE, path, None::<&()>)?;
        self.http.call(context, call).await.map(drop)
    }

    /// Has a new instance `anew` take the place of one, and answers that: `POST /v1/instances/{id}/reset`. For agents that
    /// [keep deleted instances](Self::keeps_deleted).
    ///
    /// # Errors
    /// Refused as a start is, where the new one could not start; then nothing has changed.
    pub async fn reset(
        &self,
        context: &RequestContext,
        id: Uuid,
        anew: Uuid,
    ) -> Result<Instance, ClientError> {
        let (path, body) = (format!("/v1/instances/{id}/reset"), ResetInstance { id: anew });
        self.json(
            context,
            send("reset an instance", Method::POST, path, Some(&body))?,
        )
        .await
    }

    /// Whether the agent keeps deleted instances for a while: from contract 2 on. False before its first answer.
    pub fn keeps_deleted(&self) -> bool {
        self.http.contract().is_some_and(|contract| contract >= 2)
    }

    /// Deleted instances that can be brought back: `GET /v1/deleted-instances`. None where the agent is too old to keep any.
    pub async fn deleted_instances(
        &self,
        context: &RequestContext,
    ) -> Result<Vec<DeletedInstance>, ClientError> {
        const OPERATION: &str = "list the deleted instances";
        let call = get(OPERATION, "/v1/deleted-instances".into(), LIST_BYTES_MAX);
        match self.json(context, call).await {
            Err(ClientError::Refused { error, .. }) if error.code == ErrorCode::NoSuchEndpoint => {
                Ok(Vec::new())
            }
            answer => answer,
        }
    }

    /// The user and password of an instance's console: `GET /v1/instances/{id}/console-login`. `None` where its image has users of its own, and
    /// before its first start.
    pub async fn console_login(
        &self,
        context: &RequestContext,
        id: Uuid,
    ) -> Result<Option<ConsoleLogin>, ClientError> {
        let path = format!("/v1/instances/{id}/console-login");
        self.json(context, get("read the console's login", path, ITEM_BYTES_MAX))
            .await
    }

    /// Brings a deleted instance back, at rest: `POST /v1/deleted-instances/{id}/restore`.
    ///
    /// # Errors
    /// Refused with [`InstanceNotFound`](crate::ErrorCode::InstanceNotFound) where it is not kept any more, and with
    /// [`NameTaken`](crate::ErrorCode::NameTaken) where another instance has its name.
    pub async fn restore(
        &self,
        context: &RequestContext,
        id: Uuid,
        how: &RestoreInstance,
    ) -> Result<Instance, ClientError> {
        let path = format!("/v1/deleted-instances/{id}/restore");
        self.json(
            context,
            send("bring an instance back", Method::POST, path, Some(how))?,
        )
        .await
    }

    /// Removes a deleted instance for good: `DELETE /v1/deleted-instances/{id}`.
    pub async fn remove_deleted(&self, context: &RequestContext, id: Uuid) -> Result<(), ClientError> {
        let path = format!("/v1/deleted-instances/{id}");
        let call = send("remove a deleted instance", Method::DELETE, path, None::<&()>)?;
        self.http.call(context, call).await.map(drop)
    }

    /// The events after `after`: `GET /v1/events`.
    ///
    /// # Errors
    /// Refused with [`EventsLost`](crate::ErrorCode::EventsLost) when the agent no longer holds them: read the snapshot again.
    pub async fn events(
        &self,
        context: &RequestContext,
        after: EventCursor,
    ) -> Result<EventStream, ClientError> {
        let mut call = get("read events", "/v1/events".into(), LIST_BYTES_MAX);
        call.headers
            .push((ACCEPT, HeaderValue::from_static("text/event-stream")));
        // A cursor is two numbers and a dash: always a good header.
        if let Ok(value) = HeaderValue::from_str(&after.to_string()) {
            call.headers
                .push((HeaderName::from_static("last-event-id"), value));
        }
        let (connection, body) = self.http.stream(context, call).await?;
        Ok(EventStream::new(connection, body))
    }

    /// An instance's console as raw bytes: `GET /v1/instances/{id}/console`, upgraded. Begins with a replay of the last 64 KiB.
    ///
    /// # Errors
    /// Refused with [`WrongState`](crate::ErrorCode::WrongState) where the instance does not run.
    pub async fn console(&self, context: &RequestContext, id: Uuid) -> Result<GuestStream, ClientError> {
        let path = format!("/v1/instances/{id}/console");
        let call = Call {
            deadline: CONSOLE_DEADLINE,
            ..get("open the console", path, ITEM_BYTES_MAX)
        };
        self.http.upgrade(context, call, CONSOLE_PROTOCOL).await
    }

    /// An instance's screen, which speaks RFB: `GET /v1/instances/{id}/screen`, upgraded.
    ///
    /// # Errors
    /// Refused with [`WrongState`](crate::ErrorCode::WrongState) where the instance does not run, or has no screen.
    pub async fn screen(&self, context: &RequestContext, id: Uuid) -> Result<GuestStream, ClientError> {
        let path = format!("/v1/instances/{id}/screen");
        let call = get("open the screen", path, ITEM_BYTES_MAX);
        self.http.upgrade(context, call, SCREEN_PROTOCOL).await
    }

    /// A stream to a TCP port on the machine's own 127.0.0.1, where guests' ports are published. No HTTP is spoken with the agent.
    ///
    /// # Errors
    /// [`ClientError::OpenPort`] where nothing answers there.
    pub async fn port(&self, port: u16) -> Result<BoxedStream, ClientError> {
        self.http.port(port).await
    }

    /// The newest contract that the agent knows; asks it where it has not answered anything yet.
    async fn contract(&self, context: &RequestContext) -> Result<u32, ClientError> {
        if self.http.contract().is_none() {
            self.host(context).await?;
        }
        Ok(self.http.contract().unwrap_or(1))
    }

    async fn json<T: DeserializeOwned>(
        &self,
        context: &RequestContext,
        call: Call,
    ) -> Result<T, ClientError> {
        let operation = call.operation;
        parse(operation, &self.http.call(context, call).await?)
    }
}

/// A text as the value of a parameter (RFC 3986, section 2.1).
fn escaped(text: &str) -> String {
    let escape = |byte: u8| match byte {
        b'-' | b'.' | b'_' | b'~' => char::from(byte).to_string(),
        _ if byte.is_ascii_alphanumeric() => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    text.bytes().map(escape).collect()
}

fn get(operation: &'static str, path: String, answer_bytes_max: usize) -> Call {
    Call {
        operation,
        method: Method::GET,
        path,
        body: Bytes::new(),
        headers: Vec::new(),
        deadline: DEADLINE,
        answer_bytes_max,
    }
}

fn send(
    operation: &'static str,
    method: Method,
    path: String,
    body: Option<&impl Serialize>,
) -> Result<Call, ClientError> {
    let body = body.map_or(Ok(Vec::new()), serde_json::to_vec);
    Ok(Call {
        method,
        body: body.map_err(|err| bad(operation, &err))?.into(),
        ..get(operation, path, ITEM_BYTES_MAX)
    })
}

fn parse<T: DeserializeOwned>(operation: &'static str, body: &[u8]) -> Result<T, ClientError> {
    serde_json::from_slice(body).map_err(|err| bad(operation, &err))
}

fn bad(operation: &'static str, err: &serde_json::Error) -> ClientError {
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

/// Reads an answer after its version: one of another major version may not be readable at all, and that is then not its fault.
fn versioned<V: DeserializeOwned, T: DeserializeOwned>(
    operation: &'static str,
    body: &[u8],
    version: fn(&V) -> &String,
) -> Result<T, ClientError> {
    let seen: V = parse(operation, body)?;
    let host = version(&seen);
    if major(host) != major(API_VERSION) {
        return Err(ClientError::VersionMismatch {
            host: host.chars().filter(|c| !c.is_control()).take(32).collect(),
        });
    }
    parse(operation, body)
}

fn major(version: &str) -> &str {
    version.split_once('.').map_or(version, |(major, _)| major)
}

#[cfg(test)]
mod tests;
