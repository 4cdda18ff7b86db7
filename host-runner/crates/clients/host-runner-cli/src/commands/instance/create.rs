//! `instance create`: builds the spec, chooses a host and creates the instance there.

use std::path::Path;

use api::{
    Affinity, AffinityKind, AffinityTarget, CatalogueImage, CloudInitSettings, DiskSpec, ErrorCode,
    HostSnapshot, HypervisorRequest, Image, InstanceSpec, LanNetwork, Mib, VIRTIO_WIN_IMAGE, WindowsSetup,
};
use planner::placement::{Policy, PolicyName};
use pool_ops::create::PlannedInstance;
use pool_ops::template_file;
use ssh_client::{SshOptions, default_login};

use super::placement::{candidate_hosts, create_one};
use crate::args::{CommonArgs, InstanceCreateArgs};
use crate::commands::client::{AgentClient, RequestError};
use crate::commands::container_settings::ContainerChange;
use crate::commands::instances::Located;
use crate::commands::output::{OnHost, print_json};
use crate::commands::wait::Waiter;
use crate::commands::{CommandError, print, print_notice, refusal, text_file};

/// Limit for reading a user-data file. The agent enforces a lower one.
pub(in crate::commands) const USER_DATA_BYTES_MAX: u64 = 1 << 20;
/// Smallest size of a default disk.
const DEFAULT_DISK_MIN: Mib = Mib(256);
/// Smallest default memory size for an image that is not in the catalogue.
const DEFAULT_MEMORY_MIN: Mib = Mib(128);
/// A container image does not say what it needs.
const CONTAINER_MEMORY: Mib = Mib(512);
const CONTAINER_DISK: Mib = Mib(2048);

pub(super) async fn run(common: &CommonArgs, args: InstanceCreateArgs) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    let (waiter, is_json) = (Waiter::new(args.limit.timeout), args.output.json);
    let mut created = Box::pin(place_and_create(&agent, args)).await?;
    if created.agent.host_id() != agent.host_id() {
        print_notice(&format!(
            "placed {} on {}",
            created.name(),
            created.agent.host_name()
        ));
    }
    if created.instance.wanted_running {
        created.instance = created.wait_until_running(&waiter).await?;
    } else {
        print_notice(&format!("created instance {} (stopped)", created.name()));
    }
    let Located { agent, instance } = created;
    if is_json {
        return print_json(&OnHost::new(&agent, instance));
    }
    if instance.wanted_running && instance.spec.hardware().windows_setup.is_some() {
        let login = agent.client.console_login(&agent.context, instance.id).await;
        if let Some(login) = login.map_err(|err| agent.wrap_error(err))? {
            print(&super::format_login(&login))?;
        }
    }
    Ok(())
}

/// Reads a template file whose image `hosts` have or can download by themselves.
pub(in crate::commands) fn read_template(
    path: &Path,
    hosts: &[(AgentClient, HostSnapshot)],
) -> Result<InstanceSpec, RequestError> {
    let text = text_file::read(path, template_file::FILE_BYTES_MAX)?;
    let file = template_file::parse(text.into_bytes()).map_err(|error| {
        refusal(
            ErrorCode::MalformedRequest,
            format!("{}: {error}", path.display()),
        )
    })?;
    let name = &file.spec.image;
    let is_in_pool = hosts
        .iter()
        .any(|(_, snapshot)| snapshot.find_image(name).is_some());
    match file.image_origin.filter(|_| !is_in_pool) {
        // The file is untrusted, so the user decides whether to download from its address.
        Some(origin) => Err(refusal(
            ErrorCode::ImageNotFound,
            format!(
                "the template needs the image {name} from {} with the digest {}; add it with `millpondctl image download`",
                origin.address, origin.digest
            ),
        )),
        None => Ok(file.spec),
    }
}

async fn place_and_create(agent: &AgentClient, args: InstanceCreateArgs) -> Result<Located, RequestError> {
    let policy = args.place.map(|choice| Policy::from(PolicyName::from(choice)));
    let hosts = candidate_hosts(agent, policy.is_some()).await?;
    // A single host has nothing to compete with, and explains a refusal best itself.
    let policy = policy.filter(|_| hosts.len() > 1 || args.anti_affinity);
    let start = !args.stopped;

    let spec = Box::pin(build_spec(agent, args, &hosts)).await?;
    let create = |planned: PlannedInstance| planned.create(agent, &agent.context, start);
    create_one(agent, &hosts, policy, spec, start, create).await
}

/// Builds the first instance's spec from the arguments, with the image's defaults for omitted options.
pub(super) async fn build_spec(
    agent: &AgentClient,
    args: InstanceCreateArgs,
    hosts: &[(AgentClient, HostSnapshot)],
) -> Result<InstanceSpec, RequestError> {
    let template = args
        .template
        .as_deref()
        .map(|path| read_template(path, hosts))
        .transpose()?;
    let image_name = args.image.unwrap_or_default();
    let image = hosts
        .iter()
        .find_map(|(_, snapshot)| snapshot.find_image(&image_name));
    let mut catalogue = hosts.iter().flat_map(|(_, snapshot)| &snapshot.catalogue);
    let catalogue_image = catalogue.find(|image| image.name == image_name);
    let name = args.names.into_iter().next().unwrap_or_default();
    let vcpus_min = if args.windows.is_enabled { 2 } else { 1 };
    let mut spec = if let Some(template) = template {
        InstanceSpec { name, ..template }
    } else if args.windows.is_enabled {
        let options = args.windows;
        let setup = options.unattended.map(|user| WindowsSetup {
            user,
            locale: options.locale.unwrap_or_else(|| "en-US".to_owned()),
            edition: options.edition,
        });
        let drivers = (!options.no_drivers).then_some(VIRTIO_WIN_IMAGE);
        InstanceSpec {
            ports: Vec::new(),
            ..api::windows_spec(&name, &image_name, drivers, setup)
        }
    } else if api::is_container_image(&image_name) {
        InstanceSpec {
            disks: vec![DiskSpec::new(CONTAINER_DISK)],
            ..InstanceSpec::new(name, image_name, 1, CONTAINER_MEMORY)
        }
    } else {
        let mut spec = InstanceSpec::new(name, image_name, 1, default_memory(image, catalogue_image));
        spec.disks = vec![DiskSpec::new(default_disk_size(image, catalogue_image))];
        spec
    };
    ContainerChange::read(*args.container)?.apply(&mut spec);
    spec.vcpus = args.vcpus.map_or(spec.vcpus, |vcpus| vcpus.max(vcpus_min));
    spec.memory_mib = args.memory.unwrap_or(spec.memory_mib);
    if !args.disks.is_empty() {
        let disks = args.disks.into_iter().filter(|size| *size > Mib::ZERO);
        spec.disks = disks.map(DiskSpec::new).collect();
    }
    crate::commands::storage::assign(&mut spec.disks, args.storage.as_deref(), &args.disk_storages)?;
    if let Some(lan) = args.lan.into_lan() {
        put_on_lan(&mut spec, lan);
    }
    if !args.ports.is_empty() {
        (spec.ports, spec.udp_ports) = (Vec::new(), None);
    }
    if !args.tags.is_empty() {
        spec.tags = Some(args.tags);
    }
    for port in &args.ports {
        port.forwards_in(&mut spec).push(port.to_spec(args.access));
    }
    if args.template.is_none() || HypervisorRequest::from(args.hypervisor) != HypervisorRequest::Auto {
        spec.engine = args.hypervisor.into();
    }
    if let Some(name) = args.group.clone().filter(|_| args.anti_affinity) {
        spec.placement.affinities.push(Affinity {
            kind: AffinityKind::Apart,
            target: AffinityTarget::Group { name },
            hard: true,
        });
    }
    spec.placement.group = agent
        .resolve_group(args.group, args.owner.as_deref())
        .await?
        .or(spec.placement.group);
    let user_data = match &args.user_data {
        Some(path) => Some(text_file::read(path, USER_DATA_BYTES_MAX)?),
        None => None,
    };
    // Catalogue images have cloud-init. Others get a login only if the options imply that they have it too.
    if catalogue_image.is_some() || spec.first_boot.is_some() || args.user.is_some() || user_data.is_some() {
        let options = SshOptions::from_environment();
        let home = options.home.clone().unwrap_or_default();
        let login = default_login(&home, &options).await?;
        spec.first_boot = Some(CloudInitSettings {
            user: args.user.unwrap_or(login.user),
            user_data: user_data.or(spec.first_boot.take().and_then(|settings| settings.user_data)),
            ..login
        });
    }
    Ok(spec)
}

/// Puts the first NIC on a LAN. The instance keeps none on the pool network, through which a server in a DMZ would reach
/// the hosts' own LAN.
fn put_on_lan(spec: &mut InstanceSpec, lan: LanNetwork) {
    if let Some(first) = spec.networks.first_mut() {
        first.lan = Some(lan);
    }
    // Those of a template need a pool address.
    (spec.ports, spec.udp_ports) = (Vec::new(), None);
}

fn default_memory(image: Option<&Image>, catalogue_image: Option<&CatalogueImage>) -> Mib {
    match (catalogue_image, image) {
        (Some(catalogue_image), _) => catalogue_image.memory_mib,
        (None, Some(image)) => image.memory_min_mib.max(DEFAULT_MEMORY_MIN),
        (None, None) => DEFAULT_MEMORY_MIN,
    }
}

fn default_disk_size(image: Option<&Image>, catalogue_image: Option<&CatalogueImage>) -> Mib {
    let minimum = image.map_or(Mib::ZERO, |image| image.disk_min_mib);
    let size = catalogue_image.map_or(minimum, |catalogue_image| catalogue_image.disk_mib.max(minimum));
    // Always create a disk: without one, data does not persist and cannot be backed up.
    size.max(DEFAULT_DISK_MIN)
}
