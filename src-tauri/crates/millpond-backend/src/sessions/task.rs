//! The task that runs one host's session: drives the connection state machine, applies the agent's snapshots
//! and events to the pool view, and measures latency.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::client::{Backoff, BrokenConnection, Client, ClientError, RequestContext};
use api::{ErrorCode, Event, EventBody, EventCursor, HostInfo, HostSnapshot};
use futures::StreamExt as _;
use tokio::sync::{Semaphore, mpsc, watch};

use super::boundaries::PoolBoundaries;
use super::state::{SessionAction, SessionInput, SessionState};
use crate::clock::now;
use crate::contract::{ActivityKind, ConnectionState, HostAddress, PlacedTask, UiEvent};
use crate::dial::{AgentConnection, ConnectionError, DialCredentials, Dialer, SshAccess};
use crate::history::SavedHost;
use crate::history::recorder::Recorder;
use crate::pool::Pool;

/// Maximum number of consecutive resyncs after lost events before the connection is dropped and retried.
const EVENTS_LOST_MAX: u32 = 3;
/// Interval between latency measurements.
const LATENCY_PROBE_INTERVAL: Duration = Duration::from_secs(60);

/// State shared by all sessions.
pub(crate) struct SessionContext {
    pub(crate) pool: Arc<Pool>,
    pub(crate) recorder: Recorder,
    pub(crate) dialer: Arc<dyn Dialer>,
    pub(crate) boundaries: Arc<PoolBoundaries>,
    /// Limits concurrent connection attempts. Key exchanges are CPU-intensive, and the app may start with 200
    /// hosts.
    pub(crate) dial_permits: Semaphore,
}

/// A connection together with its first snapshot.
pub struct EstablishedConnection {
    pub(crate) connection: AgentConnection,
    pub(crate) snapshot: HostSnapshot,
}

/// The handles that commands use while a host is connected.
#[derive(Debug, Clone)]
pub(super) struct ActiveConnection {
    pub(super) client: Client,
    /// `None` for this computer.
    pub(super) ssh_access: Option<SshAccess>,
}

/// One host's session. Runs from when the app starts or the host is added until it is dropped.
pub(super) struct SessionTask {
    pub(super) host: SavedHost,
    pub(super) credentials: DialCredentials,
    /// Publishes the current connection to commands; `None` while disconnected.
    pub(super) active: watch::Sender<Option<ActiveConnection>>,
    pub(super) shared: Arc<SessionContext>,
}

/// A connection and the position in its event stream.
struct EventFeed {
    connection: AgentConnection,
    cursor: EventCursor,
}

impl SessionTask {
    /// Keeps the host connected, starting with `initial` if a connection already exists. Returns when the
    /// `reconnects` channel closes. Cancel-safe.
    pub(super) async fn run(
        mut self,
        mut reconnects: mpsc::Receiver<DialCredentials>,
        initial: Option<EstablishedConnection>,
    ) {
        let mut session = SessionState::new(Backoff::default());
        let mut initial = initial;
        while let Some(mut feed) = self.connect(&mut session, &mut reconnects, initial.take()).await {
            let error = {
                let mut follow = std::pin::pin!(self.follow_events(&mut feed));
                loop {
                    tokio::select! {
                        error = &mut follow => break error,
                        // Already connected, so ignore the request.
                        request = reconnects.recv() => if request.is_none() { return },
                    }
                }
            };
            self.active.send_replace(None);
            drop(feed);
            self.step(&mut session, down_input(&error)).await;
        }
    }

    /// Retries until connected. Returns `None` if the `reconnects` channel closes.
    async fn connect(
        &mut self,
        session: &mut SessionState,
        reconnects: &mut mpsc::Receiver<DialCredentials>,
        mut initial: Option<EstablishedConnection>,
    ) -> Option<EventFeed> {
        loop {
            let input = match session.next_action(now()) {
                SessionAction::Dial | SessionAction::FollowEvents => {
                    let established = if let Some(established) = initial.take() {
                        Ok(established)
                    } else {
                        tokio::select! {
                            established = establish(&self.shared, &self.host.address, &self.credentials) => established,
                            request = reconnects.recv() => {
                                self.credentials.merge(request?);
                                self.step(session, SessionInput::Reconnect).await;
                                continue;
                            }
                        }
                    };
                    // Dropping the prompter signals to the waiting command that the attempt has finished.
                    self.credentials.prompter = None;
                    let result = match established {
                        Ok(established) => self.activate(session, established).await,
                        Err(error) => Err(error),
                    };
                    match result {
                        Ok(feed) => return Some(feed),
                        Err(error) => down_input(&error),
                    }
                }
                SessionAction::Wait(delay) => tokio::select! {
                    () = tokio::time::sleep(delay) => SessionInput::RetryDue,
                    request = reconnects.recv() => {
                        self.credentials.merge(request?);
                        SessionInput::Reconnect
                    }
                },
                SessionAction::WaitForUser => {
                    self.credentials.merge(reconnects.recv().await?);
                    SessionInput::Reconnect
                }
            };
            self.step(session, input).await;
        }
    }

    /// Advances the state machine, updates the pool view and records notable transitions in the activity log.
    async fn step(&self, session: &mut SessionState, input: SessionInput) {
        let (before, previous_downtime) = (session.connection_state(), self.expected_downtime());
        session.step(input, now(), rand::random());
        let state = session.connection_state();
        tracing::debug!(host = %self.host.name, ?state, "connection state updated");
        self.shared
            .pool
            .modify(|view| view.set_connection_state(self.host.id, state.clone()));
        match (previous_downtime, self.expected_downtime(), &state) {
            (None, Some(kind), _) => {
                self.shared
                    .recorder
                    .record_host_event(kind, &self.host.name, None)
                    .await;
            }
            (Some(_), Some(_), _) => {}
            // The host did not come back in time.
            (Some(_), None, ConnectionState::Unreachable { .. }) => {
                self.record_transition(&ConnectionState::Connecting, &state).await;
            }
            _ => self.record_transition(&before, &state).await,
        }
    }

    /// Records a state transition in the activity log. Repeated failures are not recorded, but the end of
    /// retries is.
    async fn record_transition(&self, before: &ConnectionState, after: &ConnectionState) {
        let (kind, error) = match (before, after) {
            (
                ConnectionState::Connected { .. } | ConnectionState::Connecting,
                ConnectionState::Unreachable { error, .. },
            )
            | (
                ConnectionState::Connected { .. }
                | ConnectionState::Connecting
                | ConnectionState::Unreachable { .. },
                ConnectionState::Refused { error },
            ) => (ActivityKind::HostUnreachable, Some(error.clone())),
            (
                ConnectionState::Connecting
                | ConnectionState::Unreachable { .. }
                | ConnectionState::Refused { .. },
                ConnectionState::Connected { .. },
            ) => (ActivityKind::HostConnected, None),
            _ => return,
        };
        self.shared
            .recorder
            .record_host_event(kind, &self.host.name, error)
            .await;
    }

    /// Returns the activity to record if the host is down because of a requested restart, power-off or
    /// suspend, which is not a failure.
    fn expected_downtime(&self) -> Option<ActivityKind> {
        self.shared.pool.read(|view| {
            let host = view.host(self.host.id)?;
            let restarting = host.restarting.then_some(ActivityKind::HostRestarting);
            restarting.or(host.asleep.then_some(ActivityKind::HostAsleep))
        })
    }

    /// Applies the first snapshot to the pool view and makes the connection available to commands.
    async fn activate(
        &self,
        session: &mut SessionState,
        established: EstablishedConnection,
    ) -> Result<EventFeed, ConnectionError> {
        let EstablishedConnection {
            connection,
            mut snapshot,
        } = established;
        let supported = snapshot.host.check_supported(&self.host.name);
        supported.map_err(ConnectionError::OutdatedAgent)?;
        self.shared.boundaries.check(&self.shared.pool, &snapshot.host)?;
        let cursor = snapshot.cursor;
        self.sync_draining(&connection.client, &mut snapshot.host).await;
        let before = session.connection_state();
        session.step(SessionInput::Up, now(), 0.0);
        let id = self.host.id;
        let (found, accepted) = (snapshot.host.id, self.credentials.accepted_agent);
        let (observed, locations) = self.shared.pool.modify(|view| {
            match view.previous_agent_if_changed(id, found) {
                Some(known) if accepted != Some(found) => {
                    return Err(ConnectionError::AgentChanged { known, found });
                }
                Some(_) => view.clear_agent_state(id),
                None => {}
            }
            let observed = view.apply_snapshot(id, snapshot, session.connection_state(), now())?;
            // Publish under the view's lock, so that any caller that sees the host as connected can use it
            // immediately.
            self.active.send_replace(Some(ActiveConnection {
                client: connection.client.clone(),
                ssh_access: connection.ssh_access.clone(),
            }));
            Ok::<_, ConnectionError>((observed, view.take_unsaved_locations()))
        })?;
        self.shared.recorder.record_locations(locations).await;
        self.record_transition(&before, &session.connection_state()).await;
        self.shared
            .recorder
            .record_events(&self.host.name, observed)
            .await;
        Ok(EventFeed { connection, cursor })
    }

    /// Sends the agent a drain flag that until now was stored only on this desktop.
    async fn sync_draining(&self, client: &Client, info: &mut HostInfo) {
        let id = self.host.id;
        if !self.shared.pool.read(|view| view.needs_draining_sync(id, info)) {
            return;
        }
        match client.set_draining(&RequestContext::generate(), true).await {
            Ok(updated) => *info = updated,
            Err(error) => {
                tracing::warn!(host = %self.host.name, %error, "cannot mark the host as draining");
            }
        }
    }

    /// Applies events until the connection drops.
    async fn follow_events(&self, feed: &mut EventFeed) -> ConnectionError {
        let EventFeed { connection, cursor } = feed;
        tokio::select! {
            error = &mut connection.closed => ConnectionError::Closed(error),
            error = self.apply_events(&connection.client, cursor) => error,
            never = self.measure_latency(&connection.client) => match never {},
        }
    }

    /// Periodically measures the round-trip time to the agent.
    async fn measure_latency(&self, client: &Client) -> Infallible {
        loop {
            let started = Instant::now();
            // Ignore failures; the event stream detects a lost connection.
            if client.host(&RequestContext::generate()).await.is_ok() {
                let latency_ms = u32::try_from(started.elapsed().as_millis()).unwrap_or(u32::MAX);
                let id = self.host.id;
                self.shared.pool.modify(|view| view.set_latency(id, latency_ms));
            }
            tokio::time::sleep(LATENCY_PROBE_INTERVAL).await;
        }
    }

    async fn apply_events(&self, client: &Client, cursor: &mut EventCursor) -> ConnectionError {
        let mut lost = 0;
        loop {
            let error = match client.events(&RequestContext::generate(), *cursor).await {
                Ok(mut events) => loop {
                    match events.next().await {
                        None => break stream_closed_error(),
                        Some(Err(error)) => break error,
                        Some(Ok(event)) => {
                            // The host may have been joined to another pool's cluster from outside the app.
                            if let EventBody::HostChanged { host } = &event.body
                                && let Err(error) = self.shared.boundaries.check(&self.shared.pool, host)
                            {
                                return error;
                            }
                            lost = 0;
                            *cursor = event.cursor;
                            self.apply_event(event).await;
                        }
                    }
                },
                Err(error) => error,
            };
            if error.to_api().code != ErrorCode::EventsLost {
                return error.into();
            }
            lost += 1;
            if lost > EVENTS_LOST_MAX {
                return ConnectionError::EventsLostRepeatedly { times: lost };
            }
            match self.resync(client).await {
                Ok(next) => *cursor = next,
                Err(error) => return error,
            }
        }
    }

    async fn resync(&self, client: &Client) -> Result<EventCursor, ConnectionError> {
        let snapshot = client.snapshot(&RequestContext::generate()).await?;
        self.shared.boundaries.check(&self.shared.pool, &snapshot.host)?;
        let cursor = snapshot.cursor;
        let id = self.host.id;
        let (observed, locations) = self.shared.pool.modify(|view| {
            let state = view
                .host(id)
                .map_or(ConnectionState::Connecting, |host| host.connection.clone());
            let observed = view.apply_snapshot(id, snapshot, state, now())?;
            Ok::<_, ConnectionError>((observed, view.take_unsaved_locations()))
        })?;
        self.shared.recorder.record_locations(locations).await;
        self.shared
            .recorder
            .record_events(&self.host.name, observed)
            .await;
        // The lost events may include changes to tasks, which the snapshot does not cover.
        self.shared.pool.publish(UiEvent::Resync);
        Ok(cursor)
    }

    async fn apply_event(&self, event: Event) {
        let id = self.host.id;
        if let EventBody::TaskChanged { task } = event.body {
            let placed = Box::new(PlacedTask { host: id, task });
            self.shared.pool.publish(UiEvent::Task { placed });
            return;
        }
        if let EventBody::UsageSampled { host, instances } = &event.body {
            let memory_total = self.shared.pool.modify(|view| {
                view.record_loads(id, now(), host, instances);
                let info = view.host(id)?.info.as_ref()?;
                Some(info.memory_total_mib)
            });
            if let Some(memory_total) = memory_total {
                self.shared.recorder.record_usage(id, host, memory_total);
            }
        }
        let (observed, locations) = self.shared.pool.modify(|view| {
            let observed = view.apply_event(id, event, now());
            (observed, view.take_unsaved_locations())
        });
        self.shared.recorder.record_locations(locations).await;
        self.shared
            .recorder
            .record_events(&self.host.name, observed)
            .await;
    }
}

/// Waits for a dial permit, connects and fetches the first snapshot.
pub(crate) async fn establish(
    shared: &SessionContext,
    address: &HostAddress,
    credentials: &DialCredentials,
) -> Result<EstablishedConnection, ConnectionError> {
    // The semaphore is never closed. If it were, connecting without a permit would be better than failing.
    let _permit = shared.dial_permits.acquire().await.ok();
    fetch_first_snapshot(shared.dialer.dial(address, credentials).await?).await
}

/// Fetches the first snapshot over a new connection.
pub(crate) async fn fetch_first_snapshot(
    connection: AgentConnection,
) -> Result<EstablishedConnection, ConnectionError> {
    let snapshot = connection.client.snapshot(&RequestContext::generate()).await?;
    Ok(EstablishedConnection { connection, snapshot })
}

fn stream_closed_error() -> ClientError {
    ClientError::Broken {
        operation: "read the event stream",
        err: BrokenConnection::Ended,
    }
}

fn down_input(error: &ConnectionError) -> SessionInput {
    SessionInput::Down {
        error: error.to_api(),
        needs_user_action: error.needs_user_action(),
    }
}
