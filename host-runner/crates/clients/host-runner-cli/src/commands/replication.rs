//! `replication`: enables, disables and shows the replication of instances.

use std::collections::BTreeMap;
use std::process::ExitCode;

use api::{ErrorCode, Instance, InstanceReplication, ReplicationRequest, SyncState, TaskKind, TaskState};
use pool_ops::recovery::{InstanceRecovery, RecoveryGap, RecoveryOutcome};
use serde::Serialize;

use super::client::{AgentClient, RequestError};
use super::formatting::wire_name;
use super::instances::Located;
use super::output::{OnHost, confirm, print_json};
use super::table::{Align, Table};
use super::wait::Waiter;
use super::{CommandError, edit, instances, print, print_notice, recovery_report, refusal};
use crate::args::{CommonArgs, ReplicationCommand, ReplicationEnableArgs};

const DEFAULT_INTERVAL_MINUTES: u32 = 15;

/// Runs a `replication` subcommand.
pub async fn run(common: &CommonArgs, command: ReplicationCommand) -> Result<ExitCode, CommandError> {
    match command {
        ReplicationCommand::Enable(args) => Box::pin(enable(common, args)).await?,
        ReplicationCommand::Disable {
            instance: args,
            confirmation,
        } => {
            let located = instances::locate_strict(common, &args.target, &args.name).await?;
            let (agent, name) = (&located.agent, located.name());
            if located.instance.copy.is_some() {
                confirm(
                    confirmation,
                    &format!("stop replicating {name} and delete its replica"),
                )?;
                let disabled = (agent.client).disable_replication(&agent.context, located.instance.id);
                disabled.await.map_err(|err| agent.wrap_error(err))?;
            }
            print_notice(&format!("replication of {name} is disabled"));
        }
        ReplicationCommand::Status { target, output } => {
            let agent = AgentClient::connect(common, &target).await?;
            let rows = Box::pin(fetch_status(&agent)).await?;
            if output.json {
                let rows = rows.iter().map(|(agent, row)| OnHost::new(agent, row));
                print_json(&rows.collect::<Vec<_>>())?;
            } else {
                print(&format_table(&rows))?;
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// A replicated instance, and what the failure of its host would do to it.
#[derive(Serialize)]
struct StatusRow {
    #[serde(flatten)]
    instance: Instance,
    recovery: InstanceRecovery,
}

/// Returns the rows by name, each with the instance's host.
async fn fetch_status(agent: &AgentClient) -> Result<Vec<(AgentClient, StatusRow)>, RequestError> {
    let (hosts, report) = recovery_report::fetch(agent).await?;
    let mut replicated: BTreeMap<_, _> = hosts
        .into_iter()
        .flat_map(|host| {
            host.instances
                .into_iter()
                .map(move |instance| ((host.id, instance.id), instance))
        })
        .filter(|(_, instance)| instance.copy.is_some())
        .collect();

    let mut rows = Vec::new();
    for failure in report {
        for recovery in failure.instances {
            if let Some(instance) = replicated.remove(&(failure.host, recovery.instance)) {
                rows.push((agent.for_host(failure.host), StatusRow { instance, recovery }));
            }
        }
    }
    rows.sort_by(|(_, left), (_, right)| left.instance.spec.name.cmp(&right.instance.spec.name));
    Ok(rows)
}

async fn enable(common: &CommonArgs, args: ReplicationEnableArgs) -> Result<(), CommandError> {
    let located = instances::locate(common, &args.instance).await?;
    let agent = &located.agent;
    let stored = located.instance.copy.as_ref();
    let name = located.name();

    let given_host = args.to.as_deref().map(|host| agent.find_host(host)).transpose()?;
    let machine = edit::required(
        given_host.map(|host| host.host_id()),
        stored.map(|stored| stored.machine),
        "--to",
        &format!("the replication of {name}"),
    )?;

    let every_minutes = if args.sync { Some(0) } else { args.every_minutes };
    let every_minutes = every_minutes.or(stored.map(|stored| stored.every_minutes));
    let has_failover = stored.is_some_and(|stored| stored.failover);
    let failover = edit::switch(args.failover, args.no_failover, has_failover);
    if every_minutes == Some(0) && !failover {
        let remedy = if args.sync {
            "--failover"
        } else {
            "--every-minutes"
        };
        let message = format!("cannot replicate {name} synchronously without failover; add {remedy}");
        return Err(refusal(ErrorCode::MalformedRequest, message).into());
    }

    let request = ReplicationRequest {
        storages: edit_storages(&args, &located.instance, machine),
        machine,
        every_minutes: every_minutes.unwrap_or(DEFAULT_INTERVAL_MINUTES),
        failover,
    };
    let stored = stored.map(|stored| ReplicationRequest {
        machine: stored.machine,
        every_minutes: stored.every_minutes,
        failover: stored.failover,
        storages: None,
    });
    let context = agent.editing("", stored.as_ref());
    let enabled = (agent.client).enable_replication_with_options(&context, located.instance.id, &request);
    let mut current = enabled.await.map_err(|err| agent.wrap_error(err))?;
    let host = agent.name_of(machine);
    print_notice(&format!("replicating {name} to {host}"));

    if let Some(waiter) = Waiter::if_requested(args.wait) {
        current = Box::pin(wait_until_protected(&located, &waiter)).await?;
        let protection = if failover { ", with failover enabled" } else { "" };
        print_notice(&format!("{host} has a complete replica of {name}{protection}"));
    }
    if args.output.json {
        print_json(&OnHost::new(agent, current))?;
    }
    Ok(())
}

/// Returns the storage of each disk on the replica's host, or `None` to leave all of them as they are.
fn edit_storages(
    args: &ReplicationEnableArgs,
    instance: &Instance,
    host: uuid::Uuid,
) -> Option<Vec<Option<String>>> {
    let mut storages = (args.disk_storages).by_index(instance.spec.disks.len(), args.storage.as_deref());

    // Another host has other storages.
    if let Some(stored) = instance.copy.as_ref().filter(|stored| stored.machine == host) {
        for (storage, stored) in storages.iter_mut().zip(&stored.storages) {
            *storage = storage.take().or_else(|| stored.clone());
        }
    }
    (args.any_storage || !storages.is_empty()).then_some(storages)
}

/// What a wait for the first replica has found.
enum ReplicaState {
    Transferring(uuid::Uuid),
    Protected(Box<Instance>),
}

/// Follows the transfer, if there is one: a request that changes nothing starts no task.
async fn wait_until_protected(located: &Located, waiter: &Waiter) -> Result<Instance, RequestError> {
    let (agent, name) = (&located.agent, located.name());
    let poll = async || {
        let tasks = agent.client.tasks(&agent.context).await;
        let transfer = (tasks.map_err(|err| agent.wrap_error(err))?.into_iter()).find(|task| {
            (task.kind, task.state) == (TaskKind::Replication, TaskState::Running)
                && task.target.instance == Some(located.instance.id)
        });
        if let Some(task) = transfer {
            return Ok(Some(ReplicaState::Transferring(task.id)));
        }
        let current = located.fetch().await?;
        let Some(replication) = &current.copy else {
            let message = format!("replication of {name} was disabled meanwhile");
            return Err(refusal(ErrorCode::Cancelled, message));
        };
        if let Some(problem) = &replication.problem {
            return Err(RequestError::Failed(problem.clone()));
        }
        let is_done = is_protected(replication, current.wanted_running);
        Ok(is_done.then(|| ReplicaState::Protected(Box::new(current))))
    };
    loop {
        match waiter.until(&format!("the replica of {name}"), &poll).await? {
            ReplicaState::Transferring(task) => drop(waiter.task(agent, task).await?),
            ReplicaState::Protected(instance) => return Ok(*instance),
        }
    }
}

/// Returns whether the replica gives all the protection that was requested. HA and synchronous replication
/// apply only to a running instance.
fn is_protected(replication: &InstanceReplication, is_running: bool) -> bool {
    let is_guarded = replication.is_guarded || !replication.failover;
    let is_in_sync = replication.sync == Some(SyncState::InSync) || !replication.is_synchronous();
    replication.taken_at.is_some() && (!is_running || (is_guarded && is_in_sync))
}

/// Says whether HA would restart an instance that has it enabled.
fn describe_ha(agent: &AgentClient, recovery: &InstanceRecovery) -> String {
    use RecoveryGap::{ProtectionPending, ReplicaIncomplete, ReplicaResynchronizing};

    match (recovery.outcome, &recovery.gap, recovery.fix) {
        (RecoveryOutcome::Failover { .. }, ..) => "protected".to_owned(),
        (RecoveryOutcome::Stopped, None, _) => "stopped".to_owned(),
        (_, Some(ProtectionPending | ReplicaIncomplete | ReplicaResynchronizing), _) => "pending".to_owned(),
        (.., Some(fix)) => format!("unprotected: {}", recovery_report::describe_fix(agent, fix)),
        (.., None) => "unprotected".to_owned(),
    }
}

fn format_table(rows: &[(AgentClient, StatusRow)]) -> String {
    if rows.is_empty() {
        return "no replicated instances; add one with `millpondctl replication enable`".to_owned();
    }
    let mut table = Table::new(0, &[Align::Left; 7]);
    table.row([
        "INSTANCE",
        "HOST",
        "REPLICA ON",
        "SCHEDULE",
        "TAKEN",
        "HA",
        "STATE",
    ]);
    for (agent, StatusRow { instance, recovery }) in rows {
        let Some(replication) = &instance.copy else {
            continue;
        };
        let protection = if replication.failover {
            describe_ha(agent, recovery)
        } else {
            "off".to_owned()
        };
        table.row([
            instance.spec.name.clone(),
            agent.host_name().to_owned(),
            agent.name_of(replication.machine),
            match replication.every_minutes {
                0 => "synchronous".to_owned(),
                minutes => format!("every {minutes} min"),
            },
            (replication.taken_at).map_or_else(|| "-".to_owned(), |at| format!("{:.0}", at.0)),
            protection,
            match (&replication.problem, replication.percent, replication.sync) {
                (Some(problem), ..) => problem.message.clone(),
                (None, Some(percent), _) => format!("transferring {percent} %"),
                (None, None, Some(sync)) => wire_name(sync),
                (None, None, None) => "idle".to_owned(),
            },
        ]);
    }
    table.to_string()
}
