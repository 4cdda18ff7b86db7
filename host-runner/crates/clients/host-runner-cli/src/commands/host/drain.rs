//! `host drain` and `host undrain`: maintenance mode.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use api::migration_rules::MigrationMethod;
use api::plan_execution::execution_request;
use api::{
    ApiError, BatchAction, DrainPlan, ErrorCode, ExecutePlan, HostSnapshot, Instance, InstanceReplication,
    ObjectOnHost, PlanExecution, PlanStep, PoolChange, RunState,
};
use planner::placement::StrandedInstance;
use planner::plans::Plan;
use planner::plans::request::PlanRequest;
use pool_ops::drain::{fetch_backup_target_hosts, plan_avoiding};
use pool_ops::host::is_draining;
use pool_ops::inventory::from_snapshots;
use uuid::Uuid;

use crate::args::HostDrainArgs;
use crate::commands::client::{AgentClient, RequestError};
use crate::commands::lookup::find_by_name_or_id;
use crate::commands::protection::{Announcement, previews_outages};
use crate::commands::table::{Align, Table};
use crate::commands::wait::Waiter;
use crate::commands::{CommandError, error_chain, executions, print, print_notice, storage};

/// How long no replica may be on its way before the wait for them fails. An owner looks at its replica every 15 seconds.
const REPLICA_STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// A drain that has not started yet.
struct PlannedDrain {
    plan: Plan,
    request: ExecutePlan,
    /// The method of each migration, by instance.
    methods: BTreeMap<Uuid, MigrationMethod>,
    executor: AgentClient,
}

impl PlannedDrain {
    /// Returns what an agent is to execute, unless there is nothing to migrate.
    fn into_start(self) -> Option<Box<DrainPlan>> {
        let execution = ObjectOnHost {
            machine: self.executor.host_id(),
            id: Uuid::now_v7(),
        };
        let plan = self.request;

        (!plan.steps.is_empty()).then(|| Box::new(DrainPlan { execution, plan }))
    }
}

/// Closes the host to new instances and executes its drain plan.
pub(super) async fn drain(host: &AgentClient, args: &HostDrainArgs) -> Result<(), CommandError> {
    if args.dry_run {
        let drain = plan(host, args).await?;
        announce(host, &drain.request.steps).await?;
        print(&format_migrations(host, &drain, args.allow_restart))?;
        return Ok(check_restarts(host, &drain)?);
    }

    // A drain that is under way is followed, not planned again.
    let under_way = find_drain(host).await?;
    let mut drain = None;
    let announcement = if let Some((_, running)) = &under_way {
        announce(host, &running.steps).await?
    } else {
        let planned = plan(host, args).await?;
        check_restarts(host, &planned)?;
        let announcement = announce(host, &planned.request.steps).await?;

        drain = planned.into_start();
        announcement
    };
    let execution = under_way.map(|(execution, _)| execution);
    let execution = execution.or(drain.as_ref().map(|drain| drain.execution));

    let name = host.host_name();
    host.run_step(name, BatchAction::EnterMaintenance { drain })
        .await?;
    if let Some(plan) = execution {
        let Some(waiter) = Waiter::if_requested(args.wait) else {
            print_notice(&format!("draining host {name} with plan {}", plan.id));
            return Ok(());
        };
        executions::follow(waiter, &host.for_host(plan.machine), plan.id).await?;
    }
    check_drained(host, &args.excluded).await?;

    let staying = announcement.without_replica();
    if let Some(waiter) = Waiter::if_requested(args.wait) {
        Box::pin(wait_for_replicas(host, &waiter, &staying)).await?;
    } else if !leaving_replicas(host, &staying).await?.is_empty() {
        print_notice(&format!(
            "host {name} is in maintenance, and its replicas are moving to other hosts"
        ));
        return Ok(());
    }

    print_notice(&format!("host {name} is drained and in maintenance"));
    Ok(announcement.verify().await?)
}

async fn announce(host: &AgentClient, steps: &[PlanStep]) -> Result<Announcement, RequestError> {
    let entry = host.entry_host();
    let migrations = steps.iter().flat_map(|step| &step.moves);
    let change = PoolChange {
        destinations: migrations
            .map(|migration| (migration.instance, migration.to))
            .collect(),
        offline_host: previews_outages(host).then(|| host.host_id()),
        moves_replicas: previews_outages(host),
        ..PoolChange::default()
    };
    Announcement::print(&entry, &change).await
}

/// Returns the instances that still depend on a replica on the drained host, except those announced as `staying`.
async fn leaving_replicas(
    host: &AgentClient,
    staying: &BTreeSet<Uuid>,
) -> Result<Vec<Instance>, RequestError> {
    // Without a preview, nothing tells which replicas can leave.
    if !previews_outages(host) {
        return Ok(Vec::new());
    }

    let is_here = |copy: &InstanceReplication| {
        copy.machine == host.host_id() || copy.previous.is_some_and(|old| old.machine == host.host_id())
    };
    let entry = host.entry_host();
    let lists = entry.try_each_host(async |host| host.client.instances(&host.context).await);
    let instances = Box::pin(lists)
        .await?
        .into_iter()
        .flat_map(|(_, list)| list.unwrap_or_default());

    Ok(instances
        .filter(|instance| !staying.contains(&instance.id) && instance.copy.as_deref().is_some_and(is_here))
        .collect())
}

/// Waits for as long as replicas are on their way to other hosts.
async fn wait_for_replicas(
    host: &AgentClient,
    waiter: &Waiter,
    staying: &BTreeSet<Uuid>,
) -> Result<(), RequestError> {
    let is_on_its_way = |copy: &InstanceReplication| {
        copy.percent.is_some() || (copy.machine != host.host_id() && copy.problem.is_none())
    };
    let mut progressed_at = Instant::now();

    let poll = async || {
        let leaving = leaving_replicas(host, staying).await?;
        let Some(first) = leaving.first() else {
            return Ok(Some(()));
        };

        if leaving
            .iter()
            .filter_map(|instance| instance.copy.as_deref())
            .any(is_on_its_way)
        {
            progressed_at = Instant::now();
        }
        if progressed_at.elapsed() < REPLICA_STALL_TIMEOUT {
            return Ok(None);
        }

        let problem = first.copy.as_ref().and_then(|copy| copy.problem.as_ref());
        let message = format!(
            "the replica of {} is still on host {}: {}; choose a host with `millpondctl replication enable`",
            first.spec.name,
            host.host_name(),
            problem.map_or("no other host accepts it", |problem| &problem.message)
        );
        Err(RequestError::Failed(ApiError::new(
            ErrorCode::WrongState,
            message,
        )))
    };
    waiter.until("the replicas to move", poll).await
}

/// Fails if a migration needs a restart that was not allowed, so that the drain does not stop halfway.
fn check_restarts(host: &AgentClient, drain: &PlannedDrain) -> Result<(), RequestError> {
    let migrations = drain.request.steps.iter().flat_map(|step| &step.moves);
    let causes: Vec<String> = migrations
        .filter(|migration| !migration.allow_restart)
        .filter_map(|migration| match drain.methods.get(&migration.instance)? {
            MigrationMethod::Restart { obstacle } => {
                Some(format!("{} would restart, because {obstacle}", migration.name))
            }
            _ => None,
        })
        .collect();
    if causes.is_empty() {
        return Ok(());
    }

    let message = format!(
        "cannot drain host {}: {}; add --allow-restart, or leave instances in place with --exclude",
        host.host_name(),
        causes.join("; ")
    );
    Err(RequestError::Failed(ApiError::new(
        ErrorCode::RestartRequired,
        message,
    )))
}

/// Fails if an instance that is not excluded still runs on the host, because a reboot usually follows.
async fn check_drained(host: &AgentClient, excluded: &[String]) -> Result<(), RequestError> {
    let instances = host.client.instances(&host.context).await;
    let instances = instances.map_err(|err| host.wrap_error(err))?;
    let candidates =
        (instances.iter()).map(|instance| (instance.id, instance.spec.name.as_str(), instance.id));
    let excluded: BTreeSet<Uuid> = (excluded.iter())
        .filter_map(|name| find_by_name_or_id("instance", "on this host", candidates.clone(), name).ok())
        .collect();
    let remaining = (instances.iter()).find(|instance| {
        instance.state == RunState::Running && instance.moving.is_none() && !excluded.contains(&instance.id)
    });
    let Some(remaining) = remaining else {
        return Ok(());
    };
    let message = format!(
        "instance {} still runs on host {}; repeat the command",
        remaining.spec.name,
        host.host_name()
    );
    Err(RequestError::Failed(ApiError::new(
        ErrorCode::WrongState,
        message,
    )))
}

pub(super) async fn undrain(host: &AgentClient) -> Result<(), RequestError> {
    let drain = find_drain(host).await?.map(|(execution, _)| execution);
    host.run_step(host.host_name(), BatchAction::ExitMaintenance { drain })
        .await?;

    print_notice(&format!("host {} accepts instances again", host.host_name()));
    Ok(())
}

/// Plans the drain, and chooses the host that executes it. That is preferably not the drained one, which is about
/// to go down.
async fn plan(host: &AgentClient, args: &HostDrainArgs) -> Result<PlannedDrain, RequestError> {
    let hosts = host.on_each_host(async |host| host.client.snapshot(&host.context).await);
    let (agents, snapshots): (Vec<AgentClient>, Vec<HostSnapshot>) = hosts.await?.into_iter().unzip();
    let own = snapshots
        .iter()
        .filter(|snapshot| snapshot.host.id == host.host_id());
    let candidates = own.flat_map(|snapshot| &snapshot.instances);
    let candidates = candidates.map(|instance| (instance.id, instance.spec.name.as_str(), instance.id));
    let excluded = (args.excluded.iter())
        .map(|name| find_by_name_or_id("instance", "on this host", candidates.clone(), name));
    let request = PlanRequest::Drain {
        host: host.host_id(),
        overcommit_cpu: args.overcommit_cpu,
        excluded: excluded.collect::<Result<_, _>>()?,
    };
    let refuse = |code, cause: &str| {
        RequestError::Failed(ApiError::new(
            code,
            format!("cannot drain host {}: {cause}", host.host_name()),
        ))
    };
    let inventory = from_snapshots(&snapshots, crate::sys::clock::now(), |snapshot| {
        snapshot.host.id.to_string()
    });
    let entry = host.entry_host();
    let avoided = fetch_backup_target_hosts(&entry.client, &entry.context).await;
    let plan = plan_avoiding(inventory, &request, &BTreeSet::new(), &avoided)
        .map_err(|error| refuse(ErrorCode::WrongState, &error_chain(&error)))?
        .plan;
    if !plan.stranded.is_empty() {
        let causes: Vec<String> = plan
            .stranded
            .iter()
            .map(|stranded| describe_stranded(host, stranded))
            .collect();
        let cause = format!(
            "{}; make room, or leave instances in place with --exclude",
            causes.join("; ")
        );
        return Err(refuse(ErrorCode::PlacementRule, &cause));
    }
    let request = execution_request(&plan, Some);
    let mut request = request.ok_or_else(|| refuse(ErrorCode::Internal, "the plan is not executable"))?;

    let mut methods = BTreeMap::new();
    for migration in request.steps.iter_mut().flat_map(|step| &mut step.moves) {
        migration.allow_restart = args.allow_restart;
        methods.extend(
            MigrationMethod::of_planned(migration, &snapshots).map(|method| (migration.instance, method)),
        );
    }

    let executor = agents.into_iter().find(|agent| agent.host_id() != host.host_id());
    Ok(PlannedDrain {
        plan,
        request,
        methods,
        executor: executor.unwrap_or_else(|| host.clone()),
    })
}

fn describe_stranded(agent: &AgentClient, stranded: &StrandedInstance) -> String {
    match (stranded.nearest, stranded.refusals.first()) {
        (Some(host), Some(refusal)) => format!(
            "{} cannot migrate to {}: {refusal}",
            stranded.name,
            agent.name_of(host)
        ),
        _ => format!("no other host can take {}", stranded.name),
    }
}

/// Returns the unfinished drain of a host.
async fn find_drain(host: &AgentClient) -> Result<Option<(ObjectOnHost, PlanExecution)>, RequestError> {
    let mut plans = executions::all(host).await?.into_iter();
    let found = plans.find(|(_, plan)| is_draining(plan, host.host_id()));

    Ok(found.map(|(executor, plan)| {
        let execution = ObjectOnHost {
            machine: executor.host_id(),
            id: plan.id,
        };
        (execution, plan)
    }))
}

fn format_migrations(agent: &AgentClient, drain: &PlannedDrain, allow_restart: bool) -> String {
    let plan = &drain.plan;
    if plan.steps.is_empty() {
        return "no migrations are needed".to_owned();
    }
    let mut table = Table::new(0, &[Align::Left; 4]);
    table.row(["INSTANCE", "FROM", "TO", "METHOD"]);
    for migration in plan.steps.iter().flat_map(|step| &step.moves) {
        let method = match drain.methods.get(&migration.instance) {
            Some(method @ (MigrationMethod::Live | MigrationMethod::Suspend)) if allow_restart => {
                format!("{method}, or restart if that fails")
            }
            method => method.map(ToString::to_string).unwrap_or_default(),
        };
        table.row([
            migration.name.clone(),
            agent.name_of(migration.from.unwrap_or(agent.host_id())),
            agent.name_of(migration.to) + &storage::suffix(&migration.storages),
            method,
        ]);
    }
    table.to_string()
}
