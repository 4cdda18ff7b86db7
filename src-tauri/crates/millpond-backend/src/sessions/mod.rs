//! Sessions with the pool's hosts. Each host has one task that connects to its agent, applies the agent's
//! events to the pool view, and reconnects with backoff.

pub mod boundaries;
pub(crate) mod prompts;
pub mod state;
pub mod task;

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::client::Client;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

use crate::contract::{AddHostOutcome, ConnectionState, HostAddress, LoginChallenge, PoolHost};
use crate::dial::{DialCredentials, Dialer, SshAccess};
use crate::error::AppError;
use crate::history::SavedHost;
use crate::history::recorder::Recorder;
use crate::pool::Pool;
use boundaries::PoolBoundaries;
use task::{ActiveConnection, EstablishedConnection, SessionContext, SessionTask};

/// Maximum number of concurrent connection attempts.
const CONCURRENT_DIALS_MAX: usize = 32;

/// The sessions with all hosts in the pool.
pub struct HostSessions {
    pub(crate) shared: Arc<SessionContext>,
    sessions: Mutex<HashMap<Uuid, SessionHandle>>,
    invitations: Mutex<HashSet<Uuid>>,
    tasks: TaskTracker,
    stop: CancellationToken,
    pub(crate) pending_prompts: prompts::PendingPrompts,
}

struct SessionHandle {
    reconnects: mpsc::Sender<DialCredentials>,
    active: watch::Receiver<Option<ActiveConnection>>,
    stop: CancellationToken,
}

impl HostSessions {
    /// Creates an empty set of sessions.
    pub fn new(
        pool: Arc<Pool>,
        recorder: Recorder,
        dialer: Arc<dyn Dialer>,
        boundaries: Arc<PoolBoundaries>,
    ) -> Self {
        boundaries.insert(&pool);
        Self {
            shared: Arc::new(SessionContext {
                pool,
                recorder,
                dialer,
                boundaries,
                dial_permits: Semaphore::new(CONCURRENT_DIALS_MAX),
            }),
            sessions: Mutex::default(),
            invitations: Mutex::default(),
            tasks: TaskTracker::new(),
            stop: CancellationToken::new(),
            pending_prompts: prompts::PendingPrompts::default(),
        }
    }

    /// Returns the hosts that may join the pool even if it has removed them before, because the user has just added
    /// them.
    pub(crate) fn invitations(&self) -> MutexGuard<'_, HashSet<Uuid>> {
        self.invitations.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds the host to the pool view and starts its session. Uses the connection `initial` if the caller has
    /// already established one.
    pub fn start_session(
        &self,
        host: SavedHost,
        credentials: DialCredentials,
        initial: Option<EstablishedConnection>,
    ) {
        let id = host.id;
        self.shared.pool.modify(|view| {
            view.add_host(PoolHost {
                id,
                name: host.name.clone(),
                address: host.address.clone(),
                connection: ConnectionState::Connecting,
                info: None,
                usage: None,
                images: Vec::new(),
                on_demand_images: Vec::new(),
                peer_images: Vec::new(),
                downloads: Vec::new(),
                plans: Vec::new(),
                relays: Vec::new(),
                draining: host.draining,
                asleep: false,
                restarting: false,
                duplicates: Vec::new(),
                latency_ms: None,
                clock_ahead_s: 0,
            });
        });
        let (reconnect_sender, reconnects) = mpsc::channel(4);
        let (active_sender, active) = watch::channel(None);
        let stop = self.stop.child_token();
        let task = SessionTask {
            host,
            credentials,
            active: active_sender,
            shared: Arc::clone(&self.shared),
        };
        let stopped = stop.clone().cancelled_owned();
        self.tasks.spawn(async move {
            tokio::select! {
                () = stopped => {}
                () = task.run(reconnects, initial) => {}
            }
        });
        let handle = SessionHandle {
            reconnects: reconnect_sender,
            active,
            stop,
        };
        if let Some(previous) = self.lock().insert(id, handle) {
            previous.stop.cancel();
        }
    }

    /// Stops the host's session and removes the host from the pool view.
    pub fn stop_session(&self, id: Uuid) {
        if let Some(handle) = self.lock().remove(&id) {
            handle.stop.cancel();
        }
        self.shared.pool.modify(|view| view.remove_host(id));
    }

    /// Returns the API client for a connected host.
    ///
    /// # Errors
    /// Fails if the host is not in the pool or is not connected.
    pub fn client(&self, id: Uuid) -> Result<Client, AppError> {
        self.active_connection(id).map(|active| active.client)
    }

    /// Returns direct SSH access to a connected host, bypassing its agent.
    ///
    /// # Errors
    /// Fails like [`client`](Self::client), and also if the host is this computer.
    pub fn ssh_access(&self, id: Uuid) -> Result<SshAccess, AppError> {
        if matches!(self.address(id)?, HostAddress::Member { .. }) {
            return Err(AppError::NeedsDesktop);
        }
        self.active_connection(id)?
            .ssh_access
            .ok_or(AppError::CannotRemoveLocalHost)
    }

    /// Returns direct SSH access to a host even if its agent does not respond.
    ///
    /// # Errors
    /// Fails if a new connection is needed and the host is unreachable or keys alone are not enough to log
    /// in.
    pub async fn ssh_access_without_agent(&self, id: Uuid) -> Result<SshAccess, AppError> {
        let not_connected = match self.ssh_access(id) {
            Err(error @ AppError::NotConnected { .. }) => error,
            result => return result,
        };
        let address = self.address(id)?;
        let connection = self
            .shared
            .dialer
            .dial(&address, &DialCredentials::default())
            .await?;
        connection.ssh_access.ok_or(not_connected)
    }

    pub(crate) fn address(&self, id: Uuid) -> Result<HostAddress, AppError> {
        let address = self
            .shared
            .pool
            .read(|view| view.host(id).map(|host| host.address.clone()));
        address.ok_or(AppError::UnknownHost { id })
    }

    fn active_connection(&self, id: Uuid) -> Result<ActiveConnection, AppError> {
        let active = match self.lock().get(&id) {
            Some(handle) => handle.active.borrow().clone(),
            None => return Err(AppError::UnknownHost { id }),
        };
        active.ok_or_else(|| {
            let host = self.shared.pool.read(|view| view.host(id).cloned());
            match host {
                Some(host) => AppError::NotConnected {
                    host: host.name,
                    state: host.connection,
                },
                None => AppError::UnknownHost { id },
            }
        })
    }

    /// Returns the API client for a host, waiting up to `timeout` for it to connect.
    pub async fn client_within(&self, id: Uuid, timeout: Duration) -> Result<Client, AppError> {
        let active = self.lock().get(&id).map(|handle| handle.active.clone());
        if let Some(mut active) = active {
            // On a timeout, the call below returns the appropriate error.
            let _ = tokio::time::timeout(timeout, active.wait_for(Option::is_some)).await;
        }
        self.client(id)
    }

    /// Connects immediately instead of waiting for the next retry; does nothing if the host is connected.
    /// Returns the SSH server's challenge if it sends one, or `None` once the attempt has finished.
    pub async fn reconnect(
        &self,
        id: Uuid,
        mut credentials: DialCredentials,
    ) -> Result<Option<LoginChallenge>, AppError> {
        let (prompter, _, events) = prompts::login_channel();
        credentials.prompter = Some(prompter);
        self.request_reconnect(id, credentials)?;
        match self.pending_prompts.next_outcome(events).await? {
            Some(AddHostOutcome::ChallengeReceived { challenge }) => Ok(Some(challenge)),
            _ => Ok(None),
        }
    }

    pub(crate) fn request_reconnect(&self, id: Uuid, credentials: DialCredentials) -> Result<(), AppError> {
        let sessions = self.lock();
        let handle = sessions.get(&id).ok_or(AppError::UnknownHost { id })?;

        // A full channel means that a reconnect is already pending.
        drop(handle.reconnects.try_send(credentials));
        Ok(())
    }

    /// Waits up to `timeout` for the host to connect, then returns its entry in the pool view.
    pub(crate) async fn wait_for_host(&self, id: Uuid, timeout: Duration) -> Result<PoolHost, AppError> {
        // If the host is slow or has disconnected again, its entry shows that.
        let _ = self.client_within(id, timeout).await;
        self.shared
            .pool
            .read(|view| view.host(id).cloned())
            .ok_or(AppError::UnknownHost { id })
    }

    /// Stops all sessions and waits for their tasks to exit.
    pub async fn shut_down(&self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
        self.lock().clear();
        self.shared.boundaries.remove(&self.shared.pool);
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Uuid, SessionHandle>> {
        self.sessions.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
