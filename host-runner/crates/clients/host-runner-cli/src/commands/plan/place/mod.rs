//! `plan place`: chooses hosts for new instances and explains each choice.

mod request;
mod solver;
mod text;

use std::process::ExitCode;
use std::time::Instant;

use planner::placement::{
    BatchFailure, Explanation, PlacementRequest, Policy, PolicyName, Recoverability, RecoveryRule,
    RecoveryStatus, UnplacedInstance, best_hosts, explain, n_plus_one, place_batch,
};
use planner::plans::{PoolState, SolverUsed, pool_state};
use planner::state::{HostIndex, InstanceIndex};
use planner::{Pool, Refusal};
use serde::Serialize;
use uuid::Uuid;

use super::inputs::{self, DisplayNames};
use super::{PlanCommandError, exit_code, load_inventory, subcommands};
use crate::args::{CommonPlanArgs, PlaceArgs, PolicyChoice, RecoveryChoice, SolverChoice};
use crate::commands::CommandError;
use crate::commands::formatting::sanitize;

/// The host chosen for one instance.
#[derive(Debug, Serialize)]
struct PlacedInstance {
    instance: Uuid,
    name: String,
    #[serde(rename = "machine")]
    host: Uuid,
    /// Scored as if the instance were the last of its batch, and compared with the next best host.
    explanation: Explanation,
}

/// A higher-scoring host that was skipped to preserve N+1 redundancy.
#[derive(Debug, Serialize)]
struct SkippedHost {
    #[serde(rename = "machine")]
    host: Uuid,
    name: String,
    refusal: Refusal,
}

/// Why no instance was placed.
#[derive(Debug, Serialize)]
#[serde(untagged)]
enum PlaceFailure {
    /// At least one instance is unschedulable.
    Batch(BatchFailure),
    /// All instances fit, but a host failure would become unrecoverable.
    Recovery(RecoveryViolation),
}

/// The N+1 status that the rejected placement would have caused.
#[derive(Debug, Serialize)]
struct RecoveryViolation {
    failure: &'static str,
    recovery: RecoveryStatus,
}

/// The result of `plan place`, and its `--json` output.
#[derive(Debug, Serialize)]
struct PlaceReport {
    kind: &'static str,
    version: u32,
    policy: PolicyName,
    /// All instances or none.
    placed: Vec<PlacedInstance>,
    failure: Option<PlaceFailure>,
    /// Skipped hosts, best first. Only for a single instance with `--recovery refuse`.
    passed_over: Vec<SkippedHost>,
    /// The hosts named by `--host`, each evaluated for the first instance and compared with the chosen
    /// host.
    explained: Vec<Explanation>,
    before: PoolState,
    after: PoolState,
    /// The heuristic follows the policy's scores. The solver ignores them: it places as many instances as
    /// possible and wakes as few hosts as possible.
    found_by: SolverUsed,
    took_ms: f64,
}

/// Computes and prints the placement.
pub(super) fn run(args: &PlaceArgs) -> Result<ExitCode, CommandError> {
    let (report, names) = build_report(args)?;
    if args.common.json {
        crate::commands::print(&serde_json::to_string_pretty(&report)?)?;
    } else {
        crate::commands::print(&sanitize(&text::render_report(&report, &names)))?;
    }
    Ok(exit_code(report.failure.is_none()))
}

fn build_report(args: &PlaceArgs) -> Result<(PlaceReport, DisplayNames), PlanCommandError> {
    let mut inventory = load_inventory(&args.common)?;
    let explain_ids = (args.explain.iter())
        .map(|name_or_id| inputs::find_host(&inventory, name_or_id).map(|host| host.id))
        .collect::<Result<Vec<Uuid>, _>>()?;
    let needs = request::requirements(args, &inventory)?;
    let first = inventory.instances.len();
    inventory.instances.extend(request::new_instances(args, &needs));
    let mut pool = subcommands::build_pool(&inventory)?;
    let policy = build_policy(args);
    let original = pool.clone();
    let new_instances: Vec<InstanceIndex> = (pool.instances().skip(first)).map(|(index, _)| index).collect();
    let started = Instant::now();
    let (result, found_by) = match args.common.solver {
        SolverChoice::Heuristic => (place(&mut pool, &new_instances, &policy), SolverUsed::HEURISTIC),
        SolverChoice::Optimal => solver::place(
            &mut pool,
            &new_instances,
            &policy,
            subcommands::solver_options(&args.common),
        )?,
    };
    let took_ms = started.elapsed().as_secs_f64() * 1_000.0;
    let before = pool_state(&original);
    let (placed, passed_over, failure, after) = match result {
        Ok(passed_over) => (
            explain_placements(&pool, &new_instances, &policy),
            passed_over,
            None,
            pool_state(&pool),
        ),
        Err(failure) => (Vec::new(), Vec::new(), Some(*failure), before.clone()),
    };
    let chosen = (placed.first()).and_then(|placed| original.host_by_id(placed.host));
    let explained =
        (new_instances.first()).map(|first| explain_hosts(&original, *first, &policy, &explain_ids, chosen));
    let report = PlaceReport {
        kind: "place",
        version: inventory.version,
        policy: policy_name(&args.common),
        placed,
        failure,
        passed_over,
        explained: explained.unwrap_or_default(),
        before,
        after,
        found_by,
        took_ms,
    };
    Ok((report, DisplayNames::from_inventory(&inventory)))
}

fn policy_name(plan_args: &CommonPlanArgs) -> PolicyName {
    plan_args.policy.unwrap_or(PolicyChoice::Spread).into()
}

fn build_policy(args: &PlaceArgs) -> Policy {
    Policy {
        seed: args.common.seed,
        recovery: match args.recovery {
            RecoveryChoice::Ignore => RecoveryRule::Ignore,
            RecoveryChoice::Warn => RecoveryRule::Warn,
            RecoveryChoice::Refuse => RecoveryRule::Refuse,
        },
        ..policy_name(&args.common).into()
    }
}

/// Places all instances or none, using the heuristic.
fn place(
    pool: &mut Pool,
    new_instances: &[InstanceIndex],
    policy: &Policy,
) -> Result<Vec<SkippedHost>, Box<PlaceFailure>> {
    pool.refresh_index();
    match (policy.recovery, new_instances) {
        // A single instance can fall back to the next best host if the best one would break N+1 redundancy.
        (RecoveryRule::Refuse, [only]) => {
            let chosen = Recoverability::new(pool, policy).choose(pool, *only, policy);
            let selection = chosen.map_err(|no_valid_host| {
                let entry = pool.instance(*only);
                Box::new(PlaceFailure::Batch(BatchFailure::NoPlace {
                    asked: 1,
                    proven: no_valid_host.checked_all_hosts(),
                    unplaced: vec![UnplacedInstance {
                        instance: entry.id,
                        name: entry.name.to_string(),
                        why: *no_valid_host,
                    }],
                }))
            })?;
            pool.assign(*only, selection.choice.machine);
            let passed_over = selection.passed_over.iter().map(|(host, failure)| {
                let entry = pool.host(*host);
                SkippedHost {
                    host: entry.id,
                    name: entry.name.to_string(),
                    refusal: failure.refusal(pool),
                }
            });
            return Ok(passed_over.collect());
        }
        (RecoveryRule::Refuse, _) => {
            let before = n_plus_one(pool, policy);
            place_batch(pool, new_instances, policy)
                .map_err(|failure| Box::new(PlaceFailure::Batch(*failure)))?;
            check_recovery_preserved(&before, pool, policy)?;
        }
        (RecoveryRule::Ignore | RecoveryRule::Warn, _) => {
            place_batch(pool, new_instances, policy)
                .map_err(|failure| Box::new(PlaceFailure::Batch(*failure)))?;
        }
    }
    Ok(Vec::new())
}

/// Fails if more host failures are unrecoverable than before.
fn check_recovery_preserved(
    before: &RecoveryStatus,
    pool: &Pool,
    policy: &Policy,
) -> Result<(), Box<PlaceFailure>> {
    let recovery = n_plus_one(pool, policy);
    if unrecoverable_failures(&recovery) <= unrecoverable_failures(before) {
        return Ok(());
    }
    Err(Box::new(PlaceFailure::Recovery(RecoveryViolation {
        failure: "breaks_recovery",
        recovery,
    })))
}

fn unrecoverable_failures(recovery: &RecoveryStatus) -> u32 {
    match recovery {
        RecoveryStatus::Stranding { failures, .. } => *failures,
        RecoveryStatus::Recoverable | RecoveryStatus::NotJudged => 0,
    }
}

/// Explains each instance's placement, with all the others in place.
fn explain_placements(pool: &Pool, new_instances: &[InstanceIndex], policy: &Policy) -> Vec<PlacedInstance> {
    let mut scratch = pool.clone();
    let mut placed = Vec::with_capacity(new_instances.len());
    for &instance in new_instances {
        let entry = pool.instance(instance);
        let Some(host) = entry.machine else { continue };
        scratch.unassign(instance);
        let request = PlacementRequest::of(&scratch, instance);
        let runner_up = (best_hosts(&request, policy, 2).into_iter()).find(|other| *other != host);
        placed.push(PlacedInstance {
            instance: entry.id,
            name: entry.name.to_string(),
            host: pool.host(host).id,
            explanation: explain(&request, policy, host, runner_up),
        });
        scratch.assign(instance, host);
    }
    placed
}

fn explain_hosts(
    pool: &Pool,
    instance: InstanceIndex,
    policy: &Policy,
    host_ids: &[Uuid],
    chosen: Option<HostIndex>,
) -> Vec<Explanation> {
    let request = PlacementRequest::of(pool, instance);
    (host_ids.iter())
        .filter_map(|id| pool.host_by_id(*id))
        .map(|host| explain(&request, policy, host, chosen))
        .collect()
}
