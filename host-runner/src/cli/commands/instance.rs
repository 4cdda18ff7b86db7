//! `instance`: lists, creates, starts, stops, restarts and deletes instances through an agent.

use std::process::ExitCode;
use std::time::Duration;

use api::client::ssh::{SshOptions, default_login};
use api::{
    CatalogueImage, CloudInitSettings, DiskSpec, DownloadImage, HostSnapshot, Image, Instance, InstanceSpec,
    Mib, RunState, StopInstance, VIRTIO_WIN_IMAGE, WindowsSetup,
};
use uuid::Uuid;

use super::client::{AgentClient, RequestError};
use super::instances::Located;
use super::output::{OnHost, print_json};
use super::table::{Align, Table};
use super::{CommandError, print_notice, text_file};
use crate::cli::args::{CommonArgs, InstanceCommand, InstanceCreateArgs, InstanceListArgs, InstanceStopArgs};

const STATE_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Limit for reading a user-data file. The agent enforces a lower one.
const USER_DATA_BYTES_MAX: u64 = 1 << 20;
/// Smallest size of a default disk.
const DEFAULT_DISK_MIN: Mib = Mib(256);
/// Smallest default memory size for an image that is not in the catalogue.
const DEFAULT_MEMORY_MIN: Mib = Mib(128);

/// Runs an `instance` subcommand.
pub async fn run(common: &CommonArgs, command: InstanceCommand) -> Result<ExitCode, CommandError> {
    match command {
        InstanceCommand::List(args) => list(common, args).await,
        InstanceCommand::Create(args) => create(common, *args).await,
        InstanceCommand::Export(args) => Box::pin(super::export::run(common, args)).await,
        InstanceCommand::Start(args) => {
            let agent = AgentClient::connect(common, &args.target).await?;
            for Located { agent, instance } in agent.find_instances(&args.names).await? {
                let started = agent.client.start(&agent.context, instance.id).await;
                agent
                    .wait_until_running(started.map_err(|err| agent.wrap_error(err))?)
                    .await?;
            }
            Ok(ExitCode::SUCCESS)
        }
        InstanceCommand::Stop(args) => {
            let agent = AgentClient::connect(common, &args.target).await?;
            let request = stop_request(args.force);
            for Located { agent, instance } in find_to_stop(&agent, &args).await? {
                let stopped = agent.client.stop(&agent.context, instance.id, &request).await;
                agent
                    .wait_until_stopped(stopped.map_err(|err| agent.wrap_error(err))?)
                    .await?;
            }
            Ok(ExitCode::SUCCESS)
        }
        InstanceCommand::Restart(args) => {
            let agent = AgentClient::connect(common, &args.target).await?;
            let request = stop_request(args.force);
            for Located { agent, instance } in find_to_stop(&agent, &args).await? {
                let last_start = instance.started_at;
                let restarted = agent.client.restart(&agent.context, instance.id, &request).await;
                restarted.map_err(|err| agent.wrap_error(err))?;
                let has_restarted =
                    |current: &Instance| current.started_at.is_some() && current.started_at != last_start;
                let current = agent.wait_until(instance.id, has_restarted).await?;
                agent.wait_until_running(current).await?;
            }
            Ok(ExitCode::SUCCESS)
        }
        InstanceCommand::Delete(args) => {
            let agent = AgentClient::connect(common, &args.target).await?;
            for Located { agent, instance } in agent.find_instances_strict(&args.names).await? {
                let deleted = agent.client.delete(&agent.context, instance.id).await;
                deleted.map_err(|err| agent.wrap_error(err))?;
                print_notice(&format!("deleted instance {}", instance.spec.name));
            }
            Ok(ExitCode::SUCCESS)
        }
    }
}

/// Forcing an instance off loses its unsaved data, so it counts as destructive.
async fn find_to_stop(agent: &AgentClient, args: &InstanceStopArgs) -> Result<Vec<Located>, RequestError> {
    if args.force {
        agent.find_instances_strict(&args.names).await
    } else {
        agent.find_instances(&args.names).await
    }
}

fn stop_request(force: bool) -> StopInstance {
    if force {
        StopInstance::force()
    } else {
        StopInstance::graceful()
    }
}

async fn list(common: &CommonArgs, args: InstanceListArgs) -> Result<ExitCode, CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    let instances = agent.all_instances().await?;
    if args.json {
        let items = instances
            .iter()
            .map(|found| OnHost::new(&found.agent, &found.instance));
        print_json(&items.collect::<Vec<_>>())?;
        return Ok(ExitCode::SUCCESS);
    }
    if instances.is_empty() {
        super::print("no instances; create one with `host-runner instance create`")?;
        return Ok(ExitCode::SUCCESS);
    }
    super::print(&format_table(&instances))?;
    Ok(ExitCode::SUCCESS)
}

fn format_table(instances: &[Located]) -> String {
    let mut table = Table::new(
        0,
        &[
            Align::Left,
            Align::Left,
            Align::Left,
            Align::Right,
            Align::Right,
            Align::Left,
            Align::Left,
        ],
    );
    table.row(["NAME", "STATE", "IMAGE", "VCPUS", "MEMORY", "HOST", "ADDRESSES"]);
    for Located { agent, instance } in instances {
        let spec = &instance.spec;
        table.row([
            spec.name.clone(),
            state_name(instance),
            spec.image.clone(),
            spec.vcpus.to_string(),
            spec.memory_mib.to_string(),
            agent.host_name().to_owned(),
            format_addresses(instance),
        ]);
    }
    table.to_string()
}

/// Returns the instance's state as the API spells it.
fn state_name(instance: &Instance) -> String {
    let value = serde_json::to_value(instance.state).unwrap_or_default();
    value.as_str().unwrap_or_default().to_owned()
}

fn format_addresses(instance: &Instance) -> String {
    let addresses = instance
        .address
        .iter()
        .chain(&instance.lan_address)
        .map(ToString::to_string);
    let ports = instance.ports.iter().map(|port| {
        let bind_address = if port.open { "*" } else { "127.0.0.1" };
        let pool = port
            .pool
            .map(|port| format!(" and pool:{port}"))
            .unwrap_or_default();
        format!("{bind_address}:{}{pool} → {}", port.host, port.guest)
    });
    addresses.chain(ports).collect::<Vec<_>>().join(", ")
}

async fn create(common: &CommonArgs, args: InstanceCreateArgs) -> Result<ExitCode, CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    let snapshot = agent.client.snapshot(&agent.context).await;
    let snapshot = snapshot.map_err(|err| agent.wrap_error(err))?;
    let (id, start) = (Uuid::now_v7(), !args.stopped);
    let request = api::CreateInstance {
        generation: 1,
        spec: build_spec(args, &snapshot).await?,
        start,
    };
    let has_drivers = snapshot.images.iter().any(|image| image.name == VIRTIO_WIN_IMAGE);
    if !has_drivers
        && request
            .spec
            .hardware()
            .cd_images()
            .any(|image| image == VIRTIO_WIN_IMAGE)
    {
        let download = DownloadImage::default();
        let started = agent
            .client
            .download_image(&agent.context, VIRTIO_WIN_IMAGE, &download)
            .await;
        started.map_err(|err| agent.wrap_error(err))?;
        print_notice("downloading the VirtIO driver CD; it is inserted when it has arrived");
    }
    let created = agent.client.create(&agent.context, id, &request).await;
    let created = created.map_err(|err| agent.wrap_error(err))?;
    if start {
        agent.wait_until_running(created).await?;
    } else {
        print_notice(&format!("created instance {} (stopped)", created.spec.name));
    }
    if start && request.spec.hardware().windows_setup.is_some() {
        let login = agent.client.console_login(&agent.context, id).await;
        if let Some(login) = login.map_err(|err| agent.wrap_error(err))? {
            super::print(&format!("user: {}\npassword: {}", login.user, login.password))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Builds the instance spec from the arguments, with the image's defaults for omitted options.
async fn build_spec(args: InstanceCreateArgs, snapshot: &HostSnapshot) -> Result<InstanceSpec, RequestError> {
    let image = snapshot.images.iter().find(|image| image.name == args.image);
    let catalogue_image = snapshot
        .catalogue
        .iter()
        .find(|catalogue_image| catalogue_image.name == args.image);
    let mut spec = if args.windows.is_enabled {
        let options = args.windows;
        let setup = options.unattended.map(|user| WindowsSetup {
            user,
            locale: options.locale.unwrap_or_else(|| "en-US".to_owned()),
            edition: options.edition,
        });
        let drivers = (!options.no_drivers).then_some(VIRTIO_WIN_IMAGE);
        api::windows_spec(&args.name, &args.image, drivers, setup)
    } else {
        let mut spec = InstanceSpec::new(args.name, args.image, 1, default_memory(image, catalogue_image));
        spec.disks = vec![DiskSpec::new(default_disk_size(image, catalogue_image))];
        spec
    };
    spec.vcpus = spec.vcpus.max(args.vcpus);
    spec.memory_mib = args.memory.unwrap_or(spec.memory_mib);
    if !args.disks.is_empty() {
        let disks = args.disks.into_iter().filter(|size| *size > Mib::ZERO);
        spec.disks = disks.map(DiskSpec::new).collect();
    }
    spec.ports = (args.ports.iter()).map(|port| port.to_spec(args.open)).collect();
    spec.engine = args.hypervisor.into();
    spec.placement.group = args.group;
    let user_data = match &args.user_data {
        Some(path) => Some(text_file::read(path, USER_DATA_BYTES_MAX)?),
        None => None,
    };
    // Catalogue images have cloud-init. Others get a login only if the options imply that they have it too.
    if catalogue_image.is_some() || args.user.is_some() || user_data.is_some() {
        let options = SshOptions::from_environment();
        let home = options.home.clone().unwrap_or_default();
        let login = default_login(&home, &options).await?;
        spec.first_boot = Some(CloudInitSettings {
            user: args.user.unwrap_or(login.user),
            user_data,
            ..login
        });
    }
    Ok(spec)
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

impl AgentClient {
    /// Polls an instance until `condition` holds or the instance fails. There is no timeout; interrupting the
    /// wait does not affect the instance.
    async fn wait_until(
        &self,
        id: Uuid,
        condition: impl Fn(&Instance) -> bool,
    ) -> Result<Instance, RequestError> {
        loop {
            let current = self.client.instance(&self.context, id).await;
            let current = current.map_err(|err| self.wrap_error(err))?;
            if condition(&current) {
                return Ok(current);
            }
            if current.state == RunState::Failed {
                let message = current.failure.map(|failure| failure.message).unwrap_or_default();
                return Err(RequestError::InstanceFailed {
                    name: current.spec.name,
                    message,
                });
            }
            tokio::time::sleep(STATE_POLL_INTERVAL).await;
        }
    }

    async fn wait_until_running(&self, instance: Instance) -> Result<(), RequestError> {
        let current = self
            .wait_until(instance.id, |current| current.state == RunState::Running)
            .await?;
        let addresses = format_addresses(&current);
        let addresses = if addresses.is_empty() {
            addresses
        } else {
            format!(" at {addresses}")
        };
        print_notice(&format!("instance {} is running{addresses}", current.spec.name));
        Ok(())
    }

    async fn wait_until_stopped(&self, instance: Instance) -> Result<(), RequestError> {
        let current = self
            .wait_until(instance.id, |current| current.state == RunState::Stopped)
            .await?;
        print_notice(&format!("stopped instance {}", current.spec.name));
        Ok(())
    }
}
