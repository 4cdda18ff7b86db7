//! The picture itself: plain values, changed by what sessions see, with a record of what has not been published yet.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};

use api::{
    CatalogueImage, Event, EventBody, HostFacts, HostUsage, Image, ImageDownload, Instance, InstanceUsage,
    PowerAction, RunState, Snapshot, Timestamp,
};
use catalogue::Catalogue;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::names::NamesHad;
use super::usage::Pasts;
use super::whereabouts::{LastSeen, Whereabouts};
use crate::activity::{Observed, observe, observe_boot, observe_deleted, observe_moved, observe_services};
use crate::contract::{Link, PlacedInstance, PoolChange, PoolMachine, PoolPicture};

/// How many machines and instances that were only measured a change carries at most: about 400 KiB of JSON, which a window reads
/// between two frames.
pub const MEASURED_PER_PUSH: usize = 500;

/// A machine that was switched off shuts its instances down first, for up to three minutes.
const SWITCHED_OFF_WITHIN_MS: i64 = 5 * 60 * 1000;
/// One that restarts does that, too, and a server's firmware may take as long again. After this it is missed.
const RESTARTS_WITHIN_MS: i64 = 10 * 60 * 1000;

/// Two addresses of the pool lead to one machine.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("it is the same machine as {name}")]
pub struct SameMachine {
    /// The name of the one that was there first.
    pub name: String,
}

/// All machines and instances as last seen, and what has changed since the last published version.
///
/// Pure: no clock, no I/O. Every change is whole and may be applied twice, so that a reader who has a newer picture than a delta's
/// start loses nothing.
#[derive(Debug, Default)]
pub struct LivePicture {
    version: u32,
    machines: Vec<Seen>,
    instances: HashMap<Uuid, PlacedInstance>,
    /// Of machines of the pool only, as shares of all their threads.
    pub(super) machine_loads: Pasts,
    /// Of instances of the picture only, in threads.
    pub(super) instance_loads: Pasts,
    whereabouts: Whereabouts,
    names_had: NamesHad,
    /// Machines that look otherwise than they were last written down.
    unsaved: BTreeSet<Uuid>,
    /// Systems that machines offer beside those that every installation has, by name.
    offered: BTreeMap<String, CatalogueImage>,
    /// Whether something was offered that nobody was told of.
    offers_news: bool,
    pending: Pending,
}

/// What is remembered of a machine for the next start, when it may be out of reach.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MachineSeen {
    /// What it is.
    pub host: HostFacts,
    /// The last sample.
    pub usage: Option<HostUsage>,
    /// Its images.
    pub images: Vec<Image>,
    /// The names of the images that it fetches.
    #[serde(default)]
    pub fetches: Vec<String>,
    /// Its instances.
    pub instances: Vec<Instance>,
    /// Whether it was switched off or sent to sleep.
    #[serde(default)]
    pub asleep: bool,
}

#[derive(Debug)]
struct Seen {
    machine: PoolMachine,
    /// True from the first snapshot of this run on: only then is a difference something that happened.
    witnessed: bool,
    /// How it was last told to switch itself, and when, until it does.
    switched: Option<(PowerAction, Timestamp)>,
}

#[derive(Debug, Default)]
struct Pending {
    machines: BTreeSet<Uuid>,
    removed_machines: BTreeSet<Uuid>,
    instances: BTreeSet<Uuid>,
    removed_instances: BTreeSet<Uuid>,
    /// Nothing but measurements of these changed.
    measured_machines: Queue,
    measured_instances: Queue,
}

impl Pending {
    fn nothing_urgent(&self) -> bool {
        self.machines.is_empty()
            && self.removed_machines.is_empty()
            && self.instances.is_empty()
            && self.removed_instances.is_empty()
    }

    fn measured(&self) -> usize {
        self.measured_machines.len() + self.measured_instances.len()
    }
}

/// How soon a change is to reach the window.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Urgency {
    /// Nothing has changed.
    None,
    /// Only measurements have, and not many.
    Calm,
    /// Somebody may be waiting for it, or there is more than fits into one push.
    Urgent,
}

impl LivePicture {
    /// The whole at the last published version; take the pending change first, or it is not in the version's number.
    pub fn picture(&self) -> PoolPicture {
        let mut instances: Vec<PlacedInstance> = self.instances.values().cloned().collect();
        instances.sort_by_key(|placed| (placed.instance.created_at, placed.instance.id));
        PoolPicture {
            version: self.version,
            machines: self.machines.iter().map(|seen| seen.machine.clone()).collect(),
            instances,
        }
    }

    /// How soon [`take_change`](Self::take_change) should be called.
    pub fn urgency(&self) -> Urgency {
        match (self.pending.nothing_urgent(), self.pending.measured()) {
            (false, _) => Urgency::Urgent,
            (true, 0) => Urgency::None,
            (true, measured) if measured > MEASURED_PER_PUSH => Urgency::Urgent,
            (true, _) => Urgency::Calm,
        }
    }

    /// What has changed since the last call, as the next version; `None` where nothing has. Of what was only measured, the
    /// [`MEASURED_PER_PUSH`] that have waited longest come along, the others wait for the next call.
    pub fn take_change(&mut self) -> Option<PoolChange> {
        self.take(MEASURED_PER_PUSH)
    }

    /// All that has changed since the last call, as the next version, however much it is; `None` where nothing has.
    pub fn take_whole_change(&mut self) -> Option<PoolChange> {
        self.take(usize::MAX)
    }

    fn take(&mut self, measured_max: usize) -> Option<PoolChange> {
        if self.urgency() == Urgency::None {
            return None;
        }
        let pending = &mut self.pending;
        let mut machines = std::mem::take(&mut pending.machines);
        machines.extend(pending.measured_machines.take(measured_max));
        let measured_left = measured_max.saturating_sub(machines.len());
        let mut instances = std::mem::take(&mut pending.instances);
        instances.extend(pending.measured_instances.take(measured_left));
        let removed_machines = std::mem::take(&mut pending.removed_machines);
        let removed_instances = std::mem::take(&mut pending.removed_instances);
        let from = self.version;
        self.version = from.wrapping_add(1);
        Some(PoolChange {
            from,
            to: self.version,
            machines: self
                .machines()
                .filter(|machine| machines.contains(&machine.id))
                .cloned()
                .collect(),
            removed_machines: removed_machines.into_iter().collect(),
            instances: instances
                .iter()
                .filter_map(|id| self.instances.get(id).cloned())
                .collect(),
            removed_instances: removed_instances.into_iter().collect(),
        })
    }

    /// A machine of the pool, by its identity there.
    pub fn machine(&self, id: Uuid) -> Option<&PoolMachine> {
        self.machines
            .iter()
            .map(|seen| &seen.machine)
            .find(|machine| machine.id == id)
    }

    /// The systems that machines offer.
    pub fn offered(&self) -> impl Iterator<Item = &CatalogueImage> {
        self.offered.values()
    }

    /// Shows how far this computer is with an image for a machine; nothing once it is done.
    pub fn show_relay(&mut self, machine: Uuid, image: &str, now: Option<ImageDownload>) {
        let Some(seen) = self.seen_mut(machine) else {
            return;
        };
        let relays = &mut seen.machine.relays;
        relays.retain(|relay| relay.image != image);
        relays.extend(now);
        self.pending.machines.insert(machine);
    }

    /// Whether machines offer something new since the last call.
    pub fn take_offers_news(&mut self) -> bool {
        std::mem::take(&mut self.offers_news)
    }

    /// All machines, in the order in which they were added.
    pub fn machines(&self) -> impl Iterator<Item = &PoolMachine> {
        self.machines.iter().map(|seen| &seen.machine)
    }

    /// An instance, by its id.
    pub fn instance(&self, id: Uuid) -> Option<&PlacedInstance> {
        self.instances.get(&id)
    }

    /// The version under which the state of now was published, or will be with the next change.
    pub(super) fn version_of_now(&self) -> u32 {
        match self.urgency() {
            Urgency::None => self.version,
            Urgency::Calm | Urgency::Urgent => self.version.wrapping_add(1),
        }
    }

    /// All instances, in the order of their ids: what is decided must not depend on how they happen to lie in memory.
    pub(super) fn placed_by_id(&self) -> impl Iterator<Item = &PlacedInstance> {
        let mut placed: Vec<&PlacedInstance> = self.instances.values().collect();
        placed.sort_unstable_by_key(|placed| placed.instance.id);
        placed.into_iter()
    }

    /// Whether a machine has any.
    pub fn has_instances_on(&self, machine: Uuid) -> bool {
        self.instances.values().any(|placed| placed.machine == machine)
    }

    /// The names of all instances, in no order.
    pub fn instance_names(&self) -> impl Iterator<Item = &str> {
        self.instances
            .values()
            .map(|placed| placed.instance.spec.name.as_str())
    }

    /// Puts a machine at the end of the picture; one that is there already is replaced. The identity of a machine that left is never
    /// used again: whoever adds the same machine anew gives it another.
    pub fn add_machine(&mut self, machine: PoolMachine) {
        let id = machine.id;
        match self.seen_mut(id) {
            Some(seen) => seen.machine = machine,
            None => self.machines.push(Seen {
                machine,
                witnessed: false,
                switched: None,
            }),
        }
        self.pending.machines.insert(id);
    }

    /// Takes a machine and its instances out of the picture. Nothing is observed: on the machine all goes on.
    pub fn remove_machine(&mut self, id: Uuid) {
        let before = self.machines.len();
        self.machines.retain(|seen| seen.machine.id != id);
        if self.machines.len() == before {
            return;
        }
        for gone in self.instances_of(id) {
            self.drop_instance(gone);
        }
        self.pending.machines.remove(&id);
        self.pending.measured_machines.forget(id);
        self.machine_loads.forget(id);
        self.pending.removed_machines.insert(id);
    }

    /// Changes the state of a machine's link; the rest of what is shown of it stays.
    pub fn set_link(&mut self, id: Uuid, link: Link) {
        let Some(seen) = self.seen_mut(id) else { return };
        if seen.machine.link == link {
            return;
        }
        let obeys = match (&seen.machine.link, &link) {
            (Link::Connected { .. }, Link::Unreachable { since, .. }) => (seen.switched.take())
                .filter(|(_, at)| since.unix_ms() - at.unix_ms() < SWITCHED_OFF_WITHIN_MS)
                .map(|(action, _)| action),
            _ => None,
        };
        let falls_asleep = obeys.is_some_and(|action| action != PowerAction::Restart);
        let restarts = seen.machine.restarts || obeys == Some(PowerAction::Restart);
        seen.machine.restarts = match &link {
            Link::Unreachable { since, retry_at, .. } => {
                restarts && retry_at.unix_ms() - since.unix_ms() < RESTARTS_WITHIN_MS
            }
            // Who asks for it now wants to know how it is.
            Link::Connecting | Link::Connected { .. } | Link::Refused { .. } => false,
        };
        seen.machine.asleep |= falls_asleep;
        seen.machine.link = link;
        self.pending.machines.insert(id);
        if falls_asleep {
            self.unsaved.insert(id);
        }
        self.note_sleepers();
    }

    /// Shows those machines as asleep that do not answer, and of which the others say so: the pool has sent them to sleep.
    fn note_sleepers(&mut self) {
        let connected = |seen: &&Seen| matches!(seen.machine.link, Link::Connected { .. });
        let told = self.machines.iter().filter(connected);
        let told = told.filter_map(|seen| seen.machine.host.as_ref()?.pool.as_ref());
        let asleep: BTreeSet<Uuid> = told.flat_map(|place| place.asleep.iter().copied()).collect();
        if asleep.is_empty() {
            return;
        }
        let is_away =
            |seen: &Seen| !seen.machine.asleep && matches!(seen.machine.link, Link::Unreachable { .. });
        for seen in &mut self.machines {
            let host = seen.machine.host.as_ref().map(|host| host.id);
            if is_away(seen) && host.is_some_and(|host| asleep.contains(&host)) {
                seen.machine.asleep = true;
                self.pending.machines.insert(seen.machine.id);
                self.unsaved.insert(seen.machine.id);
            }
        }
    }

    /// A machine is told to switch itself: that it stops answering soon is as it should be. `None` where it has refused.
    pub fn note_switched(&mut self, id: Uuid, switched: Option<(PowerAction, Timestamp)>) {
        if let Some(seen) = self.seen_mut(id) {
            seen.switched = switched;
        }
    }

    /// A machine was told to wake up: where it does not, it is lost.
    pub fn note_woken(&mut self, id: Uuid) {
        if let Some(seen) = self.seen_mut(id) {
            seen.machine.asleep = false;
            self.pending.machines.insert(id);
            self.unsaved.insert(id);
        }
    }

    /// Shows how long a machine takes to answer.
    pub fn set_delay(&mut self, id: Uuid, delay_ms: u32) {
        if let Some(seen) = self.seen_mut(id) {
            seen.machine.delay_ms = Some(delay_ms);
            self.pending.measured_machines.push(id);
        }
    }

    /// See [`PoolMachine::keeps_deleted`].
    pub fn set_keeps_deleted(&mut self, id: Uuid, keeps_deleted: bool) {
        if let Some(seen) = self.seen_mut(id) {
            seen.machine.keeps_deleted = keeps_deleted;
            self.pending.machines.insert(id);
        }
    }

    /// Changes whether a machine is given new instances; answers the machine.
    pub fn set_draining(&mut self, id: Uuid, draining: bool) -> Option<&PoolMachine> {
        let seen = self.machines.iter_mut().find(|seen| seen.machine.id == id)?;
        if seen.machine.draining != draining {
            seen.machine.draining = draining;
            self.pending.machines.insert(id);
        }
        Some(&seen.machine)
    }

    /// Remembers how busy a machine was, as a share of all its threads.
    pub fn remember_machine_load(&mut self, id: Uuid, at: Timestamp, share: f64) {
        self.machine_loads.take(id, at, share);
    }

    /// Remembers how busy a machine and its instances were; `at` is by the desktop's clock.
    pub fn remember_loads(
        &mut self,
        id: Uuid,
        at: Timestamp,
        host: &HostUsage,
        instances: &[(Uuid, InstanceUsage)],
    ) {
        if self.machine(id).is_none() {
            return;
        }
        self.remember_machine_load(id, at, host.cpu_percent / 100.0);
        for (instance, usage) in instances {
            if self.is_on(*instance, id) {
                self.instance_loads.take(*instance, at, usage.cpu_percent / 100.0);
            }
        }
    }

    /// Shows a machine as it was last seen, by an earlier run; nothing where it has answered already.
    pub fn recall_machine(&mut self, id: Uuid, last: MachineSeen) {
        let Some(seen) = self.seen_mut(id).filter(|seen| seen.machine.host.is_none()) else {
            return;
        };
        seen.machine.host = Some(last.host);
        seen.machine.usage = last.usage;
        seen.machine.images = last.images;
        seen.machine.fetches = last.fetches;
        seen.machine.asleep = last.asleep;
        self.pending.machines.insert(id);
        for instance in last.instances {
            let instance_id = instance.id;
            if self.instances.contains_key(&instance_id) {
                continue;
            }
            self.names_had.note(&instance.spec.name);
            self.pending.instances.insert(instance_id);
            let placed = PlacedInstance {
                machine: id,
                instance,
            };
            self.instances.insert(instance_id, placed);
        }
    }

    /// What has to be written down of machines that look otherwise than at the last call.
    pub fn take_unsaved(&mut self) -> Vec<(Uuid, MachineSeen)> {
        let unsaved = std::mem::take(&mut self.unsaved);
        let seen = |id: Uuid| {
            let machine = self.machine(id)?;
            let on_it = self.placed_by_id().filter(|placed| placed.machine == id);
            Some((
                id,
                MachineSeen {
                    host: machine.host.clone()?,
                    usage: machine.usage.clone(),
                    images: machine.images.clone(),
                    fetches: machine.fetches.clone(),
                    instances: on_it.map(|placed| without_passwords(&placed.instance)).collect(),
                    asleep: machine.asleep,
                },
            ))
        };
        unsaved.into_iter().filter_map(seen).collect()
    }

    /// An instance had this name once.
    pub fn recall_name(&mut self, name: &str) {
        self.names_had.note(name);
    }

    /// The highest number that a name with this prefix has, or had; 0 for none.
    pub fn highest_number(&self, prefix: &str) -> u32 {
        self.names_had.highest(prefix)
    }

    /// The agent that the machine was last seen with, where `found` is another one.
    pub fn another_agent(&self, id: Uuid, found: Uuid) -> Option<Uuid> {
        let known = self.machine(id)?.host.as_ref()?.id;
        Some(known).filter(|known| *known != found)
    }

    /// Forgets what a machine's agent has shown. Nothing is observed: with that agent all goes on.
    pub fn forget_agent(&mut self, id: Uuid) {
        for gone in self.instances_of(id) {
            self.drop_instance(gone);
        }
        if let Some(seen) = self.seen_mut(id) {
            seen.machine.host = None;
            seen.witnessed = false;
        }
    }

    /// Takes where an instance was seen by an earlier run.
    pub fn recall_sight(&mut self, sight: LastSeen) {
        self.whereabouts.recall(sight);
    }

    /// Where instances were seen since the last call, to be written down.
    pub fn take_sights(&mut self) -> Vec<LastSeen> {
        self.whereabouts.take_unwritten()
    }

    /// See [`LastSeen::moved_at`].
    pub(super) fn moved_at(&self, instance: Uuid) -> Option<Timestamp> {
        self.whereabouts.moved_at(instance)
    }

    /// Another machine of the pool that is the same host.
    pub fn same_host(&self, id: Uuid, host: Uuid) -> Option<SameMachine> {
        self.machines()
            .find(|other| other.id != id && other.host.as_ref().is_some_and(|facts| facts.id == host))
            .map(|other| SameMachine {
                name: other.name.clone(),
            })
    }

    /// Replaces all that is shown of a machine; `at` is by the desktop's clock. What differs from the picture before was missed, and is observed now, unless this is
    /// the first sight of the machine.
    ///
    /// # Errors
    /// Another machine of the pool is the same host; nothing changes then.
    pub fn apply_snapshot(
        &mut self,
        id: Uuid,
        snapshot: Snapshot,
        link: Link,
        at: Timestamp,
    ) -> Result<Vec<Observed>, SameMachine> {
        if let Some(same) = self.same_host(id, snapshot.host.id) {
            return Err(same);
        }
        let Some(seen) = self.seen_mut(id) else {
            return Ok(Vec::new());
        };
        let witnessed = std::mem::replace(&mut seen.witnessed, true);
        let host = snapshot.host.id;
        (seen.machine.asleep, seen.machine.restarts) = (false, false);
        let sampled_at = snapshot.usage.sampled_at;
        let booted = seen.machine.usage.as_ref().and_then(|before| {
            let heard_ms = before.sampled_at.unix_ms() - i64::from(seen.machine.clock_ahead_s) * 1000;
            observe_boot(before, &snapshot.usage, at.unix_ms() - heard_ms)
        });
        seen.machine.clock_ahead_s = ahead_s(seen.machine.clock_ahead_s, sampled_at, at);
        seen.machine.usage = Some(snapshot.usage);
        seen.machine.images = snapshot.images;
        seen.machine.doubles.clear();
        seen.machine.downloads = snapshot.downloads;
        seen.machine.plans = snapshot.plans;
        seen.machine.fetches = snapshot
            .catalogue
            .iter()
            .map(|image| image.name.clone())
            .chain(snapshot.makes)
            .collect();
        seen.machine.link = link;
        let everybodys = Catalogue::default().to_api();
        for image in snapshot.catalogue {
            if everybodys.contains(&image) {
                continue;
            }
            let before = self.offered.insert(image.name.clone(), image.clone());
            self.offers_news |= before.is_none_or(|before| before != image);
        }
        let mut observed = Vec::from_iter(booted);
        observed.extend(self.put_host(id, snapshot.host));

        let kept: BTreeSet<Uuid> = snapshot.instances.iter().map(|instance| instance.id).collect();
        let reset: BTreeSet<Uuid> = snapshot
            .instances
            .iter()
            .filter_map(|anew| anew.reset_of)
            .collect();
        for gone in self.instances_of(id) {
            if !kept.contains(&gone)
                && let Some(placed) = self.drop_instance(gone)
                && !reset.contains(&gone)
            {
                observed.extend(observe_deleted(&placed.instance));
            }
        }
        for instance in snapshot.instances {
            let instance_id = instance.id;
            observed.extend(self.put_instance(id, instance, at));
            if self.is_on(instance_id, id) {
                self.whereabouts.saw(instance_id, host, at);
            }
        }
        if !witnessed {
            observed.clear();
        }
        for missed in &mut observed {
            missed.seen_late(sampled_at);
        }
        Ok(observed)
    }

    /// Applies one event of a machine and answers what there is to tell about it; `at` is by the desktop's clock.
    pub fn apply_event(&mut self, id: Uuid, event: Event, at: Timestamp) -> Vec<Observed> {
        if self.machine(id).is_none() {
            return Vec::new();
        }
        let observed = self.take_event(id, event, at);
        // However the other one has gone: each machine tells of its load every few seconds.
        self.show_doubles(at);
        observed
    }

    fn take_event(&mut self, id: Uuid, event: Event, at: Timestamp) -> Vec<Observed> {
        match event.body {
            EventBody::InstanceChanged { instance } => self.put_instance(id, instance, at),
            EventBody::InstanceDeleted { id: gone } => {
                let ours = self.is_on(gone, id);
                let dropped = if ours { self.drop_instance(gone) } else { None };
                self.note_double(id, gone, None);
                dropped
                    .and_then(|placed| observe_deleted(&placed.instance))
                    .into_iter()
                    .collect()
            }
            EventBody::UsageSampled { host, instances } => {
                if let Some(seen) = self.seen_mut(id) {
                    seen.machine.clock_ahead_s = ahead_s(seen.machine.clock_ahead_s, host.sampled_at, at);
                    seen.machine.usage = Some(host);
                    self.pending.measured_machines.push(id);
                }
                for (instance, usage) in instances {
                    if let Some(placed) = self.instances.get_mut(&instance)
                        && placed.machine == id
                    {
                        placed.instance.usage = Some(usage);
                        self.pending.measured_instances.push(instance);
                    }
                }
                Vec::new()
            }
            EventBody::HostChanged { host } => self.put_host(id, host),
            EventBody::HostSwitching { action } => {
                self.note_switched(id, action.map(|action| (action, at)));
                Vec::new()
            }
            EventBody::ImagesChanged { images } => {
                if let Some(seen) = self.seen_mut(id) {
                    seen.machine.images = images;
                    self.pending.machines.insert(id);
                }
                Vec::new()
            }
            EventBody::DownloadsChanged { downloads } => {
                if let Some(seen) = self.seen_mut(id) {
                    seen.machine.downloads = downloads;
                    self.pending.machines.insert(id);
                }
                Vec::new()
            }
            EventBody::PlansChanged { plans } => {
                if let Some(seen) = self.seen_mut(id) {
                    seen.machine.plans = plans;
                    self.pending.machines.insert(id);
                }
                Vec::new()
            }
            // The client passes over it.
            EventBody::Unknown => Vec::new(),
        }
    }

    /// [Shows](Self::show_host) it, and answers what there is to tell about its services.
    fn put_host(&mut self, id: Uuid, host: HostFacts) -> Vec<Observed> {
        let before = self.machine(id).and_then(|machine| machine.host.as_ref());
        let observed = before.map(|before| observe_services(&before.services, &host.services));
        self.show_host(id, host);
        observed.unwrap_or_default()
    }

    /// Shows what a machine says that it is; whether it takes new instances is part of that, where its agent knows.
    pub fn show_host(&mut self, id: Uuid, host: HostFacts) {
        let Some(seen) = self.seen_mut(id) else { return };
        seen.machine.draining = host.draining.unwrap_or(seen.machine.draining);
        seen.machine.host = Some(host);
        self.pending.machines.insert(id);
        self.unsaved.insert(id);
        self.note_sleepers();
    }

    /// Whether this desktop alone knows that the machine takes no new instances: its agent was one that could not be told, and is one that can.
    pub fn has_draining_to_tell(&self, id: Uuid, found: &HostFacts) -> bool {
        self.machine(id).is_some_and(|machine| {
            let knew = machine.host.as_ref().is_some_and(|host| host.draining.is_some());
            machine.draining && !knew && found.draining == Some(false)
        })
    }

    /// Shows an instance whose create was answered, unless it is there already: its events may have been faster than the answer, and
    /// newer. `at` is by the desktop's clock.
    pub fn show_created(&mut self, machine: Uuid, instance: &Instance, at: Timestamp) -> Vec<Observed> {
        let is_known =
            (self.instances.get(&instance.id)).is_some_and(|known| known.instance.moves >= instance.moves);
        if is_known || self.machine(machine).is_none() {
            return Vec::new();
        }
        self.put_instance(machine, instance.clone(), at)
    }

    /// Ids are unique in the world by construction. Where two machines claim one, that is right which has it after more moves; else the first that was seen
    /// keeps it, so that a copied machine cannot take another's instance out of the window.
    fn put_instance(&mut self, machine: Uuid, instance: Instance, at: Timestamp) -> Vec<Observed> {
        let id = instance.id;
        let before = self.instances.get(&id);
        let has_moved = before.is_some_and(|placed| placed.machine != machine);
        if let Some(placed) = before
            && has_moved
            && placed.instance.moves >= instance.moves
        {
            tracing::debug!(%machine, holder = %placed.machine, instance = %id, "two machines claim one instance");
            self.note_double(machine, id, Some(instance));
            return Vec::new();
        }
        if before.is_some_and(|placed| placed.instance == instance) {
            return Vec::new();
        }
        let is_new = before.is_none();
        let moved = has_moved.then(|| observe_moved(&instance));
        let mut observed = observe(before.map(|placed| &placed.instance), &instance);
        observed.splice(0..0, moved);
        if let Some(placed) = before {
            self.unsaved.insert(placed.machine);
        }
        self.names_had.note(&instance.spec.name);
        let left = self.instances.insert(id, PlacedInstance { machine, instance });
        if let Some(left) = left.filter(|_| has_moved) {
            self.note_double(left.machine, id, Some(left.instance));
        }
        self.note_double(machine, id, None);
        self.pending.removed_instances.remove(&id);
        self.pending.instances.insert(id);
        self.unsaved.insert(machine);
        let host = self
            .machine(machine)
            .and_then(|machine| Some(machine.host.as_ref()?.id));
        if let Some(host) = host.filter(|_| is_new || has_moved) {
            self.whereabouts.saw(id, host, at);
        }
        observed
    }

    /// Notes what a machine has of an instance that is shown on another one. One that is being handed over is on both for a moment, and runs once.
    fn note_double(&mut self, machine: Uuid, id: Uuid, there: Option<Instance>) {
        let Some(seen) = self.seen_mut(machine) else {
            return;
        };
        let (doubles, runs) = (
            &mut seen.machine.doubles,
            there.filter(|there| there.state == RunState::Running && there.moving.is_none()),
        );
        let is_news = runs.is_some() || doubles.iter().any(|double| double.id == id);
        doubles.retain(|double| double.id != id);
        doubles.extend(runs);
        if is_news {
            self.pending.machines.insert(machine);
        }
    }

    /// Shows instances where they still run, once those that were shown are gone.
    fn show_doubles(&mut self, at: Timestamp) {
        let alone: Vec<(Uuid, Instance)> = self
            .machines()
            .filter(|machine| matches!(machine.link, Link::Connected { .. }))
            .flat_map(|machine| machine.doubles.iter().map(|double| (machine.id, double)))
            .filter(|(_, double)| !self.instances.contains_key(&double.id))
            .map(|(machine, double)| (machine, double.clone()))
            .collect();
        for (machine, double) in alone {
            self.put_instance(machine, double, at);
        }
    }

    fn drop_instance(&mut self, id: Uuid) -> Option<PlacedInstance> {
        let placed = self.instances.remove(&id)?;
        self.unsaved.insert(placed.machine);
        self.pending.instances.remove(&id);
        self.pending.measured_instances.forget(id);
        self.instance_loads.forget(id);
        self.whereabouts.lost(id);
        self.pending.removed_instances.insert(id);
        Some(placed)
    }

    fn is_on(&self, instance: Uuid, machine: Uuid) -> bool {
        self.instances
            .get(&instance)
            .is_some_and(|placed| placed.machine == machine)
    }

    fn instances_of(&self, machine: Uuid) -> Vec<Uuid> {
        self.instances
            .iter()
            .filter(|(_, placed)| placed.machine == machine)
            .map(|(id, _)| *id)
            .collect()
    }

    fn seen_mut(&mut self, id: Uuid) -> Option<&mut Seen> {
        self.machines.iter_mut().find(|seen| seen.machine.id == id)
    }
}

/// An instance as it may be written down. The user-data of a service's member can have the passwords of its stack, and is needed on the machines alone.
fn without_passwords(instance: &Instance) -> Instance {
    let mut instance = instance.clone();
    let is_member = instance.spec.placement.service.is_some();
    if let Some(first_boot) = instance.spec.first_boot.as_mut().filter(|_| is_member) {
        first_boot.user_data = None;
    }
    instance
}

/// How far a machine's clock is ahead, in whole minutes. One that was right is wrong from a minute and a half on, and one that was wrong is right below half a
/// minute: what a sample needs to come here must not make it flicker.
fn ahead_s(before_s: i32, sampled_at: Timestamp, at: Timestamp) -> i32 {
    let ahead_ms = sampled_at.unix_ms() - at.unix_ms();
    let least_ms = if before_s == 0 { 90_000 } else { 30_000 };
    if ahead_ms.abs() < least_ms {
        return 0;
    }
    let minutes = (ahead_ms.abs() / 60_000).max(1) * ahead_ms.signum();
    i32::try_from(minutes * 60).unwrap_or(if ahead_ms > 0 { i32::MAX } else { i32::MIN })
}

/// Ids in the order in which they came, each once.
#[derive(Debug, Default)]
struct Queue {
    order: VecDeque<Uuid>,
    held: HashSet<Uuid>,
}

impl Queue {
    fn len(&self) -> usize {
        self.held.len()
    }

    fn push(&mut self, id: Uuid) {
        if self.held.insert(id) {
            self.order.push_back(id);
        }
    }

    fn forget(&mut self, id: Uuid) {
        if self.held.remove(&id) {
            self.order.retain(|held| *held != id);
        }
    }

    /// The first `max` of them.
    fn take(&mut self, max: usize) -> Vec<Uuid> {
        let count = self.order.len().min(max);
        let taken: Vec<Uuid> = self.order.drain(..count).collect();
        for id in &taken {
            self.held.remove(id);
        }
        taken
    }
}
