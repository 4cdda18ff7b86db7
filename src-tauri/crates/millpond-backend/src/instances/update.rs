//! Updates an existing instance's configuration: name, resources, disks, port forwards and autostart.

use api::client::{Client, ClientError, RequestContext};
use api::{DiskSpec, Instance, InstanceSpec};
use pool_ops::edit::{self, Downtime};
use uuid::Uuid;

use crate::app::App;
use crate::contract::InstanceUpdate;
use crate::error::AppError;
use crate::instances::names::ensure_name_is_free;

/// Updates an instance. Its host restarts a guest that cannot take the change.
pub(crate) async fn apply(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    instance: Uuid,
    change: InstanceUpdate,
) -> Result<Instance, AppError> {
    let client = app.hosts().client(host)?;
    let agent_error = |err| app.agent_error(host, err);

    // From the agent, because the pool view may be stale.
    let current = client.instance(context, instance).await.map_err(agent_error)?;
    let spec = updated_spec(&current.spec, change);

    // A duplicate that exists already must not block other changes.
    if spec.name != current.spec.name {
        ensure_name_is_free(app, host, Some(instance), &spec.name)?;
    }
    if Downtime::Restart.applies_to(&current, &spec) {
        app.check_agent(host, api::HostInfo::check_edit_with_restart)?;
        app.recorder().track_request(instance, context.request_id());
    }

    let saved = Box::pin(edit::save(&client, context, &current, spec, Downtime::Restart)).await;
    saved.map_err(agent_error)
}

/// Like `apply`, with the rights of any client. The pool API checks the name.
pub async fn save_with_any_client(
    client: &Client,
    context: &RequestContext,
    instance: Uuid,
    change: InstanceUpdate,
) -> Result<Instance, ClientError> {
    let current = client.instance(context, instance).await?;
    let spec = updated_spec(&current.spec, change);

    edit::save(client, context, &current, spec, Downtime::Restart).await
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

#[cfg(test)]
mod tests {
    use api::Mib;

    use super::*;

    #[test]
    fn update_changes_only_what_it_names() {
        let current = InstanceSpec::new("web-1", "tiny-linux", 1, Mib(128));
        assert_eq!(updated_spec(&current, InstanceUpdate::default()), current);

        let grouped = |group: &str| InstanceUpdate {
            group: Some(group.to_owned()),
            ..InstanceUpdate::default()
        };
        let in_shop = updated_spec(&current, grouped(" shop "));
        assert_eq!(in_shop.placement.group.as_deref(), Some("shop"));
        assert_eq!(updated_spec(&in_shop, grouped("")), current);

        let disks = |sizes: &[u32]| InstanceUpdate {
            disks_mib: Some(sizes.iter().copied().map(Mib).collect()),
            ..InstanceUpdate::default()
        };
        let with_disks = updated_spec(&current, disks(&[8, 8]));
        assert_eq!(updated_spec(&with_disks, disks(&[16])).disk_mib(), Mib(24));
    }
}
