//! `backup job`: lists, sets, runs, pauses and deletes the pool's backup jobs.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use api::{
    BackupDestination, BackupJob, BackupJobSet, BackupJobSpec, BackupJobStatus, BackupRetention, BackupRun,
    BackupRunResult, BackupSelection, BackupStatus, ErrorCode, Instance, PoolChange, SetBackupJob,
};
use uuid::Uuid;

use super::backup_jobs::{fetch_jobs, publish_jobs};
use super::client::{AgentClient, RequestError};
use super::formatting::{format_list, pluralize};
use super::lookup::find_by_name_or_id;
use super::output::{OnHost, confirm, print_json};
use super::protection::Announcement;
use super::table::{Align, Table};
use super::wait::Waiter;
use super::{CommandError, backup_targets, edit, print, print_notice, recovery_key, refusal};
use crate::args::{
    BackupJobArgs, BackupJobCommand, BackupJobSetArgs, BackupSettingsArgs, BackupTargetArg, CommonArgs,
};
use crate::schedule::describe;

const NAMES_SHOWN_MAX: usize = 5;

/// Runs a `backup job` subcommand.
pub async fn run(common: &CommonArgs, command: BackupJobCommand) -> Result<(), CommandError> {
    match command {
        BackupJobCommand::List { target, output } => {
            let agent = AgentClient::connect(common, &target).await?;
            let status = agent.client.backups(&agent.context).await;
            let status = status.map_err(|err| agent.wrap_error(err))?;
            if output.json {
                return print_json(&status.jobs.unwrap_or_default());
            }

            let statuses = agent.on_each_host(async |host| host.client.backups(&host.context).await);
            let obstacles = find_obstacles(Box::pin(statuses).await?).await?;
            print(&format_jobs(&agent, &status, &obstacles))?;
        }
        BackupJobCommand::Set(args) => Box::pin(set(common, *args)).await?,
        BackupJobCommand::Run { job, wait } => {
            Box::pin(run_now(common, &job, Waiter::if_requested(wait))).await?;
        }
        BackupJobCommand::History { job, output } => {
            let (agent, job) = Box::pin(locate(common, &job)).await?;
            let mut runs = agent
                .list_on_each_host(async |host| host.client.backup_runs(&host.context, job.id).await)
                .await?;
            sort_runs(&mut runs);
            if output.json {
                let rows = runs.iter().map(|(host, run)| OnHost::new(host, run));
                return print_json(&rows.collect::<Vec<_>>());
            }
            print(&format_runs(&runs))?;
        }
        BackupJobCommand::Pause(job) => Box::pin(set_paused(common, &job, true)).await?,
        BackupJobCommand::Resume(job) => Box::pin(set_paused(common, &job, false)).await?,
        BackupJobCommand::Delete { job, confirmation } => {
            let (agent, job) = Box::pin(locate(common, &job)).await?;
            confirm(confirmation, &format!("delete backup job {}", job.spec.name))?;
            let deleted = agent.client.delete_backup_job(&agent.context, job.id).await;
            deleted.map_err(|err| agent.wrap_error(err))?;
            publish_jobs(&agent, &fetch_jobs(&agent).await?).await?;
            print_notice(&format!(
                "deleted backup job {}; `millpondctl backup list` shows when its backups expire",
                job.spec.name
            ));
        }
    }
    Ok(())
}

async fn locate(common: &CommonArgs, args: &BackupJobArgs) -> Result<(AgentClient, BackupJob), CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    let job = find_job(&fetch_jobs(&agent).await?, &args.name)?.clone();
    Ok((agent, job))
}

fn find_job<'a>(jobs: &'a BackupJobSet, name: &str) -> Result<&'a BackupJob, RequestError> {
    let candidates = jobs.jobs.iter().map(|job| (job.id, job.spec.name.as_str(), job));
    Ok(find_by_name_or_id(
        "backup job",
        "in this pool",
        candidates,
        name,
    )?)
}

pub(super) async fn resolve_target(
    agent: &AgentClient,
    target: &BackupTargetArg,
) -> Result<BackupDestination, RequestError> {
    Ok(match target {
        BackupTargetArg::Folder(folder) => BackupDestination {
            folder: folder.clone(),
            machine: None,
        },
        BackupTargetArg::Host(name) => BackupDestination {
            folder: String::new(),
            machine: Some(agent.find_host(name)?.host_id()),
        },
        BackupTargetArg::Remote(name) => {
            BackupDestination::remote(backup_targets::find_target(agent, name).await?.id)
        }
    })
}

/// Returns the target that `--to` names, or else the `stored` one of `object`.
pub(super) async fn edit_target(
    agent: &AgentClient,
    settings: &BackupSettingsArgs,
    stored: Option<BackupDestination>,
    object: &str,
) -> Result<BackupDestination, RequestError> {
    let given = match &settings.to {
        Some(target) => Some(resolve_target(agent, target).await?),
        None => None,
    };
    edit::required(given, stored, "--to", object)
}

/// Returns the `stored` selection with the options applied. `None` selects all instances.
pub(super) async fn edit_selection(
    agent: &AgentClient,
    settings: &BackupSettingsArgs,
    stored: Option<BackupSelection>,
) -> Result<Option<BackupSelection>, RequestError> {
    if settings.all_instances {
        return Ok(None);
    }
    if settings.instances.is_empty() && settings.groups.is_empty() {
        return Ok(stored);
    }

    let mut selection = stored.unwrap_or_default();
    if let Some(names) = edit::items(&settings.instances) {
        let instances = agent.find_instances(&names).await?;
        selection.instances = instances.iter().map(|located| located.instance.id).collect();
    }
    if let Some(groups) = edit::items(&settings.groups) {
        selection.groups = groups;
    }

    if selection == BackupSelection::default() {
        let message = "nothing would be backed up; add --instance, --group or --all-instances";
        return Err(refusal(ErrorCode::MalformedRequest, message));
    }
    Ok(Some(selection))
}

pub(super) fn describe_retention(keep: BackupRetention) -> String {
    let [last, hourly, daily, weekly, monthly] = keep.counts();

    let mut parts = Vec::new();
    parts.extend((last > 0).then(|| format!("the last {last}")));
    parts.extend((hourly > 0).then(|| format!("{hourly} hourly")));
    parts.push(format!("{daily} daily, {weekly} weekly, {monthly} monthly"));
    parts.join(", ")
}

async fn set(common: &CommonArgs, args: BackupJobSetArgs) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, &args.job.target).await?;
    let (jobs, name) = (fetch_jobs(&agent).await?, args.job.name);
    let exists = jobs.jobs.iter().any(|job| job.spec.name == name);
    let existing = exists.then(|| find_job(&jobs, &name)).transpose()?;
    let id = existing.map_or_else(Uuid::now_v7, |job| job.id);

    let stored = existing.map(|job| &job.spec);
    let selection = stored.and_then(|spec| spec.selection.clone());
    let target = stored.map(|spec| spec.target.clone());
    let spec = BackupJobSpec {
        name: name.clone(),
        schedule: args.schedule.apply_to(stored.map(|spec| &spec.schedule)),
        host: stored.and_then(|spec| spec.host),
        selection: Box::pin(edit_selection(&agent, &args.settings, selection)).await?,
        retention: args.settings.retention(stored.map(|spec| spec.retention)),
        target: edit_target(&agent, &args.settings, target, &format!("backup job {name}")).await?,
        is_paused: stored.is_some_and(|spec| spec.is_paused),
    };

    let (preferred, file) = (
        jobs.recovery_key_for(id, &spec.target),
        args.settings.key_file.as_deref(),
    );
    let recovery_key = recovery_key::public_key(&agent, preferred, &jobs, file, !args.output.json);
    let request = SetBackupJob {
        recovery_key: Box::pin(recovery_key).await?,
        spec,
    };

    let mut announcement = None;
    if let Some(previous) = existing.filter(|job| job.spec.target != request.spec.target) {
        let change = PoolChange {
            job_targets: [(id, request.spec.target.clone())].into(),
            ..PoolChange::default()
        };
        // What a new selection or a pause leaves out is the user's choice, and would fail the verification.
        let is_pausing = request.spec.is_paused && !previous.spec.is_paused;
        let is_verifiable = previous.spec.selection == request.spec.selection && !is_pausing;
        announcement = Some(Announcement::print(&agent, &change).await?).filter(|_| is_verifiable);
    }

    let stored = existing.map(|job| job.spec.clone());
    let (jobs, obstacles) = Box::pin(save(&agent, id, &request, stored.as_ref())).await?;
    let verb = if exists { "updated" } else { "created" };
    print_notice(&format!(
        "{verb} backup job {name}: {}; keeps {}",
        describe(&request.spec.schedule),
        describe_retention(request.spec.retention)
    ));
    if let (Some(host), None) = (request.spec.target.machine, request.spec.host) {
        let host = agent.name_of(host);
        print_notice(&format!(
            "{host} stores the backups, so the job leaves out the instances on {host}"
        ));
    }
    if args.output.json {
        print_json(find_job(&jobs, &id.to_string())?)?;
    }
    if let Some(announcement) = announcement {
        announcement.verify().await?;
    }
    Ok(ensure_can_run(&name, &obstacles)?)
}

/// Why a host cannot run a job.
struct Obstacle {
    job: Uuid,
    host: String,
    /// The instances on that host that the job selects.
    instances: Vec<String>,
    cause: String,
}

/// Returns what keeps the unpaused jobs from running.
async fn find_obstacles(statuses: Vec<(AgentClient, BackupStatus)>) -> Result<Vec<Obstacle>, RequestError> {
    let mut obstacles = Vec::new();

    for (host, status) in statuses {
        let jobs = status.jobs.into_iter().flatten();
        let failing: Vec<_> = jobs
            .filter(|status| !status.job.spec.is_paused)
            .filter_map(|status| Some((status.job, status.problem?)))
            .collect();
        if failing.is_empty() {
            continue;
        }

        let instances = host.client.instances(&host.context).await;
        let instances = instances.map_err(|err| host.wrap_error(err))?;
        for (job, problem) in failing {
            let is_selected = |instance: &&Instance| job.spec.selects(instance.id, &instance.spec);
            let selected = instances.iter().filter(is_selected);
            obstacles.push(Obstacle {
                job: job.id,
                host: host.host_name().to_owned(),
                instances: selected.map(|instance| instance.spec.name.clone()).collect(),
                cause: problem.message,
            });
        }
    }
    Ok(obstacles)
}

/// Fails if a job that was just saved would fail for any instance. Only warns of a host that has none for it.
fn ensure_can_run(job: &str, obstacles: &[Obstacle]) -> Result<(), RequestError> {
    let mut failures = Vec::new();
    for Obstacle {
        host,
        instances,
        cause,
        ..
    } in obstacles
    {
        if instances.is_empty() {
            print_notice(&format!("{host} cannot run the job: {cause}"));
        } else {
            let instances = format_list(instances, NAMES_SHOWN_MAX);
            failures.push(format!("{host} cannot back up {instances}: {cause}"));
        }
    }

    if failures.is_empty() {
        return Ok(());
    }
    let message = format!("backup job {job} is saved, but {}", failures.join("; "));
    Err(refusal(ErrorCode::WrongState, message))
}

/// Saves a job on every host. Returns all jobs, and what keeps this one from running.
async fn save(
    agent: &AgentClient,
    id: Uuid,
    request: &SetBackupJob,
    stored: Option<&BackupJobSpec>,
) -> Result<(BackupJobSet, Vec<Obstacle>), RequestError> {
    let saved = agent
        .client
        .set_backup_job(&agent.editing("/spec", stored), id, request)
        .await;
    saved.map_err(|err| agent.wrap_error(err))?;

    let jobs = fetch_jobs(agent).await?;
    let mut obstacles = find_obstacles(publish_jobs(agent, &jobs).await?).await?;
    obstacles.retain(|obstacle| obstacle.job == id);
    Ok((jobs, obstacles))
}

async fn set_paused(common: &CommonArgs, args: &BackupJobArgs, is_paused: bool) -> Result<(), CommandError> {
    let (agent, job) = locate(common, args).await?;
    let request = SetBackupJob {
        spec: BackupJobSpec {
            is_paused,
            ..job.spec.clone()
        },
        recovery_key: job.recovery_key,
    };
    let (_, obstacles) = Box::pin(save(&agent, job.id, &request, Some(&job.spec))).await?;
    let verb = if is_paused { "paused" } else { "resumed" };
    print_notice(&format!("{verb} backup job {}", request.spec.name));
    Ok(ensure_can_run(&request.spec.name, &obstacles)?)
}

async fn run_now(
    common: &CommonArgs,
    args: &BackupJobArgs,
    waiter: Option<Waiter>,
) -> Result<(), CommandError> {
    let (agent, job) = locate(common, args).await?;
    let started = agent.client.run_backup_job(&agent.context, job.id).await;
    started.map_err(|err| agent.wrap_error(err))?;
    let jobs = fetch_jobs(&agent).await?;
    let requested_at = find_job(&jobs, &job.id.to_string())?.requested_at;
    let hosts = publish_jobs(&agent, &jobs).await?;
    let name = &job.spec.name;
    print_notice(&format!("started backup job {name}"));
    let Some(waiter) = waiter else { return Ok(()) };
    let missed = agent.hosts().len().saturating_sub(hosts.len());
    let mut runs = Vec::new();
    for (host, _) in hosts {
        let poll = async || {
            let runs = host.client.backup_runs(&host.context, job.id).await;
            let mut runs = runs.map_err(|err| host.wrap_error(err))?.into_iter();
            let run = runs.find(|run| run.is_manual && Some(run.scheduled_at) == requested_at);
            // A host without a selected instance lists no part of the run.
            let mut results = run.iter().flat_map(|run| &run.results);
            let is_finished = results.all(|result| result.finished_at.is_some());
            Ok(is_finished.then(|| run.clone()))
        };
        let what = format!("the backups of {}", host.host_name());
        let run = waiter.until(&what, poll).await?;
        runs.extend(run.map(|run| (host, run)));
    }
    print(&format_runs(&runs))?;
    let results = runs.iter().flat_map(|(_, run)| &run.results);
    let message = match (results.filter(|result| !result.has_succeeded()).count(), missed) {
        // The selected instances were deleted, or a group's name is misspelled.
        (0, 0) if runs.is_empty() && job.spec.selection.is_some() => {
            format!("backup job {name} selects no instance that it can back up")
        }
        (0, 0) => return Ok(()),
        (0, _) => format!("backup job {name} did not run on {}", pluralize(missed, "host")),
        (failed, _) => format!("{} of job {name} failed", pluralize(failed, "backup")),
    };
    Err(refusal(ErrorCode::BackupFailed, message).into())
}

fn describe_instances(agent: &AgentClient, spec: &BackupJobSpec) -> String {
    let selected = match &spec.selection {
        Some(only) if only.groups.is_empty() => only.instances.len().to_string(),
        Some(only) => format!(
            "{} and {}",
            only.instances.len(),
            pluralize(only.groups.len(), "group")
        ),
        None => "all".to_owned(),
    };

    match spec.host {
        Some(host) => format!("{selected} on {}", agent.name_of(host)),
        None => selected,
    }
}

/// Names a target as `--to` takes it.
pub(super) fn describe_target(
    agent: &AgentClient,
    status: &BackupStatus,
    target: &BackupDestination,
) -> String {
    let mut remote_targets = status.remote_targets.iter().flatten();
    let remote = remote_targets.find(|remote| Some(remote.id) == target.remote_target());

    match (target.machine, remote) {
        (Some(host), _) => format!("host:{}", agent.name_of(host)),
        (None, Some(remote)) => remote.spec.name.clone(),
        (None, None) => target.folder.clone(),
    }
}

fn format_jobs(agent: &AgentClient, status: &BackupStatus, obstacles: &[Obstacle]) -> String {
    let jobs = status.jobs.as_deref().unwrap_or_default();
    if jobs.is_empty() {
        return "no backup jobs; create one with `millpondctl backup job set`".to_owned();
    }
    let mut table = Table::new(0, &[Align::Left; 6]);
    table.row(["NAME", "SCHEDULE", "TARGET", "INSTANCES", "KEEP", "NEXT RUN"]);
    for job in jobs {
        let spec = &job.job.spec;
        table.row([
            spec.name.clone(),
            describe(&spec.schedule),
            describe_target(agent, status, &spec.target),
            describe_instances(agent, spec),
            describe_retention(spec.retention),
            describe_next_run(job, obstacles),
        ]);
    }
    table.to_string()
}

fn describe_next_run(status: &BackupJobStatus, obstacles: &[Obstacle]) -> String {
    let Some(at) = status.next_run_at else {
        return "paused".to_owned();
    };

    let hosts: Vec<String> = obstacles
        .iter()
        .filter(|obstacle| obstacle.job == status.job.id && !obstacle.instances.is_empty())
        .map(|obstacle| obstacle.host.clone())
        .collect();
    if hosts.is_empty() {
        format!("{:.0}", at.0)
    } else {
        format!(
            "{:.0} (will fail on {})",
            at.0,
            format_list(&hosts, NAMES_SHOWN_MAX)
        )
    }
}

/// Interleaves the hosts' runs by time, but keeps each host's own order, which does not depend on its clock.
fn sort_runs(runs: &mut [(AgentClient, BackupRun)]) {
    let (mut earliest, mut dates) = (BTreeMap::new(), BTreeMap::new());
    let key = |(host, run): &(AgentClient, BackupRun)| (host.host_id(), run.scheduled_at, run.is_manual);
    for entry @ (host, run) in &*runs {
        let earliest = earliest.entry(host.host_id()).or_insert(run.scheduled_at);
        *earliest = run.scheduled_at.min(*earliest);
        dates.insert(key(entry), *earliest);
    }
    runs.sort_by_key(|entry| Reverse(dates.get(&key(entry)).copied()));
}

fn describe_trigger(run: &BackupRun, result: &BackupRunResult) -> &'static str {
    match (run.is_manual, result.is_added_later) {
        (true, _) => "manual",
        (false, true) => "added later",
        (false, false) => "scheduled",
    }
}

fn describe_outcome(result: &BackupRunResult) -> String {
    match (&result.problem, result.finished_at, &result.earlier_problem) {
        (Some(problem), ..) => format!("failed: {}", problem.message),
        (None, None, _) => "running".to_owned(),
        (None, Some(_), None) => "succeeded".to_owned(),
        (None, Some(at), Some(earlier)) => {
            format!("succeeded in a retry at {:.0}, after: {}", at.0, earlier.message)
        }
    }
}

fn format_runs(runs: &[(AgentClient, BackupRun)]) -> String {
    if runs.iter().all(|(_, run)| run.results.is_empty()) {
        return "no instance was backed up".to_owned();
    }
    let mut table = Table::new(0, &[Align::Left; 6]);
    table.row(["RUN", "KIND", "INSTANCE", "HOST", "ADDED", "RESULT"]);
    for (host, run) in runs {
        for result in &run.results {
            table.row([
                format!("{:.0}", run.scheduled_at.0),
                describe_trigger(run, result).to_owned(),
                result.name.clone(),
                host.host_name().to_owned(),
                result.added_mib.to_string(),
                describe_outcome(result),
            ]);
        }
    }
    table.to_string()
}
