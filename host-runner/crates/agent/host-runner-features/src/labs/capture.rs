//! Saves a group that a teacher has built as a lab.
//!
//! Each instance's disk becomes an image, so the students' instances are linked clones of it. Like a class's other
//! instances, they get nothing else that could be private: no user data, keys, port forwards or LAN interfaces.

use std::time::Duration;

use api::{ApiError, CaptureLab, DownloadImage, ErrorCode, Instance, Lab, LabFile, NicAttachment, RunState};

use super::copies::has_unfit_image;
use super::definition::{LabDefinition, is_short_name};
use super::error::LabError;
use super::file::{Interface, LabTemplate, POOL_NETWORK, Role, VERSION};
use super::{LabManager, context};

/// Stays within the time limit of the request.
const IMAGES_TIMEOUT: Duration = Duration::from_secs(120);
/// For an instance without a disk, so that students can keep files in its copy.
const DEFAULT_DISK: api::Mib = api::Mib(64);
/// The isolated network that stands in for the LAN, on which students would reach each other.
const LAN_STAND_IN: &str = "lan";

impl LabManager {
    pub async fn capture(&self, name: &str, request: &CaptureLab) -> Result<Lab, ApiError> {
        if !is_short_name(name) {
            return Err(LabError::InvalidName.into());
        }
        // The teacher may have added instructions and checks to the existing file.
        if self.file(name).is_ok() {
            return Err(LabError::LabExists(name.to_owned()).into());
        }

        let survey = self.survey().await;
        if let Some(missing) = survey.group_out_of_reach(&request.group).next() {
            return Err(LabError::HostOff(missing.name.clone()).into());
        }
        let instances = survey.group(&request.group);
        for (host, instance) in &instances {
            if !instance.spec.disks.is_empty() && has_unfit_image(&survey, *host, &instance.spec.image) {
                return Err(LabError::UnfitImage(instance.spec.image.clone()).into());
            }
        }

        let template = describe_group(name, request, instances.iter().map(|(_, instance)| *instance))?;
        let file = write_file(&template)?;

        let mut saving = Vec::new();
        for ((host, instance), role) in instances.iter().zip(&template.roles) {
            if !instance.spec.disks.is_empty() {
                let source = DownloadImage {
                    instance: Some(instance.id),
                    title: Some(format!("{name}: {}", role.name)),
                    ..DownloadImage::default()
                };
                self.client(*host)?
                    .download_image(&context(), &role.image, &source)
                    .await?;
                saving.push(self.wait_for_image(*host, &role.image, IMAGES_TIMEOUT));
            }
        }

        // Large disks go on being copied, and the hosts list their progress.
        let outcomes = futures::future::join_all(saving).await;
        let mut failures = outcomes.into_iter().filter_map(Result::err);
        if let Some(failure) = failures.find(|error| error.code != ErrorCode::TimedOut) {
            return Err(failure);
        }
        self.save(&file).await
    }
}

fn write_file(template: &LabTemplate) -> Result<LabFile, LabError> {
    let text = toml::to_string(template).map_err(|error| LabError::UnfitGroup(error.to_string()))?;

    // Checked before any image is made.
    match LabDefinition::parse(&text) {
        Err(LabError::InvalidFile(mistake)) => Err(LabError::UnfitGroup(mistake)),
        parsed => parsed.map(|_| LabFile { text }),
    }
}

fn describe_group<'a>(
    lab: &str,
    request: &CaptureLab,
    instances: impl Iterator<Item = &'a Instance> + Clone,
) -> Result<LabTemplate, LabError> {
    let names: Vec<&str> = instances
        .clone()
        .map(|instance| instance.spec.name.as_str())
        .collect();
    if names.is_empty() {
        return Err(LabError::UnfitGroup(format!(
            "no instance is in the group {}",
            request.group
        )));
    }

    let roles = instances.zip(without_shared_prefix(&names, &request.group));
    Ok(LabTemplate {
        version: VERSION,
        name: lab.to_owned(),
        title: Some(request.title.trim().to_owned()).filter(|title| !title.is_empty()),
        roles: roles
            .map(|(instance, name)| describe_role(lab, name, instance))
            .collect::<Result<_, _>>()?,
        ..LabTemplate::default()
    })
}

/// Removes the name of the group or its owner from the start of the instances' names, if all of them have it.
fn without_shared_prefix<'a>(names: &[&'a str], group: &str) -> Vec<&'a str> {
    let owner = group.split('-').next().unwrap_or(group);
    let strip = |prefix: &str| -> Option<Vec<&str>> {
        names
            .iter()
            .map(|name| name.strip_prefix(prefix)?.strip_prefix('-'))
            .collect()
    };
    strip(group)
        .or_else(|| strip(owner))
        .unwrap_or_else(|| names.to_vec())
}

fn describe_role(lab: &str, name: &str, instance: &Instance) -> Result<Role, LabError> {
    let spec = &instance.spec;
    if spec.is_container() || spec.disks.len() > 1 || spec.networks.is_empty() {
        let reason = format!(
            "{} must have a network interface and at most one disk, and cannot be a container",
            spec.name
        );
        return Err(LabError::UnfitGroup(reason));
    }

    let disk = spec.disks.first();
    if disk.is_some()
        && (instance.wanted_running || !matches!(instance.state, RunState::Stopped | RunState::Failed))
    {
        return Err(LabError::GroupRunning(spec.name.clone()));
    }

    let describe_interface = |attachment| Interface {
        network: match attachment {
            NicAttachment::Pool => POOL_NETWORK,
            NicAttachment::Isolated(network) => network,
            NicAttachment::Lan { .. } => LAN_STAND_IN,
        }
        .to_owned(),
        ..Interface::default()
    };

    Ok(Role {
        name: name.to_owned(),
        image: disk.map_or_else(|| spec.image.clone(), |_| format!("lab-{lab}-{name}")),
        vcpus: spec.vcpus,
        memory_mib: spec.memory_mib,
        disk_mib: disk.map_or(DEFAULT_DISK, |disk| disk.size_mib),
        interfaces: spec.nic_attachments().map(describe_interface).collect(),
        ..Role::default()
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn instance(name: &str, state: &str) -> Instance {
        serde_json::from_value(json!({
            "id": uuid::Uuid::now_v7(), "generation": 1, "state": state, "wanted_running": state == "running",
            "created_at": "2026-01-01T00:00:00Z", "ports": [],
            "spec": {
                "name": name, "image": "debian-13", "disks": [{"size_mib": 4096}], "note": "exam answers",
                "ports": [{"guest": 22, "open": true}],
                "networks": [{}, {"lan": {}}, {}],
                "hardware": {"nics": [{}, {}, {"isolated_network": "inside", "mac": "bc:24:11:a3:da:b1"}]},
                "first_boot": {"user": "ada", "ssh_keys": [], "user_data": "#cloud-config\npassword: hunter2"},
            },
        }))
        .unwrap()
    }

    fn capture(instances: &[Instance]) -> Result<LabFile, LabError> {
        let request = CaptureLab {
            group: "demo".to_owned(),
            title: "It's \"mine\"".to_owned(),
        };
        write_file(&describe_group("mine", &request, instances.iter())?)
    }

    #[test]
    fn saved_lab_has_the_networks_but_nothing_private_and_no_lan() {
        let file = capture(&[instance("demo-web", "stopped"), instance("demo-db", "stopped")]).unwrap();
        for private in ["exam", "hunter2", "ada", "bc:24", "22"] {
            assert!(!file.text.contains(private), "{private} is in {}", file.text);
        }

        let lab = LabDefinition::parse(&file.text).unwrap().describe(false);
        let web = &lab.nodes[0];
        let networks: Vec<_> = web
            .interfaces
            .iter()
            .map(|interface| interface.network.as_deref())
            .collect();
        assert_eq!((web.name.as_str(), web.image.as_str()), ("web", "lab-mine-web"));
        assert_eq!(networks, [None, Some("lan"), Some("inside")]);
        assert_eq!(lab.title.text, "It's \"mine\"");
    }

    #[test]
    fn running_instance_and_long_name_are_refused() {
        assert_eq!(
            capture(&[instance("web", "running")]),
            Err(LabError::GroupRunning("web".to_owned()))
        );
        assert!(matches!(
            capture(&[instance(&"w".repeat(30), "stopped")]),
            Err(LabError::UnfitGroup(_))
        ));
        assert!(matches!(capture(&[]), Err(LabError::UnfitGroup(_))));
    }
}
