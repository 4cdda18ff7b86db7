//! `replica`: lists, promotes and deletes the replicas that hosts store.

use std::process::ExitCode;

use api::{ErrorCode, PromoteReplicaOptions, StoredReplica};
use futures::future::join_all;
use pool_ops::failover::{self, Failover};

use super::client::{AgentClient, RequestError};
use super::instances::Located;
use super::lookup::find_by_name_or_id;
use super::output::{OnHost, confirm, print_json};
use super::table::{Align, Table};
use super::wait::Waiter;
use super::{CommandError, error_chain, print, print_notice, refusal};
use crate::args::{CommonArgs, InstanceArgs, ReplicaCommand, ReplicaPromoteArgs};

/// Runs a `replica` subcommand.
pub async fn run(common: &CommonArgs, command: ReplicaCommand) -> Result<ExitCode, CommandError> {
    match command {
        ReplicaCommand::List { target, output } => {
            let replicas = list(&AgentClient::connect(common, &target).await?).await?;
            if output.json {
                let rows = replicas.iter().map(|(host, replica)| OnHost::new(host, replica));
                print_json(&rows.collect::<Vec<_>>())?;
            } else {
                print(&format_table(&replicas))?;
            }
        }
        ReplicaCommand::Promote(args) => Box::pin(promote(common, args)).await?,
        ReplicaCommand::Delete {
            instance,
            confirmation,
        } => {
            let (host, replica) = Box::pin(locate(common, &instance)).await?;
            let what = format!("the replica of {} on {}", replica.spec.name, host.host_name());
            let owner = host.name_of(replica.from);
            confirm(
                confirmation,
                &format!("delete {what}, the last copy if {owner} has failed"),
            )?;
            let removed = host.client.remove_replica(&host.context, replica.id).await;
            removed.map_err(|err| host.wrap_error(err))?;
            print_notice(&format!("deleted {what}"));
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn promote(common: &CommonArgs, args: ReplicaPromoteArgs) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    let failovers = select(&agent, list(&agent).await?, &args)?;
    let outcomes: Vec<String> = failovers.iter().map(describe).collect();
    confirm(args.confirmation, &format!("promote {}", outcomes.join("; ")))?;

    // Together, because each waits to see that the failed host is silent. One that fails does not stop the others.
    let promotions = failovers
        .iter()
        .map(|failover| Box::pin(run_failover(failover, &args)));
    let mut errors = join_all(promotions).await.into_iter().filter_map(Result::err);

    let first = errors.next();
    errors.for_each(|error| print_notice(&error_chain(&error)));
    first.map_or(Ok(()), Err)
}

/// Returns the failovers that the arguments ask for, at least one.
fn select(
    agent: &AgentClient,
    replicas: Vec<(AgentClient, StoredReplica)>,
    args: &ReplicaPromoteArgs,
) -> Result<Vec<Failover<AgentClient>>, CommandError> {
    let mut failovers = failover::plan(replicas);

    let Some(host) = &args.from else {
        let candidates =
            (failovers.iter()).map(|found| (found.replica.id, found.replica.spec.name.as_str(), found));
        let name = args.name.as_deref().unwrap_or_default();
        let found = find_by_name_or_id("replica", "in this pool", candidates, name);
        return Ok(vec![found.map_err(RequestError::from)?.clone()]);
    };

    failovers.retain(|Failover { replica, .. }| {
        let is_from_host = agent.name_of(replica.from) == *host || host.parse() == Ok(replica.from);
        is_from_host && !replica.is_deleted
    });
    if failovers.is_empty() {
        let message = format!(
            "no host that responds has a replica from {host}, or reaches the disks of one of its instances while it is down"
        );
        return Err(refusal(ErrorCode::InstanceNotFound, message).into());
    }
    Ok(failovers)
}

fn describe(Failover { replica, host, .. }: &Failover<AgentClient>) -> String {
    let (name, taken_at) = (&replica.spec.name, replica.taken_at.0);
    if replica.is_shared {
        format!("{name} with its disks on shared storage")
    } else {
        format!("{name} on {} with its data of {taken_at:.0}", host.host_name())
    }
}

async fn run_failover(
    failover: &Failover<AgentClient>,
    args: &ReplicaPromoteArgs,
) -> Result<(), CommandError> {
    let (replica, context) = (&failover.replica, &failover.host.context);
    let stays_stopped = args.stopped || (args.from.is_some() && replica.is_stopped);
    let options = PromoteReplicaOptions {
        start: !stays_stopped,
        given_by: None,
        force: args.force,
    };

    let promoted = failover.run(|host| host.client.clone(), context, options).await;
    let (agent, instance) = promoted.map_err(|(host, err)| host.wrap_error(err))?;
    print_notice(&format!(
        "promoted {} on {}",
        replica.spec.name,
        agent.host_name()
    ));
    if instance.spec.name != replica.spec.name {
        print_notice(&format!("its name is now {}", instance.spec.name));
    }

    if !stays_stopped {
        let agent = agent.clone();
        let waiter = Waiter::new(args.limit.timeout);
        Located { agent, instance }.wait_until_running(&waiter).await?;
    }
    Ok(())
}

async fn list(agent: &AgentClient) -> Result<Vec<(AgentClient, StoredReplica)>, RequestError> {
    let mut replicas = agent
        .list_on_each_host(async |host| host.client.replicas(&host.context).await)
        .await?;
    replicas.sort_by(|(_, left), (_, right)| left.spec.name.cmp(&right.spec.name));
    Ok(replicas)
}

/// Finds a replica that a host stores.
async fn locate(
    common: &CommonArgs,
    args: &InstanceArgs,
) -> Result<(AgentClient, StoredReplica), CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    let fetch = async |host: &AgentClient| host.client.replicas(&host.context).await;
    let remedy = "it may have such a replica too, so name the replica's host with --on";
    let mut replicas = super::hosts::flatten(agent.on_all_hosts(fetch, remedy).await?);
    replicas.retain(|(_, replica)| !replica.is_shared);

    // Two replicas of one instance have the same ID, so only the host tells them apart.
    let is_named = |replica: &StoredReplica| {
        replica.spec.name == args.name || args.name.parse::<uuid::Uuid>() == Ok(replica.id)
    };
    let named = replicas.iter().filter(|(_, replica)| is_named(replica));
    let mut hosts: Vec<&str> = named.map(|(host, _)| host.host_name()).collect();
    hosts.dedup();
    if hosts.len() > 1 {
        let (name, hosts) = (&args.name, hosts.join(", "));
        let message = format!("{name} has a replica on each of {hosts}; choose one with --on");
        return Err(refusal(ErrorCode::MalformedRequest, message).into());
    }
    let candidates = (replicas.iter()).map(|entry| (entry.1.id, entry.1.spec.name.as_str(), entry));
    let found = find_by_name_or_id("replica", "in this pool", candidates, &args.name);
    Ok(found.map_err(RequestError::from)?.clone())
}

fn format_table(replicas: &[(AgentClient, StoredReplica)]) -> String {
    if replicas.is_empty() {
        return "no replicas".to_owned();
    }
    let mut table = Table::new(0, &[Align::Left; 6]);
    table.row(["INSTANCE", "HOST", "OWNER", "TAKEN", "SIZE", "STORAGE"]);
    for (host, replica) in replicas {
        table.row([
            replica.spec.name.clone(),
            host.host_name().to_owned(),
            host.name_of(replica.from),
            if replica.is_shared {
                "shared disks".to_owned()
            } else {
                format!("{:.0}", replica.taken_at.0)
            },
            replica.occupied_mib.to_string(),
            replica.storages.join(","),
        ]);
    }
    table.to_string()
}
