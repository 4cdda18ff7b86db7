//! A running restic process, with a watchdog for repositories that stop responding.

use std::ffi::OsString;
use std::io;
use std::path::PathBuf;
use std::pin::pin;
use std::process::Stdio;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, ChildStderr, Command};
use tokio::task::JoinHandle;

use super::BackupError;
use super::diagnostics::ResticDiagnostics;
use super::proxy::ResticProxy;
use super::remote::ResticSettings;
use crate::hypervisor::kill_on_agent_exit;

/// How long restic may go without any I/O. Access to an unreachable network share blocks forever.
const STALL_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// How one process reaches a repository. It must outlive the process.
pub enum RepositoryAccess {
    Directory(PathBuf),
    Proxy(ResticProxy),
    Remote(ResticSettings),
}

impl RepositoryAccess {
    /// Returns the location of the repository, in restic's syntax.
    pub fn url(&self) -> OsString {
        match self {
            Self::Directory(dir) => dir.into(),
            Self::Proxy(proxy) => (&proxy.url).into(),
            Self::Remote(settings) => (&settings.url).into(),
        }
    }

    fn take_failed_read(&self) -> Option<BackupError> {
        match self {
            Self::Proxy(proxy) => proxy.failed_reads.take_one(),
            Self::Directory(_) | Self::Remote(_) => None,
        }
    }

    fn secret(&self) -> Option<String> {
        match self {
            Self::Proxy(proxy) => Some(proxy.secret.clone()),
            Self::Directory(_) | Self::Remote(_) => None,
        }
    }
}

/// A restic process. Dropping it kills the process.
pub struct ResticProcess {
    child: Child,
    diagnostics: JoinHandle<ResticDiagnostics>,
    repositories: Vec<RepositoryAccess>,
}

impl ResticProcess {
    pub fn spawn(mut command: Command, repositories: Vec<RepositoryAccess>) -> Result<Self, BackupError> {
        command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        kill_on_agent_exit(&mut command);
        let mut child = command.spawn().map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => BackupError::ResticNotInstalled,
            _ => io_failure(&error),
        })?;
        let stderr = child.stderr.take().ok_or_else(missing_pipe)?;
        let secrets = repositories.iter().filter_map(RepositoryAccess::secret).collect();
        Ok(Self {
            child,
            diagnostics: tokio::spawn(read_diagnostics(stderr, secrets)),
            repositories,
        })
    }

    /// Passes each line of standard output to `on_line`, until the output ends.
    pub async fn read_lines(&mut self, mut on_line: impl FnMut(&str)) -> Result<(), BackupError> {
        let stdout = self.child.stdout.take().ok_or_else(missing_pipe)?;
        let mut lines = BufReader::new(stdout).lines();
        while let Some(line) =
            (self.unless_stalled(lines.next_line()).await?).map_err(|error| io_failure(&error))?
        {
            on_line(&line);
        }
        Ok(())
    }

    /// Waits for `work` as long as restic makes progress. Many restic commands print nothing for hours, so
    /// progress is measured by the I/O counters of the process.
    async fn unless_stalled<T>(&self, work: impl Future<Output = T>) -> Result<T, BackupError> {
        let (mut work, mut previous) = (pin!(work), None);
        loop {
            if let Ok(result) = tokio::time::timeout(STALL_TIMEOUT, &mut work).await {
                return Ok(result);
            }
            let counters = self.child.id().and_then(io_counters);
            if counters == previous {
                return Err(BackupError::TargetUnresponsive);
            }
            previous = counters;
        }
    }

    /// Waits for restic to exit, and returns the diagnostics if it failed.
    ///
    /// # Errors
    /// Fails with the cause if restic has failed after a gateway could not read a file for it. Its own conclusions
    /// about the repository are then unfounded.
    pub async fn wait(mut self) -> Result<Option<ResticDiagnostics>, BackupError> {
        let status = self.child.wait().await.map_err(|error| io_failure(&error))?;
        if status.success() {
            return Ok(None);
        }

        if let Some(error) = self
            .repositories
            .iter()
            .find_map(RepositoryAccess::take_failed_read)
        {
            return Err(error);
        }
        Ok(Some(self.diagnostics.await.unwrap_or_default()))
    }

    /// Waits for restic to exit, and turns a failure into an error with restic's reason.
    pub async fn wait_for_success(self) -> Result<(), BackupError> {
        let failure = self.wait().await?;
        failure.map_or(Ok(()), |failure| Err(BackupError::restic(&failure)))
    }
}

async fn read_diagnostics(stderr: ChildStderr, secrets: Vec<String>) -> ResticDiagnostics {
    let mut diagnostics = ResticDiagnostics::default();
    let mut lines = BufReader::new(stderr).split(b'\n');
    while let Ok(Some(line)) = lines.next_segment().await {
        let line = String::from_utf8_lossy(&line).into_owned();
        // restic prints the repository's URL, which contains the proxy's secret.
        diagnostics.push(
            &secrets
                .iter()
                .fold(line, |line, secret| line.replace(secret, "…")),
        );
    }
    diagnostics
}

fn io_counters(pid: u32) -> Option<String> {
    std::fs::read_to_string(format!("/proc/{pid}/io")).ok()
}

fn io_failure(error: &io::Error) -> BackupError {
    BackupError::Restic {
        reason: error.to_string(),
    }
}

fn missing_pipe() -> BackupError {
    io_failure(&io::ErrorKind::BrokenPipe.into())
}
