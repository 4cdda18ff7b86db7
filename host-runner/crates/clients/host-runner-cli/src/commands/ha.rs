//! `ha`: enables, disables and recovers high availability, and shows its state.

use std::process::ExitCode;

use api::{ApiError, ErrorCode, HaState, HaStatus, HostInfo, STORE_HOSTS_MIN};
use pool_ops::ha::Candidate;
use serde::Serialize;
use uuid::Uuid;

use super::client::{AgentClient, RequestError};
use super::hosts::{partition, warn_skipped};
use super::output::{OnHost, confirm, print_json};
use super::progress::Progress;
use super::table::{Align, Table};
use super::wait::Waiter;
use super::{CommandError, print, print_notice, witness};
use crate::args::{CommonArgs, ConfirmArgs, HaCommand, JsonArgs, WaitArgs};

/// Runs an `ha` subcommand.
pub async fn run(common: &CommonArgs, command: HaCommand) -> Result<ExitCode, CommandError> {
    match command {
        HaCommand::Report { target, output } => {
            Box::pin(super::recovery_report::print_report(
                &AgentClient::connect(common, &target).await?,
                output,
            ))
            .await?;
        }
        HaCommand::Enable { target, voters, wait } => {
            let agent = AgentClient::connect(common, &target).await?;
            let voters = choose_voters(&agent, &voters).await?;
            let enabled = pool_ops::ha::enable(&agent.client, &agent.context, voters.clone()).await;
            enabled.map_err(|err| agent.wrap_error(err))?;
            if let Some(waiter) = Waiter::if_requested(wait) {
                wait_for_hosts(waiter, &agent, "HA to become ready", is_ready).await?;
            }
            let witness = agent.entry_info().joined_witness();
            let name_of = |voter| {
                if Some(voter) == witness {
                    "the witness container".to_owned()
                } else {
                    agent.name_of(voter)
                }
            };
            let names: Vec<String> = voters.into_iter().map(name_of).collect();
            print_notice(&format!(
                "enabled HA, with the cluster store on {}",
                names.join(", ")
            ));
        }
        HaCommand::Disable {
            target,
            confirm: confirmation,
            wait,
        } => {
            let agent = AgentClient::connect(common, &target).await?;
            confirm(
                confirmation,
                "disable HA, so that the instances of a failed host stay down",
            )?;
            let disabled = agent.client.disable_ha(&agent.context).await;
            disabled.map_err(|err| agent.wrap_error(err))?;
            if let Some(waiter) = Waiter::if_requested(wait) {
                wait_for_hosts(waiter, &agent, "HA to stop", |host, _| host.failover.is_none()).await?;
            }
            print_notice("disabled HA");
        }
        HaCommand::Recover {
            target,
            failed,
            confirm,
            wait,
        } => {
            Box::pin(recover(
                &AgentClient::connect(common, &target).await?,
                &failed,
                confirm,
                wait,
            ))
            .await?;
        }
        HaCommand::Status { target, output } => {
            status(&AgentClient::connect(common, &target).await?, output).await?;
        }
        HaCommand::Witness { command } => Box::pin(witness::run(common, command)).await?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the named hosts, or else the current voters, or else hosts that respond.
async fn choose_voters(agent: &AgentClient, names: &[String]) -> Result<Vec<Uuid>, RequestError> {
    let pool = agent.fetch_pool().await?;
    let witness = pool.joined_witness();
    let current = pool.store.unwrap_or_default().machines;
    if !names.is_empty() {
        let named = names
            .iter()
            .map(|name| agent.find_host(name).map(|host| host.host_id()));
        let named: Vec<Uuid> = named.collect::<Result<_, _>>()?;
        // The agent would take another order for another store.
        let is_same = named.len() == current.len() && current.iter().all(|voter| named.contains(voter));
        return Ok(if is_same { current } else { named });
    }
    if !current.is_empty() {
        return Ok(current);
    }
    let entry = agent.entry_host();
    let hosts = entry.on_each_host(async |host| host.client.host(&host.context).await);
    let peers = hosts.await?.into_iter().filter(|(_, info)| info.links.is_some());
    let candidates = peers.map(|(host, info)| Candidate {
        is_portable: info.portable,
        is_local: false,
        name: host.host_name().to_owned(),
        id: info.id,
    });
    pool_ops::ha::choose_voters(candidates.collect(), witness).map_err(|found| {
        let message = format!(
            "cannot enable HA: it needs {STORE_HOSTS_MIN} reachable hosts on the cluster network, and the pool has {found}; add hosts with `millpondctl host add`, or to two hosts a NAS with `millpondctl ha witness add`"
        );
        RequestError::Failed(ApiError::new(ErrorCode::WrongState, message))
    })
}

async fn recover(
    agent: &AgentClient,
    failed: &[String],
    confirmation: ConfirmArgs,
    wait: WaitArgs,
) -> Result<(), RequestError> {
    let failed = failed
        .iter()
        .map(|name| agent.find_host(name).map(|host| host.host_id()));
    let failed = failed.collect::<Result<_, _>>()?;
    confirm(
        confirmation,
        "remove the failed hosts and start their instances from their replicas",
    )?;
    let task = agent.client.recover_quorum(&agent.context, failed).await;
    let task = task.map_err(|err| agent.wrap_error(err))?;
    if let Some(waiter) = Waiter::if_requested(wait) {
        waiter.task(agent, task.id).await?;
    }
    print_notice(
        "started a new cluster store; for each failed host, add a new one with `millpondctl host add`, then run `millpondctl host replace`",
    );
    Ok(())
}

/// Waits until `is_done` holds on every host that responds, and warns about the others.
async fn wait_for_hosts(
    waiter: Waiter,
    agent: &AgentClient,
    what: &str,
    is_done: impl Fn(&HostInfo, &[Uuid]) -> bool,
) -> Result<(), RequestError> {
    let mut progress = Progress::new();
    let poll = async || {
        let results = agent.try_each_host(async |host| host.client.host(&host.context).await);
        let (hosts, failures) = partition(results.await?);
        let reachable: Vec<Uuid> = hosts.iter().map(|(_, info)| info.id).collect();
        let Some((host, info)) = hosts.iter().find(|(_, info)| !is_done(info, &reachable)) else {
            return Ok(Some(failures));
        };
        let trouble = info.failover.as_ref().and_then(|ha| ha.trouble.as_ref());
        let trouble = trouble.map(|trouble| format!(": {trouble}")).unwrap_or_default();
        progress.show(&format!("waiting for {}{trouble}", host.host_name()), None);
        Ok(None)
    };
    let failures = waiter.until(what, poll).await?;
    drop(progress);
    failures.iter().for_each(warn_skipped);
    Ok(())
}

/// Returns whether HA is ready on `host`, and every `reachable` voter has its vote. A bare majority makes HA ready,
/// but survives neither a failure nor a removal.
fn is_ready(host: &HostInfo, reachable: &[Uuid]) -> bool {
    host.failover.as_ref().is_some_and(|ha| {
        let votes = |voter| ha.voting.as_ref().is_none_or(|voting| voting.contains(voter));
        let mut voters = ha
            .machines
            .iter()
            .filter(|voter| reachable.contains(voter) || host.joined_witness() == Some(**voter));
        ha.state == HaState::Ready && voters.all(votes)
    })
}

/// A host's item in `ha status --json`.
#[derive(Serialize)]
struct HostHa {
    /// `null` if HA is disabled.
    failover: Option<HaStatus>,
}

async fn status(agent: &AgentClient, output: JsonArgs) -> Result<(), CommandError> {
    let hosts = agent
        .on_each_host(async |host| host.client.host(&host.context).await)
        .await?;
    if output.json {
        let items = (hosts.into_iter()).map(|(host, info)| {
            OnHost::new(
                &host,
                HostHa {
                    failover: info.failover,
                },
            )
        });
        return print_json(&items.collect::<Vec<_>>());
    }
    if hosts.iter().all(|(_, info)| info.failover.is_none()) {
        return Ok(print("HA is disabled; enable it with `millpondctl ha enable`")?);
    }
    let mut table = Table::new(0, &[Align::Left; 5]);
    table.row(["HOST", "STATE", "ROLE", "CANNOT REACH", "PROBLEM"]);
    for (host, info) in &hosts {
        let Some(ha) = &info.failover else {
            table.row([host.host_name(), "disabled"]);
            continue;
        };
        let is_voter = ha.machines.contains(&info.id);
        let votes =
            ha.state != HaState::Ready || ha.voting.as_ref().is_none_or(|voting| voting.contains(&info.id));
        let roles = [
            ("leader", ha.decides == Some(info.id)),
            ("voter", is_voter && votes),
            ("voter without a vote", is_voter && !votes),
        ];
        let roles: Vec<&str> = roles
            .into_iter()
            .filter_map(|(role, has)| has.then_some(role))
            .collect();
        let silent: Vec<String> = ha.silent.iter().map(|silent| agent.name_of(*silent)).collect();
        table.row([
            host.host_name(),
            describe_state(ha.state),
            roles.join(", ").as_str(),
            silent.join(", ").as_str(),
            ha.trouble.as_deref().unwrap_or_default(),
        ]);
    }
    print(&table.to_string())?;

    if agent.entry_info().joined_witness().is_some() {
        print_votes_with_witness(agent).await?;
    }
    Ok(())
}

/// Prints how many voters vote, which the rows of the hosts do not tell if there is a witness container.
async fn print_votes_with_witness(agent: &AgentClient) -> Result<(), CommandError> {
    let status = agent.client.witness_container(&agent.context).await;
    let status = status.map_err(|err| agent.wrap_error(err))?;
    if let (Some(status), Some(ha)) = (status, &agent.entry_info().failover) {
        print(&format!(
            "{} of {} voters; witness container {}",
            ha.voting.as_ref().map_or(0, Vec::len),
            ha.machines.len(),
            witness::describe(&status)
        ))?;
    }
    Ok(())
}

pub(super) fn describe_state(state: HaState) -> &'static str {
    match state {
        HaState::Preparing => "preparing",
        HaState::Ready => "ready",
        HaState::CutOff => "no quorum",
        HaState::Unknown => "unknown",
    }
}
