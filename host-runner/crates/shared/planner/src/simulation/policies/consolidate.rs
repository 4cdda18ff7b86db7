//! Millpond's own policy: runs [`crate::consolidation`] inside the simulator.

use serde::{Deserialize, Serialize};

use super::Policy;
use crate::consolidation::{
    Constraints, DemandParameters, HostResources, Instance, Parameters, consolidate, estimate_demand,
};
use crate::simulation::time::Millis;
use crate::simulation::world::{Guest, HISTORY_MIN, Host, HostSpec, InstanceSpec, MemoryMode, World};

/// Settings of the [`Consolidate`] policy.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Settings {
    /// Parameters of demand estimation.
    pub demand: DemandParameters,
    /// Overload threshold and CPU headroom.
    pub plan: Parameters,
    /// Minimum time between migrations of an instance, in seconds.
    pub cooldown_s: u64,
}

/// The values that [`crate::simulation::tune`] selected on the PlanetLab days; see
/// `docs/decisions/0009-planetlab-policy.md`.
impl Default for Settings {
    fn default() -> Self {
        Self {
            demand: DemandParameters {
                fast_half_life: 2.0,
                slow_half_life: 36.0,
                fast_share: 0.6,
                prior_deviation: 0.1,
                prior_samples: 3.0,
            },
            plan: Parameters {
                hot: 0.9,
                relief_z: 0.5,
                pack_z: 1.0,
            },
            cooldown_s: 1800,
        }
    }
}

/// Policy that runs a consolidation pass at every decision.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Consolidate {
    settings: Settings,
}

impl Consolidate {
    /// Creates the policy with the given settings.
    pub fn new(settings: Settings) -> Self {
        Self { settings }
    }
}

impl Policy for Consolidate {
    /// Prefers an awake host, then the most efficient one, then the one with the least free memory.
    fn place(&mut self, world: &World, instance: usize) -> Option<usize> {
        let rank = |(index, (spec, host)): &(usize, (&HostSpec, &Host))| {
            let watts_per_mips = spec.power.full_watts() / spec.mips();
            (!host.is_active(), watts_per_mips, world.memory_free_mb(*index))
        };
        (world.hosts().enumerate())
            .filter(|(index, _)| world.admits_by_nominal_size(*index, instance))
            .min_by(|a, b| {
                let (a, b) = (rank(a), rank(b));
                a.0.cmp(&b.0).then(a.1.total_cmp(&b.1)).then(a.2.total_cmp(&b.2))
            })
            .map(|(index, _)| index)
    }

    fn decide(&mut self, world: &World, now: Millis) -> Vec<(usize, usize)> {
        let enforce_memory = world.memory_mode() == MemoryMode::Memory;
        let hosts: Vec<HostResources> = world
            .hosts()
            .map(|(spec, host)| host_input(spec, host, enforce_memory))
            .collect();
        let not_migrating = world
            .instances()
            .enumerate()
            .filter_map(|(index, (spec, guest))| {
                let host_index = guest.machine.filter(|_| guest.migration.is_none())?;
                Some((index, self.instance_input(spec, guest, host_index, now)))
            });
        let (indices, instances): (Vec<usize>, Vec<Instance>) = not_migrating.unzip();
        let mut constraint = CoreSpeedConstraint::new(world, &indices);
        let outcome = consolidate(&hosts, &instances, &self.settings.plan, &mut constraint);
        let moves = outcome.moves.into_iter();
        moves
            .filter_map(|migration| Some((*indices.get(migration.instance)?, migration.to)))
            .collect()
    }
}

impl Consolidate {
    fn instance_input(&self, spec: &InstanceSpec, guest: &Guest, host_index: usize, now: Millis) -> Instance {
        let cooldown = Millis::from_seconds(self.settings.cooldown_s);
        Instance {
            machine: host_index,
            demand: estimate_demand(guest.history(HISTORY_MIN), spec.mips(), &self.settings.demand),
            memory: spec.memory_mb,
            movable: guest.moved_at.is_none_or(|moved_at| now - moved_at >= cooldown),
        }
    }
}

fn host_input(spec: &HostSpec, host: &Host, enforce_memory: bool) -> HostResources {
    HostResources {
        cpu: spec.mips(),
        memory: if enforce_memory {
            spec.memory_mb
        } else {
            f64::INFINITY
        },
        full_watts: spec.power.full_watts(),
        awake: host.is_active(),
        open: !host.failed,
    }
}

/// Rejects hosts whose cores are slower than the instance's peak demand per vCPU.
struct CoreSpeedConstraint {
    core_mips: Vec<f64>,
    peak_vcpu_mips: Vec<f64>,
}

impl CoreSpeedConstraint {
    fn new(world: &World, indices: &[usize]) -> Self {
        let peak_per_vcpu = |index: &usize| {
            let (spec, guest) = world.instance(*index)?;
            let peak = guest.history(HISTORY_MIN).iter().copied().fold(0.0, f64::max);
            Some(peak / f64::from(spec.vcpus))
        };
        Self {
            core_mips: world.hosts().map(|(spec, _)| spec.core_mips).collect(),
            peak_vcpu_mips: indices
                .iter()
                .map(|index| peak_per_vcpu(index).unwrap_or_default())
                .collect(),
        }
    }
}

impl Constraints for CoreSpeedConstraint {
    fn allows(&self, instance: usize, host: usize) -> bool {
        match (self.peak_vcpu_mips.get(instance), self.core_mips.get(host)) {
            (Some(peak_vcpu_mips), Some(core_mips)) => peak_vcpu_mips <= core_mips,
            _ => false,
        }
    }
}
