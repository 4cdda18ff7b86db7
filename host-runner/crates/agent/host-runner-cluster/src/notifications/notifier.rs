//! Sends a host's notifications to each target, and retries those that fail.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::client::Backoff;
use api::{ApiError, ErrorCode, Incident, NotificationTarget, Notifications, Problem, Timestamp};
use futures::future::join_all;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::alerts::{self, AlertChanges, IncidentScope, SentAlert};
use super::deliver::{deliver, has_transport};
use super::error::DeliveryError;
use super::message::NotificationMessage;
use super::outbox::{ChangeNotice, Content, OutboxEntry};
use super::settings::DeliverySettings;
use super::severity::severity_of;
use super::state::StoredState;
use super::target::redact;
use crate::sys::clock::now;
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};
use crate::sys::steady_clock::trusted_now;

const STATE_FILE: &str = "notifications.json";
const VERSION: u32 = 1;
/// Initial and maximum delay before a failed delivery is retried.
const RETRY_DELAYS: (Duration, Duration) = (Duration::from_secs(60), Duration::from_secs(3600));

/// Sends notifications and tracks which problems have been reported.
#[derive(Debug)]
pub struct Notifier {
    file: StateFile<StoredState>,
    /// Signalled when the settings change, so that a new target is notified promptly.
    target_changed: Notify,
    state: Mutex<NotifierState>,
    incident_scope: Mutex<IncidentScope>,
}

/// Outcome of [`Notifier::notify_incident`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IncidentDelivery {
    /// At least one target has the message, and it is queued for the others.
    Delivered,
    NoTarget,
    /// Every delivery failed, or an earlier failure is still being waited out.
    Deferred,
}

#[derive(Debug, Default)]
struct NotifierState {
    stored: StoredState,
    settings: DeliverySettings,
    /// The addresses whose last delivery has failed.
    failures: BTreeMap<String, FailedDelivery>,
    heartbeat_failure: Option<DeliveryError>,
}

#[derive(Debug)]
struct FailedDelivery {
    error: DeliveryError,
    retry_at: Instant,
    /// The delays after further failures.
    backoff: Backoff,
}

impl NotifierState {
    fn is_backing_off(&self, address: &str) -> bool {
        let failure = self.failures.get(address);
        failure.is_some_and(|failure| Instant::now() < failure.retry_at)
    }

    /// Returns whether the delivery succeeded.
    fn record_delivery(&mut self, address: &str, delivery: Result<(), DeliveryError>) -> bool {
        let earlier = self.failures.remove(address);
        let Err(error) = delivery else {
            return true;
        };
        tracing::warn!(%error, "cannot deliver a notification");

        let mut backoff = earlier.map_or_else(
            || Backoff::new(RETRY_DELAYS.0, RETRY_DELAYS.1),
            |failure| failure.backoff,
        );
        let retry_at = Instant::now() + backoff.after_failure(Backoff::NO_JITTER);
        self.failures.insert(
            address.to_owned(),
            FailedDelivery {
                error,
                retry_at,
                backoff,
            },
        );
        false
    }

    /// Returns whether a notification would reach any target, or `None` if there is none.
    fn can_deliver(&self) -> Option<bool> {
        let mail_server = self.settings.mail_server.as_ref();
        let is_reachable =
            |address: &str| !self.failures.contains_key(address) && has_transport(address, mail_server);

        let recipients = self.settings.recipients();
        (!recipients.is_empty()).then(|| recipients.iter().any(|(address, _)| is_reachable(address)))
    }

    /// Says why the last deliveries to the current targets have failed, if any has.
    fn describe_failures(&self) -> Option<String> {
        let recipients = self.settings.recipients();
        let describe = |address: &str| {
            let error = &self.failures.get(address)?.error;
            Some(match recipients.len() {
                1 => error.to_string(),
                _ => format!("{}: {error}", redact(address)),
            })
        };

        let failures: Vec<String> = recipients
            .iter()
            .filter_map(|(address, _)| describe(address))
            .collect();
        (!failures.is_empty()).then(|| failures.join("; "))
    }
}

/// A test notification could not be delivered.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct TestNotificationError(String);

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
        let mut stored: StoredState = file.load_or_log().unwrap_or_default();
        stored.version = VERSION;
        stored.upgrade();

        // Nothing was observed while the agent was down, so that time must not count towards resolving a
        // problem.
        for alert in stored.all_sent_mut() {
            alert.seen_at = now();
        }

        let state = NotifierState {
            stored,
            ..NotifierState::default()
        };
        Self {
            file,
            target_changed: Notify::new(),
            state: Mutex::new(state),
            incident_scope: Mutex::default(),
        }
    }

    /// Returns the default target that an older release has stored on this host, unless it is in the pool's list.
    pub fn inherited_target(&self) -> NotificationTarget {
        self.lock().stored.inherited_target.clone()
    }

    pub(super) fn forget_inherited_target(&self) {
        let mut state = self.lock();
        if std::mem::take(&mut state.stored.inherited_target) != NotificationTarget::default() {
            self.save(&state);
        }
    }

    /// Returns the status with the target redacted, which is safe to show to any user.
    pub fn status(&self) -> Notifications {
        let state = self.lock();
        let default_target = state.settings.default_target();
        let heartbeat_failure = state
            .heartbeat_failure
            .as_ref()
            .map(|error| format!("heartbeat: {error}"));

        Notifications {
            target: default_target.target.as_deref().map(redact),
            generation: default_target.generation,
            failure: state.describe_failures().or(heartbeat_failure),
            can_deliver: state.can_deliver(),
            has_heartbeat: state.settings.heartbeat_url.is_some() && state.heartbeat_failure.is_none(),
        }
    }

    /// Waits until the settings change.
    pub async fn target_changed(&self) {
        self.target_changed.notified().await;
    }

    /// Sends an alert for new and resolved problems. A failed delivery is retried with exponential backoff on
    /// later calls.
    pub async fn notify(&self, host_name: &str, problems: &[Problem], now: Timestamp) {
        let mail_server = self.settings().mail_server;

        let send = async |(address, changes): (String, AlertChanges)| {
            let message = NotificationMessage::new(host_name, &changes.raised, &changes.resolved);
            let delivery = deliver(&address, mail_server.as_ref(), &message).await;

            let mut state = self.lock();
            if state.record_delivery(&address, delivery) {
                self.record_sent(&mut state, &address, changes.sent);
            }
        };
        join_all(self.pending_changes(problems, now).into_iter().map(send)).await;
    }

    /// Sets what the open incidents report, so that it is not also notified problem by problem.
    pub fn set_incident_scope(&self, scope: IncidentScope) {
        *self.incident_scope.lock().unwrap_or_else(PoisonError::into_inner) = scope;
    }

    /// Sends an incident's summary, or its resolution if the summary has been sent.
    pub async fn notify_incident(&self, host_name: &str, incident: &Incident) -> IncidentDelivery {
        self.broadcast(&NotificationMessage::incident(host_name, incident), trusted_now())
            .await
    }

    pub(super) fn settings(&self) -> DeliverySettings {
        self.lock().settings.clone()
    }

    /// Takes over the pool's settings.
    pub(super) fn follow_pool(&self, pool: DeliverySettings) {
        let mut state = self.lock();
        if state.settings == pool {
            return;
        }

        let is_current = |address: &str| pool.targets.iter().any(|target| target.address == address);
        if state.stored.retain_targets(is_current) {
            self.save(&state);
        }
        if state.settings.heartbeat_url != pool.heartbeat_url {
            state.heartbeat_failure = None;
        }

        // The change may have repaired a delivery, so none waits for its retry.
        state.failures.clear();
        state.settings = pool;
        self.target_changed.notify_one();
    }

    pub(super) async fn send_test(&self, host_name: &str) -> Result<(), TestNotificationError> {
        let settings = self.settings();
        let recipients = settings.recipients();
        if recipients.is_empty() {
            let message = "no notification target is configured; set one first";
            return Err(TestNotificationError(message.to_owned()));
        }

        let message = NotificationMessage::test(host_name);
        let send = |(address, _): &_| deliver_to(String::clone(address), &settings, &message);
        let deliveries = join_all(recipients.iter().map(send)).await;

        let mut state = self.lock();
        for (address, delivery) in deliveries {
            state.record_delivery(&address, delivery);
        }
        // A test does not hold back real notifications.
        for failure in state.failures.values_mut() {
            failure.retry_at = Instant::now();
        }
        state
            .describe_failures()
            .map_or(Ok(()), |text| Err(TestNotificationError(text)))
    }

    /// Sends a critical message to every target.
    pub(super) async fn broadcast(&self, message: &NotificationMessage, now: Timestamp) -> IncidentDelivery {
        let settings = self.settings();
        let mut pending: Vec<String> = settings
            .recipients()
            .into_iter()
            .map(|(address, _)| address)
            .collect();
        let target_count = pending.len();
        if target_count == 0 {
            return IncidentDelivery::NoTarget;
        }

        let ready: Vec<String> = pending
            .iter()
            .filter(|address| !self.lock().is_backing_off(address))
            .cloned()
            .collect();
        let deliveries = join_all(
            ready
                .into_iter()
                .map(|address| deliver_to(address, &settings, message)),
        )
        .await;

        let mut state = self.lock();
        for (address, delivery) in deliveries {
            if state.record_delivery(&address, delivery) {
                pending.retain(|other| *other != address);
            }
        }
        // The caller tries again, perhaps on another host.
        if pending.len() == target_count {
            return IncidentDelivery::Deferred;
        }

        for address in &pending {
            state
                .stored
                .outbox
                .add_message(address, settings.mail_server.as_ref(), message, now);
        }
        if !pending.is_empty() {
            self.save(&state);
        }
        IncidentDelivery::Delivered
    }

    /// Queues notices for the targets that the pool has had before the changes, or has after them.
    pub(super) fn queue_changes(
        &self,
        notices: &[ChangeNotice],
        before: &DeliverySettings,
        after: &DeliverySettings,
        now: Timestamp,
    ) {
        let both = DeliverySettings {
            targets: [&before.targets[..], &after.targets].concat(),
            ..DeliverySettings::default()
        };

        let mut state = self.lock();
        for (address, _) in both.recipients() {
            for notice in notices {
                state
                    .stored
                    .outbox
                    .add_change(&address, before.mail_server.as_ref(), notice.clone(), now);
            }
        }
        self.save(&state);
    }

    /// Sends each target the oldest message that is queued for it. Notices that are not `is_own` are left to the host
    /// that has claimed them.
    pub(super) async fn send_queued(
        &self,
        host_name: &str,
        is_own: impl Fn(&ChangeNotice) -> bool,
        now: Timestamp,
    ) {
        let due = {
            let mut state = self.lock();
            if state.stored.outbox.expire(now) {
                self.save(&state);
            }
            let mut due = state.stored.outbox.due(now);
            due.retain(|entry| !state.is_backing_off(&entry.address));
            due
        };

        let send = async |entry: OutboxEntry| {
            let delivery = match render(&entry.content, host_name, &is_own) {
                Some(message) => Some(self.deliver_queued(&entry, &message).await),
                None => None,
            };

            let mut state = self.lock();
            if delivery.is_none_or(|delivery| state.record_delivery(&entry.address, delivery)) {
                state.stored.outbox.remove(entry.id);
                self.save(&state);
            }
        };
        join_all(due.into_iter().map(send)).await;
    }

    pub(super) fn record_heartbeat(&self, result: Result<(), DeliveryError>) {
        let mut state = self.lock();
        if let (Err(error), None) = (&result, &state.heartbeat_failure) {
            tracing::warn!(%error, "cannot send the heartbeat");
        }
        state.heartbeat_failure = result.err();
    }

    /// Prefers the former mail server, because a new one may discard everything. It may also have replaced a broken one.
    async fn deliver_queued(
        &self,
        entry: &OutboxEntry,
        message: &NotificationMessage,
    ) -> Result<(), DeliveryError> {
        let current = self.settings().mail_server;
        let former = &entry.former_mail_server;

        match deliver(&entry.address, former.as_ref(), message).await {
            Err(_) if *former != current => deliver(&entry.address, current.as_ref(), message).await,
            delivery => delivery,
        }
    }

    /// Returns the changes to send to each address now. Where nothing has changed, refreshes the times of the ongoing
    /// problems.
    fn pending_changes(&self, problems: &[Problem], now: Timestamp) -> Vec<(String, AlertChanges)> {
        let mut state = self.lock();
        let scope = self.incident_scope.lock().unwrap_or_else(PoisonError::into_inner);

        let mut pending = Vec::new();
        for (address, min_severity) in state.settings.recipients() {
            // An alert that was sent under an earlier limit stays open, or it would count as resolved.
            let sent = state.stored.sent(&address);
            let is_sent = |problem: &Problem| sent.iter().any(|alert| alert.problem.is_same_as(problem));
            let mut relevant = alerts::outside_incidents(sent, problems, &scope);
            relevant.retain(|problem| severity_of(problem) >= min_severity || is_sent(problem));

            let changes = alerts::diff(sent, &relevant, now);
            if changes.is_empty() {
                self.record_sent(&mut state, &address, changes.sent);
            } else if !state.is_backing_off(&address) {
                pending.push((address, changes));
            }
        }
        pending
    }

    fn record_sent(&self, state: &mut NotifierState, address: &str, sent: Vec<SentAlert>) {
        let known = state.stored.sent(address).iter().map(|alert| &alert.problem);
        let has_changed = !known.eq(sent.iter().map(|alert| &alert.problem));

        state.stored.set_sent(address, sent);
        if has_changed {
            self.save(state);
        }
    }

    fn save(&self, state: &NotifierState) {
        if let Err(error) = self.file.save(&state.stored) {
            tracing::warn!(%error, "cannot save the state of notifications; a restart may repeat or lose some");
        }
    }

    fn lock(&self) -> MutexGuard<'_, NotifierState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Delivers a message, and returns the address with the result.
async fn deliver_to(
    address: String,
    settings: &DeliverySettings,
    message: &NotificationMessage,
) -> (String, Result<(), DeliveryError>) {
    let delivery = deliver(&address, settings.mail_server.as_ref(), message).await;
    (address, delivery)
}

/// Returns `None` if other hosts report everything in `content`.
fn render(
    content: &Content,
    host_name: &str,
    is_own: impl Fn(&ChangeNotice) -> bool,
) -> Option<NotificationMessage> {
    match content {
        Content::Message(message) => Some(message.clone()),
        Content::Changes { listed, unlisted } => {
            let own = listed.iter().filter(|notice| is_own(notice));
            let texts: Vec<&str> = own.map(|notice| notice.text.as_str()).collect();
            (texts.len() + unlisted > 0).then(|| NotificationMessage::changes(host_name, &texts, *unlisted))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use api::NotificationSeverity::{Critical, Info};

    use super::super::settings::tests::with_targets;
    use super::*;

    #[test]
    fn corrupt_state_file_is_set_aside() {
        let state = tempfile::tempdir().unwrap();
        std::fs::write(state.path().join(STATE_FILE), "{\"version\": 1,}").unwrap();
        assert_eq!(
            Notifier::open(state.path()).inherited_target(),
            NotificationTarget::default()
        );
        assert!(state.path().join("notifications.json.damaged").exists());
    }

    #[test]
    fn inherited_target_gets_no_alert_again_although_one_has_an_unknown_format() {
        use std::os::unix::fs::PermissionsExt as _;

        let state = tempfile::tempdir().unwrap();
        let path = state.path().join(STATE_FILE);
        let text = r#"{"version": 1, "target": "ada@example.org", "generation": 3, "told": [
            {"problem": {"kind": "array_degraded", "array": "md0"}, "seen_at": "2026-12-20T08:00:00Z"},
            {"problem": {"kind": "restart_pending"}, "seen_at": "2026-12-20T08:00:00Z"}]}"#;
        std::fs::write(&path, text).unwrap();

        let notifier = Notifier::open(state.path());
        let inherited = notifier.inherited_target();
        assert_eq!(inherited.target.as_deref(), Some("ada@example.org"));
        notifier.forget_inherited_target();

        let restarted = Notifier::open(state.path());
        restarted.follow_pool(with_targets(&[("ada@example.org", Info)]));
        assert_eq!(restarted.inherited_target(), NotificationTarget::default());
        assert_eq!(restarted.pending_changes(&[Problem::RestartPending], now()), []);

        let mode = std::fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }

    fn noon() -> Timestamp {
        Timestamp::from_unix_ms(1_800_000_000_000).unwrap()
    }

    /// Returns the URL of a port on which nothing listens.
    fn dead_webhook() -> String {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        format!("http://{}/", listener.local_addr().unwrap())
    }

    /// Starts a webhook, and returns its URL and the texts that it has received.
    async fn webhook() -> (String, Arc<Mutex<Vec<String>>>) {
        let texts = Arc::new(Mutex::new(Vec::new()));
        let received = Arc::clone(&texts);
        let receive = move |axum::Json(body): axum::Json<serde_json::Value>| {
            received
                .lock()
                .unwrap()
                .push(body["text"].as_str().unwrap().to_owned());
            std::future::ready(())
        };

        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        tokio::spawn(axum::serve(listener, axum::Router::new().fallback(receive)).into_future());
        (url, texts)
    }

    #[tokio::test(start_paused = true)]
    async fn failed_delivery_is_retried_after_a_delay() {
        let state = tempfile::tempdir().unwrap();
        let notifier = Notifier::open(state.path());
        assert_eq!(notifier.status().can_deliver, None);
        notifier.follow_pool(with_targets(&[(&dead_webhook(), Info)]));
        assert_eq!(notifier.status().can_deliver, Some(true));

        notifier.notify("atlas", &[Problem::RestartPending], noon()).await;
        assert!(notifier.status().failure.unwrap().contains("127.0.0.1"));
        assert_eq!(notifier.status().can_deliver, Some(false));
        assert_eq!(notifier.pending_changes(&[Problem::RestartPending], noon()), []);

        tokio::time::advance(RETRY_DELAYS.0).await;
        assert_eq!(
            notifier.pending_changes(&[Problem::RestartPending], noon()).len(),
            1
        );
    }

    #[tokio::test]
    async fn each_target_gets_its_severities_once_although_another_fails() {
        let state = tempfile::tempdir().unwrap();
        let (default_url, default_texts) = webhook().await;
        let (pager_url, pager_texts) = webhook().await;
        let pool = with_targets(&[
            (&pager_url, Critical),
            (&dead_webhook(), Info),
            (&default_url, Critical),
            (&default_url, Info),
        ]);
        let lost = Problem::StorageLost {
            storage: "nas".to_owned(),
        };

        // The second round is that of a restarted agent.
        for _ in 0..2 {
            let notifier = Notifier::open(state.path());
            notifier.follow_pool(pool.clone());
            notifier.notify("atlas", &[Problem::RestartPending], now()).await;
            notifier
                .notify("atlas", &[Problem::RestartPending, lost.clone()], now())
                .await;
            assert!(notifier.status().failure.is_some());
        }

        assert_eq!(default_texts.lock().unwrap().len(), 2);
        let paged = pager_texts.lock().unwrap().clone();
        assert!(
            matches!(&paged[..], [text] if text.contains("storage nas") && !text.contains("reboot")),
            "{paged:?}"
        );
    }

    #[tokio::test]
    async fn broadcast_is_queued_for_a_failing_target_only_if_another_has_it() {
        let state = tempfile::tempdir().unwrap();
        let notifier = Notifier::open(state.path());
        let message = NotificationMessage::host_failed("atlas", "borea");
        let dead_url = dead_webhook();
        let (url, texts) = webhook().await;

        notifier.follow_pool(with_targets(&[(&dead_url, Info)]));
        assert_eq!(
            notifier.broadcast(&message, noon()).await,
            IncidentDelivery::Deferred
        );
        assert_eq!(notifier.lock().stored.outbox.0, []);

        notifier.follow_pool(with_targets(&[(&dead_url, Info), (&url, Critical)]));
        assert_eq!(
            notifier.broadcast(&message, noon()).await,
            IncidentDelivery::Delivered
        );
        assert_eq!(texts.lock().unwrap().len(), 1);

        let queued = Notifier::open(state.path()).lock().stored.outbox.0.clone();
        assert!(
            matches!(&queued[..], [entry] if entry.address == dead_url),
            "{queued:?}"
        );
    }

    #[tokio::test]
    async fn removed_target_gets_its_notice_after_a_restart() {
        let state = tempfile::tempdir().unwrap();
        let (url, texts) = webhook().await;
        let notice = |key: &str| ChangeNotice {
            key: key.to_owned(),
            text: format!("Ann changed {key}."),
        };
        let before = with_targets(&[(&url, Critical)]);
        Notifier::open(state.path()).queue_changes(
            &[notice("own"), notice("claimed")],
            &before,
            &with_targets(&[]),
            noon(),
        );

        let later = Timestamp::from_unix_ms(noon().unix_ms() + 60_000).unwrap();
        for _ in 0..2 {
            Notifier::open(state.path())
                .send_queued("atlas", |notice| notice.key == "own", later)
                .await;
        }

        let texts = texts.lock().unwrap().clone();
        assert!(
            matches!(&texts[..], [text] if text.contains("changed own") && !text.contains("claimed")),
            "{texts:?}"
        );
    }
}
