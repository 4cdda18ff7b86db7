//! `backup`: dispatches its subcommands, and implements those that concern the hosts' repositories.

use std::process::ExitCode;

use api::{
    BackupConfig, BackupDestination, BackupStatus, ErrorCode, RegisteredInstance, RunState, StartBackup,
    Task, TaskKind, Timestamp,
};
use serde::Serialize;
use uuid::Uuid;

use super::client::{AgentClient, RequestError};
use super::formatting::pluralize;
use super::instances::Located;
use super::output::{OnHost, confirm, print_json};
use super::table::{Align, Table};
use super::wait::{KnownTasks, Waiter};
use super::{
    CommandError, backup_files, backup_job, backup_jobs, backup_restore, backup_retention, backup_target,
    pool_restore, print, print_notice, recovery_key, refusal, restore_test,
};
use crate::args::{BackupCommand, BackupSettingsArgs, BackupTargetArg, CommonArgs, ConfirmArgs, TargetArgs};

const DEFAULT_INTERVAL_HOURS: u32 = 24;

/// Runs a `backup` subcommand.
pub async fn run(common: &CommonArgs, command: BackupCommand) -> Result<ExitCode, CommandError> {
    let connect = async |target: TargetArgs| Box::pin(AgentClient::connect(common, &target)).await;
    match command {
        BackupCommand::Test { command } => return Box::pin(restore_test::run(common, command)).await,
        BackupCommand::Target { command } => {
            return Box::pin(backup_target::run_target(common, command)).await;
        }
        BackupCommand::Offsite { command } => {
            return Box::pin(backup_target::run_offsite(common, command)).await;
        }
        BackupCommand::Job { command } => Box::pin(backup_job::run(common, command)).await?,
        BackupCommand::Files(args) => Box::pin(backup_files::list(common, &args)).await?,
        BackupCommand::Fetch(args) => Box::pin(backup_files::save(common, &args)).await?,
        BackupCommand::RestoreFile(args) => Box::pin(backup_files::restore(common, &args)).await?,
        BackupCommand::List(args) => Box::pin(backup_restore::list(common, &args)).await?,
        BackupCommand::Pin(args) => Box::pin(backup_retention::pin(common, &args, true)).await?,
        BackupCommand::Unpin(args) => Box::pin(backup_retention::pin(common, &args, false)).await?,
        BackupCommand::Delete {
            target,
            id,
            confirmation,
        } => {
            Box::pin(backup_retention::delete(
                &connect(target).await?,
                &id,
                confirmation,
            ))
            .await?;
        }
        BackupCommand::Expiry(args) => Box::pin(backup_retention::expiry(common, &args)).await?,
        BackupCommand::Restore(args) => Box::pin(backup_restore::restore(common, *args)).await?,
        BackupCommand::RestoreAll {
            target,
            source,
            options,
            confirmation,
            wait,
        } => {
            let agent = connect(target).await?;
            Box::pin(pool_restore::run(&agent, &source, &options, confirmation, wait)).await?;
        }
        BackupCommand::RetryRestore { target, wait } => {
            let agent = connect(target).await?;
            Box::pin(backup_restore::retry(&agent, Waiter::if_requested(wait))).await?;
        }
        BackupCommand::ReplaceKey {
            target,
            key_file,
            confirmation,
        } => {
            let agent = connect(target).await?;
            Box::pin(recovery_key::replace(&agent, key_file.as_deref(), confirmation)).await?;
        }
        BackupCommand::Status { target, output } => {
            Box::pin(print_status(&connect(target).await?, output.json)).await?;
        }
        BackupCommand::Run {
            target,
            names,
            to,
            failed,
            wait,
        } => {
            let agent = connect(target).await?;
            let waiter = Waiter::if_requested(wait);
            if names.is_empty() {
                Box::pin(back_up(&agent, failed, waiter)).await?;
            } else {
                Box::pin(back_up_instances(&agent, &names, to.as_ref(), waiter)).await?;
            }
        }
        BackupCommand::Check { target, wait } => {
            Box::pin(check(&connect(target).await?, Waiter::if_requested(wait))).await?;
        }
        BackupCommand::RemoveDamaged { target, confirmation } => {
            Box::pin(remove_damaged(&connect(target).await?, confirmation)).await?;
        }
        BackupCommand::Enable {
            target,
            settings,
            every_hours,
        } => Box::pin(enable(&connect(target).await?, &settings, every_hours)).await?,
        BackupCommand::Disable(target) => {
            let agent = connect(target).await?;
            let disabled = agent.client.disable_backups(&agent.context).await;
            disabled.map_err(|err| agent.wrap_error(err))?;
            print_notice(&format!("{} has no backup job of its own", agent.host_name()));
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn statuses(agent: &AgentClient) -> Result<Vec<(AgentClient, BackupStatus)>, RequestError> {
    let request = agent.on_each_host(async |host| host.client.backups(&host.context).await);
    Box::pin(request).await
}

/// Returns the hosts that write backups, or an error if there are none.
async fn hosts_with_repository(
    agent: &AgentClient,
) -> Result<Vec<(AgentClient, BackupStatus)>, RequestError> {
    let mut hosts = statuses(agent).await?;
    hosts.retain(|(_, status)| status.destination().is_some());
    if hosts.is_empty() {
        let message = "no host has a backup repository; see `millpondctl backup job list`";
        return Err(refusal(ErrorCode::WrongState, message));
    }
    Ok(hosts)
}

async fn enable(
    agent: &AgentClient,
    settings: &BackupSettingsArgs,
    every_hours: Option<u32>,
) -> Result<(), CommandError> {
    let status = agent.client.backups(&agent.context).await;
    let current = status.map_err(|err| agent.wrap_error(err))?.keep;
    let stored = current.as_ref();

    let target = stored.map(|config| BackupDestination {
        folder: config.folder.clone(),
        machine: config.machine,
    });
    let object = format!("the backup schedule of {}", agent.host_name());
    let target = backup_job::edit_target(agent, settings, target, &object).await?;
    let only = stored.and_then(|config| config.only.clone());
    let only = backup_job::edit_selection(agent, settings, only).await?;
    let every_hours = every_hours.or(stored.map(|config| config.every_hours));
    let retention = settings.retention(stored.map(BackupConfig::retention));

    let own_key = current.as_ref().map(|config| config.recovery_key.as_str());
    let jobs = backup_jobs::fetch_jobs(agent).await?;
    let key = recovery_key::public_key(agent, own_key, &jobs, settings.key_file.as_deref(), true);
    let config = BackupConfig {
        folder: target.folder,
        machine: target.machine,
        every_hours: every_hours.unwrap_or(DEFAULT_INTERVAL_HOURS),
        last: retention.last,
        hourly: retention.hourly,
        daily: retention.daily,
        weekly: retention.weekly,
        monthly: retention.monthly,
        recovery_key: Box::pin(key).await?,
        only,
    };
    let context = agent.editing("", stored);
    let enabled = agent.client.enable_backups(&context, &config).await;
    enabled.map_err(|err| agent.wrap_error(err))?;
    print_notice(&format!(
        "{} makes backups every {} h, and keeps {}",
        agent.host_name(),
        config.every_hours,
        backup_job::describe_retention(retention)
    ));
    Ok(())
}

async fn back_up(agent: &AgentClient, only_failed: bool, waiter: Option<Waiter>) -> Result<(), RequestError> {
    let mut started = Vec::new();
    for (host, _) in hosts_with_repository(agent).await? {
        let AgentClient { client, context, .. } = &host;
        let before = KnownTasks::fetch(&host).await?;
        let status = if only_failed {
            client.retry_backups(context).await
        } else {
            client.run_backups(context).await
        };
        let status = status.map_err(|err| host.wrap_error(err))?;
        print_notice(&format!("started the backups of {}", host.host_name()));
        started.push((host, status.instances, before));
    }
    let Some(waiter) = waiter else { return Ok(()) };
    for (host, instances, before) in started {
        for backup in instances.iter().filter(|backup| !backup.is_left_out) {
            let is_backup =
                |task: &Task| task.kind == TaskKind::Backup && task.target.instance == Some(backup.instance);
            waiter.new_task(&host, &before, is_backup).await?;
            print_notice(&format!("backed up {}", backup.name));
        }
    }
    Ok(())
}

async fn back_up_instances(
    agent: &AgentClient,
    names: &[String],
    to: Option<&BackupTargetArg>,
    waiter: Option<Waiter>,
) -> Result<(), RequestError> {
    let mut request = StartBackup::default();
    if let Some(to) = to {
        request.target = Some(backup_job::resolve_target(agent, to).await?);
    }

    let mut started = Vec::new();
    for Located { agent, instance } in agent.find_instances(names).await? {
        let info = agent.fetch_info().await?;
        info.check_instance_backup(agent.host_name())
            .map_err(RequestError::Failed)?;

        let task = agent
            .client
            .start_backup(&agent.context, instance.id, &request)
            .await;
        let task = task.map_err(|err| agent.wrap_error(err))?;
        print_notice(&format!("started the backup of {}", instance.spec.name));
        started.push((agent, task));
    }

    let Some(waiter) = waiter else { return Ok(()) };
    for (host, task) in started {
        waiter.task(&host, task.id).await?;
        print_notice(&format!("backed up {}", task.target.name));
    }
    Ok(())
}

async fn check(agent: &AgentClient, waiter: Option<Waiter>) -> Result<(), RequestError> {
    let hosts = hosts_with_repository(agent).await?;
    for (host, _) in &hosts {
        let started = host.client.check_backups(&host.context).await;
        started.map_err(|err| host.wrap_error(err))?;
        print_notice(&format!("checking the repository of {}", host.host_name()));
    }
    let Some(waiter) = waiter else { return Ok(()) };
    let mut problems = Vec::new();
    for (host, _) in &hosts {
        let poll = async || {
            let status = host.client.backups(&host.context).await;
            let check = status
                .map_err(|err| host.wrap_error(err))?
                .check
                .unwrap_or_default();
            Ok((!check.is_running || check.problem.is_some()).then_some(check))
        };
        let name = host.host_name();
        let check = waiter.until(&format!("the check on {name}"), poll).await?;
        let problem = check.problem.map(|problem| problem.message);
        match problem.or(check
            .damage
            .map(|damage| format!("the repository is damaged: {}", damage.reason)))
        {
            Some(problem) => problems.push(format!("{name}: {problem}")),
            None => print_notice(&format!("the repository of {name} is intact")),
        }
    }
    if problems.is_empty() {
        return Ok(());
    }
    Err(refusal(ErrorCode::BackupFailed, problems.join("\n")))
}

async fn remove_damaged(agent: &AgentClient, confirmation: ConfirmArgs) -> Result<(), RequestError> {
    let mut has_damage = false;
    for (host, status) in hosts_with_repository(agent).await? {
        let damage = status.check.and_then(|check| check.damage);
        let count = damage.map_or(0, |damage| damage.damaged_backups.len());
        if count == 0 {
            continue;
        }
        has_damage = true;
        let backups = pluralize(count, "damaged backup");
        let what = format!("{backups} of {}", host.host_name());
        confirm(confirmation, &format!("delete {what}"))?;
        let started = host.client.remove_damaged_backups(&host.context).await;
        started.map_err(|err| host.wrap_error(err))?;
        print_notice(&format!("deleting {what}"));
    }
    if !has_damage {
        print_notice("no backup is known to be damaged");
    }
    Ok(())
}

/// What `backup status` says of a host.
#[derive(Serialize)]
#[serde(untagged)]
enum HostReport<'a> {
    Responding(&'a BackupStatus),
    Unreachable {
        state: RunState,
        instances: &'a [UnreachableBackup],
    },
}

/// An instance whose host does not respond, with the time of its newest backup in the pool's catalog.
#[derive(Serialize)]
struct UnreachableBackup {
    id: Uuid,
    name: String,
    taken_at: Option<Timestamp>,
}

async fn print_status(agent: &AgentClient, is_json: bool) -> Result<(), CommandError> {
    let hosts = statuses(agent).await?;
    let unreachable = unreachable_backups(agent, &hosts).await?;
    if !is_json {
        return Ok(print(&format_status(&hosts, &unreachable))?);
    }

    let responding = (hosts.iter()).map(|(host, status)| OnHost::new(host, HostReport::Responding(status)));
    let unreachable = unreachable.iter().map(|(host, instances)| {
        let state = RunState::Unreachable;
        OnHost::new(host, HostReport::Unreachable { state, instances })
    });
    print_json(&responding.chain(unreachable).collect::<Vec<_>>())
}

async fn unreachable_backups(
    agent: &AgentClient,
    responses: &[(AgentClient, BackupStatus)],
) -> Result<Vec<(AgentClient, Vec<UnreachableBackup>)>, RequestError> {
    let hosts = agent.unreachable_instances(responses).await?;
    if hosts.is_empty() {
        return Ok(Vec::new());
    }

    let catalog = agent.client.restore_points(&agent.context).await;
    let points = catalog.map_err(|err| agent.wrap_error(err))?.points;
    let describe = |entry: RegisteredInstance| {
        let newest = points.iter().find(|point| point.info.instance == entry.id);
        UnreachableBackup {
            id: entry.id,
            name: entry.name,
            taken_at: newest.map(|point| point.info.taken_at),
        }
    };

    let hosts = hosts.into_iter();
    Ok(hosts
        .map(|(host, entries)| (host, entries.into_iter().map(describe).collect()))
        .collect())
}

fn format_status(
    hosts: &[(AgentClient, BackupStatus)],
    unreachable: &[(AgentClient, Vec<UnreachableBackup>)],
) -> String {
    let format_time = |at: Option<Timestamp>| at.map_or_else(|| "-".to_owned(), |at| format!("{:.0}", at.0));

    let mut table = Table::new(0, &[Align::Left; 5]);
    table.row(["INSTANCE", "HOST", "LAST BACKUP", "SIZE", "STATE"]);
    let mut problems = Table::new(0, &[Align::Left; 2]);
    for (host, status) in hosts {
        let name = host.host_name();
        for backup in &status.instances {
            let state = match (&backup.problem, backup.taken_at) {
                (Some(problem), _) => problem.message.as_str(),
                _ if backup.is_left_out || status.destination().is_none() => "not backed up",
                _ if backup.is_late => "overdue",
                (None, None) => "waiting for the first run",
                (None, Some(_)) => "up to date",
            };
            table.row([
                backup.name.clone(),
                name.to_owned(),
                format_time(backup.taken_at),
                backup.size_mib.to_string(),
                state.to_owned(),
            ]);
        }
        for problem in host_problems(host, status) {
            problems.row([format!("{name}:"), problem]);
        }
    }

    for (host, backups) in unreachable {
        for backup in backups {
            let taken_at = format_time(backup.taken_at);
            table.row([
                backup.name.as_str(),
                host.host_name(),
                &taken_at,
                "-",
                "unreachable",
            ]);
        }
    }
    format!("{table}{problems}")
}

/// Words the problems that do not concern a single instance's backup.
fn host_problems(agent: &AgentClient, status: &BackupStatus) -> Vec<String> {
    let errors = [&status.settings_problem, &status.problem].into_iter();
    let errors = errors.chain(status.jobs.iter().flatten().map(|job| &job.problem));
    let mut problems: Vec<String> = errors.flatten().map(|error| error.message.clone()).collect();

    let repositories = status.list_repositories();
    for repository in &repositories {
        let errors = [&repository.prune_problem, &repository.check.problem].into_iter();
        let mut found: Vec<String> = errors.flatten().map(|error| error.message.clone()).collect();
        if let Some(damage) = &repository.check.damage {
            found.push(format!("the repository is damaged: {}", damage.reason));
        }
        if repository.is_on_own_disk {
            found.push("the backups are on the same file system as the instances' disks".to_owned());
        }

        if repositories.len() > 1 {
            let target = backup_job::describe_target(agent, status, &repository.target);
            found = found
                .iter()
                .map(|problem| format!("{target}: {problem}"))
                .collect();
        }
        problems.extend(found);
    }
    problems
}
