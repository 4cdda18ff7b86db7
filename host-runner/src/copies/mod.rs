//! Second copies of instances' disks on other machines, and instances that move there. Both are the same work: sealed files of a disk go to another
//! machine over the link, and it is told which moment they show.
//!
//! ```text
//! STATE/copies/ID/       the copy of another machine's instance: its files as in an instance's own folder
//!                 copy.json    where it comes from, and which moment it shows
//! ```
//!
//! Every takeover raises the instance's ownership epoch, and every offer, start and restore compares it: see [`ownership`]. The source of a migration records
//! the handover before the target acts, so either agent can be killed at any step:
//!
//! | the agent of one or the other ends | afterwards |
//! |---|---|
//! | while files are sent | the instance runs as before; what was sent is not sent again |
//! | while its guest goes over running | it runs on where it was, and begins anew |
//! | after it was shut down for the move | the rest is sent |
//! | after the first machine has written down that the other one takes over | the first asks until the other answers |
//! | after the other one has it | the first removes its own |

mod alerts;
mod asleep;
mod carrying;
mod claims;
mod error;
mod expecting;
mod handover;
mod held;
mod images;
mod moving;
mod ownership;
mod promotion;
mod replica_layout;
mod replication;
mod sending;
mod shared_storage;
mod start_check;
mod survey;
mod sweeping;
mod taking_over;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::{Duration, Instant};

use api::client::Client;
use api::{
    ApiError, CopyLacks, CopyOffer, ErrorCode, HaObstacle, Instance, InstanceHere, PowerAction, Problem,
    StopInstance,
};
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

pub use self::error::CopyError;
pub use self::held::{HeldCopies, MOMENT};
pub use self::images::Bases;
pub use self::promotion::{AssignedFailover, HaCoordinator};
pub use self::sending::Moment;

use self::alerts::{AlertContext, QUORUM_GRACE, find_problems};
use self::claims::ClaimTable;
use self::held::Held;
use self::ownership::{OfferVerdict, judge_offer};
use self::replication::ReplicationStatus;
use self::shared_storage::DescriptionPublisher;

use crate::apart::apart;
use crate::deleted::make_room;
use crate::description::Description;
use crate::engines::qemu::Coming;
use crate::host::PresentFacts;
use crate::instance_error::InstanceError;
use crate::instances::Instances;
use crate::ledger::{Record, Successor, now};
use crate::links::Links;
use crate::network::PoolNetwork;
use crate::power::switch;
use crate::registry::Records;

/// How often it is looked whether there is anything to do.
const LOOK: Duration = Duration::from_secs(1);
/// How long an offer waits for an instance that this host is giving up.
const RETIRE_TIMEOUT: Duration = Duration::from_secs(15);
/// How often a machine that does not answer is asked again.
const ASK_AGAIN: Duration = Duration::from_secs(3);
/// How long an instance whose place is taken may need to end: its guest has a minute to shut down.
const GONE_WITHIN: Duration = Duration::from_secs(120);
/// How long an agent that has started may need until it finds the other machines.
const FOUND_WITHIN: Duration = Duration::from_secs(180);
/// How often an instance is seen in its place until it is believed to stay.
const SEEN_BACK: u32 = 5;
/// What this machine's instances have on others, and what it holds of theirs.
#[derive(Debug)]
pub struct Copies {
    links: Arc<Links>,
    instances: Arc<Instances>,
    facts: Arc<PresentFacts>,
    network: Arc<PoolNetwork>,
    /// What it holds of others.
    pub held: HeldCopies,
    /// Engines that wait for guests of other machines.
    coming: Mutex<BTreeMap<Uuid, Coming>>,
    /// Instances that something is being done for.
    at_work: Mutex<BTreeSet<Uuid>>,
    /// The latest known owner of each instance.
    pub claims: Arc<ClaimTable>,
    statuses: Mutex<BTreeMap<Uuid, ReplicationStatus>>,
    /// Snapshots that backups are about to read. A pin ends when its backup drops it.
    pins: Mutex<Vec<Weak<Uuid>>>,
    ha: OnceLock<Weak<dyn HaCoordinator>>,
    problems: watch::Sender<Vec<Problem>>,
    wake: Notify,
    born: Instant,
}

impl Copies {
    /// What there is of it so far. Begins nothing.
    pub fn new(
        links: &Arc<Links>,
        instances: &Arc<Instances>,
        network: &Arc<PoolNetwork>,
        held: HeldCopies,
    ) -> Self {
        Self {
            links: Arc::clone(links),
            instances: Arc::clone(instances),
            facts: Arc::clone(&instances.starts.facts),
            network: Arc::clone(network),
            held,
            coming: Mutex::default(),
            at_work: Mutex::default(),
            claims: Arc::new(ClaimTable::open(instances.files.machine_dir())),
            statuses: Mutex::default(),
            pins: Mutex::default(),
            ha: OnceLock::new(),
            problems: watch::Sender::default(),
            wake: Notify::new(),
            born: Instant::now(),
        }
    }

    fn at_work(&self) -> MutexGuard<'_, BTreeSet<Uuid>> {
        self.at_work.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Follows the health problems of replication and HA.
    pub fn problems(&self) -> watch::Receiver<Vec<Problem>> {
        self.problems.subscribe()
    }

    /// This machine.
    pub fn machine(&self) -> Uuid {
        self.facts.now().id
    }

    /// The instances of this machine.
    pub fn instances(&self) -> &Arc<Instances> {
        &self.instances
    }

    /// An instance of this machine.
    pub async fn instance(&self, id: Uuid) -> Option<Instance> {
        self.instances.get(id).await.ok()
    }

    /// Has this machine sleep, unless an instance is meant to run on it.
    ///
    /// # Errors
    /// One is, or the machine does not sleep.
    pub async fn sleep_if_unused(&self) -> Result<(), ApiError> {
        let first = |records: &Records| {
            let mut used = records.values().filter(|record| record.intent.wanted_running);
            used.next().map(|record| record.spec.name.clone())
        };
        if let Some(name) = self.instances.registry.read(first).await {
            let message = format!("{name} runs on this machine; it stays awake");
            return Err(ApiError::new(ErrorCode::WrongState, message).with("action", "sleep"));
        }
        let store = self.facts.pool().ok().and_then(|pool| pool.store);
        if store.is_some_and(|store| store.machines.contains(&self.machine())) {
            let message = "the pool decides by this machine, among others; it stays awake";
            return Err(ApiError::new(ErrorCode::WrongState, message).with("action", "sleep"));
        }
        switch(PowerAction::Sleep).await.map_err(|error| error.to_api())
    }

    /// What this machine says of itself, and knows of its pool.
    pub fn facts(&self) -> &Arc<PresentFacts> {
        &self.facts
    }

    /// The way to another machine's agent.
    ///
    /// # Errors
    /// The two are not linked.
    pub fn client(&self, machine: Uuid) -> Result<Client, CopyError> {
        self.links.client(machine).ok_or_else(|| CopyError::NotLinked {
            machine: self.name_of(machine),
        })
    }

    /// Refuses a machine that no instance of this one can be sent to.
    fn may_send_to(&self, machine: Uuid) -> Result<(), CopyError> {
        if machine == self.machine() {
            return Err(CopyError::SameMachine);
        }
        self.client(machine).map(drop)
    }

    /// Whether another machine that is linked with this one tells of the instance.
    pub fn is_elsewhere(&self, id: Uuid) -> bool {
        self.links.moves_of(id).is_some()
    }

    /// Whether a machine is to be linked with the pool's others, be there a way to it now or not.
    pub fn is_linked_by_pool(&self, machine: Uuid) -> bool {
        // What cannot be read says nothing of anybody.
        let pool = self.facts.pool();
        pool.map_or(true, |pool| {
            pool.member(machine).is_some_and(|member| member.link.is_some())
        })
    }

    /// What people call another machine.
    pub fn name_of(&self, machine: Uuid) -> String {
        let pool = self.facts.pool().ok();
        let name = pool.and_then(|pool| Some(pool.member(machine)?.name.clone()));
        name.unwrap_or_else(|| "the other machine".to_owned())
    }

    /// Whether an instance is here as this machine's own.
    pub async fn here(&self, id: Uuid) -> InstanceHere {
        let record = self.instances.registry.get(id).await;
        let is_expected = record.as_ref().is_some_and(Record::is_expected);
        let own = record.filter(|record| record.intent.superseded.is_none() && !record.is_expected());
        let has_copy = is_expected || self.held.get(id).is_some();
        // What was deleted here before there was this copy says nothing of it.
        let deleted = || Some(self.instances.deleted.get(id).filter(|_| !has_copy)?.moves());
        InstanceHere {
            moves: own.map(|record| record.intent.moves).or_else(deleted),
            has_copy,
        }
    }

    /// Lists what this host lacks of a replica that another one offers; once that is nothing, it has the replica.
    ///
    /// # Errors
    /// The sender no longer owns the instance, or this host has no room or could not run it.
    pub async fn offered(&self, id: Uuid, mut offer: CopyOffer) -> Result<CopyLacks, CopyError> {
        self.expect_no_more(id).await?;
        let starts = &self.instances.starts;
        if let Some(image) = &offer.image
            && starts.images.has_version(&image.manifest)
        {
            offer.image = None;
        }
        let held = self.held.plan(id, offer)?;
        let bases = self.bases().await?;
        let taken = self.store_offer(id, &held, bases.clone()).await;
        let Err(CopyError::NoRoom { needed, .. }) = taken else {
            return taken;
        };
        make_room(&self.instances.deleted, starts, needed).await;
        self.store_offer(id, &held, bases).await
    }

    async fn store_offer(&self, id: Uuid, offered: &Held, bases: Bases) -> Result<CopyLacks, CopyError> {
        let version = offered.version().filter(|version| version.claim.instance == id);
        let version = version.ok_or_else(taking_over::malformed)?;
        self.accept_claims(vec![version.claim]).await;
        loop {
            self.wait_until_retired(id).await;
            let turn = self.held.turn(id).await;
            // A replica without disks holds no data.
            let stored = self.held.get(id).filter(|held| !held.offer.sealed.is_empty());
            let stored_version = stored.as_ref().and_then(Held::version);
            let verdict = judge_offer(&version, stored_version.as_ref(), self.claims.latest(id));
            if let OfferVerdict::StaleOwner(claim) = verdict {
                return Err(self.stale_owner(claim));
            }
            taking_over::could_run(&self.instances, &self.held, id, offered).await?;
            match stored.filter(|_| verdict == OfferVerdict::Diverged) {
                Some(stored) => self.keep_as_instance(&stored, offered.offer.from, turn).await?,
                None => return self.held.take(id, offered.offer.clone(), bases, turn).await,
            }
        }
    }

    /// Waits briefly for an instance that this host is giving up: its new owner replicates back at once.
    async fn wait_until_retired(&self, id: Uuid) {
        let is_retiring = |record: Record| {
            let is_superseded = self.claims.superseding(&record.claim(self.machine())).is_some();
            record.intent.deleting || record.intent.superseded.is_some() || is_superseded
        };
        // Its folder is given away last.
        let folder = self.instances.files.state_dir(id);
        let deadline = Instant::now() + RETIRE_TIMEOUT;
        while Instant::now() < deadline
            && (self.instances.registry.get(id).await).map_or(folder.exists(), is_retiring)
        {
            tokio::time::sleep(LOOK / 10).await;
        }
    }

    /// Replicates and migrates instances, and tracks who owns them, until `cancel`.
    pub async fn keep_up(self: Arc<Self>, cancel: CancellationToken) {
        let reconcile = async {
            let mut publisher = DescriptionPublisher::default();
            let mut had_quorum_at = Instant::now();
            loop {
                let all = |records: &Records| records.values().cloned().collect::<Vec<_>>();
                let records = self.instances.registry.read(all).await;
                self.look(&records, &cancel).await;
                publisher.publish(&self.instances.files, &records);
                if self.has_quorum() || !self.is_ha_enabled() {
                    had_quorum_at = Instant::now();
                }
                self.update_problems(&records, had_quorum_at.elapsed());
                tokio::select! {
                    () = self.wake.notified() => {}
                    () = tokio::time::sleep(LOOK) => {}
                }
            }
        };
        tokio::join!(cancel.run_until_cancelled(reconcile), self.sync_claims(&cancel));
    }

    async fn look(self: &Arc<Self>, records: &[Record], cancel: &CancellationToken) {
        let here = self.machine();
        let active = || {
            records
                .iter()
                .filter(|record| !record.intent.deleting && record.intent.superseded.is_none())
        };
        let owned = active().filter(|record| !record.is_expected());
        self.publish_claims(owned.map(|record| record.claim(here)).collect());
        self.claims.merge(self.links.claims());
        self.save_claims().await;
        for record in active() {
            // A handover settles its own outcome.
            let is_settled = !record.is_expected() && !record.is_handed_over();
            if is_settled && self.claims.superseding(&record.claim(here)).is_some() {
                self.yield_if_superseded(record.id).await;
                continue;
            }
            let has_work = record.intent.copy.is_some()
                || record.intent.moving.is_some()
                || record.is_expected()
                || self.must_check_ownership(record);
            if !has_work || !self.at_work().insert(record.id) {
                continue;
            }
            let (turn, cancel) = (AtWork(Arc::clone(self), record.id), cancel.clone());
            tokio::spawn(async move {
                // What is broken off goes on with the next agent.
                let _ended = cancel
                    .run_until_cancelled(Box::pin(turn.0.work_for(turn.1)))
                    .await;
                drop(turn);
            });
        }
    }

    /// Checks the present record: a handover may have begun and ended since the caller read it.
    async fn yield_if_superseded(&self, id: Uuid) {
        let record = self.instances.registry.get(id).await;
        let record = record.filter(|record| !record.is_handed_over());
        if let Some(claim) = record.and_then(|record| self.claims.superseding(&record.claim(self.machine())))
        {
            self.give_way(id, claim.host).await;
        }
    }

    async fn work_for(&self, id: Uuid) {
        let Some(record) = self.instances.registry.get(id).await else {
            return;
        };
        if let Some(arrival) = record.intent.arrival {
            if !arrival.is_taken {
                self.watch_for(id, arrival).await;
            }
        } else if self.must_check_ownership(&record) {
            self.check_ownership(&record).await;
        } else if record.moves_to().is_some() {
            self.carry(id).await;
        } else if let Some(order) = record.intent.copy.as_ref().filter(|_| !record.intent.deleting) {
            self.maintain_replica(&record, order).await;
        }
    }

    fn must_check_ownership(&self, record: &Record) -> bool {
        record.needs_ownership_check(&self.held.boot_id) && !record.is_handed_over()
    }

    fn is_ha_enabled(&self) -> bool {
        let store = self.facts.pool().ok().and_then(|pool| pool.store);
        store.is_some_and(|store| !store.machines.is_empty())
    }

    fn update_problems(&self, records: &[Record], without_quorum_for: Duration) {
        let pool_obstacle = if self.is_ha_enabled() {
            (without_quorum_for >= QUORUM_GRACE).then_some(HaObstacle::NoQuorum)
        } else {
            Some(HaObstacle::NotEnabled)
        };
        let replicated = records.iter().filter(|record| record.intent.copy.is_some());
        let replicated: BTreeSet<Uuid> = replicated.map(|record| record.id).collect();
        let mut statuses = self.statuses();
        statuses.retain(|id, _| replicated.contains(id));
        let context = AlertContext {
            statuses: &statuses,
            pool_obstacle,
            host_name: &|host| self.name_of(host),
            now: (now(), Instant::now()),
        };
        let found = find_problems(records, &context);
        self.problems
            .send_if_modified(|known| std::mem::replace(known, found) != *known);
    }

    /// Has an instance of this machine give its place to a copy of it: what is on its disks becomes the instance `beside`. None there is as good.
    ///
    /// # Errors
    /// There is no room for both, or it does not end.
    pub async fn make_way(&self, id: Uuid, beside: Uuid) -> Result<(), CopyError> {
        let Some(replaced) = self.instances.registry.get(id).await else {
            return Ok(());
        };
        let held = self.held.get(id).ok_or(CopyError::NoCopy { id })?;
        taking_over::could_replace(&self.instances, &self.held, id, &held).await?;
        let (store, held) = (self.held.clone(), taking_over::succeed(held, &replaced)?);
        let turn = self.held.turn(id).await;
        apart(move || store.save(id, &held)).await??;
        drop(turn);
        let becomes = |record: &mut Record| {
            record.intent.becomes = Some(Box::new(Successor::Beside(beside)));
        };
        self.change(id, becomes).await;
        self.give_way(id, self.machine()).await;
        // Its folder is given away last.
        let folder = self.instances.files.state_dir(id);
        let gone = async {
            while self.instances.registry.get(id).await.is_some() || folder.exists() {
                tokio::time::sleep(LOOK / 5).await;
            }
        };
        let gone = tokio::time::timeout(GONE_WITHIN, gone).await;
        gone.map_err(|_| CopyError::StillThere)
    }

    /// Puts an instance back that has [made way](Self::make_way) for something that did not come, as it was `before`.
    ///
    /// # Errors
    /// It is not there within minutes.
    pub async fn put_back(&self, id: Uuid, beside: Uuid, before: &Description) -> Result<(), CopyError> {
        let registry = &self.instances.registry;
        let back = async {
            // One that is just leaving may still do so.
            let mut seen = 0;
            while seen < SEEN_BACK {
                let its_way = |records: &Records| {
                    let leaves = records.get(&id).map(|own| own.intent.superseded.is_some());
                    (leaves, records.contains_key(&beside))
                };
                match registry.read(its_way).await {
                    (Some(false), _) => seen += 1,
                    (Some(true), _) => {
                        seen = 0;
                        self.stay(id, before).await;
                    }
                    (None, true) => {
                        seen = 0;
                        self.return_as(beside, before).await;
                    }
                    (None, false) => seen = 0,
                }
                tokio::time::sleep(LOOK / 5).await;
            }
        };
        let back = tokio::time::timeout(GONE_WITHIN, back).await;
        self.network.look_soon();
        self.instances.reconciler.wake(id);
        back.map_err(|_| CopyError::StillThere)
    }

    /// An instance that was to make way, and has not ended yet, does not have to.
    async fn stay(&self, id: Uuid, before: &Description) {
        let before = before.clone().into_record();
        let stay = |record: &mut Record| {
            (record.intent.superseded, record.intent.becomes) = (None, None);
            if let Some(before) = before {
                record.intent.copy = before.intent.copy;
                if before.intent.wanted_running {
                    record.intent.power_on();
                }
            }
        };
        self.change(id, stay).await;
    }

    /// An instance at rest becomes the one that its disks were of.
    async fn return_as(&self, beside: Uuid, before: &Description) {
        let Ok(before) = serde_json::to_value(before) else {
            return;
        };
        let machine = self.machine();
        let back = |record: &mut Record| {
            record.intent.superseded = Some(machine);
            record.intent.becomes = Some(Box::new(Successor::AsBefore(before)));
        };
        self.change(beside, back).await;
    }

    /// Another machine has the instance: here it loses its network at once, and is shut down. What it has written stays.
    pub async fn give_way(&self, id: Uuid, machine: Uuid) {
        tracing::warn!(instance = %id, %machine, "the instance is taken over; what is here of it ends");
        let note = |record: &mut Record| {
            record.intent.superseded = Some(machine);
            record.intent.wanted_running = false;
            record.intent.stop = if record.live.out_of_reach {
                StopInstance::force()
            } else {
                StopInstance::graceful()
            };
            (record.intent.copy, record.intent.moving) = (None, None);
            record.intent.guarded = false;
            give_up_copies(record, |_| false);
        };
        if let Err(error) = self.instances.registry.change(id, note).await {
            tracing::error!(instance = %id, %error, "two machines have one instance");
        }
        self.network.look_soon();
        self.instances.reconciler.wake(id);
    }

    async fn change(&self, id: Uuid, change: impl FnOnce(&mut Record)) {
        if let Err(error) = self.instances.registry.change(id, change).await {
            tracing::warn!(instance = %id, error = &error as &dyn std::error::Error, "the ledger lags behind");
            tokio::time::sleep(ASK_AGAIN).await;
        }
        self.instances.reconciler.wake(id);
    }
}

/// Something that is being done for an instance, until this is dropped.
struct AtWork(Arc<Copies>, Uuid);

impl Drop for AtWork {
    fn drop(&mut self) {
        self.0.at_work().remove(&self.1);
    }
}

/// Whether an instance can be sent anywhere now.
fn may_change(held: &Record) -> Result<(), InstanceError> {
    if held.intent.deleting || held.intent.superseded.is_some() {
        return Err(crate::instances::wrong_state(held, "copy"));
    }
    if held.moves_to().is_some() {
        return Err(InstanceError::Moves);
    }
    Ok(())
}

/// Gives up the snapshots that were taken to be sent, except those that `is_kept`.
fn give_up_copies(record: &mut Record, is_kept: impl Fn(Uuid) -> bool) {
    for snapshot in &mut record.snapshots {
        snapshot.deleting |= snapshot.is_for_copy && !is_kept(snapshot.shown.id);
    }
}
