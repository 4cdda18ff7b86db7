//! The instance that runs a project.

use api::client::{Client, ClientError, RequestContext};
use api::{
    ApiError, AppProject, CloudInitSettings, CreateInstance, DiskSpec, ErrorCode, HypervisorRequest,
    Instance, InstanceSpec, Mib, PortForwardSpec,
};
use serde::{Deserialize, Serialize};
use ts_rs::TS;

use crate::invocation::ComposeInvocation;
use crate::review::ComposeReview;

/// The first Debian release with Compose 2.
pub const DEFAULT_IMAGE: &str = "debian-13";
/// Marks an instance that was created for an app, even before it has its project.
pub const APP_TAG: &str = "compose-app";
const SYSTEM_DISK: Mib = Mib(6 * 1024);

/// The resources of a new app.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct AppSize {
    pub vcpus: u32,
    pub memory_mib: Mib,
    /// Size of the disk for images, volumes and bind mounts.
    pub data_mib: Mib,
}

/// Returns the spec of a new app.
pub fn instance_spec(
    name: &str,
    review: &ComposeReview,
    size: AppSize,
    login: CloudInitSettings,
) -> InstanceSpec {
    let mut spec = InstanceSpec {
        disks: [SYSTEM_DISK, size.data_mib].map(DiskSpec::new).into(),
        // Only QEMU has the guest agent's channel.
        engine: HypervisorRequest::Qemu,
        first_boot: Some(login),
        tags: Some(vec![APP_TAG.to_owned()]),
        ..InstanceSpec::new(name, DEFAULT_IMAGE, size.vcpus, size.memory_mib)
    };
    review.forward_ports(&mut spec, &ComposeReview::default());
    spec
}

impl ComposeReview {
    /// Adds a port forward, open to the host's network, for each port that `previous` did not publish. The user may
    /// have closed or removed the others.
    pub(crate) fn forward_ports(&self, spec: &mut InstanceSpec, previous: &Self) {
        let ports = self.services.values().flat_map(|service| &service.ports);
        for port in ports.filter(|port| {
            !previous
                .services
                .values()
                .any(|service| service.ports.contains(port))
        }) {
            let forwards = if port.is_udp {
                spec.udp_ports.get_or_insert_default()
            } else {
                &mut spec.ports
            };
            if forwards.iter().all(|forward| forward.guest != port.number) {
                forwards.push(PortForwardSpec {
                    guest: port.number,
                    host: None,
                    open: true,
                });
            }
        }
    }
}

/// Forwards a project's new ports, and starts its deployment.
pub async fn deploy(
    client: &Client,
    context: &RequestContext,
    instance: &Instance,
    project: &AppProject,
) -> Result<Instance, ClientError> {
    check_agent(client, context, project).await?;

    let reviewed = |project: &AppProject| crate::review::review(project).unwrap_or_default();
    let previous = match instance.app {
        Some(_) => reviewed(&client.app_project(context, instance.id).await?),
        None => ComposeReview::default(),
    };
    let mut spec = instance.spec.clone();
    reviewed(project).forward_ports(&mut spec, &previous);
    if spec != instance.spec {
        let request = CreateInstance {
            generation: instance.generation.saturating_add(1),
            spec,
            start: false,
        };
        client.create(context, instance.id, &request).await?;
    }
    client.deploy_app(context, instance.id, project).await
}

/// Refuses an agent that would deploy other files than those that were reviewed.
async fn check_agent(
    client: &Client,
    context: &RequestContext,
    project: &AppProject,
) -> Result<(), ClientError> {
    if ComposeInvocation::of(project).files == project.compose_files() {
        return Ok(());
    }
    let host = client.host(context).await?;
    if host.revision() >= api::ApiRevision::V0_4 {
        return Ok(());
    }

    let message = format!(
        "cannot deploy the project: the agent of {} ignores COMPOSE_FILE; upgrade it",
        host.hostname
    );
    Err(ClientError::Refused {
        operation: "deploy an app",
        status: 409,
        error: ApiError::new(ErrorCode::AppFailed, message)
            .with("why", "old_agent")
            .with("host", host.hostname),
    })
}
