//! `instance edit` and `instance rename`: change the spec of an existing instance.

use api::client::ClientError;
use api::{DiskSpec, ErrorCode, Instance, InstanceSpec, RunState};
use pool_ops::edit::{self, Downtime};

use crate::args::{CommonArgs, InstanceEditArgs, InstanceRenameArgs, InstanceSettings, RestartArgs};
use crate::commands::client::{AgentClient, RequestError};
use crate::commands::instances::{Located, locate};
use crate::commands::output::{OnHost, print_json};
use crate::commands::wait::Waiter;
use crate::commands::{CommandError, print_notice, refusal, text_file};

/// Limit for reading a file of public keys. The agent enforces a lower one.
const KEYS_BYTES_MAX: u64 = 1 << 20;

pub(super) async fn edit(common: &CommonArgs, mut args: InstanceEditArgs) -> Result<(), CommandError> {
    let keys = args.settings.ssh_keys.as_deref();
    let keys = keys
        .map(|path| text_file::read(path, KEYS_BYTES_MAX))
        .transpose()?;
    let located = locate(common, &args.instance).await?;
    args.settings.group = located
        .agent
        .resolve_group(args.settings.group.take(), args.settings.owner.as_deref())
        .await?;
    let change = |spec: &mut InstanceSpec| apply_settings(spec, &args.settings, keys.as_deref());
    let updated = Box::pin(update(&located, Some(&args.restart), change)).await?;
    print_notice(&format!("updated instance {}", located.name()));
    if updated.state == RunState::Running && !updated.takes_disks && !args.settings.add_disk.is_empty() {
        print_notice("the guest sees a new disk after its next start");
    }
    if args.output.json {
        print_json(&OnHost::new(&located.agent, updated))?;
    }
    Ok(())
}

pub(super) async fn rename(common: &CommonArgs, args: InstanceRenameArgs) -> Result<(), CommandError> {
    let located = locate(common, &args.instance).await?;
    let change = |spec: &mut InstanceSpec| {
        spec.name.clone_from(&args.new_name);
        Ok(())
    };
    Box::pin(update(&located, Some(&args.restart), change)).await?;
    print_notice(&format!(
        "renamed instance {} to {}",
        located.name(),
        args.new_name
    ));
    Ok(())
}

/// Changes the instance's spec. `restart` says whether its host may restart a guest that cannot take the change.
pub(super) async fn update(
    located: &Located,
    restart: Option<&RestartArgs>,
    change: impl Fn(&mut InstanceSpec) -> Result<(), RequestError>,
) -> Result<Instance, RequestError> {
    let Located { agent, instance } = located;
    let AgentClient { client, context, .. } = agent;
    let name = located.name();
    let mut spec = instance.spec.clone();
    change(&mut spec)?;

    if let Some(restart) = restart.filter(|restart| restart.restart)
        && Downtime::Restart.applies_to(instance, &spec)
    {
        let host = agent.fetch_info().await?;
        host.check_edit_with_restart(agent.host_name())
            .map_err(RequestError::Failed)?;

        let waiter = Waiter::new(restart.limit.timeout);
        let save = async {
            let saved = edit::save_with_restart(client, context, instance, spec).await;
            saved.map_err(|err| agent.wrap_error(err))
        };
        let saved = Box::pin(waiter.follow(&format!("instance {name} to restart"), save)).await?;
        return if saved.wanted_running {
            located.wait_until_running(&waiter).await
        } else {
            Ok(saved)
        };
    }

    match Box::pin(edit::save(client, context, instance, spec, Downtime::Never)).await {
        Err(err) if restart.is_some() && instance.wanted_running && needs_shutdown(&err) => {
            let message =
                format!("{name} cannot take this change while it runs; stop it first, or add --restart");
            Err(refusal(ErrorCode::WrongState, message))
        }
        saved => saved.map_err(|err| agent.wrap_error(err)),
    }
}

fn needs_shutdown(err: &ClientError) -> bool {
    matches!(err, ClientError::Refused { error, .. }
        if error.code == ErrorCode::WrongState && error.details.get("action") == Some(&"change".into()))
}

fn disk_mut(spec: &mut InstanceSpec, index: usize) -> Result<&mut DiskSpec, RequestError> {
    let message = format!("{} has no disk {index}; disks count from 0", spec.name);
    spec.disks
        .get_mut(index)
        .ok_or_else(|| refusal(ErrorCode::OutOfRange, message))
}

/// Applies the options to a spec. `keys` is the content of the `--ssh-keys` file.
fn apply_settings(
    spec: &mut InstanceSpec,
    settings: &InstanceSettings,
    keys: Option<&str>,
) -> Result<(), RequestError> {
    let unless_empty = |text: &str| Some(text.trim().to_owned()).filter(|text| !text.is_empty());
    spec.vcpus = settings.vcpus.unwrap_or(spec.vcpus);
    spec.memory_mib = settings.memory.unwrap_or(spec.memory_mib);
    spec.engine = settings.hypervisor.map_or(spec.engine, Into::into);
    spec.autostart.priority = settings.start_priority.unwrap_or(spec.autostart.priority);
    spec.autostart.delay_s = settings.start_delay.unwrap_or(spec.autostart.delay_s);
    if let Some(group) = &settings.group {
        spec.placement.group = unless_empty(group);
    }
    if let Some(note) = &settings.note {
        spec.note = unless_empty(note);
    }
    if let Some(text) = &settings.description {
        spec.set_description(text);
    }
    let is_among = |tags: &[String], tag: &str| {
        tags.iter()
            .any(|other| other.to_lowercase() == tag.to_lowercase())
    };
    let added = settings.tags.iter().filter(|tag| !spec.has_tag(tag));
    let tags = spec
        .tags()
        .iter()
        .chain(added)
        .filter(|tag| !is_among(&settings.untag, tag));
    spec.set_tags(tags.cloned().collect());
    for grown in &settings.grow_disk {
        disk_mut(spec, grown.index)?.size_mib = grown.size;
    }
    spec.disks.extend(settings.add_disk.iter().map(|size| DiskSpec {
        storage: settings.storage.clone(),
        ..DiskSpec::new(*size)
    }));
    for (index, rate) in &settings.disk_throughput {
        disk_mut(spec, *index)?.limit.mib_per_second = *rate;
    }
    for (index, rate) in &settings.disk_iops {
        disk_mut(spec, *index)?.limit.requests_per_second = *rate;
    }
    if let Some(keys) = keys {
        let Some(cloud_init) = &mut spec.first_boot else {
            let message = format!(
                "{} has no cloud-init user whose keys could be replaced",
                spec.name
            );
            return Err(refusal(ErrorCode::MalformedRequest, message));
        };
        let keys = keys.lines().filter_map(unless_empty);
        cloud_init.ssh_keys = keys.filter(|line| !line.starts_with('#')).collect();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use api::{CloudInitSettings, Mib};

    use super::*;

    #[test]
    fn key_file_replaces_keys_without_comments_and_blank_lines() {
        let mut spec = InstanceSpec::new("web-1", "debian-13", 1, Mib(512));
        let (settings, file) = (
            InstanceSettings::default(),
            "# Ada\r\nssh-ed25519 AAAA ada\r\n\r\n",
        );
        assert!(apply_settings(&mut spec, &settings, Some(file)).is_err());
        spec.first_boot = Some(CloudInitSettings {
            user: "ada".to_owned(),
            ssh_keys: vec!["ssh-rsa BBBB old".to_owned()],
            time_zone: None,
            user_data: None,
        });
        apply_settings(&mut spec, &settings, Some(file)).unwrap();
        assert_eq!(spec.first_boot.unwrap().ssh_keys, ["ssh-ed25519 AAAA ada"]);
    }
}
