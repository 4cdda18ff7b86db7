//! The client's side of a deployment: it uploads the project's files, and decides how the instance is fitted to it.

use std::collections::BTreeMap;

use api::client::{Client, ClientError, RequestContext};
use api::{
    ApiError, AppDefinition, AppProject, AppResources, BatchAction, BatchStep, CreateInstance, DeployApp,
    ErrorCode, HardwareConfig, Instance, RunState,
};
use pool_ops::batch::{Hosts, submit_one};
use pool_ops::create::PlannedInstance;
use uuid::Uuid;

use crate::archive::ProjectArchive;
use crate::folder_index::FolderIndex;
use crate::instance::{add_lan_interface, fit_hardware};
use crate::published_name::{add_name, set_name_variables};
use crate::review::review;

const OPERATION: &str = "deploy an app";

/// Returns what was last submitted for an instance, if it is an app.
pub async fn stored_definition(
    client: &Client,
    context: &RequestContext,
    instance: &Instance,
) -> Result<Option<AppDefinition>, ClientError> {
    if instance.app.is_none() {
        return Ok(None);
    }
    client.app_definition(context, instance.id).await.map(Some)
}

/// Returns whether the instance has to restart to get the devices, folders or LAN interface of a deployment.
pub fn needs_restart(instance: &Instance, request: &DeploymentRequest<'_>) -> bool {
    let running = instance.spec.hardware_config();
    let wanted = request.fit(running.clone(), &AppResources::default());
    wanted != running && instance.state != RunState::Stopped
}

/// A project and its resources, on their way to an instance.
#[derive(Clone, Copy)]
pub struct DeploymentRequest<'a> {
    pub definition: &'a AppDefinition,
    /// Absent if the project has none, or if the guest has it from an earlier deployment.
    pub archive: Option<&'a ProjectArchive>,
    /// Whether to give the instance a LAN interface, if it has none.
    pub adds_lan_address: bool,
    /// Whether to publish the project's web port under the instance's name in the pool's domain.
    pub is_published: bool,
    /// Replaces the app's time for its containers to become healthy.
    pub health_timeout_s: Option<u32>,
    /// Gets the percentage of the archive that the host has.
    pub on_upload: &'a (dyn Fn(u8) + Sync),
}

impl DeploymentRequest<'_> {
    /// Has the instance of a new app created, published and given its project, or else leaves no instance.
    pub async fn launch(
        &self,
        hosts: &impl Hosts,
        context: &RequestContext,
        planned: PlannedInstance,
    ) -> Result<Instance, ClientError> {
        let PlannedInstance { id, host, spec } = planned;
        let client = hosts.client(host)?;
        let deployment = Box::pin(self.stage(&client, context, id, &spec.name)).await?;

        let step = BatchStep {
            machine: host,
            name: spec.name.clone(),
            action: BatchAction::DeployApp(Box::new(DeployApp {
                create: Some(spec),
                ..deployment
            })),
        };
        Box::pin(submit_one(hosts, context, step)).await?;
        client.instance(context, id).await
    }

    /// Returns the step that deploys the project in an existing instance, which is unchanged until that runs.
    pub async fn prepare(
        &self,
        client: &Client,
        context: &RequestContext,
        instance: &Instance,
    ) -> Result<BatchAction, ClientError> {
        // The agent would refuse the project, so the instance must not be changed or restarted for it.
        let reviewed = review(&self.definition.project).unwrap_or_default();
        reviewed.check_vcpus(instance.spec.vcpus).map_err(refused)?;
        if instance.app.as_ref().is_some_and(|app| app.is_deploying) && needs_restart(instance, self) {
            let error = ApiError::new(
                ErrorCode::AppFailed,
                "the app is being deployed; wait until that has ended",
            );
            return Err(refused(error.with("why", "busy")));
        }

        let deployment = Box::pin(self.stage(client, context, instance.id, &instance.spec.name)).await?;

        let previous = stored_definition(client, context, instance)
            .await?
            .unwrap_or_default();
        // The upload may have taken long.
        let instance = client.instance(context, instance.id).await?;

        Ok(BatchAction::DeployApp(Box::new(DeployApp {
            update: self.port_update(&instance, &previous.project),
            hardware: self.hardware_update(&instance, &previous.resources),
            // What is only removed can wait for the next restart.
            restart: needs_restart(&instance, self) && instance.wanted_running,
            ..deployment
        })))
    }

    /// Uploads the project's files, and returns what a new and an existing instance have in common.
    ///
    /// The host keeps an upload apart from the instance, and deletes one that is never used.
    async fn stage(
        &self,
        client: &Client,
        context: &RequestContext,
        id: Uuid,
        name: &str,
    ) -> Result<DeployApp, ClientError> {
        self.upload(client, context, id).await?;

        let mut definition = self.definition.clone();
        let mut domain = client.domain(context).await?;
        let web_port = review(&definition.project).unwrap_or_default().web_port;

        let mut publish = BTreeMap::new();
        if let Some(port) = web_port.filter(|_| self.is_published) {
            let label = name.to_ascii_lowercase();
            let published = add_name(&mut domain, &label, id, port);
            publish.insert(label, published);
        }
        set_name_variables(&mut definition.project, &domain, id);

        Ok(DeployApp {
            instance: id,
            publish,
            definition,
            health_timeout_s: self.health_timeout_s,
            ..DeployApp::default()
        })
    }

    async fn upload(&self, client: &Client, context: &RequestContext, id: Uuid) -> Result<(), ClientError> {
        let reference = FolderIndex::of(&self.definition.project).archive;
        let Some(path) = self
            .archive
            .zip(reference)
            .and_then(|(archive, reference)| archive.path_of(&reference))
        else {
            return Ok(());
        };

        let uploaded = client.upload_import_file(context, id, path, |file| {
            let percent = (file.received * 100).checked_div(file.total).unwrap_or(100);
            (self.on_upload)(u8::try_from(percent).unwrap_or(100));
        });
        uploaded.await.map_err(refused)
    }

    fn port_update(&self, instance: &Instance, previous: &AppProject) -> Option<CreateInstance> {
        let reviewed = |project| review(project).unwrap_or_default();
        let mut spec = instance.spec.clone();
        reviewed(&self.definition.project).forward_ports(&mut spec, &reviewed(previous));

        (spec != instance.spec).then(|| CreateInstance {
            generation: instance.generation.saturating_add(1),
            spec,
            start: false,
        })
    }

    fn hardware_update(&self, instance: &Instance, previous: &AppResources) -> Option<HardwareConfig> {
        let pending = instance.pending_hardware.as_deref().cloned();
        let current = pending.unwrap_or_else(|| instance.spec.hardware_config());

        Some(self.fit(current.clone(), previous)).filter(|wanted| *wanted != current)
    }

    fn fit(&self, mut config: HardwareConfig, previous: &AppResources) -> HardwareConfig {
        if self.adds_lan_address {
            add_lan_interface(&mut config.networks);
        }
        fit_hardware(&mut config.hardware, &self.definition.resources, previous);
        config
    }
}

fn refused(error: ApiError) -> ClientError {
    ClientError::Refused {
        operation: OPERATION,
        status: 409,
        error,
    }
}
