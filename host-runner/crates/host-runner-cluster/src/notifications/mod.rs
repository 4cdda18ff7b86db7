//! Sends alerts about the host's health problems by webhook or email, independently of the desktop app.
//!
//! The target and the alerts already sent are stored in a state file that only the agent can read, so a
//! restart does not repeat them.

mod alerts;
mod deliver;
pub mod incident_text;
mod message;
mod names;
mod target;

use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::client::Backoff;
use api::{ApiError, ErrorCode, Incident, NotificationTarget, Notifications, Problem, Timestamp};
use serde::{Deserialize, Deserializer, Serialize};
use tokio::sync::Notify;
use tokio::time::Instant;

pub use self::alerts::IncidentScope;
use self::alerts::{AlertChanges, SentAlert};
use self::deliver::{DeliveryError, deliver};
use self::message::NotificationMessage;
pub use self::message::describe_problem;
use self::target::{DeliveryTarget, ParseTargetError};
use crate::sys::clock::now;
use crate::sys::fs::FileError;
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

const STATE_FILE: &str = "notifications.json";
const VERSION: u32 = 1;
/// Initial and maximum delay before a failed delivery is retried.
const RETRY_DELAYS: (Duration, Duration) = (Duration::from_secs(60), Duration::from_secs(3600));

/// Sends notifications and tracks which problems have been reported.
#[derive(Debug)]
pub struct Notifier {
    file: StateFile<NotificationSettings>,
    /// Signalled when the target changes, so that the new one is notified promptly.
    target_changed: Notify,
    state: Mutex<NotifierState>,
    incident_scope: Mutex<IncidentScope>,
}

/// Outcome of [`Notifier::notify_incident`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IncidentDelivery {
    Delivered,
    NoTarget,
    /// The delivery failed, or an earlier failure is still being waited out.
    Deferred,
}

#[derive(Debug, Default)]
struct NotifierState {
    settings: NotificationSettings,
    /// Error of the last delivery.
    failure: Option<DeliveryError>,
    /// Earliest time of the next attempt, and the delays after further failures.
    backoff: Option<(Instant, Backoff)>,
}

impl NotifierState {
    fn is_backing_off(&self) -> bool {
        matches!(self.backoff, Some((until, _)) if Instant::now() < until)
    }

    /// Returns whether the delivery succeeded.
    fn record_delivery(&mut self, delivery: Result<(), DeliveryError>) -> bool {
        if let Err(error) = &delivery {
            tracing::warn!(%error, "cannot deliver a notification");
            let initial = || (Instant::now(), Backoff::new(RETRY_DELAYS.0, RETRY_DELAYS.1));
            let (retry_at, backoff) = self.backoff.get_or_insert_with(initial);
            *retry_at = Instant::now() + backoff.after_failure(Backoff::NO_JITTER);
        } else {
            self.backoff = None;
        }
        self.failure = delivery.err();
        self.failure.is_none()
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct NotificationSettings {
    version: u32,
    #[serde(flatten)]
    config: NotificationTarget,
    #[serde(rename = "told", default, deserialize_with = "deserialize_known_alerts")]
    sent: Vec<SentAlert>,
}

/// Deserializes the sent alerts, skipping any that another version wrote in a different format. Those are
/// sent again, rather than making the file and its target unreadable.
fn deserialize_known_alerts<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<SentAlert>, D::Error> {
    let values = Vec::<serde_json::Value>::deserialize(deserializer)?;
    Ok(values
        .into_iter()
        .filter_map(|value| serde_json::from_value(value).ok())
        .collect())
}

/// Why a notification target was rejected.
#[derive(Debug, thiserror::Error)]
pub enum SetTargetError {
    #[error("invalid notification target: {0}")]
    Invalid(#[from] InvalidTarget),
    #[error(
        "the notification target was changed concurrently: this host has generation {current}, but the request has {requested}"
    )]
    Stale { current: u32, requested: u32 },
    #[error(transparent)]
    File(#[from] FileError),
}

/// A target that is neither a usable webhook URL nor an email address.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct InvalidTarget(ParseTargetError);

/// A test notification could not be delivered.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct TestNotificationError(String);

impl SetTargetError {
    /// Converts the error to its API representation.
    pub fn to_api(&self) -> ApiError {
        let error = |code| ApiError::new(code, self.to_string());
        match self {
            Self::Invalid(_) => error(ErrorCode::OutOfRange).with("field", "target"),
            Self::Stale { current, requested } => error(ErrorCode::StaleGeneration)
                .with("held", *current)
                .with("given", *requested),
            Self::File(error) => error.to_api(),
        }
    }
}

impl TestNotificationError {
    /// Converts the error to its API representation.
    pub fn to_api(&self) -> ApiError {
        ApiError::new(ErrorCode::NotificationFailed, self.to_string())
    }
}

impl Notifier {
    /// Loads the state from `state_dir`. A corrupt file is set aside, so that it does not prevent the agent
    /// from starting.
    pub fn open(state_dir: &Path) -> Self {
        let file = StateFile::declare(
            state_dir.join(STATE_FILE),
            VERSION,
            OnCorruption::SetAside,
            BackupClass::Saved(api::PoolBackupPart::Notifications),
        );
        let mut settings: NotificationSettings = file.load_or_log().unwrap_or_default();
        // Nothing was observed while the agent was down, so that time must not count towards resolving a
        // problem.
        for alert in &mut settings.sent {
            alert.seen_at = now();
        }
        let state = NotifierState {
            settings,
            ..NotifierState::default()
        };
        Self {
            file,
            target_changed: Notify::new(),
            state: Mutex::new(state),
            incident_scope: Mutex::default(),
        }
    }

    /// Returns the unredacted target.
    pub fn target(&self) -> NotificationTarget {
        self.lock().settings.config.clone()
    }

    /// Returns the status with the target redacted, which is safe to show to any user.
    pub fn status(&self) -> Notifications {
        let state = self.lock();
        let config = &state.settings.config;
        Notifications {
            target: config
                .target
                .as_deref()
                .map(|target| match DeliveryTarget::parse(target) {
                    Ok(target) => target.redacted(),
                    Err(_) => "…".to_owned(),
                }),
            generation: config.generation,
            failure: state.failure.as_ref().map(ToString::to_string),
        }
    }

    /// Sets or clears the target.
    ///
    /// # Errors
    /// Fails if the target is invalid, its generation is not newer than the current one, or it cannot be
    /// persisted.
    pub fn set_target(&self, config: &NotificationTarget) -> Result<(), SetTargetError> {
        let target = config
            .target
            .as_deref()
            .map(str::trim)
            .filter(|target| !target.is_empty());
        if let Some(target) = target {
            DeliveryTarget::parse(target).map_err(InvalidTarget)?;
        }
        let config = NotificationTarget {
            target: target.map(str::to_owned),
            generation: config.generation,
        };
        let mut state = self.lock();
        let current = &state.settings.config;
        if *current == config {
            return Ok(());
        }
        if config.generation <= current.generation {
            return Err(SetTargetError::Stale {
                current: current.generation,
                requested: config.generation,
            });
        }
        // A new target has not received any alerts yet.
        let is_new_target = current.target != config.target;
        let settings = NotificationSettings {
            version: VERSION,
            config,
            sent: if is_new_target {
                Vec::new()
            } else {
                state.settings.sent.clone()
            },
        };
        self.file.save(&settings)?;
        *state = NotifierState {
            settings,
            ..NotifierState::default()
        };
        self.target_changed.notify_one();
        Ok(())
    }

    /// Resets the generation after the host joins another pool, so that the target of that pool takes
    /// precedence.
    pub fn reset_generation(&self) -> Result<(), FileError> {
        let mut state = self.lock();
        let mut settings = state.settings.clone();
        if std::mem::take(&mut settings.config.generation) > 0 {
            self.file.save(&settings)?;
            state.settings = settings;
        }
        Ok(())
    }

    /// Waits until the target changes.
    pub async fn target_changed(&self) {
        self.target_changed.notified().await;
    }

    /// Sends a test notification.
    pub async fn send_test(&self, host_name: &str) -> Result<(), TestNotificationError> {
        let target = self.target().target;
        let target = target.ok_or_else(|| {
            TestNotificationError("no notification target is configured; set one first".to_owned())
        })?;
        let target = DeliveryTarget::parse(&target).map_err(|err| TestNotificationError(err.to_string()))?;
        let delivery = deliver(&target, &NotificationMessage::test(host_name)).await;
        let result = match &delivery {
            Ok(()) => Ok(()),
            Err(err) => Err(TestNotificationError(err.to_string())),
        };
        let mut state = self.lock();
        state.failure = delivery.err();
        state.backoff = None;
        result
    }

    /// Sends an alert for new and resolved problems. A failed delivery is retried with exponential backoff on
    /// later calls.
    pub async fn notify(&self, host_name: &str, problems: &[Problem], now: Timestamp) {
        let Some((config, changes)) = self.pending_changes(problems, now) else {
            return;
        };
        let target = config
            .target
            .as_deref()
            .and_then(|target| DeliveryTarget::parse(target).ok());
        let Some(target) = target else { return };
        let delivery = deliver(
            &target,
            &NotificationMessage::new(host_name, &changes.raised, &changes.resolved),
        )
        .await;
        let mut state = self.lock();
        // The target changed during delivery, and the new one has not been notified.
        if state.settings.config != config {
            return;
        }
        if state.record_delivery(delivery) {
            self.record_sent(&mut state, changes.sent);
        }
    }

    /// Sets what the open incidents report, so that it is not also notified problem by problem.
    pub fn set_incident_scope(&self, scope: IncidentScope) {
        *self.incident_scope.lock().unwrap_or_else(PoisonError::into_inner) = scope;
    }

    /// Sends an incident's summary, or its resolution if the summary has been sent.
    pub async fn notify_incident(&self, host_name: &str, incident: &Incident) -> IncidentDelivery {
        let target = self.target().target;
        let Some(target) = target.and_then(|target| DeliveryTarget::parse(&target).ok()) else {
            return IncidentDelivery::NoTarget;
        };
        if self.lock().is_backing_off() {
            return IncidentDelivery::Deferred;
        }
        let delivery = deliver(&target, &NotificationMessage::incident(host_name, incident)).await;
        if self.lock().record_delivery(delivery) {
            IncidentDelivery::Delivered
        } else {
            IncidentDelivery::Deferred
        }
    }

    /// Returns the target and the changes to send now, if any. If nothing has changed, refreshes the times of
    /// the ongoing problems.
    fn pending_changes(
        &self,
        problems: &[Problem],
        now: Timestamp,
    ) -> Option<(NotificationTarget, AlertChanges)> {
        let mut state = self.lock();
        state.settings.config.target.as_ref()?;
        let scope = self.incident_scope.lock().unwrap_or_else(PoisonError::into_inner);
        let problems = alerts::outside_incidents(&state.settings.sent, problems, &scope);
        drop(scope);
        let changes = alerts::diff(&state.settings.sent, &problems, now);
        if changes.is_empty() {
            self.record_sent(&mut state, changes.sent);
            return None;
        }
        (!state.is_backing_off()).then(|| (state.settings.config.clone(), changes))
    }

    fn record_sent(&self, state: &mut NotifierState, sent: Vec<SentAlert>) {
        let has_changed = !state
            .settings
            .sent
            .iter()
            .map(|sent| &sent.problem)
            .eq(sent.iter().map(|sent| &sent.problem));
        state.settings.sent = sent;
        if has_changed && let Err(error) = self.file.save(&state.settings) {
            tracing::warn!(%error, "cannot save the sent alerts; they may be sent again");
        }
    }

    fn lock(&self) -> MutexGuard<'_, NotifierState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target_config(target: &str, generation: u32) -> NotificationTarget {
        NotificationTarget {
            target: Some(target.to_owned()).filter(|target| !target.is_empty()),
            generation,
        }
    }

    #[test]
    fn newest_generation_wins_and_is_stored_privately() {
        use std::os::unix::fs::PermissionsExt as _;
        let state = tempfile::tempdir().unwrap();
        let notifier = Notifier::open(state.path());
        let first = target_config("https://example.org/services/secret-abcd-1234", 2);
        notifier.set_target(&first).unwrap();
        notifier.set_target(&first).unwrap();
        let older = notifier
            .set_target(&target_config("ada@example.org", 2))
            .unwrap_err();
        assert_eq!(older.to_api().code, ErrorCode::StaleGeneration);
        let invalid = notifier.set_target(&target_config("nowhere", 3)).unwrap_err();
        assert_eq!(invalid.to_api().code, ErrorCode::OutOfRange);
        let reopened = Notifier::open(state.path());
        assert_eq!(reopened.target(), first);
        assert_eq!(
            reopened.status().target.as_deref(),
            Some("https://example.org/…1234")
        );
        let mode = std::fs::metadata(state.path().join(STATE_FILE))
            .unwrap()
            .permissions()
            .mode();
        assert_eq!(mode & 0o777, 0o600);
        reopened.set_target(&target_config("", 3)).unwrap();
        assert_eq!(reopened.status().target, None);
    }

    #[test]
    fn corrupt_state_file_is_set_aside() {
        let state = tempfile::tempdir().unwrap();
        std::fs::write(state.path().join(STATE_FILE), "{\"version\": 1,}").unwrap();
        assert_eq!(
            Notifier::open(state.path()).target(),
            NotificationTarget::default()
        );
        assert!(state.path().join("notifications.json.damaged").exists());
    }

    #[test]
    fn unknown_alert_format_does_not_discard_target() {
        let state = tempfile::tempdir().unwrap();
        let text = r#"{"version": 1, "target": "ada@example.org", "generation": 3, "told": [
            {"problem": {"kind": "array_degraded", "array": "md0"}, "seen_at": "2026-12-20T08:00:00Z"},
            {"problem": {"kind": "restart_pending"}, "seen_at": "2026-12-20T08:00:00Z"}]}"#;
        std::fs::write(state.path().join(STATE_FILE), text).unwrap();
        let notifier = Notifier::open(state.path());
        assert_eq!(notifier.target().target.as_deref(), Some("ada@example.org"));
        assert_eq!(notifier.lock().settings.sent.len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn failed_delivery_is_retried_and_not_repeated() {
        let state = tempfile::tempdir().unwrap();
        let notifier = Notifier::open(state.path());
        // The listener is dropped immediately, so the port is closed.
        let port = std::net::TcpListener::bind("127.0.0.1:0")
            .unwrap()
            .local_addr()
            .unwrap()
            .port();
        notifier
            .set_target(&target_config(&format!("http://127.0.0.1:{port}/"), 1))
            .unwrap();
        let now = Timestamp::from_unix_ms(1_800_000_000_000).unwrap();
        notifier.notify("atlas", &[Problem::RestartPending], now).await;
        assert!(notifier.status().failure.unwrap().contains("127.0.0.1"));
        assert!(
            notifier
                .pending_changes(&[Problem::RestartPending], now)
                .is_none(),
            "the retry must wait for the backoff"
        );
        tokio::time::advance(RETRY_DELAYS.0).await;
        let (_, changes) = notifier.pending_changes(&[Problem::RestartPending], now).unwrap();
        notifier.record_sent(&mut notifier.lock(), changes.sent);
        assert!(
            notifier
                .pending_changes(&[Problem::RestartPending], now)
                .is_none()
        );
        let reopened = Notifier::open(state.path());
        assert!(
            reopened
                .pending_changes(&[Problem::RestartPending], now)
                .is_none(),
            "a restart must not repeat the alert"
        );
    }
}
