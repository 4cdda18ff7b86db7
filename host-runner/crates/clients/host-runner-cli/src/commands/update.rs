//! `update`: previews, starts and controls rolling updates.

use std::process::ExitCode;
use std::time::Duration;

use api::{
    ApiError, ErrorCode, HostUpdatePreview, PoolMember, RollingUpdate, RollingUpdateOptions, TaskState,
    UpdatePreview, UpdateStep,
};
use tokio::time::Instant;
use uuid::Uuid;

use super::client::{AgentClient, RequestError};
use super::formatting::wire_name;
use super::hosts::{partition, warn_skipped};
use super::output::{confirm, print_json};
use super::progress::Progress;
use super::table::{Align, Table};
use super::wait::Waiter;
use super::{CommandError, print, print_notice};
use crate::args::{
    CommonArgs, TargetArgs, UpdateCommand, UpdateScopeArgs, UpdateStartArgs, UpdateStatusArgs,
    UpdateTrustArgs,
};
use crate::updates::TrustedSources;

/// How long `--wait` tolerates an unreachable coordinator, which reboots itself last.
const REBOOT_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// Runs an `update` subcommand.
pub async fn run(common: &CommonArgs, command: UpdateCommand) -> Result<ExitCode, CommandError> {
    match command {
        UpdateCommand::Preview(scope) => {
            let agent = AgentClient::connect(common, &scope.target).await?;
            let preview = fetch_preview(&agent, &options(&agent, &scope)?).await?;
            if scope.output.json {
                print_json(&preview)?;
            } else {
                print(&preview_table(&preview))?;
            }
            check_obstacles(preview)?;
        }
        UpdateCommand::Start(args) => start(common, args).await?,
        UpdateCommand::Status(args) => {
            let reports_outcome = Waiter::if_requested(args.wait).is_some();
            let (agent, update) = Box::pin(find_latest(common, &args.target, reports_outcome)).await?;
            show(common, agent, update, &args).await?;
        }
        UpdateCommand::Cancel(target) => {
            let (agent, update) = Box::pin(find_latest(common, &target, true)).await?;
            let task = task_in_state(&update, TaskState::Running, "cancel")?;
            let cancelled = agent.client.delete_task(&agent.context, task).await;
            cancelled.map_err(|err| agent.wrap_error(err))?;
        }
        UpdateCommand::Retry(args) => {
            let (agent, update) = Box::pin(find_latest(common, &args.target, true)).await?;
            let task = task_in_state(&update, TaskState::Failed, "retry")?;
            let retried = agent.client.retry_task(&agent.context, task).await;
            retried.map_err(|err| agent.wrap_error(err))?;
            let update = fetch_update(&agent, update.id).await?;
            show(common, agent, update, &args).await?;
        }
        UpdateCommand::Trust(args) => trust(common, &args).await?,
    }
    Ok(ExitCode::SUCCESS)
}

fn refusal(code: ErrorCode, message: &str) -> RequestError {
    RequestError::Failed(ApiError::new(code, message))
}

fn host_ids(agent: &AgentClient, names: &[String]) -> Result<Vec<Uuid>, RequestError> {
    names
        .iter()
        .map(|name| Ok(agent.find_host(name)?.host_id()))
        .collect()
}

fn options(agent: &AgentClient, scope: &UpdateScopeArgs) -> Result<RollingUpdateOptions, RequestError> {
    Ok(RollingUpdateOptions {
        hosts: host_ids(agent, &scope.hosts)?,
        packages: scope.packages,
        reboot: !scope.no_reboot,
        allow_downtime: scope.allow_downtime,
    })
}

async fn fetch_preview(
    agent: &AgentClient,
    options: &RollingUpdateOptions,
) -> Result<UpdatePreview, RequestError> {
    let preview = agent.client.preview_rolling_update(&agent.context, options).await;
    preview.map_err(|err| agent.wrap_error(err))
}

/// Prints the preview's warnings and obstacles, and fails with the last obstacle.
fn check_obstacles(mut preview: UpdatePreview) -> Result<(), RequestError> {
    for warning in preview
        .hosts
        .iter()
        .filter_map(|host| host.agent_obstacle.as_ref())
    {
        print_notice(&format!("warning: {warning}"));
    }
    let last = preview.obstacles.pop();
    for obstacle in &preview.obstacles {
        print_notice(&obstacle.message);
    }
    last.map_or(Ok(()), |obstacle| Err(RequestError::Failed(obstacle)))
}

async fn start(common: &CommonArgs, args: UpdateStartArgs) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, &args.scope.target).await?;
    let options = options(&agent, &args.scope)?;
    let preview = fetch_preview(&agent, &options).await?;
    if !args.confirm.yes {
        eprint!("{}", preview_table(&preview));
    }
    check_obstacles(preview)?;
    let action = if options.reboot {
        "update and reboot these hosts"
    } else {
        "update these hosts"
    };
    confirm(args.confirm, action)?;
    let started = agent
        .client
        .start_rolling_update(&agent.context, Uuid::now_v7(), &options)
        .await;
    let update = started.map_err(|err| agent.wrap_error(err))?;
    let args = UpdateStatusArgs {
        target: args.scope.target,
        wait: args.wait,
        output: args.scope.output,
    };
    show(common, agent, update, &args).await
}

/// Returns the pool's running update, or else its newest one, with its coordinator.
///
/// Only the coordinator knows an update, and it reboots during that update. If `must_be_latest` is set, an update
/// that has ended is therefore not accepted while a host does not respond.
async fn find_latest(
    common: &CommonArgs,
    target: &TargetArgs,
    must_be_latest: bool,
) -> Result<(AgentClient, RollingUpdate), CommandError> {
    let agent = AgentClient::connect(common, target).await?;
    let fetch = async |host: &AgentClient| host.client.rolling_updates(&host.context).await;
    let (results, pool) = (agent.try_each_host(fetch).await?, agent.fetch_pool().await?);
    let unreachable = results.iter().find_map(|(host, result)| {
        let member = pool.member(host.host_id())?;
        (member.asleep.is_none() && result.as_ref().is_err_and(RequestError::is_outage))
            .then_some(&member.name)
    });
    let (lists, failures) = partition(results);
    failures.iter().for_each(warn_skipped);
    let updates = lists
        .into_iter()
        .filter_map(|(host, mut updates)| Some((host, updates.pop()?)));
    let latest = updates.max_by_key(|(_, update)| (update.state == TaskState::Running, update.started_at));
    let is_running = (latest.as_ref()).is_some_and(|(_, update)| update.state == TaskState::Running);
    if let Some(host) = unreachable.filter(|_| must_be_latest && !is_running) {
        let message = format!(
            "host {host} does not respond, and may be coordinating the latest rolling update; try again, or name the coordinator with --on"
        );
        return Err(refusal(ErrorCode::Unreachable, &message).into());
    }
    Ok(latest.ok_or_else(|| {
        refusal(
            ErrorCode::TaskNotFound,
            "no host that responds has run a rolling update",
        )
    })?)
}

async fn fetch_update(agent: &AgentClient, id: Uuid) -> Result<RollingUpdate, RequestError> {
    let updates = agent.client.rolling_updates(&agent.context).await;
    let mut updates = updates.map_err(|err| agent.wrap_error(err))?.into_iter();
    (updates.find(|update| update.id == id)).ok_or_else(|| {
        refusal(
            ErrorCode::TaskNotFound,
            "another rolling update has replaced this one",
        )
    })
}

fn task_in_state(
    update: &RollingUpdate,
    state: TaskState,
    action: &'static str,
) -> Result<Uuid, RequestError> {
    update
        .task
        .filter(|_| update.state == state)
        .ok_or_else(|| RequestError::TaskState {
            action,
            state: wire_name(update.state),
        })
}

/// Prints an update. With `--wait`, first waits for its end, and fails unless it has succeeded.
async fn show(
    common: &CommonArgs,
    agent: AgentClient,
    mut update: RollingUpdate,
    args: &UpdateStatusArgs,
) -> Result<(), CommandError> {
    let waiter = Waiter::if_requested(args.wait);
    if let Some(waiter) = waiter {
        update = Box::pin(follow(common, agent, update.id, waiter)).await?;
    }
    if args.output.json {
        print_json(&update)?;
    } else {
        print(&progress_table(&update))?;
    }
    if waiter.is_some() && update.state != TaskState::Succeeded {
        let outcome = format!("rolling update: {}", wire_name(update.state));
        return Err(RequestError::TaskFailed {
            outcome,
            cause: update.error,
        }
        .into());
    }
    if let Some(error) = update.error.filter(|_| !args.output.json) {
        print_notice(&error.message);
    }
    Ok(())
}

async fn follow(
    common: &CommonArgs,
    mut agent: AgentClient,
    id: Uuid,
    waiter: Waiter,
) -> Result<RollingUpdate, RequestError> {
    let (mut progress, mut reported, mut reached_at) = (Progress::new(), None, Instant::now());
    let entry = TargetArgs {
        on: None,
        host: agent.entry_address().cloned(),
    };
    let poll = async || {
        let update = match fetch_update(&agent, id).await {
            Err(error) if error.is_outage() && reached_at.elapsed() < REBOOT_TIMEOUT => {
                // An SSH session does not survive its host's reboot.
                if let Ok(reconnected) = AgentClient::connect(common, &entry).await {
                    agent = reconnected.for_host(agent.host_id());
                }
                return Ok(None);
            }
            result => result?,
        };
        reached_at = Instant::now();
        if update.state != TaskState::Running {
            return Ok(Some(update));
        }
        if update.error != reported {
            if let Some(reason) = &update.error {
                progress.notice(&format!("waiting: {reason}"));
            }
            reported.clone_from(&update.error);
        }
        if let Some((host, step)) = update.hosts.iter().find_map(|host| Some((host, host.step?))) {
            progress.show(&format!("{}: {}", host.name, wire_name(step)), None);
        }
        Ok(None)
    };
    waiter.until("the rolling update", poll).await
}

fn preview_table(preview: &UpdatePreview) -> String {
    let list = |items: &[String]| {
        if items.is_empty() {
            "-".to_owned()
        } else {
            items.join(",")
        }
    };
    let mut table = Table::new(0, &[Align::Left; 6]);
    table.row([
        "HOST",
        "AGENT",
        "STEPS",
        "LIVE-MIGRATED",
        "INTERRUPTED",
        "STRANDED",
    ]);
    for host in &preview.hosts {
        let is_check =
            |step: &UpdateStep| matches!(step, UpdateStep::Check | UpdateStep::Rejoin | UpdateStep::Verify);
        let steps: Vec<String> = host
            .steps
            .iter()
            .copied()
            .filter(|step| !is_check(step))
            .map(wire_name)
            .collect();
        table.row([
            host.name.clone(),
            describe_agent(host),
            list(&steps),
            list(&host.live_migrated),
            list(&host.interrupted),
            list(&host.stranded),
        ]);
    }
    table.to_string()
}

fn describe_agent(host: &HostUpdatePreview) -> String {
    let current = host.agent_version.as_deref().unwrap_or("-");
    (host.new_agent_version.as_ref()).map_or_else(|| current.to_owned(), |new| format!("{current} -> {new}"))
}

fn progress_table(update: &RollingUpdate) -> String {
    let mut table = Table::new(0, &[Align::Left; 3]);
    table.row(["HOST", "STATE", "STEP"]);
    for host in &update.hosts {
        let step = host.step.map_or_else(|| "-".to_owned(), wire_name);
        table.row([host.name.clone(), wire_name(host.state), step]);
    }
    table.to_string()
}

/// Writes the list directly, because the agent's socket is open to more users than root.
async fn trust(common: &CommonArgs, args: &UpdateTrustArgs) -> Result<(), CommandError> {
    if !rustix::process::geteuid().is_root() {
        let message = "only root can choose whose agent this host installs; run this command with sudo";
        return Err(refusal(ErrorCode::NotAllowed, message).into());
    }
    let agent = AgentClient::connect(common, &TargetArgs { host: None, on: None }).await?;
    let (pool, named) = (agent.fetch_pool().await?, host_ids(&agent, &args.hosts)?);
    let is_selected =
        |member: &&PoolMember| !args.none && (named.is_empty() || named.contains(&member.machine));
    let peers = pool
        .active_members()
        .filter(|member| member.machine != agent.host_id() && member.link.is_some());
    let trusted: Vec<&PoolMember> = peers.filter(is_selected).collect();
    if !args.none {
        if trusted.is_empty() {
            return Err(refusal(
                ErrorCode::WrongState,
                "no other selected host is on the cluster network",
            )
            .into());
        }
        let is_trusted = |host: &Uuid| trusted.iter().any(|member| member.machine == *host);
        if let Some(host) = (named.iter()).find(|host| **host != agent.host_id() && !is_trusted(host)) {
            let host = agent.name_of(*host);
            let message = format!("cannot trust host {host}: it is not on the cluster network");
            return Err(refusal(ErrorCode::WrongState, &message).into());
        }
        let names: Vec<&str> = trusted.iter().map(|member| member.name.as_str()).collect();
        confirm(
            args.confirm,
            &format!("let this host run the agent of {} as root", names.join(", ")),
        )?;
    }
    Ok(TrustedSources::new(trusted).save(&common.paths()?.state_dir)?)
}
