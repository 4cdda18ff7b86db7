//! `backup list`, `restore`, `restore-all` and `retry-restore`: find backups and restore instances from them.

use std::cmp::Reverse;

use api::{BackupInfo, BackupLocation, ErrorCode, RestoreRequest, TaskKind, TaskState};

use super::backup_job::resolve_target;
use super::client::{AgentClient, RequestError};
use super::formatting::{format_list, pluralize, suggest_names};
use super::lookup::LookupError;
use super::output::{confirm, print_json};
use super::table::{Align, Table};
use super::wait::{KnownTasks, Waiter};
use super::{CommandError, error_chain, print, print_notice, recovery_key, refusal};
use crate::cli::args::{BackupListArgs, BackupRestoreArgs, BackupSourceArgs, CommonArgs, ConfirmArgs};

/// Number of characters to which backup IDs are shortened, as in restic.
const SHORT_ID_CHARS: usize = 8;
/// Number of instances that a notice names.
const NAMES_MAX: usize = 10;

/// A backup, and a host that can read it.
type ReadableBackup = (AgentClient, BackupInfo);

pub(super) async fn list(common: &CommonArgs, args: &BackupListArgs) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    let backups = find_all(&agent, &resolve_source(&agent, &args.source).await?, false).await?;
    let backups: Vec<BackupInfo> = backups.into_iter().map(|(_, backup)| backup).collect();
    if args.json {
        return print_json(&backups);
    }
    let mut table = Table::new(0, &[Align::Left; 4]);
    table.row(["ID", "INSTANCE", "TAKEN", "HOST"]);
    for backup in backups {
        let id: String = backup.backup.chars().take(SHORT_ID_CHARS).collect();
        let host = agent.find_host(&backup.machine.to_string());
        let host = host.map_or(backup.machine_name, |host| host.host_name().to_owned());
        table.row([id, backup.name, format!("{:.0}", backup.taken_at.0), host]);
    }
    Ok(print(&table.to_string())?)
}

async fn resolve_source(
    agent: &AgentClient,
    source: &BackupSourceArgs,
) -> Result<BackupLocation, RequestError> {
    let Some(from) = &source.from else {
        return Ok(BackupLocation::default());
    };
    let target = resolve_target(agent, from).await?;
    Ok(BackupLocation {
        folder: Some(target.folder).filter(|folder| !folder.is_empty()),
        machine: target.machine,
        key: (source.key_file.as_deref().map(recovery_key::read_private)).transpose()?,
    })
}

/// Returns the backups at a location, newest first. The default location is each host's own repository.
async fn find_all(
    agent: &AgentClient,
    location: &BackupLocation,
    needs_all_hosts: bool,
) -> Result<Vec<ReadableBackup>, RequestError> {
    if *location != BackupLocation::default() {
        let backups = agent.client.find_backups(&agent.context, location).await;
        let backups = backups.map_err(|err| agent.wrap_error(err))?.into_iter();
        return Ok(backups.map(|backup| (agent.clone(), backup)).collect());
    }
    let is_alone = agent.is_pinned() || agent.hosts().len() == 1;
    let find = async |host: &AgentClient| {
        // In a pool, a host without instances has no repository, and that is no error.
        if !is_alone && host.client.backups(&host.context).await?.destination().is_none() {
            return Ok(Vec::new());
        }
        host.client.find_backups(&host.context, location).await
    };
    let mut backups = if needs_all_hosts {
        let remedy = "it may have a newer backup, so give a backup ID from `backup list`, or add --on";
        super::hosts::flatten(agent.on_all_hosts(find, remedy).await?)
    } else {
        agent.list_on_each_host(find).await?
    };
    backups.sort_by_key(|(_, backup)| Reverse(backup.taken_at));
    Ok(backups)
}

/// Finds a backup by its ID, or the newest one of an instance.
pub(super) async fn find(
    agent: &AgentClient,
    location: &BackupLocation,
    query: &str,
) -> Result<ReadableBackup, RequestError> {
    let is_id = query.len() >= SHORT_ID_CHARS && query.bytes().all(|byte| byte.is_ascii_hexdigit());
    let backups = find_all(agent, location, !is_id).await?;
    let has_id = |backup: &BackupInfo| is_id && backup.backup.starts_with(query);
    let mut named = backups.iter().filter(|(_, backup)| backup.name == query);
    let by_name = named.next();
    // On one host, the newest backup is that of the instance that had the name last.
    if let Some((_, newest)) = by_name
        && named.any(|(_, other)| other.instance != newest.instance && other.machine != newest.machine)
    {
        let message =
            format!("several instances named {query} have backups; give a backup ID from `backup list`");
        return Err(refusal(ErrorCode::MalformedRequest, message));
    }
    let found = by_name.or_else(|| backups.iter().find(|(_, backup)| has_id(backup)));
    let not_found = || LookupError::NotFound {
        kind: "backup",
        name: query.to_owned(),
        scope: "in this pool",
        suggestions: suggest_names(backups.iter().map(|(_, backup)| backup.name.as_str()), query),
    };
    Ok(found.ok_or_else(not_found)?.clone())
}

pub(super) async fn restore(common: &CommonArgs, args: BackupRestoreArgs) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, &args.backup.target).await?;
    let place = resolve_source(&agent, &args.source).await?;
    let (host, backup) = Box::pin(find(&agent, &place, &args.backup.name)).await?;
    let name = args.new_name.clone().unwrap_or(backup.name);
    let request = RestoreRequest {
        backup: backup.backup,
        machine: backup.machine,
        instance: backup.instance,
        place,
        new_name: args.new_name,
        storage: args.storage,
    };
    let before = KnownTasks::fetch(&host).await?;
    let queued = host.client.restore_backup_to(&host.context, &request).await;
    queued.map_err(|err| host.wrap_error(err))?;
    let (host_name, taken_at) = (host.host_name(), backup.taken_at.0);
    print_notice(&format!(
        "restoring {name} on {host_name} from the backup of {taken_at:.0}"
    ));
    if let Some(waiter) = Waiter::if_requested(args.wait) {
        // A host runs one restore request at a time.
        waiter
            .new_task(&host, &before, |task| task.kind == TaskKind::Restore)
            .await?;
        print_notice(&format!("restored {name}"));
    }
    Ok(())
}

pub(super) async fn restore_all(
    agent: &AgentClient,
    source: &BackupSourceArgs,
    confirmation: ConfirmArgs,
    waiter: Option<Waiter>,
) -> Result<(), CommandError> {
    let location = resolve_source(agent, source).await?;
    let question = format!("restore all missing instances on {}", agent.host_name());
    confirm(confirmation, &question)?;
    let queued = agent.client.restore_all(&agent.context, &location).await;
    let queued = queued.map_err(|err| agent.wrap_error(err))?;
    if let Some(pool) = queued.pool {
        print_notice(&format!("the host now belongs to the restored pool {pool}"));
    }
    if queued.instances.is_empty() {
        print_notice("no instance is missing");
        return Ok(());
    }
    print_notice(&format!(
        "restoring {}",
        format_list(&queued.instances, NAMES_MAX)
    ));
    if let Some(waiter) = waiter {
        follow_queue(agent, &waiter).await?;
    }
    Ok(())
}

pub(super) async fn retry(agent: &AgentClient, waiter: Option<Waiter>) -> Result<(), CommandError> {
    let mut hosts = agent
        .on_each_host(async |host| host.client.backups(&host.context).await)
        .await?;
    hosts.retain(|(_, status)| status.failed.as_ref().is_some_and(|failed| !failed.is_empty()));
    if hosts.is_empty() {
        print_notice("no restore has failed");
    }
    for (host, _) in &hosts {
        let queued = host.client.retry_restore(&host.context).await;
        queued.map_err(|err| host.wrap_error(err))?;
        print_notice(&format!("retrying the failed restores of {}", host.host_name()));
    }
    if let Some(waiter) = waiter {
        for (host, _) in &hosts {
            follow_queue(host, &waiter).await?;
        }
    }
    Ok(())
}

/// Follows a host's queued restores to their end, and fails if any of them has.
async fn follow_queue(host: &AgentClient, waiter: &Waiter) -> Result<(), RequestError> {
    let tasks = host.client.tasks(&host.context).await;
    let mut tasks = tasks.map_err(|err| host.wrap_error(err))?;
    tasks.retain(|task| (task.kind, task.state) == (TaskKind::Restore, TaskState::Running));
    for task in tasks.iter().rev() {
        if let Err(error) = waiter.task(host, task.id).await {
            // One failed restore does not stop the others, but a timeout or a lost connection ends the wait.
            let current = host.client.task(&host.context, task.id).await;
            if !current.is_ok_and(|task| task.state.is_failure()) {
                return Err(error);
            }
            print_notice(&error_chain(&error));
        }
    }
    let status = host.client.backups(&host.context).await;
    let failed = status
        .map_err(|err| host.wrap_error(err))?
        .failed
        .unwrap_or_default();
    let Some(first) = failed.first() else {
        return Ok(());
    };
    let count = pluralize(failed.len(), "restore");
    let message = format!("{count} failed; {}: {}", first.name, first.problem.message);
    Err(refusal(ErrorCode::BackupFailed, message))
}
