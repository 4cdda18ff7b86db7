//! Finds the local agent's Unix socket on Linux, starts the agent on demand and restarts it after an upgrade.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use api::client::{Client, LocalConnector};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::{BINARY_ENV_VAR, LocalAgentError, SOCKET_ENV_VAR};

/// How long a newly started agent has to accept connections.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Polling interval while waiting for the agent to start or exit.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A log larger than this is rotated when the agent is started.
const LOG_BYTES_MAX: u64 = 8 << 20;

/// Timeout for one connection attempt. It is short because the socket is local.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Minimum interval between starts, so that a crashing agent is not restarted in a tight loop.
const RESTART_INTERVAL_MIN: Duration = Duration::from_secs(30);

/// How long to wait for the agent to exit.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// Permission bits for group and others.
const GROUP_AND_OTHER_BITS: u32 = 0o077;

/// The agent on this computer.
#[derive(Debug)]
pub struct LocalAgent {
    paths: LocalAgentPaths,
    log: PathBuf,
    last_start: Mutex<Option<Instant>>,
}

/// Paths used to find and start the local agent.
#[derive(Debug, Clone, Default)]
pub struct LocalAgentPaths {
    /// Explicit socket path, which disables the search.
    pub socket: Option<PathBuf>,
    /// The user's runtime directory (`XDG_RUNTIME_DIR`).
    pub runtime_dir: Option<PathBuf>,
    /// Binary to start if no agent is running. If `None`, no agent is started.
    pub binary: Option<PathBuf>,
}

impl LocalAgentPaths {
    /// Reads [`SOCKET_ENV_VAR`], [`BINARY_ENV_VAR`] and `XDG_RUNTIME_DIR`. The binary defaults to the
    /// `host-runner` next to the app's executable, unless the socket is set: that agent is managed
    /// externally.
    pub fn from_environment() -> Self {
        let path = |name| {
            std::env::var_os(name)
                .filter(|value| !value.is_empty())
                .map(PathBuf::from)
        };
        let socket = path(SOCKET_ENV_VAR);
        let bundled_binary = || {
            let binary = std::env::current_exe().ok()?.with_file_name("host-runner");
            (socket.is_none() && binary.is_file()).then_some(binary)
        };
        Self {
            binary: path(BINARY_ENV_VAR).or_else(bundled_binary),
            socket,
            runtime_dir: path("XDG_RUNTIME_DIR"),
        }
    }
}

impl LocalAgent {
    /// Creates a local agent that uses `paths`. An agent started by the app logs to `log`.
    pub fn new(paths: LocalAgentPaths, log: PathBuf) -> Self {
        Self {
            paths,
            log,
            last_start: Mutex::default(),
        }
    }

    /// Like [`new`](Self::new), with [`LocalAgentPaths::from_environment`].
    pub fn from_environment(log: PathBuf) -> Self {
        Self::new(LocalAgentPaths::from_environment(), log)
    }

    /// Returns a client for the local agent, starting the agent if it is not running and its binary is known.
    /// If the running agent's binary has been upgraded, the agent is restarted; its guests keep running.
    pub async fn connect(&self) -> Result<Client, LocalAgentError> {
        match self.probe_sockets().await {
            SocketProbe::Listening(socket, agent) => {
                let binary = self.paths.binary.as_deref();
                let outdated =
                    agent.filter(|agent| binary.is_some_and(|binary| was_replaced(*agent, binary)));
                match outdated {
                    Some(agent) => stop_agent(agent).await,
                    None => return Ok(client(socket)),
                }
            }
            // Allow only one agent per host: a second one would allocate the same memory again.
            SocketProbe::Denied(socket) => return Err(LocalAgentError::PermissionDenied { socket }),
            SocketProbe::NotFound => {}
        }
        let not_running = || LocalAgentError::NotRunning {
            tried: self.sockets(),
        };
        let binary = self.paths.binary.as_ref().ok_or_else(not_running)?;
        let mut last_start = self.last_start.lock().await;
        if last_start.is_some_and(|last| last.elapsed() < RESTART_INTERVAL_MIN) {
            return Err(not_running());
        }
        *last_start = Some(Instant::now());
        let mut agent = self.start(binary)?;
        let deadline = Instant::now() + START_TIMEOUT;
        while Instant::now() < deadline {
            if let SocketProbe::Listening(socket, _) = self.probe_sockets().await {
                return Ok(client(socket));
            }
            if let Ok(Some(status)) = agent.try_wait() {
                return Err(LocalAgentError::Exited {
                    binary: binary.clone(),
                    status,
                    log: self.log.clone(),
                });
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Err(LocalAgentError::Unresponsive {
            binary: binary.clone(),
            log: self.log.clone(),
        })
    }

    /// Returns the candidate socket paths in order of preference.
    fn sockets(&self) -> Vec<PathBuf> {
        if let Some(socket) = &self.paths.socket {
            return vec![socket.clone()];
        }
        let mut sockets = Vec::new();
        if let Some(runtime_dir) = &self.paths.runtime_dir {
            sockets.push(runtime_dir.join("host-runner/api.sock"));
        }
        sockets.extend(private_temporary_socket());
        sockets.push(PathBuf::from("/run/host-runner/api.sock"));
        sockets
    }

    async fn probe_sockets(&self) -> SocketProbe {
        let mut denied = None;
        for socket in self.sockets() {
            match tokio::time::timeout(CONNECT_TIMEOUT, UnixStream::connect(&socket)).await {
                Ok(Ok(stream)) => {
                    let agent = stream.peer_cred().ok().and_then(|agent| agent.pid());
                    return SocketProbe::Listening(socket, agent.and_then(Pid::from_raw));
                }
                Ok(Err(err)) if err.kind() == io::ErrorKind::PermissionDenied && has_listener(&socket) => {
                    denied.get_or_insert(socket);
                }
                Ok(Err(_)) | Err(_) => {}
            }
        }
        denied.map_or(SocketProbe::NotFound, SocketProbe::Denied)
    }

    /// Starts the agent so that it outlives the app. Its output goes to a file, and it gets its own process
    /// group, so that neither Ctrl-C nor closing the app's terminal affects it.
    fn start(&self, binary: &Path) -> Result<Child, LocalAgentError> {
        let start_error = |err| LocalAgentError::Start {
            binary: binary.to_owned(),
            err,
        };
        let needs_rotation =
            std::fs::metadata(&self.log).is_ok_and(|metadata| metadata.len() > LOG_BYTES_MAX);
        if needs_rotation {
            // Retain only the most recent log.
            std::fs::rename(&self.log, self.log.with_extension("log.1")).map_err(start_error)?;
        }
        let log = std::fs::OpenOptions::new()
            .create(true)
            .append(true)
            .open(&self.log)
            .map_err(start_error)?;
        let stderr = log.try_clone().map_err(start_error)?;
        let mut command = Command::new(binary);
        command.arg("serve");
        if let Some(socket) = &self.paths.socket {
            command.arg("--socket").arg(socket);
        }
        command
            .stdin(Stdio::null())
            .stdout(log)
            .stderr(stderr)
            .kill_on_drop(false)
            .process_group(0);
        let agent = command.spawn().map_err(start_error)?;
        tracing::info!(binary = %binary.display(), pid = agent.id(), "started the local host-runner");
        Ok(agent)
    }
}

/// Result of probing the candidate sockets.
enum SocketProbe {
    /// This socket accepts connections. Includes the agent's PID, if known.
    Listening(PathBuf, Option<Pid>),
    /// No socket accepted a connection, and this one denied permission.
    Denied(PathBuf),
    /// No socket accepted a connection.
    NotFound,
}

/// Returns whether a process is running a version of `binary` that has since been replaced on disk. Works
/// only for the user's own processes.
fn was_replaced(agent: Pid, binary: &Path) -> bool {
    let exe = std::fs::read_link(format!("/proc/{}/exe", agent.as_raw_nonzero()));
    let binary = binary.canonicalize().unwrap_or_else(|_| binary.to_owned());
    exe.is_ok_and(|exe| exe.as_os_str() == format!("{} (deleted)", binary.display()).as_str())
}

/// Terminates the agent and waits for it to exit.
async fn stop_agent(agent: Pid) {
    tracing::info!(
        pid = agent.as_raw_nonzero().get(),
        "the local host-runner was upgraded; restarting it"
    );
    let Ok(process) = pidfd_open(agent, PidfdFlags::empty()) else {
        return;
    };
    let _already_exited = pidfd_send_signal(&process, Signal::TERM);
    let deadline = Instant::now() + STOP_TIMEOUT;
    while Instant::now() < deadline && pidfd_send_signal(&process, Signal::CONT).is_ok() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns whether a process is listening on a socket that this user cannot open. The file alone is not
/// proof, because a killed agent leaves it behind.
fn has_listener(socket: &Path) -> bool {
    let unix_sockets = std::fs::read_to_string("/proc/net/unix").unwrap_or_default();
    let path = socket.display().to_string();
    unix_sockets.lines().any(|line| {
        line.strip_suffix(path.as_str())
            .is_some_and(|prefix| prefix.ends_with(' '))
    })
}

fn client(socket: PathBuf) -> Client {
    Client::new(Arc::new(LocalConnector { socket }))
}

/// Returns `/tmp/host-runner-UID/api.sock` if its directory is private to the user.
fn private_temporary_socket() -> Option<PathBuf> {
    let uid = rustix::process::getuid().as_raw();
    let dir = PathBuf::from(format!("/tmp/host-runner-{uid}"));
    is_private(&dir, uid).then(|| dir.join("api.sock"))
}

/// Returns whether a directory is owned by `uid` and inaccessible to everyone else. Any user can create
/// directories in `/tmp`, and anyone with write access to this one could plant their own socket in it.
fn is_private(dir: &Path, uid: u32) -> bool {
    std::fs::symlink_metadata(dir).is_ok_and(|metadata| {
        metadata.is_dir() && metadata.uid() == uid && metadata.mode() & GROUP_AND_OTHER_BITS == 0
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;

    #[test]
    fn directory_is_private_only_if_closed_to_others() {
        let temp_dir = tempfile::tempdir().expect("create temporary directory");
        let dir = temp_dir.path().join("host-runner");
        std::fs::create_dir(&dir).expect("create directory");
        let uid = std::fs::metadata(&dir).expect("read metadata").uid();
        for (mode, private) in [
            (0o700, true),
            (0o500, true),
            (0o710, false),
            (0o770, false),
            (0o701, false),
            (0o777, false),
            (0o1777, false),
        ] {
            std::fs::set_permissions(&dir, std::fs::Permissions::from_mode(mode)).expect("set permissions");
            assert_eq!(is_private(&dir, uid), private, "{mode:o}");
        }
        std::fs::set_permissions(&dir, std::fs::Permissions::from_mode(0o700)).expect("set permissions");
        assert!(!is_private(&dir, uid + 1), "owned by another user");
        let link = temp_dir.path().join("link");
        symlink(&dir, &link).expect("create symlink");
        assert!(!is_private(&link, uid), "symlink to a private directory");
        assert!(!is_private(&temp_dir.path().join("nothing"), uid), "missing path");
    }
}
