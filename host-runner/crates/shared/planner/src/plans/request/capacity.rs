//! Questions about capacity: where a new instance fits, and which host failures the pool tolerates.

use uuid::Uuid;

use super::{HostFailureReport, ReserveViolation, pool_of};
use crate::Refusal;
use crate::inventory::{Inventory, InventoryError, Requirements};
use crate::placement::{
    PlacementPreview, PlacementRequest, Policy, Recoverability, RecoveryStatus, best_hosts, evaluate_hosts,
    n_plus_one,
};
use crate::plans::disks_at_stake;

/// Number of hosts, best first, that are checked for their effect on failover capacity.
const RESERVE_CHECK_HOSTS_MAX: usize = 64;

/// Evaluates every host for an instance, and identifies the best.
///
/// # Errors
/// Fails if the inventory is invalid.
pub fn placement_preview(
    inventory: &Inventory,
    needs: &Requirements,
    policy: &Policy,
) -> Result<PlacementPreview, InventoryError> {
    let mut pool = pool_of(inventory)?;
    let requirements = pool.resolve(needs);
    let mut preview = evaluate_hosts(&PlacementRequest::new(&pool, &requirements), policy);
    for result in &mut preview.verdicts {
        // Other refusals are unreliable for an unreachable host, because its state is unknown.
        if result.refusals.contains(&Refusal::Unreachable) {
            result.refusals = vec![Refusal::Unreachable];
        }
    }
    Ok(preview)
}

/// Runs the N+1 check: whether the remaining hosts could absorb the failure of any one host, and which disks
/// would be at risk.
///
/// # Errors
/// Fails if the inventory is invalid.
pub fn host_failure_report(
    inventory: &Inventory,
    policy: &Policy,
) -> Result<HostFailureReport, InventoryError> {
    let pool = pool_of(inventory)?;
    Ok(HostFailureReport {
        recovery: match n_plus_one(&pool, policy) {
            // An empty single host is trivially recoverable, but there is no other host to fail over to.
            RecoveryStatus::Recoverable if !has_multiple_hosts(inventory) => RecoveryStatus::NotJudged,
            recovery => recovery,
        },
        disks_at_stake: disks_at_stake(&pool),
    })
}

/// Returns those of the best hosts on which a new instance would use capacity reserved for failover.
///
/// # Errors
/// Fails if the inventory is invalid.
pub fn reserve_violations(
    inventory: &Inventory,
    needs: &Requirements,
    policy: &Policy,
) -> Result<Vec<ReserveViolation>, InventoryError> {
    // With a single host, the risk is obvious and does not need a warning on every create.
    if !has_multiple_hosts(inventory) {
        return Ok(Vec::new());
    }
    let mut pool = pool_of(inventory)?;
    let requirements = pool.resolve(needs);
    let new_instance = pool.add_instance(Uuid::max(), "", requirements);
    let hosts = best_hosts(
        &PlacementRequest::of(&pool, new_instance),
        policy,
        RESERVE_CHECK_HOSTS_MAX,
    );
    let mut recoverability = Recoverability::new(&pool, policy);
    let violations = hosts.into_iter().filter_map(|host| {
        let violation = recoverability.would_break(&pool, new_instance, host)?;
        Some(ReserveViolation {
            host: pool.host(host).id,
            failed_host: pool.host(violation.failure).id,
            stranded: u32::try_from(violation.stranded.len()).unwrap_or(u32::MAX),
        })
    });
    Ok(violations.collect())
}

fn has_multiple_hosts(inventory: &Inventory) -> bool {
    inventory.machines.len() > 1
}
