//! Converts a planner result into a request that an agent can execute, and excludes essential hosts from
//! power saving.

use planner::plans::{MoveReason, Plan, PlanKind, PowerChange, Step};
pub use planner::plans::{keep_awake, remove_awake_placeholders};
use uuid::Uuid;

use crate::{ExecutePlan, HostInfo, MigrationReason, PlanStep, PlannedMigration, PlannedMigrationState};

/// Returns whether a host must stay awake regardless of its instances, because it could not be woken again or
/// the pool depends on it. Considers only what the host itself reports.
pub fn must_stay_awake(host: &HostInfo) -> bool {
    let automation = host.pool.as_ref().and_then(|pool| pool.upkeep.as_ref());
    // Without a virtual IP, clients reach services at each host's own address.
    let serves_clients =
        !host.services.is_empty() && automation.is_none_or(|automation| automation.address.is_none());
    let is_etcd_member =
        (host.failover.as_ref()).is_some_and(|failover| failover.machines.contains(&host.id));
    host.wakes_on.is_empty() || host.portable || host.door.is_some() || is_etcd_member || serves_clients
}

/// Builds the request that executes `plan`. `to_agent_id` maps the plan's host IDs to the agents' IDs. It allows
/// no restart.
///
/// Returns `None` if a host is unknown, the plan is hypothetical, or it starts an instance that has no source
/// host. Instances of a failed host are started from their replicas instead.
pub fn execution_request(plan: &Plan, to_agent_id: impl Fn(Uuid) -> Option<Uuid>) -> Option<ExecutePlan> {
    let purpose = match plan.kind {
        PlanKind::Drain { .. } => "drain",
        PlanKind::Balance => "balance",
        PlanKind::Consolidate => "consolidate",
        PlanKind::Recover { .. } | PlanKind::WhatIf => return None,
    };
    let step = |step: &Step| {
        let migrations = step.moves.iter().map(|planned| {
            Some(PlannedMigration {
                instance: planned.instance,
                name: planned.name.clone(),
                from: to_agent_id(planned.from?)?,
                to: to_agent_id(planned.to)?,
                state: PlannedMigrationState::Waiting,
                problem: None,
                why: migration_reason(&planned.reason),
                allow_restart: false,
            })
        });
        Some(PlanStep {
            moves: migrations.collect::<Option<_>>()?,
        })
    };
    let to_suspend = plan.power.iter().filter_map(|change| match change {
        PowerChange::Sleep { machine: host } => Some(to_agent_id(*host)),
        PowerChange::Wake { .. } => None,
    });
    Some(ExecutePlan {
        purpose: purpose.to_owned(),
        steps: plan.steps.iter().map(step).collect::<Option<_>>()?,
        sleep: to_suspend.collect::<Option<_>>()?,
        by_itself: false,
    })
}

fn migration_reason(reason: &MoveReason) -> Option<MigrationReason> {
    Some(match reason {
        MoveReason::Drain | MoveReason::EmptyForSleep => MigrationReason::Emptied,
        MoveReason::Balance { .. } | MoveReason::Exchange { .. } => MigrationReason::Even,
        MoveReason::Overload { .. } => MigrationReason::Overload,
        MoveReason::MakesRoom { .. } => MigrationReason::Room,
        MoveReason::BreaksRule { .. } => MigrationReason::Rule,
        MoveReason::Recover | MoveReason::Placed => return None,
    })
}
