//! Driver for the microVM hypervisor: one VMM process per guest, controlled only through its API socket.
//!
//! ```text
//! STATE/instances/ID/guest.lock     the VMM's standard input; locked while the guest exists
//! RUNTIME/instances/ID/config.json  VM configuration
//!                      api.sock     the VMM's control socket
//!                      serial.sock  serial console; replays the last 64 KiB on connect
//!                      vsock        host end of the guest's vsock
//!                      vsock_1024   receives the guest's sd_notify messages
//!                      net.sock     connects the VMM to passt
//!                      network.json passt's PID and port forwards
//!                      ending.json  why the guest exited
//!                      resumed      exists once the vCPUs have been started
//! ```

mod arp_announcement;
mod control;
mod events;
mod exit_record;
mod guest;
mod network;
mod notify;
mod passt;
#[cfg(test)]
mod passt_releases;
mod prerequisites;
mod saved_states;
mod vm_config;

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use api::{HardwareVirtualization, HypervisorKind, Mib};
use async_trait::async_trait;
use microvm_api::{ExitReason, SavedState};
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use self::guest::{MicrovmGuest, RESUMED_FILE};
use self::network::PasstNetwork;
use self::prerequisites::{PASST, check_prerequisites, find_binaries};
pub use self::saved_states::SavedStateCache;
use self::saved_states::SavedStateKey;
use self::vm_config::{API_SOCKET, CONFIG_FILE, EXIT_RECORD_FILE};
use super::guest_agent::GuestAgent;
use super::process::{self, ProcessHandle, SpawnOptions};
use super::{
    Guest, GuestExitReason, GuestUser, Hypervisor, HypervisorDescriptor, HypervisorError, LOG_BYTES_MAX,
    LaunchBlocker, LaunchConfig, ServiceMembership, guest_user,
};
use crate::hypervisor::console::replay;
use crate::hypervisor::instance_dir::InstanceFiles;
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::fs::{create_private_dir, remove_file_if_exists, write_private};

/// Static properties of the microVM hypervisor.
pub const DESCRIPTOR: HypervisorDescriptor = HypervisorDescriptor {
    kind: HypervisorKind::Microvm,
    wire_name: "microvm",
    capability: api::CapabilityName::Microvm,
    name: "the microVM hypervisor",
    memory_overhead: |_| MEMORY_OVERHEAD,
    supports_network_limit: true,
    has_firmware: false,
    install_hint: |program| match program {
        PASST => "install the passt package",
        _ => "install the microvm binary next to host-runner",
    },
    diagnose: |hardware| {
        Box::pin(std::future::ready(prerequisites::diagnose(
            &hardware,
            find_binaries(),
        )))
    },
    create: |files, hardware| Box::new(MicrovmDriver::new(files, hardware)),
};

/// Host memory per guest on top of guest RAM, measured as PSS: 4 MiB for the VMM, plus 20 MiB for an idle
/// passt (up to 70 with many busy connections).
const MEMORY_OVERHEAD: Mib = Mib(32);
/// The VMM's log, in the runtime directory.
const STDERR_FILE: &str = "stderr";
/// Time allowed for a new VMM to respond, and for passt to start. Generous because the host may be slow.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// Extra startup time per MiB of saved memory to load, and its cap. A VMM that fails to load the memory exits
/// anyway.
const RESTORE_TIMEOUT_PER_MIB: Duration = Duration::from_secs(1);
const RESTORE_TIMEOUT_MAX: Duration = Duration::from_secs(600);
/// Time allowed for a killed process to exit.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);
const START_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The microVM driver.
#[derive(Debug)]
pub struct MicrovmDriver {
    files: InstanceFiles,
    hardware: HardwareVirtualization,
    saved_states: SavedStateCache,
}

impl MicrovmDriver {
    /// Creates the driver without checking that this host can run microVMs.
    pub fn new(files: InstanceFiles, hardware: &HardwareVirtualization) -> Self {
        Self {
            saved_states: SavedStateCache::new(files.agent_state_dir()),
            files,
            hardware: hardware.clone(),
        }
    }

    fn runtime_file(&self, id: Uuid, file: &str) -> PathBuf {
        self.files.runtime_dir(id).join(file)
    }

    /// Returns the tail of the guest's console output as text.
    fn console_tail(&self, id: Uuid) -> String {
        let history = replay::read_history(&self.files.runtime_dir(id));
        let tail = history
            .get(history.len().saturating_sub(LOG_BYTES_MAX / 2)..)
            .unwrap_or_default();
        process::sanitize(tail)
    }

    /// Decides whether a new service member saves or restores a boot state. On any failure the member boots
    /// normally.
    async fn plan_saved_state(&self, config: &LaunchConfig) -> Option<SavedState> {
        let ServiceMembership::NewMember { boot_id } = &config.membership else {
            return None;
        };
        let vm = vm_config::build_vm_config(config, config.boot.kernel.as_ref()?);
        vm.introduction.as_ref()?;
        let vmm = check_prerequisites(&self.hardware).ok()?.vmm;
        let (states, image, boot_id) = (
            self.saved_states.clone(),
            config.boot.digest.clone(),
            boot_id.clone(),
        );
        let plan = move || {
            states.plan(
                &SavedStateKey::new(&vm, &image, &vmm, &boot_id)?,
                SystemTime::now(),
            )
        };
        let planned = timeout(START_TIMEOUT, spawn_blocking_thread(plan))
            .await
            .ok()?
            .ok()?;
        planned.unwrap_or_else(|error| {
            tracing::warn!(instance = %config.id, error = &error as &dyn std::error::Error, "cannot use saved states; booting service member normally");
            None
        })
    }

    /// Invalidates the saved state that the instance's last guest failed with, if any, so that no other guest
    /// restores it.
    fn invalidate_failed_state(&self, id: Uuid) {
        let Some(ExitReason::UnfitState(reason)) =
            exit_record::read(&self.runtime_file(id, EXIT_RECORD_FILE))
        else {
            return;
        };
        tracing::warn!(instance = %id, reason, "service member failed after restoring a saved state; members of its kind will boot normally");
        if let Err(error) = self.saved_states.invalidate(&self.runtime_file(id, CONFIG_FILE)) {
            tracing::warn!(instance = %id, error = &error as &dyn std::error::Error, "cannot invalidate saved state");
        }
    }

    /// Creates a guest without starting its vCPUs. Cleans up on failure.
    async fn create_guest(
        &self,
        config: &LaunchConfig,
        state: Option<SavedState>,
    ) -> Result<Box<dyn Guest>, HypervisorError> {
        let loads_memory = config.memory_file.is_some() || matches!(state, Some(SavedState::Restore { .. }));
        let restore_mib = if loads_memory { config.memory.0 } else { 0 };
        let (mut process, network) = self.spawn(config, state).await?;
        let start_timeout = START_TIMEOUT + (RESTORE_TIMEOUT_PER_MIB * restore_mib).min(RESTORE_TIMEOUT_MAX);
        let Err(error) = self
            .wait_until_ready(config.id, &mut process, start_timeout)
            .await
        else {
            return Ok(Box::new(MicrovmGuest::new(
                &self.files,
                config.id,
                process,
                network,
            )));
        };
        abort_launch(config.id, &process).await;
        // A retry needs passt's ports.
        if let Some(network) = network.filter(PasstNetwork::is_passt_running)
            && timeout(KILL_TIMEOUT, network.exited()).await.is_err()
        {
            tracing::warn!(instance = %config.id, "passt is still running after its guest exited");
        }
        Err(error)
    }

    /// Spawns the VMM and, unless the guest uses a tap device or has no NIC, passt.
    async fn spawn(
        &self,
        config: &LaunchConfig,
        state: Option<SavedState>,
    ) -> Result<(ProcessHandle, Option<PasstNetwork>), HypervisorError> {
        let binaries = check_prerequisites(&self.hardware)?;
        let no_kernel = || LaunchBlocker::no_kernel().into_error(HypervisorKind::Microvm);
        let kernel = config.boot.kernel.as_ref().ok_or_else(no_kernel)?;
        let runtime_dir = self.files.runtime_dir(config.id);
        create_private_dir(&runtime_dir)?;
        for file in [RESUMED_FILE, EXIT_RECORD_FILE, network::PASST_RECORD_FILE] {
            remove_file_if_exists(&runtime_dir.join(file))?;
        }
        let config_path = runtime_dir.join(CONFIG_FILE);
        let mut vm = vm_config::build_vm_config(config, kernel);
        if let Some(introduction) = &mut vm.introduction {
            introduction.state = state;
        }
        let vm = serde_json::to_vec(&vm)
            .map_err(|err| control::control_error("serialize the VM configuration", err.into()))?;
        write_private(&config_path, &vm)?;
        let has_tap = config.nics.iter().any(|nic| nic.tap.is_some());
        let listener = if has_tap || config.nics.is_empty() {
            network::grant_vmm_access(&runtime_dir)?;
            None
        } else {
            network::record_ports(&runtime_dir, &config.ports)?;
            Some(network::listen(&runtime_dir)?)
        };
        let options = SpawnOptions {
            hypervisor: HypervisorKind::Microvm,
            path: &binaries.vmm,
            arguments: &vmm_arguments(config_path, guest_user()),
            working_dir: &runtime_dir,
            stderr: &runtime_dir.join(STDERR_FILE),
            cgroup: &config.cgroup,
            forbids_huge_pages: false,
        };
        let mut process = process::spawn_with_lock(&options, &self.files.lock_path(config.id), Vec::new())?;
        let Some(listener) = listener else {
            tracing::info!(instance = %config.id, pid = process.pid(), "VMM started");
            return Ok((process, None));
        };
        let connected = tokio::select! {
            connected = timeout(START_TIMEOUT, network::accept(listener)) => connected,
            () = process.exited() => return Err(self.startup_exit_error(config.id, &mut process)),
        };
        let passt_started = match connected {
            Ok(Ok(stream)) => {
                network::start_passt(
                    &binaries.passt,
                    &runtime_dir,
                    stream,
                    &config.ports,
                    &config.cgroup,
                )
                .await
            }
            Ok(Err(err)) => Err(control::control_error("connect the VMM to passt", err)),
            Err(_) => Err(control::timeout_error("connect the VMM to passt", START_TIMEOUT)),
        };
        match passt_started {
            Ok(passt) => {
                tracing::info!(instance = %config.id, pid = process.pid(), passt = passt.pid(), "VMM started");
                Ok((
                    process,
                    Some(PasstNetwork::new(&runtime_dir, passt, &config.ports)),
                ))
            }
            Err(error) => {
                abort_launch(config.id, &process).await;
                Err(error)
            }
        }
    }

    /// Waits until the new VMM responds on its control socket, or reports why it exited.
    async fn wait_until_ready(
        &self,
        id: Uuid,
        process: &mut ProcessHandle,
        start_timeout: Duration,
    ) -> Result<(), HypervisorError> {
        let socket = self.runtime_file(id, API_SOCKET);
        let started = Instant::now();
        loop {
            match control::query_vm(&socket).await {
                Ok(_) => return Ok(()),
                Err(_) if process.has_exited() => return Err(self.startup_exit_error(id, process)),
                // A VMM that is loading saved memory accepts connections but responds only when it has
                // finished.
                Err(HypervisorError::Control { .. } | HypervisorError::TimedOut { .. })
                    if started.elapsed() < start_timeout => {}
                Err(HypervisorError::TimedOut { .. }) => {
                    return Err(control::timeout_error("start the VMM", start_timeout));
                }
                Err(error) => return Err(error),
            }
            sleep(START_POLL_INTERVAL).await;
        }
    }

    fn startup_exit_error(&self, id: Uuid, process: &mut ProcessHandle) -> HypervisorError {
        HypervisorError::ExitedDuringStartup {
            hypervisor: HypervisorKind::Microvm,
            exit_status: process.exit_description(),
            log: process::tail(&self.runtime_file(id, STDERR_FILE)),
        }
    }

    /// Finds the VMM through its control socket and verifies that it runs this instance.
    async fn find_by_socket(&self, id: Uuid) -> Result<ProcessHandle, HypervisorError> {
        let socket = self.runtime_file(id, API_SOCKET);
        let holder_not_found = || HypervisorError::LockHolderNotFound {
            path: self.files.lock_path(id),
        };
        let (_, pid) = control::query_vm(&socket).await?;
        // Open the pidfd before querying again, so that a PID match proves the handle refers to the
        // responding process.
        let process = ProcessHandle::open(pid).map_err(|_| holder_not_found())?;
        let (vm, peer_pid) = control::query_vm(&socket).await?;
        if vm.identity.id != id.to_string() {
            return Err(HypervisorError::IdentityMismatch {
                path: socket,
                expected: id,
                found: vm.identity.id,
            });
        }
        if peer_pid == pid {
            Ok(process)
        } else {
            Err(holder_not_found())
        }
    }

    /// Finds the VMM through the PID in the lock file and verifies its command line.
    fn find_by_lock_file(&self, id: Uuid) -> Result<ProcessHandle, HypervisorError> {
        let lock = self.files.lock_path(id);
        let config_path = self.runtime_file(id, CONFIG_FILE).to_string_lossy().into_owned();
        let is_our_vmm = |pid: &u32| process::has_argument(*pid, &config_path);
        let found = process::recorded_pid(&lock).filter(is_our_vmm);
        let opened = found.and_then(|pid| Some((pid, ProcessHandle::open(pid).ok()?)));
        match opened {
            Some((pid, process)) if is_our_vmm(&pid) => Ok(process),
            Some(_) | None => Err(HypervisorError::LockHolderNotFound { path: lock }),
        }
    }
}

/// Kills a VMM that failed to start and waits a bounded time for its exit. Until then it holds the guest's
/// lock, which would block a retry.
async fn abort_launch(id: Uuid, process: &ProcessHandle) {
    if let Err(error) = process.kill() {
        tracing::warn!(instance = %id, %error, "cannot kill VMM after failed start");
    }
    if timeout(KILL_TIMEOUT, process.exited()).await.is_err() {
        tracing::warn!(instance = %id, pid = process.pid(), "VMM is still running after being killed");
    }
}

/// Returns the longest suffix of `text` that fits in `bytes_max`.
fn text_tail(text: &str, bytes_max: usize) -> &str {
    let fits = |start: &usize| text.len() - start <= bytes_max;
    let start = text.char_indices().map(|(start, _)| start).find(fits);
    start.and_then(|start| text.get(start..)).unwrap_or_default()
}

/// Builds the VMM's command line. The VMM opens its resources as the agent's user, then drops privileges to
/// `user`, if given.
fn vmm_arguments(config_path: PathBuf, user: Option<GuestUser>) -> Vec<OsString> {
    let mut arguments: Vec<OsString> = vec!["run".into(), "--config".into(), config_path.into()];
    if let Some(GuestUser { uid, gid }) = user {
        let account = [
            "--uid".to_owned(),
            uid.to_string(),
            "--gid".to_owned(),
            gid.to_string(),
        ];
        arguments.extend(account.map(OsString::from));
    }
    arguments
}

#[async_trait]
impl Hypervisor for MicrovmDriver {
    fn descriptor(&self) -> &'static HypervisorDescriptor {
        &DESCRIPTOR
    }

    fn launch_blocker(&self) -> Option<LaunchBlocker> {
        check_prerequisites(&self.hardware).err().map(LaunchBlocker::from)
    }

    fn needs_multiqueue_tap(&self, _config: &LaunchConfig, _index: usize) -> bool {
        true
    }

    async fn find(&self, id: Uuid) -> Result<Option<Box<dyn Guest>>, HypervisorError> {
        if !process::is_locked(&self.files.lock_path(id))? {
            return Ok(None);
        }
        let process = match self.find_by_socket(id).await {
            Ok(process) => process,
            Err(
                error @ (HypervisorError::IdentityMismatch { .. }
                | HypervisorError::LockHolderNotFound { .. }),
            ) => return Err(error),
            Err(error) => {
                // For another hypervisor's guest this fails, and there is nothing to log.
                let process = self.find_by_lock_file(id)?;
                tracing::warn!(instance = %id, error = &error as &dyn std::error::Error, "guest is running but unresponsive");
                process
            }
        };
        tracing::info!(instance = %id, pid = process.pid(), "adopted running guest");
        Ok(Some(Box::new(MicrovmGuest::new(
            &self.files,
            id,
            process,
            PasstNetwork::adopt(&self.files.runtime_dir(id)),
        ))))
    }

    fn was_spawned(&self, id: Uuid) -> bool {
        process::recorded_pid(&self.files.lock_path(id)).is_some()
    }

    fn prepare(&self, id: Uuid) -> Result<(), HypervisorError> {
        process::clear_recorded_pid(&self.files.lock_path(id))
    }

    async fn launch(&self, config: &LaunchConfig) -> Result<Box<dyn Guest>, HypervisorError> {
        self.invalidate_failed_state(config.id);
        let state = self.plan_saved_state(config).await;
        let Some(SavedState::Restore { path }) = state.clone() else {
            return self.create_guest(config, state).await;
        };
        match self.create_guest(config, state).await {
            Ok(guest) => {
                tracing::info!(instance = %config.id, "service member begins with a saved state");
                Ok(guest)
            }
            Err(error @ HypervisorError::PortTaken { .. }) => Err(error),
            Err(error) => {
                let log = process::tail(&self.runtime_file(config.id, STDERR_FILE));
                tracing::warn!(instance = %config.id, %error, log, "cannot restore saved state; discarding it and booting the service member");
                let state = match remove_file_if_exists(&path) {
                    Ok(()) => self.plan_saved_state(config).await,
                    Err(_) => None,
                };
                let save = state.filter(|state| matches!(state, SavedState::Save { .. }));
                self.create_guest(config, save).await
            }
        }
    }

    /// Returns the tails of the guest's console and of the VMM's log.
    fn log_tail(&self, id: Uuid) -> String {
        let vmm_log = process::tail(&self.runtime_file(id, STDERR_FILE));
        let half = |text| text_tail(text, LOG_BYTES_MAX / 2 - 1);
        format!("{}\n{}", half(&self.console_tail(id)), half(&vmm_log))
            .trim()
            .to_owned()
    }

    fn container_init(&self, id: Uuid) -> Option<GuestAgent> {
        let socket = self.runtime_file(id, vm_config::VSOCK_SOCKET);
        socket
            .exists()
            .then(|| GuestAgent::at_vsock(&socket, api::container_init::VSOCK_PORT))
    }

    fn exit_reason(&self, id: Uuid) -> GuestExitReason {
        let exit_record = exit_record::read(&self.runtime_file(id, EXIT_RECORD_FILE));
        exit_record::exit_reason(exit_record.as_ref())
    }
}

#[cfg(test)]
mod tests;
