//! The client methods that send or return something other than JSON: bytes, events and upgraded connections.

use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use hyper::header::{ACCEPT, HeaderName, HeaderValue};
use uuid::Uuid;

use super::call::ApiCall;
use super::{BoxedStream, Client, ClientError, EventStream, GuestStream, RequestContext};
use crate::operations::limits::{CONSOLE_TIMEOUT, CREATE_TIMEOUT, LIST_BYTES_MAX};
use crate::{
    ARRIVAL_PROTOCOL, AgentPackageFormat, CONSOLE_PROTOCOL, EventCursor, ImageDownload, MIGRATION_PROTOCOL,
    MigrationChannel, PoolEvent, ReplicaChunk, SCREEN_PROTOCOL, UploadChunk, operations,
};

/// A client's request that one host forwards to another.
#[derive(Debug, Clone)]
pub struct ForwardedRequest {
    /// The HTTP method.
    pub method: Method,
    /// The path, including the query string.
    pub path: String,
    /// The JSON body; empty if there is none.
    pub body: Bytes,
    /// Additional request headers.
    pub headers: Vec<(HeaderName, HeaderValue)>,
}

impl ForwardedRequest {
    fn into_call(self, operation: &'static str, timeout: Duration) -> ApiCall {
        ApiCall {
            operation,
            is_edit: false,
            method: self.method,
            path: self.path,
            body: self.body,
            headers: self.headers,
            timeout,
            response_bytes_max: LIST_BYTES_MAX,
        }
    }
}

impl Client {
    /// Streams the instances that the [calling user](Self::as_user) sees, then their changes: `GET /v1/events`.
    pub async fn pool_events(&self, context: &RequestContext) -> Result<EventStream<PoolEvent>, ClientError> {
        let call = ApiCall::new(&operations::STREAM_POOL_EVENTS, "read events", &[]);
        let (connection, body) = self.http.stream(context, call).await?;
        Ok(EventStream::for_pool(connection, body))
    }

    /// Fetches a peer's installed agent as a package: `GET /v1/agent-packages/{format}`.
    pub async fn agent_package(
        &self,
        context: &RequestContext,
        format: AgentPackageFormat,
    ) -> Result<Bytes, ClientError> {
        let format = match format {
            AgentPackageFormat::Deb => "deb",
            AgentPackageFormat::Archive => "archive",
            AgentPackageFormat::Unknown => "unknown",
        };
        let call = ApiCall::new(
            &operations::GET_AGENT_PACKAGE,
            "fetch the agent package",
            &[&format],
        );
        self.http.call(context, call).await
    }

    /// Downloads the bytes with which a host measures its throughput from this peer.
    ///
    /// # Errors
    /// Fails if the peer is unreachable.
    #[doc(hidden)]
    pub async fn probe_payload(&self, context: &RequestContext) -> Result<Bytes, ClientError> {
        let call = ApiCall::new(&operations::GET_PROBE_PAYLOAD, "measure throughput", &[]);
        self.http.call(context, call).await
    }

    /// Reads the next chunk of an image's file, which is given by its position in the manifest.
    ///
    /// # Errors
    /// Fails if the peer is unreachable, or no longer has the version.
    #[doc(hidden)]
    pub async fn image_chunk(
        &self,
        context: &RequestContext,
        (name, digest): (&str, &str),
        file: usize,
        offset: u64,
    ) -> Result<Bytes, ClientError> {
        let call = ApiCall::new(
            &operations::READ_IMAGE_CHUNK,
            "copy an image",
            &[&name, &digest, &file, &offset],
        );
        self.http.call(context, call).await
    }

    /// Forwards a request and returns the response's status and body, even for an error status.
    ///
    /// # Errors
    /// Fails if no response is received.
    pub async fn forward(
        &self,
        context: &RequestContext,
        request: ForwardedRequest,
    ) -> Result<(u16, Bytes), ClientError> {
        self.http
            .call_raw(context, request.into_call("forward a request", CREATE_TIMEOUT))
            .await
    }

    /// Forwards a request to upgrade to another protocol, such as
    /// [`CONSOLE_PROTOCOL`](crate::CONSOLE_PROTOCOL).
    ///
    /// # Errors
    /// Fails if the agent rejects the upgrade or is unreachable.
    pub async fn forward_upgrade(
        &self,
        context: &RequestContext,
        request: ForwardedRequest,
        protocol: &'static str,
    ) -> Result<GuestStream, ClientError> {
        let call = request.into_call("connect to a guest", CONSOLE_TIMEOUT);
        self.http.upgrade(context, call, protocol).await
    }

    /// Uploads one chunk of a replica file to a peer: `POST /v1/copies/{id}/files/{file}`. Idempotent.
    ///
    /// # Errors
    /// Fails if the peer is out of disk space.
    pub async fn upload_replica_chunk(
        &self,
        context: &RequestContext,
        instance: Uuid,
        file: &str,
        chunk: &ReplicaChunk,
        bytes: Bytes,
    ) -> Result<(), ClientError> {
        let call = ApiCall::new(
            &operations::UPLOAD_REPLICA_CHUNK,
            "upload a replica",
            &[&instance, &file],
        )
        .with_query("at", Some(&chunk.at))
        .with_query("before", Some(&chunk.before))
        .with_query("total", Some(&chunk.total))
        .with_query("stamp", Some(&chunk.stamp))
        .with_bytes(bytes);
        self.http.call(context, call).await.map(drop)
    }

    /// Opens a disk or memory stream to the hypervisor on the destination of a live migration.
    ///
    /// # Errors
    /// Fails if the destination is not waiting for this migration.
    pub async fn open_migration_stream(
        &self,
        context: &RequestContext,
        instance: Uuid,
        channel: MigrationChannel,
    ) -> Result<GuestStream, ClientError> {
        let call = ApiCall::new(
            &operations::OPEN_MIGRATION_STREAM,
            "open a migration stream",
            &[&instance, &channel.path_segment()],
        );
        self.http.upgrade(context, call, MIGRATION_PROTOCOL).await
    }

    /// Returns the host's current metrics in Prometheus's text format: `GET /metrics`.
    pub async fn prometheus_metrics(&self, context: &RequestContext) -> Result<String, ClientError> {
        let call = ApiCall::new(&operations::SCRAPE_METRICS, "scrape the metrics", &[]);
        Ok(String::from_utf8_lossy(&self.http.call(context, call).await?).into_owned())
    }

    /// Opens an HTTP connection that reaches only one arrival: `GET /v1/pool-arrivals/{id}/connection`.
    pub async fn connect_to_arrival(
        &self,
        context: &RequestContext,
        id: Uuid,
    ) -> Result<GuestStream, ClientError> {
        let call = ApiCall::new(&operations::CONNECT_TO_ARRIVAL, "connect to an arrival", &[&id]);
        self.http.upgrade(context, call, ARRIVAL_PROTOCOL).await
    }

    /// Uploads one chunk of an image file: `POST /v1/downloads/{image}/file`. Idempotent.
    pub async fn upload_image_chunk(
        &self,
        context: &RequestContext,
        image: &str,
        chunk: &UploadChunk,
        bytes: Bytes,
    ) -> Result<ImageDownload, ClientError> {
        let call = ApiCall::new(&operations::UPLOAD_IMAGE_CHUNK, "upload an image", &[&image])
            .with_query("at", Some(&chunk.at))
            .with_query("total", Some(&chunk.total))
            .with_query("digest", chunk.digest.as_ref())
            .with_query("title", chunk.title.as_ref())
            .with_query("upload", chunk.upload.as_ref())
            .with_query("replace", chunk.replace.then_some(true))
            .with_query("build", chunk.build.as_ref())
            .with_bytes(bytes);
        self.call_json(context, call).await
    }

    /// Returns a container's output after a position: `GET /v1/instances/{id}/container-log`.
    pub async fn container_log(
        &self,
        context: &RequestContext,
        id: Uuid,
        after: u64,
    ) -> Result<crate::ContainerLog, ClientError> {
        let call = ApiCall::new(&operations::GET_CONTAINER_LOG, "read a container's log", &[&id]);
        self.call_json(context, call.with_query("after", Some(after)))
            .await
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
        let mut call = ApiCall::new(&operations::STREAM_EVENTS, "read events", &[]);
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
        let call = ApiCall::new(&operations::OPEN_CONSOLE, "open the console", &[&id]);
        self.http.upgrade(context, call, CONSOLE_PROTOCOL).await
    }

    /// Opens an instance's screen as an RFB (VNC) stream: `GET /v1/instances/{id}/screen` (HTTP upgrade).
    ///
    /// # Errors
    /// Fails with [`WrongState`](crate::ErrorCode::WrongState) if the instance is not running or has no
    /// screen.
    pub async fn screen(&self, context: &RequestContext, id: Uuid) -> Result<GuestStream, ClientError> {
        let call = ApiCall::new(&operations::OPEN_SCREEN, "open the screen", &[&id]);
        self.http.upgrade(context, call, SCREEN_PROTOCOL).await
    }

    /// Opens the connection for `guest_session::run`.
    #[doc(hidden)]
    pub async fn guest_session(
        &self,
        context: &RequestContext,
        id: Uuid,
    ) -> Result<BoxedStream, ClientError> {
        let call = ApiCall::new(&operations::OPEN_GUEST_SESSION, "connect to the guest", &[&id]);
        Ok(Box::new(
            self.http
                .upgrade(context, call, crate::GUEST_SESSION_PROTOCOL)
                .await?,
        ))
    }

    /// Opens the NBD connection to one disk of a mirror.
    ///
    /// # Errors
    /// Fails if the disk's connection has been opened before.
    pub async fn open_mirror_stream(
        &self,
        context: &RequestContext,
        instance: Uuid,
        mirror: Uuid,
        disk: usize,
    ) -> Result<GuestStream, ClientError> {
        let call = ApiCall::new(
            &operations::OPEN_MIRROR_STREAM,
            "open a mirror stream",
            &[&instance, &mirror, &disk],
        );
        self.http.upgrade(context, call, MIGRATION_PROTOCOL).await
    }

    /// Reads a file or a listing of the repository that this host stores for `owner`: `GET
    /// /v1/held-backups/{id}/files`. `path` is as in restic's REST protocol.
    pub async fn hosted_backup_file(
        &self,
        context: &RequestContext,
        owner: Uuid,
        path: &str,
    ) -> Result<Bytes, ClientError> {
        let call = ApiCall::new(
            &operations::READ_HOSTED_BACKUP_FILE,
            "copy a backup file",
            &[&owner],
        )
        .with_query("path", Some(path));
        self.http.call(context, call).await
    }

    /// Stores a metadata file on a peer, alongside the calling host's backups: `PUT
    /// /v1/held-backups/notes/{name}`.
    ///
    /// # Errors
    /// Fails if the peer is out of disk space.
    pub async fn upload_backup_metadata(
        &self,
        context: &RequestContext,
        name: &str,
        content: Bytes,
    ) -> Result<(), ClientError> {
        let call = ApiCall::new(
            &operations::UPLOAD_BACKUP_METADATA,
            "upload backup metadata",
            &[&name],
        )
        .with_bytes(content);
        self.http.call(context, call).await.map(drop)
    }

    /// Opens a raw stream to the agent's socket, for a program that has its own HTTP client.
    ///
    /// # Errors
    /// Fails if the agent is unreachable.
    pub async fn open(&self) -> Result<BoxedStream, ClientError> {
        self.http.open().await
    }
}
