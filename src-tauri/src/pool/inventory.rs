//! The live picture as decisions read it: one inventory, made of what the machines said last and what this desktop knows beside it.

use std::collections::{BTreeMap, BTreeSet};

use api::Timestamp;
use api::carrying::is_needed_awake;
use api::seen::{instance_seen, machine_seen, machine_unseen, with_its_image};
use planner::inventory::{self, INVENTORY_FORMAT, Inventory, MachineState, Mobility};
use uuid::Uuid;

use super::picture::LivePicture;
use super::usage::MEANS_MAX;
use crate::contract::{Link, PoolMachine};

/// How much of the past an inventory carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PastCarried {
    /// Nothing: whether there is room for servers does not change with how busy the machines are at the moment.
    Nothing,
    /// The last hour: enough for one choice, and quick to copy while somebody drags.
    LastHour,
    /// All that is kept.
    Whole,
}

impl PastCarried {
    fn means(self) -> usize {
        match self {
            Self::Nothing => 0,
            Self::LastHour => 12,
            Self::Whole => MEANS_MAX,
        }
    }
}

impl LivePicture {
    /// All machines and instances as decisions see them at `now`.
    ///
    /// It always passes [`Inventory::check`], whatever the machines say. Its version is the one under which this state is, or will be,
    /// published.
    pub fn inventory(&self, now: Timestamp, past: PastCarried) -> Inventory {
        let of_host = self.machines_of_hosts();
        Inventory {
            format: INVENTORY_FORMAT,
            version: self.version_of_now(),
            taken_at_s: now.unix_ms().div_euclid(1000),
            machines: self
                .machines()
                .map(|machine| self.machine_now(machine, past))
                .collect(),
            instances: self
                .placed_by_id()
                .map(|placed| {
                    let usage = self.instance_loads.series(placed.instance.id, 1.0, past.means());
                    inventory::Instance {
                        moved_at_s: self
                            .moved_at(placed.instance.id)
                            .map(|at| at.unix_ms().div_euclid(1000)),
                        ..with_its_image(instance_seen(&placed.instance, placed.machine, &of_host, usage))
                    }
                })
                .collect(),
        }
    }

    /// Has plans move nothing to or from machines that are not linked, such as the laptop with this window: no instance could go that way. Where none are linked,
    /// or one that is not is to be `emptied`, a plan shows what links would bring.
    pub fn keep_to_links(&self, inventory: &mut Inventory, emptied: Option<Uuid>) {
        let is_linked =
            |machine: &&PoolMachine| machine.host.as_ref().is_some_and(|host| host.links.is_some());
        let linked: BTreeSet<Uuid> = self
            .machines()
            .filter(is_linked)
            .map(|machine| machine.id)
            .collect();
        if linked.len() < 2 || emptied.is_some_and(|machine| !linked.contains(&machine)) {
            return;
        }
        for machine in &mut inventory.machines {
            if machine.state == MachineState::Ready && !linked.contains(&machine.id) {
                machine.state = MachineState::Draining;
            }
        }
        for instance in &mut inventory.instances {
            if instance.machine.is_some_and(|machine| !linked.contains(&machine)) {
                instance.needs.mobility = Mobility::Fixed;
            }
        }
    }

    /// The machines that nobody could wake, or that others rely on.
    pub fn needed_awake(&self) -> BTreeSet<Uuid> {
        let of_host = self.machines_of_hosts();
        let needed = self
            .machines()
            .filter(|machine| machine.host.as_ref().is_some_and(is_needed_awake));
        let copies = self.placed_by_id();
        let copies = copies.filter_map(|placed| Some(placed.instance.copy.as_ref()?.machine));
        let copies = copies.filter_map(|host| of_host.get(&host).copied());
        needed.map(|machine| machine.id).chain(copies).collect()
    }

    /// The pool's identity of each host that is in it.
    pub fn machines_of_hosts(&self) -> BTreeMap<Uuid, Uuid> {
        self.machines()
            .filter_map(|machine| Some((machine.host.as_ref()?.id, machine.id)))
            .collect()
    }

    fn machine_now(&self, machine: &PoolMachine, past: PastCarried) -> inventory::Machine {
        let Some(host) = &machine.host else {
            return machine_unseen(machine.id, &machine.name);
        };
        let seen = machine_seen(
            machine.id,
            &machine.name,
            host,
            machine.usage.as_ref(),
            &machine.images,
            &machine.fetches,
        );
        let threads = f64::from(seen.threads);
        inventory::Machine {
            state: state_of(machine),
            site: host.pool.as_ref().and_then(|pool| pool.site.clone()),
            usage: self.machine_loads.series(machine.id, threads, past.means()),
            ..seen
        }
    }
}

fn state_of(machine: &PoolMachine) -> MachineState {
    match (&machine.link, machine.draining) {
        (Link::Connected { .. }, false) => MachineState::Ready,
        (Link::Connected { .. }, true) => MachineState::Draining,
        (Link::Unreachable { .. }, _) if machine.asleep => MachineState::Asleep,
        (Link::Connecting | Link::Unreachable { .. } | Link::Refused { .. }, _) => MachineState::Unreachable,
    }
}
