//! Apps: instances that run a Docker Compose project. A request only records a deployment, and [`run`] carries it out.

mod archive;
mod guest;
mod health;
mod prepared_image;
mod rules;
mod watch;
mod worker;

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use api::{
    ApiError, AppContainer, AppDefinition, AppProject, AppResources, AppSettings, ErrorCode, Instance,
    TaskKind,
};
use compose::GuestPlan;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use self::guest::AppGuest;
pub use self::prepared_image::ImagePreparer;
use self::rules::app_error;
pub use self::watch::{problems, run as watch};
use self::worker::{DeploymentWorker, WorkerContext};
use crate::compute::manager::{InstanceError, InstanceManager};
use crate::network::PoolNetwork;
use crate::state::db::{AppRecord, Deployment, DeploymentCause, InstanceRecord};
use crate::state::registry::InstanceRecords;
use crate::state::tasks::TaskKey;
use crate::sys::clock;
use crate::sys::periodic::Periodic;
use crate::users::UserManager;
use crate::vm_import::VmImporter;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
const HEALTH_TIMEOUT_S: RangeInclusive<u32> = 30..=3_600;

/// Deploys a project, which makes the instance an app if it is not one yet. Without `resources`, it keeps those that it has.
pub async fn deploy(
    instances: &InstanceManager,
    id: Uuid,
    project: AppProject,
    resources: Option<AppResources>,
) -> Result<Instance, ApiError> {
    compose::validate(&project)?;
    resources.iter().try_for_each(compose::validate_resources)?;

    let review = compose::review(&project)?;
    let loopback_ports = GuestPlan::new(&project, &AppResources::default()).loopback_ports;
    let project = Arc::new(project);
    change_app(instances, id, &|record| {
        if record.spec.disks.len() < 2 {
            return Err(app_error(
                "no_disk",
                "an app needs a second disk for its data; add an empty one",
            ));
        }
        review.check_vcpus(record.spec.vcpus)?;

        let mut app = record.intent.app.as_deref().cloned().unwrap_or_default();
        app.deployment.take_if(|deployment| deployment.can_cancel());
        app.project = Arc::clone(&project);
        app.routed_ports = rules::ports_to_route(record, &loopback_ports);
        if let Some(resources) = &resources {
            app.set_resources(resources.clone());
        }

        start(instances, id, app, DeploymentCause::NewProject)
    })
    .await
}

/// Deploys the newest images of the project that is running, and the corrected file of a built-in app.
pub async fn update(instances: &InstanceManager, id: Uuid) -> Result<Instance, ApiError> {
    change_app(instances, id, &|record| {
        let mut app = app_of(record)?;
        let Some(repaired) = compose::repair_built_in(&app.project) else {
            return start(instances, id, app, DeploymentCause::ManualUpdate);
        };

        app.project = Arc::new(repaired);
        start(instances, id, app, DeploymentCause::NewProject)
    })
    .await
}

pub async fn configure(
    instances: &InstanceManager,
    id: Uuid,
    settings: AppSettings,
) -> Result<Instance, ApiError> {
    if let Some(Err(error)) = settings.schedule.as_ref().map(api::Schedule::validate) {
        return Err(
            ApiError::new(ErrorCode::MalformedRequest, error.to_string()).with("field", error.field())
        );
    }
    if !HEALTH_TIMEOUT_S.contains(&settings.health_timeout_s) {
        let (min, max) = HEALTH_TIMEOUT_S.into_inner();
        let error = ApiError::new(
            ErrorCode::OutOfRange,
            format!("the health timeout must be {min} to {max} s"),
        );
        return Err(error
            .with("field", "health_timeout_s")
            .with("value", settings.health_timeout_s)
            .with("min", min)
            .with("max", max));
    }
    let next_update_at = settings
        .schedule
        .as_ref()
        .and_then(|schedule| schedule.next_after(clock::now()));
    change_app(instances, id, &|record| {
        Ok(AppRecord {
            settings: settings.clone(),
            next_update_at,
            ..app_of(record)?
        })
    })
    .await
}

pub async fn definition(instances: &InstanceManager, id: Uuid) -> Result<AppDefinition, ApiError> {
    let app = find_app(instances, id).await?;
    Ok(AppDefinition {
        project: Arc::unwrap_or_clone(app.project),
        resources: app.resources,
    })
}

async fn find_app(instances: &InstanceManager, id: Uuid) -> Result<AppRecord, ApiError> {
    let record = instances.registry.get(id).await;
    app_of(&record.ok_or_else(|| InstanceError::NotFound { id }.to_api())?)
}

pub async fn containers(instances: &InstanceManager, id: Uuid) -> Result<Vec<AppContainer>, ApiError> {
    // Viewers may ask, and must not start processes in other instances.
    find_app(instances, id).await?;
    Ok(AppGuest(instances.guest_agent(id).await?).containers().await?)
}

/// Starts scheduled updates, and runs a worker for each deployment, until `stop` is cancelled.
pub async fn run(
    instances: Arc<InstanceManager>,
    users: Arc<UserManager>,
    network: Arc<PoolNetwork>,
    uploads: Arc<VmImporter>,
    stop: CancellationToken,
) {
    let context = WorkerContext {
        instances: Arc::clone(&instances),
        users,
        network,
        uploads,
    };

    let mut workers: HashMap<Uuid, AbortOnDropHandle<()>> = HashMap::new();
    let mut passes = Periodic::fixed_delay(POLL_INTERVAL, &stop);
    while passes.next_pass().await {
        workers.retain(|_, worker| !worker.is_finished());
        let scheduled =
            |record: &InstanceRecord| rules::follow_schedule(record, Uuid::now_v7(), clock::now());
        let find_work = |records: &InstanceRecords| -> Vec<(Uuid, bool)> {
            let work = records.values().filter_map(|record| {
                let is_deploying = record.intent.app.as_ref()?.deployment.is_some() && !record.is_incoming();
                (is_deploying || scheduled(record).is_some()).then_some((record.id, is_deploying))
            });
            work.collect()
        };
        for (id, is_deploying) in instances.registry.read(find_work).await {
            if is_deploying {
                let spawn = || tokio::spawn(Box::pin(DeploymentWorker::new(context.clone(), id).run()));
                workers
                    .entry(id)
                    .or_insert_with(|| AbortOnDropHandle::new(spawn()));
            } else if let Err(error) = change_app(&instances, id, &|record| {
                scheduled(record).map_or_else(|| app_of(record), Ok)
            })
            .await
            {
                tracing::warn!(instance = %id, %error, "cannot start a scheduled update; will retry");
            }
        }
    }
}

fn app_of(record: &InstanceRecord) -> Result<AppRecord, ApiError> {
    let not_an_app = || app_error("not_an_app", format!("{} is not an app", record.spec.name));
    record.intent.app.as_deref().cloned().ok_or_else(not_an_app)
}

fn start(
    instances: &InstanceManager,
    id: Uuid,
    mut app: AppRecord,
    cause: DeploymentCause,
) -> Result<AppRecord, ApiError> {
    if app
        .deployment
        .replace(Deployment::new(Uuid::now_v7(), cause))
        .is_some()
    {
        return Err(app_error(
            "busy",
            "the app is being deployed; wait until that has ended",
        ));
    }
    instances
        .task_log
        .expect_start(TaskKey::for_id(TaskKind::AppDeployment, id));
    Ok(app)
}

async fn change_app(
    instances: &InstanceManager,
    id: Uuid,
    change: &(dyn Fn(&InstanceRecord) -> Result<AppRecord, ApiError> + Sync),
) -> Result<Instance, ApiError> {
    let mut refusal = None;
    let updated = instances.update_intent(id, |current, _| {
        // The destination may already have the record.
        if current.active_migration().is_some() {
            return Err(InstanceError::Migrating);
        }
        let app = change(current).map_err(|error| refusal = Some(error)).ok();
        Ok(app.map(|app| {
            let mut record = current.clone();
            record.intent.app = Some(Box::new(app));
            if let Some(replication) = &mut record.intent.replication {
                // Otherwise a failover would undo the change.
                replication.is_due = true;
            }
            record
        }))
    });
    let instance = Box::pin(updated).await.map_err(|error| error.to_api())?;
    refusal.map_or(Ok(instance), Err)
}
