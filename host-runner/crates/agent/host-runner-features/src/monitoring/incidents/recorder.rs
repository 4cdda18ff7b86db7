//! The background job that exchanges, records and notifies incidents.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::client::{Client, RequestContext};
use api::{
    ClusterConfig, ClusterStoreConfig, FailedHostState, HaState, HaStatus, HostInfo, Incident,
    IncidentEventKind, IncidentNotification, RemainingStepKind,
};
use futures::future::join_all;
use rand::seq::SliceRandom as _;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::log::{IncidentLog, derive_id};
use super::rules::{self, HostReport, NotificationAction, Observation, Outage};
use crate::backup::BackupManager;
use crate::cluster::mesh::ClusterNetwork;
use crate::ha::HaManager;
use crate::notifications::{IncidentDelivery, IncidentScope, Notifier};
use crate::state::registry::InstanceRegistry;
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::clock::now;
use crate::sys::periodic::Periodic;

/// Interval between passes while a failover is in progress.
const FAILOVER_INTERVAL: Duration = Duration::from_secs(1);
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// Number of peers whose incidents are fetched in each pass.
const EXCHANGE_FANOUT: usize = 2;
const PEER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the pool must lack an HA leader before another host records. Longer than an etcd election.
const LEADERLESS_GRACE: Duration = Duration::from_secs(15);

/// Keeps this host's incidents up to date.
#[derive(Debug)]
pub struct IncidentRecorder {
    pub log: Arc<IncidentLog>,
    pub mesh: Arc<ClusterNetwork>,
    pub ha: Arc<HaManager>,
    pub registry: Arc<InstanceRegistry>,
    pub backups: Arc<BackupManager>,
    pub notifier: Arc<Notifier>,
}

impl IncidentRecorder {
    /// Runs until `cancel` fires.
    pub async fn run(self, cancel: CancellationToken) {
        tokio::join!(self.run_passes(&cancel), self.run_gossip(&cancel));
    }

    async fn run_gossip(&self, cancel: &CancellationToken) {
        let mut gossip = self
            .mesh
            .gossip
            .join("incidents", || self.log.digest().to_string(), cancel);
        let fetch = |client: Client, context| async move {
            client.changed_incidents(&context, self.log.digest()).await
        };

        while let Some(round) = gossip.next_round().await {
            let copies = round.fetch(fetch).await.concat();
            if let Ok(pool) = self.mesh.host_info().cluster_config() {
                let host = self.mesh.host_info().current().id;
                self.log.follow_pool(pool.id, pool.is_alone(host));
                self.log.merge(copies);
            }
        }
    }

    async fn run_passes(&self, cancel: &CancellationToken) {
        let mut schedule = Periodic::fixed_rate(FAILOVER_INTERVAL, cancel);
        let (mut had_leader_at, mut passed_at) = (Instant::now(), Instant::now());
        let mut last_silent = Vec::new();
        while schedule.next_pass().await {
            let host = self.mesh.host_info().current();
            if leader(&host).is_some() {
                had_leader_at = Instant::now();
            }
            let is_failing_over =
                |incident: &Incident| (incident.instances.iter()).any(|instance| instance.state.is_pending());
            let is_due = passed_at.elapsed() >= IDLE_INTERVAL
                || silent(&host) != last_silent
                || self.log.any(is_failing_over);
            if !is_due {
                continue;
            }
            (passed_at, last_silent) = (Instant::now(), silent(&host).to_vec());
            let is_leaderless = had_leader_at.elapsed() >= LEADERLESS_GRACE;
            (cancel.run_until_cancelled(Box::pin(self.pass(&host, is_leaderless)))).await;
            self.save().await;
        }
    }

    async fn pass(&self, host: &HostInfo, is_leaderless: bool) {
        let Ok(pool) = self.mesh.host_info().cluster_config() else {
            return;
        };
        self.log.follow_pool(pool.id, pool.is_alone(host.id));

        // The gossip is too slow for a failover, and for a host that is about to record or notify one.
        let is_unnotified = |incident: &Incident| incident.notification != IncidentNotification::Done;
        if !silent(host).is_empty()
            || self
                .log
                .any(|incident| incident.is_open() || is_unnotified(incident))
        {
            self.exchange(host).await;
        }

        let open = self.log.list(true);
        self.notifier
            .set_incident_scope(scope(&open, &pool, silent(host)));

        let has_work = !open.is_empty() || !silent(host).is_empty() || self.log.any(is_unnotified);
        if !has_work || (leader(host) != Some(host.id) && !is_leaderless) {
            return;
        }
        let seen = self.observe(&pool).await;
        // Without quorum, the lowest ID among the hosts that can still talk takes over.
        let has_precedence =
            |(id, report): (&Uuid, &HostReport)| *id < host.id || report.ha.as_ref().is_some_and(is_ready);
        if is_leaderless && seen.reports.iter().any(has_precedence) {
            return;
        }
        self.log.merge(rules::advance_all(&self.log.list(false), &seen));
        self.notify(&host.hostname).await;
    }

    /// Returns the peers that are worth asking. The cluster network notices a failure much later than HA.
    fn live_peers(&self, host: &HostInfo) -> Vec<(Uuid, Client)> {
        let mut peers = self.mesh.reachable_peers();
        peers.retain(|(id, _)| !silent(host).contains(id));
        peers
    }

    async fn exchange(&self, host: &HostInfo) {
        let mut peers = self.live_peers(host);
        peers.shuffle(&mut rand::rng());
        peers.sort_by_key(|(id, _)| Some(*id) != leader(host));
        peers.truncate(EXCHANGE_FANOUT);
        let known = self.log.digest();
        let requests = peers.into_iter().map(|(_, client)| async move {
            let context = RequestContext::generate();
            let response = timeout(PEER_TIMEOUT, client.changed_incidents(&context, known)).await;
            response.ok()?.ok()
        });
        let responses = join_all(requests).await;
        self.log
            .merge(responses.into_iter().flatten().flatten().collect());
    }

    async fn observe(&self, pool: &ClusterConfig) -> Observation {
        let host = self.mesh.host_info().current();
        // Read before the snapshots, so that they show at least what the cluster store says has happened.
        let heartbeats = self.ha.latest_heartbeats();
        let mut seen = Observation {
            now: now(),
            ..Observation::default()
        };
        if let Some((state, tracker, read_at)) = heartbeats {
            let at = crate::compute::fencing::clock::now().unwrap_or(read_at);
            let cluster = pool.store.as_ref().map(ClusterStoreConfig::initial_generation);
            for id in silent(&host) {
                let Some(revision) = state.heartbeats.get(id) else {
                    continue;
                };
                // The published status may be older than a heartbeat that has just arrived.
                if tracker.unreachable_for(*id, read_at) >= planner::ha::UNREACHABLE_TIMEOUT {
                    let outage = Outage {
                        id: derive_id(&format!("{id} {cluster:?} {revision}")),
                        duration: tracker.age(*id, at),
                        failover_delay: tracker.failover_delay(*id),
                    };
                    seen.outages.insert(*id, outage);
                }
            }
            seen.store = Some(state);
        }
        let members = pool.active_members().filter(|member| member.link.is_some());
        seen.members = members
            .map(|member| (member.machine, member.name.clone()))
            .collect();
        seen.outages.retain(|id, _| seen.members.contains_key(id));
        seen.voters = (pool.store.as_ref()).map_or(Vec::new(), |store| store.machines.clone());
        seen.voting_witness = host.voting_witness();
        seen.reports = self.reports(&host).await;
        seen.register = self
            .mesh
            .instance_register
            .list(pool)
            .into_iter()
            .map(|entry| (entry.id, entry))
            .collect();
        seen.last_backups = self.backups.last_backup_times();
        seen.backup_jobs = (self.backups.jobs().jobs.into_iter())
            .filter_map(|job| Some((job.spec.target.machine?, job.spec.name)))
            .collect();
        seen
    }

    async fn reports(&self, host: &HostInfo) -> BTreeMap<Uuid, HostReport> {
        let requests = self.live_peers(host).into_iter().map(|(id, client)| async move {
            let context = RequestContext::generate();
            let snapshot = timeout(PEER_TIMEOUT, client.snapshot(&context))
                .await
                .ok()?
                .ok()?;
            let (ha, instances) = (snapshot.host.failover, snapshot.instances);
            Some((id, HostReport { ha, instances }))
        });
        let mut reports: BTreeMap<_, _> = join_all(requests).await.into_iter().flatten().collect();
        let (ha, instances) = (host.failover.clone(), self.registry.snapshot().await.0);
        reports.insert(host.id, HostReport { ha, instances });
        reports
    }

    async fn notify(&self, host_name: &str) {
        let all = self.log.list(false);
        for incident in all.iter().rev() {
            let delivery = match rules::notification_action(incident, &all, now()) {
                NotificationAction::Wait => continue,
                NotificationAction::Skip => IncidentDelivery::NoTarget,
                NotificationAction::Send => self.notifier.notify_incident(host_name, incident).await,
            };
            let mut next = incident.clone();
            next.notification = match (delivery, incident.is_open()) {
                (IncidentDelivery::Delivered, true) => IncidentNotification::Sent,
                (IncidentDelivery::Delivered | IncidentDelivery::NoTarget, false) => {
                    IncidentNotification::Done
                }
                // A target that is set later still learns of an open incident.
                (IncidentDelivery::NoTarget | IncidentDelivery::Deferred, _) => continue,
            };
            if delivery == IncidentDelivery::Delivered
                && incident.notification == IncidentNotification::Pending
            {
                next.timeline
                    .push(rules::event(now(), IncidentEventKind::Notified));
            }
            next.revision = next.revision.saturating_add(1);
            self.log.merge(vec![next]);
        }
    }

    async fn save(&self) {
        let log = Arc::clone(&self.log);
        if log.is_unsaved() {
            // A panic has been logged.
            let _saved = spawn_blocking_thread(move || log.save()).await;
        }
    }
}

/// Counts the `silent` hosts as failed, because their incidents may not have reached this host yet.
fn scope(open: &[Incident], pool: &ClusterConfig, silent: &[Uuid]) -> IncidentScope {
    let mut scope = IncidentScope::default();
    for member in pool.active_members() {
        let is_down = |incident: &Incident| {
            incident.host.id == member.machine && incident.host_state == FailedHostState::Down
        };
        if silent.contains(&member.machine) || open.iter().any(is_down) {
            scope.failed_hosts.push(member.name.clone());
        } else {
            scope.healthy_hosts.push(member.name.clone());
        }
    }
    let mut steps = open.iter().flat_map(|incident| &incident.remaining);
    scope.lacks_voters = steps.any(|step| step.kind == RemainingStepKind::RestoreVoters);
    let instances = open.iter().flat_map(|incident| &incident.instances);
    let unprotected = instances.filter(|instance| !instance.is_protected);
    scope.instances = unprotected.map(|instance| instance.name.clone()).collect();
    scope
}

fn is_ready(ha: &HaStatus) -> bool {
    ha.state == HaState::Ready
}

fn leader(host: &HostInfo) -> Option<Uuid> {
    host.failover.as_ref().filter(|ha| is_ready(ha))?.decides
}

fn silent(host: &HostInfo) -> &[Uuid] {
    host.failover.as_ref().map_or(&[], |ha| &ha.silent)
}
