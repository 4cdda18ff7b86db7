//! The [`Guest`] implementation for a running microVM.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::{Consistency, HypervisorKind, Mib};
use async_trait::async_trait;
use microvm_api::{
    BackingChainRequest, DiskRequest, OverlayRequest, Route, RunState, SnapshotRequest, VmStatus,
};
use tokio::net::UnixStream;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use super::control::{self, control_error};
use super::events::VmmEvents;
use super::network::PasstNetwork;
use super::notify::NotifyListener;
use super::vm_config::{API_SOCKET, EXIT_RECORD_FILE, SERIAL_SOCKET, disk_format};
use super::{STDERR_FILE, exit_record, find_binaries};
use crate::hypervisor::GuestStatus;
use crate::hypervisor::cgroups::GuestCgroup;
use crate::hypervisor::disk_full::DiskFullTracker;
use crate::hypervisor::guest_agent::FreezeMethod;
use crate::hypervisor::instance_dir::InstanceFiles;
use crate::hypervisor::io_errors;
use crate::hypervisor::process::{self, ProcessHandle};
use crate::hypervisor::{Guest, GuestIoCounters, GuestReport, HypervisorError};
use crate::state::device_name::device_name;
use crate::state::port_forwards::PortForwards;
use crate::storage::disks::DiskFile;
use crate::storage::volume::LiveSnapshot;
use crate::sys::fs::{file_error, remove_file_if_exists, write_private};
use crate::sys::io_counters::ByteCounters;

/// Marker created once the vCPUs have been started. Distinguishes a paused guest from one that has never run.
pub(super) const RESUMED_FILE: &str = "resumed";
const CONSOLE_CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Time allowed for a process to exit after it closes its control socket.
const EXIT_GRACE_PERIOD: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(super) struct MicrovmGuest {
    id: Uuid,
    runtime_dir: PathBuf,
    process: ProcessHandle,
    /// The passt backend, if known. It exits automatically with the guest.
    network: Option<PasstNetwork>,
    events: Option<VmmEvents>,
    /// Receives the guest's `sd_notify` messages.
    notifications: Option<NotifyListener>,
    disk_full: DiskFullTracker,
    /// Each disk's number of storage errors at the last query.
    storage_errors: BTreeMap<String, u64>,
    /// Whether the control socket is missing or has no listener.
    control_socket_lost: bool,
}

impl MicrovmGuest {
    pub(super) fn new(
        files: &InstanceFiles,
        id: Uuid,
        process: ProcessHandle,
        network: Option<PasstNetwork>,
    ) -> Self {
        let runtime_dir = files.runtime_dir(id);
        let notifications = match NotifyListener::listen(&runtime_dir) {
            Ok(notifications) => Some(notifications),
            Err(error) => {
                tracing::warn!(instance = %id, error = &error as &dyn std::error::Error, "cannot listen for guest notifications");
                None
            }
        };
        Self {
            id,
            runtime_dir,
            notifications,
            disk_full: DiskFullTracker::new(files, id),
            storage_errors: BTreeMap::new(),
            process,
            network,
            events: None,
            control_socket_lost: false,
        }
    }

    fn runtime_file(&self, name: &str) -> PathBuf {
        self.runtime_dir.join(name)
    }

    async fn interpret_status(&mut self, vm: &VmStatus) -> GuestStatus {
        if vm.state != RunState::Running && vm.full_disk.is_some() {
            return self.resume_if_space_available().await;
        }
        self.disk_full.clear();
        match vm.state {
            RunState::Running => GuestStatus::Running,
            RunState::Paused if self.runtime_file(RESUMED_FILE).exists() => GuestStatus::Paused,
            RunState::Paused => GuestStatus::Prelaunch,
        }
    }

    /// Resumes a guest paused on a full disk once space is available. The VMM pauses it again if the space
    /// runs out.
    async fn resume_if_space_available(&mut self) -> GuestStatus {
        if !self.disk_full.should_resume(Instant::now()) {
            return GuestStatus::Paused;
        }
        let result = self.power_on().await;
        self.disk_full.record_resume(result)
    }

    /// Waits for passt to exit after its guest, so that its ports are free for the next start.
    async fn wait_for_passt_exit(&self) {
        let passt = self.network.as_ref().filter(|network| network.is_passt_running());
        if let Some(passt) = passt
            && timeout(EXIT_GRACE_PERIOD, passt.exited()).await.is_err()
        {
            tracing::warn!(instance = %self.id, "passt is still running after its guest exited");
        }
    }

    /// Restarts passt with the same ports if it has exited. Until that succeeds, the guest runs without a
    /// network and reports a fault.
    async fn ensure_network(&mut self) {
        let Some(network) = &mut self.network else { return };
        if network.is_passt_running() {
            return;
        }
        tracing::warn!(instance = %self.id, "passt has exited; guest has no network");
        let cgroup = GuestCgroup::from_process(self.id, self.process.pid());
        let restarted = match find_binaries() {
            Ok(binaries) => network.restart_if_exited(&binaries.passt, &cgroup).await,
            Err(missing) => Err(missing.into()),
        };
        if network.is_up() {
            tracing::info!(instance = %self.id, "guest network restored");
        }
        if let Err(error) = restarted {
            tracing::warn!(instance = %self.id, error = &error as &dyn std::error::Error, "cannot restart passt");
        }
    }
}

/// Adds an overlay to each disk. The files are passed as descriptors because the VMM cannot open any.
async fn add_overlays(socket: &Path, overlays: &[(usize, LiveSnapshot)]) -> Result<(), HypervisorError> {
    for (index, snapshot) in overlays {
        let LiveSnapshot::Overlay(overlay) = snapshot else {
            return Err(HypervisorError::CommandFailed {
                hypervisor: api::HypervisorKind::Microvm,
                operation: "snapshot the guest's disks",
                reason: "the VMM supports only disks that are files".to_owned(),
            });
        };
        let file = std::fs::File::options()
            .read(true)
            .write(true)
            .open(&overlay.path);
        let file = file.map_err(file_error("open", &overlay.path))?;
        let request = OverlayRequest {
            id: device_name("disk", *index),
        };
        let operation = "add an overlay to the guest's disk";
        control::send_json(socket, operation, Route::Overlays, &request, &[file.as_fd()]).await?;
    }
    Ok(())
}

/// Saves the guest's memory to a new file and returns the file's size.
async fn save_memory(socket: &Path, memory: &Path) -> Result<Option<Mib>, HypervisorError> {
    let file = std::fs::File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(memory)
        .map_err(file_error("create", memory))?;
    let request = SnapshotRequest {
        name: "memory".to_owned(),
        incremental: false,
    };
    let operation = "save the guest's memory";
    control::send_json(socket, operation, Route::Snapshots, &request, &[file.as_fd()]).await?;
    let size = file.metadata().map_err(file_error("stat", memory))?.len();
    Ok(Some(Mib::ceil_from_bytes(size)))
}

async fn connect(path: &Path) -> io::Result<UnixStream> {
    UnixStream::connect(path).await
}

#[async_trait]
impl Guest for MicrovmGuest {
    fn pid(&self) -> u32 {
        self.process.pid()
    }

    async fn status(&mut self) -> Option<GuestStatus> {
        if self.process.has_exited() {
            self.wait_for_passt_exit().await;
            return None;
        }
        process::cap_log(&self.runtime_file(STDERR_FILE));
        let response = control::query_vm(&self.runtime_file(API_SOCKET)).await;
        self.control_socket_lost = response
            .as_ref()
            .is_err_and(HypervisorError::is_control_socket_lost);
        match response {
            Ok((vm, _)) if vm.identity.id == self.id.to_string() => {
                if !self.events.as_ref().is_some_and(VmmEvents::is_open) {
                    self.events = Some(VmmEvents::subscribe(self.runtime_file(API_SOCKET)));
                }
                self.ensure_network().await;
                Some(self.interpret_status(&vm.status).await)
            }
            Ok((vm, _)) => {
                tracing::warn!(instance = %self.id, found = vm.identity.id, "control socket belongs to a different VM");
                Some(GuestStatus::Unresponsive)
            }
            // An exiting process closes its sockets first.
            Err(_) if timeout(EXIT_GRACE_PERIOD, self.process.exited()).await.is_ok() => {
                self.wait_for_passt_exit().await;
                None
            }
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
        let is_network_down = self.network.as_ref().is_some_and(|network| !network.is_up());
        let network_down = || is_network_down.then_some(HypervisorError::NetworkDown);
        let control_socket_lost = || {
            self.control_socket_lost
                .then_some(HypervisorError::ControlSocketLost)
        };
        self.disk_full
            .fault()
            .or_else(control_socket_lost)
            .or_else(network_down)
    }

    fn report(&self) -> GuestReport {
        self.notifications
            .as_ref()
            .map(NotifyListener::report)
            .unwrap_or_default()
    }

    async fn io_counters(&mut self) -> Result<GuestIoCounters, HypervisorError> {
        let stats = control::query_io_stats(&self.runtime_file(API_SOCKET)).await?;
        for (name, disk) in &stats.disks {
            let Some(index) = io_errors::disk_index(name) else {
                continue;
            };
            let known = self.storage_errors.insert(name.clone(), disk.storage_errors);
            if disk.storage_errors > known.unwrap_or_default() {
                io_errors::record(&self.runtime_dir, index);
            }
        }

        let disks = stats
            .disks
            .values()
            .map(|disk| Some(ByteCounters::new(disk.read_bytes, disk.written_bytes)));
        let nics = stats.networks.values().map(|nic| {
            nic.is_complete()
                .then_some(ByteCounters::new(nic.received.bytes, nic.sent.bytes))
        });
        Ok(GuestIoCounters {
            disk: ByteCounters::total(disks),
            network: ByteCounters::total(nics),
        })
    }

    async fn changed(&mut self) {
        let guest_notified = async {
            match &mut self.notifications {
                Some(notifications) => notifications.changed().await,
                None => std::future::pending().await,
            }
        };
        let network_down = async {
            match &self.network {
                Some(network) => network.exited().await,
                None => std::future::pending().await,
            }
        };
        let vmm_event = async {
            match &self.events {
                Some(events) => events.notified().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = self.process.exited() => {}
            () = network_down => {}
            () = guest_notified => {}
            () = vmm_event => {}
        }
    }

    fn console_replays(&self) -> bool {
        true
    }

    async fn connect_console(&self) -> Result<UnixStream, HypervisorError> {
        match timeout(
            CONSOLE_CONNECT_TIMEOUT,
            connect(&self.runtime_file(SERIAL_SOCKET)),
        )
        .await
        {
            Ok(stream) => stream.map_err(|err| control_error("connect to the console", err)),
            Err(_) => Err(HypervisorError::TimedOut {
                hypervisor: HypervisorKind::Microvm,
                operation: "connect to the console",
                timeout_ms: u32::try_from(CONSOLE_CONNECT_TIMEOUT.as_millis()).unwrap_or(u32::MAX),
            }),
        }
    }

    async fn power_on(&mut self) -> Result<(), HypervisorError> {
        control::send_command(&self.runtime_file(API_SOCKET), "resume the guest", Route::Resume).await?;
        // Write the marker last. A running guest without it is still reported as running, whereas a marked
        // guest that never started would stay paused forever.
        Ok(write_private(&self.runtime_file(RESUMED_FILE), b"")?)
    }

    async fn pause(&mut self) -> Result<(), HypervisorError> {
        // Without the marker, a paused guest passes for one that has yet to be started.
        write_private(&self.runtime_file(RESUMED_FILE), b"")?;
        let socket = self.runtime_file(API_SOCKET);
        if control::query_vm(&socket).await?.0.status.state == RunState::Running {
            control::send_command(&socket, "pause the guest", Route::Pause).await?;
        }
        Ok(())
    }

    async fn resume(&mut self) -> Result<(), HypervisorError> {
        // The VMM rejects a resume if the guest is already running.
        match self.status().await {
            Some(GuestStatus::Running) => Ok(()),
            _ => self.power_on().await,
        }
    }

    async fn snapshot_disks(
        &mut self,
        overlays: &[(usize, LiveSnapshot)],
        _freeze: Option<FreezeMethod>,
    ) -> Result<Consistency, HypervisorError> {
        let socket = self.runtime_file(API_SOCKET);
        // The VMM switches one disk at a time, so pause the guest to keep the disks consistent.
        let needs_pause =
            overlays.len() > 1 && control::query_vm(&socket).await?.0.status.state == RunState::Running;
        if needs_pause {
            control::send_command(&socket, "pause the guest", Route::Pause).await?;
        }
        let switched = add_overlays(&socket, overlays).await;
        if needs_pause {
            control::send_command(&socket, "resume the guest", Route::Resume).await?;
        }
        switched.map(|()| Consistency::PowerCut)
    }

    async fn snapshot_with_memory(
        &mut self,
        overlays: &[(usize, LiveSnapshot)],
        memory: &Path,
        stand: bool,
    ) -> Result<(Consistency, Option<Mib>), HypervisorError> {
        let socket = self.runtime_file(API_SOCKET);
        let was_running = control::query_vm(&socket).await?.0.status.state == RunState::Running;
        if was_running {
            // Without the marker, the next status check restarts the vCPUs. Saving a large memory can outlast
            // the timeout, or this agent.
            remove_file_if_exists(&self.runtime_file(RESUMED_FILE))?;
            control::send_command(&socket, "pause the guest", Route::Pause).await?;
        }
        let switched = add_overlays(&socket, overlays).await;
        let saved = match switched {
            Ok(()) => save_memory(&socket, memory).await,
            Err(_) => Ok(None),
        };
        let stays_paused = stand && matches!(saved, Ok(Some(_)));
        if was_running
            && !stays_paused
            && let Err(error) = self.power_on().await
        {
            tracing::warn!(instance = %self.id, %error, "cannot resume guest after snapshot; will retry");
        }
        switched?;
        let saved = saved.or_else(|error| {
            tracing::warn!(instance = %self.id, %error, "cannot save guest memory; snapshot has disks only");
            remove_file_if_exists(memory).map(|()| None)
        });
        Ok((Consistency::PowerCut, saved?))
    }

    async fn reopen_backing_chain(
        &mut self,
        index: usize,
        backing: &[DiskFile],
    ) -> Result<(), HypervisorError> {
        let mut files = Vec::new();
        for layer in backing {
            files.push(std::fs::File::open(&layer.path).map_err(file_error("open", &layer.path))?);
        }
        let fds: Vec<_> = files.iter().map(std::fs::File::as_fd).collect();
        let request = BackingChainRequest {
            id: device_name("disk", index),
            formats: backing.iter().map(|layer| disk_format(layer.format)).collect(),
        };
        let socket = self.runtime_file(API_SOCKET);
        let operation = "reopen a disk's backing files";
        // A VMM that an older release started rejects the unknown route and closes the descriptors.
        control::send_json(&socket, operation, Route::BackingChains, &request, &fds).await
    }

    async fn grow_disk(&mut self, index: usize, size: Mib) -> Result<(), HypervisorError> {
        let request = DiskRequest {
            id: device_name("disk", index),
            size_mib: size.0,
        };
        let operation = "grow the guest's disk";
        control::send_json(
            &self.runtime_file(API_SOCKET),
            operation,
            Route::Disks,
            &request,
            &[],
        )
        .await
    }

    async fn set_port_forwards(&mut self, ports: &PortForwards) -> Result<(), HypervisorError> {
        let Some(network) = &mut self.network else {
            return Err(control_error(
                "find the guest's passt process",
                io::ErrorKind::NotFound.into(),
            ));
        };
        let cgroup = GuestCgroup::from_process(self.id, self.process.pid());
        network.set_ports(&find_binaries()?.passt, ports, &cgroup).await
    }

    async fn press_power_button(&mut self) -> Result<(), HypervisorError> {
        control::send_command(
            &self.runtime_file(API_SOCKET),
            "press the power button",
            Route::Stop,
        )
        .await
    }

    async fn quit(&mut self) -> Result<(), HypervisorError> {
        control::send_command(&self.runtime_file(API_SOCKET), "stop the VMM", Route::Kill).await
    }

    fn kill(&mut self) -> Result<(), HypervisorError> {
        self.process
            .kill()
            .map_err(|err| control_error("kill the process", err))
    }

    fn exit_description(&mut self) -> String {
        let record = exit_record::read(&self.runtime_file(EXIT_RECORD_FILE));
        exit_record::describe(record.as_ref(), self.process.exit_description())
    }
}
