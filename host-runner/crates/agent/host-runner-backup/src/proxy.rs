//! Loopback HTTP proxy that connects restic to a repository on another host.
//!
//! Agents authenticate each other by certificate fingerprint, which restic does not support. restic therefore
//! connects to a port on 127.0.0.1 that is open for the lifetime of one restic process, and this agent
//! forwards the requests. Other local users can reach that port too, so every request must have a secret in
//! its URL.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::body::Body;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::header::{CONNECTION, HOST, HeaderName, HeaderValue};
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode, Uri};
use hyper_util::rt::{TokioIo, TokioTimer};
use serde::Deserialize;
use sha2::{Digest as _, Sha256};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use super::BackupError;
use crate::host::hex;
use crate::lock;
use crate::replication::ReplicationManager;

/// Carries the read token, which proves to the target host that the caller knows the repository password.
pub const READ_TOKEN_HEADER: HeaderName = HeaderName::from_static("millpond-backup-word");
/// The query of a `DELETE` that asks the target host to keep the file for salvage. Older agents ignore it and
/// delete the file.
pub const QUARANTINE_QUERY: &str = "quarantine";
/// Connection limit per proxy. restic opens five.
const CONNECTIONS_MAX: usize = 16;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// Long enough to upload an entire file over a slow connection before the response arrives.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// Time limit for restic to send its request headers.
const HEADER_READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Derives the read token from a repository password. The token proves knowledge of the password, but cannot
/// decrypt anything.
pub fn read_token(password: &str) -> String {
    hex(&Sha256::digest(format!("millpond-backup-word {password}")))
}

/// Hashes a read token, so that the target host can verify it without storing it.
pub fn hash_read_token(read_token: &str) -> String {
    hex(&Sha256::digest(read_token))
}

/// A repository on another host.
#[derive(Debug, Clone)]
pub struct RemoteRepository {
    replication: Arc<ReplicationManager>,
    target_host: Uuid,
    owner: Uuid,
    read_token: String,
}

/// A running proxy for one restic process. Dropping it stops the proxy.
#[derive(Debug)]
pub struct ResticProxy {
    /// The repository URL to pass to restic.
    pub url: String,
    /// The secret part of `url`, which must not be disclosed.
    pub secret: String,
    /// Filled only by a gateway, which knows why a read has failed.
    pub failed_reads: Arc<FailedReads>,
    _server_task: AbortOnDropHandle<()>,
}

/// The paths whose latest read has failed, with the causes. restic reports a file that it cannot read as damaged.
#[derive(Debug, Default)]
pub struct FailedReads(Mutex<BTreeMap<String, BackupError>>);

impl FailedReads {
    pub fn record(&self, path: String, failure: Option<BackupError>) {
        let mut failures = lock(&self.0);
        match failure {
            Some(error) => failures.insert(path, error),
            None => failures.remove(&path),
        };
    }

    pub fn take_one(&self) -> Option<BackupError> {
        lock(&self.0).pop_first().map(|(_, error)| error)
    }
}

impl ResticProxy {
    /// Opens a port, and passes each connection to `serve_connection` with the secret that its requests must have.
    pub async fn start<F: Future<Output = ()> + Send + 'static>(
        serve_connection: impl Fn(TcpStream, String) -> F + Send + 'static,
    ) -> Result<Self, BackupError> {
        let bind_error = |error: std::io::Error| BackupError::Restic {
            reason: format!("cannot open a local proxy port: {error}"),
        };
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
            .await
            .map_err(bind_error)?;
        let port = listener.local_addr().map_err(bind_error)?.port();
        let secret = URL_SAFE_NO_PAD.encode(rand::random::<[u8; 24]>());
        let server = serve(listener, serve_connection, secret.clone());
        Ok(Self {
            url: format!("rest:http://127.0.0.1:{port}/{secret}/"),
            secret,
            failed_reads: Arc::default(),
            _server_task: AbortOnDropHandle::new(tokio::spawn(server)),
        })
    }
}

/// Returns the settings for serving a connection from restic.
pub fn http_server() -> hyper::server::conn::http1::Builder {
    let mut builder = hyper::server::conn::http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_READ_TIMEOUT);
    builder
}

impl RemoteRepository {
    /// Creates a handle to the repository that `target_host` stores for `owner`.
    pub fn new(replication: Arc<ReplicationManager>, target_host: Uuid, owner: Uuid, password: &str) -> Self {
        Self {
            replication,
            target_host,
            owner,
            read_token: read_token(password),
        }
    }

    /// Starts a proxy for one restic process.
    ///
    /// # Errors
    /// Fails if no port can be bound, or if the target host is not on the cluster network.
    pub async fn start_proxy(&self) -> Result<ResticProxy, BackupError> {
        // Fail now rather than after restic's many retries.
        self.replication.client(self.target_host)?;
        let remote = self.clone();
        ResticProxy::start(move |stream, secret| serve_connection(stream, remote.clone(), secret)).await
    }

    /// Downloads a repository file, given by its path in restic's REST protocol, and returns its SHA-256.
    pub async fn sha256_of(&self, path: &str) -> Result<String, BackupError> {
        let mut digest = Sha256::new();
        self.request(Method::GET, path, |chunk| digest.update(chunk))
            .await?;
        Ok(hex(&digest.finalize()))
    }

    /// Lists the names of the repository's files of one kind.
    pub async fn file_names(&self, kind: &str) -> Result<BTreeSet<String>, BackupError> {
        #[derive(Deserialize)]
        struct ListedFile {
            name: String,
        }

        let mut body = Vec::new();
        self.request(Method::GET, &format!("{kind}/"), |chunk| {
            body.extend_from_slice(chunk);
        })
        .await?;

        let files: Vec<ListedFile> =
            serde_json::from_slice(&body).map_err(|error| BackupError::TargetHostRequest {
                cause: format!("cannot parse the list of {kind}: {error}"),
            })?;
        Ok(files.into_iter().map(|file| file.name).collect())
    }

    /// Asks the target host to quarantine a damaged file.
    pub async fn quarantine(&self, path: &str) -> Result<(), BackupError> {
        self.request(Method::DELETE, &format!("{path}?{QUARANTINE_QUERY}"), |_| {})
            .await
    }

    /// Returns whether the target host lets this host change the repository, by removing a lock that does not exist.
    pub async fn is_writable(&self) -> bool {
        let path = format!("locks/{}", "0".repeat(64));
        self.request(Method::DELETE, &path, |_| {}).await.is_ok()
    }

    async fn request(
        &self,
        method: Method,
        path: &str,
        mut on_chunk: impl FnMut(&[u8]),
    ) -> Result<(), BackupError> {
        let exchange = async {
            let request = Request::builder()
                .method(method)
                .uri(self.repository_uri(path))
                .header(HOST, "host-runner")
                .header(READ_TOKEN_HEADER, self.read_token.as_str())
                .body(Body::empty())
                .map_err(|error| error.to_string())?;
            let (response, _connection) = forward(self, None, request).await?;
            if !response.status().is_success() {
                return Err(format!("status {} for {path}", response.status()));
            }
            let mut body = response.into_body();
            while let Some(frame) = body.frame().await {
                if let Some(chunk) = frame.map_err(|error| error.to_string())?.data_ref() {
                    on_chunk(chunk);
                }
            }
            Ok(())
        };
        let result = tokio::time::timeout(RESPONSE_TIMEOUT, exchange).await;
        let result = result.unwrap_or_else(|_| Err("the request timed out".to_owned()));
        result.map_err(|cause| BackupError::TargetHostRequest { cause })
    }

    fn repository_uri(&self, path: &str) -> String {
        format!("/v1/held-backups/{}/repository/{path}", self.owner)
    }

    async fn connect(&self) -> Result<SendRequest<Body>, String> {
        let connected = async {
            let client = self
                .replication
                .client(self.target_host)
                .map_err(|error| error.to_string())?;
            let stream = client.open().await.map_err(|error| error.to_string())?;
            let (sender, connection) = handshake(TokioIo::new(stream))
                .await
                .map_err(|error| error.to_string())?;
            // The task exits when the sender is dropped.
            tokio::spawn(connection);
            Ok(sender)
        };
        let connected = tokio::time::timeout(CONNECT_TIMEOUT, connected).await;
        connected.unwrap_or_else(|_| Err("the connection attempt timed out".to_owned()))
    }
}

/// Accepts restic's connections. Dropping this future closes them all.
async fn serve<F: Future<Output = ()> + Send + 'static>(
    listener: TcpListener,
    serve_connection: impl Fn(TcpStream, String) -> F,
    secret: String,
) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                Ok((stream, _)) => {
                    connections.spawn(serve_connection(stream, secret.clone()));
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection from restic");
                    return;
                }
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

/// Serves one connection from restic, reusing one upstream connection for its requests.
async fn serve_connection(stream: TcpStream, remote: RemoteRepository, secret: String) {
    let upstream = Mutex::new(None);
    let service = service_fn(|request| async {
        let Some(request) = rewrite_request(request, &remote, &secret) else {
            return Ok::<_, hyper::http::Error>(text_response(StatusCode::NOT_FOUND, "unknown path"));
        };
        let idle_sender = upstream.lock().unwrap_or_else(PoisonError::into_inner).take();
        let result = tokio::time::timeout(RESPONSE_TIMEOUT, forward(&remote, idle_sender, request)).await;
        match result.unwrap_or_else(|_| Err("the request timed out".to_owned())) {
            Ok((mut response, sender)) => {
                *upstream.lock().unwrap_or_else(PoisonError::into_inner) = Some(sender);
                response.headers_mut().remove(CONNECTION);
                Ok(response.map(Body::new))
            }
            Err(reason) => {
                tracing::debug!(reason, "cannot reach the backup target host");
                Ok(text_response(StatusCode::BAD_GATEWAY, &reason))
            }
        }
    });
    let connection = http_server().serve_connection(TokioIo::new(stream), service);
    if let Err(error) = connection.await {
        tracing::debug!(%error, "connection from restic failed");
    }
}

/// Rewrites a request for the target host. Returns `None` if its URL lacks the secret.
fn rewrite_request(
    request: Request<Incoming>,
    remote: &RemoteRepository,
    secret: &str,
) -> Option<Request<Body>> {
    let path = request.uri().path_and_query()?.as_str();
    let path = path.strip_prefix('/')?.strip_prefix(secret)?.strip_prefix('/')?;
    let uri: Uri = remote.repository_uri(path).parse().ok()?;
    let token = HeaderValue::from_str(&remote.read_token).ok()?;
    let (mut parts, body) = request.into_parts();
    parts.uri = uri;
    parts.headers.remove(CONNECTION);
    parts
        .headers
        .insert(HOST, HeaderValue::from_static("host-runner"));
    parts.headers.insert(READ_TOKEN_HEADER, token);
    Some(Request::from_parts(parts, Body::new(body)))
}

/// Sends a request over the idle connection if that is still usable, or else over a new one.
async fn forward(
    remote: &RemoteRepository,
    idle_sender: Option<SendRequest<Body>>,
    request: Request<Body>,
) -> Result<(Response<Incoming>, SendRequest<Body>), String> {
    let mut request = request;
    if let Some(mut sender) = idle_sender
        && sender.ready().await.is_ok()
    {
        match sender.try_send_request(request).await {
            Ok(response) => return Ok((response, sender)),
            Err(mut failure) => match failure.take_message() {
                // Nothing was sent, so it is safe to retry.
                Some(unsent) => request = unsent,
                None => return Err(failure.into_error().to_string()),
            },
        }
    }
    let mut sender = remote.connect().await?;
    let response = sender
        .send_request(request)
        .await
        .map_err(|error| error.to_string())?;
    Ok((response, sender))
}

fn text_response(status: StatusCode, reason: &str) -> Response<Body> {
    let mut response = Response::new(Body::from(reason.to_owned()));
    *response.status_mut() = status;
    response
}
