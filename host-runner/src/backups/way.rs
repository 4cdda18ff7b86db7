//! The way of restic to a repository that another machine holds.
//!
//! Agents know each other by the fingerprints of certificates, which restic cannot be told. So it asks this agent, on a port of 127.0.0.1 that is open for as long as
//! one restic runs, and the agent asks the other one. Other users of this machine reach the port, too: only who knows a secret in the address is heard.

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
use sha2::{Digest as _, Sha256};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use super::BackupError;
use crate::copies::Copies;
use crate::host::hex;

/// Says to the other agent that whoever asks knows the repository's password.
pub const WORD: HeaderName = HeaderName::from_static("millpond-backup-word");
/// The query of a `DELETE` that asks the holder to keep the file for salvage. Older agents ignore it and delete the file.
pub const QUARANTINE_QUERY: &str = "quarantine";
/// How many connections restic may have: it opens five.
const CONNECTIONS_MAX: usize = 16;
/// How long the other agent may take to be reached.
const REACHED_WITHIN: Duration = Duration::from_secs(15);
/// How long it may take to answer: before that it hears a whole file, over a line that may be slow.
const ANSWERED_WITHIN: Duration = Duration::from_secs(10 * 60);
/// How long restic may take to say what it wants.
const ASKED_WITHIN: Duration = Duration::from_secs(10);

/// What only those know who can open a repository. It opens nothing itself.
pub fn word(password: &str) -> String {
    hex(&Sha256::digest(format!("millpond-backup-word {password}")))
}

/// What the word is known by to who does not know it.
pub fn known_by(word: &str) -> String {
    hex(&Sha256::digest(word))
}

/// The way to one repository.
#[derive(Debug, Clone)]
pub struct Way {
    copies: Arc<Copies>,
    holder: Uuid,
    owner: Uuid,
    word: String,
}

/// A way for one restic. It ends with this.
#[derive(Debug)]
pub struct OpenWay {
    /// What restic calls the repository.
    pub address: String,
    /// What nobody else is to read: a part of the address.
    pub secret: String,
    _serving: AbortOnDropHandle<()>,
}

impl Way {
    /// To the repository of `owner` that `holder` has.
    pub fn new(copies: Arc<Copies>, holder: Uuid, owner: Uuid, password: &str) -> Self {
        Self {
            copies,
            holder,
            owner,
            word: word(password),
        }
    }

    /// Opens a port for one restic.
    ///
    /// # Errors
    /// There is none, or the other machine is not linked with this one.
    pub async fn open(&self) -> Result<OpenWay, BackupError> {
        // Better said now than by restic after many tries.
        self.copies.client(self.holder)?;
        let no_port = |error: std::io::Error| BackupError::Restic {
            said: format!("there is no port for it: {error}"),
        };
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
            .await
            .map_err(no_port)?;
        let port = listener.local_addr().map_err(no_port)?.port();
        let secret = URL_SAFE_NO_PAD.encode(rand::random::<[u8; 24]>());
        let serving = serve(listener, self.clone(), secret.clone());
        Ok(OpenWay {
            address: format!("rest:http://127.0.0.1:{port}/{secret}/"),
            secret,
            _serving: AbortOnDropHandle::new(tokio::spawn(serving)),
        })
    }

    /// Downloads a repository file, given by its path in restic's REST protocol, and returns its SHA-256.
    pub async fn sha256_of(&self, path: &str) -> Result<String, BackupError> {
        let mut digest = Sha256::new();
        self.request(Method::GET, path, |chunk| digest.update(chunk))
            .await?;
        Ok(hex(&digest.finalize()))
    }

    /// Asks the holder to take a damaged file out of the repository.
    pub async fn quarantine(&self, path: &str) -> Result<(), BackupError> {
        self.request(Method::DELETE, &format!("{path}?{QUARANTINE_QUERY}"), |_| {})
            .await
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
                .body(Body::empty())
                .map_err(|error| error.to_string())?;
            let (response, _connection) = pass_on(self, None, request).await?;
            if !response.status().is_success() {
                return Err(format!("it answered {} for {path}", response.status()));
            }
            let mut body = response.into_body();
            while let Some(frame) = body.frame().await {
                if let Some(chunk) = frame.map_err(|error| error.to_string())?.data_ref() {
                    on_chunk(chunk);
                }
            }
            Ok(())
        };
        let finished = tokio::time::timeout(ANSWERED_WITHIN, exchange).await;
        let finished = finished.unwrap_or_else(|_| Err("it did not answer in time".to_owned()));
        finished.map_err(|cause| BackupError::Holder { cause })
    }

    fn repository_uri(&self, path: &str) -> String {
        format!("/v1/held-backups/{}/repository/{path}", self.owner)
    }

    async fn connect(&self) -> Result<SendRequest<Body>, String> {
        let connected = async {
            let client = self
                .copies
                .client(self.holder)
                .map_err(|error| error.to_string())?;
            let stream = client.open().await.map_err(|error| error.to_string())?;
            let (sender, connection) = handshake(TokioIo::new(stream))
                .await
                .map_err(|error| error.to_string())?;
            // It ends with its sender.
            tokio::spawn(connection);
            Ok(sender)
        };
        let connected = tokio::time::timeout(REACHED_WITHIN, connected).await;
        connected.unwrap_or_else(|_| Err("it does not answer".to_owned()))
    }
}

/// Answers one restic until this is dropped, and its connections with it.
async fn serve(listener: TcpListener, way: Way, secret: String) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                Ok((stream, _)) => {
                    connections.spawn(answer(stream, way.clone(), secret.clone()));
                }
                Err(error) => {
                    tracing::warn!(%error, "restic's connection cannot be accepted");
                    return;
                }
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

/// One connection of restic's has one to the other agent, which is kept from one request to the next.
async fn answer(stream: TcpStream, way: Way, secret: String) {
    let kept = Mutex::new(None);
    let service = service_fn(|request| async {
        let Some(request) = addressed(request, &way, &secret) else {
            return Ok::<_, hyper::http::Error>(said(StatusCode::NOT_FOUND, "nothing is here"));
        };
        let before = kept.lock().unwrap_or_else(PoisonError::into_inner).take();
        let answered = tokio::time::timeout(ANSWERED_WITHIN, pass_on(&way, before, request)).await;
        match answered.unwrap_or_else(|_| Err("it does not answer".to_owned())) {
            Ok((mut response, sender)) => {
                *kept.lock().unwrap_or_else(PoisonError::into_inner) = Some(sender);
                response.headers_mut().remove(CONNECTION);
                Ok(response.map(Body::new))
            }
            Err(why) => {
                tracing::debug!(why, "the machine with the backups is not reached");
                Ok(said(StatusCode::BAD_GATEWAY, &why))
            }
        }
    });
    let connection = hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(ASKED_WITHIN)
        .serve_connection(TokioIo::new(stream), service);
    if let Err(error) = connection.await {
        tracing::debug!(%error, "a connection of restic's ended");
    }
}

/// The request as the other agent is to hear it; `None` from who does not know the secret.
fn addressed(request: Request<Incoming>, way: &Way, secret: &str) -> Option<Request<Body>> {
    let asked = request.uri().path_and_query()?.as_str();
    let asked = asked.strip_prefix('/')?.strip_prefix(secret)?.strip_prefix('/')?;
    let uri: Uri = way.repository_uri(asked).parse().ok()?;
    let word = HeaderValue::from_str(&way.word).ok()?;
    let (mut parts, body) = request.into_parts();
    parts.uri = uri;
    parts.headers.remove(CONNECTION);
    parts
        .headers
        .insert(HOST, HeaderValue::from_static("host-runner"));
    parts.headers.insert(WORD, word);
    Some(Request::from_parts(parts, Body::new(body)))
}

async fn pass_on(
    way: &Way,
    before: Option<SendRequest<Body>>,
    request: Request<Body>,
) -> Result<(Response<Incoming>, SendRequest<Body>), String> {
    let mut request = request;
    if let Some(mut sender) = before
        && sender.ready().await.is_ok()
    {
        match sender.try_send_request(request).await {
            Ok(response) => return Ok((response, sender)),
            Err(mut failure) => match failure.take_message() {
                // Nothing of it was sent.
                Some(unsent) => request = unsent,
                None => return Err(failure.into_error().to_string()),
            },
        }
    }
    let mut sender = way.connect().await?;
    let response = sender
        .send_request(request)
        .await
        .map_err(|error| error.to_string())?;
    Ok((response, sender))
}

fn said(status: StatusCode, why: &str) -> Response<Body> {
    let mut response = Response::new(Body::from(why.to_owned()));
    *response.status_mut() = status;
    response
}
