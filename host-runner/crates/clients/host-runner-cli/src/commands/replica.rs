//! `replica`: lists, promotes and deletes the replicas that hosts store.

use std::process::ExitCode;

use api::{ErrorCode, PromoteReplicaOptions, StoredReplica};

use super::client::{AgentClient, RequestError};
use super::instances::Located;
use super::lookup::find_by_name_or_id;
use super::output::{OnHost, confirm, print_json};
use super::table::{Align, Table};
use super::wait::Waiter;
use super::{CommandError, print, print_notice, refusal};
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
            let (host, replica) = Box::pin(locate(common, &instance, true)).await?;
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
    let (agent, replica) = locate(common, &args.instance, false).await?;
    let (name, taken_at) = (&replica.spec.name, replica.taken_at.0);
    let outcome = format!("{name} on {} with its data of {taken_at:.0}", agent.host_name());
    confirm(args.confirmation, &format!("promote {outcome}"))?;
    let request = PromoteReplicaOptions {
        start: !args.stopped,
        given_by: None,
        force: args.force,
    };
    let promoted = (agent.client).promote_replica_with_options(&agent.context, replica.id, request);
    let instance = promoted.await.map_err(|err| agent.wrap_error(err))?;
    print_notice(&format!("promoted {outcome}"));
    if instance.spec.name != *name {
        print_notice(&format!("its name is now {}", instance.spec.name));
    }
    if !args.stopped {
        let located = Located { agent, instance };
        located
            .wait_until_running(&Waiter::new(args.limit.timeout))
            .await?;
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

/// Finds a replica. Deleting one needs every host's response. A promotion cannot, since the owner has failed.
async fn locate(
    common: &CommonArgs,
    args: &InstanceArgs,
    needs_all_hosts: bool,
) -> Result<(AgentClient, StoredReplica), CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    let replicas = if needs_all_hosts {
        let fetch = async |host: &AgentClient| host.client.replicas(&host.context).await;
        let remedy = "it may have such a replica too, so name the replica's host with --on";
        super::hosts::flatten(agent.on_all_hosts(fetch, remedy).await?)
    } else {
        list(&agent).await?
    };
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
            format!("{:.0}", replica.taken_at.0),
            replica.occupied_mib.to_string(),
            replica.storages.join(","),
        ]);
    }
    table.to_string()
}
