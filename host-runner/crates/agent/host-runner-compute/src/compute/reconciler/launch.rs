//! Launches a guest: selects the hypervisor, assigns its address and ports, records the launch, and spawns
//! the process.

use api::{
    ApiError, BootProgress, DiskSpec, ErrorCode, FirstBootProgress, HypervisorChoice, HypervisorRequest,
};

use super::disk_steps::{self, run_disk_io};
use super::guest_network::{self, GuestNetwork};
use super::hardware::CdMedia;
use super::{ReconcilerContext, ports};
use crate::hypervisor::cgroups::{CgroupTracker, GuestCgroup};
use crate::hypervisor::cloud_init::{self, GuestAgentPolicy, SeedDisk};
use crate::hypervisor::{
    FailedHypervisor, Guest, GuestDisk, Hypervisor, HypervisorError, LaunchConfig, ServiceMembership,
    describe, lab_seed,
};
use crate::images::direct_boot::{self, DirectBootError};
use crate::images::{BootFiles, KernelFiles};
use crate::network::NetworkError;
use crate::state::db::{InstanceDbError, InstanceRecord, LaunchRecord};
use crate::state::port_forwards::{PortForwards, Transport};
use crate::state::registry::InstanceRecords;
use crate::storage::disks::Disk;
use crate::sys::blocking::spawn_blocking_thread;

/// Maximum number of retries when another process takes a chosen port before the hypervisor binds it.
const MAX_PORT_RETRIES: usize = 5;

/// Performs one launch of a guest.
pub struct GuestLauncher<'a> {
    pub context: &'a ReconcilerContext,
    pub record: &'a InstanceRecord,
    /// The cgroup for the guest's processes.
    pub cgroup: &'a mut CgroupTracker,
}

/// Why a launch failed.
enum LaunchFailure {
    /// A hypervisor-level failure; another hypervisor may succeed.
    Hypervisor(HypervisorError),
    /// Preparation failed before the hypervisor was invoked.
    Setup(ApiError),
}

impl From<InstanceDbError> for LaunchFailure {
    fn from(error: InstanceDbError) -> Self {
        Self::Setup(error.to_api())
    }
}

impl GuestLauncher<'_> {
    /// Launches the guest. If the chosen hypervisor fails and the spec does not require a specific one, tries
    /// the next.
    ///
    /// Returns `None`, without spawning anything, if the instance should no longer run.
    pub async fn run(mut self) -> Result<Option<Box<dyn Guest>>, ApiError> {
        let (context, record) = (self.context, self.record);
        let (files, id, disks) = (context.files.clone(), record.id, record.spec.disks.clone());
        let is_incoming = record.is_incoming();
        run_disk_io(move || {
            // The source of a migration owns the disks until the handover.
            if !is_incoming {
                let volumes = files.volumes(id, &disks)?;
                volumes.iter().try_for_each(|volume| volume.prepare_for_guest())?;
            }
            files.check_disks(id, &disks)
        })
        .await?;

        // An instance starts from the version of its image that it is bound to, not from the one that has the
        // name now.
        let image = context.start_checks.ensure_bound(record).await;
        let boot = context
            .images
            .resolve(image.map_err(|error| error.to_api())?.for_start())
            .await;
        let boot = boot.map_err(|error| error.to_api())?;
        let mut boot = boot.with_firmware(record.spec.hardware().firmware);
        if record.spec.hypervisor_needed() == HypervisorRequest::Microvm && boot.may_have_kernel_on_disk() {
            boot.kernel = Some(extract_kernel(context, record).await?);
        }

        if record.is_incoming() || record.intent.resume_from.is_some() {
            return self.launch_for_resume(boot).await;
        }

        let started_by = boot.boot_method();
        let mut spec = record.spec.clone();
        let needs_qemu = record.is_synchronous() || record.is_restoring();
        if needs_qemu && spec.hypervisor_needed() == HypervisorRequest::Auto {
            // Only QEMU can mirror its disks, or read them from the agent.
            spec.engine = HypervisorRequest::Qemu;
        }
        let chosen = context.hypervisors.select(&spec, started_by);
        let (mut hypervisor, mut choice) = chosen.map_err(|error| error.to_api())?;

        let mut failed = Vec::new();
        loop {
            let kind = choice.kind;
            let error = match self.launch_on(hypervisor, choice, boot.clone()).await {
                Ok(guest) => return Ok(guest),
                Err(LaunchFailure::Setup(error)) => return Err(error),
                Err(LaunchFailure::Hypervisor(error)) => error,
            };

            let api_error = error.to_api();
            let reason = api_error.message.clone();
            let fallback = (error.allows_fallback() && spec.engine.kind().is_none()).then(|| {
                failed.push(FailedHypervisor { kind, reason });
                context.hypervisors.select_excluding(&failed, &spec, started_by)
            });
            match fallback {
                Some(Ok(next)) => {
                    tracing::warn!(%error, hypervisor = describe(next.1.kind).wire_name, "cannot start the guest; trying another hypervisor");
                    (hypervisor, choice) = next;
                }
                Some(Err(_)) | None => return Err(with_earlier_failures(&failed, kind, api_error)),
            }
        }
    }

    /// Launches the target of an incoming migration, or a guest that resumes from saved memory. The
    /// hypervisor and virtual hardware must be unchanged; there is no fallback.
    async fn launch_for_resume(mut self, boot: BootFiles) -> Result<Option<Box<dyn Guest>>, ApiError> {
        let (context, record) = (self.context, self.record);
        let choice = record.launch.as_ref().map(|launch| launch.hypervisor.clone());
        let choice = choice
            .ok_or_else(|| ApiError::new(ErrorCode::Internal, "no hypervisor is recorded for the guest"))?;
        let hypervisor = context.hypervisors.get(choice.kind);
        let launched = self
            .launch_on(hypervisor, choice, boot)
            .await
            .map_err(|error| match error {
                LaunchFailure::Setup(error) => error,
                LaunchFailure::Hypervisor(error) => error.to_api(),
            });

        let Some(snapshot) = record.intent.resume_from else {
            return launched;
        };

        let memory = context.files.memory_path(record.id, snapshot);
        let restored = match launched {
            Ok(Some(mut guest)) => match guest.restore_memory(&memory).await {
                Ok(()) => Ok(Some(guest)),
                Err(error) => {
                    if let Err(error) = guest.kill() {
                        tracing::warn!(%error, "cannot kill the hypervisor after a failed memory restore");
                    }
                    Err(error.to_api())
                }
            },
            launched => launched,
        };

        let Err(error) = restored else {
            return restored;
        };

        // Make the next start a cold boot.
        let clear_saved_memory = |record: &mut InstanceRecord| record.intent.resume_from = None;
        let cleared = context.registry.update(record.id, clear_saved_memory).await;
        cleared.map_err(|error| error.to_api())?;

        let remedy = "start it again to boot from the snapshot's disks";
        let message = format!("cannot resume from the snapshot's memory: {}", error.message);
        Err(ApiError { message, ..error }.with("remedy", remedy))
    }

    /// Launches the guest on the given hypervisor.
    async fn launch_on(
        &mut self,
        hypervisor: &dyn Hypervisor,
        mut choice: HypervisorChoice,
        mut boot: BootFiles,
    ) -> Result<Option<Box<dyn Guest>>, LaunchFailure> {
        let (context, record) = (self.context, self.record);
        let budget = context.guest_limits(record, Some(&choice), record.spec.memory_mib);
        let network = GuestNetwork::allocate(context, record).await;
        let network = network.map_err(LaunchFailure::Setup)?;
        lab_seed::announce(&record.spec, &mut boot);
        let mut order = LaunchConfig {
            id: record.id,
            name: record.spec.name.clone(),
            vm_generation_id: record.vm_generation_id(),
            vcpus: record.spec.vcpus,
            memory: record.spec.memory_mib,
            passthrough: super::passthrough::acquire(context, record)
                .await
                .map_err(LaunchFailure::Setup)?,
            requested: record.spec.hardware().clone(),
            cd_media: CdMedia::resolve(context, record).await.files,
            peer_cpu_models: context.start_checks.facts.peer_cpu_models(),
            disks: guest_disks(context, record).await.map_err(LaunchFailure::Setup)?,
            cloud_init_disk: seed_disk(context, record, &boot, &network)
                .await
                .map_err(LaunchFailure::Setup)?,
            boot,
            nics: network.nics(record, choice.accelerated),
            hardware: record
                .hardware
                .get(describe(choice.kind).wire_name)
                .cloned()
                .unwrap_or_default(),
            ports: PortForwards::default(),
            cgroup: GuestCgroup::default(),
            restores_state: record.is_incoming() || record.intent.resume_from.is_some(),
            memory_file: (record.intent.resume_from)
                .map(|snapshot| context.files.memory_path(record.id, snapshot)),
            membership: service_membership(context, record),
        };

        // A saved state loads only into the virtual hardware that it was taken from.
        let hardware = hypervisor
            .resolve_hardware(&order)
            .await
            .map_err(LaunchFailure::Hypervisor)?;
        order.hardware = hardware.record;
        if let Some(change) = hardware.change {
            if order.restores_state {
                return Err(LaunchFailure::Setup(ApiError::new(ErrorCode::NoEngine, change)));
            }
            tracing::warn!(change, "the virtual hardware has changed");
            choice.reason = format!("{}; {change}", choice.reason);
        }

        let mut refused = Vec::new();
        loop {
            order.cgroup = self.cgroup.recreate(&context.limits, record.id, budget);

            // Clear the previous launch's state, record the new launch, then spawn. In this order, the next
            // pass can tell how far a crashed agent got.
            hypervisor.prepare(record.id).map_err(LaunchFailure::Hypervisor)?;
            let cleared = disk_steps::clear_switch_marker(&context.files, record.id);
            cleared.map_err(|error| LaunchFailure::Hypervisor(error.into()))?;
            let Some(ports) = record_launch(context, record, &choice, &order, &network, &refused).await?
            else {
                return Ok(None);
            };
            order.ports = ports;

            if network.has_taps() {
                let attached = attach(context, hypervisor, &order).await;
                attached.map_err(|error| LaunchFailure::Setup(guest_network::setup_error(record, &error)))?;
            }

            match hypervisor.launch(&order).await {
                Ok(guest) => return Ok(Some(guest)),
                Err(HypervisorError::PortTaken { port })
                    if refused.len() < MAX_PORT_RETRIES && ports::is_reassignable(record, port) =>
                {
                    tracing::info!(
                        port,
                        "a chosen port was taken before it could be bound; choosing another"
                    );
                    refused.push(port);
                }
                Err(error) => return Err(LaunchFailure::Hypervisor(error)),
            }
        }
    }
}

fn service_membership(context: &ReconcilerContext, record: &InstanceRecord) -> ServiceMembership {
    match (record.spec.placement.service, &record.launch) {
        (None, _) => ServiceMembership::None,
        (Some(_), Some(_)) => ServiceMembership::Member,
        (Some(_), None) => ServiceMembership::NewMember {
            boot_id: context.boot_id.clone(),
        },
    }
}

/// Creates the guest's tap devices as the hypervisor will open them.
async fn attach(
    context: &ReconcilerContext,
    hypervisor: &dyn Hypervisor,
    order: &LaunchConfig,
) -> Result<(), NetworkError> {
    let is_multiqueue: Vec<bool> = (0..order.nics.len())
        .map(|index| hypervisor.needs_multiqueue_tap(order, index))
        .collect();
    context.network.attach(order.id, &is_multiqueue).await
}

/// Prefixes the last hypervisor's error with the errors of those tried before it.
fn with_earlier_failures(
    failed: &[FailedHypervisor],
    last: api::HypervisorKind,
    error: ApiError,
) -> ApiError {
    let earlier = failed.iter().filter(|failed| failed.kind != last);
    let mut reasons: Vec<&str> = earlier.map(|failed| failed.reason.as_str()).collect();
    reasons.push(&error.message);
    let message = reasons.join("; and ");
    ApiError { message, ..error }
}

/// Records the launch and returns its port forwards, avoiding the `refused` host ports.
///
/// Returns `None` if this power-on was withdrawn. The stop has then already been confirmed to the user, and
/// the instance's resources may be allocated to others.
async fn record_launch(
    context: &ReconcilerContext,
    record: &InstanceRecord,
    choice: &HypervisorChoice,
    order: &LaunchConfig,
    network: &GuestNetwork,
    refused: &[u16],
) -> Result<Option<PortForwards>, LaunchFailure> {
    let run = record.intent.run;
    let address = network.address;
    let previous_address = (record.launch.as_ref())
        .and_then(|launch| launch.address)
        .filter(|_| record.spec.is_on_pool_network());
    // A migrated guest keeps its start time. Any resumed guest keeps its boot progress.
    let resumed = record.launch.as_ref().filter(|_| order.restores_state);
    let mut launch = LaunchRecord {
        run,
        boot_id: context.boot_id.clone(),
        hypervisor: choice.clone(),
        ports: Vec::new(),
        udp_ports: Vec::new(),
        // Keep the previous address reserved even if this launch does not use it.
        address: address.map(|address| address.ipv4).or(previous_address),
        ipv6: address.and_then(|address| address.ipv6),
        has_port: address.is_some(),
        tap_number: network.tap_number,
        lan_networks: network.lan_networks.clone(),
        started_at: resumed
            .filter(|_| record.is_incoming())
            .and_then(|launch| launch.started_at),
        progress: resumed.map_or(BootProgress::PoweredOn, |launch| launch.progress),
        boot_ms: resumed.and_then(|launch| launch.boot_ms),
        guest_status: resumed.and_then(|launch| launch.guest_status.clone()),
        container: resumed.and_then(|launch| launch.container.clone()),
        first_boot: match resumed {
            Some(launch) => launch.first_boot.clone(),
            None => first_boot_progress(record, order),
        },
        power_cut_after_ms: (record.launch.as_ref())
            .filter(|previous| previous.run == run)
            .and_then(|previous| previous.power_cut_after_ms),
        ended: false,
    };

    let mut chosen = None;
    // The request is checked, and the ports are chosen, in the transaction that records the launch. No stop
    // and no other launch can come in between.
    let write = |records: &InstanceRecords| {
        let is_still_requested = |record: &&InstanceRecord| {
            let intent = &record.intent;
            intent.wanted_running && intent.run == run && !intent.deleting
        };
        let Some(mut current) = records.get(&record.id).filter(is_still_requested).cloned() else {
            return Ok(None);
        };

        let reserved_udp_ports = context.network.reserved_udp_ports();
        context.network.release_ports(record.id, records);
        let previous = ports::previous_ports(&current, Transport::Tcp, &context.released_ports);
        let unfiltered = ports::Unfiltered::find(&current.spec, &launch);
        let mut choose = |transport| {
            let previous = ports::previous_ports(&current, transport, &context.released_ports);
            let mut others = ports::used_by_others(&current, transport, records, &context.boot_id);
            others.assigned.extend(refused);
            if transport == Transport::Udp {
                others.releasing.extend(&reserved_udp_ports);
            }
            ports::choose(&mut current, &previous, others, unfiltered).map_err(LaunchFailure::Hypervisor)
        };
        (launch.ports, launch.udp_ports) = (choose(Transport::Tcp)?, choose(Transport::Udp)?);
        chosen = Some(launch.port_forwards());
        for port in launch.ports.iter_mut().filter(|port| port.open) {
            let old = previous.iter().find(|old| old.guest == port.guest);
            port.pool = old.and_then(|old| old.pool);
        }
        current.launch = Some(launch);
        if !order.hardware.is_null() {
            let hypervisor = describe(choice.kind).wire_name.to_owned();
            current.hardware.insert(hypervisor, order.hardware.clone());
        }
        Ok::<_, LaunchFailure>(Some(current))
    };
    context.registry.transact(record.id, write).await?;
    Ok(chosen)
}

/// Returns the first boot progress for a new launch: fresh if the first boot starts now, or else the earlier
/// result. An unfinished first boot is dropped, because the guest may never report its outcome.
fn first_boot_progress(record: &InstanceRecord, order: &LaunchConfig) -> Option<FirstBootProgress> {
    if order.cloud_init_disk.as_ref().is_some_and(|disk| disk.is_new) {
        return Some(FirstBootProgress::default());
    }
    let previous_progress = record
        .launch
        .as_ref()
        .and_then(|launch| launch.first_boot.clone());
    previous_progress.filter(|progress| progress.has_ended)
}

async fn seed_disk(
    context: &ReconcilerContext,
    record: &InstanceRecord,
    boot: &BootFiles,
    network: &GuestNetwork,
) -> Result<Option<SeedDisk>, ApiError> {
    let (dir, record) = (context.files.state_dir(record.id), record.clone());
    let guest_agent = match context.downloads.catalogue().entry(&record.spec.image) {
        Some(_) => GuestAgentPolicy::Install,
        None => GuestAgentPolicy::Skip,
    };
    let container = boot.container.clone();
    let address = network.address.map(|address| address.ipv4);
    let lab_script = lab_seed::script(&record.spec, boot).map(str::to_owned);
    let built = tokio::task::spawn_blocking(move || match (container, lab_script) {
        (Some(image), _) => super::container::write_seed_disk(&dir, &record, *image).map(Some),
        (None, Some(script)) => lab_seed::write_disk(&dir, &script)
            .map(Some)
            .map_err(|error| error.to_api()),
        (None, None) => {
            cloud_init::ensure_seed_disk(&dir, &record, guest_agent, address).map_err(|error| error.to_api())
        }
    });
    built
        .await
        .map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?
}

/// Extracts the kernel from the instance's disk for direct kernel boot. This runs at every launch, because
/// the guest may have installed a new kernel.
async fn extract_kernel(
    context: &ReconcilerContext,
    record: &InstanceRecord,
) -> Result<KernelFiles, ApiError> {
    let (files, id, disks) = (context.files.clone(), record.id, record.spec.disks.clone());
    let read = move || {
        let first = files.disks(id, disks.get(..1).unwrap_or_default())?;
        let chain = first.first().map_or(Ok(Vec::new()), Disk::chain)?;
        direct_boot::extract_kernel(&chain, &files.state_dir(id))
    };
    let unbootable = |reason: String| {
        let message = format!("cannot boot this system as a microVM: {reason}");
        ApiError::new(ErrorCode::NoEngine, message).with(
            "remedy",
            "run it on QEMU: set its hypervisor to auto, or use Edit… in the desktop app",
        )
    };
    match spawn_blocking_thread(read).await {
        Ok(Ok(kernel)) => Ok(kernel),
        Ok(Err(DirectBootError::File(error))) => Err(error.to_api()),
        Ok(Err(error)) => Err(unbootable(error.to_string())),
        Err(_) => Err(unbootable("its disk is corrupt".to_owned())),
    }
}

async fn guest_disks(
    context: &ReconcilerContext,
    record: &InstanceRecord,
) -> Result<Vec<GuestDisk>, ApiError> {
    let (files, id, disks) = (context.files.clone(), record.id, record.spec.disks.clone());
    run_disk_io(move || {
        let describe = |(index, disk): (usize, &DiskSpec)| {
            Ok(GuestDisk {
                backend: files.volume(id, index, disk)?.backend()?,
                limit: disk.limit,
            })
        };
        disks.iter().enumerate().map(describe).collect()
    })
    .await
}
