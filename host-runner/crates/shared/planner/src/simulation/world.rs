//! State of a simulated pool, and the model of how a host shares its CPU among instances.

use serde::{Deserialize, Serialize};

use super::power::PowerCurve;
use super::time::Millis;
use super::traces::Trace;

/// Number of past demand samples that are always retained per instance.
pub const HISTORY_MIN: usize = 288;

/// Fraction of its CPU share that a migrating instance receives on the source host.
const SOURCE_SHARE: f64 = 0.9;
/// Fraction of a migrating instance's demand that is charged to the destination host.
const DESTINATION_SHARE: f64 = 0.1;
/// A smaller CPU shortfall is rounding error from summing in a different order.
const SHORTFALL_TOLERANCE: f64 = 1e-6;
/// Relative tolerance of capacity checks: in floating point, fifteen times 0.1 adds up to more than 1.5.
const CAPACITY_TOLERANCE: f64 = 1e-9;

/// Returns whether `needed` fits in `capacity`, allowing for rounding error in decimal fractions.
fn fits(needed: f64, capacity: f64) -> bool {
    needed <= capacity * (1.0 + CAPACITY_TOLERANCE)
}

/// Hardware of a simulated host.
#[derive(Debug, Clone, PartialEq)]
pub struct HostSpec {
    /// Name used in reports.
    pub name: String,
    /// Number of cores. A vCPU never gets more than one core.
    pub cores: u32,
    /// Speed of one core, in MIPS or any other unit used throughout.
    pub core_mips: f64,
    /// Memory, in MB.
    pub memory_mb: f64,
    /// Bandwidth of incoming migrations, in MB/s.
    pub migration_mb_s: f64,
    /// Power draw while awake.
    pub power: PowerCurve,
}

impl HostSpec {
    /// Returns the total CPU capacity.
    pub fn mips(&self) -> f64 {
        f64::from(self.cores) * self.core_mips
    }
}

/// Nominal size of a simulated instance.
#[derive(Debug, Clone, PartialEq)]
pub struct InstanceSpec {
    /// Name used in reports.
    pub name: String,
    /// Number of vCPUs.
    pub vcpus: u32,
    /// Maximum demand of one vCPU, in the same unit as the hosts' cores.
    pub vcpu_mips: f64,
    /// Memory, in MB.
    pub memory_mb: f64,
}

impl InstanceSpec {
    /// Returns the maximum CPU demand.
    pub fn mips(&self) -> f64 {
        f64::from(self.vcpus) * self.vcpu_mips
    }
}

/// When memory limits are enforced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MemoryMode {
    /// Always: memory is never overcommitted.
    #[default]
    Memory,
    /// Only at initial placement, as in CloudSim's examples. Migrations ignore memory.
    Cloudsim,
}

/// Current state of a simulated host.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Host {
    /// Instances running on this host, in order of arrival.
    pub residents: Vec<usize>,
    /// Instances migrating to this host.
    pub incoming: Vec<usize>,
    /// Whether the host has failed.
    pub failed: bool,
    /// Number of overlapping failures in progress.
    outages: u32,
    /// CPU in use, in MIPS.
    pub used: f64,
    /// Whether the host cannot meet its CPU demand.
    pub short: bool,
}

impl Host {
    /// Returns whether the host runs or is receiving an instance. Otherwise it is suspended.
    pub fn is_active(&self) -> bool {
        !self.residents.is_empty() || !self.incoming.is_empty()
    }
}

/// A migration in progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Migration {
    /// Index of the destination host.
    pub to: usize,
    /// Completion time.
    pub until: Millis,
}

/// Current state of a simulated instance.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Guest {
    /// Whether the instance has arrived and not yet departed.
    pub alive: bool,
    /// Index of the current host; `None` if the instance is not placed.
    pub machine: Option<usize>,
    /// The migration in progress, if any.
    pub migration: Option<Migration>,
    /// CPU demand, in MIPS.
    pub asked: f64,
    /// CPU received, in MIPS.
    pub given: f64,
    /// Start time of the latest migration.
    pub moved_at: Option<Millis>,
    history: Vec<f64>,
}

impl Guest {
    /// Returns the demand at up to `count` recent decisions, oldest first. The last entry is the current
    /// demand.
    pub fn history(&self, count: usize) -> &[f64] {
        let from = self.history.len().saturating_sub(count);
        self.history.get(from..).unwrap_or_default()
    }

    fn record_demand(&mut self) {
        // Dropping half at a time bounds memory use and keeps the samples contiguous.
        if self.history.len() == 2 * HISTORY_MIN {
            self.history.drain(..HISTORY_MIN);
        }
        self.history.push(self.asked);
    }
}

/// All simulated hosts and instances, addressed by stable, dense indices.
#[derive(Debug, Clone, PartialEq)]
pub struct World {
    host_specs: Vec<HostSpec>,
    instance_specs: Vec<InstanceSpec>,
    hosts: Vec<Host>,
    guests: Vec<Guest>,
    memory: MemoryMode,
}

impl World {
    /// Creates a world in which no instance has arrived yet.
    pub fn new(host_specs: Vec<HostSpec>, instance_specs: Vec<InstanceSpec>, memory: MemoryMode) -> Self {
        let hosts = vec![Host::default(); host_specs.len()];
        let guests = vec![Guest::default(); instance_specs.len()];
        Self {
            host_specs,
            instance_specs,
            hosts,
            guests,
            memory,
        }
    }

    /// Returns each host's specification and state, in index order.
    pub fn hosts(&self) -> impl ExactSizeIterator<Item = (&HostSpec, &Host)> {
        self.host_specs.iter().zip(&self.hosts)
    }

    /// Returns each instance's specification and state, in index order.
    pub fn instances(&self) -> impl ExactSizeIterator<Item = (&InstanceSpec, &Guest)> {
        self.instance_specs.iter().zip(&self.guests)
    }

    /// Returns a host's specification and state.
    pub fn host(&self, index: usize) -> Option<(&HostSpec, &Host)> {
        Some((self.host_specs.get(index)?, self.hosts.get(index)?))
    }

    /// Returns an instance's specification and state.
    pub fn instance(&self, index: usize) -> Option<(&InstanceSpec, &Guest)> {
        Some((self.instance_specs.get(index)?, self.guests.get(index)?))
    }

    /// Returns the mode of memory enforcement.
    pub fn memory_mode(&self) -> MemoryMode {
        self.memory
    }

    /// Returns the host's memory in MB that is not allocated to resident or incoming instances.
    pub fn memory_free_mb(&self, host_index: usize) -> f64 {
        let Some((spec, host)) = self.host(host_index) else {
            return 0.0;
        };
        spec.memory_mb - self.memory_allocated_mb(host)
    }

    fn memory_allocated_mb(&self, host: &Host) -> f64 {
        let instances = host.residents.iter().chain(&host.incoming);
        instances
            .filter_map(|&index| self.instance_specs.get(index))
            .map(|instance| instance.memory_mb)
            .sum()
    }

    /// Returns whether the host can start `instance`, judged by nominal sizes only.
    ///
    /// The host needs enough CPU for the maximum demand of all its instances, a core as fast as the
    /// instance's vCPU, and enough memory.
    pub fn admits_by_nominal_size(&self, host_index: usize, instance: usize) -> bool {
        let (Some((spec, host)), Some((instance_spec, _))) = (self.host(host_index), self.instance(instance))
        else {
            return false;
        };
        let allocated_mips: f64 = host
            .residents
            .iter()
            .chain(&host.incoming)
            .filter_map(|&index| self.instance_specs.get(index))
            .map(InstanceSpec::mips)
            .sum();
        !host.failed
            && spec.core_mips >= instance_spec.vcpu_mips
            && fits(allocated_mips + instance_spec.mips(), spec.mips())
            && fits(
                self.memory_allocated_mb(host) + instance_spec.memory_mb,
                spec.memory_mb,
            )
    }

    /// Sets each instance's demand from its trace at `now`, and distributes each host's CPU.
    pub(super) fn sample(&mut self, loads: &[Trace], now: Millis) {
        for ((guest, spec), load) in self.guests.iter_mut().zip(&self.instance_specs).zip(loads) {
            guest.asked = if guest.alive {
                load.at(now) * spec.mips()
            } else {
                0.0
            };
            guest.given = 0.0;
        }
        for (spec, host) in self.host_specs.iter().zip(&mut self.hosts) {
            distribute_cpu(spec, host, &self.instance_specs, &mut self.guests);
        }
    }

    /// Appends each instance's current demand to its history.
    pub(super) fn record_demand(&mut self) {
        for guest in self.guests.iter_mut().filter(|guest| guest.alive) {
            guest.record_demand();
        }
    }

    /// Marks the instance as arrived and waiting for a host.
    pub(super) fn arrive(&mut self, instance: usize) {
        if let Some(guest) = self.guests.get_mut(instance) {
            *guest = Guest {
                alive: true,
                ..Guest::default()
            };
        }
    }

    /// Removes the instance permanently.
    pub(super) fn depart(&mut self, instance: usize) {
        self.cancel_migration(instance);
        self.unplace(instance);
        if let Some(guest) = self.guests.get_mut(instance) {
            guest.alive = false;
        }
    }

    pub(super) fn place(&mut self, instance: usize, host_index: usize) {
        let (Some(guest), Some(host)) = (self.guests.get_mut(instance), self.hosts.get_mut(host_index))
        else {
            return;
        };
        guest.machine = Some(host_index);
        host.residents.push(instance);
    }

    /// Starts migrating the instance to host `to`. Returns `None` and changes nothing if that is not
    /// possible.
    ///
    /// A migration that started at this same instant is redirected.
    pub(super) fn start_migration(&mut self, instance: usize, to: usize, now: Millis) -> Option<Migration> {
        let memory_mb = self.instance_specs.get(instance)?.memory_mb;
        let (spec, host) = self.host(to)?;
        let has_memory = fits(self.memory_allocated_mb(host) + memory_mb, spec.memory_mb);
        if self.memory == MemoryMode::Memory && !has_memory {
            return None;
        }
        let duration = Millis::rounded_from_seconds(memory_mb / spec.migration_mb_s);
        let guest = self.guests.get(instance)?;
        let in_progress = guest.migration.is_some() && guest.moved_at != Some(now);
        if host.failed || in_progress || guest.machine.is_none_or(|from| from == to) {
            return None;
        }
        self.cancel_migration(instance);
        let guest = self.guests.get_mut(instance)?;
        let host = self.hosts.get_mut(to)?;
        let migration = Migration {
            to,
            until: now + duration,
        };
        guest.migration = Some(migration);
        guest.moved_at = Some(now);
        host.incoming.push(instance);
        Some(migration)
    }

    /// Completes the instance's migration if it is due at `now`.
    pub(super) fn complete_migration(&mut self, instance: usize, now: Millis) {
        let due = self
            .guests
            .get(instance)
            .and_then(|guest| guest.migration)
            .filter(|migration| migration.until == now);
        if let Some(Migration { to, .. }) = due {
            self.cancel_migration(instance);
            self.unplace(instance);
            self.place(instance, to);
        }
    }

    /// Fails a host. Its instances wait for a new host, and migrations to it are cancelled.
    pub(super) fn fail_host(&mut self, host_index: usize) {
        let Some(host) = self.hosts.get_mut(host_index) else {
            return;
        };
        host.failed = true;
        host.outages = host.outages.saturating_add(1);
        let stranded = std::mem::take(&mut host.residents);
        let incoming = std::mem::take(&mut host.incoming);
        for guest in incoming {
            self.cancel_migration(guest);
        }
        for guest in stranded {
            self.cancel_migration(guest);
            self.unplace(guest);
        }
    }

    /// Ends one of the host's failures. After the last one, the host is available again, empty.
    pub(super) fn recover_host(&mut self, host_index: usize) {
        if let Some(host) = self.hosts.get_mut(host_index) {
            host.outages = host.outages.saturating_sub(1);
            host.failed = host.outages > 0;
        }
    }

    fn cancel_migration(&mut self, instance: usize) {
        let migration = self
            .guests
            .get_mut(instance)
            .and_then(|guest| guest.migration.take());
        let destination = migration.and_then(|migration| self.hosts.get_mut(migration.to));
        if let Some(destination) = destination {
            destination.incoming.retain(|&index| index != instance);
        }
    }

    fn unplace(&mut self, instance: usize) {
        let host_index = self
            .guests
            .get_mut(instance)
            .and_then(|guest| guest.machine.take());
        if let Some(host) = host_index.and_then(|host_index| self.hosts.get_mut(host_index)) {
            host.residents.retain(|&index| index != instance);
        }
    }
}

/// Distributes a host's CPU. Each instance gets its demand, capped at one core per vCPU, and all shares are
/// scaled down proportionally if the host is overloaded.
fn distribute_cpu(spec: &HostSpec, host: &mut Host, instances: &[InstanceSpec], guests: &mut [Guest]) {
    host.used = 0.0;
    host.short = false;
    if !host.is_active() {
        return;
    }
    let ceiling = |index: usize| {
        instances
            .get(index)
            .map_or(0.0, |instance| f64::from(instance.vcpus) * spec.core_mips)
    };
    let mut total_demand = 0.0;
    let mut capped_demand = 0.0;
    for (&index, fraction) in cpu_consumers(host) {
        let demand = guests.get(index).map_or(0.0, |guest| guest.asked);
        total_demand += demand;
        capped_demand += demand.min(ceiling(index)) * fraction;
    }
    let factor = if capped_demand > spec.mips() {
        spec.mips() / capped_demand
    } else {
        1.0
    };
    host.used = capped_demand * factor;
    // As in CloudSim, an incoming instance's full demand counts although the destination supplies only a
    // tenth.
    host.short = host.used + SHORTFALL_TOLERANCE.max(total_demand * f64::EPSILON * 64.0) < total_demand;
    for &index in &host.residents {
        if let Some(guest) = guests.get_mut(index) {
            let migration_factor = if guest.migration.is_some() {
                SOURCE_SHARE
            } else {
                1.0
            };
            guest.given = guest.asked.min(ceiling(index)) * factor * migration_factor;
        }
    }
}

/// Returns the instances that use CPU on a host, each with the fraction of its demand charged to that host.
fn cpu_consumers(host: &Host) -> impl Iterator<Item = (&usize, f64)> {
    let residents = host.residents.iter().map(|index| (index, 1.0));
    residents.chain(host.incoming.iter().map(|index| (index, DESTINATION_SHARE)))
}
