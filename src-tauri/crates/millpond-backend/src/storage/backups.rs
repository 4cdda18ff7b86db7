//! Backup commands: configuration, restore, and the recovery key that decrypts backups without the hosts that
//! made them.
//!
//! The user's templates are also pushed to the hosts, so that backups include them.

use std::collections::BTreeMap;

use api::client::RequestContext;
use api::{
    BackupConfig, BackupJobSpec, DesktopTemplates, PoolRestoreRequest, RestorePointList, SetBackupJob,
};
use serde_json::Value;
use uuid::Uuid;

use super::{backup_jobs, backup_targets, restore_tests};
use crate::app::App;
use crate::clock;
use crate::cluster::pool_sync::pool_members;
use crate::cluster::relay::fetch_merged;
use crate::contract::{
    BackupAction, BackupActionResult, ConnectionState, HostAddress, HostOutcome, PoolHost, RestoredPool,
    Template,
};
use crate::error::AppError;
use crate::instances::names::ensure_name_is_free;

/// Performs a backup or restore action on a host and returns the resulting status.
pub(crate) async fn perform(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    action: BackupAction,
) -> Result<BackupActionResult, AppError> {
    let client = app.hosts().client(host)?;
    let agent_error = |err| app.agent_error(host, err);
    let listed = |list: Result<RestorePointList, _>| list.map(with_restore_points).map_err(agent_error);
    let backups = match action {
        BackupAction::GetStatus => {
            let status = client.backups(context).await.map_err(agent_error)?;
            return Ok(BackupActionResult {
                obstacles: Some(crate::recovery::backup_obstacles(app, host, &status)),
                backups: Some(status),
                ..BackupActionResult::default()
            });
        }
        BackupAction::RotateKey => return rotate_key(app, context, host).await,
        BackupAction::SaveJob { id, spec } => return save_job(app, context, host, id, spec).await,
        BackupAction::DeleteJob { id } => {
            client.delete_backup_job(context, id).await.map_err(agent_error)?;
            return Ok(publish_jobs(app, context, host, None).await);
        }
        BackupAction::RunJob { id } => {
            backup_jobs::sync(app, context, &pool_members(app, host)).await;
            client.run_backup_job(context, id).await.map_err(agent_error)?;
            return Ok(publish_jobs(app, context, host, Some(id)).await);
        }
        BackupAction::ListRuns { id } => return list_runs(app, context, host, id).await,
        BackupAction::SaveTarget { id, target } => {
            let change = client.set_remote_target(context, id, &target);
            return backup_targets::change(app, context, host, change).await;
        }
        BackupAction::DeleteTarget { id } => {
            let change = client.delete_remote_target(context, id);
            return backup_targets::change(app, context, host, change).await;
        }
        BackupAction::SetTargetLock { id, days } => {
            return Box::pin(backup_targets::set_lock(app, context, host, id, days)).await;
        }
        BackupAction::SetOffsiteCopy { job, copy } => {
            if let Some(copy) = &copy {
                ensure_pool_applies(app, host, copy.retention)?;
            }
            let change = client.set_offsite_copy(context, job, copy.as_ref());
            return backup_targets::change(app, context, host, change).await;
        }
        BackupAction::TestTarget { id, target } => {
            return backup_targets::test(app, context, host, id, &target).await;
        }
        BackupAction::GetTargetKey { id } => return backup_targets::key(app, context, host, id).await,
        BackupAction::TestRestore { instance } => {
            return restore_tests::start(app, context, host, instance).await;
        }
        BackupAction::ListRestoreTests { instance } => {
            return restore_tests::list(app, context, host, instance).await;
        }
        BackupAction::ScheduleRestoreTests { job, schedule } => {
            return restore_tests::schedule(app, context, host, job, schedule).await;
        }
        BackupAction::ListRestorePoints => return list_restore_points(app, context, host).await,
        BackupAction::PinRestorePoint { backup, is_pinned } => {
            return listed(client.pin_restore_point(context, &backup, is_pinned).await);
        }
        BackupAction::DeleteRestorePoint { backup } => {
            return listed(client.delete_restore_point(context, &backup).await);
        }
        BackupAction::SetExpiry { expiry } => return listed(client.set_backup_expiry(context, expiry).await),
        BackupAction::Retry => client.retry_backups(context).await,
        BackupAction::Run => client.run_backups(context).await,
        BackupAction::BackUpInstance { instance, target } => {
            return back_up_instance(app, context, host, instance, target).await;
        }
        BackupAction::Check => client.check_backups(context).await,
        BackupAction::RemoveDamaged => client.remove_damaged_backups(context).await,
        BackupAction::Restore { request } => {
            if let Some(name) = &request.new_name {
                ensure_name_is_free(app, host, None, name)?;
            }
            client.restore_backup_with_options(context, &request).await
        }
        BackupAction::RetryRestore => client.retry_restore(context).await,
        BackupAction::RestorePool { request } => return restore_pool(app, context, host, &request).await,
    };
    Ok(BackupActionResult {
        backups: Some(backups.map_err(agent_error)?),
        ..BackupActionResult::default()
    })
}

async fn back_up_instance(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    instance: Uuid,
    target: api::BackupDestination,
) -> Result<BackupActionResult, AppError> {
    app.check_agent(host, api::HostInfo::check_instance_backup)?;

    let request = api::StartBackup { target: Some(target) };
    let client = app.hosts().client(host)?;
    let started = client.start_backup(context, instance, &request).await;
    started.map_err(|err| app.agent_error(host, err))?;
    Ok(BackupActionResult::default())
}

/// Refuses a retention that a host would not apply in full. An agent can ask only those on the cluster network.
fn ensure_pool_applies(app: &App, host: Uuid, retention: api::BackupRetention) -> Result<(), AppError> {
    let check = |member| app.check_agent(member, |info, name| info.check_retention(name, retention));
    pool_members(app, host).into_iter().try_for_each(check)
}

fn with_restore_points(list: RestorePointList) -> BackupActionResult {
    BackupActionResult {
        restore_points: Some(list),
        ..BackupActionResult::default()
    }
}

async fn list_runs(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    job: Uuid,
) -> Result<BackupActionResult, AppError> {
    let runs = app.hosts().client(host)?.backup_runs(context, job).await;
    Ok(BackupActionResult {
        runs: Some(runs.map_err(|err| app.agent_error(host, err))?),
        ..BackupActionResult::default()
    })
}

async fn list_restore_points(
    app: &App,
    context: &RequestContext,
    host: Uuid,
) -> Result<BackupActionResult, AppError> {
    let list = app.hosts().client(host)?.restore_points(context).await;
    list.map(with_restore_points)
        .map_err(|err| app.agent_error(host, err))
}

async fn restore_pool(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    request: &PoolRestoreRequest,
) -> Result<BackupActionResult, AppError> {
    let templates_before = app.history().templates().await?;
    let started = app.hosts().client(host)?.restore_pool(context, request).await;
    let started = started.map_err(|err| app.agent_error(host, err))?;

    let queued = started.plan.instances.iter().filter(|entry| entry.host.is_some());
    Ok(BackupActionResult {
        restored: Some(RestoredPool {
            name: started
                .plan
                .pool
                .filter(|pool| pool.is_joined)
                .map(|pool| pool.name),
            instances: u32::try_from(queued.count()).unwrap_or(u32::MAX),
            templates: restore_templates(app, started.templates, &templates_before).await?,
            problems: started.problems,
        }),
        ..BackupActionResult::default()
    })
}

/// Saves a job on `host` and copies it to the others. The pool's first job gets a new recovery key.
async fn save_job(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    id: Uuid,
    spec: BackupJobSpec,
) -> Result<BackupActionResult, AppError> {
    let client = app.hosts().client(host)?;
    let agent_error = |err| app.agent_error(host, err);
    ensure_pool_applies(app, host, spec.retention)?;

    let members = pool_members(app, host);
    // The edit must be based on the latest version, to win over it.
    backup_jobs::sync(app, context, &members).await;
    let jobs = fetch_merged::<api::BackupJobSet>(app, context, &members).await;
    let known_key = match jobs.recovery_key_for(id, &spec.target) {
        Some(key) => Some(key.to_owned()),
        None => find_recovery_key(app, context, &jobs).await,
    };
    let (recovery_key, new_key) = if let Some(key) = known_key {
        (key, None)
    } else {
        let key = client.recovery_key(context).await.map_err(agent_error)?;
        (key.public, Some(key.private))
    };
    let saved = client
        .set_backup_job(context, id, &SetBackupJob { spec, recovery_key })
        .await;
    match saved.map_err(agent_error) {
        Ok(_) => Ok(BackupActionResult {
            new_key,
            ..publish_jobs(app, context, host, Some(id)).await
        }),
        // The host may have accepted the key although its response never arrived, and no other copy exists.
        Err(error) if new_key.is_some() => Ok(BackupActionResult {
            new_key,
            key_error: Some(error.to_api()),
            ..BackupActionResult::default()
        }),
        Err(error) => Err(error),
    }
}

/// Copies the jobs to the connected hosts in the pool of `host`, and reports whether each can run the job `id`.
async fn publish_jobs(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    id: Option<Uuid>,
) -> BackupActionResult {
    let members = pool_members(app, host);
    let jobs = fetch_merged::<api::BackupJobSet>(app, context, &members).await;
    BackupActionResult {
        other_hosts: backup_jobs::push_to_all(app, context, &members, &jobs, |job| Some(job.id) == id).await,
        ..BackupActionResult::default()
    }
}

/// Returns the public recovery key that the connected hosts use.
async fn find_recovery_key(app: &App, context: &RequestContext, jobs: &api::BackupJobSet) -> Option<String> {
    if let Some(key) = jobs.pool_recovery_key() {
        return Some(key.to_owned());
    }
    let (_, config) = fetch_configs(app, context).await.into_iter().next()?;
    Some(config.recovery_key)
}

/// Replaces the recovery key in all jobs and in the own settings of all connected 0.4.0 hosts.
async fn rotate_key(app: &App, context: &RequestContext, host: Uuid) -> Result<BackupActionResult, AppError> {
    let key = app.hosts().client(host)?.recovery_key(context).await;
    let key = key.map_err(|err| app.agent_error(host, err))?;
    let mut configs = fetch_configs(app, context).await;
    for (_, config) in &mut configs {
        config.recovery_key.clone_from(&key.public);
    }
    let configured: Vec<Uuid> = configs.iter().map(|(id, _)| *id).collect();
    let mut result = distribute_new_key(app, context, host, key.private, configs).await;
    let members = pool_members(app, host);
    let mut jobs = fetch_merged::<api::BackupJobSet>(app, context, &members).await;
    // Even without a job, because this is what carries the new key to the backups in earlier targets.
    jobs.rotate_key(key.public, clock::now());
    for outcome in backup_jobs::push_to_all(app, context, &members, &jobs, |_| true).await {
        // A host with its own settings uses their key, and its outcome is already known.
        if configured.contains(&outcome.host) {
            continue;
        }
        if outcome.host == host {
            result.key_error = outcome.error;
        } else {
            result.other_hosts.push(outcome);
        }
    }
    Ok(result)
}

/// Configures hosts with a new recovery key.
///
/// The private key is returned even on failure: a host may have accepted the key although its response never
/// arrived, and no other copy exists.
async fn distribute_new_key(
    app: &App,
    context: &RequestContext,
    requested_host: Uuid,
    private_key: String,
    configs: Vec<(Uuid, BackupConfig)>,
) -> BackupActionResult {
    let mut outcomes = configure_hosts(app, context, configs).await;
    let problem = outcomes.iter().find_map(|outcome| outcome.error.clone());
    outcomes.retain(|outcome| outcome.host != requested_host);
    BackupActionResult {
        new_key: Some(private_key),
        key_error: problem,
        other_hosts: outcomes,
        ..BackupActionResult::default()
    }
}

/// Applies a backup configuration to each host concurrently and returns the outcomes.
async fn configure_hosts(
    app: &App,
    context: &RequestContext,
    configs: Vec<(Uuid, BackupConfig)>,
) -> Vec<HostOutcome> {
    let requests = configs.iter().map(|(host, config)| async move {
        let result = async {
            let client = app.hosts().client(*host)?;
            let result = client.enable_backups(context, config).await;
            result.map_err(|err| app.agent_error(*host, err))
        };
        HostOutcome {
            host: *host,
            error: result.await.err().map(|error| error.to_api()),
        }
    });
    futures::future::join_all(requests).await
}

/// Adds the templates whose id and title are not yet in use, and returns how many are new since `before`.
async fn restore_templates(app: &App, templates: Vec<Value>, before: &[Template]) -> Result<u32, AppError> {
    let existing = app.history().templates().await?;
    // Templates written by a newer version fail to parse and remain only in the backups.
    let templates = templates
        .into_iter()
        .filter_map(|saved| serde_json::from_value::<Template>(saved).ok());
    for template in templates.filter(|saved| {
        existing
            .iter()
            .all(|other| other.id != saved.id && other.title != saved.title)
    }) {
        app.history().save_template(&template).await?;
    }

    // Templates also arrive with the pool's records, possibly before the restore has responded.
    let mut added = app.history().templates().await?;
    added.retain(|template| before.iter().all(|known| known.id != template.id));
    Ok(u32::try_from(added.len()).unwrap_or(u32::MAX))
}

/// Pushes the user's templates to a host. On failure, that host's backups do not include them.
async fn push_templates(app: &App, context: &RequestContext, host: Uuid) {
    let push = async {
        let templates = user_templates(app).await?;
        let client = app.hosts().client(host)?;
        let result = client.upload_templates(context, &templates).await;
        result.map_err(|err| app.agent_error(host, err))
    };
    if let Err(error) = push.await {
        tracing::warn!(%host, %error, "cannot push templates; this host's backups will not include them");
    }
}

async fn user_templates(app: &App) -> Result<DesktopTemplates, AppError> {
    // Each desktop app lists its local host under a unique id, which therefore identifies the app. A further
    // pool has no local host, but a unique id of its own.
    let desktop_id = app.pool().read(|view| {
        let mut hosts = view.hosts();
        hosts
            .find(|host| host.address == HostAddress::Local)
            .map(|local| local.id)
    });
    let local = app.history().templates().await?;
    let templates: Result<Vec<Value>, _> = local.iter().map(serde_json::to_value).collect();
    Ok(DesktopTemplates {
        desktop: desktop_id.unwrap_or(app.pool_id()),
        templates: templates?,
    })
}

/// Pushes the user's templates to each connected host if they have changed or the host has just connected.
/// `last_pushed` holds the templates last pushed to each host.
pub(crate) async fn sync_templates(app: &App, last_pushed: &mut BTreeMap<Uuid, DesktopTemplates>) {
    let connected = connected_hosts(app);
    last_pushed.retain(|host, _| connected.contains(host));
    let Ok(templates) = user_templates(app).await else {
        return;
    };
    for host in connected {
        if last_pushed.get(&host) != Some(&templates) {
            push_templates(app, &RequestContext::generate(), host).await;
            last_pushed.insert(host, templates.clone());
        }
    }
}

fn connected_hosts(app: &App) -> Vec<Uuid> {
    let id_if_connected = |host: &PoolHost| {
        let is_connected = matches!(host.connection, ConnectionState::Connected { .. });
        is_connected.then_some(host.id)
    };
    app.pool()
        .read(|view| view.hosts().filter_map(id_if_connected).collect())
}

/// Returns the own backup settings of each reachable 0.4.0 host that has them.
async fn fetch_configs(app: &App, context: &RequestContext) -> Vec<(Uuid, BackupConfig)> {
    let requests = connected_hosts(app).into_iter().map(|host| async move {
        let client = app.hosts().client(host).ok()?;
        let status = client.backups(context).await.ok()?;
        Some((host, status.settings_outside_jobs()?.clone()))
    });
    futures::future::join_all(requests)
        .await
        .into_iter()
        .flatten()
        .collect()
}
