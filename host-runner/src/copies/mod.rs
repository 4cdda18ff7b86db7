//! Second copies of instances' disks on other machines, and instances that move there. Both are the same work: sealed files of a disk go to another
//! machine over the link, and it is told which moment they show.
//!
//! ```text
//! STATE/copies/ID/       the copy of another machine's instance: its files as in an instance's own folder
//!                 copy.json    where it comes from, and which moment it shows
//! ```
//!
//! An instance is never on two machines, and never on none. Who gives it away writes that down first, and starts it no more; who takes it over counts one
//! more move. So whatever ends in between, the next look of either agent goes on, and of two machines that have one instance the smaller count gives way:
//!
//! | the agent of one or the other ends | afterwards |
//! |---|---|
//! | while files are sent | the instance runs as before; what was sent is not sent again |
//! | while its guest goes over running | it runs on where it was, and begins anew |
//! | after it was shut down for the move | the rest is sent |
//! | after the first machine has written down that the other one takes over | the first asks until the other answers |
//! | after the other one has it | the first removes its own |

mod asleep;
mod carrying;
mod error;
mod expecting;
mod held;
mod images;
mod moving;
mod sending;
mod sweeping;
mod taking_over;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use api::client::{Client, RequestContext};
use api::{
    ApiError, COPY_MINUTES_MAX, CopyLacks, CopyOffer, ErrorCode, Instance, InstanceHere, InstanceMove,
    KeepCopy, MoveStep, PowerAction, Recovered, RunState, StartCopy, StopInstance, Timestamp,
};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

pub use self::error::CopyError;
pub use self::held::{HeldCopies, MOMENT};
pub use self::images::Bases;
pub use self::sending::Moment;

use self::held::Held;

use crate::deleted::make_room;
use crate::description::Description;
use crate::engines::qemu::Coming;
use crate::host::PresentFacts;
use crate::instance_error::InstanceError;
use crate::instances::Instances;
use crate::ledger::{CopyOrder, Record, Successor, now};
use crate::links::Links;
use crate::network::PoolNetwork;
use crate::power::switch;
use crate::registry::Records;

/// How often it is looked whether there is anything to do.
const LOOK: Duration = Duration::from_secs(1);
/// How long until a copy that has failed is tried again.
const AGAIN: Duration = Duration::from_secs(60);
/// How long a machine may be silent that has copies, before others have them: by then it is taken out of the pool's store, too.
const GONE_AFTER: Duration = Duration::from_secs(600);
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
    /// Since when copies fail, and when one did last.
    failed: Mutex<BTreeMap<Uuid, (Instant, Instant)>>,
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
            failed: Mutex::default(),
            wake: Notify::new(),
            born: Instant::now(),
        }
    }

    fn at_work(&self) -> MutexGuard<'_, BTreeSet<Uuid>> {
        self.at_work.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn failed(&self) -> MutexGuard<'_, BTreeMap<Uuid, (Instant, Instant)>> {
        self.failed.lock().unwrap_or_else(PoisonError::into_inner)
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

    /// Has a second copy kept on another machine, and one made at once.
    ///
    /// # Errors
    /// There is no such instance, it has no disk, or the machine is not linked with this one.
    pub async fn keep(&self, id: Uuid, keep: KeepCopy) -> Result<Instance, CopyError> {
        if !(1..=COPY_MINUTES_MAX).contains(&keep.every_minutes) {
            return Err(CopyError::Minutes {
                given: keep.every_minutes,
            });
        }
        self.may_send_to(keep.machine)?;
        self.failed().remove(&id);
        let mut left = None;
        let kept = self.instances.intend(id, |held, _| {
            may_change(held)?;
            if held.spec.disks.is_empty() {
                let name = held.spec.name.clone();
                return Err(InstanceError::NoDisk { name });
            }
            let mut record = held.clone();
            let before = record.intent.copy.take();
            let (same, other) = match before {
                Some(before) if before.keep.machine == keep.machine => (Some(before), None),
                other => (None, other),
            };
            left = other.map(|other| other.keep.machine);
            record.intent.copy = Some(CopyOrder {
                keep,
                is_due: true,
                problem: None,
                ..same.unwrap_or_else(|| CopyOrder::new(keep))
            });
            Ok(Some(record))
        });
        let kept = kept.await?;
        self.forget_at(left, id);
        self.wake.notify_one();
        Ok(kept)
    }

    /// Has none kept any more. The one that there is goes, where its machine answers.
    ///
    /// # Errors
    /// There is no such instance.
    pub async fn end(&self, id: Uuid) -> Result<Instance, CopyError> {
        let mut had = None;
        let ended = self.instances.intend(id, |held, _| {
            let mut record = held.clone();
            had = record.intent.copy.take().map(|copy| copy.keep.machine);
            // A person has decided that it runs here, whatever the pool's store would say.
            record.intent.guarded &= held.may_be_alive();
            // What is there is also what it moves with.
            had = had.filter(|had| held.moves_to().is_none_or(|moving| moving.to != *had));
            give_up_copies(&mut record, None);
            Ok((record != *held).then_some(record))
        });
        let ended = ended.await?;
        self.forget_at(had, id);
        Ok(ended)
    }

    /// Has another machine remove what it has of an instance. Where it does not answer, the copy stays until somebody removes it there, or [nobody has the instance](Self::sweep_forever) any more.
    fn forget_at(&self, machine: Option<Uuid>, id: Uuid) {
        let Some(client) = machine.and_then(|machine| self.links.client(machine)) else {
            return;
        };
        tokio::spawn(async move {
            if let Err(error) = client.remove_copy(&RequestContext::generate(), id).await {
                tracing::info!(instance = %id, %error, "a copy stays where it is");
            }
        });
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

    /// Sees to it that another machine still gives an instance to this one: what it said may have been long on its way.
    async fn is_given(&self, id: Uuid, from: Uuid) -> Result<(), CopyError> {
        let there = self.client(from)?.instance(&RequestContext::generate(), id).await;
        let gives =
            |moving: &InstanceMove| moving.machine == self.machine() && moving.step == MoveStep::HandingOver;
        if there?.moving.as_deref().is_some_and(gives) {
            Ok(())
        } else {
            Err(CopyError::NotGiven)
        }
    }

    /// What this machine lacks of a copy that another one offers; once that is nothing, it has the copy.
    ///
    /// # Errors
    /// It has no room, or could not run the instance.
    pub async fn offered(&self, id: Uuid, mut offer: CopyOffer) -> Result<CopyLacks, CopyError> {
        self.expect_no_more(id).await?;
        let starts = &self.instances.starts;
        if let Some(image) = &offer.image
            && starts.images.describe(&image.name).await.is_ok()
        {
            offer.image = None;
        }
        let held = Held::of(offer);
        taking_over::could_run(&self.instances, &self.held, id, &held).await?;
        let bases = self.bases().await?;
        let taken = self.held.take(id, held.offer.clone(), bases.clone()).await;
        let Err(CopyError::NoRoom { needed, .. }) = taken else {
            return taken;
        };
        make_room(&self.instances.deleted, starts, needed).await;
        self.held.take(id, held.offer, bases).await
    }

    /// Starts an instance from its copy that the pool has given to this machine, as its own was lost.
    ///
    /// # Errors
    /// As [`take_over`](Self::take_over).
    pub async fn recover(&self, id: Uuid, recovered: Recovered) -> Result<Instance, CopyError> {
        self.take(id, StartCopy::of_lost(true), Some(recovered)).await
    }

    /// Makes a copy the instance itself. One that is here already is as good.
    ///
    /// # Errors
    /// There is no such copy, or the machine cannot hold it.
    pub async fn take_over(&self, id: Uuid, order: StartCopy) -> Result<Instance, CopyError> {
        self.take(id, order, None).await
    }

    async fn take(
        &self,
        id: Uuid,
        order: StartCopy,
        recovered: Option<Recovered>,
    ) -> Result<Instance, CopyError> {
        self.expect_no_more(id).await?;
        // The pool has seen to it that its machine has ended it. A person may be mistaken.
        let is_over = recovered.is_some() || (order.given_by.is_none() && self.held.is_silent(id).await);
        let turn = self.held.turn(id).await;
        if let Some(from) = order.given_by
            && self.held.get(id).is_some()
        {
            self.is_given(id, from).await?;
        }
        let place = taking_over::Place {
            machine: self.facts.now().id,
            moves_heard: self.links.moves_of(id).unwrap_or_default(),
            recovered,
            given_by: order.given_by,
            is_over,
        };
        let instance =
            taking_over::take_over(&self.instances, &self.held, id, order.start, place, turn).await?;
        self.network.look_soon();
        Ok(instance)
    }

    /// Keeps copies as they were ordered and moves instances, until `cancel`.
    pub async fn keep_up(self: Arc<Self>, cancel: CancellationToken) {
        loop {
            tokio::select! {
                () = cancel.cancelled() => return,
                () = self.look(&cancel) => {}
            }
            tokio::select! {
                () = cancel.cancelled() => return,
                () = self.wake.notified() => {}
                () = tokio::time::sleep(LOOK) => {}
            }
        }
    }

    async fn look(self: &Arc<Self>, cancel: &CancellationToken) {
        let concerned = |record: &&Record| {
            record.intent.copy.is_some() || record.intent.moving.is_some() || record.is_expected()
        };
        let (concerned, elsewhere) = (self.instances.registry)
            .read(|records| {
                let concerned: Vec<Record> = records.values().filter(concerned).cloned().collect();
                (concerned, self.links.elsewhere(records))
            })
            .await;
        for (id, machine) in elsewhere {
            self.give_way(id, machine).await;
        }
        for record in concerned {
            let id = record.id;
            let is_idle = !record.intent.deleting && record.intent.superseded.is_none();
            if !is_idle || !self.at_work().insert(id) {
                continue;
            }
            let (turn, cancel) = (AtWork(Arc::clone(self), id), cancel.clone());
            tokio::spawn(async move {
                // What is broken off goes on with the next agent.
                let _ended = cancel
                    .run_until_cancelled(Box::pin(turn.0.work_for(&record)))
                    .await;
                drop(turn);
            });
        }
    }

    async fn work_for(&self, record: &Record) {
        let copy = record.intent.copy.as_ref();
        if let Some(arrival) = record.intent.arrival {
            if !arrival.is_taken {
                self.watch_for(record.id, arrival).await;
            }
        } else if record.moves_to().is_some() {
            self.carry(record.id).await;
        } else if let Some(machine) = record.asks_first(&self.held.boot_id) {
            self.ask(record, machine).await;
        } else if let Some(order) = copy.filter(|order| self.is_due(record, order)) {
            self.copy(record, order.keep).await;
        }
    }

    fn is_due(&self, record: &Record, order: &CopyOrder) -> bool {
        if record.status.state == RunState::Creating {
            // It has no disks yet.
            return false;
        }
        if let Some((_, last)) = self.failed().get(&record.id) {
            return last.elapsed() >= AGAIN;
        }
        let pause_ms = i64::from(order.keep.every_minutes) * 60_000;
        let since = |taken_at: Timestamp| now().unix_ms() - taken_at.unix_ms();
        // A clock that has gone back says that the last copy is of the future.
        let is_over = |taken_at| since(taken_at) >= pause_ms || since(taken_at) < -pause_ms;
        order.is_due || order.taken_at.is_none_or(is_over)
    }

    /// Sends the disks as they are now to where the second copy is.
    async fn copy(&self, record: &Record, keep: KeepCopy) {
        let id = record.id;
        let begun = |record: &mut Record| {
            if let Some(copy) = &mut record.intent.copy {
                copy.is_due = false;
            }
        };
        self.instances.registry.note(id, begun).await;
        let sent = self.send(id, keep.machine, false).await;
        let problem = match &sent {
            Ok(_) => {
                self.failed().remove(&id);
                None
            }
            Err(error) => {
                tracing::warn!(instance = %id, %error, "the second copy is not renewed");
                let now = Instant::now();
                let since = self.failed().entry(id).or_insert((now, now)).0;
                self.failed().insert(id, (since, now));
                let is_gone = !self.is_linked_by_pool(keep.machine)
                    || (error.is_of_the_way() && since.elapsed() >= GONE_AFTER);
                if is_gone && let Some(machine) = self.another(keep.machine) {
                    tracing::warn!(instance = %id, %machine, "another machine has its second copies from now on");
                    self.failed().remove(&id);
                    let elsewhere = |record: &mut Record| {
                        let order = record
                            .intent
                            .copy
                            .as_mut()
                            .filter(|copy| copy.keep.machine == keep.machine);
                        if let Some(order) = order {
                            *order = CopyOrder::new(KeepCopy { machine, ..keep });
                        }
                    };
                    self.change(id, elsewhere).await;
                    return;
                }
                Some(error.to_api())
            }
        };
        let note = |record: &mut Record| {
            record.live.sent_percent = None;
            let Some(copy) = &mut record.intent.copy else {
                return;
            };
            if copy.keep.machine != keep.machine {
                return;
            }
            copy.problem = problem;
            if let Ok(taken_at) = sent {
                copy.taken_at = Some(taken_at);
                // The other machine would not have taken it if it ran the instance itself.
                record.live.is_here = true;
            }
        };
        self.instances.registry.note(id, note).await;
    }

    /// The next linked machine that could have copies in the place of one that is gone.
    fn another(&self, gone: Uuid) -> Option<Uuid> {
        let pool = self.facts.pool().ok()?;
        let all: Vec<Uuid> = pool.members.iter().map(|member| member.machine).collect();
        let at = all
            .iter()
            .position(|machine| *machine == gone)
            .unwrap_or_default();
        let (before, after) = all.split_at(at);
        let is_there = |machine: &&Uuid| {
            **machine != gone && **machine != self.machine() && self.links.client(**machine).is_some()
        };
        after.iter().chain(before).find(is_there).copied()
    }

    /// Asks the machine with the copy whether it runs the instance by now: it may, where this one was off for a while.
    async fn ask(&self, record: &Record, machine: Uuid) {
        let (id, is_member) = (record.id, self.is_linked_by_pool(machine));
        let here = match self.links.client(machine) {
            Some(client) => client.instance_there(&RequestContext::generate(), id).await,
            // Who has left the pool has none of its instances any more.
            None if !is_member => Ok(InstanceHere::default()),
            None => return,
        };
        match here {
            Ok(InstanceHere {
                moves: Some(moves), ..
            }) if (moves, machine) > (record.intent.moves, self.facts.now().id) => {
                self.give_way(id, machine).await;
            }
            Ok(_) => {
                let note = |record: &mut Record| record.live.is_here = true;
                self.instances.registry.note(id, note).await;
                self.instances.reconciler.wake(id);
            }
            Err(error) => {
                tracing::debug!(instance = %id, %error, "nobody says whether the instance runs elsewhere");
                tokio::time::sleep(ASK_AGAIN).await;
            }
        }
    }

    /// Has an instance of this machine give its place to a copy of it: what is on its disks becomes the instance `beside`. None there is as good.
    ///
    /// # Errors
    /// There is no room for both, or it does not end.
    pub async fn make_way(&self, id: Uuid, beside: Uuid) -> Result<(), CopyError> {
        if self.instances.registry.get(id).await.is_none() {
            return Ok(());
        }
        let held = self.held.get(id).ok_or(CopyError::NoCopy { id })?;
        taking_over::could_replace(&self.instances, &self.held, id, &held).await?;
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
            give_up_copies(record, None);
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

/// Gives up the snapshots that were taken to be sent, but for one.
fn give_up_copies(record: &mut Record, kept: Option<Uuid>) {
    for snapshot in &mut record.snapshots {
        snapshot.deleting |= snapshot.is_for_copy && Some(snapshot.shown.id) != kept;
    }
}
