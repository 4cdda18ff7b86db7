//! The reference policies THR-MMT, IQR-MMT and LR-MMT of CloudSim 3.0.3.
//!
//! Each decision has three steps:
//!
//! 1. Overloaded hosts evict the instances with the minimum migration time (MMT) until they are no longer
//!    overloaded.
//! 2. Evicted instances go to the hosts whose power draw rises least (power-aware best fit decreasing).
//! 3. Starting with the least utilized, each host whose instances all fit on other hosts is drained.
//!
//! Source: Beloglazov and Buyya, "Optimal online deterministic algorithms and adaptive heuristics for energy
//! and performance efficient dynamic consolidation of virtual machines in cloud data centers", 2012.

use super::Policy;
use super::overload::{HISTORY_WINDOW, HostUtilization, Overload};
use crate::simulation::time::Millis;
use crate::simulation::world::{Guest, Host, HostSpec, InstanceSpec, MemoryMode, World};

/// A CloudSim reference policy.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Reference {
    overload: Overload,
    interval: Millis,
}

impl Reference {
    /// Creates a policy with the given overload detector, for decisions every `interval`.
    pub fn new(overload: Overload, interval: Millis) -> Self {
        Self { overload, interval }
    }
}

impl Policy for Reference {
    /// Chooses the host whose power draw rises least.
    ///
    /// CloudSim measures the rise from the host's idle power, which favours empty hosts.
    fn place(&mut self, world: &World, instance: usize) -> Option<usize> {
        let (instance_spec, _) = world.instance(instance)?;
        let mut best: Option<(f64, usize)> = None;
        for (index, (spec, host)) in world.hosts().enumerate() {
            let nominal: f64 = host
                .residents
                .iter()
                .filter_map(|&guest| world.instance(guest))
                .map(|(guest, _)| guest.mips())
                .sum();
            let increase =
                spec.power.watts((nominal + instance_spec.mips()) / spec.mips()) - spec.power.watts(0.0);
            if best.is_none_or(|(lowest, _)| increase < lowest)
                && world.admits_by_nominal_size(index, instance)
            {
                best = Some((increase, index));
            }
        }
        best.map(|(_, index)| index)
    }

    fn decide(&mut self, world: &World, _: Millis) -> Vec<(usize, usize)> {
        let mut trial = ReferenceTrial::new(world, self.overload, self.interval);
        let overloaded: Vec<usize> = trial.overloaded_hosts();
        let evicted = trial.evict(&overloaded);
        for &host in &overloaded {
            trial.block(host);
        }
        let mut migrations: Vec<(usize, usize)> = Vec::new();
        for instance in sorted_by_demand(world, evicted) {
            if let Some(host) = trial.find_host(instance) {
                trial.add(host, instance);
                migrations.push((instance, host));
            }
        }
        trial.drain_underloaded(&mut migrations);
        migrations
    }
}

/// Sorts instances by descending demand. The sort is stable.
fn sorted_by_demand(world: &World, mut instances: Vec<usize>) -> Vec<usize> {
    let demand = |index: &usize| world.instance(*index).map_or(0.0, |(_, guest)| guest.asked);
    instances.sort_by(|a, b| demand(b).total_cmp(&demand(a)));
    instances
}

/// A host with the tentative migrations applied.
struct TrialHost<'a> {
    spec: &'a HostSpec,
    residents: Vec<usize>,
    memory_free_mb: f64,
    /// Total CPU demand of the residents.
    demand: f64,
    /// Total CPU demand, capped at one core per vCPU.
    capped_demand: f64,
    history: [f64; HISTORY_WINDOW],
    /// Utilization before any tentative migration.
    initial_utilization: f64,
    failed: bool,
    /// Whether the host is excluded as a destination, because it is overloaded, suspended or being drained.
    blocked: bool,
    /// Whether the host is excluded from draining, because it was already tried or has just received an
    /// instance.
    drain_exempt: bool,
}

impl<'a> TrialHost<'a> {
    fn new(spec: &'a HostSpec, host: &Host) -> Self {
        Self {
            spec,
            residents: Vec::new(),
            memory_free_mb: spec.memory_mb,
            demand: 0.0,
            capped_demand: 0.0,
            history: [0.0; HISTORY_WINDOW],
            initial_utilization: host.used / spec.mips(),
            failed: host.failed,
            blocked: false,
            drain_exempt: false,
        }
    }

    fn used_mips(&self) -> f64 {
        self.capped_demand.min(self.spec.mips())
    }

    fn add(&mut self, instance: usize, load: &InstanceLoad<'_>) {
        self.residents.push(instance);
        self.update_totals(load, 1.0);
    }

    fn remove(&mut self, instance: usize, load: &InstanceLoad<'_>) {
        self.residents.retain(|&index| index != instance);
        self.update_totals(load, -1.0);
        if self.residents.is_empty() {
            // Reset to exactly zero, because floating-point subtraction leaves a residue.
            (self.demand, self.capped_demand, self.history) = (0.0, 0.0, [0.0; HISTORY_WINDOW]);
        }
    }

    fn update_totals(&mut self, load: &InstanceLoad<'_>, sign: f64) {
        let mips = self.spec.mips();
        self.demand += sign * load.demand;
        self.capped_demand += sign * load.demand.min(f64::from(load.spec.vcpus) * self.spec.core_mips);
        self.memory_free_mb -= sign * load.spec.memory_mb;
        for (sum, value) in self.history.iter_mut().zip(&load.newest_first) {
            *sum += sign * value / mips;
        }
    }

    /// Returns whether the host can take the instance at its current demand.
    fn can_accept(&self, load: &InstanceLoad<'_>, memory: MemoryMode) -> bool {
        !self.blocked
            && !self.failed
            && self.spec.core_mips >= load.demand / f64::from(load.spec.vcpus)
            && self.spec.mips() - self.used_mips() >= load.demand
            && (memory == MemoryMode::Cloudsim || self.memory_free_mb >= load.spec.memory_mb)
    }

    /// Returns the increase in power draw with the instance, relative to the initial utilization.
    fn power_increase(&self, load: &InstanceLoad<'_>) -> f64 {
        let power = &self.spec.power;
        power.watts((self.used_mips() + load.demand) / self.spec.mips())
            - power.watts(self.initial_utilization)
    }
}

/// An instance's current and past demand.
struct InstanceLoad<'a> {
    spec: &'a InstanceSpec,
    demand: f64,
    migratable: bool,
    newest_first: [f64; HISTORY_WINDOW],
}

impl<'a> InstanceLoad<'a> {
    fn new(spec: &'a InstanceSpec, guest: &Guest) -> Self {
        let mut newest_first = [0.0; HISTORY_WINDOW];
        for (slot, value) in newest_first
            .iter_mut()
            .zip(guest.history(HISTORY_WINDOW).iter().rev())
        {
            *slot = *value;
        }
        Self {
            spec,
            demand: guest.asked,
            migratable: guest.migration.is_none(),
            newest_first,
        }
    }
}

/// Working copy of the pool on which a decision tries out migrations.
struct ReferenceTrial<'a> {
    world: &'a World,
    overload: Overload,
    interval: Millis,
    hosts: Vec<TrialHost<'a>>,
    loads: Vec<InstanceLoad<'a>>,
}

impl<'a> ReferenceTrial<'a> {
    fn new(world: &'a World, overload: Overload, interval: Millis) -> Self {
        let loads = world
            .instances()
            .map(|(spec, guest)| InstanceLoad::new(spec, guest))
            .collect();
        let hosts = world
            .hosts()
            .map(|(spec, host)| TrialHost::new(spec, host))
            .collect();
        let mut trial = Self {
            world,
            overload,
            interval,
            hosts,
            loads,
        };
        for (index, (_, host)) in world.hosts().enumerate() {
            for &instance in &host.residents {
                trial.add(index, instance);
            }
        }
        trial
    }

    fn add(&mut self, host: usize, instance: usize) {
        if let (Some(host), Some(load)) = (self.hosts.get_mut(host), self.loads.get(instance)) {
            host.add(instance, load);
        }
    }

    fn remove(&mut self, host: usize, instance: usize) {
        if let (Some(host), Some(load)) = (self.hosts.get_mut(host), self.loads.get(instance)) {
            host.remove(instance, load);
        }
    }

    fn block(&mut self, host: usize) {
        if let Some(host) = self.hosts.get_mut(host) {
            (host.blocked, host.drain_exempt) = (true, true);
        }
    }

    fn overloaded_hosts(&self) -> Vec<usize> {
        (0..self.hosts.len())
            .filter(|&host| self.is_overloaded(host))
            .collect()
    }

    fn is_overloaded(&self, host: usize) -> bool {
        let Some(host) = self.hosts.get(host).filter(|host| !host.residents.is_empty()) else {
            return false;
        };
        self.overload.is_overloaded(&HostUtilization {
            current: host.demand / host.spec.mips(),
            history: &host.history,
            migration_intervals: self.migration_intervals(host),
        })
    }

    fn migration_intervals(&self, host: &TrialHost<'_>) -> f64 {
        let longest_mb = (host.residents.iter())
            .filter_map(|&index| self.loads.get(index))
            .map(|load| load.spec.memory_mb)
            .fold(0.0, f64::max);
        (longest_mb / host.spec.migration_mb_s / self.interval.seconds()).ceil()
    }

    /// Removes the fastest-migrating instances from each overloaded host until it is no longer overloaded.
    fn evict(&mut self, overloaded: &[usize]) -> Vec<usize> {
        let mut evicted = Vec::new();
        for &host in overloaded {
            while let Some(instance) = self.fastest_to_migrate(host) {
                evicted.push(instance);
                self.remove(host, instance);
                if !self.is_overloaded(host) {
                    break;
                }
            }
        }
        evicted
    }

    fn fastest_to_migrate(&self, host: usize) -> Option<usize> {
        (self.hosts.get(host)?.residents.iter())
            .filter_map(|&index| Some((index, self.loads.get(index)?)))
            .filter(|(_, load)| load.migratable)
            .min_by(|(_, a), (_, b)| a.spec.memory_mb.total_cmp(&b.spec.memory_mb))
            .map(|(index, _)| index)
    }

    /// Returns the host whose power draw rises least, among those that can take the instance without becoming
    /// overloaded.
    fn find_host(&mut self, instance: usize) -> Option<usize> {
        let mut best: Option<(f64, usize)> = None;
        for index in 0..self.hosts.len() {
            let (host, load) = (self.hosts.get(index)?, self.loads.get(instance)?);
            if !host.can_accept(load, self.world.memory_mode()) {
                continue;
            }
            let increase = host.power_increase(load);
            let in_use = host.used_mips() > 0.0;
            if best.is_none_or(|(lowest, _)| increase < lowest)
                && !(in_use && self.would_overload(index, instance))
            {
                best = Some((increase, index));
            }
        }
        best.map(|(_, index)| index)
    }

    fn would_overload(&mut self, host: usize, instance: usize) -> bool {
        self.add(host, instance);
        let overloaded = self.is_overloaded(host);
        self.remove(host, instance);
        overloaded
    }

    /// Drains each host whose instances all fit on other hosts, the least utilized first.
    fn drain_underloaded(&mut self, migrations: &mut Vec<(usize, usize)>) {
        for (index, (_, host)) in self.world.hosts().enumerate() {
            if !host.is_active() {
                self.block(index);
            }
        }
        while let Some(source) = self.least_utilized() {
            self.block(source);
            let residents = self
                .hosts
                .get(source)
                .map(|host| host.residents.clone())
                .unwrap_or_default();
            for (instance, host) in self
                .place_all(sorted_by_demand(self.world, residents))
                .unwrap_or_default()
            {
                migrations.push((instance, host));
                if let Some(host) = self.hosts.get_mut(host) {
                    host.drain_exempt = true;
                }
            }
        }
    }

    fn least_utilized(&self) -> Option<usize> {
        let sources = self
            .hosts
            .iter()
            .enumerate()
            .filter(|(_, host)| !host.drain_exempt && host.initial_utilization < 1.0);
        sources
            .min_by(|(_, a), (_, b)| a.initial_utilization.total_cmp(&b.initial_utilization))
            .map(|(index, _)| index)
    }

    /// Finds a host for every instance, or rolls back and returns `None`.
    fn place_all(&mut self, instances: Vec<usize>) -> Option<Vec<(usize, usize)>> {
        let mut placements: Vec<(usize, usize)> = Vec::with_capacity(instances.len());
        for instance in instances {
            if let Some(host) = self.find_host(instance) {
                self.add(host, instance);
                placements.push((instance, host));
                continue;
            }
            for (instance, host) in placements {
                self.remove(host, instance);
            }
            return None;
        }
        Some(placements)
    }
}
