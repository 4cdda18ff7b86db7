//! The result of a simulation run: aggregate metrics and a time series.

use serde::{Deserialize, Serialize};

use super::metrics::{MetricsAccumulator, Totals};
use super::time::Millis;
use super::world::World;

/// The result of one run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Report {
    /// Number of hosts.
    pub machines: usize,
    /// Number of instances, including any scheduled to arrive after the run ends.
    pub instances: usize,
    /// Aggregate metrics.
    pub totals: Totals,
    /// The pool's state after each decision, in time order.
    pub series: Vec<Point>,
}

/// The pool's state after one decision.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Point {
    /// Time since the start of the run.
    pub at: Millis,
    /// Power draw of all hosts, in watts.
    pub watts: f64,
    /// Total CPU demand, in MIPS.
    pub asked_mips: f64,
    /// CPU capacity of the awake hosts, in MIPS.
    pub awake_mips: f64,
    /// Number of awake hosts.
    pub active_machines: u32,
    /// Number of hosts that cannot meet their CPU demand.
    pub short_machines: u32,
    /// Number of instances waiting for a host.
    pub waiting: u32,
    /// Cumulative number of migrations.
    pub migrations: u64,
    /// Cumulative energy, in kWh.
    pub energy_kwh: f64,
}

impl Point {
    pub(super) fn capture(world: &World, metrics: &MetricsAccumulator, at: Millis) -> Self {
        let awake = || world.hosts().filter(|(_, host)| host.is_active());
        let alive = || {
            world
                .instances()
                .map(|(_, guest)| guest)
                .filter(|guest| guest.alive)
        };
        Self {
            at,
            watts: metrics.total_watts(),
            asked_mips: alive().map(|guest| guest.asked).sum(),
            awake_mips: awake().map(|(spec, _)| spec.mips()).sum(),
            active_machines: saturating_count(awake()),
            short_machines: saturating_count(awake().filter(|(_, host)| host.short)),
            waiting: saturating_count(alive().filter(|guest| guest.machine.is_none())),
            migrations: metrics.migrations(),
            energy_kwh: metrics.energy_kwh(),
        }
    }
}

fn saturating_count<T>(items: impl Iterator<Item = T>) -> u32 {
    u32::try_from(items.count()).unwrap_or(u32::MAX)
}
