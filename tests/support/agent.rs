use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::{Place, Process, Trouble, end_guests, host_runner, run, tiny_image_state};

/// How an agent is started.
#[derive(Debug, Clone, Default)]
pub struct AgentOptions {
    /// The program; by default the one that was built with the tests.
    pub program: Option<PathBuf>,
    /// Where it keeps its state; a folder of its own by default.
    pub state_dir: Option<PathBuf>,
    /// Where its runtime folder and socket are; by default where an agent of root's has them on a machine of its own. On this computer
    /// a folder of its own.
    pub runtime_dir: Option<PathBuf>,
    /// True to copy the image of Tiny Linux into a new state.
    pub with_tiny_image: bool,
    /// Further arguments of `serve`.
    pub arguments: Vec<String>,
    /// What its environment has besides.
    pub environment: Vec<(&'static str, OsString)>,
}

/// A real agent.
#[derive(Debug)]
pub struct AgentProcess {
    process: Process,
    state_dir: PathBuf,
    runtime_dir: PathBuf,
    options: AgentOptions,
    folder: tempfile::TempDir,
}

impl AgentProcess {
    /// Starts one and waits until its socket answers.
    ///
    /// # Errors
    /// [`Trouble::NotUp`] with its log.
    pub fn start(place: Place<'_>, options: AgentOptions) -> Result<Self, Trouble> {
        // Short: a guest's sockets lie below it, and a socket's path has at most 107 bytes.
        let folder = tempfile::Builder::new()
            .prefix("mp-")
            .tempdir()
            .map_err(Trouble::io("make an agent's folder"))?;
        let state_dir = match &options.state_dir {
            Some(dir) => dir.clone(),
            None => folder.path().join("state"),
        };
        if options.with_tiny_image {
            let image = tiny_image_state()?;
            run(Command::new("cp").arg("-a").arg(image).arg(&state_dir))?;
        }
        let runtime_dir = match (&options.runtime_dir, place) {
            (Some(dir), _) => dir.clone(),
            (None, Place::Machine(_)) => "/run/host-runner".into(),
            (None, Place::Here) => folder.path().join("run"),
        };
        let process = launch(place, &options, &state_dir, &runtime_dir, folder.path())?;
        Ok(Self {
            process,
            state_dir,
            runtime_dir,
            options,
            folder,
        })
    }

    /// Ends it as a crash would (SIGKILL). What it runs lives on.
    pub fn kill(&mut self) {
        self.process.kill();
    }

    /// Adds an argument of `serve` for its next start.
    pub fn add_argument(&mut self, argument: &str) {
        self.options.arguments.push(argument.to_owned());
    }

    /// Starts it anew, with the same state.
    ///
    /// # Errors
    /// As [`start`](Self::start).
    pub fn start_again(&mut self, place: Place<'_>) -> Result<(), Trouble> {
        self.process.kill();
        self.process = launch(
            place,
            &self.options,
            &self.state_dir,
            &self.runtime_dir,
            self.folder.path(),
        )?;
        Ok(())
    }

    /// Its socket, as seen from where it runs.
    pub fn socket(&self) -> PathBuf {
        self.runtime_dir.join("api.sock")
    }

    /// Its state directory.
    pub fn state_dir(&self) -> &Path {
        &self.state_dir
    }

    /// Its process id, on this computer.
    pub fn id(&self) -> u32 {
        self.process.id()
    }

    /// What it has logged.
    pub fn log(&self) -> String {
        self.process.log()
    }
}

impl Drop for AgentProcess {
    /// Ends its guests too: they outlive an agent on purpose, and would outlive the test.
    fn drop(&mut self) {
        self.process.kill();
        end_guests(&self.state_dir.join("instances"));
    }
}

fn launch(
    place: Place<'_>,
    options: &AgentOptions,
    state_dir: &Path,
    runtime_dir: &Path,
    folder: &Path,
) -> Result<Process, Trouble> {
    let program = options.program.clone().map_or_else(host_runner, Ok)?;
    let mut command = place.command(program);
    command
        .arg("serve")
        .arg("--state-dir")
        .arg(state_dir)
        .arg("--runtime-dir")
        .arg(runtime_dir)
        .args(&options.arguments)
        .envs(options.environment.iter().map(|(name, value)| (name, value)))
        .env("RUST_LOG", "info");
    let socket = match place {
        Place::Here => runtime_dir.join("api.sock"),
        Place::Machine(machine) => {
            let below = runtime_dir.strip_prefix("/run").unwrap_or(runtime_dir);
            machine.run_path(&below.join("api.sock").to_string_lossy())
        }
    };
    let mut process = Process::start("host-runner", &mut command, &folder.join("agent.log"))?;
    process.wait_up(Duration::from_secs(30), || {
        std::os::unix::net::UnixStream::connect(&socket).is_ok()
    })?;
    Ok(process)
}
