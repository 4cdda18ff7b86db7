//! The background job that keeps the [instance register](crate::cluster::instance_register) true.
//!
//! Each host reports its own instances, and learns of the others by gossip.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use api::client::{Client, RequestContext};
use api::{OwnershipClaim, RegisteredInstance, Timestamp};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::ReplicationManager;
use crate::cluster::instance_register::rules::{self, Sighting};
use crate::state::db::{DiskDisposition, InstanceRecord, QuarantinedRow};
use crate::state::events::EventLog;
use crate::state::registry::InstanceRecords;
use crate::sys::clock::now;
use crate::sys::periodic::{BackgroundTask, Periodic};

/// The longest time between two reports, in the absence of events.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);
/// Changes within this interval share one write of the register.
const REPORT_DEBOUNCE_MIN: Duration = Duration::from_millis(100);
/// A write takes longer with every instance, so a full host lets more changes share one.
const REPORT_DEBOUNCE_PER_INSTANCE: Duration = Duration::from_millis(1);
const REPORT_DEBOUNCE_MAX: Duration = Duration::from_secs(1);
/// How long an instance may be missing before it counts as lost. It is missing for a moment during a restore, and
/// after a migration until the news of its destination arrives.
const ABSENCE_GRACE: Duration = Duration::from_secs(120);
/// For how long the register must have been unchanged before a copy that differs is fetched.
const SETTLING_TIME: Duration = Duration::from_secs(1);
/// A register that never settles is still repaired this often.
const DEFERRAL_MAX: Duration = Duration::from_secs(30);
/// Limit on the removals between two reports. Any further deletion is found in the recycle bin.
const QUEUED_REMOVALS_MAX: usize = 1000;

/// What this host has.
#[derive(Debug)]
struct HostInventory {
    host: Uuid,
    sightings: Vec<Sighting>,
    /// The instances that are accounted for, including those that are arriving or leaving.
    accounted: BTreeSet<Uuid>,
}

/// Since when this host has lacked each instance that is registered here.
#[derive(Debug, Default)]
struct Absences(BTreeMap<Uuid, Instant>);

impl Absences {
    /// Notes which instances this host lacks, and returns those that it has lacked for [`ABSENCE_GRACE`].
    fn track(&mut self, absent: &[Uuid], now: Instant) -> BTreeSet<Uuid> {
        // An instance that is back gets the whole grace period next time.
        let earlier = std::mem::take(&mut self.0);

        let mut overdue = BTreeSet::new();
        for id in absent {
            let since = earlier.get(id).copied().unwrap_or(now);
            self.0.insert(*id, since);
            if now.saturating_duration_since(since) >= ABSENCE_GRACE {
                overdue.insert(*id);
            }
        }
        overdue
    }
}

/// Follows the changes of this host's register from one round of gossip to the next.
///
/// Every change is sent to all hosts. While many are under way, the copies differ by those alone, and fetching the whole
/// register each time would make a large batch cost the square of its size.
#[derive(Debug)]
struct Churn {
    digest: String,
    changed_at: Option<Instant>,
    fetched_at: Instant,
}

impl Churn {
    fn new(digest: String, now: Instant) -> Self {
        Self {
            digest,
            changed_at: None,
            fetched_at: now,
        }
    }

    fn defers_fetch(&mut self, digest: String, now: Instant) -> bool {
        if std::mem::replace(&mut self.digest, digest) != self.digest {
            self.changed_at = Some(now);
        }

        let is_changing = self
            .changed_at
            .is_some_and(|at| now.duration_since(at) < SETTLING_TIME);
        let is_deferred = is_changing && now.duration_since(self.fetched_at) < DEFERRAL_MAX;
        if !is_deferred {
            self.fetched_at = now;
        }
        is_deferred
    }
}

/// Reports instances to the register, and exchanges it with the other hosts.
#[derive(Debug)]
pub struct Registrar {
    replication: Arc<ReplicationManager>,
    absences: Mutex<Absences>,
}

impl Registrar {
    /// Returns the job, which runs until `cancel` fires.
    pub fn start(
        replication: Arc<ReplicationManager>,
        events: &EventLog,
        cancel: CancellationToken,
    ) -> BackgroundTask {
        let (sender, removals) = mpsc::channel(QUEUED_REMOVALS_MAX);
        replication.instances.registry.report_removals_to(sender);

        let events = events.subscribe();
        let registrar = Self {
            replication,
            absences: Mutex::default(),
        };
        Box::pin(async move {
            tokio::join!(
                registrar.run_reports(events, removals, &cancel),
                registrar.run_gossip(&cancel)
            );
        })
    }

    async fn run_reports(
        &self,
        mut events: watch::Receiver<u64>,
        mut removals: mpsc::Receiver<InstanceRecord>,
        cancel: &CancellationToken,
    ) {
        let mut schedule = Periodic::fixed_delay(REPORT_INTERVAL, cancel);
        let mut deletions = BTreeMap::new();
        let mut debounce = REPORT_DEBOUNCE_MIN;
        let mut is_running = true;

        // One more report follows the cancellation, so that no deletion stays in the queue.
        while is_running {
            let changed = async {
                let _never_closed = events.changed().await;
                tokio::time::sleep(debounce).await;
            };
            is_running = schedule.next_pass_or(changed).await;

            let registry = &self.replication.instances.registry;
            let inventory = registry
                .read(|records| self.own_inventory(records, &mut removals, &mut deletions))
                .await;
            let count = u32::try_from(inventory.sightings.len()).unwrap_or(u32::MAX);
            debounce = (REPORT_DEBOUNCE_PER_INSTANCE * count).clamp(REPORT_DEBOUNCE_MIN, REPORT_DEBOUNCE_MAX);

            let recycle_bin = &self.replication.instances.recycle_bin;
            let changes = self.changes(&inventory, |id| recycle_bin.get(id)?.deleted_at, Instant::now());

            // The deletions are kept until they are stored, because a full disk is a usual reason for one.
            match self.replication.mesh.register_instances(&changes).await {
                Ok(()) => deletions.clear(),
                Err(error) => tracing::debug!(%error, "cannot update the instance register; retrying"),
            }
        }
    }

    /// Runs under the registry's lock, so that each instance is either among the `records` or among the `removals`.
    fn own_inventory(
        &self,
        records: &InstanceRecords,
        removals: &mut mpsc::Receiver<InstanceRecord>,
        deletions: &mut BTreeMap<Uuid, Sighting>,
    ) -> HostInventory {
        let host = self.replication.host_id();
        let sighting_of = |record: &InstanceRecord| Sighting::new(record.claim(host), &record.spec);

        while let Ok(record) = removals.try_recv() {
            if is_deletion(&record) {
                let mut deletion = sighting_of(&record);
                deletion.deleted_at = Some(now());
                deletions.insert(record.id, deletion);
            }
        }
        // An instance may be back from the recycle bin already.
        deletions.retain(|id, _| !records.contains_key(id));

        let resident = records.values().filter(|record| record.is_resident());
        let quarantined = self.replication.instances.registry.quarantined_rows().iter();
        let known = records.keys().chain(deletions.keys()).copied();
        HostInventory {
            host,
            sightings: resident
                .map(sighting_of)
                .chain(deletions.values().cloned())
                .collect(),
            accounted: known
                .chain(quarantined.filter_map(QuarantinedRow::uuid))
                .collect(),
        }
    }

    /// Returns the entries that make the register agree with a host. `recycled_at` looks in its recycle bin.
    fn changes(
        &self,
        inventory: &HostInventory,
        recycled_at: impl Fn(Uuid) -> Option<Timestamp>,
        now: Instant,
    ) -> Vec<RegisteredInstance> {
        let register = &self.replication.mesh.instance_register;
        let Ok(pool) = self.replication.host_info.cluster_config() else {
            return Vec::new();
        };

        let sightings = inventory.sightings.iter();
        let mut changes: Vec<_> = sightings
            .filter_map(|sighting| register.entry_for(sighting, &pool))
            .collect();

        let mut absent = register.existing_on(inventory.host);
        absent.retain(|id| !inventory.accounted.contains(id));
        let overdue = self
            .absences
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .track(&absent, now);

        for entry in absent.into_iter().filter_map(|id| register.get(id, &pool)) {
            // A takeover comes first: the recycle bin may have an earlier copy of an instance that has moved on.
            if let Some(claim) = self.takeover_of(&entry) {
                changes.push(rules::taken_over(entry, claim));
            } else if let Some(deleted_at) = recycled_at(entry.id) {
                changes.push(rules::deleted(entry, deleted_at));
            } else if overdue.contains(&entry.id) {
                changes.push(rules::vanished(entry));
            }
        }
        changes
    }

    fn takeover_of(&self, entry: &RegisteredInstance) -> Option<OwnershipClaim> {
        let latest = self.replication.claims.latest(entry.id)?;
        (latest.created_at == entry.created_at && latest.epoch > entry.epoch).then_some(latest)
    }

    async fn run_gossip(&self, cancel: &CancellationToken) {
        let mesh = &self.replication.mesh;
        let fetch = |client: Client, context: RequestContext| async move {
            let known = mesh.instance_register.digest();
            client.register_entries(&context, &known).await
        };

        let mut gossip = mesh
            .gossip
            .join("register", || mesh.instance_register.digest(), cancel);
        let mut churn = Churn::new(mesh.instance_register.digest(), Instant::now());
        while let Some(round) = gossip.next_round().await {
            if churn.defers_fetch(mesh.instance_register.digest(), Instant::now()) {
                continue;
            }
            if let Err(error) = mesh.merge_register(round.fetch(fetch).await.concat()) {
                tracing::warn!(%error, "cannot store the instance register");
            }
        }
    }
}

/// Returns whether the removal of a record ends its instance. Otherwise the instance continues on another host.
fn is_deletion(record: &InstanceRecord) -> bool {
    // The orphan of a failed restore has become the original again.
    if matches!(
        record.intent.disk_disposition.as_deref(),
        Some(DiskDisposition::RestoreOriginal(_))
    ) {
        return true;
    }

    let is_elsewhere = record.has_migrated() || record.is_incoming() || record.intent.superseded_by.is_some();
    record.intent.deleting && !is_elsewhere
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn register_is_fetched_once_it_has_settled_or_has_changed_for_long() {
        let start = Instant::now();
        let mut churn = Churn::new("a".to_owned(), start);
        let mut defers = |digest: &str, after| churn.defers_fetch(digest.to_owned(), start + after);

        assert!(!defers("a", Duration::ZERO));
        assert!(defers("b", Duration::ZERO) && defers("b", SETTLING_TIME / 2));
        assert!(!defers("b", SETTLING_TIME));
        assert!(defers("c", DEFERRAL_MAX));
        assert!(!defers("d", SETTLING_TIME + DEFERRAL_MAX));
    }

    #[test]
    fn only_an_unbroken_absence_becomes_overdue() {
        let [db, web] = [1, 2].map(Uuid::from_u128);
        let start = Instant::now();
        let mut absences = Absences::default();

        assert!(absences.track(&[db, web], start).is_empty());
        assert!(absences.track(&[db], start + ABSENCE_GRACE / 2).is_empty());

        let end = start + ABSENCE_GRACE;
        assert_eq!(absences.track(&[db, web], end), BTreeSet::from([db]));
    }
}
