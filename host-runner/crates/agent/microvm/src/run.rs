//! Top-level VMM flow: validates the configuration, builds the VM, starts its threads and runs it until it
//! stops.

use std::fs::File;
use std::io;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::process;
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::thread;

use microvm_api::{ExitReason, RunState, VmConfig, VmIdentity};

use crate::api::ApiServer;
use crate::config::{self, ConfigError};
use crate::devices::event_loop::{self, Subscriber};
use crate::devices::hub::{ListenError, listen};
use crate::events::EventBroadcaster;
use crate::exit_recorder::ExitRecorder;
use crate::guest_event::{GuestEvent, GuestEventSender};
use crate::identity_handshake::IdentityHandshake;
use crate::log::log_line;
use crate::sandbox::{self, SandboxOptions, ThreadKind};
use crate::state_driver::{DriverEvent, EVENT_QUEUE_CAPACITY, StateDriver};
use crate::vm::{self, BuildError, OpenDeviceError, Vm, VmDevices};

/// Stack size of the device thread and the API accept thread, in bytes.
const STACK_SIZE: usize = 256 << 10;

/// Errors from starting a VM.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The configuration is invalid.
    #[error("invalid configuration: {0}")]
    Config(#[from] ConfigError),
    /// A device could not be opened.
    #[error(transparent)]
    Device(#[from] OpenDeviceError),
    /// The VM could not be built.
    #[error(transparent)]
    Build(#[from] BuildError),
    /// The control socket could not be created.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The exit file could not be created.
    #[error("cannot write {}", path.display())]
    ExitFile {
        /// Path of the exit file.
        path: PathBuf,
        /// Underlying I/O error.
        #[source]
        err: io::Error,
    },
    /// A thread's seccomp filter could not be installed.
    #[error("cannot sandbox the {kind} thread")]
    Sandbox {
        /// Kind of thread.
        kind: ThreadKind,
        /// Underlying I/O error.
        #[source]
        err: io::Error,
    },
    /// A thread could not be started.
    #[error("cannot start the {kind} thread")]
    Thread {
        /// Kind of thread.
        kind: ThreadKind,
        /// Underlying I/O error.
        #[source]
        err: io::Error,
    },
}

/// Runs a VM until it stops. The process must still be single-threaded.
pub fn run(config: &VmConfig, sandbox_options: &SandboxOptions) -> Result<ExitReason, RunError> {
    config::validate(config)?;
    let (sender, events) = sync_channel::<DriverEvent>(EVENT_QUEUE_CAPACITY);
    let guest_events = GuestEventSender::new(sender.clone());
    let exit_file = match &config.ending_file {
        Some(path) => Some(File::create(path).map_err(|err| RunError::ExitFile {
            path: path.clone(),
            err,
        })?),
        None => None,
    };
    let api_socket = match &config.api_socket {
        Some(path) => Some(listen_blocking(path)?),
        None => None,
    };
    let handshake = IdentityHandshake::new(config.introduction.as_ref());
    let devices = VmDevices::open(config, sandbox::confine_disk_worker)?;
    devices.pause_on_disk_full(&guest_events);
    let vm = vm::build(config, devices, &guest_events, sandbox_options)?;
    spawn_sandboxed(ThreadKind::Devices, {
        let subscribers = event_loop_subscribers(&vm);
        move || {
            let error = event_loop::run(subscribers);
            let _driver_gone = guest_events.send(GuestEvent::DevicesFailed(format!(
                "the device thread stopped: {error}"
            )));
        }
    })?;
    let broadcaster = Arc::<EventBroadcaster>::default();
    let exit_recorder = Arc::new(ExitRecorder::new(exit_file, Arc::clone(&broadcaster)));
    if let Some(listener) = api_socket {
        let api = ApiServer {
            identity: VmIdentity {
                id: config.id.clone(),
                vcpus: config.cpus.count,
                memory_mib: config.memory.size_mib,
                version: env!("CARGO_PKG_VERSION").to_owned(),
            },
            events: sender,
            broadcaster: Arc::clone(&broadcaster),
            exit_recorder: Arc::clone(&exit_recorder),
            exit_process,
        };
        spawn_sandboxed(ThreadKind::Api, move || {
            let error = api.serve(&listener);
            crate::log::log_once("api", &format_args!("the control socket failed: {error}"));
        })?;
    }
    let state = if config.paused {
        RunState::Paused
    } else {
        RunState::Running
    };
    let mut driver = StateDriver {
        state,
        full_disk: None,
        snapshot_directory: config.snapshot_directory.clone(),
        last_snapshot: vm.restored_from,
        broadcaster,
    };
    let kind = ThreadKind::Driver;
    sandbox::confine_thread(kind).map_err(|err| RunError::Sandbox { kind, err })?;
    let exit_reason = driver.run(&vm, &events, handshake);
    match exit_recorder.record(&exit_reason) {
        Ok(()) => Ok(exit_reason),
        // The API thread recorded a kill first and will exit the process. Two threads must not exit
        // concurrently.
        Err(_killed) => loop {
            thread::park();
        },
    }
}

/// Exits the process from an API thread, regardless of what the state driver is doing.
fn exit_process(exit_reason: &ExitReason) {
    log_line(&format_args!("microvm: {exit_reason}"));
    process::exit(exit_reason.exit_code().into());
}

/// Binds a blocking listener for use by a dedicated accept thread.
fn listen_blocking(path: &Path) -> Result<UnixListener, RunError> {
    let listener = listen(path)?;
    let thread_error = |err| RunError::Thread {
        kind: ThreadKind::Api,
        err,
    };
    listener.set_nonblocking(false).map_err(thread_error)?;
    Ok(listener)
}

fn event_loop_subscribers(vm: &Vm) -> Vec<Subscriber> {
    let mut subscribers: Vec<Subscriber> = vec![Box::new(Arc::clone(&vm.devices.serial))];
    for transport in &vm.transports {
        subscribers.push(Box::new(transport.subscriber()));
    }
    subscribers
}

/// Spawns a thread and waits until it has installed its seccomp filter.
fn spawn_sandboxed(kind: ThreadKind, body: impl FnOnce() + Send + 'static) -> Result<(), RunError> {
    let (sender, receiver) = sync_channel(1);
    thread::Builder::new()
        .name(kind.to_string())
        .stack_size(STACK_SIZE)
        .spawn(move || {
            let result = sandbox::confine_thread(kind);
            let is_sandboxed = result.is_ok();
            // The parent is waiting on the receiver below.
            let _parent_gone = sender.send(result);
            if is_sandboxed {
                body();
            }
        })
        .map_err(|err| RunError::Thread { kind, err })?;
    receiver
        .recv()
        .unwrap_or_else(|closed| Err(io::Error::other(closed)))
        .map_err(|err| RunError::Sandbox { kind, err })
}
