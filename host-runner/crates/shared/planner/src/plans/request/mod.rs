//! Answers the UI's planning requests from an inventory, for the desktop app and the practice pool alike.

mod capacity;
mod types;

use std::collections::BTreeSet;

use thiserror::Error;
use uuid::Uuid;

pub use self::capacity::{host_failure_report, placement_preview, reserve_violations};
pub use self::types::{
    GeneratedPlan, HostFailureReport, HypotheticalHost, PlanRequest, PlanValidity, PoolEdit, ReserveViolation,
};
use super::{
    BalanceOptions, ConsolidateOptions, DrainOptions, Edit, Plan, PlanError, PlanKind, RecoverOptions,
    WhatIfOptions, keep_awake, remove_awake_placeholders,
};
use crate::Pool;
use crate::inventory::{Host, HostState, Inventory, InventoryError, Mobility};

/// Maximum number of edits in a what-if request.
const EDITS_MAX: u32 = 16;

/// Maximum number of hosts that one edit can add.
const ADDED_HOSTS_MAX: u32 = 16;

/// Maximum load in a what-if request, as a percentage of the current load.
const LOAD_PERCENT_MAX: u32 = 1_000;

/// Failure to answer a [`PlanRequest`].
#[derive(Debug, Error)]
pub enum RequestError {
    /// A number in the request is out of range.
    #[error("{field} is {value}, but must be {min} to {max}")]
    OutOfRange {
        /// The request's field.
        field: &'static str,
        /// The requested value.
        value: u32,
        /// Minimum, inclusive.
        min: u32,
        /// Maximum, inclusive.
        max: u32,
    },
    /// The inventory is invalid.
    #[error(transparent)]
    Inventory(#[from] InventoryError),
    /// The plan cannot be computed.
    #[error(transparent)]
    Plan(#[from] PlanError),
}

impl PlanRequest {
    /// Returns the kind of plan that is requested. A failure is only analyzed, so it counts as a what-if.
    pub fn kind(&self) -> PlanKind {
        match self {
            Self::Drain { host, .. } => PlanKind::Drain { machine: *host },
            Self::Balance {} => PlanKind::Balance,
            Self::Consolidate {} => PlanKind::Consolidate,
            Self::Failure { .. } | Self::WhatIf { .. } => PlanKind::WhatIf,
        }
    }
}

/// The plan for a [`PlanRequest`].
#[derive(Debug, Clone, PartialEq)]
pub struct RequestedPlan {
    /// The plan.
    pub plan: Plan,
    /// Hosts that exist only in the plan.
    pub added: Vec<HypotheticalHost>,
    /// The instances that the plan was asked to leave in place, which its validity check needs too.
    excluded: Vec<Uuid>,
}

impl RequestedPlan {
    /// Checks whether the plan is still valid for the current inventory.
    ///
    /// # Errors
    /// Fails if the inventory is invalid.
    pub fn validity(
        &self,
        mut inventory: Inventory,
        required_awake: &BTreeSet<Uuid>,
    ) -> Result<PlanValidity, InventoryError> {
        keep_required_hosts_awake(&mut inventory, &self.plan.kind, required_awake);
        set_aside_excluded(&mut inventory, &self.plan.kind, &self.excluded);
        Ok(match self.plan.still_valid(&pool_of(&inventory)?) {
            Ok(()) => PlanValidity::Valid,
            Err(change) => PlanValidity::Stale { change },
        })
    }
}

/// Creates the requested plan. A consolidation suspends none of the hosts in `required_awake`.
///
/// # Errors
/// Fails if the request or the inventory is invalid, or a host is unknown or in the wrong state.
pub fn create_plan(
    mut inventory: Inventory,
    request: &PlanRequest,
    required_awake: &BTreeSet<Uuid>,
) -> Result<RequestedPlan, RequestError> {
    validate(request)?;
    let excluded = match request {
        PlanRequest::Drain { excluded, .. } => excluded.clone(),
        _ => Vec::new(),
    };
    keep_required_hosts_awake(&mut inventory, &request.kind(), required_awake);
    let stand_in = set_aside_excluded(&mut inventory, &request.kind(), &excluded);
    let edits = edits_for_request(&inventory, request)?;
    let mut plan = run_planner(&pool_of(&inventory)?, request, &edits)?;
    remove_awake_placeholders(&mut plan);
    let mut added = hosts_added_by(&edits);
    added.extend(stand_in);
    Ok(RequestedPlan {
        plan,
        added,
        excluded,
    })
}

fn pool_of(inventory: &Inventory) -> Result<Pool, InventoryError> {
    Pool::new(inventory, inventory.taken_at_s)
}

fn keep_required_hosts_awake(inventory: &mut Inventory, kind: &PlanKind, required_awake: &BTreeSet<Uuid>) {
    if *kind == PlanKind::Consolidate {
        for host in required_awake {
            keep_awake(inventory, *host);
        }
    }
}

/// Keeps `excluded` instances out of a drain by reassigning them to a closed stand-in for the drained host,
/// which is returned.
///
/// Pinning them would not do, because the planner drains a host completely or not at all. Dropping them from
/// the inventory would lose the affinity rules that tie other instances to them.
fn set_aside_excluded(
    inventory: &mut Inventory,
    kind: &PlanKind,
    excluded: &[Uuid],
) -> Option<HypotheticalHost> {
    let PlanKind::Drain { machine: drained } = *kind else {
        return None;
    };
    let excluded: BTreeSet<&Uuid> = excluded.iter().collect();
    let stand_in = Host {
        // Derived from the host's id, so that a validity check sees the same pool.
        id: Uuid::from_u128(!drained.as_u128()),
        state: HostState::Draining,
        reported: None,
        usage: None,
        ..find_host(inventory, drained)
            .ok()
            .filter(|_| !excluded.is_empty())?
            .clone()
    };
    for instance in &mut inventory.instances {
        if instance.machine == Some(drained) && excluded.contains(&instance.id) {
            instance.machine = Some(stand_in.id);
            instance.needs.mobility = Mobility::Fixed;
        }
    }
    let (id, name) = (stand_in.id, stand_in.name.clone());
    inventory.machines.push(stand_in);
    Some(HypotheticalHost { id, name })
}

fn validate(request: &PlanRequest) -> Result<(), RequestError> {
    let PlanRequest::WhatIf { edits } = request else {
        return Ok(());
    };
    check_range(
        "edits",
        u32::try_from(edits.len()).unwrap_or(u32::MAX),
        1,
        EDITS_MAX,
    )?;
    for edit in edits {
        match edit {
            PoolEdit::RemoveHost { .. } => {}
            PoolEdit::AddHostsLike { count, .. } => {
                check_range("count", *count, 1, ADDED_HOSTS_MAX)?;
            }
            PoolEdit::ScaleLoad { percent } => {
                check_range("percent", *percent, 1, LOAD_PERCENT_MAX)?;
            }
        }
    }
    Ok(())
}

fn check_range(field: &'static str, value: u32, min: u32, max: u32) -> Result<(), RequestError> {
    if (min..=max).contains(&value) {
        return Ok(());
    }
    Err(RequestError::OutOfRange {
        field,
        value,
        min,
        max,
    })
}

fn run_planner(pool: &Pool, request: &PlanRequest, edits: &[Edit]) -> Result<Plan, PlanError> {
    match request {
        PlanRequest::Drain {
            host, overcommit_cpu, ..
        } => {
            let mut options = DrainOptions::default();
            if *overcommit_cpu {
                options.cpu.load_max = None;
            }
            super::drain(pool, *host, &options)
        }
        PlanRequest::Failure { host } if edits.is_empty() => {
            super::recover(pool, *host, &RecoverOptions::default())
        }
        PlanRequest::Balance {} => super::balance(pool, &BalanceOptions::default()),
        PlanRequest::Consolidate {} => super::consolidate(pool, &ConsolidateOptions::default()),
        PlanRequest::Failure { .. } | PlanRequest::WhatIf { .. } => {
            super::what_if(pool, edits, &WhatIfOptions::default())
        }
    }
}

/// Returns the hypothetical edits to apply to the pool before planning.
fn edits_for_request(inventory: &Inventory, request: &PlanRequest) -> Result<Vec<Edit>, PlanError> {
    match request {
        PlanRequest::Drain { .. } | PlanRequest::Balance {} | PlanRequest::Consolidate {} => Ok(Vec::new()),
        PlanRequest::Failure { host } => failure_edits(inventory, *host),
        PlanRequest::WhatIf { edits } => {
            let parts = (0..)
                .zip(edits)
                .map(|(position, edit)| expand_edit(inventory, edit, position));
            Ok(parts
                .collect::<Result<Vec<_>, _>>()?
                .into_iter()
                .flatten()
                .collect())
        }
    }
}

/// Returns the edit that simulates a host's failure, or no edits if the host is already unreachable.
fn failure_edits(inventory: &Inventory, host: Uuid) -> Result<Vec<Edit>, PlanError> {
    if find_host(inventory, host)?.state == HostState::Unreachable {
        return Ok(Vec::new());
    }
    Ok(vec![Edit::SetState {
        machine: host,
        state: HostState::Unreachable,
    }])
}

fn expand_edit(inventory: &Inventory, edit: &PoolEdit, position: u32) -> Result<Vec<Edit>, PlanError> {
    Ok(match edit {
        PoolEdit::RemoveHost { host } => vec![Edit::RemoveMachine { machine: *host }],
        PoolEdit::ScaleLoad { percent } => vec![Edit::ScaleLoad {
            factor: f64::from(*percent) / 100.0,
        }],
        PoolEdit::AddHostsLike { host, count } => {
            let model = find_host(inventory, *host)?;
            (1..=*count)
                .map(|number| Edit::AddMachine {
                    machine: Box::new(hypothetical_host(model, position, number)),
                })
                .collect()
        }
    })
}

fn hosts_added_by(edits: &[Edit]) -> Vec<HypotheticalHost> {
    edits
        .iter()
        .filter_map(|edit| match edit {
            Edit::AddMachine { machine: host } => Some(HypotheticalHost {
                id: host.id,
                name: host.name.clone(),
            }),
            _ => None,
        })
        .collect()
}

fn find_host(inventory: &Inventory, id: Uuid) -> Result<&Host, PlanError> {
    let found = inventory.machines.iter().find(|host| host.id == id);
    found.ok_or(PlanError::UnknownMachine { machine: id })
}

/// Returns an empty copy of a host, with a new id and no measurements or reported state.
fn hypothetical_host(host: &Host, edit_position: u32, number: u32) -> Host {
    Host {
        // No real host has this ID, whose version field is invalid.
        id: Uuid::from_u64_pair(u64::MAX, (u64::from(edit_position) << 32) | u64::from(number)),
        name: format!("{} +{number}", host.name),
        state: HostState::Ready,
        reported: None,
        usage: None,
        ..host.clone()
    }
}
