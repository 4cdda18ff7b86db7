//! Constraints on migrations: the placement filters, a CPU limit, instance mobility and the cooldown.

use super::options::CpuLimit;
use super::plan::LeftOutReason;
use crate::inventory::{Activity, Mobility};
use crate::placement::{PlacementRequest, collect_refusals, passes_filters};
use crate::state::{Demand, HostIndex, InstanceEntry, InstanceIndex};
use crate::{Pool, Refusal};

/// Tolerance for floating-point sums, whose last digits depend on the order of addition.
const TOLERANCE_THREADS: f64 = 1e-9;

/// Requirements on a destination host: all placement filters plus a CPU limit.
#[derive(Debug, Clone, Copy)]
pub(super) struct MigrationRules {
    cpu: CpuLimit,
}

impl MigrationRules {
    pub(super) fn new(cpu: CpuLimit) -> Self {
        Self { cpu }
    }

    #[cfg(feature = "optimal")]
    pub(super) fn cpu(&self) -> CpuLimit {
        self.cpu
    }

    /// Returns whether the host can take the instance in the current pool state.
    pub(super) fn fits(&self, pool: &Pool, instance: InstanceIndex, host: HostIndex) -> bool {
        self.has_cpu_for(pool, instance, host)
            && passes_filters(&PlacementRequest::of(pool, instance).on(host))
    }

    /// Returns whether the host, once awake, could take the instance if the CPU limit is ignored.
    pub(super) fn fits_ignoring_cpu(pool: &Pool, instance: InstanceIndex, host: HostIndex) -> bool {
        passes_filters(&PlacementRequest::of(pool, instance).allow_wake(true).on(host))
    }

    /// Returns the reasons why the host cannot take the instance; empty if it can.
    pub(super) fn refusals(&self, pool: &Pool, instance: InstanceIndex, host: HostIndex) -> Vec<Refusal> {
        let mut refusals = collect_refusals(&PlacementRequest::of(pool, instance).on(host));
        refusals.extend(self.cpu_refusal(pool, instance, host));
        refusals
    }

    /// Returns whether the host stays within the CPU limit after taking the instance.
    pub(super) fn has_cpu_for(&self, pool: &Pool, instance: InstanceIndex, host: HostIndex) -> bool {
        self.cpu_use_and_limit(pool, instance, host)
            .is_none_or(|(expected, limit)| expected <= limit + TOLERANCE_THREADS)
    }

    /// Returns whether `demand` is within the CPU limit of a host with `allocatable_threads` allocatable
    /// threads.
    pub(super) fn allows_cpu(&self, demand: Demand, allocatable_threads: f64) -> bool {
        self.cpu.load_max.is_none_or(|load_max| {
            demand.with_margin(self.cpu.deviations) <= load_max * allocatable_threads + TOLERANCE_THREADS
        })
    }

    fn cpu_refusal(&self, pool: &Pool, instance: InstanceIndex, host: HostIndex) -> Option<Refusal> {
        let (expected, limit) = self.cpu_use_and_limit(pool, instance, host)?;
        if expected <= limit + TOLERANCE_THREADS {
            return None;
        }
        Some(Refusal::too_busy(
            expected,
            limit,
            pool.host(host).offered_threads,
        ))
    }

    /// Returns the host's expected CPU use with the instance and its limit, both in threads, or `None` if no
    /// limit applies.
    fn cpu_use_and_limit(&self, pool: &Pool, instance: InstanceIndex, host: HostIndex) -> Option<(f64, f64)> {
        let instance_entry = pool.instance(instance);
        let load_max = self.cpu.load_max?;
        if instance_entry.activity == Activity::Stopped {
            return None;
        }
        let host_entry = pool.host(host);
        let mut demand = host_entry.demand;
        demand.add(instance_entry.demand);
        let expected = demand.with_margin(self.cpu.deviations);
        Some((expected, load_max * host_entry.offered_threads))
    }
}

/// Returns how an assigned instance can be migrated, or why it cannot.
pub(super) fn mobility(instance: &InstanceEntry) -> Result<Mobility, LeftOutReason> {
    if instance.asked.pin.is_some() {
        return Err(LeftOutReason::Pinned);
    }
    match (instance.asked.mobility, instance.activity) {
        (Mobility::Fixed | Mobility::Unknown, _) => Err(LeftOutReason::Fixed),
        (Mobility::Live, Activity::Running) => Ok(Mobility::Live),
        (Mobility::Live, Activity::Stopped) | (Mobility::Cold, _) => Ok(Mobility::Cold),
    }
}

/// Returns an affinity rule that the instance's current host violates, because the instance was placed by
/// other means or the rule is newer. Other refusals are ignored: a host's capacity shrinking under a running
/// instance is no reason to migrate it.
pub(super) fn violated_affinity(pool: &Pool, instance: InstanceIndex) -> Option<Refusal> {
    let entry = pool.instance(instance);
    entry.asked.hard_affinities().next()?;
    let request = PlacementRequest::of(pool, instance);
    collect_refusals(&request.on(entry.machine?))
        .into_iter()
        .find(|refusal| {
            matches!(
                refusal,
                Refusal::NotApart { .. }
                    | Refusal::NotTogether { .. }
                    | Refusal::TagMissing { .. }
                    | Refusal::TagForbidden { .. }
                    | Refusal::SiteWrong { .. }
                    | Refusal::SiteForbidden { .. }
            )
        })
}

/// Returns the instance's remaining cooldown in seconds, or `None` if it may be migrated again. A migration
/// time in the future, caused by clock skew, counts as now.
pub(super) fn cooldown_remaining_s(instance: &InstanceEntry, now_s: i64, cooldown_s: u32) -> Option<u32> {
    let elapsed = now_s.saturating_sub(instance.moved_at_s?).max(0);
    let remaining = i64::from(cooldown_s).saturating_sub(elapsed);
    u32::try_from(remaining).ok().filter(|remaining| *remaining > 0)
}
