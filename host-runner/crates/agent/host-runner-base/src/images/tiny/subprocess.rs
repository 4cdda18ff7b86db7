//! Runs the external programs of the Tiny Linux build, each with a timeout.

use std::ffi::OsStr;
use std::io;
use std::path::Path;
use std::process::{Output, Stdio};
use std::time::Duration;

use tokio::process::Command;

use super::BuildTinyError;

/// Maximum number of stderr bytes quoted in an error.
const STDERR_TAIL_BYTES: usize = 600;

/// A command with a timeout and remedies for its failures.
pub(super) struct BuildCommand {
    name: &'static str,
    command: Command,
    timeout: Duration,
    missing_remedy: &'static str,
    failure_remedy: &'static str,
}

impl BuildCommand {
    pub(super) fn new(name: &'static str, timeout: Duration) -> Self {
        let mut command = Command::new(name);
        command
            .env("LC_ALL", "C")
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        Self {
            name,
            command,
            timeout,
            missing_remedy: "Tiny Linux is built from Debian or Ubuntu packages; on other distributions, copy STATE/images from a Debian or Ubuntu host",
            failure_remedy: "see the program's error output for the cause",
        }
    }

    pub(super) fn args<S: AsRef<OsStr>>(mut self, args: impl IntoIterator<Item = S>) -> Self {
        self.command.args(args);
        self
    }

    /// Looks the program up in these directories, in `PATH` syntax.
    pub(super) fn search_path(mut self, path: &OsStr) -> Self {
        self.command.env("PATH", path);
        self
    }

    pub(super) fn proxy(mut self, proxy: &http_client::FallbackProxy) -> Self {
        self.command
            .env("http_proxy", &proxy.url)
            .env("https_proxy", &proxy.url)
            .env("no_proxy", &proxy.no_proxy);
        self
    }

    pub(super) fn current_dir(mut self, dir: &Path) -> Self {
        self.command.current_dir(dir);
        self
    }

    /// Sets the remedy to report if the program is not installed.
    pub(super) fn remedy_if_missing(mut self, remedy: &'static str) -> Self {
        self.missing_remedy = remedy;
        self
    }

    /// Sets the remedy to report if the program fails.
    pub(super) fn remedy_if_failed(mut self, remedy: &'static str) -> Self {
        self.failure_remedy = remedy;
        self
    }

    fn command_line(&self) -> String {
        let command = self.command.as_std();
        std::iter::once(command.get_program())
            .chain(command.get_args())
            .map(OsStr::to_string_lossy)
            .collect::<Vec<_>>()
            .join(" ")
    }

    /// Runs the program and returns its output, regardless of the exit status. The program is killed on
    /// timeout or if the future is dropped.
    pub(super) async fn output(mut self) -> Result<Output, BuildTinyError> {
        match tokio::time::timeout(self.timeout, self.command.output()).await {
            Ok(Ok(output)) => Ok(output),
            Ok(Err(err)) if err.kind() == io::ErrorKind::NotFound => Err(BuildTinyError::ProgramNotFound {
                program: self.name,
                remedy: self.missing_remedy,
            }),
            Ok(Err(err)) => Err(BuildTinyError::SpawnFailed {
                program: self.name.to_owned(),
                err,
            }),
            Err(_) => Err(BuildTinyError::TimedOut {
                command: self.command_line(),
                timeout_s: self.timeout.as_secs(),
            }),
        }
    }

    /// Runs the program and returns its stdout. Fails unless it exits successfully.
    pub(super) async fn stdout(self) -> Result<Vec<u8>, BuildTinyError> {
        let (command, remedy) = (self.command_line(), self.failure_remedy);
        let output = self.output().await?;
        if output.status.success() {
            return Ok(output.stdout);
        }
        Err(BuildTinyError::CommandFailed {
            command,
            stderr: stderr_tail(&output.stderr),
            remedy,
        })
    }
}

/// Returns the tail of stderr as a single line.
fn stderr_tail(stderr: &[u8]) -> String {
    let start = stderr.len().saturating_sub(STDERR_TAIL_BYTES);
    let text = String::from_utf8_lossy(stderr.get(start..).unwrap_or_default()).into_owned();
    let lines: Vec<&str> = text
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .collect();
    if lines.is_empty() {
        "no error output".to_owned()
    } else {
        lines.join("; ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sh(script: &str) -> BuildCommand {
        BuildCommand::new("sh", Duration::from_secs(20)).args(["-c", script])
    }

    #[tokio::test]
    async fn failure_includes_stderr() {
        let err = sh("echo E: no such thing >&2; exit 3")
            .remedy_if_failed("do this")
            .stdout()
            .await
            .unwrap_err();
        assert!(err.to_string().ends_with("failed: E: no such thing"), "{err}");
        assert_eq!(err.remedy(), Some("do this"));
    }

    #[tokio::test]
    async fn missing_program_error_has_name_and_remedy() {
        let err = BuildCommand::new("no-such-program-here", Duration::from_secs(20))
            .remedy_if_missing("install it")
            .stdout()
            .await
            .unwrap_err();
        assert!(err.to_string().contains("no-such-program-here"));
        assert_eq!(err.remedy(), Some("install it"));
    }

    #[tokio::test]
    async fn hanging_program_times_out() {
        let hanging =
            BuildCommand::new("sh", Duration::from_millis(50)).args(["-c", "read -r line </dev/zero"]);
        assert!(matches!(
            hanging.stdout().await,
            Err(BuildTinyError::TimedOut { .. })
        ));
    }
}
