//! Per-migration N+1 check for the local search: no migration may make more host failures unrecoverable or
//! strand more instances.

use std::collections::{BTreeMap, BTreeSet};

use crate::Pool;
use crate::placement::{FailureExposure, Policy, Recoverability};
use crate::state::{HostIndex, InstanceIndex};

/// Maximum number of unrecoverable failures, each of which is rechecked on every migration. Beyond this the
/// search runs unchecked, and the plan is truncated afterwards if it harms recoverability.
const UNRECOVERABLE_FAILURES_MAX: u32 = 64;

/// Maximum number of placed instances. Checking a migration re-evaluates every failure that relies on the
/// destination's capacity, and each of those scans the entire pool.
const PLACED_INSTANCES_MAX: u32 = 200;

/// Number of rejected destinations after which an instance is skipped for the rest of the round.
const REJECTIONS_PER_INSTANCE_MAX: u32 = 4;

/// Maximum number of rejections in one search. Each costs the evaluation of several failures.
const REJECTIONS_MAX: u32 = 400;

pub(super) struct RecoveryCheck {
    recoverability: Recoverability,
    exposure_max: FailureExposure,
    rejected: BTreeSet<(InstanceIndex, HostIndex)>,
    rejection_counts: BTreeMap<InstanceIndex, u32>,
    rejections_left: u32,
}

impl RecoveryCheck {
    /// Creates a check that limits the failure exposure to `exposure_max`. Returns `None` if checking each
    /// migration would be too expensive.
    pub(super) fn new(pool: &Pool, exposure_max: FailureExposure) -> Option<Self> {
        if exposure_max.failures > UNRECOVERABLE_FAILURES_MAX || pool.placed() > PLACED_INSTANCES_MAX {
            return None;
        }
        let recoverability = Recoverability::new(pool, &Policy::default()).without_backtracking();
        Some(Self {
            // Without backtracking the check may overestimate the exposure, so the limit must cover its own
            // starting value.
            exposure_max: exposure_max.max_per_field(recoverability.exposure()),
            recoverability,
            rejected: BTreeSet::new(),
            rejection_counts: BTreeMap::new(),
            rejections_left: REJECTIONS_MAX,
        })
    }

    /// Clears the round's rejections, because the pool has changed.
    pub(super) fn start_round(&mut self) {
        self.rejected.clear();
        self.rejection_counts.clear();
    }

    /// Returns whether the migration was already rejected or a rejection limit has been reached.
    pub(super) fn is_rejected(&self, instance: InstanceIndex, to: HostIndex) -> bool {
        self.rejections_left == 0
            || self
                .rejection_counts
                .get(&instance)
                .is_some_and(|count| *count >= REJECTIONS_PER_INSTANCE_MAX)
            || self.rejected.contains(&(instance, to))
    }

    /// Returns whether applying all of these migrations stays within the exposure limit. Records them as
    /// applied if so, and as rejected otherwise.
    pub(super) fn try_admit(&mut self, pool: &Pool, migrations: &[(InstanceIndex, HostIndex)]) -> bool {
        if self.rejections_left == 0 {
            return false;
        }
        for (instance, to) in migrations {
            self.recoverability.assign(pool, *instance, *to);
        }
        if !self.recoverability.exposure().is_worse_than(self.exposure_max) {
            return true;
        }
        for (instance, _) in migrations {
            if let Some(source) = pool.instance(*instance).machine {
                self.recoverability.assign(pool, *instance, source);
            }
        }
        self.rejections_left -= 1;
        if let &[(instance, to)] = migrations {
            self.rejected.insert((instance, to));
            *self.rejection_counts.entry(instance).or_default() += 1;
        }
        false
    }

    /// Records a mandatory migration and raises the exposure limit to cover its effect.
    pub(super) fn force(&mut self, pool: &Pool, instance: InstanceIndex, to: HostIndex) {
        self.record(pool, instance, to);
        self.exposure_max = self.exposure_max.max_per_field(self.recoverability.exposure());
    }

    /// Records a migration, whether or not it was checked.
    pub(super) fn record(&mut self, pool: &Pool, instance: InstanceIndex, to: HostIndex) {
        if self.recoverability.host_of(instance) != Some(to) {
            self.recoverability.assign(pool, instance, to);
        }
    }
}
