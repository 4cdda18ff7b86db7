//! `task`: lists, shows, cancels, retries and dismisses the tasks of the pool's hosts.

use std::process::ExitCode;

use api::{ErrorCode, TASK_STEPS_MAX, Task, TaskKind, TaskState};

use super::client::{AgentClient, RequestError};
pub(super) use super::formatting::wire_name;
use super::hosts::partition;
use super::output::{OnHost, print_json};
use super::table::{Align, Table};
use super::wait::{KnownTasks, Waiter};
use super::{CommandError, print, print_notice};
use crate::args::{CommonArgs, TaskCommand, TaskIdArgs, TaskListArgs};

/// Runs a `task` subcommand.
pub async fn run(common: &CommonArgs, command: TaskCommand) -> Result<ExitCode, CommandError> {
    match command {
        TaskCommand::List(args) => list(common, &args).await?,
        TaskCommand::Show(args) => {
            let (_, task) = fetch(common, &args.task).await?;
            if args.json {
                print(&serde_json::to_string_pretty(&task)?)?;
            } else {
                print(&format_details(&task))?;
            }
        }
        TaskCommand::Cancel(args) => delete(common, &args, true).await?,
        TaskCommand::Dismiss(args) => delete(common, &args, false).await?,
        TaskCommand::Retry { task, wait } => {
            let (agent, task) = fetch(common, &task).await?;
            let before = KnownTasks::fetch(&agent).await?;
            let retried = agent.client.retry_task(&agent.context, task.id).await;
            retried.map_err(|err| agent.wrap_error(err))?;
            print_notice(&format!("retrying task {}", task.id));
            if let Some(waiter) = Waiter::if_requested(wait) {
                let is_retry = |new: &Task| new.kind == task.kind && new.target.name == task.target.name;
                waiter.new_task(&agent, &before, is_retry).await?;
            }
        }
        TaskCommand::Wait { task, timeout } => {
            let (agent, task) = fetch(common, &task).await?;
            Waiter::new(timeout.timeout).task(&agent, task.id).await?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn list(common: &CommonArgs, args: &TaskListArgs) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    let hosts = agent.on_each_host(async |host| host.client.tasks(&host.context).await);
    let hosts = hosts.await?;
    let mut tasks: Vec<(&AgentClient, &Task)> = (hosts.iter())
        .flat_map(|(host, tasks)| tasks.iter().map(move |task| (host, task)))
        .collect();
    tasks.retain(|(_, task)| args.all || task.is_open());
    if args.json {
        let items = tasks.iter().map(|(host, task)| OnHost::new(host, task));
        return print_json(&items.collect::<Vec<_>>());
    }
    let text = match (tasks.is_empty(), args.all) {
        (true, true) => "no tasks".to_owned(),
        (true, false) => "no running or failed tasks; --all includes finished ones".to_owned(),
        (false, _) => format_table(&tasks),
    };
    Ok(print(&text)?)
}

/// Returns a task and the host that has it.
async fn fetch(common: &CommonArgs, args: &TaskIdArgs) -> Result<(AgentClient, Task), CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    let not_found = match agent.client.task(&agent.context, args.id).await {
        Ok(task) => return Ok((agent, task)),
        Err(err) if err.to_api().code == ErrorCode::TaskNotFound => agent.wrap_error(err),
        Err(err) => return Err(agent.wrap_error(err).into()),
    };
    let results = agent.try_each_host(
        async |host| match host.client.task(&host.context, args.id).await {
            Err(err) if err.to_api().code == ErrorCode::TaskNotFound => Ok(None),
            result => result.map(Some),
        },
    );
    let (responses, failures) = partition(results.await?);
    let found = responses.into_iter().find_map(|(host, task)| Some((host, task?)));
    // A host that does not respond may have the task.
    found.ok_or_else(|| failures.into_iter().next().unwrap_or(not_found).into())
}

/// Cancels or dismisses a task. One request does both, so the state is checked first.
async fn delete(common: &CommonArgs, args: &TaskIdArgs, is_cancel: bool) -> Result<(), CommandError> {
    let (agent, task) = fetch(common, args).await?;
    let (action, done) = if is_cancel {
        ("cancel", "cancelling")
    } else {
        ("dismiss", "dismissed")
    };
    if is_cancel != (task.state == TaskState::Running) {
        let state = wire_name(task.state);
        return Err(RequestError::TaskState { action, state }.into());
    }
    let deleted = agent.client.delete_task(&agent.context, task.id).await;
    deleted.map_err(|err| agent.wrap_error(err))?;
    print_notice(&format!("{done} task {}", task.id));
    Ok(())
}

const COLUMNS: [&str; 6] = ["ID", "KIND", "TARGET", "STATE", "STARTED", "BY"];

fn cells(task: &Task) -> [String; 6] {
    let state = wire_name(task.state);
    [
        task.id.to_string(),
        wire_name(task.kind),
        match task.kind {
            TaskKind::Batch => describe_batch(task),
            _ => task.target.name.clone(),
        },
        match task.percent {
            Some(percent) => format!("{state} {percent} %"),
            None if task.dismissed => format!("{state}, dismissed"),
            None => state,
        },
        format!("{:.0}", task.started_at.0),
        task.started_by.clone().unwrap_or_else(|| "agent".to_owned()),
    ]
}

/// Says what a batch does, and to what: `force stop web-1`, or `delete (5): a, b, c, ...`.
fn describe_batch(task: &Task) -> String {
    const NAMES_MAX: usize = 3;

    let action = task.target.name.replace('_', " ");
    let subjects = task.steps.iter().filter_map(|step| step.subject.as_deref());
    let mut names: Vec<&str> = subjects.filter(|name| !name.is_empty()).take(NAMES_MAX).collect();

    let count = task.steps.len();
    if count <= 1 {
        names.insert(0, &action);
        return names.join(" ");
    }
    if names.len() < count {
        names.push("...");
    }

    // A task lists only the first steps of a large batch.
    let or_more = if count >= TASK_STEPS_MAX { "+" } else { "" };
    format!("{action} ({count}{or_more}): {}", names.join(", "))
}

fn format_table(tasks: &[(&AgentClient, &Task)]) -> String {
    let mut table = Table::new(0, &[Align::Left; COLUMNS.len() + 1]);
    table.row(COLUMNS.into_iter().chain(["HOST"]));
    for (host, task) in tasks {
        table.row(cells(task).into_iter().chain([host.host_name().to_owned()]));
    }
    table.to_string()
}

fn format_details(task: &Task) -> String {
    let mut table = Table::new(0, &[Align::Left, Align::Left]);
    for (label, cell) in COLUMNS.into_iter().zip(cells(task)) {
        table.row([label.to_owned(), cell]);
    }
    if let Some(finished_at) = task.finished_at {
        table.row(["FINISHED".to_owned(), format!("{:.0}", finished_at.0)]);
    }
    for step in &task.steps {
        let name = step.subject.clone().unwrap_or_else(|| wire_name(step.kind));
        table.row(["STEP".to_owned(), format!("{name}: {}", wire_name(step.state))]);
    }
    if let Some(error) = &task.error {
        table.row(["ERROR", error.message.as_str()]);
    }
    table.to_string()
}
