//! Baseline policy that never migrates.

use super::Policy;
use crate::simulation::time::Millis;
use crate::simulation::world::World;

/// First-fit placement without migration. CloudSim calls this policy DVFS.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Stay;

impl Policy for Stay {
    fn place(&mut self, world: &World, instance: usize) -> Option<usize> {
        (0..world.hosts().len()).find(|&host| world.admits_by_nominal_size(host, instance))
    }

    fn decide(&mut self, _: &World, _: Millis) -> Vec<(usize, usize)> {
        Vec::new()
    }
}
