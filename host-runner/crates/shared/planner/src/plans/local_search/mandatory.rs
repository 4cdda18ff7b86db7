//! Mandatory migrations, made regardless of the imbalance: fixing violated affinity rules and relieving hosts
//! that are expected to run out of CPU.

use super::{HostScope, LocalSearch, is_overloaded};
use crate::plans::rules::violated_affinity;
use crate::state::{HostIndex, InstanceIndex};

impl LocalSearch<'_> {
    /// Migrates each instance that violates an affinity rule, if another host can take it.
    pub(super) fn fix_affinity_violations(&mut self) {
        let instances: Vec<InstanceIndex> = self.pool.instances().map(|(index, _)| index).collect();
        for instance in instances {
            if self.migrations_left == 0 {
                return;
            }
            if !self.is_migratable(instance) || violated_affinity(&self.pool, instance).is_none() {
                continue;
            }
            self.fix_affinity_violation(instance);
        }
    }

    /// Migrates the instance to the best host that preserves recoverability, or else to the best host
    /// overall.
    fn fix_affinity_violation(&mut self, instance: InstanceIndex) {
        while let Some((_, to)) = self.best_destination(instance, HostScope::NotRejected) {
            if self.preserves_recovery(&[(instance, to)]) {
                self.assign(instance, to);
                return;
            }
        }
        if let Some((_, to)) = self.best_destination(instance, HostScope::All) {
            self.force_assign(instance, to);
        }
    }

    /// Migrates instances off each overloaded host until it is no longer overloaded or no instance can leave.
    pub(super) fn relieve_overloaded_hosts(&mut self) {
        let mut overloaded: Vec<HostIndex> = self
            .loads
            .iter()
            .map(|row| row.host)
            .filter(|host| is_overloaded(&self.pool, *host, self.options))
            .collect();
        overloaded.sort_by(|a, b| {
            let load = |host: &HostIndex| self.pool.host(*host).load().cpu;
            load(b).total_cmp(&load(a)).then(a.cmp(b))
        });
        for host in overloaded {
            while self.migrations_left > 0 && is_overloaded(&self.pool, host, self.options) {
                if let Some((instance, to)) = self.best_relief(host, HostScope::NotRejected) {
                    if self.preserves_recovery(&[(instance, to)]) {
                        self.assign(instance, to);
                    }
                } else if let Some((instance, to)) = self.best_relief(host, HostScope::All) {
                    self.force_assign(instance, to);
                } else {
                    break;
                }
            }
        }
    }

    /// Among the migrations that reduce this host's CPU load, returns the one that leaves the pool most
    /// balanced.
    fn best_relief(&self, host: HostIndex, scope: HostScope) -> Option<(InstanceIndex, HostIndex)> {
        let mut best: Option<(f64, InstanceIndex, HostIndex)> = None;
        for instance in self.migratable_on(host) {
            if self.pool.instance(instance).demand.mean <= 0.0 {
                continue;
            }
            let Some((gain, to)) = self.best_destination(instance, scope) else {
                continue;
            };
            if best.is_none_or(|(best_gain, _, _)| gain > best_gain) {
                best = Some((gain, instance, to));
            }
        }
        best.map(|(_, instance, to)| (instance, to))
    }
}
