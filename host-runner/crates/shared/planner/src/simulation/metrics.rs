//! Energy and SLA metrics of a simulation run.

use serde::{Deserialize, Serialize};

use super::time::Millis;
use super::world::World;

const JOULES_PER_KWH: f64 = 3.6e6;

/// Aggregate metrics of a run.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
pub struct Totals {
    /// Energy used by all hosts, in kWh.
    pub energy_kwh: f64,
    /// Number of migrations started.
    pub migrations: u64,
    /// SLA violation time per active host: the time that hosts could not meet their CPU demand ÷ their total
    /// active time.
    pub slatah: f64,
    /// Performance degradation due to migrations: MIPS·s withheld from migrating instances ÷ total MIPS·s
    /// demanded.
    pub pdm: f64,
    /// Combined SLA violation: `slatah` × `pdm`.
    pub slav: f64,
    /// Number of times a host was suspended. A host that is never used counts once.
    pub host_shutdowns: u64,
    /// CPU demand that was not met, for any reason ÷ total demand.
    pub withheld: f64,
    /// Total time that instances spent waiting for a host, in seconds.
    pub waiting_s: f64,
    /// Time-weighted mean number of active hosts.
    pub active_machines: f64,
}

/// Integrates the metrics over time, from one sample of the world to the next.
#[derive(Debug, Clone, Default)]
pub(super) struct MetricsAccumulator {
    energy_j: f64,
    active_s: f64,
    overloaded_s: f64,
    demand: f64,
    withheld: f64,
    withheld_migrating: f64,
    waiting_s: f64,
    elapsed_s: f64,
    migrations: u64,
    shutdowns: u64,
    watts: Vec<f64>,
    awake: Vec<bool>,
}

impl MetricsAccumulator {
    /// Creates an accumulator with all hosts awake.
    pub(super) fn new(host_count: usize) -> Self {
        Self {
            watts: vec![0.0; host_count],
            awake: vec![true; host_count],
            ..Self::default()
        }
    }

    /// Accumulates CPU and waiting metrics over `elapsed`. `world` must still be in its state from the
    /// previous sample.
    pub(super) fn accumulate_usage(&mut self, world: &World, elapsed: Millis) {
        let elapsed_s = elapsed.seconds();
        self.elapsed_s += elapsed_s;
        for (_, host) in world.hosts() {
            if host.is_active() {
                self.active_s += elapsed_s;
            }
            if host.short {
                self.overloaded_s += elapsed_s;
            }
        }
        for (_, guest) in world.instances() {
            if !guest.alive {
                continue;
            }
            self.demand += guest.asked * elapsed_s;
            let withheld = (guest.asked - guest.given) * elapsed_s;
            self.withheld += withheld;
            if guest.migration.is_some() {
                self.withheld_migrating += withheld;
            }
            if guest.machine.is_none() {
                self.waiting_s += elapsed_s;
            }
        }
    }

    /// Accumulates the energy used since the last [`Self::record_power_state`], by the trapezoidal rule. Must
    /// be called before events change the world.
    pub(super) fn accumulate_energy(&mut self, world: &World, elapsed: Millis) {
        let half = elapsed.seconds() / 2.0;
        for ((before, now), awake) in self.watts.iter().zip(watts_per_host(world)).zip(&self.awake) {
            if *awake {
                self.energy_j += (before + now) * half;
            }
        }
    }

    /// Records each host's power draw and awake state after a change to the world, and counts suspensions.
    pub(super) fn record_power_state(&mut self, world: &World) {
        self.watts.clear();
        self.watts.extend(watts_per_host(world));
        for ((_, host), awake) in world.hosts().zip(&mut self.awake) {
            if *awake && !host.is_active() {
                self.shutdowns += 1;
            }
            *awake = host.is_active();
        }
    }

    pub(super) fn count_migration(&mut self) {
        self.migrations += 1;
    }

    /// Returns the current power draw of all hosts, in watts.
    pub(super) fn total_watts(&self) -> f64 {
        self.watts.iter().sum()
    }

    pub(super) fn migrations(&self) -> u64 {
        self.migrations
    }

    pub(super) fn energy_kwh(&self) -> f64 {
        self.energy_j / JOULES_PER_KWH
    }

    pub(super) fn totals(&self) -> Totals {
        let slatah = ratio(self.overloaded_s, self.active_s);
        let pdm = ratio(self.withheld_migrating, self.demand);
        Totals {
            energy_kwh: self.energy_kwh(),
            migrations: self.migrations,
            slatah,
            pdm,
            slav: slatah * pdm,
            host_shutdowns: self.shutdowns,
            withheld: ratio(self.withheld, self.demand),
            waiting_s: self.waiting_s,
            active_machines: ratio(self.active_s, self.elapsed_s),
        }
    }
}

fn watts_per_host(world: &World) -> impl Iterator<Item = f64> {
    world.hosts().map(|(spec, host)| {
        if host.is_active() {
            spec.power.watts(host.used / spec.mips())
        } else {
            0.0
        }
    })
}

fn ratio(part: f64, total: f64) -> f64 {
    if total > 0.0 { part / total } else { 0.0 }
}
