//! The client's side of a deployment: it uploads the project's files, and decides how the instance is fitted to it.

use api::client::{Client, ClientError, RequestContext};
use api::{
    ApiError, AppDefinition, AppProject, AppResources, BatchAction, CreateInstance, ErrorCode,
    HardwareConfig, Instance, RunState,
};

use crate::archive::ProjectArchive;
use crate::folder_index::FolderIndex;
use crate::instance::{add_lan_interface, fit_hardware};
use crate::published_name::set_name_variables;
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
#[derive(Debug, Clone, Copy)]
pub struct DeploymentRequest<'a> {
    pub definition: &'a AppDefinition,
    /// Absent if the project has none, or if the guest has it from an earlier deployment.
    pub archive: Option<&'a ProjectArchive>,
    /// Whether to give the instance a LAN interface, if it has none.
    pub adds_lan_address: bool,
}

impl DeploymentRequest<'_> {
    /// Uploads the project's files, and returns the step that deploys it. The instance is unchanged until that runs.
    ///
    /// `on_upload` gets the percentage of the archive that the host has.
    pub async fn prepare(
        &self,
        client: &Client,
        context: &RequestContext,
        instance: &Instance,
        on_upload: impl FnMut(u8) + Send,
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

        self.upload(client, context, instance, on_upload).await?;

        let previous = stored_definition(client, context, instance)
            .await?
            .unwrap_or_default();
        // The upload may have taken long.
        let instance = client.instance(context, instance.id).await?;

        let mut definition = self.definition.clone();
        set_name_variables(
            &mut definition.project,
            &client.domain(context).await?,
            instance.id,
        );

        Ok(BatchAction::DeployApp {
            instance: instance.id,
            update: self.port_update(&instance, &previous.project).map(Box::new),
            hardware: self.hardware_update(&instance, &previous.resources).map(Box::new),
            // What is only removed can wait for the next restart.
            restart: needs_restart(&instance, self) && instance.wanted_running,
            definition: Box::new(definition),
        })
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
