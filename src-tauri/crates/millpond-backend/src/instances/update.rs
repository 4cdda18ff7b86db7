//! Updates an existing instance's configuration: name, resources, disks, port forwards and autostart.

use std::time::Duration;

use api::client::{Client, ClientError, RequestContext};
use api::{CreateInstance, DiskSpec, Instance, InstanceSpec, RunState, StopInstance};
use uuid::Uuid;

use crate::app::App;
use crate::contract::InstanceUpdate;
use crate::error::AppError;
use crate::instances::names::ensure_name_is_free;

/// Time allowed for an instance to stop, in addition to the guest's shutdown deadline.
const STOP_TIMEOUT_MARGIN: Duration = Duration::from_secs(30);

/// Updates an instance. If the change cannot be applied to a running guest, shuts the guest down first and
/// starts it again afterwards.
pub(crate) async fn apply(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    instance: Uuid,
    change: InstanceUpdate,
) -> Result<Instance, AppError> {
    let client = app.hosts().client(host)?;

    // The form also sends an unchanged name, and a duplicate that exists already must not block other changes.
    let current_name = app
        .pool()
        .read(|view| Some(view.instance(instance)?.instance.spec.name.clone()));
    if let Some(name) = &change.name
        && change.name != current_name
    {
        ensure_name_is_free(app, context, host, Some(instance), name).await?;
    }

    let on_restart = || app.recorder().track_request(instance, context.request_id());
    let result = send(&client, context, instance, change, &on_restart).await;
    result.map_err(|err| app.agent_error(host, err))
}

/// Like `apply`, with the rights of any client.
pub async fn send(
    client: &Client,
    context: &RequestContext,
    instance: Uuid,
    change: InstanceUpdate,
    on_restart: &(dyn Fn() + Sync),
) -> Result<Instance, ClientError> {
    // Fetch the instance from the agent, because the pool view may be stale.
    let mut current = client.instance(context, instance).await?;
    let spec = updated_spec(&current.spec, change.clone());
    if spec == current.spec {
        return Ok(current);
    }
    if let Some(config) = current.live_resize(&spec) {
        return client.set_hardware(context, instance, &config).await;
    }
    let needs_restart = current.wanted_running && requires_restart(&current.spec, &spec, current.takes_disks);
    if needs_restart {
        if spec.image != current.spec.image && api::is_pullable_image(&spec.image) {
            Box::pin(pull(client, context, &spec.image)).await?;
        }
        on_restart();
        // Stopping applies pending hardware changes, which the update must not revert.
        let stopped = stop_and_wait(client, context, instance).await;
        current = stopped?.unwrap_or(current);
    }
    let request = CreateInstance {
        generation: current.generation.saturating_add(1),
        spec: updated_spec(&current.spec, change),
        start: needs_restart,
    };
    let result = client.create(context, instance, &request).await;
    if needs_restart && result.is_err() {
        // Start the instance again with its old configuration, because it may be in use. The original error
        // is more useful than any error from this call.
        let _best_effort = client.start(context, instance).await;
    }
    result
}

/// Has the host pull a container image that it lacks. The instance still runs, so a mistyped name causes no downtime.
async fn pull(client: &Client, context: &RequestContext, image: &str) -> Result<(), ClientError> {
    let mut is_requested = false;
    loop {
        let host = client.snapshot(context).await?;
        let error = match host
            .downloads
            .into_iter()
            .find(|download| download.image == image)
        {
            _ if host.images.iter().any(|stored| stored.name == image) => return Ok(()),
            _ if !is_requested => {
                client
                    .download_image(context, image, &api::DownloadImage::default())
                    .await?
                    .problem
            }
            Some(download) => download.problem,
            // It has finished since the images were listed, or was cancelled.
            None if client
                .images(context)
                .await?
                .iter()
                .any(|stored| stored.name == image) =>
            {
                None
            }
            None => Some(api::ApiError::new(
                api::ErrorCode::Cancelled,
                "the pull was cancelled",
            )),
        };
        if let Some(error) = error {
            return Err(ClientError::Refused {
                operation: "pull an image",
                status: 502,
                error,
            });
        }
        is_requested = true;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

fn updated_spec(current: &InstanceSpec, change: InstanceUpdate) -> InstanceSpec {
    let mut spec = current.clone();
    let InstanceUpdate {
        name,
        vcpus,
        memory_mib,
        disks_mib,
        storage,
        hypervisor,
        ssh_keys,
        ports,
        udp_ports,
        networks,
        autostart,
        note,
        description,
        tags,
        group,
        image,
        container,
    } = change;
    spec.name = name.unwrap_or(spec.name);
    spec.vcpus = vcpus.unwrap_or(spec.vcpus);
    spec.memory_mib = memory_mib.unwrap_or(spec.memory_mib);
    for (index, size) in disks_mib.into_iter().flatten().enumerate() {
        match spec.disks.get_mut(index) {
            Some(disk) => disk.size_mib = size,
            None => spec.disks.push(DiskSpec {
                storage: storage.clone(),
                ..DiskSpec::new(size)
            }),
        }
    }
    spec.engine = hypervisor.unwrap_or(spec.engine);
    if let (Some(cloud_init), Some(keys)) = (&mut spec.first_boot, ssh_keys) {
        cloud_init.ssh_keys = keys;
    }
    spec.ports = ports.unwrap_or(spec.ports);
    spec.udp_ports = udp_ports.or(spec.udp_ports);
    spec.networks = networks.unwrap_or(spec.networks);
    spec.autostart = autostart.unwrap_or(spec.autostart);
    if let Some(note) = note {
        spec.note = Some(note.trim().to_owned()).filter(|note| !note.is_empty());
    }
    if let Some(text) = description {
        spec.set_description(&text);
    }
    spec.container = container.or(spec.container);
    if let Some(image) = image {
        spec.set_image(&image);
    }
    if let Some(tags) = tags {
        spec.set_tags(tags);
    }
    if let Some(group) = group {
        spec.placement.group = Some(group.trim().to_owned()).filter(|group| !group.is_empty());
    }
    spec
}

/// Returns whether a running guest must restart to apply `spec`. Disks can grow and port forwards can change
/// without a restart, and some guests support disk hotplug.
fn requires_restart(current: &InstanceSpec, spec: &InstanceSpec, supports_disk_hotplug: bool) -> bool {
    let needs_offline_disk_change = current.disks.len() != spec.disks.len() && !supports_disk_hotplug;
    let without_live_changes = InstanceSpec {
        autostart: current.autostart,
        disks: current.disks.clone(),
        note: current.note.clone(),
        description: current.description.clone(),
        tags: current.tags.clone(),
        placement: current.placement.clone(),
        ports: current.ports.clone(),
        udp_ports: current.udp_ports.clone(),
        ..spec.clone()
    };
    needs_offline_disk_change || without_live_changes != *current
}

/// Shuts down a guest and waits until it has stopped. Returns the stopped instance, or `None` on a timeout.
async fn stop_and_wait(
    client: &Client,
    context: &RequestContext,
    instance: Uuid,
) -> Result<Option<Instance>, ClientError> {
    let request = StopInstance::graceful();
    client.stop(context, instance, &request).await?;
    let timeout = Duration::from_millis(request.deadline_ms.into()) + STOP_TIMEOUT_MARGIN;
    let wait_for_stop = async {
        loop {
            let current = client.instance(context, instance).await?;
            if matches!(current.state, RunState::Stopped | RunState::Failed) {
                return Ok(Some(current));
            }
            if let Some(error) = current.overdue_shutdown() {
                // The instance is in use, so it must run again if its guest does shut down.
                let _best_effort = client.start(context, instance).await;
                return Err(ClientError::Refused {
                    operation: "shut down an instance",
                    status: 409,
                    error,
                });
            }
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
    };
    // After a timeout, the agent rejects the update itself and reports the reason.
    tokio::time::timeout(timeout, wait_for_stop)
        .await
        .unwrap_or(Ok(None))
}

#[cfg(test)]
mod tests {
    use api::{Autostart, Mib};

    use super::*;

    #[test]
    fn port_forwards_change_without_a_restart() {
        let current = InstanceSpec::new("web-1", "tiny-linux", 1, Mib(128));
        let change = InstanceUpdate {
            ports: Some(vec![api::PortForwardSpec {
                guest: 443,
                host: None,
                open: true,
                public: false,
            }]),
            ..InstanceUpdate::default()
        };
        let spec = updated_spec(&current, change);
        assert!(spec != current && !requires_restart(&current, &spec, false));
    }

    #[test]
    fn update_keeps_unset_fields_and_restarts_only_if_required() {
        let current = InstanceSpec::new("web-1", "tiny-linux", 1, Mib(128));
        assert_eq!(updated_spec(&current, InstanceUpdate::default()), current);
        let autostart_change = InstanceUpdate {
            autostart: Some(Autostart {
                priority: 5,
                delay_s: 0,
            }),
            ..InstanceUpdate::default()
        };
        assert!(!requires_restart(
            &current,
            &updated_spec(&current, autostart_change),
            false
        ));
        let grouped = |group: &str| InstanceUpdate {
            group: Some(group.to_owned()),
            ..InstanceUpdate::default()
        };
        let in_shop = updated_spec(&current, grouped(" shop "));
        assert!(!requires_restart(&current, &in_shop, false));
        assert_eq!(in_shop.placement.group.as_deref(), Some("shop"));
        assert_eq!(updated_spec(&in_shop, grouped("")), current);
        let disks = |sizes: &[u32]| InstanceUpdate {
            disks_mib: Some(sizes.iter().copied().map(Mib).collect()),
            ..InstanceUpdate::default()
        };
        let with_disk = updated_spec(&current, disks(&[8]));
        assert!(
            requires_restart(&current, &with_disk, false) && !requires_restart(&current, &with_disk, true)
        );
        let grown = updated_spec(&with_disk, disks(&[16]));
        assert!(!requires_restart(&with_disk, &grown, false) && grown.disk_mib() == Mib(16));
        let larger = InstanceUpdate {
            memory_mib: Some(Mib(256)),
            ..InstanceUpdate::default()
        };
        let larger = updated_spec(&current, larger);
        assert!(requires_restart(&current, &larger, true) && larger.name == "web-1");
    }
}
