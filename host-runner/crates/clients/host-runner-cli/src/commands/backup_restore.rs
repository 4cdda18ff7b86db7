//! `backup list`, `restore` and `retry-restore`: find backups and restore instances from them.

use std::collections::BTreeSet;
use std::time::Duration;

use api::client::ClientError;
use api::{
    BackupDestination, BackupInfo, BackupLocation, ErrorCode, Presence, RegisteredInstance, RestorePoint,
    RestoreRequest, RetentionReason, Task, TaskKind, TaskState,
};

use super::backup_job::resolve_target;
use super::client::{AgentClient, RequestError};
use super::formatting::{SHORT_ID_CHARS, pluralize, suggest_names};
use super::hosts::{flatten, partition, warn_skipped};
use super::instance::clone::print_next_steps;
use super::lookup::LookupError;
use super::output::print_json;
use super::table::{Align, Table};
use super::wait::{KnownTasks, Waiter};
use super::{CommandError, error_chain, print, print_notice, recovery_key, refusal};
use crate::args::{BackupListArgs, BackupRestoreArgs, BackupSourceArgs, CommonArgs};
use crate::cluster::instance_register::names::name_for_recovery;

/// How long a command with `--on` waits for the other hosts, without which it has to work too.
const PEER_TIMEOUT: Duration = Duration::from_secs(3);

/// A backup, and a host that can read it.
type ReadableBackup = (AgentClient, RestorePoint);

/// Where the pool's restore points are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Search {
    Catalog,
    /// Slower, but also finds a backup that its host has failed to list. A name must never select an older one.
    CatalogAndRepositories,
}

pub(super) async fn list(common: &CommonArgs, args: &BackupListArgs) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    let location = resolve_source(&agent, &args.source).await?;
    let (backups, failures) = Box::pin(find_all(&agent, &location, Search::Catalog)).await?;
    failures.iter().for_each(warn_skipped);
    let points: Vec<RestorePoint> = backups.into_iter().map(|(_, point)| point).collect();
    if args.json && args.source.from.is_some() {
        return print_json(&points.iter().map(|point| &point.info).collect::<Vec<_>>());
    }
    if args.json {
        return print_json(&points);
    }
    let mut table = Table::new(0, &[Align::Left; 5]);
    table.row(["ID", "INSTANCE", "TAKEN", "HOST", "KEPT"]);
    for point in points {
        let (kept, backup) = (describe_retention(&point), point.info);
        let id: String = backup.backup.chars().take(SHORT_ID_CHARS).collect();
        let host = match agent.find_host(&point.taken_by.to_string()) {
            Ok(host) => host.host_name().to_owned(),
            Err(_) if point.taken_by == backup.machine => backup.machine_name,
            Err(_) => "(removed)".to_owned(),
        };
        table.row([id, backup.name, format!("{:.0}", backup.taken_at.0), host, kept]);
    }
    Ok(print(&table.to_string())?)
}

fn describe_retention(point: &RestorePoint) -> String {
    let reason = match point.retention {
        RetentionReason::Pinned => "pinned",
        RetentionReason::Newest => "newest backup",
        RetentionReason::Tested => "last passed restore test",
        RetentionReason::Retained => "by its job's retention",
        RetentionReason::Paused => "job paused",
        RetentionReason::Replaced => "until the next pruning",
        RetentionReason::Manual => "manual backup",
        RetentionReason::DeletedJob => "job deleted",
        RetentionReason::DeletedInstance => "instance deleted",
        RetentionReason::LostInstance => "instance lost",
        RetentionReason::Diverged => "last before a failover, rollback or restore",
        RetentionReason::Unconfirmed => "until `backup expiry --confirm`",
        RetentionReason::Unmanaged if point.needs_key => "needs the recovery key",
        RetentionReason::Unmanaged => "repository damaged",
        RetentionReason::Unknown => "-",
    };
    let retention = (point.expires_at).map_or_else(
        || reason.to_owned(),
        |at| format!("until {} ({reason})", at.0.strftime("%F")),
    );

    if point.needs_earlier_key {
        format!("{retention}; needs the earlier recovery key")
    } else {
        retention
    }
}

pub(super) async fn resolve_source(
    agent: &AgentClient,
    source: &BackupSourceArgs,
) -> Result<BackupLocation, RequestError> {
    let Some(from) = &source.from else {
        return Ok(BackupLocation::default());
    };
    let target = resolve_target(agent, from).await?;

    let folder = match (source.as_of, target.remote_target()) {
        (None, _) => target.folder,
        (Some(time), Some(id)) => BackupLocation::folder_as_of(id, time),
        (Some(_), None) => {
            let message =
                "--as-of needs a locked S3 target; for a NAS, give the folder of its snapshot with --from";
            return Err(refusal(ErrorCode::OutOfRange, message.to_owned()));
        }
    };
    Ok(BackupLocation {
        folder: Some(folder).filter(|folder| !folder.is_empty()),
        machine: target.machine,
        key: (source.key_file.as_deref().map(recovery_key::read_private)).transpose()?,
    })
}

/// Describes a backup that is in no host's catalog.
fn uncatalogued(info: BackupInfo) -> RestorePoint {
    RestorePoint {
        taken_by: info.machine,
        target: BackupDestination {
            folder: String::new(),
            machine: None,
        },
        epoch: None,
        sequence: u64::try_from(info.taken_at.unix_ms()).unwrap_or(0),
        needs_key: false,
        needs_earlier_key: false,
        retention: RetentionReason::Unknown,
        expires_at: None,
        info,
    }
}

/// Adds the backups that the other hosts have just made. Until gossip brings them to `host`, a name would select an
/// older one.
async fn with_newer_points(host: &AgentClient, mut points: Vec<RestorePoint>) -> Vec<RestorePoint> {
    let peers = host
        .hosts()
        .into_iter()
        .filter(|peer| peer.host_id() != host.host_id());
    let lists = peers.map(|peer| async move {
        let list = tokio::time::timeout(PEER_TIMEOUT, peer.client.restore_points(&peer.context));
        let known = list.await.ok()?.ok()?.points.into_iter();
        Some(known.filter(move |point| point.taken_by == peer.host_id()))
    });
    points.extend(
        futures::future::join_all(lists)
            .await
            .into_iter()
            .flatten()
            .flatten(),
    );
    points
}

/// Returns the pool's restore points as a host knows them.
async fn points_on(
    host: &AgentClient,
    search: Search,
    is_alone: bool,
) -> Result<Vec<RestorePoint>, ClientError> {
    let AgentClient { client, context, .. } = host;
    let mut points = client.restore_points(context).await?.points;
    if host.is_pinned() {
        points = Box::pin(with_newer_points(host, points)).await;
    }

    if search == Search::Catalog {
        return Ok(points);
    }

    // In a pool, a host without instances has no repository, and that is no error.
    if is_alone || client.backups(context).await?.destination().is_some() {
        match client.find_backups(context, &BackupLocation::default()).await {
            Ok(found) => points.extend(found.into_iter().map(uncatalogued)),
            Err(error) if points.is_empty() => return Err(error),
            Err(_) => {}
        }
    }
    Ok(points)
}

/// Returns the backups at a location, newest first, and the errors of the hosts that could not be asked. The default
/// location is the pool's restore points.
async fn find_all(
    agent: &AgentClient,
    location: &BackupLocation,
    search: Search,
) -> Result<(Vec<ReadableBackup>, Vec<RequestError>), RequestError> {
    if *location != BackupLocation::default() {
        let backups = agent.client.find_backups(&agent.context, location).await;
        let backups = backups.map_err(|err| agent.wrap_error(err))?.into_iter();
        return Ok((
            backups
                .map(|backup| (agent.clone(), uncatalogued(backup)))
                .collect(),
            Vec::new(),
        ));
    }
    let is_alone = agent.is_pinned() || agent.hosts().len() == 1;
    let results = agent.try_each_host(async |host| points_on(host, search, is_alone).await);
    let (lists, failures) = partition(Box::pin(results).await?);
    let mut backups = flatten(lists);
    // Of the hosts that list a backup, the one that made it is sure to reach its repository.
    backups.sort_by_key(|(host, point)| {
        (
            point.needs_key,
            point.retention == RetentionReason::Unknown,
            host.host_id() != point.taken_by,
        )
    });
    let mut seen = BTreeSet::new();
    backups.retain(|(_, point)| seen.insert(point.info.backup.clone()));
    api::sort_backups(&mut backups, |(_, point)| {
        (point.info.instance, point.epoch, point.sequence)
    });
    Ok((backups, failures))
}

/// Returns the host that has an instance, if it responds.
async fn host_of(agent: &AgentClient, backup: &BackupInfo) -> Option<AgentClient> {
    let results = agent.try_each_host(async |host| host.client.instances(&host.context).await);
    let (lists, _) = partition(Box::pin(results).await.ok()?);
    let found = flatten(lists)
        .into_iter()
        .find(|(_, instance)| instance.id == backup.instance);
    found.map(|(host, _)| host)
}

/// Returns whether `name` means the instance of a backup, which bears the name that the instance had then.
fn is_named(register: &[RegisteredInstance], backup: &BackupInfo, name: &str) -> bool {
    let mut undeleted = register
        .iter()
        .filter(|entry| entry.presence != Presence::Deleted);
    let Some(own) = undeleted.clone().find(|entry| entry.id == backup.instance) else {
        return backup.name == name;
    };

    // A former name must not lead to this instance once another one has it: a restore would replace the wrong data.
    own.name == name || (backup.name == name && !undeleted.any(|other| other.name == name))
}

/// Finds a backup by its ID, or the newest one of an instance.
pub(super) async fn find(
    agent: &AgentClient,
    location: &BackupLocation,
    query: &str,
) -> Result<ReadableBackup, RequestError> {
    let register = agent.instance_register().await?;
    Box::pin(find_with_register(agent, &register, location, query)).await
}

async fn find_with_register(
    agent: &AgentClient,
    register: &[RegisteredInstance],
    location: &BackupLocation,
    query: &str,
) -> Result<ReadableBackup, RequestError> {
    let is_id = query.len() >= SHORT_ID_CHARS && query.bytes().all(|byte| byte.is_ascii_hexdigit());
    let (backups, failures) = Box::pin(find_all(agent, location, Search::CatalogAndRepositories)).await?;
    let has_id = |backup: &BackupInfo| is_id && backup.backup.starts_with(query);

    let mut named = backups
        .iter()
        .filter(|(_, point)| is_named(register, &point.info, query));
    let by_name = named.next();
    if let Some(failure) = failures.first().filter(|_| !is_id) {
        // After a failover, the failed host has no newer backup than the instance's present host knows of.
        let owner = match by_name.filter(|_| failures.iter().all(RequestError::is_outage)) {
            Some((_, newest)) => Box::pin(host_of(agent, &newest.info)).await,
            None => None,
        };
        if owner.is_none() {
            let message = format!(
                "a host does not respond ({}); it may have a newer backup, so give a backup ID from `backup list`, or add --on",
                error_chain(failure)
            );
            return Err(refusal(ErrorCode::Unreachable, message));
        }
    }
    failures.iter().for_each(warn_skipped);
    // On one host, the newest backup is that of the instance that had the name last.
    if let Some((_, newest)) = by_name
        && named.any(|(_, other)| {
            other.info.instance != newest.info.instance && other.taken_by != newest.taken_by
        })
    {
        let message =
            format!("several instances named {query} have backups; give a backup ID from `backup list`");
        return Err(refusal(ErrorCode::MalformedRequest, message));
    }
    let found = by_name.or_else(|| backups.iter().find(|(_, point)| has_id(&point.info)));
    let not_found = || LookupError::NotFound {
        kind: "backup",
        name: query.to_owned(),
        scope: "in this pool",
        suggestions: suggest_names(backups.iter().map(|(_, point)| point.info.name.as_str()), query),
    };
    Ok(found.ok_or_else(not_found)?.clone())
}

pub(super) async fn restore(common: &CommonArgs, args: BackupRestoreArgs) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, &args.backup.target).await?;
    let mut place = resolve_source(&agent, &args.source).await?;
    let register = agent.instance_register().await?;
    let (reader, point) = Box::pin(find_with_register(&agent, &register, &place, &args.backup.name)).await?;
    let backup = point.info;
    if point.needs_key {
        let Some(key_file) = &args.source.key_file else {
            let message = format!(
                "cannot open the backup: the pool lacks the password of {}'s repository; give the recovery key with --key-file",
                backup.machine_name
            );
            return Err(refusal(ErrorCode::BackupFailed, message).into());
        };
        place = BackupLocation {
            folder: Some(point.target.folder).filter(|folder| !folder.is_empty()),
            machine: point.target.machine,
            key: Some(recovery_key::read_private(key_file)?),
        };
    }
    let owner = if args.replace {
        Box::pin(host_of(&agent, &backup)).await
    } else {
        None
    };

    let name = if let Some(new_name) = &args.new_name {
        new_name.clone()
    } else {
        name_for_recovery(&register, backup.instance).unwrap_or(backup.name)
    };
    let request = RestoreRequest {
        backup: backup.backup,
        machine: backup.machine,
        instance: backup.instance,
        place,
        new_name: args.new_name,
        storage: args.storage,
    };

    let is_host_given = agent.is_pinned() || agent.hosts().len() == 1;
    let host = match owner {
        Some(owner) => owner,
        None if is_host_given => reader,
        None => Box::pin(choose_host(reader, &request)).await?,
    };

    let before = KnownTasks::fetch(&host).await?;
    let request = api::RestoreOptions {
        storages: args.disk_storages.by_index(0, None),
        ..request.into()
    };
    let queued = host
        .client
        .restore_backup_with_options(&host.context, &request)
        .await;
    queued.map_err(|err| host.wrap_error(err))?;
    let (host_name, taken_at) = (host.host_name(), backup.taken_at.0);
    print_notice(&format!(
        "restoring {name} on {host_name} from the backup of {taken_at:.0}"
    ));
    if let Some(waiter) = Waiter::if_requested(args.wait) {
        let is_own = |task: &Task| {
            let is_target = match &request.new_name {
                Some(name) => task.target.name == *name,
                None => task.target.instance == Some(request.instance),
            };
            task.kind == TaskKind::Restore && is_target
        };
        waiter.new_task(&host, &before, is_own).await?;
        print_notice(&format!("restored {name}"));

        if request.new_name.is_some() {
            let instances = host.client.instances(&host.context).await;
            let instances = instances.map_err(|err| host.wrap_error(err))?;
            if let Some(copy) = instances.iter().find(|instance| instance.spec.name == name) {
                print_next_steps(copy);
            }
        }
    }
    Ok(())
}

/// Returns a host that can run the restored instance, preferably `reader`, which can read the backup.
async fn choose_host(reader: AgentClient, request: &RestoreRequest) -> Result<AgentClient, RequestError> {
    match reader.client.choose_restore_host(&reader.context, request).await {
        Ok(chosen) => Ok(reader.for_host(chosen.id)),
        Err(error) => Err(reader.wrap_error(error)),
    }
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
pub(super) async fn follow_queue(host: &AgentClient, waiter: &Waiter) -> Result<(), RequestError> {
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
