//! What the ledger holds of an instance.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr};

use api::{
    Ancestor, ApiError, Checkpoint, DiskSnapshot, DiskSpec, EngineChoice, Failure, FirstBootProgress,
    Instance, InstanceCopy, InstanceMove, InstanceSpec, InstanceUsage, KeepCopy, LanNetwork, Lineage, Mib,
    MoveStep, OwnershipClaim, PoolPort, PortRequest, Progress, PublishedPort, Recovered, ReplicaLocation,
    RunState, StopInstance, Timestamp,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

use crate::mac_address::MacAddress;

/// What an instance is meant to do. Only requests change it, and a guest that ends by itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each is a fact of its own, which the ledger has by its name"
)]
pub struct Intent {
    /// Whether it is meant to run.
    pub wanted_running: bool,
    /// How many power-ons were asked for so far. A guest of an earlier power-on has to go before this one is launched.
    pub run: u32,
    /// How a guest that is not meant to run is made to stop.
    pub stop: StopInstance,
    /// Whether the instance is to be removed; overrides everything else.
    pub deleting: bool,
    /// The snapshot that its disks are to go back to before it runs again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revert_to: Option<Uuid>,
    /// What its disks were before they were asked to be larger or more, until they are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disks_before: Option<Vec<DiskSpec>>,
    /// Its ownership epoch: every migration, failover and restore raises it.
    #[serde(default)]
    pub moves: u32,
    /// Where its data comes from.
    #[serde(default)]
    pub lineage: Lineage,
    /// Where its disks' second copy is kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy: Option<CopyOrder>,
    /// Its way to another machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moving: Option<Moving>,
    /// The machine that has it by now: it was started there while this one was taken for lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub superseded: Option<Uuid>,
    /// The snapshot whose memory its guest is to go on with, once it runs again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remember: Option<Uuid>,
    /// The snapshot with what its guest has in mind, which stands still since then: until it goes on, here or on another machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub asleep: Option<Uuid>,
    /// The way of its running guest to this machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub arrival: Option<Arrival>,
    /// What its disks become once something else has its place; absent where that does not matter to anybody.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub becomes: Option<Box<Successor>>,
    /// Whether the pool may start it elsewhere by itself: then it runs here only as long as the pool's store says so.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub guarded: bool,
    /// How it came here, where its machine was lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovered: Option<Recovered>,
    /// Whether this power-on is in place of one that is lost: it matters more that it comes about than at which ports.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stands_in: bool,
    /// The ports whose numbers it has given up for that, as they were asked for.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ports_given_up: Vec<PortRequest>,
    /// The name of the instance whose disks these were, where that has started again elsewhere.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub left_of: Option<String>,
    /// Whether it was meant to run when it was deleted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ran: bool,
    /// The instance that takes its place, where it is deleted because it is reset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reset_to: Option<Uuid>,
    /// The instance whose place it has taken, where a reset has made it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reset_of: Option<Predecessor>,
}

/// An instance that was reset, as the one in its place knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Predecessor {
    /// Its id.
    pub id: Uuid,
    /// The address that it had of the pool's.
    pub address: Option<Ipv4Addr>,
}

/// A running guest that comes from another machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Arrival {
    /// That machine.
    pub from: Uuid,
    /// Whether the instance is this machine's by now: it only has to go on.
    pub is_taken: bool,
}

/// What becomes of the disks of an instance that gives its place away.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Successor {
    /// An instance with this id, at rest beside the one that has the place.
    Beside(Uuid),
    /// An instance that was there before, as it is described here.
    AsBefore(Value),
}

/// A second copy that is to be kept.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyOrder {
    /// What was asked for.
    pub keep: KeepCopy,
    /// The moment that the copy shows; absent until there is a whole one.
    #[serde(default)]
    pub taken_at: Option<Timestamp>,
    /// Whether another one was asked for since.
    #[serde(default)]
    pub is_due: bool,
    /// Why the last try did not succeed.
    #[serde(default)]
    pub problem: Option<ApiError>,
    /// The complete replica on the former host, until this one is complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<ReplicaLocation>,
    /// The spec's generation at the last attempt.
    #[serde(default)]
    pub generation: u32,
}

impl CopyOrder {
    /// One that nothing was done for yet.
    pub fn new(keep: KeepCopy) -> Self {
        Self {
            keep,
            taken_at: None,
            is_due: true,
            problem: None,
            previous: None,
            generation: 0,
        }
    }

    /// The same replicas under other settings, due at once.
    #[must_use]
    pub fn with(&self, keep: KeepCopy) -> Self {
        let mut order = Self::new(keep);
        match self.complete_replica() {
            Some(replica) if replica.machine == keep.machine => order.taken_at = Some(replica.taken_at),
            replica => order.previous = replica,
        }
        order
    }

    /// Whether `host` has, or is getting, a replica that is needed.
    pub fn uses_host(&self, host: Uuid) -> bool {
        self.keep.machine == host || self.previous.is_some_and(|previous| previous.machine == host)
    }

    /// The newest complete replica.
    pub fn complete_replica(&self) -> Option<ReplicaLocation> {
        let machine = self.keep.machine;
        let current = self
            .taken_at
            .map(|taken_at| ReplicaLocation { machine, taken_at });
        current.or(self.previous)
    }
}

/// A move, as far as it has come. It is written down before each step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "independent facts, which the ledger stores by name"
)]
pub struct Moving {
    /// The machine that is to have the instance.
    pub to: Uuid,
    /// Whether it is to run there.
    pub start: bool,
    /// The step that is done now.
    pub step: MoveStep,
    /// Whether the other machine has said that it has the instance: what is here goes for good.
    #[serde(default)]
    pub is_taken: bool,
    /// Whether its guest goes along while it runs.
    #[serde(default)]
    pub is_carried: bool,
    /// Why it failed, or what keeps it waiting.
    #[serde(default)]
    pub problem: Option<ApiError>,
    /// The time of the complete replica that the target has by now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicated_at: Option<Timestamp>,
    /// Whether HA protects the instance until the handover. That takes a target which releases the HA entry itself.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_ha: bool,
}

impl Moving {
    /// A migration that has sent nothing yet.
    pub fn new(to: Uuid, start: bool) -> Self {
        Self {
            to,
            start,
            step: MoveStep::Copying,
            is_taken: false,
            is_carried: false,
            problem: None,
            replicated_at: None,
            keeps_ha: false,
        }
    }

    /// Whether it is under way, and has not failed.
    pub fn is_active(&self) -> bool {
        !matches!(self.step, MoveStep::Failed | MoveStep::Unknown)
    }
}

impl Intent {
    /// Meant to lie still.
    pub fn at_rest() -> Self {
        Self {
            wanted_running: false,
            run: 0,
            stop: StopInstance::graceful(),
            deleting: false,
            revert_to: None,
            disks_before: None,
            moves: 0,
            lineage: Lineage::default(),
            copy: None,
            moving: None,
            superseded: None,
            remember: None,
            asleep: None,
            arrival: None,
            becomes: None,
            guarded: false,
            recovered: None,
            stands_in: false,
            ports_given_up: Vec::new(),
            left_of: None,
            ran: false,
            reset_to: None,
            reset_of: None,
        }
    }

    /// Asks for a power-on.
    pub fn power_on(&mut self) {
        // Whoever came from elsewhere has come.
        (self.arrival, self.recovered) = (None, None);
        self.stands_in = false;
        self.ports_given_up.clear();
        self.wanted_running = true;
        self.run = self.run.saturating_add(1);
    }
}

/// The last power-on, written down before the engine's process is made, so that a crash in between is seen afterwards.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Launch {
    /// Which of the power-ons that were asked for.
    pub run: u32,
    /// The host's boot in which it happened: a guest that is gone after a reboot of the host did not fail.
    pub boot_id: String,
    /// The engine.
    pub engine: EngineChoice,
    /// The published ports.
    pub ports: Vec<PublishedPort>,
    /// The address that the instance has of the pool's; absent where it never had one. Nobody else has it until the instance is deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<Ipv4Addr>,
    /// The IPv6 address that goes with it; absent where its machine had none to give at its last start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ipv6: Option<Ipv6Addr>,
    /// Whether the guest is on the pool's network, at a port of its own.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_port: bool,
    /// When the guest's vCPUs were set running; absent until then.
    pub started_at: Option<Timestamp>,
    /// How far the guest has come.
    pub progress: Progress,
    /// Milliseconds from power-on to the login prompt, or to the guest's own word that it is ready.
    pub boot_ms: Option<u32>,
    /// What the guest last said that it is at.
    #[serde(default)]
    pub guest_status: Option<String>,
    /// How far the first boot is, or how it has ended on an earlier power-on; absent where nothing is known of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_boot: Option<FirstBootProgress>,
    /// Milliseconds that the guest was given to shut down, where it did not and its power was cut.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub power_cut_after_ms: Option<u32>,
    /// Whether the guest is known to be gone. Until then its memory counts as promised.
    pub ended: bool,
}

impl Launch {
    /// The ports of the pool's address that are the instance's, also while it is stopped.
    pub fn pool_ports(&self) -> Vec<PoolPort> {
        let of = |port: &PublishedPort| {
            Some(PoolPort {
                pool: port.pool?,
                guest: port.guest,
            })
        };
        self.ports.iter().filter_map(of).collect()
    }
}

/// A moment that an instance's disks can go back to, or will be able to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each is a fact of its own, which the ledger has by its name"
)]
pub struct HeldSnapshot {
    /// What people see of it.
    #[serde(flatten)]
    pub shown: DiskSnapshot,
    /// The sealed file of each disk; none until it is taken.
    #[serde(default)]
    pub sealed: Vec<String>,
    /// Whether it is given up, and its files are still to go.
    #[serde(default)]
    pub deleting: bool,
    /// Whether it was taken to be sent to another machine, and is nothing that people go back to.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_for_copy: bool,
    /// Whether it is there.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_sent: bool,
    /// Whether it is to have the guest's memory.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub with_memory: bool,
    /// What the instance was then, where people may go back to its memory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shape: Option<Shape>,
}

/// What a guest finds when it starts, and takes for granted from then on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shape {
    vcpus: u32,
    memory_mib: Mib,
    /// The network of each card; absent for the pool's.
    cards: Vec<Option<LanNetwork>>,
}

impl Shape {
    /// That of an instance.
    pub fn of(spec: &InstanceSpec) -> Self {
        Self {
            vcpus: spec.vcpus,
            memory_mib: spec.memory_mib,
            cards: spec.networks.iter().map(|network| network.lan).collect(),
        }
    }
}

impl HeldSnapshot {
    /// A request for a snapshot that replication, a migration or a backup will read.
    pub fn for_checkpoint(id: Uuid, taken_at: Timestamp) -> Self {
        Self {
            shown: DiskSnapshot {
                id,
                name: String::new(),
                taken_at,
                consistency: None,
                failure: None,
                without_identity: false,
                memory_mib: None,
                memory_is_unfit: false,
            },
            sealed: Vec::new(),
            deleting: false,
            is_for_copy: true,
            is_sent: false,
            with_memory: false,
            shape: None,
        }
    }

    /// Whether a user has taken it and can roll back to it.
    pub fn is_user_snapshot(&self) -> bool {
        !self.is_for_copy && !self.deleting && !self.sealed.is_empty()
    }

    /// Whether it has memory that a guest of this instance can go on with.
    pub fn goes_on_in(&self, spec: &InstanceSpec) -> bool {
        self.shown.memory_mib.is_some() && self.shape.as_ref().is_none_or(|then| *then == Shape::of(spec))
    }

    /// Whether it is still to be taken.
    pub fn is_asked_for(&self) -> bool {
        // One of an instance without disks has no files.
        let is_taken = !self.sealed.is_empty() || self.shown.consistency.is_some();
        !is_taken && self.shown.failure.is_none() && !self.deleting
    }
}

/// What was last seen.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// Where the instance is in its life.
    pub state: RunState,
    /// Why it failed, or why it is held though nobody asked for it; present in state `failed`, and in `paused` with a full disk.
    pub failure: Option<Failure>,
}

/// What can be done with a live guest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Abilities {
    /// Whether it draws on a screen.
    pub has_screen: bool,
    /// Whether it can be given one more disk while it runs.
    pub takes_disks: bool,
}

/// What is known of a live guest and not worth writing down.
#[derive(Debug, Clone, PartialEq, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each was seen by somebody else")]
pub struct Live {
    /// The engine's process.
    pub pid: Option<u32>,
    /// The last sample.
    pub usage: Option<InstanceUsage>,
    /// What the guest's engine can do for it.
    pub abilities: Abilities,
    /// Whether the guest cannot be asked to shut down.
    pub out_of_reach: bool,
    /// Whether it is meant to run and may not start yet: then nothing is promised to it.
    pub waits: bool,
    /// How much of its image's disk has been copied, in hundredths, while that is under way.
    pub copied_percent: Option<u8>,
    /// The address that it was last seen to have on the machine's own network.
    pub lan_address: Option<Ipv4Addr>,
    /// How much of its disks has been sent to another machine, in hundredths, while that is under way.
    pub sent_percent: Option<u8>,
    /// Whether it is known, in this boot of the host, that no other host has taken it over.
    pub is_here: bool,
    /// Why that is not known yet.
    pub start_blocker: Option<Box<ApiError>>,
    /// The host that HA would restart it on, according to the cluster store.
    pub ha_replica_host: Option<Uuid>,
    /// Whether the pool has noted that it may start it elsewhere.
    pub is_noted: bool,
    /// Whether it works for its service no more, and is about to go.
    pub leaves: bool,
}

/// A user of this machine, as it was when it asked for something.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Login {
    /// Its number.
    pub uid: u32,
    /// Its name; absent where the machine's own list of users has none.
    pub name: Option<String>,
}

/// An instance, whole.
#[derive(Debug, Clone, PartialEq)]
pub struct Record {
    /// `UUIDv7`, made by the caller.
    pub id: Uuid,
    /// The spec's generation, from 1.
    pub generation: u32,
    /// What it is meant to be.
    pub spec: InstanceSpec,
    /// What it is meant to do.
    pub intent: Intent,
    /// Its last power-on; absent before the first.
    pub launch: Option<Launch>,
    /// What was last seen.
    pub status: Status,
    /// When it was created.
    pub created_at: Timestamp,
    /// Who created it; absent for one that is older than this member.
    pub made_by: Option<Login>,
    /// The addresses of its network cards, in their order.
    pub macs: Vec<MacAddress>,
    /// The virtual hardware that its guests have had, as each engine writes it down, by the engine's word in the contract.
    pub hardware: BTreeMap<String, Value>,
    /// Moments that its disks can go back to, the first taken first.
    pub snapshots: Vec<HeldSnapshot>,
    /// What is only held in memory.
    pub live: Live,
}

/// Now, in whole milliseconds: what the ledger keeps, so that a time reads the same before and after a restart.
pub fn now() -> Timestamp {
    let now = jiff::Timestamp::now();
    Timestamp::from_unix_ms(now.as_millisecond()).unwrap_or(Timestamp(now))
}

impl Record {
    /// Whether a guest of it may still be alive.
    pub fn may_be_alive(&self) -> bool {
        self.launch.as_ref().is_some_and(|launch| !launch.ended)
    }

    /// Its address of the pool's; until its first start, that of the instance whose place it has taken.
    pub fn address(&self) -> Option<Ipv4Addr> {
        match &self.launch {
            Some(launch) => launch.address,
            None => self.intent.reset_of?.address,
        }
    }

    /// Leaves it to the machine where a port is published whose chosen number is taken.
    pub fn give_up_port(&mut self, taken: u16) {
        let mut asked = self.spec.ports.iter_mut();
        if let Some(request) = asked.find(|request| request.host == Some(taken)) {
            self.intent.ports_given_up.push(*request);
            request.host = None;
            self.generation = self.generation.saturating_add(1);
        }
    }

    /// The memory that is promised to it: all of it while it is meant to run and may, or while its guest may be alive, else none. One that was shut down to
    /// move has its place until another machine has it: it may have to come back.
    pub fn memory_promised(&self) -> Mib {
        let may_return = self
            .moves_to()
            .is_some_and(|moving| moving.start && !moving.is_taken && !self.live.waits);
        if (self.intent.wanted_running && !self.live.waits) || may_return || self.may_be_alive() {
            self.spec.memory_mib
        } else {
            Mib::ZERO
        }
    }

    /// Whether the other hosts must be asked before it starts: a replica or a backup of it exists, and this host may have been away.
    pub fn needs_ownership_check(&self, boot_id: &str) -> bool {
        let has_left_host = self.intent.lineage.sequence > 0 || self.failover_replica().is_some();
        let has_run_this_boot = self
            .launch
            .as_ref()
            .is_some_and(|launch| launch.boot_id == boot_id);
        has_left_host && !has_run_this_boot && !self.live.is_here
    }

    /// The claim to it that `host`, which has this record, makes.
    pub fn claim(&self, host: Uuid) -> OwnershipClaim {
        OwnershipClaim {
            instance: self.id,
            created_at: self.created_at,
            epoch: self.intent.moves,
            host,
        }
    }

    /// Its present term as an ancestor with all of its writes, for the term that follows at `now`.
    pub fn complete_term(&self, now: Timestamp) -> Ancestor {
        Ancestor {
            checkpoint: Checkpoint {
                term: self.intent.lineage.term,
                sequence: self.intent.lineage.sequence,
                taken_at: now,
            },
            is_complete: true,
        }
    }

    /// Its newest complete replica. During a migration that is the target's.
    pub fn failover_replica(&self) -> Option<ReplicaLocation> {
        let on_target = self.moves_to().and_then(|moving| {
            Some(ReplicaLocation {
                machine: moving.to,
                taken_at: moving.replicated_at?,
            })
        });
        on_target.or_else(|| self.intent.copy.as_ref()?.complete_replica())
    }

    /// Whether it works for its service, where it has one.
    pub fn serves(&self) -> bool {
        let stays = !self.intent.deleting && self.intent.superseded.is_none() && !self.is_expected();
        self.intent.wanted_running && stays && !self.live.leaves
    }

    /// Its move to another machine, while that is under way.
    pub fn moves_to(&self) -> Option<&Moving> {
        let moving = self.intent.moving.as_ref();
        moving.filter(|moving| moving.is_active())
    }

    /// Whether it is still another machine's, which is sending its guest here: nobody is told of it yet.
    pub fn is_expected(&self) -> bool {
        self.intent.arrival.is_some_and(|arrival| !arrival.is_taken)
    }

    /// Whether the other machine may have it already: what is asked of it here would come too late.
    pub fn is_handed_over(&self) -> bool {
        self.moves_to()
            .is_some_and(|moving| moving.step == MoveStep::HandingOver)
    }

    /// Whether its disks are on their way for the last time: what changes of it from here on would be missing there.
    pub fn is_leaving(&self) -> bool {
        let moving = self.moves_to();
        let is_last = |step| {
            matches!(
                step,
                MoveStep::Carrying | MoveStep::Stopping | MoveStep::HandingOver
            )
        };
        moving.is_some_and(|moving| is_last(moving.step))
    }

    /// Its move and its copy, as people see them.
    fn travels(&self) -> (Option<Box<InstanceMove>>, Option<Box<InstanceCopy>>) {
        let percent = self.live.sent_percent;
        let moving = self.intent.moving.as_ref().map(|moving| InstanceMove {
            machine: moving.to,
            step: moving.step,
            percent: percent.filter(|_| moving.step != MoveStep::Failed),
            problem: moving.problem.clone(),
        });
        let copy = self.intent.copy.as_ref().map(|copy| InstanceCopy {
            machine: copy.keep.machine,
            every_minutes: copy.keep.every_minutes,
            failover: copy.keep.failover,
            is_guarded: self.intent.guarded && self.live.is_noted,
            taken_at: copy.taken_at,
            percent: percent.filter(|_| self.moves_to().is_none()),
            problem: copy.problem.clone(),
            previous: copy.previous,
        });
        (moving.map(Box::new), copy.map(Box::new))
    }

    /// The instance as it crosses the wire.
    pub fn to_api(&self) -> Instance {
        let running = matches!(
            self.status.state,
            RunState::Running | RunState::Paused | RunState::Stopping
        );
        let on_network = self.launch.as_ref().filter(|launch| launch.has_port);
        let launch = self.launch.as_ref().filter(|_| running);
        let (moving, copy) = self.travels();
        Instance {
            id: self.id,
            generation: self.generation,
            spec: self.spec.clone(),
            wanted_running: self.intent.wanted_running,
            state: self.status.state,
            progress: launch.map(|launch| launch.progress),
            failure: self.status.failure.clone(),
            engine: self.launch.as_ref().map(|launch| launch.engine.clone()),
            ports: launch.map(|launch| launch.ports.clone()).unwrap_or_default(),
            address: on_network.and_then(|launch| launch.address),
            ipv6: on_network.and_then(|launch| launch.ipv6),
            lan_address: self.live.lan_address.filter(|_| running),
            usage: self.live.usage.clone().filter(|_| running),
            copied_percent: (self.live.copied_percent).filter(|_| self.status.state == RunState::Creating),
            created_at: self.created_at,
            started_at: launch.and_then(|launch| launch.started_at),
            boot_ms: launch.and_then(|launch| launch.boot_ms),
            has_screen: running && self.live.abilities.has_screen,
            takes_disks: running && self.live.abilities.takes_disks,
            guest_status: launch.and_then(|launch| launch.guest_status.clone()),
            first_boot: launch.and_then(|launch| launch.first_boot.clone()),
            power_cut_after_ms: (self.launch.as_ref())
                .filter(|_| self.status.state == RunState::Stopped)
                .and_then(|launch| launch.power_cut_after_ms),
            moves: self.intent.moves,
            copy,
            moving,
            recovered: self.intent.recovered,
            ports_given_up: self.intent.ports_given_up.clone(),
            left_of: self.intent.left_of.clone(),
            reset_to: self.intent.reset_to,
            reset_of: self.intent.reset_of.map(|before| before.id),
            snapshots: (self.snapshots.iter())
                .filter(|snapshot| !snapshot.deleting && !snapshot.is_for_copy)
                .map(|snapshot| DiskSnapshot {
                    memory_is_unfit: snapshot.shown.memory_mib.is_some() && !snapshot.goes_on_in(&self.spec),
                    ..snapshot.shown.clone()
                })
                .collect(),
        }
    }
}
