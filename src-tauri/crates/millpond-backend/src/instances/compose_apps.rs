//! Commands for apps, the instances that run a Docker Compose project.

use std::collections::BTreeMap;

use api::client::RequestContext;
use api::{
    ApiError, AppDefinition, AppProject, AppResources, BatchStep, CloudInitSettings, ErrorCode, Instance,
    InstanceSpec,
};
use compose::{AppPlacement, AppSize, ComposeReview, DeploymentRequest, LocalProject, NamedProject};
use serde::{Deserialize, Serialize};
use ts_rs::TS;
use uuid::Uuid;

use crate::app::{App, batches};
use crate::contract::{InstanceRequest, PoolHost};
use crate::error::AppError;
use crate::user_path::expand_tilde;

/// A new app.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct AppLaunch {
    /// Empty for an automatic one.
    pub name: String,
    pub definition: AppDefinition,
    pub size: AppSize,
    pub placement: AppPlacement,
    /// Whether to publish its web port under its name in the pool's domain.
    pub is_published: bool,
}

impl AppLaunch {
    /// Returns the request for an app that keeps everything on its own disks.
    pub(crate) fn plain(name: String, project: AppProject, size: AppSize) -> Self {
        let resources = AppResources::default();
        Self {
            name,
            definition: AppDefinition { project, resources },
            size,
            placement: AppPlacement::default(),
            is_published: false,
        }
    }
}

pub(crate) async fn read(app: &App, path: &str) -> Result<NamedProject, AppError> {
    let path = expand_tilde(path);
    let read = move || LocalProject::read(&path, BTreeMap::new(), &AppResources::default())?.pack();
    let (project, archive) = tokio::task::spawn_blocking(read)
        .await?
        .map_err(AppError::Compose)?;

    app.opened_archive().set(archive);
    Ok(project)
}

pub(crate) async fn definition(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    id: Uuid,
) -> Result<AppDefinition, AppError> {
    let stored = app.call(host, async |agent| {
        compose::stored_definition(&agent, context, &agent.instance(context, id).await?).await
    });

    let not_an_app =
        ApiError::new(ErrorCode::AppFailed, "the instance is not an app").with("why", "not_an_app");
    stored.await?.ok_or(AppError::Compose(not_an_app))
}

/// Creates an app's instance and starts its deployment. Can be repeated with the same ID.
pub(crate) async fn launch(
    app: &App,
    context: &RequestContext,
    id: Uuid,
    host: Option<Uuid>,
    mut launch: AppLaunch,
) -> Result<Instance, AppError> {
    // An empty user stands for the default login.
    let login = CloudInitSettings {
        user: String::new(),
        ssh_keys: Vec::new(),
        time_zone: None,
        user_data: None,
    };
    let review = accept(&mut launch.definition)?;
    review.check_vcpus(launch.size.vcpus).map_err(AppError::Compose)?;
    let mut spec = compose::instance_spec(&launch.name, &review, launch.size, login);
    launch.placement.apply(&mut spec, &launch.definition.resources);
    choose_image(app, id, host, &mut spec);

    let request = InstanceRequest {
        name_prefix: "app".to_owned(),
        spec,
    };
    let archive = app.opened_archive().get();
    let deployment = DeploymentRequest {
        definition: &launch.definition,
        archive: archive.as_deref(),
        adds_lan_address: launch.placement.has_lan_address,
        is_published: launch.is_published,
        health_timeout_s: None,
        on_upload: &|_| {},
    };
    let send = |planned| deployment.launch(app, context, planned);
    super::create::create_with(app, context, id, host, &request, send).await
}

fn choose_image(app: &App, id: Uuid, host: Option<Uuid>, spec: &mut InstanceSpec) {
    let is_candidate = |candidate: &&PoolHost| {
        let runs_instances = candidate.info.as_ref().is_some_and(|info| info.door.is_none());
        host.map_or(runs_instances, |host| host == candidate.id)
    };
    let is_prepared = |host: &PoolHost| {
        let images = host
            .peer_images
            .iter()
            .map(|peer| &peer.image)
            .chain(&host.images);
        compose::find_prepared_image(|name| images.clone().find(|image| image.name == name)).is_some()
    };

    app.pool().read(|view| {
        // A repeated request must ask for the same instance.
        if let Some(placed) = view.instance(id) {
            return spec.image.clone_from(&placed.instance.spec.image);
        }

        let is_on_hosts: Vec<_> = view.hosts().filter(is_candidate).map(is_prepared).collect();
        compose::prefer_prepared_image(spec, &is_on_hosts);
    });
}

/// Deploys a project with the resources that the app has.
pub(crate) async fn deploy(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    id: Uuid,
    project: AppProject,
) -> Result<Instance, AppError> {
    let resources = match definition(app, context, host, id).await {
        Ok(stored) => stored.resources,
        // The instance is not an app yet.
        Err(AppError::Compose(_)) => AppResources::default(),
        Err(error) => return Err(error),
    };
    apply(app, context, host, id, AppDefinition { project, resources }).await
}

pub(crate) async fn apply(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    id: Uuid,
    mut definition: AppDefinition,
) -> Result<Instance, AppError> {
    accept(&mut definition)?;

    let archive = app.opened_archive().get();
    let request = DeploymentRequest {
        definition: &definition,
        archive: archive.as_deref(),
        adds_lan_address: false,
        is_published: false,
        health_timeout_s: None,
        on_upload: &|_| {},
    };
    let client = app.hosts().client(host)?;
    let failed = |err| app.agent_error(host, err);

    let instance = client.instance(context, id).await.map_err(failed)?;
    let action = Box::pin(request.prepare(&client, context, &instance)).await;
    let step = BatchStep {
        machine: app.agent_of_host(host)?,
        name: instance.spec.name,
        action: action.map_err(failed)?,
    };
    batches::run_one(app, context, step).await?;

    client.instance(context, id).await.map_err(failed)
}

/// Fails unless the definition can be deployed, and drops the resources that its project does not use.
fn accept(definition: &mut AppDefinition) -> Result<ComposeReview, AppError> {
    let review = compose::review(&definition.project).map_err(AppError::Compose)?;
    review.check().map_err(AppError::Compose)?;

    review.prune(&mut definition.resources);
    compose::validate_resources(&definition.resources).map_err(AppError::Compose)?;
    Ok(review)
}
