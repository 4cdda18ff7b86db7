//! `backup restore-all`: shows the plan for the restore of a pool, and carries it out.

use std::collections::BTreeSet;

use api::{
    ErrorCode, PlannedRestore, PoolBackupPart, PoolRestorePlan, PoolRestoreRequest, PoolRestoreScope,
    PoolRestoreWarning, PoolRestoreWarningKind as Kind, RestoreStanding,
};
use uuid::Uuid;

use super::backup_restore::{follow_queue, resolve_source};
use super::client::{AgentClient, RequestError};
use super::formatting::{format_list, pluralize, sanitize, suggest_names, wire_name};
use super::hosts::require_all;
use super::lookup::LookupError;
use super::output::{confirm, print_json};
use super::table::{Align, Table};
use super::wait::Waiter;
use super::{CommandError, SUCCESS_JSON, print, print_notice, refusal};
use crate::args::{BackupSourceArgs, ConfirmArgs, PoolRestoreArgs, RestoreScopeArg, WaitArgs};

/// Number of names that a notice lists.
const NAMES_MAX: usize = 10;

pub(super) async fn run(
    agent: &AgentClient,
    source: &BackupSourceArgs,
    args: &PoolRestoreArgs,
    confirmation: ConfirmArgs,
    wait: WaitArgs,
) -> Result<(), CommandError> {
    let mut request = PoolRestoreRequest {
        place: resolve_source(agent, source).await?,
        scope: args.scope.map(|scope| match scope {
            RestoreScopeArg::Everything => PoolRestoreScope::Everything,
            RestoreScopeArg::Settings => PoolRestoreScope::Settings,
            RestoreScopeArg::Instances => PoolRestoreScope::Instances,
        }),
        host: agent.is_pinned().then(|| agent.host_id()),
        ..PoolRestoreRequest::default()
    };

    let has_choices = !args.include.is_empty() || !args.exclude.is_empty();
    let planned = agent.client.preview_pool_restore(&agent.context, &request).await;
    let mut plan = planned.map_err(|error| agent.wrap_error(error))?;
    if has_choices {
        request.include = find_instances(&plan, &args.include)?;
        request.exclude = find_instances(&plan, &args.exclude)?;
        let revised = agent.client.preview_pool_restore(&agent.context, &request).await;
        plan = revised.map_err(|error| agent.wrap_error(error))?;
    }

    match (args.json, args.dry_run) {
        (true, true) => print_json(&plan)?,
        (true, false) => eprintln!("{}", sanitize(&describe_plan(&plan))),
        (false, _) => print(&sanitize(&describe_plan(&plan)))?,
    }
    if args.dry_run {
        return Ok(());
    }
    confirm(confirmation, "restore the pool by this plan")?;

    request.scope = Some(plan.scope);
    Box::pin(carry_out(agent, &request, Waiter::if_requested(wait))).await?;
    report_success(args)
}

/// Answers `--json` like the commands that have no result of their own.
fn report_success(args: &PoolRestoreArgs) -> Result<(), CommandError> {
    if args.json {
        print(SUCCESS_JSON)?;
    }
    Ok(())
}

async fn carry_out(
    agent: &AgentClient,
    request: &PoolRestoreRequest,
    waiter: Option<Waiter>,
) -> Result<(), CommandError> {
    let started = agent.client.restore_pool(&agent.context, request).await;
    let started = started.map_err(|error| agent.wrap_error(error))?;
    let plan = started.plan;

    for problem in &started.problems {
        print_notice(&format!("warning: {}", problem.message));
    }
    if plan.settings.contains(&PoolBackupPart::BackupCatalog) {
        print_notice("the old backups do not expire until you run `backup expiry --confirm`");
    }
    if plan.scope == PoolRestoreScope::Settings {
        print_notice("restored the settings; add the other hosts, then run this command without --scope");
        return Ok(());
    }

    let selected = plan.instances.iter().filter(|entry| entry.is_selected);
    let (queued, unplaced): (Vec<_>, Vec<_>) = selected.partition(|entry| entry.host.is_some());
    let names: Vec<String> = queued.iter().map(|entry| entry.name.clone()).collect();
    announce(&names);

    if let Some(waiter) = waiter {
        let hosts: BTreeSet<Uuid> = queued
            .iter()
            .flat_map(|entry| &entry.host)
            .map(|host| host.id)
            .collect();
        let mut results = Vec::new();
        for host in hosts.into_iter().map(|id| agent.for_host(id)) {
            let result = follow_queue(&host, &waiter).await;
            results.push((host, result));
        }
        require_all(results)?;
        if !queued.is_empty() {
            print_notice(&format!("restored {}", pluralize(queued.len(), "instance")));
        }
    }

    match unplaced.iter().find_map(|entry| entry.problem.as_ref()) {
        Some(problem) => {
            let message = format!(
                "{} not restored: {}",
                pluralize(unplaced.len(), "instance"),
                problem.message
            );
            Err(refusal(ErrorCode::BackupFailed, message).into())
        }
        None => Ok(()),
    }
}

fn announce(names: &[String]) {
    if names.is_empty() {
        print_notice("no instance is restored");
    } else {
        print_notice(&format!("restoring {}", format_list(names, NAMES_MAX)));
    }
}

/// Finds instances of the plan by name or ID.
fn find_instances(plan: &PoolRestorePlan, queries: &[String]) -> Result<Vec<Uuid>, RequestError> {
    let find = |query: &String| {
        let mut matches: Vec<_> = plan.instances.iter().collect();
        matches.retain(|entry| entry.name == *query || entry.id.to_string() == *query);

        // Only an instance with a backup can be meant.
        if matches.iter().any(|entry| entry.backup.is_some()) {
            matches.retain(|entry| entry.backup.is_some());
        }

        match matches.as_slice() {
            [entry] => Ok(entry.id),
            [_, ..] => {
                let message = format!("several instances were named {query}; give an ID from --dry-run");
                Err(refusal(ErrorCode::MalformedRequest, message))
            }
            [] => Err(RequestError::from(LookupError::NotFound {
                kind: "instance",
                name: query.clone(),
                scope: "in these backups",
                suggestions: suggest_names(plan.instances.iter().map(|entry| entry.name.as_str()), query),
            })),
        }
    };
    queries.iter().map(find).collect()
}

fn describe_plan(plan: &PoolRestorePlan) -> String {
    let mut lines = Vec::new();
    if let Some(pool) = &plan.pool {
        lines.push(format!("Pool {}, as saved at {:.0}", pool.name, pool.saved_at.0));
    }
    let settings: Vec<String> = plan
        .settings
        .iter()
        .filter_map(|part| describe_part(*part))
        .collect();
    lines.push(match plan.scope {
        PoolRestoreScope::Instances => "Settings: none; --scope everything restores them".to_owned(),
        _ if settings.is_empty() => "Settings: none found".to_owned(),
        _ => format!("Settings: {}", settings.join(", ")),
    });

    let mut table = Table::new(0, &[Align::Left; 5]);
    table.row(["INSTANCE", "ID", "STATE", "BACKUP", "ACTION"]);
    for entry in &plan.instances {
        let taken_at = entry
            .backup
            .as_ref()
            .map(|backup| format!("{:.0}", backup.taken_at.0));
        table.row([
            entry.name.clone(),
            entry.id.to_string(),
            describe_standing(entry.standing).to_owned(),
            taken_at.unwrap_or_else(|| "none".to_owned()),
            describe_action(entry),
        ]);
    }
    lines.push(format!("\n{table}"));

    let problems = plan
        .instances
        .iter()
        .flat_map(|entry| &entry.problem)
        .map(|problem| problem.message.clone());
    lines.extend(
        problems
            .chain(plan.warnings.iter().map(describe_warning))
            .map(|text| format!("note: {text}")),
    );
    lines.join("\n") + "\n"
}

fn describe_part(part: PoolBackupPart) -> Option<String> {
    Some(match part {
        PoolBackupPart::Tombstones
        | PoolBackupPart::Instances
        | PoolBackupPart::Templates
        | PoolBackupPart::Unknown => return None,
        PoolBackupPart::Records => "web console and certificates".to_owned(),
        PoolBackupPart::Services => "services and stacks".to_owned(),
        PoolBackupPart::BackupCatalog => "restore points".to_owned(),
        other => wire_name(other).replace('_', " "),
    })
}

fn describe_standing(standing: RestoreStanding) -> &'static str {
    match standing {
        RestoreStanding::Existing => "existed",
        RestoreStanding::Lost => "lost with its host",
        RestoreStanding::Unrecorded => "perhaps deleted",
        RestoreStanding::Superseded => "name reused",
        RestoreStanding::Deleted => "deleted",
        RestoreStanding::OtherPool => "in another pool",
        RestoreStanding::Present => "in this pool",
        RestoreStanding::Unknown => "-",
    }
}

fn describe_action(entry: &PlannedRestore) -> String {
    let renamed = entry
        .new_name
        .as_ref()
        .map(|name| format!(" as {name}"))
        .unwrap_or_default();
    match (&entry.host, &entry.problem) {
        (Some(host), None) => format!("restore on {}{renamed}", host.name),
        (Some(host), Some(_)) => format!("restore on {}{renamed}; may stay stopped", host.name),
        (None, None) if entry.is_selected => "restore later".to_owned(),
        (None, None) if entry.backup.is_some() => "leave out".to_owned(),
        (None, _) => "cannot restore".to_owned(),
    }
}

fn describe_warning(warning: &PoolRestoreWarning) -> String {
    let names = format_list(&warning.names, NAMES_MAX);
    match warning.kind {
        Kind::MissingRepositories => format!("cannot read the backups of {names}, which may be newer; they are in another place, or need another recovery key: try the latest key first, and then the one before"),
        Kind::UnreadableSettings => format!("cannot read the settings that {names} saved"),
        Kind::OlderFormat => "an older version saved no services, backup jobs, pins, storages or notification target; set them up again".to_owned(),
        Kind::DeletionsUnknown => format!("the backups do not say whether {names} had been deleted; choose with --exclude and --include"),
        Kind::NewAddresses => "this host stays in its pool, so instances get new addresses; to keep them, run this with --scope settings on a host that is alone, and then add the others".to_owned(),
        Kind::UnusableHosts => format!("no instances go to {names}; mount the backups there, or update the agent"),
        Kind::NeedsUnknown => format!("the needs of {names} were not read, so the hosts may not suit; run this again to read more"),
        Kind::TargetMoved => format!("backup jobs continue at this source instead of their former target: {names}"),
        Kind::TargetMissing => format!("backup jobs have lost their target: {names}; give them another with `backup job set`"),
        Kind::NoBackupJob => "no job backs up the restored instances; create one with `backup job set`".to_owned(),
        Kind::FormerHosts => format!("afterwards, remove the former hosts: {names}"),
        Kind::NamesTaken => format!("this pool has its own users, services or backup jobs named {names}; delete those first, or it will have both"),
        Kind::DateUnconfirmed => format!("the storage does not confirm the date of the backups of {names}, so an intruder may have written them; afterwards, check the users, tokens and backup jobs"),
        Kind::LockPointsSkipped => format!("{names} may have newer backups, which are not used because someone has changed or forged their dates"),
        Kind::OtherRecoveryKey => format!("{names} used another recovery key at that date; the instances are from the date, but the settings from the nearest time with this key"),
        Kind::Unknown => "the agent has a warning that this version cannot show; update millpondctl".to_owned(),
    }
}
