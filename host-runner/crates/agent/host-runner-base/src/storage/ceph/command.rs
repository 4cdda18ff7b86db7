//! Runs `ceph` and `rbd` with a deadline, and classifies their failures.

use std::ffi::OsStr;
use std::io;
use std::process::{Command, ExitStatus, Output, Stdio};
use std::time::Duration;

use api::{ApiError, ErrorCode};
use serde::de::DeserializeOwned;

use super::CephPool;
use crate::sys::packages::find_program;
use crate::sys::subprocess::output_within;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// Settings for every command.
const FIXED_OPTIONS: [&str; 6] = [
    "--conf=/dev/null",
    "--keyring=/dev/null",
    "--auth_client_required=cephx",
    // By default, a client tries an unreachable monitor or a wrong key for five minutes.
    "--client_mount_timeout=10",
    // Tries all monitors at once, so that those that are down cause no delay.
    "--mon_client_hunt_parallel=0",
    // Ends a command that outlives a killed agent.
    "--rados_mon_op_timeout=60",
];
const REASON_CHARS_MAX: usize = 300;

/// The class of a [`CephError`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CephErrorKind {
    NotInstalled,
    /// The cluster did not respond. The command may still take effect.
    TimedOut,
    /// The key is wrong, or the user lacks a capability.
    Denied,
    NotFound,
    Exists,
    /// The image is open, or has snapshots or clones.
    Busy,
    NoSpace,
    Blocklisted,
    InvalidOutput,
    Other,
}

/// A failed `ceph` or `rbd` command.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{command}` failed: {reason}")]
pub struct CephError {
    pub kind: CephErrorKind,
    /// The command, without its connection options.
    pub command: String,
    /// The cause, as a clause.
    pub reason: String,
}

impl CephError {
    /// Classifies a command that exited with a failure status.
    pub fn from_exit(command: impl Into<String>, status: ExitStatus, stderr: impl AsRef<[u8]>) -> Self {
        let stderr = String::from_utf8_lossy(stderr.as_ref());
        // Both programs exit with the error number, except when `ceph` cannot connect.
        let connect_errno = stderr
            .rsplit_once("[errno ")
            .and_then(|(_, rest)| rest.split_once(']'));
        let errno = connect_errno.and_then(|(number, _)| number.parse::<i32>().ok());
        let is_connected = errno.is_none() && !stderr.contains("couldn't connect");
        let kind = match errno.or(status.code()) {
            Some(libc::EACCES) => CephErrorKind::Denied,
            Some(libc::EPERM) if errno.is_some() || stderr.contains("not permitted") => CephErrorKind::Denied,
            Some(libc::ETIMEDOUT) => CephErrorKind::TimedOut,
            Some(libc::ENOENT) if is_connected => CephErrorKind::NotFound,
            Some(libc::EEXIST) => CephErrorKind::Exists,
            Some(libc::EBUSY | libc::ENOTEMPTY) => CephErrorKind::Busy,
            Some(libc::ENOSPC | libc::EDQUOT) => CephErrorKind::NoSpace,
            Some(libc::ESHUTDOWN) => CephErrorKind::Blocklisted,
            _ => CephErrorKind::Other,
        };
        let is_key_rejected = stderr.contains("handle_auth_bad_method");
        let (kind, reason) = match kind {
            // A client whose key is rejected keeps trying until it times out.
            CephErrorKind::TimedOut | CephErrorKind::Denied if is_key_rejected => (
                CephErrorKind::Denied,
                "the monitors reject the user or key".to_owned(),
            ),
            CephErrorKind::TimedOut => (kind, "the monitors do not respond".to_owned()),
            _ if stderr.contains("server name not found") => (
                CephErrorKind::Other,
                "the name of a monitor cannot be resolved".to_owned(),
            ),
            _ => (kind, last_message(&stderr).unwrap_or_else(|| status.to_string())),
        };
        Self {
            kind,
            command: command.into(),
            reason,
        }
    }

    fn from_io(command: String, err: &io::Error, timeout: Duration) -> Self {
        let (kind, reason) = match err.kind() {
            io::ErrorKind::NotFound => (
                CephErrorKind::NotInstalled,
                "the package ceph-common is not installed".to_owned(),
            ),
            io::ErrorKind::TimedOut => (
                CephErrorKind::TimedOut,
                format!("the cluster did not respond within {} s", timeout.as_secs()),
            ),
            _ => (CephErrorKind::Other, err.to_string()),
        };
        Self {
            kind,
            command,
            reason,
        }
    }

    /// Converts this to an API error.
    pub fn to_api(&self) -> ApiError {
        ApiError::new(ErrorCode::CephFailed, self.to_string())
    }
}

impl From<CephError> for io::Error {
    fn from(error: CephError) -> Self {
        let kind = match error.kind {
            CephErrorKind::TimedOut => io::ErrorKind::TimedOut,
            CephErrorKind::Denied | CephErrorKind::Blocklisted => io::ErrorKind::PermissionDenied,
            CephErrorKind::NotFound => io::ErrorKind::NotFound,
            CephErrorKind::Exists => io::ErrorKind::AlreadyExists,
            CephErrorKind::Busy => io::ErrorKind::ResourceBusy,
            CephErrorKind::NoSpace => io::ErrorKind::StorageFull,
            CephErrorKind::InvalidOutput => io::ErrorKind::InvalidData,
            CephErrorKind::NotInstalled | CephErrorKind::Other => io::ErrorKind::Other,
        };
        Self::new(kind, error)
    }
}

/// Returns the last line that is not one of the library's log lines, which start with a date.
fn last_message(stderr: &str) -> Option<String> {
    let mut lines = stderr.split(['\n', '\r']).map(str::trim);
    let line = lines.rfind(|line| line.starts_with(|first: char| !first.is_ascii_digit()))?;
    Some(
        line.chars()
            .filter(|c| !c.is_control())
            .take(REASON_CHARS_MAX)
            .collect(),
    )
}

/// A `ceph` or `rbd` command that is ready to run.
#[derive(Debug)]
#[must_use]
pub struct CephCommand {
    command: Command,
    description: String,
    timeout: Duration,
}

impl CephCommand {
    pub(super) fn new(
        program: &str,
        pool: &CephPool,
        args: impl IntoIterator<Item = impl AsRef<OsStr>>,
    ) -> Self {
        let monitors: Vec<String> = pool.monitors.iter().map(ToString::to_string).collect();
        let mut command = Command::new(find_program(program).unwrap_or_else(|| program.into()));
        command
            .env_remove("CEPH_ARGS")
            .env_remove("CEPH_KEYRING")
            .env("LC_ALL", "C")
            .stdin(Stdio::null())
            .args(FIXED_OPTIONS)
            .arg(format!("--mon_host={}", monitors.join(",")))
            .args(["--id", &pool.user, "--keyfile"])
            .arg(&pool.key_file);
        let mut description = program.to_owned();
        for arg in args {
            description.push(' ');
            description.push_str(&arg.as_ref().to_string_lossy());
            command.arg(arg);
        }
        Self {
            command,
            description,
            timeout: DEFAULT_TIMEOUT,
        }
    }

    /// Sets the time after which the program is killed.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Runs the command and returns its standard output. Blocks.
    pub fn run(mut self) -> Result<Vec<u8>, CephError> {
        let output = output_within(&mut self.command, self.timeout);
        stdout_of(self.description, self.timeout, output)
    }

    /// Runs the command with `--format json` and parses its output. Blocks.
    pub fn json<T: DeserializeOwned>(mut self) -> Result<T, CephError> {
        self.command.args(["--format", "json"]);
        let description = self.description.clone();
        parse_json(description, &self.run()?)
    }

    /// Like [`run`](Self::run). Dropping the future kills the program.
    pub async fn run_async(self) -> Result<Vec<u8>, CephError> {
        let mut command = tokio::process::Command::from(self.command);
        let output = tokio::time::timeout(self.timeout, command.kill_on_drop(true).output()).await;
        let output = output.unwrap_or_else(|elapsed| Err(elapsed.into()));
        stdout_of(self.description, self.timeout, output)
    }

    /// Like [`json`](Self::json). Dropping the future kills the program.
    pub async fn json_async<T: DeserializeOwned>(mut self) -> Result<T, CephError> {
        self.command.args(["--format", "json"]);
        let description = self.description.clone();
        parse_json(description, &self.run_async().await?)
    }

    /// Returns the command for a caller that streams its data and enforces a deadline of its own.
    pub fn into_command(self) -> Command {
        self.command
    }
}

fn stdout_of(command: String, timeout: Duration, output: io::Result<Output>) -> Result<Vec<u8>, CephError> {
    match output {
        Ok(output) if output.status.success() => Ok(output.stdout),
        Ok(output) => Err(CephError::from_exit(command, output.status, output.stderr)),
        Err(err) => Err(CephError::from_io(command, &err, timeout)),
    }
}

fn parse_json<T: DeserializeOwned>(command: String, stdout: &[u8]) -> Result<T, CephError> {
    serde_json::from_slice(stdout).map_err(|error| CephError {
        kind: CephErrorKind::InvalidOutput,
        command,
        reason: format!("its output cannot be parsed: {error}"),
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;

    use super::*;

    #[test]
    fn failures_are_classified_by_error_number() {
        let rejected = "2026-01-01T10:07:55.909+0000 7fcb -1 monclient(hunting): handle_auth_bad_method server \
                        allowed_methods [2] but i only support [2]\n";
        let timed_out = "[errno 110] RADOS timed out (error connecting to the cluster)\n";
        let missing =
            "rbd: error opening image a: (2) No such file or directory\n2026-01-01 -1 librbd: closing\n";
        for (code, stderr, kind, reason) in [
            (1, timed_out.to_owned(), CephErrorKind::TimedOut, "do not respond"),
            (
                1,
                format!("{rejected}{timed_out}"),
                CephErrorKind::Denied,
                "reject the user or key",
            ),
            (
                13,
                "Error EACCES: access denied".to_owned(),
                CephErrorKind::Denied,
                "access denied",
            ),
            (
                1,
                "rbd: create error: (1) Operation not permitted".to_owned(),
                CephErrorKind::Denied,
                "create",
            ),
            (
                2,
                missing.to_owned(),
                CephErrorKind::NotFound,
                "error opening image a",
            ),
            // A failure to connect must never pass for a missing image.
            (
                1,
                "[errno 2] RADOS object not found".to_owned(),
                CephErrorKind::Other,
                "errno 2",
            ),
            (
                2,
                "rbd: couldn't connect to the cluster!".to_owned(),
                CephErrorKind::Other,
                "connect",
            ),
            (1, String::new(), CephErrorKind::Other, "exit status: 1"),
        ] {
            let error = CephError::from_exit("rbd info", ExitStatus::from_raw(code << 8), &stderr);
            assert_eq!(error.kind, kind, "{stderr}");
            assert!(error.reason.contains(reason), "{error}");
        }
    }
}
