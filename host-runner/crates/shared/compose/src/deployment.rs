//! The client's side of a deployment: it fits the instance to the project, and hands the project to the agent.

use api::client::{Client, ClientError, RequestContext};
use api::{
    ApiError, AppDefinition, AppProject, AppResources, CreateInstance, ErrorCode, HardwareConfig, Instance,
    RunState, StopInstance,
};

use crate::archive::ProjectArchive;
use crate::folder_index::FolderIndex;
use crate::instance::{add_lan_interface, fit_hardware};
use crate::published_name::set_name_variables;
use crate::review::review;

const OPERATION: &str = "deploy an app";

/// Forwards a project's new ports, and starts its deployment. The app keeps its resources.
pub async fn deploy(
    client: &Client,
    context: &RequestContext,
    instance: &Instance,
    project: &AppProject,
) -> Result<Instance, ClientError> {
    let previous = stored_definition(client, context, instance).await?;
    let definition = AppDefinition {
        project: project.clone(),
        resources: previous.map(|previous| previous.resources).unwrap_or_default(),
    };

    let request = DeploymentRequest {
        definition: &definition,
        archive: None,
        adds_lan_address: false,
    };
    Box::pin(request.send(client, context, instance, |_| {})).await
}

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
#[derive(Debug, Clone, Copy)]
pub struct DeploymentRequest<'a> {
    pub definition: &'a AppDefinition,
    /// Absent if the project has none, or if the guest has it from an earlier deployment.
    pub archive: Option<&'a ProjectArchive>,
    /// Whether to give the instance a LAN interface, if it has none.
    pub adds_lan_address: bool,
}

impl DeploymentRequest<'_> {
    /// Starts the deployment. `on_upload` gets the percentage of the archive that the host has.
    pub async fn send(
        &self,
        client: &Client,
        context: &RequestContext,
        instance: &Instance,
        on_upload: impl FnMut(u8) + Send,
    ) -> Result<Instance, ClientError> {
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

        self.upload(client, context, instance, on_upload).await?;

        let previous = stored_definition(client, context, instance)
            .await?
            .unwrap_or_default();
        // The upload may have taken long.
        let instance = client.instance(context, instance.id).await?;
        let instance = self
            .forward_ports(client, context, instance, &previous.project)
            .await?;
        self.fit_instance(client, context, &instance, &previous.resources)
            .await?;

        let mut definition = self.definition.clone();
        set_name_variables(
            &mut definition.project,
            &client.domain(context).await?,
            instance.id,
        );
        client
            .deploy_app_definition(context, instance.id, &definition)
            .await
    }

    async fn upload(
        &self,
        client: &Client,
        context: &RequestContext,
        instance: &Instance,
        mut on_upload: impl FnMut(u8) + Send,
    ) -> Result<(), ClientError> {
        let reference = FolderIndex::of(&self.definition.project).archive;
        let Some(path) = self
            .archive
            .zip(reference)
            .and_then(|(archive, reference)| archive.path_of(&reference))
        else {
            return Ok(());
        };

        let uploaded = client.upload_import_file(context, instance.id, path, |file| {
            let percent = (file.received * 100).checked_div(file.total).unwrap_or(100);
            on_upload(u8::try_from(percent).unwrap_or(100));
        });
        uploaded.await.map_err(refused)
    }

    async fn forward_ports(
        &self,
        client: &Client,
        context: &RequestContext,
        instance: Instance,
        previous: &AppProject,
    ) -> Result<Instance, ClientError> {
        let reviewed = |project| review(project).unwrap_or_default();
        let mut spec = instance.spec.clone();
        reviewed(&self.definition.project).forward_ports(&mut spec, &reviewed(previous));
        if spec == instance.spec {
            return Ok(instance);
        }

        let request = CreateInstance {
            generation: instance.generation.saturating_add(1),
            spec,
            start: false,
        };
        client.create(context, instance.id, &request).await?;
        client.instance(context, instance.id).await
    }

    async fn fit_instance(
        &self,
        client: &Client,
        context: &RequestContext,
        instance: &Instance,
        previous: &AppResources,
    ) -> Result<(), ClientError> {
        let pending = instance.pending_hardware.as_deref().cloned();
        let current = pending.unwrap_or_else(|| instance.spec.hardware_config());
        let wanted = self.fit(current.clone(), previous);
        if wanted != current {
            client.set_hardware(context, instance.id, &wanted).await?;
        }

        // What is only removed can wait for the next restart.
        if needs_restart(instance, self) && instance.wanted_running {
            client
                .restart(context, instance.id, &StopInstance::graceful())
                .await?;
        }
        Ok(())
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
