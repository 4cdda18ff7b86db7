//! Per-resource host load, and the imbalance metric that rebalancing minimizes.

use serde::{Deserialize, Serialize};
use ts_rs::TS;

/// Load of a host or pool as a fraction of allocatable capacity: 0 is idle and 1 is full. CPU load can exceed
/// 1 when overcommitted.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize, TS)]
pub struct Load {
    /// Predicted CPU demand over allocatable threads.
    pub cpu: f64,
    /// Allocated over allocatable memory.
    pub memory: f64,
    /// Allocated over allocatable disk space; 0 if the host has none.
    pub disk: f64,
}

impl Load {
    /// Returns `[cpu, memory, disk]`.
    pub fn dimensions(self) -> [f64; 3] {
        [self.cpu, self.memory, self.disk]
    }

    /// Returns the highest of the three loads.
    pub fn highest(self) -> f64 {
        self.cpu.max(self.memory).max(self.disk)
    }
}

/// Load imbalance across hosts: the weighted sum of the standard deviations of CPU, memory and disk load. 0
/// is perfectly balanced.
///
/// Stored as running sums, so updating one host takes constant time.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct Imbalance {
    hosts: u32,
    sums: [f64; 3],
    squares: [f64; 3],
}

impl Imbalance {
    /// Weights of CPU, memory and disk. Disk weighs least: it is rarely migrated, and its imbalance does the
    /// least harm.
    pub const WEIGHTS: [f64; 3] = [0.4, 0.4, 0.2];

    /// Adds a host's load.
    pub fn add(&mut self, load: Load) {
        self.hosts = self.hosts.saturating_add(1);
        self.accumulate(load, 1.0);
    }

    /// Removes a host. `load` must be the load last recorded for it.
    pub fn remove(&mut self, load: Load) {
        self.hosts = self.hosts.saturating_sub(1);
        self.accumulate(load, -1.0);
    }

    /// Returns the number of hosts included.
    pub fn hosts(&self) -> u32 {
        self.hosts
    }

    /// Replaces a host's recorded load.
    pub fn change(&mut self, before: Load, after: Load) {
        self.accumulate(before, -1.0);
        self.accumulate(after, 1.0);
    }

    fn accumulate(&mut self, load: Load, sign: f64) {
        for ((sum, square), value) in self.sums.iter_mut().zip(&mut self.squares).zip(load.dimensions()) {
            *sum += sign * value;
            *square += sign * value * value;
        }
    }

    /// Returns the mean load over all hosts.
    pub fn mean(&self) -> Load {
        if self.hosts == 0 {
            return Load::default();
        }
        let count = f64::from(self.hosts);
        let [cpu, memory, disk] = self.sums.map(|sum| sum / count);
        Load { cpu, memory, disk }
    }

    /// Returns the standard deviations of CPU, memory and disk load.
    pub fn deviations(&self) -> [f64; 3] {
        if self.hosts == 0 {
            return [0.0; 3];
        }
        let count = f64::from(self.hosts);
        let mut deviations = [0.0; 3];
        for (deviation, (sum, square)) in deviations.iter_mut().zip(self.sums.iter().zip(self.squares)) {
            let mean = sum / count;
            // Rounding can make the variance slightly negative.
            *deviation = (square / count - mean * mean).max(0.0).sqrt();
        }
        deviations
    }

    /// Returns the imbalance, which a balance plan minimizes.
    pub fn value(&self) -> f64 {
        self.deviations()
            .iter()
            .zip(Self::WEIGHTS)
            .map(|(deviation, weight)| deviation * weight)
            .sum()
    }
}
