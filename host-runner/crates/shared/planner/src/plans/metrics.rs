//! Pool metrics, host failure assessment, and diagnostics for instances that fit on no host.

use uuid::Uuid;

use super::disks::disks_at_stake;
use super::order::BlockedMigration;
use super::plan::{LeftOut, LeftOutReason, PoolState};
use super::rules::{MigrationRules, mobility};
use crate::inventory::HostState;
use crate::placement::{self, FailureExposure, Policy, RecoveryStatus, StrandedInstance, refusal_shortfall};
use crate::state::{HostIndex, InstanceIndex};
use crate::{Pool, Refusal};

/// Computes summary metrics for the pool.
pub fn pool_state(pool: &Pool) -> PoolState {
    pool_metrics(pool, assess_recovery(pool).verdict)
}

/// Computes summary metrics for the pool from an existing recoverability verdict.
pub(super) fn pool_metrics(pool: &Pool, recovery: RecoveryStatus) -> PoolState {
    let awake = || {
        pool.hosts()
            .map(|(_, entry)| entry)
            .filter(|entry| matches!(entry.state, HostState::Ready | HostState::Draining))
    };
    PoolState {
        mean_load: pool.imbalance().mean(),
        highest_cpu_load: awake().map(|entry| entry.load().cpu).fold(0.0, f64::max),
        imbalance: pool.imbalance().value(),
        recovery,
        disks_at_stake: disks_at_stake(pool),
        power_w: awake().map(|entry| entry.watts(entry.load().cpu)).sum(),
        machines_awake: count(awake()),
        instances_placed: count(pool.instances().filter(|(_, entry)| entry.machine.is_some())),
    }
}

/// Maximum number of placed instances for which every host failure is simulated. At this size the assessment
/// takes about 20 ms, or half a second if every failure strands an instance.
const ASSESSED_INSTANCES_MAX: u32 = 100_000;

/// Result of simulating every single host failure.
#[derive(Debug, Clone)]
pub(super) struct FailureAssessment {
    pub(super) verdict: RecoveryStatus,
    /// Each unrecoverable host with the number of instances it would strand; `None` if not assessed.
    failures: Option<Vec<(HostIndex, u32)>>,
}

impl FailureAssessment {
    /// Returns the totals of unrecoverable failures and stranded instances, if assessed.
    pub(super) fn exposure(&self) -> Option<FailureExposure> {
        let failures = self.failures.as_ref()?;
        Some(FailureExposure::from_stranded_counts(
            failures.iter().map(|(_, stranded)| *stranded),
        ))
    }

    /// Returns whether the unrecoverable failures or stranded instances exceed `allowed`. Returns `false` if
    /// either side was not assessed.
    pub(super) fn is_worse_than(&self, allowed: Option<FailureExposure>) -> bool {
        match (self.exposure(), allowed) {
            (Some(exposure), Some(allowed)) => exposure.is_worse_than(allowed),
            (None, _) | (_, None) => false,
        }
    }

    /// Returns a refusal naming the first host failure that strands more instances than it did `before`.
    pub(super) fn first_worsened_failure(&self, before: &Self, pool: &Pool) -> Option<Refusal> {
        let count = |assessment: &Self, host| {
            let mut failures = assessment.failures.iter().flatten();
            failures
                .find(|(failure, _)| *failure == host)
                .map_or(0, |(_, count)| *count)
        };
        let mut failures = self.failures.iter().flatten();
        let (failure, stranded) = failures.find(|(host, stranded)| *stranded > count(before, *host))?;
        Some(Refusal::BreaksRecovery {
            failure: pool.host(*failure).name.to_string(),
            stranded: *stranded,
        })
    }
}

/// Assesses whether every single host failure is recoverable. Very large pools are not assessed.
pub(super) fn assess_recovery(pool: &Pool) -> FailureAssessment {
    assess_recovery_within(pool, None)
}

/// Like [`assess_recovery`], but stops as soon as the exposure exceeds `allowed`.
pub(super) fn assess_recovery_within(pool: &Pool, allowed: Option<FailureExposure>) -> FailureAssessment {
    if pool.placed() > ASSESSED_INSTANCES_MAX {
        return FailureAssessment {
            verdict: RecoveryStatus::NotJudged,
            failures: None,
        };
    }
    let (verdict, failures) = placement::assess_failures(pool, &Policy::default(), allowed);
    FailureAssessment {
        verdict,
        failures: Some(failures),
    }
}

fn count<T>(items: impl Iterator<Item = T>) -> u32 {
    u32::try_from(items.count()).unwrap_or(u32::MAX)
}

/// Describes an instance that fits on no host, with the host that comes closest.
pub(super) fn describe_stranded(
    pool: &Pool,
    instance: InstanceIndex,
    rules: &MigrationRules,
) -> StrandedInstance {
    let (nearest, mut refusals) = nearest_host(pool, instance, rules);
    let entry = pool.instance(instance);
    if let (Some(current_host), Err(LeftOutReason::Fixed)) = (entry.machine, mobility(entry)) {
        // No host's filters report this: the restriction is the instance's own mobility setting.
        let host = pool.host(current_host).name.to_string();
        refusals.insert(0, Refusal::PinnedElsewhere { machine: host });
    }
    StrandedInstance {
        instance: entry.id,
        name: entry.name.to_string(),
        nearest,
        refusals,
    }
}

/// Describes an unplaced instance: with its intended destination if its migration could not be scheduled,
/// otherwise with the host that comes closest.
pub(super) fn describe_unplaced(
    pool: &Pool,
    instance: InstanceIndex,
    blocked: &[BlockedMigration],
    rules: &MigrationRules,
) -> StrandedInstance {
    let Some(blocked) = blocked.iter().find(|blocked| blocked.instance == instance) else {
        return describe_stranded(pool, instance, rules);
    };
    let entry = pool.instance(instance);
    StrandedInstance {
        instance: entry.id,
        name: entry.name.to_string(),
        nearest: Some(pool.host(blocked.to).id),
        refusals: blocked.refusals.clone(),
    }
}

/// Builds a left-out entry for an instance.
pub(super) fn left_out_instance(pool: &Pool, instance: InstanceIndex, reason: LeftOutReason) -> LeftOut {
    let entry = pool.instance(instance);
    LeftOut {
        instance: Some(entry.id),
        name: Some(entry.name.to_string()),
        reason,
    }
}

/// Returns the host with the smallest shortfall for the instance, and that host's refusals. Skips the
/// instance's own host; ties go to the first host, as in [`placement::diagnose_no_valid_host`].
pub(super) fn nearest_host(
    pool: &Pool,
    instance: InstanceIndex,
    rules: &MigrationRules,
) -> (Option<Uuid>, Vec<Refusal>) {
    let current_host = pool.instance(instance).machine;
    let mut best: Option<(f64, HostIndex, Vec<Refusal>)> = None;
    for (host, _) in pool.hosts().filter(|(host, _)| current_host != Some(*host)) {
        let refusals = rules.refusals(pool, instance, host);
        let shortfall = refusals.iter().map(refusal_shortfall).sum::<f64>();
        if best.as_ref().is_none_or(|(smallest, _, _)| shortfall < *smallest) {
            best = Some((shortfall, host, refusals));
        }
    }
    match best {
        Some((_, host, refusals)) => (Some(pool.host(host).id), refusals),
        None => (None, Vec::new()),
    }
}
