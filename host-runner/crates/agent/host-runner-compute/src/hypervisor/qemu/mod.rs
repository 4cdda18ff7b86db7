//! QEMU driver: one process per guest, controlled only through QMP.
//!
//! QEMU's working directory is the one that holds its [`GuestSockets`].

mod accelerator;
mod arguments;
mod backing_chain;
mod block_nodes;
mod boot_order;
mod cd_media;
mod command_line;
mod cpu;
mod cpu_model;
mod disk_commands;
mod disk_mirror;
mod disk_tuning;
mod display;
mod doctor;
mod drive_ports;
mod drives;
mod elastic;
mod fd_sets;
mod guest_os;
mod guest_pause;
mod hardware;
mod hardware_error;
mod host_devices;
mod host_forwards;
mod hotplug;
mod io_error_log;
mod io_mode;
mod links;
#[cfg(test)]
mod live_disk_tests;
mod machine_type;
mod microsoft_certificates;
mod migration;
mod mirror_cancel;
mod mirror_start;
mod nbd_export;
mod nic_placement;
mod nics;
mod package;
mod pci_slots;
mod platform;
mod precopy;
mod probe;
mod proxmox_state;
mod qmp;
mod rbd_nodes;
mod restore_detach;
mod restore_nodes;
mod secure_boot;
mod socket_names;
mod swtpm_profile;
mod sync_mirror;
mod tpm;
mod uefi;
mod uefi_descriptors;
mod user_network;
mod version;
mod virtiofs;
mod vmgenid;
mod windows_installer;

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::{Consistency, HardwareVirtualization, HypervisorKind, Mib};
use async_trait::async_trait;
use serde::Deserialize as _;
use tokio::net::UnixStream;
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use self::accelerator::Accelerator;
use self::command_line::HostOptions;
use self::disk_tuning::DiskTuning;
use self::drive_ports::DrivePorts;
use self::fd_sets::ActiveLayers;
use self::guest_pause::PauseMarker;
use self::hardware::{AvailableHardware, PinnedHardware};
use self::hotplug::root_port_id;
use self::io_error_log::IoErrorLog;
use self::machine_type::Chipset;
pub use self::migration::{MigrationDestination, MigrationSource, PhaseProgress};
pub use self::nbd_export::{NbdExport, QEMU_NBD};
use self::package::package;
use self::platform::PlatformDevices;
use self::probe::QemuCapabilities;
use self::qmp::{QemuRunState, Qmp};
use self::socket_names::{
    CONSOLE_SOCKET, GUEST_AGENT_ID, GUEST_AGENT_SOCKET, MIGRATION_QMP_SOCKET, QMP_SOCKET, VNC_SOCKET,
};
pub use self::sync_mirror::MirrorJobs;
pub use self::tpm::has_tpm;
use self::uefi::UefiSetup;
pub use self::uefi::{UEFI_INSTALL_HINT, firmware_kinds, has_uefi};
pub use self::virtiofs::{VIRTIOFSD_INSTALL_HINT, find_virtiofsd};
use super::disk_full::DiskFullTracker;
use super::guest_agent::{FreezeMethod, Freezer, FrozenFileSystems, GuestAgent};
use super::loopback_filter;
use super::passthrough::GuestUsbDevice;
use super::process::{self, ProcessHandle, SpawnOptions};
use super::sockets::GuestSockets;
use super::{
    Guest, GuestDisk, GuestExitReason, GuestIoCounters, Hypervisor, HypervisorDescriptor, HypervisorError,
    LaunchBlocker, LaunchConfig, unique_guest_user,
};
use crate::hypervisor::GuestStatus;
use crate::hypervisor::instance_dir::InstanceFiles;
use crate::state::device_name::device_name;
use crate::state::port_forwards::PortForwards;
use crate::storage::disks::DiskFile;
use crate::storage::volume::LiveSnapshot;
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::fs::file_error;

/// QEMU's log, in the runtime directory.
const STDERR_FILE: &str = "stderr";
/// File in the runtime directory with the number of free PCIe root ports for disk hot-plug.
const FREE_ROOT_PORTS_FILE: &str = "free-ports";
/// Least time allowed for a new QEMU to create the VM and respond on its QMP socket.
const START_TIMEOUT: Duration = Duration::from_secs(30);
const START_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Timeout for connecting to the console or the VNC display.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Time allowed for QEMU to exit after it closes its QMP socket.
const EXIT_GRACE_PERIOD: Duration = Duration::from_millis(500);

/// Static properties of QEMU.
pub const DESCRIPTOR: HypervisorDescriptor = HypervisorDescriptor {
    kind: HypervisorKind::Qemu,
    wire_name: "qemu",
    capability: api::CapabilityName::Qemu,
    name: "QEMU",
    memory_overhead: command_line::memory_overhead,
    supports_network_limit: false,
    has_firmware: true,
    install_hint: |_| package().install_hint,
    diagnose: |_| Box::pin(doctor::diagnose()),
    create: |files, hardware| Box::new(QemuDriver::new(files, hardware)),
};

/// Returns the CPU models that guests can use on this host, and `+NAME` for each feature that it can add to one. Empty
/// if QEMU does not run.
pub async fn cpu_models(accelerated: bool) -> Vec<String> {
    let capabilities = probe::capabilities(Accelerator::new(accelerated)).await;
    capabilities.map_or_else(|_| Vec::new(), |capabilities| capabilities.cpu_models.clone())
}

/// Returns the QEMU binary and the options that confine it like a guest's, for a VM that another program starts.
pub async fn confinement(
    accelerated: bool,
) -> Result<(PathBuf, Vec<(&'static str, String)>), HypervisorError> {
    let capabilities = probe::capabilities(Accelerator::new(accelerated)).await?;
    let ids = unique_guest_user().map(|user| format!("{}:{}", user.uid, user.gid));
    let options = command_line::sandbox_options(ids.as_deref().map(|ids| (capabilities.run_as, ids)));
    Ok((
        probe::find_binary().unwrap_or_else(|| package().binary.into()),
        options,
    ))
}

/// The QEMU driver.
#[derive(Debug)]
pub struct QemuDriver {
    files: InstanceFiles,
    accelerator: Accelerator,
}

impl QemuDriver {
    /// Creates the driver without checking that QEMU is installed.
    pub fn new(files: InstanceFiles, hardware: &HardwareVirtualization) -> Self {
        Self {
            files,
            accelerator: Accelerator::new(hardware.available),
        }
    }

    /// Returns the guest's virtual hardware on this host, and a description of any change since its last
    /// start.
    fn pin_hardware(
        &self,
        config: &LaunchConfig,
        capabilities: &QemuCapabilities,
    ) -> Result<(PinnedHardware, Option<String>), HypervisorError> {
        let recorded = Option::<PinnedHardware>::deserialize(&config.hardware).unwrap_or_else(|error| {
            tracing::warn!(instance = %config.id, %error, "cannot parse recorded virtual hardware; choosing it again");
            None
        });
        DrivePorts::assign(config).check(Chipset::requested(&config.requested))?;
        let available = AvailableHardware {
            accelerator: self.accelerator,
            machine_types: &capabilities.machine_types,
            cpu_models: &capabilities.cpu_models,
            peer_cpu_models: &config.peer_cpu_models,
        };
        let devices = command_line::pci_devices(config);
        let (mut hardware, change) =
            PinnedHardware::resolve(recorded, &config.requested, available, &devices)?;
        hardware.vm_generation_id = vmgenid::choose(config, &hardware);
        Ok((hardware, change))
    }

    /// Opens the guest's writable disk layers on a separate thread, because their storage pool may be
    /// unresponsive.
    async fn open_disks(
        &self,
        config: &LaunchConfig,
        tuning: DiskTuning,
    ) -> Result<ActiveLayers, HypervisorError> {
        let (disks, socket_dir) = (config.disks.clone(), self.files.restore_socket_dir(config.id));
        let timed_out = |_| HypervisorError::TimedOut {
            hypervisor: HypervisorKind::Qemu,
            operation: "open the guest's disks",
            timeout_ms: u32::try_from(START_TIMEOUT.as_millis()).unwrap_or(u32::MAX),
        };
        let opened = timeout(
            START_TIMEOUT,
            spawn_blocking_thread(move || fd_sets::open_active_layers(&disks, tuning, &socket_dir)),
        )
        .await;
        Ok(opened
            .map_err(timed_out)?
            .map_err(|err| HypervisorError::Control {
                hypervisor: HypervisorKind::Qemu,
                operation: "open the guest's disks",
                err: io::Error::other(err),
            })??)
    }

    fn certificates_dir(&self) -> PathBuf {
        microsoft_certificates::directory(self.files.agent_state_dir())
    }

    /// Fetches the certificates that the guest's firmware needs. Returns what the user should know about its variables.
    async fn resolve_firmware(
        &self,
        config: &LaunchConfig,
        machine: &str,
    ) -> Result<Vec<String>, HypervisorError> {
        let certificates_dir = self.certificates_dir();
        let dir = self.files.state_dir(config.id);
        let Some(uefi) = UefiSetup::plan(config, machine, &dir, &certificates_dir)? else {
            return Ok(Vec::new());
        };

        let mut notes = Vec::from_iter(uefi.change);
        if uefi.awaits_certificates {
            microsoft_certificates::ensure_downloaded(&certificates_dir).await;
            // Most systems boot without them, so the start goes on.
            notes.extend(microsoft_certificates::failure().map(|reason| {
                format!("an updated Windows cannot boot, because Microsoft's certificates of 2023 cannot be downloaded: {reason}")
            }));
        }
        Ok(notes)
    }

    fn stderr_path(&self, id: Uuid) -> PathBuf {
        self.files.runtime_dir(id).join(STDERR_FILE)
    }

    fn tpm_log_path(&self, id: Uuid) -> PathBuf {
        self.files.runtime_dir(id).join(tpm::LOG_FILE)
    }

    /// Waits until the new process responds on its QMP socket, or reports why it exited.
    async fn wait_for_qmp(
        &self,
        config: &LaunchConfig,
        process: &mut ProcessHandle,
    ) -> Result<Qmp, HypervisorError> {
        let socket = GuestSockets::new(&self.files, config.id).path(QMP_SOCKET);
        let started = Instant::now();
        loop {
            if process.has_exited() {
                return Err(self.startup_exit_error(config, process));
            }
            match Qmp::connect(&socket).await {
                Ok((qmp, _)) => return Ok(qmp),
                Err(HypervisorError::Control { .. } | HypervisorError::TimedOut { .. })
                    if started.elapsed() < start_timeout(config) => {}
                Err(_) if process.has_exited() => return Err(self.startup_exit_error(config, process)),
                Err(error) => return Err(error),
            }
            sleep(START_POLL_INTERVAL).await;
        }
    }

    fn startup_exit_error(&self, config: &LaunchConfig, process: &mut ProcessHandle) -> HypervisorError {
        let log = self.log_tail(config.id);
        if let Some(port) = failed_forward_port(&log, &config.ports) {
            return HypervisorError::PortTaken { port };
        }
        if let Some(error) = tpm::startup_error(&log, &self.tpm_log_path(config.id)) {
            return error;
        }
        HypervisorError::ExitedDuringStartup {
            hypervisor: HypervisorKind::Qemu,
            exit_status: process.exit_description(),
            log,
        }
    }
}

/// Returns the time allowed for a start, as in Proxmox VE. VFIO pins all guest memory first, which is slow once the
/// host's memory is fragmented.
fn start_timeout(config: &LaunchConfig) -> Duration {
    let factor = if config.passthrough.pci.is_empty() { 1 } else { 4 };
    START_TIMEOUT.max(Duration::from_secs(u64::from(config.memory.0 / 1024))) * factor
}

/// Returns the host port that QEMU failed to bind, according to its log.
fn failed_forward_port(log: &str, ports: &PortForwards) -> Option<u16> {
    let error_line = log
        .lines()
        .find(|line| line.contains("set up host forwarding rule"))?;
    ports
        .forwards()
        .map(|(_, port)| port.host)
        .find(|host| error_line.contains(&format!(":{host}-")))
}

#[async_trait]
impl Hypervisor for QemuDriver {
    fn descriptor(&self) -> &'static HypervisorDescriptor {
        &DESCRIPTOR
    }

    fn launch_blocker(&self) -> Option<LaunchBlocker> {
        probe::find_binary().is_none().then(|| LaunchBlocker {
            reason: format!("{} is not installed", package().binary),
            remedy: package().install_hint,
            remedy_without_fallback: package().install_hint,
            caused_by_cpu: false,
        })
    }

    async fn find(&self, id: Uuid) -> Result<Option<Box<dyn Guest>>, HypervisorError> {
        let lock = self.files.lock_path(id);
        if !process::is_locked(&lock)? {
            return Ok(None);
        }
        let socket = GuestSockets::new(&self.files, id).path(QMP_SOCKET);
        let guest = match Qmp::connect(&socket).await {
            Ok((mut qmp, pid)) => {
                // Open the pidfd before the identity query, so that the handle refers to the responding
                // process.
                let process = ProcessHandle::open(pid)
                    .map_err(|_| HypervisorError::LockHolderNotFound { path: lock.clone() })?;
                verify_identity(&mut qmp, &socket, id).await?;
                QemuGuest::new(&self.files, id, process, Some(qmp))
            }
            Err(error) => {
                let pid = process::recorded_pid(&lock)
                    .filter(|pid| process::has_argument(*pid, &id.to_string()))
                    .ok_or_else(|| HypervisorError::LockHolderNotFound { path: lock.clone() })?;
                let process = ProcessHandle::open(pid)
                    .map_err(|_| HypervisorError::LockHolderNotFound { path: lock.clone() })?;
                if !process::has_argument(pid, &id.to_string()) {
                    return Err(HypervisorError::LockHolderNotFound { path: lock });
                }
                tracing::warn!(instance = %id, error = &error as &dyn std::error::Error, "guest is running but unresponsive");
                QemuGuest::new(&self.files, id, process, None)
            }
        };
        tracing::info!(instance = %id, pid = guest.pid(), "adopted running guest");
        Ok(Some(Box::new(guest)))
    }

    fn was_spawned(&self, id: Uuid) -> bool {
        process::recorded_pid(&self.files.lock_path(id)).is_some()
    }

    fn prepare(&self, id: Uuid) -> Result<(), HypervisorError> {
        process::clear_recorded_pid(&self.files.lock_path(id))
    }

    async fn resolve_hardware(
        &self,
        config: &LaunchConfig,
    ) -> Result<super::ResolvedHardware, HypervisorError> {
        let capabilities = probe::capabilities(self.accelerator).await?;
        let (hardware, change) = self.pin_hardware(config, &capabilities)?;
        let changes = change
            .into_iter()
            .chain(self.resolve_firmware(config, &hardware.machine).await?);
        Ok(super::ResolvedHardware {
            record: serde_json::json!(hardware),
            change: changes.reduce(|first, second| format!("{first}; {second}")),
        })
    }

    fn needs_multiqueue_tap(&self, config: &LaunchConfig, index: usize) -> bool {
        let hardware = PinnedHardware::deserialize(&config.hardware);
        hardware.is_ok_and(|hardware| nics::queue_pairs(config, &hardware, index) > 1)
    }

    async fn launch(&self, config: &LaunchConfig) -> Result<Box<dyn Guest>, HypervisorError> {
        let sockets = GuestSockets::new(&self.files, config.id);
        let socket_dir = sockets.prepare(&[
            QMP_SOCKET,
            MIGRATION_QMP_SOCKET,
            CONSOLE_SOCKET,
            VNC_SOCKET,
            GUEST_AGENT_SOCKET,
        ])?;
        let capabilities = probe::capabilities(self.accelerator).await?;
        let hardware = self.pin_hardware(config, &capabilities)?.0;
        let user = unique_guest_user();
        let ids = user.map(|user| format!("{}:{}", user.uid, user.gid));
        let run_as = ids.as_deref().map(|ids| (capabilities.run_as, ids));
        if config.requested.tpm {
            swtpm_profile::allow(&self.files.state_dir(config.id), &self.tpm_log_path(config.id)).await;
        }
        let dir = self.files.state_dir(config.id);
        let platform =
            PlatformDevices::prepare(config, &hardware, &dir, &self.certificates_dir(), user).await?;
        let (tpm, tpm_socket) = platform.tpm.unzip();
        let tuning = DiskTuning::choose(&capabilities, config);
        tuning.save(&self.files.runtime_dir(config.id))?;
        let layers = self.open_disks(config, tuning).await?;
        let (fd_arguments, fds) = (layers.arguments, layers.descriptors);
        let host = HostOptions {
            supports_clipboard: capabilities.clipboard,
            has_iothread: tuning.has_iothread,
            io_modes: layers.modes,
            restore_socket_dir: layers.restore_socket_dir,
        };
        let mut arguments = command_line::arguments(config, &hardware, self.accelerator, run_as, &host);
        arguments.extend(platform.arguments);
        arguments.extend(fd_arguments);
        let runtime_dir = self.files.runtime_dir(config.id);
        let (folder_arguments, folder_sockets) = virtiofs::start_daemons(config, &hardware, &runtime_dir)?;
        arguments.extend(folder_arguments);
        let (network_arguments, network_sockets) = user_network::connect(config, &runtime_dir)?;
        arguments.extend(network_arguments);
        let helper_sockets = tpm_socket
            .into_iter()
            .chain(folder_sockets)
            .chain(network_sockets);
        let fds = fds.into_iter().chain(helper_sockets).collect();
        let options = SpawnOptions {
            hypervisor: HypervisorKind::Qemu,
            path: Path::new(package().binary),
            arguments: &arguments,
            working_dir: socket_dir,
            stderr: &self.stderr_path(config.id),
            cgroup: &config.cgroup,
            // khugepaged would fill the holes that the balloon makes.
            forbids_huge_pages: config.requested.guaranteed_memory_mib.is_some(),
        };
        let root_ports = hotplug::root_port_count(config);
        record_free_root_ports(&runtime_dir, root_ports)?;
        let mut process = process::spawn_with_lock(&options, &self.files.lock_path(config.id), fds)?;
        tracing::info!(instance = %config.id, pid = process.pid(), user = ids.as_deref(), "QEMU started");
        let swtpm = tpm.map(|tpm| tpm.start(&self.tpm_log_path(config.id), &config.cgroup));
        let (swtpm, started) = match swtpm.transpose() {
            Ok(swtpm) => (swtpm, self.wait_for_qmp(config, &mut process).await),
            Err(error) => (None, Err(error)),
        };
        let started = started
            .and_then(|qmp| host_devices::raise_memlock_limit(config, process.pid()).map(|()| qmp))
            .map_err(|error| virtiofs::with_daemon_log(error, config, &runtime_dir));
        if platform.awaits_key && started.is_ok() {
            let socket = sockets.path(MIGRATION_QMP_SOCKET);
            tokio::spawn(windows_installer::press_key_until_setup_loads(
                socket,
                process.pid(),
            ));
        }
        match started {
            Ok(qmp) => Ok(Box::new(QemuGuest::new(
                &self.files,
                config.id,
                process,
                Some(qmp),
            ))),
            Err(error) => {
                // Do not leave an unresponsive, half-started QEMU running.
                if let Err(error) = swtpm.iter().chain([&process]).try_for_each(ProcessHandle::kill) {
                    tracing::warn!(instance = %config.id, %error, "cannot kill QEMU after failed start");
                }
                Err(error)
            }
        }
    }

    fn log_tail(&self, id: Uuid) -> String {
        user_network::without_hub_warning(&process::tail(&self.stderr_path(id)))
    }

    async fn connect_vnc(&self, id: Uuid) -> Result<Option<UnixStream>, HypervisorError> {
        let socket = GuestSockets::new(&self.files, id).path(VNC_SOCKET);
        if !socket.exists() {
            return Ok(None);
        }
        connect(&socket, "connect to the VNC display").await.map(Some)
    }

    fn guest_agent(&self, id: Uuid) -> Option<GuestAgent> {
        let socket = GuestSockets::new(&self.files, id).path(GUEST_AGENT_SOCKET);
        socket.exists().then(|| GuestAgent::at(&socket))
    }

    /// QEMU keeps running after a guest power-off or reset, so its exit means neither.
    fn exit_reason(&self, _id: Uuid) -> GuestExitReason {
        GuestExitReason::Unknown
    }
}

/// Connects to one of a guest's sockets, with a timeout.
async fn connect(socket: &Path, operation: &'static str) -> Result<UnixStream, HypervisorError> {
    match timeout(CONNECT_TIMEOUT, UnixStream::connect(socket)).await {
        Ok(stream) => stream.map_err(|err| HypervisorError::Control {
            hypervisor: HypervisorKind::Qemu,
            operation,
            err,
        }),
        Err(_) => Err(HypervisorError::TimedOut {
            hypervisor: HypervisorKind::Qemu,
            operation,
            timeout_ms: u32::try_from(CONNECT_TIMEOUT.as_millis()).unwrap_or(u32::MAX),
        }),
    }
}

/// Checks that QEMU has the instance ID as its UUID or, if the guest has an SMBIOS UUID of its own, as its
/// name.
async fn verify_identity(qmp: &mut Qmp, socket: &Path, id: Uuid) -> Result<(), HypervisorError> {
    let found = qmp.uuid().await?;
    let is_id = |text: &str| Uuid::parse_str(text).is_ok_and(|found| found == id);
    if is_id(&found) || qmp.name().await?.is_some_and(|name| is_id(&name)) {
        return Ok(());
    }
    Err(HypervisorError::IdentityMismatch {
        path: socket.to_owned(),
        expected: id,
        found,
    })
}

/// Records how many root ports are free for hot-plug.
fn record_free_root_ports(runtime_dir: &Path, count: u8) -> Result<(), HypervisorError> {
    let path = runtime_dir.join(FREE_ROOT_PORTS_FILE);
    std::fs::write(&path, count.to_string()).map_err(file_error("write", &path))?;
    Ok(())
}

#[derive(Debug)]
struct QemuGuest {
    id: Uuid,
    process: ProcessHandle,
    qmp: Option<Qmp>,
    sockets: GuestSockets,
    stderr_path: PathBuf,
    has_display: bool,
    /// Whether the QMP socket is missing or has no listener.
    control_socket_lost: bool,
    disk_full: DiskFullTracker,
    /// Whether a failed disk request has paused the guest.
    has_failed_request: bool,
    restore_socket_dir: PathBuf,
    io_errors: IoErrorLog,
    freezer: Freezer,
    pause_marker: PauseMarker,
    runtime_dir: PathBuf,
    state_dir: PathBuf,
    /// Number of disks that can still be hot-plugged.
    free_root_ports: u8,
    disk_tuning: DiskTuning,
}

impl QemuGuest {
    fn new(files: &InstanceFiles, id: Uuid, process: ProcessHandle, qmp: Option<Qmp>) -> Self {
        let (sockets, runtime_dir) = (GuestSockets::new(files, id), files.runtime_dir(id));
        // Guests started by earlier versions have no hot-plug ports.
        let free_ports = std::fs::read_to_string(runtime_dir.join(FREE_ROOT_PORTS_FILE)).unwrap_or_default();
        Self {
            id,
            process,
            qmp,
            free_root_ports: free_ports.trim().parse().unwrap_or(0),
            disk_tuning: DiskTuning::load(&runtime_dir),
            has_display: sockets.path(VNC_SOCKET).exists(),
            freezer: Freezer::new(sockets.path(GUEST_AGENT_SOCKET), &runtime_dir),
            pause_marker: PauseMarker::new(&runtime_dir),
            sockets,
            stderr_path: runtime_dir.join(STDERR_FILE),
            runtime_dir,
            state_dir: files.state_dir(id),
            control_socket_lost: false,
            disk_full: DiskFullTracker::new(files, id),
            has_failed_request: false,
            restore_socket_dir: files.restore_socket_dir(id),
            io_errors: IoErrorLog::default(),
        }
    }

    /// Resumes a guest paused on a full disk once space is available.
    async fn resume_if_space_available(&mut self) -> GuestStatus {
        if !self.disk_full.should_resume(Instant::now()) {
            return GuestStatus::Paused;
        }
        let result = self.retry_disk_requests().await;
        self.disk_full.record_resume(result)
    }

    /// Kills a QEMU whose guest can never resume. The guest then counts as failed, with `reason` at the end
    /// of its log.
    async fn kill_crashed_guest(&mut self, reason: &str) -> Option<GuestStatus> {
        tracing::warn!(instance = %self.id, reason, "guest crashed; killing QEMU");
        process::append_to_log(&self.stderr_path, &format!("the guest crashed: {reason}"));
        if let Err(error) = self.process.kill() {
            tracing::warn!(instance = %self.id, %error, "cannot kill QEMU after guest crash");
        }
        let exited = timeout(EXIT_GRACE_PERIOD, self.process.exited()).await;
        exited.is_err().then_some(GuestStatus::Unresponsive)
    }

    /// Returns the QMP connection, reconnecting if necessary.
    async fn qmp(&mut self) -> Result<&mut Qmp, HypervisorError> {
        if !self.qmp.as_ref().is_some_and(Qmp::is_open) {
            // QEMU serves one client per socket, so close the old connection first.
            self.qmp = None;
            let socket = self.sockets.path(QMP_SOCKET);
            let (mut qmp, _) = Qmp::connect(&socket).await?;
            verify_identity(&mut qmp, &socket, self.id).await?;
            self.qmp = Some(qmp);
        }
        self.qmp.as_mut().ok_or_else(|| HypervisorError::Control {
            hypervisor: HypervisorKind::Qemu,
            operation: "connect to the QMP socket",
            err: io::ErrorKind::NotConnected.into(),
        })
    }

    /// Freezes the guest's file systems, if it runs a guest agent that supports this.
    async fn freeze(&mut self, method: FreezeMethod) -> Option<FrozenFileSystems> {
        // A paused guest would freeze them only once it resumes.
        if matches!(
            self.qmp().await.ok()?.status().await,
            Ok(QemuRunState::Healthy(GuestStatus::Paused))
        ) {
            return None;
        }
        if !self.has_guest_agent().await {
            return None;
        }
        let frozen = self.freezer.freeze(method).await;
        frozen
            .inspect_err(
                |error| tracing::info!(instance = %self.id, %error, "cannot freeze guest file systems"),
            )
            .ok()
    }

    /// Drops the QMP connection after a timeout, so that commands do not pile up in it.
    fn disconnect_on_timeout<T>(&mut self, result: Result<T, HypervisorError>) -> Result<T, HypervisorError> {
        if matches!(result, Err(HypervisorError::TimedOut { .. })) {
            self.qmp = None;
        }
        result
    }
}

/// Replaces each snapshot's disk index with the disk's name in QEMU.
fn with_disk_names(disks: &[(usize, LiveSnapshot)]) -> Vec<(String, LiveSnapshot)> {
    let with_name =
        |(index, snapshot): &(usize, LiveSnapshot)| (device_name("disk", *index), snapshot.clone());
    disks.iter().map(with_name).collect()
}

#[async_trait]
impl Guest for QemuGuest {
    fn pid(&self) -> u32 {
        self.process.pid()
    }

    async fn status(&mut self) -> Option<GuestStatus> {
        if self.process.has_exited() {
            return None;
        }
        process::cap_log(&self.stderr_path);
        process::cap_log(&self.runtime_dir.join(tpm::LOG_FILE));
        virtiofs::cap_logs(&self.runtime_dir);
        let was_pause_held = self.pause_marker.is_held();
        let result = match self.qmp().await {
            Ok(qmp) => qmp.status().await,
            Err(error) => Err(error),
        };
        if let Some(event) = self.qmp.as_mut().and_then(Qmp::take_io_error) {
            self.io_errors.record(&event, Instant::now());
            // During a restore, a request also fails while the backup's target is away.
            if let Some(disk) =
                io_error_log::failed_disk(&event).filter(|_| !self.restore_socket_dir.exists())
            {
                crate::hypervisor::io_errors::record(&self.runtime_dir, disk);
            }
        }
        let result = self.disconnect_on_timeout(result);
        self.control_socket_lost = result
            .as_ref()
            .is_err_and(HypervisorError::is_control_socket_lost);
        self.has_failed_request = matches!(result, Ok(QemuRunState::DiskFailed));
        match result {
            Ok(QemuRunState::DiskFull) => Some(self.resume_if_space_available().await),
            Ok(QemuRunState::DiskFailed) => Some(GuestStatus::Paused),
            Ok(QemuRunState::Crashed(reason)) => self.kill_crashed_guest(reason).await,
            Ok(QemuRunState::Healthy(status)) => {
                self.disk_full.clear();
                if status == GuestStatus::Running {
                    self.freezer.thaw_if_left_frozen().await;
                }
                Some(match status {
                    GuestStatus::Paused => self.pause_marker.classify_pause(was_pause_held),
                    status => status,
                })
            }
            // An exiting process closes its sockets first.
            Err(_) if timeout(EXIT_GRACE_PERIOD, self.process.exited()).await.is_ok() => None,
            Err(error) => {
                tracing::warn!(instance = %self.id, error = &error as &dyn std::error::Error, "guest is unresponsive");
                Some(if self.control_socket_lost {
                    GuestStatus::ControlSocketLost
                } else {
                    GuestStatus::Unresponsive
                })
            }
        }
    }

    fn fault(&self) -> Option<HypervisorError> {
        let control_socket_lost = || {
            self.control_socket_lost
                .then_some(HypervisorError::ControlSocketLost)
        };
        let tpm_exited = || {
            // swtpm also exits when QEMU does.
            (tpm::has_exited(&self.state_dir) && !self.process.has_exited())
                .then_some(HypervisorError::TpmExited)
        };
        let filter_exited = || {
            (loopback_filter::has_exited(&self.runtime_dir) && !self.process.has_exited())
                .then_some(HypervisorError::LoopbackFilterExited)
        };
        (self
            .has_failed_request
            .then_some(HypervisorError::DiskRequestFailed))
        .or_else(|| self.disk_full.fault())
        .or_else(control_socket_lost)
        .or_else(tpm_exited)
        .or_else(filter_exited)
    }

    async fn has_guest_agent(&mut self) -> bool {
        let Ok(qmp) = self.qmp().await else {
            return false;
        };
        let is_open = qmp.is_frontend_open(GUEST_AGENT_ID).await;
        self.disconnect_on_timeout(is_open).unwrap_or(false)
    }

    /// QEMU has no traffic counters for its user-mode network.
    async fn io_counters(&mut self) -> Result<GuestIoCounters, HypervisorError> {
        let result = self.qmp().await?.disk_counters().await;
        Ok(GuestIoCounters {
            disk: self.disconnect_on_timeout(result)?,
            network: None,
        })
    }

    async fn changed(&mut self) {
        match &self.qmp {
            Some(qmp) if qmp.is_open() => tokio::select! {
                () = self.process.exited() => {}
                () = qmp.next_event() => {}
            },
            // Without a connection, only an exit can be observed. The next status query reconnects.
            _ => self.process.exited().await,
        }
    }

    fn has_display(&self) -> bool {
        self.has_display
    }

    fn console_replays(&self) -> bool {
        false
    }

    async fn connect_console(&self) -> Result<UnixStream, HypervisorError> {
        connect(&self.sockets.path(CONSOLE_SOCKET), "connect to the console").await
    }

    async fn power_on(&mut self) -> Result<(), HypervisorError> {
        let result = self.qmp().await?.cont().await;
        self.disconnect_on_timeout(result)
    }

    async fn pause(&mut self) -> Result<(), HypervisorError> {
        // A marker that outlived its pause would make this one look abandoned.
        self.pause_marker.clear()?;
        let result = self.qmp().await?.stop().await;
        self.disconnect_on_timeout(result)
    }

    fn elastic(&mut self) -> Option<&mut dyn super::elastic::ElasticGuest> {
        Some(self.qmp.as_mut()?)
    }

    fn disk_mirror(&mut self) -> Option<&mut dyn super::disk_mirror::DiskMirror> {
        Some(self)
    }

    async fn resume(&mut self) -> Result<(), HypervisorError> {
        let _lock = self.pause_marker.lock().await?;
        let result = self.qmp().await?.clean_up_and_resume().await;
        self.disconnect_on_timeout(result)?;
        if let Some(qmp) = &mut self.qmp {
            qmp.announce_macs().await;
        }
        Ok(self.pause_marker.clear()?)
    }

    async fn has_block_node(&mut self, index: usize) -> Result<bool, HypervisorError> {
        let result = self
            .qmp()
            .await?
            .has_block_node(&device_name("disk", index))
            .await;
        self.disconnect_on_timeout(result)
    }

    async fn snapshot_disks(
        &mut self,
        disks: &[(usize, LiveSnapshot)],
        freeze: Option<FreezeMethod>,
    ) -> Result<Consistency, HypervisorError> {
        let (disks, tuning) = (with_disk_names(disks), self.disk_tuning);
        let frozen = match freeze {
            Some(method) => self.freeze(method).await,
            None => None,
        };
        let result = match self.qmp().await {
            Ok(qmp) => qmp.snapshot_disks(&disks, tuning).await,
            Err(error) => Err(error),
        };
        let consistency = match frozen {
            Some(frozen) => frozen.thaw().await,
            None => Consistency::PowerCut,
        };
        self.disconnect_on_timeout(result).map(|()| consistency)
    }

    async fn snapshot_with_memory(
        &mut self,
        disks: &[(usize, LiveSnapshot)],
        memory: &Path,
        _stay_paused: bool,
    ) -> Result<(Consistency, Option<Mib>), HypervisorError> {
        let tuning = self.disk_tuning;
        let result = self
            .qmp()
            .await?
            .snapshot_with_memory(&with_disk_names(disks), memory, tuning)
            .await;
        // No freeze is needed: the saved memory includes any data the guest has not yet written to disk.
        self.disconnect_on_timeout(result)
            .map(|saved_size| (Consistency::PowerCut, saved_size))
    }

    async fn reopen_backing_chain(
        &mut self,
        index: usize,
        backing: &[DiskFile],
    ) -> Result<(), HypervisorError> {
        let (disk, tuning) = (device_name("disk", index), self.disk_tuning);
        let result = self
            .qmp()
            .await?
            .reopen_backing_chain(&disk, backing, tuning)
            .await;
        self.disconnect_on_timeout(result)
    }

    async fn detach_restore(&mut self, index: usize, backing: &[DiskFile]) -> Result<(), HypervisorError> {
        let (disk, tuning) = (device_name("disk", index), self.disk_tuning);
        let result = self.qmp().await?.detach_export(&disk, backing, tuning).await;
        self.disconnect_on_timeout(result)
    }

    async fn retry_disk_requests(&mut self) -> Result<(), HypervisorError> {
        let _lock = self.pause_marker.lock().await?;
        self.power_on().await
    }

    async fn restore_memory(&mut self, memory: &Path) -> Result<(), HypervisorError> {
        // The record forgets the memory before the guest runs. Only the marker then says that it is to be resumed.
        self.pause_marker.set()?;

        let result = self.qmp().await?.restore_memory(memory).await;
        self.disconnect_on_timeout(result)
    }

    async fn grow_disk(&mut self, index: usize, size: Mib) -> Result<(), HypervisorError> {
        let (disk, marker) = (device_name("disk", index), PauseMarker::new(&self.runtime_dir));
        let result = self.qmp().await?.grow_disk(&disk, size, &marker).await;
        self.disconnect_on_timeout(result)
    }

    async fn hotplug_disk(&mut self, index: usize, disk: &GuestDisk) -> Result<bool, HypervisorError> {
        let (Some(remaining), [] | [_]) = (self.free_root_ports.checked_sub(1), disk.chain()) else {
            return Ok(false);
        };
        let (name, tuning) = (device_name("disk", index), self.disk_tuning);
        let result = self
            .qmp()
            .await?
            .hotplug_disk(&name, disk, &root_port_id(remaining), tuning)
            .await;
        self.disconnect_on_timeout(result)?;
        self.free_root_ports = remaining;
        record_free_root_ports(&self.runtime_dir, remaining)?;
        Ok(true)
    }

    async fn migration_blocker(&mut self) -> Result<Option<api::MigrationBlocker>, HypervisorError> {
        let result = self.qmp().await?.migration_blocker().await;
        self.disconnect_on_timeout(result)
    }

    fn can_hotplug_disk(&self) -> bool {
        self.free_root_ports > 0
    }

    async fn set_port_forwards(&mut self, ports: &PortForwards) -> Result<(), HypervisorError> {
        let result = self.qmp().await?.set_host_forwards(ports).await;
        self.disconnect_on_timeout(result)
    }

    async fn set_cd_media(&mut self, media: &[Option<PathBuf>]) -> Result<(), HypervisorError> {
        let result = self.qmp().await?.set_cd_media(media).await;
        self.disconnect_on_timeout(result)
    }

    async fn set_links(&mut self, is_connected: &[bool]) -> Result<(), HypervisorError> {
        let result = self.qmp().await?.set_links(is_connected).await;
        self.disconnect_on_timeout(result)
    }

    async fn set_usb_devices(&mut self, devices: &[GuestUsbDevice]) -> Result<(), HypervisorError> {
        let result = self.qmp().await?.set_usb_devices(devices).await;
        self.disconnect_on_timeout(result)
    }

    async fn press_power_button(&mut self) -> Result<(), HypervisorError> {
        let result = self.qmp().await?.system_powerdown().await;
        self.disconnect_on_timeout(result)
    }

    async fn quit(&mut self) -> Result<(), HypervisorError> {
        let result = self.qmp().await?.quit().await;
        self.disconnect_on_timeout(result)
    }

    fn kill(&mut self) -> Result<(), HypervisorError> {
        self.process.kill().map_err(|err| HypervisorError::Control {
            hypervisor: HypervisorKind::Qemu,
            operation: "kill the process",
            err,
        })
    }

    fn exit_description(&mut self) -> String {
        self.process.exit_description()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sys::fs::create_private_dir;
    use api::ErrorCode;

    fn new_driver(dir: &Path) -> QemuDriver {
        let files = InstanceFiles::open(&dir.join("state"), &dir.join("run")).unwrap();
        QemuDriver::new(
            files,
            &HardwareVirtualization {
                available: false,
                reason: "no vmx or svm".into(),
            },
        )
    }

    #[test]
    fn failed_forward_is_parsed_from_log() {
        let ports = [
            api::PortForward {
                guest: 80,
                host: 8080,
                open: false,
                pool: None,
            },
            api::PortForward {
                guest: 22,
                host: 2222,
                open: false,
                pool: None,
            },
        ];
        let ports = PortForwards::only_tcp(&ports);
        let log = "qemu-system-x86_64: -netdev user,id=net,hostfwd=…: Could not set up host forwarding rule 'tcp:127.0.0.1:2222-:22'";
        assert_eq!(failed_forward_port(log, &ports), Some(2222));
        assert_eq!(failed_forward_port("something else", &ports), None);
    }

    #[tokio::test]
    async fn instance_without_process_has_no_guest() {
        let dir = tempfile::tempdir().unwrap();
        let qemu = new_driver(dir.path());
        let id = Uuid::now_v7();
        assert!(qemu.find(id).await.unwrap().is_none());
        qemu.files
            .provision(
                id,
                &crate::hypervisor::instance_dir::NewDisks::default(),
                &mut |_| std::ops::ControlFlow::Continue(()),
            )
            .unwrap();
        assert!(qemu.find(id).await.unwrap().is_none());
        assert!(!qemu.was_spawned(id));
    }

    /// Serves QMP like a QEMU whose guest is in the given run state.
    async fn serve_fake_qmp(listener: tokio::net::UnixListener, id: Uuid, state: &'static str) {
        use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
        let (stream, _) = listener.accept().await.unwrap();
        let (read, mut write) = stream.into_split();
        let greeting = serde_json::json!({"QMP": {
            "version": {"qemu": {"major": 7, "minor": 2, "micro": 0}, "package": ""}, "capabilities": []
        }});
        write
            .write_all(format!("{greeting}\r\n").as_bytes())
            .await
            .unwrap();
        let mut lines = BufReader::new(read).lines();
        while let Some(line) = lines.next_line().await.unwrap_or_default() {
            let request: serde_json::Value = serde_json::from_str(&line).unwrap();
            let mut response = match request["execute"].as_str().unwrap() {
                "query-status" => {
                    serde_json::json!({"return": {"running": false, "singlestep": false, "status": state}})
                }
                "query-block" => serde_json::json!({"return": [{"io-status": "nospace"}]}),
                "query-uuid" => serde_json::json!({"return": {"UUID": id}}),
                _ => serde_json::json!({"return": {}}),
            };
            if let Some(request_id) = request.get("id") {
                response["id"] = request_id.clone();
            }
            write
                .write_all(format!("{response}\r\n").as_bytes())
                .await
                .unwrap();
        }
    }

    fn fake_guest(dir: &Path, state: &'static str) -> (QemuDriver, QemuGuest) {
        let qemu = new_driver(dir);
        let id = Uuid::now_v7();
        let runtime_dir = qemu.files.runtime_dir(id);
        create_private_dir(&runtime_dir).unwrap();
        std::fs::write(runtime_dir.join(STDERR_FILE), "").unwrap();
        let listener = tokio::net::UnixListener::bind(runtime_dir.join(QMP_SOCKET)).unwrap();
        tokio::spawn(serve_fake_qmp(listener, id, state));
        let process = process::spawn_for_test().unwrap();
        let guest = QemuGuest::new(&qemu.files, id, process, None);
        (qemu, guest)
    }

    #[tokio::test]
    async fn crashed_guest_is_killed_and_reason_logged() {
        for (state, reason) in [
            ("internal-error", "internal error"),
            ("guest-panicked", "kernel panicked"),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let (qemu, mut guest) = fake_guest(dir.path(), state);
            assert_eq!(guest.status().await, None);
            assert!(qemu.log_tail(guest.id).contains(reason), "{state}");
        }
    }

    #[tokio::test]
    async fn full_disk_is_a_fault_but_plain_pause_is_not() {
        let dir = tempfile::tempdir().unwrap();
        let (_qemu, mut guest) = fake_guest(dir.path(), "io-error");
        assert_eq!(guest.status().await, Some(GuestStatus::Paused));
        assert_eq!(guest.fault().unwrap().to_api().code, ErrorCode::DiskFull);
        guest.kill().unwrap();
        let (_qemu, mut guest) = fake_guest(dir.path(), "paused");
        assert_eq!(guest.status().await, Some(GuestStatus::Paused));
        assert!(guest.fault().is_none());
        guest.kill().unwrap();
    }
}
