//! Connection state machine for one host. It performs no I/O.
//!
//! ```text
//! start ──▶ Connecting ──Up──▶ Connected ◀──Up──┐
//!             │    ▲               │            │
//!            Down  Reconnect      Down          │
//!             ▼    │               │            │
//!            Waiting ◀─────────────┘            │
//!             ▲    └──RetryDue──▶ Retrying ─────┘
//!             └────────Down───────────┘
//!
//! any phase ──Down, needs user action──▶ Refused ──Reconnect──▶ Connecting
//! ```
//!
//! The UI shows both `Waiting` and `Retrying` as unreachable, with the time of the next attempt. Only the
//! first connection and those that the user requests are shown as connecting. `Refused` lasts until the user
//! requests a reconnect.

use std::time::Duration;

use api::client::Backoff;
use api::{ApiError, Timestamp};

use crate::contract::ConnectionState;

/// Minimum lifetime of a connection for its loss to reset the backoff. A host that accepts connections and
/// immediately drops them stays in backoff.
pub const STABLE_CONNECTION_DURATION: Duration = Duration::from_secs(10);

/// Phase of a [`SessionState`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SessionPhase {
    /// The first connection, or one that the user requested, is in progress.
    Connecting,
    /// Connected and receiving events.
    Connected { since: Timestamp },
    /// Waiting for the next retry.
    Waiting {
        /// When the host became unreachable.
        since: Timestamp,
        /// Why the last attempt failed or the connection dropped.
        error: ApiError,
        /// When the next retry is due.
        retry_at: Timestamp,
    },
    /// A retry is in progress.
    Retrying {
        /// When the host became unreachable.
        since: Timestamp,
        /// Why the last attempt failed or the connection dropped.
        error: ApiError,
        /// When this retry was due.
        retry_at: Timestamp,
    },
    /// No retries until the user requests a reconnect.
    Refused { error: ApiError },
}

/// An input to the state machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SessionInput {
    /// The connection is up and the first snapshot has been fetched.
    Up,
    /// An attempt failed or the connection dropped.
    Down {
        error: ApiError,
        /// Whether retrying is pointless until the user acts.
        needs_user_action: bool,
    },
    /// The backoff delay has elapsed.
    RetryDue,
    /// The user requested an immediate connection attempt.
    Reconnect,
}

/// The action that the session's task must take next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SessionAction {
    /// Connect to the agent.
    Dial,
    /// Apply events until the connection drops.
    FollowEvents,
    /// Wait this long, then send [`SessionInput::RetryDue`].
    Wait(Duration),
    /// Wait for the user to request a reconnect.
    WaitForUser,
}

/// A session's phase and its retry backoff.
#[derive(Debug, Clone)]
pub struct SessionState {
    phase: SessionPhase,
    backoff: Backoff,
}

impl SessionState {
    /// Creates a session that is about to connect for the first time.
    pub fn new(backoff: Backoff) -> Self {
        Self {
            phase: SessionPhase::Connecting,
            backoff,
        }
    }

    pub fn phase(&self) -> &SessionPhase {
        &self.phase
    }

    /// Returns the state to show in the UI.
    pub fn connection_state(&self) -> ConnectionState {
        match &self.phase {
            SessionPhase::Connecting => ConnectionState::Connecting,
            SessionPhase::Connected { since } => ConnectionState::Connected { since: *since },
            SessionPhase::Waiting {
                since,
                error,
                retry_at,
            }
            | SessionPhase::Retrying {
                since,
                error,
                retry_at,
            } => ConnectionState::Unreachable {
                since: *since,
                error: error.clone(),
                retry_at: *retry_at,
            },
            SessionPhase::Refused { error } => ConnectionState::Refused { error: error.clone() },
        }
    }

    /// Applies one input and returns the next action. The caller supplies the time and the random jitter
    /// (`jitter`, uniform in 0..1), so the result is deterministic.
    ///
    /// An input that does not apply to the current phase, such as a timer that fires after a reconnect
    /// request, is ignored.
    pub fn step(&mut self, input: SessionInput, now: Timestamp, jitter: f64) -> SessionAction {
        match input {
            SessionInput::Up => self.phase = SessionPhase::Connected { since: now },
            SessionInput::Down {
                error,
                needs_user_action: true,
            } => self.phase = SessionPhase::Refused { error },
            SessionInput::Down {
                error,
                needs_user_action: false,
            } => self.schedule_retry(error, now, jitter),
            SessionInput::RetryDue => {
                if let SessionPhase::Waiting {
                    since,
                    error,
                    retry_at,
                } = &self.phase
                {
                    self.phase = SessionPhase::Retrying {
                        since: *since,
                        error: error.clone(),
                        retry_at: *retry_at,
                    };
                }
            }
            SessionInput::Reconnect => {
                if !matches!(self.phase, SessionPhase::Connected { .. }) {
                    self.phase = SessionPhase::Connecting;
                    self.backoff.after_success();
                }
            }
        }
        self.next_action(now)
    }

    /// Returns the action for the current phase.
    pub fn next_action(&self, now: Timestamp) -> SessionAction {
        match &self.phase {
            SessionPhase::Connecting | SessionPhase::Retrying { .. } => SessionAction::Dial,
            SessionPhase::Connected { .. } => SessionAction::FollowEvents,
            SessionPhase::Waiting { retry_at, .. } => SessionAction::Wait(duration_between(now, *retry_at)),
            SessionPhase::Refused { .. } => SessionAction::WaitForUser,
        }
    }

    fn schedule_retry(&mut self, error: ApiError, now: Timestamp, jitter: f64) {
        let since = match &self.phase {
            SessionPhase::Waiting { since, .. } | SessionPhase::Retrying { since, .. } => *since,
            SessionPhase::Connected { since } => {
                if duration_between(*since, now) >= STABLE_CONNECTION_DURATION {
                    self.backoff.after_success();
                }
                now
            }
            SessionPhase::Connecting | SessionPhase::Refused { .. } => now,
        };
        let delay = self.backoff.after_failure(jitter);
        self.phase = SessionPhase::Waiting {
            since,
            error,
            retry_at: add_delay(now, delay),
        };
    }
}

/// Returns the time from `from` to `to`, or zero if `to` is earlier.
fn duration_between(from: Timestamp, to: Timestamp) -> Duration {
    let ms = to.unix_ms().saturating_sub(from.unix_ms());
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}

/// Returns `from` plus `delay`, or `from` if the sum is out of range.
fn add_delay(from: Timestamp, delay: Duration) -> Timestamp {
    let ms = i64::try_from(delay.as_millis()).unwrap_or(i64::MAX);
    Timestamp::from_unix_ms(from.unix_ms().saturating_add(ms)).unwrap_or(from)
}
