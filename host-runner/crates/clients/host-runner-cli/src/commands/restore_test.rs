//! `backup test`: runs, lists and schedules restore tests.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use api::client::ClientError;
use api::{RestoreTest, RestoreTestOutcome, StartRestoreTest, TaskState};
use uuid::Uuid;

use super::client::{AgentClient, RequestError};
use super::formatting::{format_duration, sanitize};
use super::instances::Located;
use super::lookup::find_by_name_or_id;
use super::table::{Align, Table};
use super::task::wire_name;
use super::{CommandError, print, print_notice};
use crate::args::{CommonArgs, InstanceNamesArgs, RestoreTestCommand, RestoreTestJobArgs};
use crate::schedule::{ScheduleArgs, describe};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const COLUMNS: [&str; 7] = [
    "INSTANCE", "TESTED", "RESULT", "BACKUP", "RESTORE", "BOOT", "CAUSE",
];

/// Runs a `backup test` subcommand.
pub async fn run(common: &CommonArgs, command: RestoreTestCommand) -> Result<ExitCode, CommandError> {
    match command {
        RestoreTestCommand::Run {
            instances,
            boot_timeout: boot_timeout_s,
        } => return test(common, &instances, StartRestoreTest { boot_timeout_s }).await,
        RestoreTestCommand::List { instances, output } => list(common, &instances, output.json).await?,
        RestoreTestCommand::Schedule { job, schedule } => {
            set_schedule(common, &job, Some(&schedule)).await?;
        }
        RestoreTestCommand::Disable(job) => set_schedule(common, &job, None).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn test(
    common: &CommonArgs,
    args: &InstanceNamesArgs,
    request: StartRestoreTest,
) -> Result<ExitCode, CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    let (mut results, mut exit_code) = (Vec::new(), ExitCode::SUCCESS);
    for Located { agent, instance } in agent.find_instances(&args.names).await? {
        let name = instance.spec.name;
        let result = run_to_end(&agent, instance.id, request).await;
        let result = result.map_err(|err| agent.wrap_error(err))?;
        if result
            .as_ref()
            .is_none_or(|result| result.outcome != RestoreTestOutcome::Passed)
        {
            exit_code = ExitCode::FAILURE;
        }
        let Some(result) = result else {
            print_notice(&format!(
                "the restore test of {name} was cancelled or interrupted"
            ));
            continue;
        };
        if let Some(console) = &result.console_tail {
            print(&format!(
                "End of the console output of {name}:\n{}\n",
                sanitize(console)
            ))?;
        }
        results.push((name, result));
    }
    print(&format_table(results))?;
    Ok(exit_code)
}

/// Starts a test and waits for its result. Returns `None` if it ends without one.
async fn run_to_end(
    agent: &AgentClient,
    instance: Uuid,
    request: StartRestoreTest,
) -> Result<Option<RestoreTest>, ClientError> {
    let (client, context) = (&agent.client, &agent.context);
    let mut task = client.start_restore_test(context, instance, request).await?;
    let mut reported = None;
    while task.state == TaskState::Running {
        if let Some(reason) = task.error.filter(|reason| reported.as_ref() != Some(reason)) {
            print_notice(&reason.message);
            reported = Some(reason);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        task = client.task(context, task.id).await?;
    }
    if !matches!(task.state, TaskState::Succeeded | TaskState::Failed) {
        return Ok(None);
    }
    Ok(client.restore_tests(context, instance).await?.into_iter().next())
}

async fn list(common: &CommonArgs, args: &InstanceNamesArgs, is_json: bool) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    let mut rows = Vec::new();
    for Located { agent, instance } in agent.find_instances(&args.names).await? {
        let results = agent.client.restore_tests(&agent.context, instance.id).await;
        let results = results.map_err(|err| agent.wrap_error(err))?;
        rows.extend(
            results
                .into_iter()
                .map(|result| (instance.spec.name.clone(), result)),
        );
    }
    if is_json {
        let mut by_instance = BTreeMap::<String, Vec<RestoreTest>>::new();
        for (name, result) in rows {
            by_instance.entry(name).or_default().push(result);
        }
        return super::output::print_json(&by_instance);
    }
    Ok(print(&format_table(rows))?)
}

async fn set_schedule(
    common: &CommonArgs,
    args: &RestoreTestJobArgs,
    options: Option<&ScheduleArgs>,
) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    let jobs = agent.client.backup_jobs(&agent.context).await;
    let jobs = jobs.map_err(|err| agent.wrap_error(err))?.jobs;
    let candidates = jobs.iter().map(|job| (job.id, job.spec.name.as_str(), job));
    let job = find_by_name_or_id("backup job", "in this pool", candidates, &args.name)
        .map_err(RequestError::from)?;

    let stored = agent.client.restore_test_schedules(&agent.context).await;
    let stored = stored.map_err(|err| agent.wrap_error(err))?.schedules;
    let stored = stored.iter().find(|entry| entry.job == job.id);
    let stored = stored.and_then(|entry| entry.schedule.as_ref());
    let schedule = options.map(|options| options.apply_to(stored));

    let context = agent.editing("", stored);
    let request = (agent.client).set_restore_test_schedule(&context, job.id, schedule.as_ref());
    request.await.map_err(|err| agent.wrap_error(err))?;
    let when = schedule.as_ref().map_or_else(|| "disabled".to_owned(), describe);
    print_notice(&format!("restore tests of {}: {when}", job.spec.name));
    Ok(())
}

fn format_table(results: Vec<(String, RestoreTest)>) -> String {
    if results.is_empty() {
        return "no results".to_owned();
    }
    let duration = |ms: Option<u32>| {
        ms.map(|ms| format_duration(f64::from(ms) / 1000.0))
            .unwrap_or_default()
    };
    let mut table = Table::new(0, &[Align::Left; COLUMNS.len()]);
    table.row(COLUMNS);
    for (name, result) in results {
        table.row([
            name,
            format!("{:.0}", result.started_at.0),
            wire_name(result.outcome),
            result
                .backup_taken_at
                .map(|at| format!("{:.0}", at.0))
                .unwrap_or_default(),
            duration(result.restore_ms),
            duration(result.boot_ms),
            result.problem.map(|problem| problem.message).unwrap_or_default(),
        ]);
    }
    table.to_string()
}
