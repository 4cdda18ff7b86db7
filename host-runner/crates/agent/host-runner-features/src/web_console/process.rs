//! Starts and stops `millpond-web`. It ends with the agent, without which it can do nothing, so an update replaces both.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use api::{ApiError, ErrorCode, LdapSettings, UserRole};
use tokio::io::AsyncWriteExt as _;
use tokio::process::{Child, Command};

use crate::network::PortReservation;
use crate::sys::paths::AgentPaths;

const PROGRAM: &str = "millpond-web";
const SYSTEM_SOCKET: &str = "/run/host-runner/api.sock";
const SYSTEMD_TIMEOUT: Duration = Duration::from_secs(30);
const LDAP_CHECK_TIMEOUT: Duration = Duration::from_secs(25);
/// `DynamicUser` implies a read-only file system and `NoNewPrivileges`. Source: systemd.exec(5).
const UNIT_PROPERTIES: [&str; 14] = [
    "Description=Millpond web console",
    "BindsTo=host-runner.service",
    "After=host-runner.service",
    "Restart=on-failure",
    "TimeoutStopSec=10",
    "DynamicUser=yes",
    "SupplementaryGroups=millpond",
    "StateDirectory=millpond-web",
    "AmbientCapabilities=CAP_NET_BIND_SERVICE",
    "CapabilityBoundingSet=CAP_NET_BIND_SERVICE",
    "ProtectHome=yes",
    "PrivateDevices=yes",
    "RestrictNamespaces=yes",
    "LimitNOFILE=8192",
];

/// A transient systemd service of the system-wide agent, or otherwise a child process.
pub struct ServerProcess {
    paths: AgentPaths,
    has_systemd: bool,
    child: Option<Child>,
}

impl ServerProcess {
    pub fn new(paths: AgentPaths) -> Self {
        // systemd sets the variable for its services.
        let has_systemd = paths.socket == Path::new(SYSTEM_SOCKET)
            && std::env::var_os("INVOCATION_ID").is_some()
            && Path::new("/run/systemd/system").exists();
        Self {
            paths,
            has_systemd,
            child: None,
        }
    }

    pub fn log_hint(&self) -> &'static str {
        if self.has_systemd {
            "`journalctl -u millpond-web`"
        } else {
            "the agent's output"
        }
    }

    /// Starts the server, in place of one that does not listen.
    pub async fn start(&mut self, port: u16) -> Result<(), String> {
        let program = find_program()?;
        drop(
            PortReservation::bind(port, true)
                .map_err(|error| format!("cannot listen on port {port} ({error}); choose another"))?,
        );
        self.stop().await;
        let (mut command, data_dir) = if self.has_systemd {
            let mut command = Command::new("systemd-run");
            command.args(["--quiet", "--collect", "--unit", PROGRAM]);
            command
                .args(UNIT_PROPERTIES.map(|property| format!("--property={property}")))
                .arg(program);
            (command, PathBuf::from("/var/lib/millpond-web"))
        } else {
            (Command::new(program), self.paths.runtime_dir.join("web/data"))
        };
        command
            .arg("--socket")
            .arg(&self.paths.socket)
            .arg("--data-dir")
            .arg(data_dir);
        command
            .args(["--port", &port.to_string()])
            .stdin(Stdio::null())
            .kill_on_drop(true);
        if self.has_systemd {
            return run(&mut command).await;
        }
        self.child = Some(
            command
                .spawn()
                .map_err(|error| format!("cannot start {PROGRAM}: {error}"))?,
        );
        Ok(())
    }

    pub async fn stop(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _has_exited = child.kill().await;
        } else if self.has_systemd {
            let _not_loaded = run(Command::new("systemctl").args(["stop", PROGRAM])).await;
        }
    }
}

fn find_program() -> Result<PathBuf, String> {
    let program = std::env::current_exe().map(|agent| agent.with_file_name(PROGRAM));
    program
        .ok()
        .filter(|program| program.exists())
        .ok_or_else(|| format!("{PROGRAM} is not installed next to the agent; reinstall the agent"))
}

/// Tries a directory, and returns its roles by the DN of each group. The server's program does that, so that the check
/// is the code that signs users in, and root parses nothing that the directory sends.
pub async fn check_ldap(settings: &LdapSettings) -> Result<BTreeMap<String, UserRole>, ApiError> {
    let failure = |code, cause: String| ApiError::new(code, format!("cannot check the directory: {cause}"));
    let program = find_program().map_err(|cause| failure(ErrorCode::Internal, cause))?;

    match tokio::time::timeout(LDAP_CHECK_TIMEOUT, run_ldap_check(&program, settings)).await {
        Ok(Ok(outcome)) => outcome,
        Ok(Err(error)) => Err(failure(
            ErrorCode::Internal,
            format!("{PROGRAM} has failed: {error}"),
        )),
        Err(_) => Err(failure(ErrorCode::TimedOut, "it answers too slowly".to_owned())),
    }
}

async fn run_ldap_check(
    program: &Path,
    settings: &LdapSettings,
) -> io::Result<Result<BTreeMap<String, UserRole>, ApiError>> {
    let request = serde_json::to_vec(settings)?;
    let mut child = Command::new(program)
        .arg("--check-ldap")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;

    // Not as an argument, where every local user could read the password.
    if let Some(mut input) = child.stdin.take() {
        input.write_all(&request).await?;
    }

    let output = child.wait_with_output().await?;
    if !output.status.success() {
        return Err(io::Error::other(output.status.to_string()));
    }
    Ok(serde_json::from_slice(&output.stdout)?)
}

async fn run(command: &mut Command) -> Result<(), String> {
    let cause = match tokio::time::timeout(SYSTEMD_TIMEOUT, command.kill_on_drop(true).output()).await {
        Ok(Ok(output)) if output.status.success() => return Ok(()),
        Ok(Ok(output)) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "it does not respond".to_owned(),
    };
    Err(format!("systemd cannot start {PROGRAM}: {cause}"))
}
