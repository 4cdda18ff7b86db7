//! `task`: lists, shows, cancels, retries and dismisses a host's tasks.

use std::process::ExitCode;

use api::{Task, TaskState};
use serde::Serialize;

use super::client::{AgentClient, RequestError};
use super::table::{Align, Table};
use super::{CommandError, print, print_notice};
use crate::cli::args::{CommonArgs, TaskCommand, TaskIdArgs, TaskListArgs};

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
        TaskCommand::Retry(args) => {
            let agent = AgentClient::connect(common, &args.target).await?;
            let retried = agent.client.retry_task(&agent.context, args.id).await;
            retried.map_err(|err| agent.wrap_error(err))?;
            print_notice(&format!("retrying task {}", args.id));
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn list(common: &CommonArgs, args: &TaskListArgs) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    let tasks = agent.client.tasks(&agent.context).await;
    let mut tasks = tasks.map_err(|err| agent.wrap_error(err))?;
    tasks.retain(|task| args.all || task.is_open());
    let text = match (args.json, tasks.is_empty(), args.all) {
        (true, ..) => serde_json::to_string_pretty(&tasks)?,
        (false, true, true) => "no tasks".to_owned(),
        (false, true, false) => "no running or failed tasks; --all includes finished ones".to_owned(),
        (false, false, _) => format_table(&tasks),
    };
    Ok(print(&text)?)
}

async fn fetch(common: &CommonArgs, args: &TaskIdArgs) -> Result<(AgentClient, Task), CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    let task = agent.client.task(&agent.context, args.id).await;
    let task = task.map_err(|err| agent.wrap_error(err))?;
    Ok((agent, task))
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
        task.target.name.clone(),
        match task.percent {
            Some(percent) => format!("{state} {percent} %"),
            None if task.dismissed => format!("{state}, dismissed"),
            None => state,
        },
        format!("{:.0}", task.started_at.0),
        task.started_by.clone().unwrap_or_else(|| "agent".to_owned()),
    ]
}

fn format_table(tasks: &[Task]) -> String {
    let mut table = Table::new(0, &[Align::Left; COLUMNS.len()]);
    table.row(COLUMNS);
    for task in tasks {
        table.row(cells(task));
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

/// Returns an enum value as the API spells it.
pub(super) fn wire_name(value: impl Serialize) -> String {
    let value = serde_json::to_value(value).unwrap_or_default();
    value.as_str().unwrap_or_default().to_owned()
}
