//! Records the instances' events, sends their histories to other hosts and removes those that are no longer needed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use api::client::{ClientError, RequestContext};
use api::{HistoryTransfer, InstanceHistory, InstanceTask, NamedHost, Task, TaskState, Timestamp};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::journal::{self, InstanceFacts, Journal};
use super::store::HistoryStore;
use crate::compute::error::InstanceError;
use crate::replication::ReplicationManager;
use crate::state::db::InstanceRecord;
use crate::state::registry::InstanceRecords;
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::clock::now;
use crate::sys::fs::FileError;
use crate::sys::periodic::Periodic;

const PASS_INTERVAL: Duration = Duration::from_secs(1);
/// How often a replica's host gets the newest metrics, which bounds what a failover loses.
const METRICS_INTERVAL: Duration = Duration::from_secs(20);
/// How often it gets the whole history, in case it has lost its copy.
const RESEND_INTERVAL: Duration = Duration::from_secs(60 * 60);
const SEND_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// A history is removed once two successive sweeps have found no use for it. One is not enough, because an
/// instance is briefly nowhere while its replica is promoted.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// Keeps the histories of this host's instances and replicas.
#[derive(Debug)]
pub struct HistoryKeeper {
    replication: Arc<ReplicationManager>,
    store: Arc<HistoryStore>,
    /// The instances whose events or tasks have changed since they were last sent.
    changed: Mutex<BTreeSet<Uuid>>,
    /// The creation time and last epoch of each instance whose journal says that this host owns it.
    recorded: Mutex<BTreeMap<Uuid, (Timestamp, u32)>>,
}

/// What a host has received of one history.
#[derive(Debug, Clone, Copy)]
struct Receipt {
    complete_at: Instant,
    metrics_at: Instant,
    metrics_until: Timestamp,
}

/// State that carries over between the passes that send histories.
#[derive(Debug, Default)]
struct Outbox {
    /// By instance and receiving host.
    receipts: BTreeMap<(Uuid, Uuid), Receipt>,
    /// The hosts and instances that have caused a failure, and when. Each holds back only its own transfers.
    failures: BTreeMap<Uuid, Instant>,
}

fn is_owned(record: &InstanceRecord) -> bool {
    !record.is_incoming() && record.intent.superseded_by.is_none() && !record.intent.deleting
}

impl HistoryKeeper {
    pub fn new(replication: &Arc<ReplicationManager>) -> Arc<Self> {
        Arc::new(Self {
            store: Arc::new(HistoryStore::new(replication.instances().files.agent_state_dir())),
            replication: Arc::clone(replication),
            changed: Mutex::default(),
            recorded: Mutex::default(),
        })
    }

    /// Returns an instance's events and finished tasks.
    pub async fn history(&self, id: Uuid) -> Result<InstanceHistory, InstanceError> {
        let mut history = self.with_store(move |store| store.journal(id)).await?.history;
        let host = self.this_host();
        let own = self.replication.instances().task_log.of_instance(id).into_iter();
        let own = own
            .filter(|task| task.state != TaskState::Running)
            .map(|task| InstanceTask {
                host: host.clone(),
                task,
            });
        for entry in &mut history.tasks {
            // Only the host that ran a task can retry or dismiss it.
            entry.task.dismissed |= entry.task.state.is_failure();
            entry.task.can_retry = false;
        }
        let own = InstanceHistory {
            events: Vec::new(),
            tasks: own.collect(),
        };
        journal::merge(&mut history, own);
        Ok(history)
    }

    /// Returns this host's tasks, followed by those that former members of the pool ran for its instances.
    pub async fn tasks(&self) -> Vec<Task> {
        let mut tasks = self.replication.instances().task_log.list();
        let pool = self.replication.host_info().cluster_config();
        let Some(pool) = pool
            .ok()
            .filter(|pool| pool.members.iter().any(|member| member.left))
        else {
            return tasks;
        };
        let has_moved = |record: &InstanceRecord| (record.intent.epoch > 0).then_some(());
        for id in self.read_owned(has_moved).await.into_keys() {
            let history = self.history(id).await.unwrap_or_default();
            let orphans = (history.tasks.into_iter()).filter(|entry| pool.member(entry.host.id).is_none());
            tasks.extend(orphans.map(|entry| entry.task));
        }
        tasks
    }

    /// Merges a part of a history that another host has sent.
    pub async fn receive(&self, id: Uuid, transfer: HistoryTransfer) -> Result<(), InstanceError> {
        let local = self.replication.instances().registry.get(id).await;
        if local.is_some_and(|record| record.created_at != transfer.created_at) {
            return Ok(());
        }
        self.with_store(move |store| store.unpack(id, transfer, now()))
            .await?;
        self.changed().insert(id);
        Ok(())
    }

    /// Runs until `cancel` fires.
    pub async fn run(self: Arc<Self>, cancel: CancellationToken) {
        let load = |store: &HistoryStore| {
            let recorded = store.ids().into_iter().filter_map(|id| {
                let journal = store.journal(id).ok()?;
                Some((id, (journal.created_at?, journal.recorded?.epoch)))
            });
            Ok(recorded.collect())
        };
        let recorded = self.with_store(load).await.unwrap_or_default();
        *self.recorded() = recorded;
        // Separate loops, so that an unreachable host delays no event.
        let send = cancel.run_until_cancelled(Box::pin(self.send_histories(&cancel)));
        tokio::join!(self.record_events(&cancel), send, self.sweep(&cancel));
    }

    async fn record_events(&self, cancel: &CancellationToken) {
        let mut schedule = Periodic::fixed_delay(PASS_INTERVAL, cancel);
        let mut previous: Option<BTreeMap<Uuid, InstanceFacts>> = None;
        while schedule.next_pass().await {
            let current = self.read_owned(|record| Some(InstanceFacts::of(record))).await;
            for (&id, facts) in &current {
                if previous.as_ref().and_then(|previous| previous.get(&id)) != Some(facts) {
                    log_failure(id, self.record(id, facts.clone(), previous.is_some()).await);
                }
            }
            previous = Some(current);
        }
    }

    async fn record(&self, id: Uuid, facts: InstanceFacts, is_new_here: bool) -> Result<(), InstanceError> {
        let (host, instance_dir) = (self.this_host(), self.replication.instances().files.state_dir(id));
        let state = (facts.created_at, facts.epoch);
        self.with_store(move |store| {
            // A journal shows that the instance has arrived since this host began to keep them.
            let observe = |journal: &mut Journal| {
                let is_new_here = is_new_here || !journal.history.events.is_empty();
                journal.observe(&facts, is_new_here, &host, now());
            };
            store.update(id, facts.created_at, observe)?;
            store.archive(id).absorb(&instance_dir, now())
        })
        .await?;
        self.recorded().insert(id, state);
        self.changed().insert(id);
        Ok(())
    }

    async fn send_histories(&self, cancel: &CancellationToken) {
        let mut schedule = Periodic::fixed_delay(PASS_INTERVAL, cancel);
        let mut outbox = Outbox::default();
        while schedule.next_pass().await {
            let mut changed = std::mem::take(&mut *self.changed());
            changed.append(&mut self.replication.instances().task_log.take_finished_instances());
            let owned = self
                .read_owned(|record| Some((record.created_at, receivers(record))))
                .await;
            outbox.receipts.retain(|(id, host), receipt| {
                owned.get(id).is_some_and(|(_, hosts)| hosts.contains(host))
                    && !changed.contains(id)
                    && receipt.complete_at.elapsed() < RESEND_INTERVAL
            });
            outbox
                .failures
                .retain(|_, failed_at| failed_at.elapsed() < RETRY_DELAY);
            let recorded = self.recorded().clone();
            for (id, state) in recorded.into_iter().filter(|(id, _)| !owned.contains_key(id)) {
                if let Some(owner) = self.next_owner(id, state) {
                    self.hand_over(&mut outbox, (id, state.0), owner).await;
                }
            }
            for (id, (created_at, hosts)) in owned {
                for host in hosts {
                    self.update_copy(&mut outbox, (id, created_at), host).await;
                }
            }
        }
    }

    /// Returns the member that has owned the instance since this host did.
    fn next_owner(&self, id: Uuid, (created_at, epoch): (Timestamp, u32)) -> Option<Uuid> {
        let claim = self.replication.claims.latest(id)?;
        let is_later = claim.created_at == created_at && claim.epoch > epoch;
        let is_elsewhere = claim.host != self.replication.host_id();
        (is_later && is_elsewhere && self.replication.is_configured_peer(claim.host)).then_some(claim.host)
    }

    async fn hand_over(&self, outbox: &mut Outbox, (id, created_at): (Uuid, Timestamp), owner: Uuid) {
        // The task of the migration ends only after the handover.
        let tasks = self.replication.instances().task_log.of_instance(id);
        let is_complete = tasks.iter().all(|task| task.state != TaskState::Running);
        if self.send(outbox, (id, created_at), owner, None).await && is_complete {
            let forget =
                move |store: &HistoryStore| store.update(id, created_at, |journal| journal.recorded = None);
            log_failure(id, self.with_store(forget).await);
            self.recorded().remove(&id);
        }
    }

    async fn update_copy(&self, outbox: &mut Outbox, instance: (Uuid, Timestamp), host: Uuid) {
        let last = outbox.receipts.get(&(instance.0, host)).copied();
        if last.is_some_and(|last| last.metrics_at.elapsed() < METRICS_INTERVAL) {
            return;
        }
        let receipt = Receipt {
            complete_at: last.map_or_else(Instant::now, |last| last.complete_at),
            metrics_at: Instant::now(),
            metrics_until: now(),
        };
        // The clock may have been set back since.
        let since = last.map(|last| last.metrics_until.min(receipt.metrics_until));
        if self.send(outbox, instance, host, since).await {
            outbox.receipts.insert((instance.0, host), receipt);
        }
    }

    /// Sends the metrics since the given time, or else the whole history. Returns whether they arrived.
    async fn send(
        &self,
        outbox: &mut Outbox,
        instance: (Uuid, Timestamp),
        host: Uuid,
        metrics_since: Option<Timestamp>,
    ) -> bool {
        let id = instance.0;
        if [host, id].iter().any(|key| outbox.failures.contains_key(key)) {
            return false;
        }
        let sent = async {
            let client = self.replication.client(host).map_err(|_| host)?;
            let history = match metrics_since {
                Some(_) => InstanceHistory::default(),
                None => self.history(id).await.map_err(|_| id)?,
            };
            let pack = move |store: &HistoryStore| store.pack(instance, history, metrics_since);
            let transfer = self.with_store(pack).await.map_err(|_| id)?;
            let context = RequestContext::generate();
            client
                .send_history(&context, id, &transfer)
                .await
                .map_err(|error| {
                    tracing::debug!(instance = %id, %host, %error, "cannot send the instance's history");
                    match error {
                        ClientError::Refused { .. } => id,
                        _ => host,
                    }
                })
        };
        let Err(culprit) = timeout(SEND_TIMEOUT, sent).await.unwrap_or(Err(host)) else {
            return true;
        };
        outbox.failures.insert(culprit, Instant::now());
        false
    }

    async fn sweep(&self, cancel: &CancellationToken) {
        let mut schedule = Periodic::fixed_delay(SWEEP_INTERVAL, cancel);
        let mut unused_before = BTreeSet::new();
        while schedule.next_pass().await {
            let mut unused = BTreeSet::new();
            for id in self.with_store(|store| Ok(store.ids())).await.unwrap_or_default() {
                if self.is_needed(id).await {
                    continue;
                }
                if unused_before.contains(&id) {
                    log_failure(id, self.with_store(move |store| store.remove(id)).await);
                    self.recorded().remove(&id);
                } else {
                    unused.insert(id);
                }
            }
            unused_before = unused;
        }
    }

    async fn is_needed(&self, id: Uuid) -> bool {
        let instances = self.replication.instances();
        let recorded = self.recorded().get(&id).copied();
        instances.registry.get(id).await.is_some()
            || instances.files.state_dir(id).exists()
            || instances.files.replica_dir(id).exists()
            || instances.recycle_bin.get(id).is_some()
            || recorded.is_some_and(|state| self.next_owner(id, state).is_some())
    }

    async fn read_owned<T>(&self, read: impl Fn(&InstanceRecord) -> Option<T>) -> BTreeMap<Uuid, T> {
        let read_all = |records: &InstanceRecords| {
            let owned = records.values().filter(|record| is_owned(record));
            owned
                .filter_map(|record| Some((record.id, read(record)?)))
                .collect()
        };
        self.replication.instances().registry.read(read_all).await
    }

    async fn with_store<T: Send + 'static>(
        &self,
        work: impl FnOnce(&HistoryStore) -> Result<T, FileError> + Send + 'static,
    ) -> Result<T, InstanceError> {
        let store = Arc::clone(&self.store);
        Ok(spawn_blocking_thread(move || work(&store)).await??)
    }

    fn this_host(&self) -> NamedHost {
        let id = self.replication.host_id();
        let name = self.replication.host_name(id);
        NamedHost { id, name }
    }

    fn changed(&self) -> MutexGuard<'_, BTreeSet<Uuid>> {
        self.changed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn recorded(&self) -> MutexGuard<'_, BTreeMap<Uuid, (Timestamp, u32)>> {
        self.recorded.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the hosts that may own the instance next.
fn receivers(record: &InstanceRecord) -> BTreeSet<Uuid> {
    let replica = record.intent.replication.as_ref().map(|job| job.settings.machine);
    let migration = (record.active_migration()).filter(|migration| migration.arrival.is_none());
    (replica.into_iter())
        .chain(migration.map(|migration| migration.destination))
        .collect()
}

fn log_failure(id: Uuid, result: Result<(), InstanceError>) {
    if let Err(error) = result {
        tracing::warn!(instance = %id, error = &error as &dyn std::error::Error, "cannot update the instance's history");
    }
}
