//! The resource model: how traffic is shared among instances and CPU time among the instances of a host, and
//! the latency, downtime and energy that result.

use super::PracticePool;
use super::host::Host;
use super::instance::Instance;
use super::meters::{Gauge, percent};
use crate::snapshot::{RunState, Sample};

/// Response time of an idle instance.
const SERVICE_TIME_MS: f64 = 20.0;
/// Response time of a saturated instance, which drops the requests that it cannot serve.
const LATENCY_MS_MAX: f64 = 2_000.0;
/// A smaller deficit is rounding error.
const NEGLIGIBLE_THREADS: f64 = 1e-6;

/// Measurements of the whole pool.
#[derive(Debug, Clone, Default)]
pub(super) struct PoolMeters {
    pub watts: Gauge,
    pub powered_on: Gauge,
    /// Hardware threads of the hosts that are on.
    pub available_threads: Gauge,
    pub demanded_threads: Gauge,
    pub used_threads: Gauge,
    pub stolen_threads: Gauge,
    pub migrations: u32,
    pub failovers: u32,
    pub deleted_downtime_s: u32,
}

/// Sums over the instances of a group.
#[derive(Debug, Clone, Copy, Default)]
struct GroupUsage {
    powered_on: f64,
    serving_vcpus: f64,
    served_threads: f64,
    /// Latencies, weighted by the traffic served.
    weighted_latency_ms: f64,
}

fn is_serving(instance: &Instance, host: &Host) -> bool {
    instance.state == RunState::Running && host.is_reachable()
}

/// Returns the mean response time of an M/M/1 queue.
fn latency_ms(utilization: f64) -> f64 {
    SERVICE_TIME_MS / (1.0 - utilization).max(SERVICE_TIME_MS / LATENCY_MS_MAX)
}

impl PracticePool {
    /// Recomputes the usage figures if anything that they depend on has changed.
    pub(super) fn refresh_usage(&mut self) {
        if std::mem::take(&mut self.is_usage_stale) {
            let mut groups = vec![GroupUsage::default(); self.groups.len()];
            self.distribute_demand(&mut groups);
            self.supply_demand(&mut groups);
            self.meter_groups(&groups);
            self.meter_pool();
        }
    }

    /// Divides each group's traffic among its serving instances, and sums the demand on each host.
    fn distribute_demand(&mut self, groups: &mut [GroupUsage]) {
        for instance in self.instances.values() {
            let Some(group) = instance.group else { continue };
            groups[group].powered_on += f64::from(instance.is_powered_on());
            if is_serving(instance, &self.hosts[&instance.host]) {
                groups[group].serving_vcpus += instance.vcpus();
            }
        }
        for host in self.hosts.values_mut() {
            host.demanded_threads = 0.0;
        }
        for instance in self.instances.values_mut() {
            let Some(host) = self.hosts.get_mut(&instance.host) else {
                continue;
            };
            let is_serving = is_serving(instance, host);
            instance.traffic_threads = instance.group.filter(|_| is_serving).map_or(0.0, |group| {
                self.groups[group].demand.value() * instance.vcpus() / groups[group].serving_vcpus
            });
            host.demanded_threads += instance.demanded_threads();
            let is_down = instance.should_run() && !is_serving && !instance.is_starting;
            instance.downtime.set_running(is_down, self.now_s);
        }
    }

    /// Divides each host's CPU time in proportion to the demands, and sums the traffic that is served with it.
    fn supply_demand(&mut self, groups: &mut [GroupUsage]) {
        for instance in self.instances.values_mut() {
            let share = self.hosts[&instance.host].supplied_share();
            instance.used_threads = instance.demanded_threads() * share;
            let Some(group) = instance.group.filter(|_| instance.traffic_threads > 0.0) else {
                continue;
            };
            let offered = instance.own_threads + instance.traffic_threads;
            let served = instance.used_threads * instance.traffic_threads / offered;
            // An instance that gets less than it asks for is saturated, however many vCPUs it has.
            let utilization = if share < 1.0 {
                1.0
            } else {
                offered / instance.vcpus()
            };
            groups[group].served_threads += served;
            groups[group].weighted_latency_ms += served * latency_ms(utilization);
        }
    }

    fn meter_groups(&mut self, usages: &[GroupUsage]) {
        for (group, usage) in self.groups.iter_mut().zip(usages) {
            let deficit = group.demand.value() - usage.served_threads;
            let is_short = deficit > NEGLIGIBLE_THREADS;
            group
                .dropped
                .set(if is_short { deficit } else { 0.0 }, self.now_s);
            group.shortfall.set_running(is_short, self.now_s);
            group.powered_on.set(usage.powered_on, self.now_s);
            group.latency_ms =
                (usage.served_threads > 0.0).then(|| usage.weighted_latency_ms / usage.served_threads);
        }
    }

    fn meter_pool(&mut self) {
        let (meters, now_s) = (&mut self.meters, self.now_s);
        let sum = |value: fn(&Host) -> f64| self.hosts.values().fold(0.0, |sum, host| sum + value(host));
        meters.watts.set(sum(Host::watts), now_s);
        let available = sum(|host| if host.is_on() { host.threads() } else { 0.0 });
        meters.available_threads.set(available, now_s);
        meters
            .demanded_threads
            .set(sum(|host| host.demanded_threads), now_s);
        meters.used_threads.set(sum(Host::used_threads), now_s);
        let stolen = sum(|host| host.demanded_threads - host.used_threads());
        meters.stolen_threads.set(stolen, now_s);
        let powered_on = self
            .instances
            .values()
            .filter(|instance| instance.is_powered_on());
        meters
            .powered_on
            .set(powered_on.fold(0.0, |count, _| count + 1.0), now_s);
    }

    pub(super) fn record_sample(&mut self) {
        let (mut allocated_mib, mut running_instances) = (0.0, 0);
        for instance in self.instances.values() {
            let host = &self.hosts[&instance.host];
            if host.is_on() {
                allocated_mib += f64::from(instance.allocated_memory_mib());
            }
            running_instances += u32::from(is_serving(instance, host));
        }
        let hosts_on = self.hosts.values().filter(|host| host.is_on());
        let memory_mib = hosts_on.map(|host| f64::from(host.config.memory_mib)).sum();
        let (mut served, mut weighted_latency_ms) = (0.0, 0.0);
        for group in &self.groups {
            if let Some(latency_ms) = group.latency_ms {
                served += group.served_threads();
                weighted_latency_ms += group.served_threads() * latency_ms;
            }
        }
        let meters = &self.meters;
        self.samples.push(Sample {
            at_s: self.now_s,
            cpu_utilization_percent: percent(meters.used_threads.value(), meters.available_threads.value()),
            cpu_steal_percent: percent(meters.stolen_threads.value(), meters.demanded_threads.value()),
            memory_percent: percent(allocated_mib, memory_mib),
            latency_ms: (served > 0.0).then(|| weighted_latency_ms / served),
            watts: meters.watts.value(),
            running_instances,
        });
    }
}
