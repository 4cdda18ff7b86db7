//! Sets of instances, as one flag for each instance of the pool.

use crate::Pool;
use crate::state::InstanceIndex;

/// Returns a mask over all of the pool's instances in which `instances` are set.
pub(super) fn instance_mask(pool: &Pool, instances: &[InstanceIndex]) -> Vec<bool> {
    let mut mask = vec![false; pool.instances().len()];
    for instance in instances {
        if let Some(flag) = mask.get_mut(instance.0 as usize) {
            *flag = true;
        }
    }
    mask
}

pub(super) fn in_mask(mask: &[bool], instance: InstanceIndex) -> bool {
    mask.get(instance.0 as usize).copied().unwrap_or(false)
}
