//! Runs the host agent (`host-runner serve`) as a child process of a test.

use std::ffi::OsString;
use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::{ExecTarget, Process, TestError, host_runner, kill_guests, run, tiny_image_state};

/// Time that an agent gets to answer its first request.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Set to anything but an empty value, this makes an agent use QEMU also on a computer with KVM. The tests expect the
/// same hypervisor everywhere; those of microVMs run in the lab.
pub const HIDE_VMM_VAR: &str = "HOST_RUNNER_TEST_HIDE_VMM";

/// Options for [`AgentProcess::start`].
#[derive(Debug, Clone, Default)]
pub struct AgentOptions {
    /// The agent binary. Defaults to the one built with the tests.
    pub binary: Option<PathBuf>,
    /// The state directory. Defaults to a new temporary directory.
    pub state_dir: Option<PathBuf>,
    /// The runtime directory, which contains the API socket. Defaults to `/run/host-runner` on a test host,
    /// and to a temporary directory otherwise.
    pub runtime_dir: Option<PathBuf>,
    /// Whether to seed the new state directory with the Tiny Linux image.
    pub with_tiny_image: bool,
    /// Additional arguments for `serve`.
    pub arguments: Vec<String>,
    /// Additional environment variables.
    pub environment: Vec<(&'static str, OsString)>,
}

/// A running agent. Dropping it kills the agent and its guests.
#[derive(Debug)]
pub struct AgentProcess {
    process: Process,
    state_dir: PathBuf,
    runtime_dir: PathBuf,
    options: AgentOptions,
    temp_dir: tempfile::TempDir,
}

impl AgentProcess {
    /// Starts an agent and waits until its socket accepts connections.
    ///
    /// # Errors
    /// Returns [`TestError::StartupFailed`] with the agent's log if it does not start.
    pub fn start(target: ExecTarget<'_>, options: AgentOptions) -> Result<Self, TestError> {
        // Keep the prefix short: guest sockets are created under this directory, and socket paths are limited
        // to 107 bytes.
        let temp_dir = tempfile::Builder::new()
            .prefix("mp-")
            .tempdir()
            .map_err(TestError::io("create the agent's directory"))?;
        let state_dir = match &options.state_dir {
            Some(dir) => dir.clone(),
            None => temp_dir.path().join("state"),
        };
        if options.with_tiny_image {
            let image = tiny_image_state()?;
            run(Command::new("cp").arg("-a").arg(image).arg(&state_dir))?;
        }
        let runtime_dir = match (&options.runtime_dir, target) {
            (Some(dir), _) => dir.clone(),
            (None, ExecTarget::TestHost(_)) => "/run/host-runner".into(),
            (None, ExecTarget::Local) => temp_dir.path().join("run"),
        };
        let process = launch(target, &options, &state_dir, &runtime_dir, temp_dir.path())?;
        Ok(Self {
            process,
            state_dir,
            runtime_dir,
            options,
            temp_dir,
        })
    }

    /// Simulates a crash with SIGKILL. The agent's guests keep running.
    pub fn kill(&mut self) {
        self.process.kill();
    }

    /// Adds an argument to `serve`, effective from the next restart.
    pub fn add_argument(&mut self, argument: &str) {
        self.options.arguments.push(argument.to_owned());
    }

    /// Kills the agent if it is running, and starts it again with the same state.
    pub fn restart(&mut self, target: ExecTarget<'_>) -> Result<(), TestError> {
        self.process.kill();
        self.process = launch(
            target,
            &self.options,
            &self.state_dir,
            &self.runtime_dir,
            self.temp_dir.path(),
        )?;
        Ok(())
    }

    /// Makes the next [`restart`](Self::restart) run the current build.
    pub fn use_current_binary(&mut self) {
        self.options.binary = None;
    }

    /// Returns the API socket's path in the agent's mount namespace.
    pub fn socket(&self) -> PathBuf {
        self.runtime_dir.join("api.sock")
    }

    pub fn state_dir(&self) -> &Path {
        &self.state_dir
    }

    pub fn pid(&self) -> u32 {
        self.process.id()
    }

    /// Returns the agent's log output so far.
    pub fn log(&self) -> String {
        self.process.log()
    }
}

impl Drop for AgentProcess {
    /// Kills the guests as well. They are designed to outlive the agent, and would otherwise outlive the
    /// test.
    fn drop(&mut self) {
        self.process.kill();
        kill_guests(&self.state_dir.join("instances"));
    }
}

fn launch(
    target: ExecTarget<'_>,
    options: &AgentOptions,
    state_dir: &Path,
    runtime_dir: &Path,
    temp_dir: &Path,
) -> Result<Process, TestError> {
    let binary = options.binary.clone().map_or_else(host_runner, Ok)?;
    let mut command = target.command(binary);
    if is_test_process() {
        command.env(HIDE_VMM_VAR, "1");
    }
    command
        .arg("serve")
        .arg("--state-dir")
        .arg(state_dir)
        .arg("--runtime-dir")
        .arg(runtime_dir)
        .args(&options.arguments)
        .envs(options.environment.iter().map(|(name, value)| (name, value)))
        .env("RUST_LOG", "info");
    let socket = match target {
        ExecTarget::Local => runtime_dir.join("api.sock"),
        ExecTarget::TestHost(host) => {
            let relative = runtime_dir.strip_prefix("/run").unwrap_or(runtime_dir);
            host.run_path(&relative.join("api.sock").to_string_lossy())
        }
    };
    let mut process = Process::start("host-runner", &mut command, &temp_dir.join("agent.log"))?;
    process.wait_ready(START_TIMEOUT, || send_request(&socket).is_ok())?;
    Ok(process)
}

/// Returns false in the demo and the benchmarks, which use the hypervisor that a user would get.
fn is_test_process() -> bool {
    let program = std::env::current_exe().unwrap_or_default();
    program.parent().is_some_and(|dir| dir.ends_with("deps"))
}

/// Waits for the answer to any request. The socket accepts connections before the agent has started, which on
/// a busy computer can take longer than a client waits.
fn send_request(socket: &Path) -> std::io::Result<()> {
    let mut stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(START_TIMEOUT))?;
    stream.write_all(b"GET / HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
    stream.read_exact(&mut [0])
}
