//! Determines the reason for each migration in a drain or recovery plan.

use super::draft::MigrationContext;
use super::masks::{in_mask, instance_mask};
use super::plan::MoveReason;
use crate::Pool;
use crate::state::InstanceIndex;

/// Distinguishes the required migrations from those that free capacity for them.
#[derive(Debug)]
pub(super) struct ReasonClassifier {
    to_place: Vec<bool>,
    reason: MoveReason,
    /// For each host, the incoming instance for which others are evicted. Instances that had to be placed
    /// take precedence.
    incoming: Vec<Option<InstanceIndex>>,
    /// Mask of the instances whose host differs between the start and the goal.
    migrating: Vec<bool>,
}

impl ReasonClassifier {
    /// Creates a classifier from the start and goal placements. The instances in `to_place` migrate for
    /// `reason`.
    pub(super) fn new(start: &Pool, goal: &Pool, to_place: &[InstanceIndex], reason: MoveReason) -> Self {
        let to_place = instance_mask(start, to_place);
        let incoming = goal
            .hosts()
            .map(|(host, entry)| {
                entry
                    .instances
                    .iter()
                    .copied()
                    .filter(|instance| start.instance(*instance).machine != Some(host))
                    .min_by_key(|instance| (!in_mask(&to_place, *instance), *instance))
            })
            .collect();
        let migrating = start
            .instances()
            .map(|(index, entry)| entry.machine != goal.instance(index).machine)
            .collect();
        Self {
            to_place,
            reason,
            incoming,
            migrating,
        }
    }

    pub(super) fn classify(&self, context: &MigrationContext<'_>) -> MoveReason {
        if in_mask(&self.to_place, context.migration.instance) {
            return self.reason.clone();
        }
        let incoming = context
            .from
            .filter(|_| in_mask(&self.migrating, context.migration.instance))
            .and_then(|from| self.incoming.get(from.0 as usize).copied().flatten());
        match incoming {
            Some(instance) => MoveReason::MakesRoom {
                instance: context.pool.instance(instance).id,
            },
            None => MoveReason::Balance { gain: context.gain },
        }
    }
}
