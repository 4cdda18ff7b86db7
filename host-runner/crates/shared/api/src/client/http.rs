//! HTTP/1.1 transport over a connector's streams, with a small connection pool and a timeout and response
//! size limit for each call.

use std::error::Error;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{AUTHORIZATION, CONNECTION, CONTENT_TYPE, HOST, HeaderValue, UPGRADE};
use hyper::upgrade::Upgraded;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use super::TransportError;
use super::call::{ApiCall, omit_member};
use super::error_text::sanitize;
use super::{BoxedStream, BrokenConnection, ClientError, Connector, RequestContext};
use crate::{
    ApiError, ApiRevision, CONTRACT, CONTRACT_HEADER, ErrorCode, FieldVersions, HOSTS_PREFIX,
    POOL_API_PREFIX, REQUEST_ID_HEADER,
};

/// Further calls are queued. Event streams and consoles do not count towards this limit.
const CONCURRENT_CALLS_MAX: usize = 4;
/// Over SSH, each idle connection is a channel and may count towards the server's `MaxSessions`.
const IDLE_CONNECTIONS_MAX: usize = 2;
/// How long an idle connection may be reused. The agent closes connections after 10 s of inactivity, and a
/// request that races with the close would be dropped.
const IDLE_CONNECTION_TTL: Duration = Duration::from_secs(4);
/// Time limit for opening a raw stream to a forwarded port or to the agent.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
const ERROR_BODY_BYTES_MAX: usize = 64 * 1024;
/// Members that the previous release refuses, and without which a request does the same there. It merges entries as a
/// whole, writes every export to files, and takes any certificate.
const DISPENSABLE_MEMBERS: [&str; 3] = [FieldVersions::MEMBER, "direct", "force"];
/// Error messages from the agent are truncated to this length.
const MESSAGE_CHARS_MAX: usize = 2_000;

#[derive(Debug)]
pub(super) struct HttpTransport {
    connector: Arc<dyn Connector>,
    /// Idle connections, each with the time at which it became idle.
    idle: Mutex<Vec<(HttpConnection, Instant)>>,
    call_permits: Semaphore,
    /// If set, every request goes to the pool API with this `Authorization` header.
    pool_credential: Option<HeaderValue>,
    /// If set, the agent forwards every request to this host.
    host: Option<Uuid>,
}

/// An HTTP connection and the task that drives it.
#[derive(Debug)]
pub(super) struct HttpConnection {
    sender: SendRequest<Full<Bytes>>,
    /// Set when the connection that carries this stream fails.
    transport_failure: Arc<OnceLock<Arc<dyn TransportError>>>,
    _driver: AbortOnDropHandle<()>,
}

impl HttpTransport {
    pub(super) fn new(connector: Arc<dyn Connector>) -> Self {
        Self {
            connector,
            idle: Mutex::default(),
            call_permits: Semaphore::new(CONCURRENT_CALLS_MAX),
            pool_credential: None,
            host: None,
        }
    }

    /// Returns a transport over the same connector whose requests the agent forwards to `host`. A credential is
    /// kept, so that a client of the pool API does not gain the connector's rights.
    pub(super) fn for_host(&self, host: Uuid) -> Self {
        Self {
            host: Some(host),
            pool_credential: self.pool_credential.clone(),
            ..Self::new(Arc::clone(&self.connector))
        }
    }

    /// Returns a transport over the same connector that reaches nothing but the pool API. That API is selected by
    /// the path, so an agent that predates it refuses the request instead of granting the socket's rights.
    pub(super) fn for_pool_api(&self, secret: &str) -> Self {
        // No valid secret has characters that a header cannot carry; the agent rejects the empty one.
        let mut credential =
            HeaderValue::from_str(&format!("Bearer {secret}")).unwrap_or(HeaderValue::from_static("Bearer"));
        credential.set_sensitive(true);
        Self {
            pool_credential: Some(credential),
            ..Self::new(Arc::clone(&self.connector))
        }
    }

    /// Refuses a raw stream that would have more rights than this client, or lead to another host.
    fn check_raw_access(&self, operation: &'static str) -> Result<(), ClientError> {
        let message = match (&self.pool_credential, self.host) {
            (None, None) => return Ok(()),
            (Some(_), _) => format!("only an administrator can {operation}"),
            (None, Some(_)) => {
                format!("cannot {operation} through another host; connect to the host directly")
            }
        };
        let error = ApiError::new(ErrorCode::NotAllowed, message);
        Err(ClientError::Refused {
            operation,
            status: error.code.http_status(),
            error,
        })
    }

    /// See [`Connector::open_port`].
    pub(super) async fn open_port(&self, port: u16) -> Result<BoxedStream, ClientError> {
        self.check_raw_access("open a port")?;
        with_timeout("open a port", OPEN_TIMEOUT, self.connector.open_port(port)).await
    }

    /// See [`Connector::open`].
    pub(super) async fn open(&self) -> Result<BoxedStream, ClientError> {
        self.check_raw_access("open a connection")?;
        with_timeout("open a connection", OPEN_TIMEOUT, self.connector.open()).await
    }

    /// Performs a call and returns the response body. An error status becomes an error.
    pub(super) async fn call(
        &self,
        context: &RequestContext,
        mut call: ApiCall,
    ) -> Result<Bytes, ClientError> {
        if let Some((baseline, known_revision)) = context.baseline().filter(|_| call.is_edit) {
            let revision = match known_revision {
                Some(revision) => Some(*revision),
                None => Box::pin(self.fetch_revision(context)).await?,
            };

            // An agent of the previous release resets the settings that an edit omits.
            if revision >= Some(ApiRevision::V0_5) {
                call.rewrite(|body| baseline.omit_from(body))?;
            }
        }

        let outcome = self.call_once(context, &call).await;
        let Some(member) = outcome.as_ref().err().and_then(refused_dispensable_member) else {
            return outcome;
        };
        call.rewrite(|body| omit_member(body, member))?;
        self.call_once(context, &call).await
    }

    async fn fetch_revision(&self, context: &RequestContext) -> Result<Option<ApiRevision>, ClientError> {
        #[derive(serde::Deserialize)]
        struct Host {
            api_revision: Option<ApiRevision>,
        }

        let call = ApiCall::new(&crate::operations::GET_HOST, "get the agent's version", &[]);
        let host: Host = super::parse_response(call.operation, &self.call_once(context, &call).await?)?;
        Ok(host.api_revision)
    }

    async fn call_once(&self, context: &RequestContext, call: &ApiCall) -> Result<Bytes, ClientError> {
        let (operation, timeout) = (call.operation, call.timeout);
        with_timeout(operation, timeout, async {
            let _permit = self
                .call_permits
                .acquire()
                .await
                .map_err(|_| shutdown_error(operation))?;
            let limit_bytes = call.response_bytes_max;
            let (response, connection) = self.send(context, call, true).await?;
            if !response.status().is_success() {
                let error = error_from_response(operation, response).await;
                self.release(connection);
                return Err(error);
            }
            let body = read_body(operation, response.into_body(), limit_bytes).await?;
            self.release(connection);
            Ok(body)
        })
        .await
    }

    /// Performs a call and returns the status and body unchanged, even for an error status.
    pub(super) async fn call_raw(
        &self,
        context: &RequestContext,
        call: ApiCall,
    ) -> Result<(u16, Bytes), ClientError> {
        let (operation, timeout) = (call.operation, call.timeout);
        with_timeout(operation, timeout, async {
            let _permit = self
                .call_permits
                .acquire()
                .await
                .map_err(|_| shutdown_error(operation))?;
            let (response, connection) = self.send(context, &call, true).await?;
            let status = response.status().as_u16();
            let body = read_body(operation, response.into_body(), call.response_bytes_max).await?;
            self.release(connection);
            Ok((status, body))
        })
        .await
    }

    /// Performs a call with a streaming response, on a dedicated connection.
    pub(super) async fn stream(
        &self,
        context: &RequestContext,
        call: ApiCall,
    ) -> Result<(HttpConnection, Incoming), ClientError> {
        let operation = call.operation;
        with_timeout(operation, call.timeout, async {
            let (response, connection) = self.send(context, &call, false).await?;
            if response.status() != StatusCode::OK {
                return Err(error_from_response(operation, response).await);
            }
            Ok((connection, response.into_body()))
        })
        .await
    }

    /// Performs a call that upgrades its connection to `protocol`.
    pub(super) async fn upgrade(
        &self,
        context: &RequestContext,
        mut call: ApiCall,
        protocol: &'static str,
    ) -> Result<GuestStream, ClientError> {
        let operation = call.operation;
        let requested = HeaderValue::from_static(protocol);
        call.headers
            .push((CONNECTION, HeaderValue::from_static("Upgrade")));
        call.headers.push((UPGRADE, requested.clone()));
        with_timeout(operation, call.timeout, async {
            let (response, connection) = self.send(context, &call, false).await?;
            if response.status() != StatusCode::SWITCHING_PROTOCOLS {
                return Err(error_from_response(operation, response).await);
            }
            if response.headers().get(UPGRADE) != Some(&requested) {
                return Err(ClientError::BadAnswer {
                    operation,
                    reason: format!("the connection was upgraded to a protocol other than {protocol}"),
                });
            }
            let upgraded = hyper::upgrade::on(response)
                .await
                .map_err(|err| connection.connection_error(operation, err))?;
            Ok(GuestStream {
                bytes: TokioIo::new(upgraded),
            })
        })
        .await
    }

    /// Sends a request, on an idle connection if `reuse` is set and one is available.
    async fn send(
        &self,
        context: &RequestContext,
        call: &ApiCall,
        reuse: bool,
    ) -> Result<(Response<Incoming>, HttpConnection), ClientError> {
        let mut request = build_request(context, call, self.host, self.pool_credential.as_ref())?;
        while let Some(mut connection) = reuse.then(|| self.take_idle()).flatten() {
            // The agent may have closed the connection while it was idle.
            if connection.sender.ready().await.is_err() {
                continue;
            }
            match connection.sender.try_send_request(request).await {
                Ok(response) => return Ok((response, connection)),
                Err(mut failure) => match failure.take_message() {
                    // Nothing was sent, so it is safe to try another connection.
                    Some(unsent) => request = unsent,
                    None => return Err(connection.connection_error(call.operation, failure.into_error())),
                },
            }
        }
        let mut connection = self.connect(call.operation).await?;
        match connection.sender.send_request(request).await {
            Ok(response) => Ok((response, connection)),
            Err(err) => Err(connection.connection_error(call.operation, err)),
        }
    }

    async fn connect(&self, operation: &'static str) -> Result<HttpConnection, ClientError> {
        let stream = self.connector.open().await?;
        let (sender, driver) = http1::handshake(TokioIo::new(stream))
            .await
            .map_err(|err| connection_error(operation, err))?;
        let transport_failure = Arc::new(OnceLock::new());
        let driver_failure = transport_failure.clone();
        let driver = tokio::spawn(async move {
            if let Err(err) = driver.with_upgrades().await
                && let Some(cause) = find_transport_cause(&err)
            {
                // Keep the first failure; later ones are its consequences.
                let _ = driver_failure.set(cause);
            }
        });
        Ok(HttpConnection {
            sender,
            transport_failure,
            _driver: AbortOnDropHandle::new(driver),
        })
    }

    fn take_idle(&self) -> Option<HttpConnection> {
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        idle.retain(|(_, idle_since)| idle_since.elapsed() < IDLE_CONNECTION_TTL);
        idle.pop().map(|(connection, _)| connection)
    }

    fn release(&self, connection: HttpConnection) {
        if connection.sender.is_closed() {
            return;
        }
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        if idle.len() < IDLE_CONNECTIONS_MAX {
            idle.push((connection, Instant::now()));
        }
    }
}

impl HttpConnection {
    fn connection_error(&self, operation: &'static str, err: hyper::Error) -> ClientError {
        match self.transport_failure.get() {
            Some(cause) => ClientError::Transport(cause.clone()),
            None => connection_error(operation, err),
        }
    }
}

fn build_request(
    context: &RequestContext,
    call: &ApiCall,
    host: Option<Uuid>,
    pool_credential: Option<&HeaderValue>,
) -> Result<Request<Full<Bytes>>, ClientError> {
    let path = match host {
        Some(host) => format!("{HOSTS_PREFIX}/{host}{}", call.path),
        None => call.path.clone(),
    };
    let uri = match pool_credential {
        Some(_) => format!("{POOL_API_PREFIX}/{}", path.trim_start_matches('/')),
        None => path,
    };
    let mut builder = Request::builder()
        .method(call.method.clone())
        .uri(uri)
        .header(HOST, "host-runner")
        .header(REQUEST_ID_HEADER, context.request_id())
        .header(CONTRACT_HEADER, CONTRACT);
    if let Some(user) = context.on_behalf_of() {
        builder = builder.header(crate::ON_BEHALF_HEADER, user);
    }
    if let Some(credential) = pool_credential {
        builder = builder.header(AUTHORIZATION, credential);
    }
    let has_content_type = call.headers.iter().any(|(name, _)| *name == CONTENT_TYPE);
    if !call.body.is_empty() && !has_content_type {
        builder = builder.header(CONTENT_TYPE, "application/json");
    }
    for (name, value) in &call.headers {
        builder = builder.header(name, value);
    }
    builder
        .body(Full::new(call.body.clone()))
        .map_err(|err| ClientError::BadAnswer {
            operation: call.operation,
            reason: format!("cannot build the request: {err}"),
        })
}

async fn with_timeout<T>(
    operation: &'static str,
    timeout: Duration,
    future: impl Future<Output = Result<T, ClientError>>,
) -> Result<T, ClientError> {
    match tokio::time::timeout(timeout, future).await {
        Ok(result) => result,
        Err(_) => Err(ClientError::DeadlineExceeded {
            operation,
            deadline: timeout,
        }),
    }
}

async fn read_body(
    operation: &'static str,
    body: Incoming,
    limit_bytes: usize,
) -> Result<Bytes, ClientError> {
    match Limited::new(body, limit_bytes).collect().await {
        Ok(collected) => Ok(collected.to_bytes()),
        Err(err) if err.is::<LengthLimitError>() => Err(ClientError::AnswerTooLarge {
            operation,
            limit_bytes,
        }),
        Err(err) => Err(match err.downcast::<hyper::Error>() {
            Ok(err) => connection_error(operation, *err),
            Err(err) => ClientError::Broken {
                operation,
                err: BrokenConnection::Stream(io::Error::other(err)),
            },
        }),
    }
}

/// Converts an error response to the agent's API error, or to a protocol violation if the body is not one.
async fn error_from_response(operation: &'static str, response: Response<Incoming>) -> ClientError {
    let status = response.status();
    match read_body(operation, response.into_body(), ERROR_BODY_BYTES_MAX).await {
        Ok(body) => match serde_json::from_slice::<ApiError>(&body) {
            Ok(mut error) => {
                error.message = sanitize(&error.message, MESSAGE_CHARS_MAX);
                // The previous release tells this only in words.
                if error.message.starts_with("invalid request body: unknown field") {
                    error = error.with("why", crate::strict::Malformed::UNKNOWN_FIELD);
                }
                ClientError::Refused {
                    operation,
                    status: status.as_u16(),
                    error,
                }
            }
            Err(err) => ClientError::BadAnswer {
                operation,
                reason: format!("status {status} without a valid API error body ({err})"),
            },
        },
        Err(err) => err,
    }
}

/// Converts a connection failure to a client error, reporting the transport's error instead if that is the cause.
pub(super) fn connection_error(operation: &'static str, err: hyper::Error) -> ClientError {
    match find_transport_cause(&err) {
        Some(cause) => ClientError::Transport(cause),
        None => ClientError::Broken {
            operation,
            err: BrokenConnection::Http(err),
        },
    }
}

fn find_transport_cause(err: &(dyn Error + 'static)) -> Option<Arc<dyn TransportError>> {
    let mut current = Some(err);
    while let Some(err) = current {
        let wrapped = err
            .downcast_ref::<io::Error>()
            .and_then(io::Error::get_ref)
            .and_then(|inner| inner.downcast_ref::<ClientError>());
        if let Some(ClientError::Transport(cause)) = wrapped {
            return Some(cause.clone());
        }
        current = err.source();
    }
    None
}

fn refused_dispensable_member(error: &ClientError) -> Option<&'static str> {
    let ClientError::Refused { error, .. } = error else {
        return None;
    };
    let field = error
        .details
        .get("field")
        .filter(|_| error.code == ErrorCode::MalformedRequest)?;
    DISPENSABLE_MEMBERS
        .into_iter()
        .find(|member| *field == (*member).into())
}

/// Returns the error for a closed semaphore. It is never closed; if it were, the client would be shutting
/// down.
fn shutdown_error(operation: &'static str) -> ClientError {
    ClientError::Broken {
        operation,
        err: BrokenConnection::Ended,
    }
}

/// Bidirectional stream to a guest's console or screen. Dropping it disconnects without affecting the guest.
///
/// Read from it continuously: over SSH, the stream is closed if the reader stalls for 5 s with 256 KiB
/// unread.
#[derive(Debug)]
pub struct GuestStream {
    bytes: TokioIo<Upgraded>,
}

impl AsyncRead for GuestStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.bytes).poll_read(cx, buffer)
    }
}

impl AsyncWrite for GuestStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.bytes).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.bytes).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.bytes).poll_shutdown(cx)
    }
}
