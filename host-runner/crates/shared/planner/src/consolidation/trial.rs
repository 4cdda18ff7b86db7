//! Working state of a consolidation: each host's expected load, updated incrementally with every tentative
//! migration.

use super::{Constraints, HostResources, Instance, Move, Reason};

/// A host and its expected load after the tentative migrations.
#[derive(Debug, Clone)]
pub(super) struct HostLoad {
    resources: HostResources,
    memory_free: f64,
    mean: f64,
    variance: f64,
    /// The instances on this host, in order of arrival.
    pub(super) residents: Vec<usize>,
    woken: bool,
}

impl HostLoad {
    /// Returns the mean load as a fraction of the CPU capacity.
    pub(super) fn utilization(&self) -> f64 {
        self.mean / self.resources.cpu
    }

    /// Returns the CPU that remains when the load is `z` deviations above its mean; negative for a deficit.
    pub(super) fn headroom(&self, z: f64) -> f64 {
        self.resources.cpu - self.mean - z * self.variance.max(0.0).sqrt()
    }

    /// Returns the full-load power per unit of CPU, in watts. Lower is more efficient.
    pub(super) fn watts_per_cpu(&self) -> f64 {
        self.resources.full_watts / self.resources.cpu
    }

    fn headroom_with(&self, instance: &Instance, z: f64) -> f64 {
        let variance = self.variance.max(0.0) + instance.demand.deviation * instance.demand.deviation;
        self.resources.cpu - self.mean - instance.demand.mean - z * variance.sqrt()
    }

    fn accepts(&self, instance: &Instance) -> bool {
        self.resources.open && self.resources.cpu > 0.0 && self.memory_free >= instance.memory
    }

    fn is_awake(&self) -> bool {
        self.resources.awake || self.woken
    }
}

/// The net migration of one instance.
#[derive(Debug, Clone, Copy)]
struct TentativeMigration {
    from: usize,
    to: usize,
    reason: Reason,
    /// Position in the sequence of migrations.
    order: usize,
}

/// The pool with all tentative migrations applied.
pub(super) struct TentativePool<'a> {
    instances: &'a [Instance],
    constraints: &'a mut dyn Constraints,
    hosts: Vec<HostLoad>,
    migrations: Vec<Option<TentativeMigration>>,
    next_order: usize,
}

impl<'a> TentativePool<'a> {
    pub(super) fn new(
        hosts: &[HostResources],
        instances: &'a [Instance],
        constraints: &'a mut dyn Constraints,
    ) -> Self {
        let pool = hosts.iter().map(|&resources| HostLoad {
            resources,
            memory_free: resources.memory,
            mean: 0.0,
            variance: 0.0,
            residents: Vec::new(),
            woken: false,
        });
        let mut pool = Self {
            instances,
            constraints,
            hosts: pool.collect(),
            migrations: vec![None; instances.len()],
            next_order: 0,
        };
        for (index, instance) in instances.iter().enumerate() {
            pool.update_totals(index, instance.machine, 1.0);
        }
        pool
    }

    pub(super) fn host_count(&self) -> usize {
        self.hosts.len()
    }

    pub(super) fn host(&self, host: usize) -> Option<&HostLoad> {
        self.hosts.get(host)
    }

    pub(super) fn instance(&self, index: usize) -> Option<&'a Instance> {
        self.instances.get(index)
    }

    /// Returns the awake, non-excluded host that would have the most headroom with the instance, or `None` if
    /// none would keep `z` deviations.
    pub(super) fn best_awake_host(&self, instance: usize, z: f64, excluded: &[bool]) -> Option<usize> {
        let spec = self.instance(instance)?;
        let mut best: Option<(f64, usize)> = None;
        for (host, (load, excluded)) in self.hosts.iter().zip(excluded).enumerate() {
            if *excluded || !load.is_awake() || !load.accepts(spec) {
                continue;
            }
            let headroom = load.headroom_with(spec, z);
            let is_better = headroom >= 0.0 && best.is_none_or(|(best_headroom, _)| headroom > best_headroom);
            if is_better && self.constraints.allows(instance, host) {
                best = Some((headroom, host));
            }
        }
        best.map(|(_, host)| host)
    }

    /// Returns the most efficient suspended host that can take the instance.
    pub(super) fn best_suspended_host(&self, instance: usize, z: f64) -> Option<usize> {
        let spec = self.instance(instance)?;
        let suspended = self.hosts.iter().enumerate().filter(|(_, load)| !load.is_awake());
        suspended
            .filter(|(_, load)| load.accepts(spec) && load.headroom_with(spec, z) >= 0.0)
            .filter(|(host, _)| self.constraints.allows(instance, *host))
            .min_by(|(_, a), (_, b)| a.watts_per_cpu().total_cmp(&b.watts_per_cpu()))
            .map(|(host, _)| host)
    }

    /// Tentatively migrates the instance from its current host.
    pub(super) fn migrate(&mut self, instance: usize, to: usize, reason: Reason) {
        let Some(spec) = self.instances.get(instance) else {
            return;
        };
        let order = self.next_order;
        let tentative = self.migrations.get(instance).copied().flatten();
        let tentative = tentative.unwrap_or(TentativeMigration {
            from: spec.machine,
            to: spec.machine,
            reason,
            order,
        });
        self.next_order += 1;
        self.transfer(instance, tentative.to, to);
        if let Some(slot) = self.migrations.get_mut(instance) {
            *slot = (to != tentative.from).then_some(TentativeMigration { to, ..tentative });
        }
        if let Some(load) = self.hosts.get_mut(to) {
            load.woken |= !load.resources.awake;
        }
    }

    /// Rolls back the migrations that took these instances off `host`.
    pub(super) fn roll_back(&mut self, instances: &[usize], host: usize, reason: Reason) {
        for &instance in instances.iter().rev() {
            self.migrate(instance, host, reason);
        }
    }

    /// Returns the net migrations in the order they were chosen.
    pub(super) fn moves(&self) -> Vec<Move> {
        let mut chosen: Vec<(usize, Move)> = (self.migrations.iter().enumerate())
            .filter_map(|(instance, tentative)| {
                tentative.map(
                    |TentativeMigration {
                         from,
                         to,
                         reason,
                         order,
                     }| {
                        (
                            order,
                            Move {
                                instance,
                                from,
                                to,
                                reason,
                            },
                        )
                    },
                )
            })
            .collect();
        chosen.sort_unstable_by_key(|(order, _)| *order);
        chosen.into_iter().map(|(_, chosen)| chosen).collect()
    }

    /// Returns the suspended hosts that have received instances.
    pub(super) fn woken_hosts(&self) -> Vec<usize> {
        let woken = self
            .hosts
            .iter()
            .enumerate()
            .filter(|(_, load)| load.woken && !load.residents.is_empty());
        woken.map(|(host, _)| host).collect()
    }

    fn transfer(&mut self, instance: usize, from: usize, to: usize) {
        self.update_totals(instance, from, -1.0);
        self.update_totals(instance, to, 1.0);
        self.constraints.moved(instance, from, to);
    }

    /// Adds the instance to a host's totals (`sign` = 1) or removes it (`sign` = −1).
    fn update_totals(&mut self, index: usize, host: usize, sign: f64) {
        let (Some(instance), Some(load)) = (self.instances.get(index), self.hosts.get_mut(host)) else {
            return;
        };
        load.mean += sign * instance.demand.mean;
        load.variance += sign * instance.demand.deviation * instance.demand.deviation;
        load.memory_free -= sign * instance.memory;
        if sign > 0.0 {
            load.residents.push(index);
        } else {
            load.residents.retain(|&resident| resident != index);
        }
    }
}
