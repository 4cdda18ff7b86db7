//! The optional TCP listener for Prometheus: its stored address, its socket and its connections.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use api::{ApiError, ErrorCode, HostInfo, Lan};
use axum::Router;
use serde::{Deserialize, Serialize};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::sys::fs::FileError;
use crate::sys::http_server;
use crate::sys::periodic::Periodic;
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

const STATE_FILE_NAME: &str = "metrics-listener.json";
const FORMAT_VERSION: u32 = 1;
/// Limit on concurrent connections. A further one replaces the oldest, so idle clients cannot lock Prometheus out.
const CONNECTIONS_MAX: usize = 32;
/// Time limit of a connection, from the accept to the last byte of its only response.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(15);
/// Time between attempts to bind the stored address, which the host may get only after the agent has started.
const BIND_RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Delay after a failed `accept`, for example at the open file limit.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Errors from changing the listener's address.
#[derive(Debug, thiserror::Error)]
pub enum ListenerError {
    #[error("cannot listen for metrics on {address}: {}", describe_bind_error(err))]
    Bind { address: SocketAddr, err: io::Error },
    #[error(transparent)]
    Save(#[from] FileError),
    #[error("cannot change the metrics listener: the agent is stopping")]
    Stopping,
}

fn describe_bind_error(err: &io::Error) -> String {
    match err.kind() {
        io::ErrorKind::AddrInUse => "the port is in use; choose another one".to_owned(),
        io::ErrorKind::AddrNotAvailable => {
            "the host does not have this address; choose one of its own, or 0.0.0.0".to_owned()
        }
        io::ErrorKind::PermissionDenied => {
            "the agent may not use this port; choose one above 1023".to_owned()
        }
        _ => err.to_string(),
    }
}

impl ListenerError {
    pub fn to_api(&self) -> ApiError {
        match self {
            Self::Bind { address, err } if err.kind() == io::ErrorKind::AddrInUse => {
                ApiError::new(ErrorCode::PortTaken, self.to_string()).with("port", u32::from(address.port()))
            }
            Self::Bind { .. } => {
                ApiError::new(ErrorCode::OutOfRange, self.to_string()).with("field", "address")
            }
            Self::Save(error) => error.to_api(),
            Self::Stopping => ApiError::new(ErrorCode::Unreachable, self.to_string()),
        }
    }
}

/// Contents of the state file.
#[derive(Debug, Serialize, Deserialize)]
struct StoredListener {
    version: u32,
    address: Option<SocketAddr>,
    #[serde(default)]
    public: bool,
}

/// The configured address, and whether it is bound.
#[derive(Debug, Clone, Default)]
pub struct ListenerState {
    /// `None` if the listener is disabled.
    pub address: Option<SocketAddr>,
    /// Whether clients outside the LAN are admitted.
    pub is_public: bool,
    /// Why the address is not bound.
    pub problem: Option<String>,
}

/// Returns the `HOST:PORT` at which another computer most likely reaches a listener on `address`.
pub fn scrape_target(address: SocketAddr, host: &HostInfo) -> String {
    if !address.ip().is_unspecified() {
        return address.to_string();
    }
    let own = host
        .addresses
        .iter()
        .find(|own| own.is_ipv4() == address.is_ipv4());
    own.map_or_else(
        || format!("{}:{}", host.hostname, address.port()),
        |own| SocketAddr::new(*own, address.port()).to_string(),
    )
}

#[derive(Debug)]
struct AddressChange {
    address: Option<SocketAddr>,
    /// `None` keeps the setting.
    public: bool,
    reply: oneshot::Sender<Result<(), ListenerError>>,
}

/// Handle of the listener. Its [`ListenerTask`] applies the changes, so a client that disconnects cannot leave one
/// half done.
#[derive(Debug, Clone)]
pub struct MetricsListener {
    changes: mpsc::Sender<AddressChange>,
    state: watch::Receiver<ListenerState>,
}

impl MetricsListener {
    /// Loads the address stored in `state_dir`. Nothing is bound until the task runs.
    pub fn open(state_dir: &Path) -> (Self, ListenerTask) {
        let file: StateFile<StoredListener> = StateFile::declare(
            state_dir.join(STATE_FILE_NAME),
            FORMAT_VERSION,
            OnCorruption::SetAside,
            BackupClass::HostSpecific,
        );
        let stored = file.load_or_log();
        let (state, state_receiver) = watch::channel(ListenerState {
            address: stored.as_ref().and_then(|stored| stored.address),
            is_public: stored.is_some_and(|stored| stored.public),
            problem: None,
        });
        let (change_sender, changes) = mpsc::channel(1);
        let handle = Self {
            changes: change_sender,
            state: state_receiver,
        };
        let task = ListenerTask {
            file: Arc::new(file),
            changes,
            state,
            socket: None,
            connections: VecDeque::new(),
        };
        (handle, task)
    }

    pub fn state(&self) -> ListenerState {
        self.state.borrow().clone()
    }

    /// Moves the listener to `address`, or disables it. After an error, the previous address stays in effect.
    pub async fn set_address(&self, address: Option<SocketAddr>, public: bool) -> Result<(), ListenerError> {
        let (reply, result) = oneshot::channel();
        let sent = self
            .changes
            .send(AddressChange {
                address,
                public,
                reply,
            })
            .await;
        sent.map_err(|_| ListenerError::Stopping)?;
        result.await.map_err(|_| ListenerError::Stopping)?
    }
}

/// Background task that owns the listener's socket and connections.
#[derive(Debug)]
pub struct ListenerTask {
    file: Arc<StateFile<StoredListener>>,
    changes: mpsc::Receiver<AddressChange>,
    state: watch::Sender<ListenerState>,
    socket: Option<TcpListener>,
    /// Oldest first.
    connections: VecDeque<AbortOnDropHandle<()>>,
}

impl ListenerTask {
    /// Serves `router` on the configured address until `cancel` fires. `lan` returns the current LAN.
    pub async fn run(mut self, router: Router, lan: impl Fn() -> Lan, cancel: CancellationToken) {
        let mut bind_retries = Periodic::fixed_rate(BIND_RETRY_INTERVAL, &cancel);
        loop {
            tokio::select! {
                is_due = bind_retries.next_pass() => {
                    if !is_due {
                        return;
                    }
                    self.bind_configured().await;
                }
                Some(change) = self.changes.recv() => {
                    let result = self.change_address(change.address, change.public).await;
                    self.bind_configured().await;
                    // The client may have disconnected.
                    let _ = change.reply.send(result);
                }
                (stream, client) = accept(self.socket.as_ref()) => {
                    let is_public = self.state.borrow().is_public;
                    if is_public || lan().contains(client.ip()) {
                        self.serve(stream, router.clone(), cancel.clone());
                    }
                }
            }
        }
    }

    /// Binds the configured address, unless it is bound.
    async fn bind_configured(&mut self) {
        let ListenerState { address, problem, .. } = self.state.borrow().clone();
        let Some(address) = address.filter(|_| self.socket.is_none()) else {
            return;
        };
        let bound = bind(address).await;
        let new_problem = bound.as_ref().err().map(ToString::to_string);
        if let (Some(error), None) = (&new_problem, problem) {
            tracing::warn!(%error, "the metrics listener is down; retrying");
        }
        self.socket = bound.ok().map(|(socket, _)| socket);
        self.state.send_modify(|state| state.problem = new_problem);
    }

    async fn change_address(
        &mut self,
        requested: Option<SocketAddr>,
        public: bool,
    ) -> Result<(), ListenerError> {
        let current = self.state.borrow().clone();
        if (requested, public) == (current.address, current.is_public) && self.socket.is_some() {
            return Ok(());
        }
        // The new address may have the same port.
        self.socket = None;
        self.connections.clear();
        let (socket, address) = match requested {
            Some(requested) => Some(bind(requested).await?).unzip(),
            None => (None, None),
        };
        let (file, version) = (Arc::clone(&self.file), FORMAT_VERSION);
        let saved = tokio::task::spawn_blocking(move || {
            file.save(&StoredListener {
                version,
                address,
                public,
            })
        });
        saved.await.map_err(|_| ListenerError::Stopping)??;
        self.socket = socket;
        self.state.send_replace(ListenerState {
            address,
            is_public: public,
            problem: None,
        });
        Ok(())
    }

    fn serve(&mut self, stream: TcpStream, router: Router, cancel: CancellationToken) {
        self.connections.retain(|connection| !connection.is_finished());
        if self.connections.len() >= CONNECTIONS_MAX {
            self.connections.pop_front();
        }
        let connection = tokio::spawn(async move {
            let served = http_server::serve(stream, router, |_| {}, cancel);
            if tokio::time::timeout(CONNECTION_TIMEOUT, served).await.is_err() {
                tracing::debug!("closing a slow connection to the metrics listener");
            }
        });
        self.connections.push_back(AbortOnDropHandle::new(connection));
    }
}

/// Returns the socket and its address, in which a port has replaced port 0.
async fn bind(address: SocketAddr) -> Result<(TcpListener, SocketAddr), ListenerError> {
    let bind_error = |err| ListenerError::Bind { address, err };
    let socket = TcpListener::bind(address).await.map_err(bind_error)?;
    let bound = socket.local_addr().map_err(bind_error)?;
    Ok((socket, bound))
}

/// Waits for a connection. Never returns if there is no socket. Cancel-safe.
async fn accept(socket: Option<&TcpListener>) -> (TcpStream, SocketAddr) {
    let Some(socket) = socket else {
        return std::future::pending().await;
    };
    loop {
        match socket.accept().await {
            Ok(accepted) => return accepted,
            Err(error) => {
                tracing::debug!(%error, "cannot accept a connection to the metrics listener");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}
