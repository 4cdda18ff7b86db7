//! What belongs to the pool rather than to one host: the settings, notices of changes, the heartbeat, and the failure
//! of a host in a pool without HA.
//!
//! The hosts coordinate through pool records, so none of this needs quorum. In a partition, both sides report.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use api::{
    ApiError, ClusterPeer, ErrorCode, HostInfo, MailServer, NotificationTarget, PoolRecord,
    SetPoolNotificationTarget, Timestamp,
};
use serde_json::{Value, json};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::default_target::inherited_records;
use super::keys::{HEARTBEAT_KEY, MAIL_SERVER_KEY};
use super::message::NotificationMessage;
use super::names::sanitize;
use super::outages::{OutageEvent, OutageTracker, is_lead_reporter};
use super::outbox::ChangeNotice;
use super::settings::{DeliverySettings, RecordEdits, parse_url};
use super::{IncidentDelivery, Notifier, http};
use crate::cluster::mesh::ClusterNetwork;
use crate::host::revision;
use crate::sys::periodic::{BackgroundTask, Periodic};
use crate::sys::steady_clock::trusted_now;
use crate::sys::unsaved_state::has_unsaved_changes;

/// Followed by a host's ID. True while its agent runs, and false after a clean stop.
const REPORTERS_PREFIX: &str = "reporters/";
/// Followed by the ID of a host whose failure has been reported.
const OUTAGES_PREFIX: &str = "outages/";
/// Followed by the digest of a change. Has the ID of the host that reports it.
const NOTICES_PREFIX: &str = "notices/";

const PASS_INTERVAL: Duration = Duration::from_secs(2);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(60);
/// The app and the CLI repeat some requests on every host. Within this time, those count as one change.
const NOTICE_CLAIM_MS: i64 = 60_000;

/// Keeps the host's [`Notifier`] supplied with the pool's settings, and notifies on behalf of the pool.
#[derive(Debug)]
pub struct PoolNotifier {
    notifier: Arc<Notifier>,
    mesh: Arc<ClusterNetwork>,
}

impl PoolNotifier {
    pub fn new(notifier: &Arc<Notifier>, mesh: &Arc<ClusterNetwork>) -> Arc<Self> {
        migrate_inherited_target(notifier, mesh);
        notifier.follow_pool(DeliverySettings::load(&mesh.records));
        Arc::new(Self {
            notifier: Arc::clone(notifier),
            mesh: Arc::clone(mesh),
        })
    }

    /// Returns the current settings.
    pub fn settings(&self) -> DeliverySettings {
        self.reload_settings();
        self.notifier.settings()
    }

    pub async fn set_target(&self, id: Uuid, request: SetPoolNotificationTarget) -> Result<(), ApiError> {
        self.apply(self.settings().edit_target(id, request)?).await
    }

    pub async fn remove_target(&self, id: Uuid) -> Result<(), ApiError> {
        self.apply(self.settings().remove_target(id)).await
    }

    pub async fn set_default_target(&self, request: &NotificationTarget) -> Result<(), ApiError> {
        self.apply(self.settings().edit_default_target(request)?).await
    }

    pub async fn set_mail_server(&self, server: Option<MailServer>) -> Result<(), ApiError> {
        let server = server.map(|server| self.settings().edit_mail_server(server));
        self.store(MAIL_SERVER_KEY, json!(server.transpose()?)).await
    }

    /// Stores a URL only if it responds, because a service that never gets a first heartbeat raises no alarm.
    pub async fn set_heartbeat_url(&self, url: Option<&str>) -> Result<(), ApiError> {
        let url = url.map(|url| parse_url("url", url)).transpose()?;
        if let Some(url) = &url {
            let sent = http::get(url).await;
            sent.map_err(|error| ApiError::new(ErrorCode::NotificationFailed, error.to_string()))?;
        }
        self.store(HEARTBEAT_KEY, json!(url)).await
    }

    /// Sends a test notification to every target.
    pub async fn send_test(&self) -> Result<(), ApiError> {
        self.reload_settings();
        let host = self.mesh.host_info().current();
        self.notifier
            .send_test(&host.hostname)
            .await
            .map_err(|error| error.to_api())
    }

    /// Queues a notice that `requester` has made `changes`, for the targets both before and after them.
    pub async fn report_changes(&self, requester: &str, changes: &[String], before: &DeliverySettings) {
        if changes.is_empty() {
            return;
        }

        let host = self.mesh.host_info().current().id;
        let mut notices = Vec::new();
        let mut claims = Vec::new();
        for change in changes {
            let key = format!("{NOTICES_PREFIX}{}", revision(change).unwrap_or_default());
            if !self.is_claimed_by_another(&key, host) {
                claims.push(PoolRecord {
                    expires_at: Timestamp::from_unix_ms(trusted_now().unix_ms() + NOTICE_CLAIM_MS),
                    ..self.mesh.records.note(&key, json!(host))
                });
                let text = format!("{} {change}.", sanitize(&requester.replace('@', " at ")));
                notices.push(ChangeNotice { key, text });
            }
        }

        self.notifier
            .queue_changes(&notices, before, &self.settings(), trusted_now());
        self.publish(claims).await;
    }

    /// Runs until `cancel` fires, and then tells the peers that this host has not failed.
    pub fn run(self: Arc<Self>, cancel: CancellationToken) -> BackgroundTask {
        Box::pin(async move {
            // Separate loops, so that a target that does not respond delays no heartbeat.
            let loops = async { tokio::join!(self.run_reports(&cancel), self.run_heartbeat(&cancel)) };
            cancel.run_until_cancelled(Box::pin(loops)).await;

            let host = self.mesh.host_info().current().id;
            if self.reporters().get(&host) == Some(&true) {
                self.set_flag(REPORTERS_PREFIX, host, json!(false)).await;
            }
        })
    }

    async fn run_reports(&self, cancel: &CancellationToken) {
        let mut tracker = OutageTracker::default();
        let mut schedule = Periodic::fixed_delay(PASS_INTERVAL, cancel);

        while schedule.next_pass().await {
            let host = self.mesh.host_info().current();
            let is_in_use = self.settings().is_in_use();
            if is_in_use && host.links.is_some() && self.reporters().get(&host.id) != Some(&true) {
                self.set_flag(REPORTERS_PREFIX, host.id, json!(true)).await;
            }

            let is_own = |notice: &ChangeNotice| !self.is_claimed_by_another(&notice.key, host.id);
            self.notifier
                .send_queued(&host.hostname, is_own, trusted_now())
                .await;

            tracker.observe(host.id, peers(&host), Instant::now());
            if is_in_use && self.is_leading(&host) {
                self.report_outages(&host, &tracker).await;
            }

            // A delivery may have failed or succeeded, here or for an incident.
            let status = self.notifier.status();
            if host
                .health
                .as_ref()
                .is_some_and(|health| health.notifications != status)
            {
                self.mesh.host_info().set_notifications(status);
            }
        }
    }

    async fn run_heartbeat(&self, cancel: &CancellationToken) {
        let mut schedule = Periodic::fixed_rate(HEARTBEAT_INTERVAL, cancel);

        while schedule.next_pass().await {
            // Services limit the rate of heartbeats, so only one host sends them.
            let url = self
                .settings()
                .heartbeat_url
                .and_then(|url| parse_url("url", &url).ok());
            let result = match url.filter(|_| self.is_leading(&self.mesh.host_info().current())) {
                Some(url) => http::get(&url).await,
                None => Ok(()),
            };
            self.notifier.record_heartbeat(result);
        }
    }

    async fn report_outages(&self, host: &HostInfo, tracker: &OutageTracker) {
        // While this host's own cluster network is down, it knows nothing about its peers.
        if host
            .links
            .as_ref()
            .is_none_or(|network| network.trouble.is_some())
        {
            return;
        }

        let name_of = |id: Uuid| {
            let peer = peers(host).iter().find(|peer| peer.machine == id);
            peer.map_or(host.hostname.as_str(), |peer| peer.name.as_str())
        };
        let reported: BTreeSet<Uuid> = self.flags(OUTAGES_PREFIX).into_keys().collect();

        for event in tracker.events(&self.reporters(), &reported, Instant::now()) {
            let (id, message, flag) = match event {
                // With HA, an incident reports the failure.
                OutageEvent::Failed(_) if host.failover.is_some() => continue,
                OutageEvent::Failed(id) => (
                    id,
                    Some(NotificationMessage::host_failed(&host.hostname, name_of(id))),
                    json!(true),
                ),
                OutageEvent::Returned(id) => (
                    id,
                    Some(NotificationMessage::host_returned(&host.hostname, name_of(id))),
                    Value::Null,
                ),
                OutageEvent::Removed(id) => (id, None, Value::Null),
            };

            // A host that is cut off reaches no target either. It must not queue what will be untrue by then.
            let is_settled = match message {
                Some(message) => {
                    self.notifier.broadcast(&message, trusted_now()).await == IncidentDelivery::Delivered
                }
                None => true,
            };
            if is_settled {
                self.set_flag(OUTAGES_PREFIX, id, flag).await;
            }
        }
    }

    fn reload_settings(&self) {
        self.notifier
            .follow_pool(DeliverySettings::load(&self.mesh.records));
    }

    fn is_leading(&self, host: &HostInfo) -> bool {
        is_lead_reporter(host.id, peers(host), &self.reporters())
    }

    fn is_claimed_by_another(&self, key: &str, host: Uuid) -> bool {
        let records = self.mesh.records.list(key);
        let is_current = |record: &&PoolRecord| record.expires_at.is_some_and(|end| trusted_now() < end);
        let claimant = records
            .iter()
            .find(is_current)
            .and_then(PoolRecord::parse::<Uuid>);
        claimant.is_some_and(|claimant| claimant != host)
    }

    fn reporters(&self) -> BTreeMap<Uuid, bool> {
        self.flags(REPORTERS_PREFIX)
    }

    fn flags(&self, prefix: &str) -> BTreeMap<Uuid, bool> {
        let parse =
            |record: &PoolRecord| Some((record.key.strip_prefix(prefix)?.parse().ok()?, record.parse()?));
        self.mesh.records.list(prefix).iter().filter_map(parse).collect()
    }

    async fn set_flag(&self, prefix: &str, host: Uuid, value: Value) {
        self.publish(vec![self.mesh.records.note(&format!("{prefix}{host}"), value)])
            .await;
    }

    async fn publish(&self, records: Vec<PoolRecord>) {
        if let Err(error) = self.mesh.publish(records).await {
            tracing::warn!(%error, "cannot record a notification for the pool; it may be sent twice");
        }
    }

    async fn store(&self, key: &str, value: Value) -> Result<(), ApiError> {
        if self.mesh.records.get::<Value>(key).unwrap_or_default() != value {
            return self.apply(vec![(key.to_owned(), value)]).await;
        }
        Ok(())
    }

    async fn apply(&self, edits: RecordEdits) -> Result<(), ApiError> {
        let edit = |(key, value): (String, Value)| self.mesh.records.edit(&key, value);
        self.mesh.publish(edits.into_iter().map(edit).collect()).await?;

        self.reload_settings();
        Ok(())
    }
}

/// Moves the default target that an older release has stored on this host into the pool's list.
fn migrate_inherited_target(notifier: &Notifier, mesh: &ClusterNetwork) {
    // The host's copy goes only once the records are on disk. Until then each start writes the same ones again.
    match mesh.merge_records(inherited_records(&notifier.inherited_target())) {
        Ok(_) if has_unsaved_changes() => {}
        Ok(_) => notifier.forget_inherited_target(),
        Err(error) => tracing::error!(%error, "cannot add this host's notification target to the pool's"),
    }
}

fn peers(host: &HostInfo) -> &[ClusterPeer] {
    host.links.as_ref().map_or(&[], |network| &network.machines)
}
