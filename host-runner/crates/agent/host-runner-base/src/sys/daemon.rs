//! Supervises helper daemons, such as HAProxy, etcd and dnsmasq, that must outlive the agent.
//!
//! The agent keeps no handle to a daemon: it finds the process through a file each time, so a restarted or
//! upgraded agent adopts it. The names and contents of those files must therefore not change. The owner of a
//! daemon restarts it from its reconciliation loop.

use std::fs::{self, File, TryLockError};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::process::Command;

use crate::sys::fs::{FileError, file_error};
use crate::sys::lockfile;
use crate::sys::process_stat::has_file_open;

const LOG_LINE_CHARS_MAX: usize = 300;

/// Handle to a helper daemon, which need not be running.
#[derive(Debug, Clone)]
pub struct Daemon<L = HeldLock>(L);

/// A way to find a daemon's process without mistaking another that has reused its PID.
pub trait Locator {
    /// Time between `SIGTERM` and `SIGKILL`.
    const STOP_TIMEOUT: Duration;
    const EXIT_POLL_INTERVAL: Duration;

    fn pid(&self) -> Option<Pid>;

    fn is_running(&self) -> bool {
        self.pid().is_some()
    }
}

/// A file that the daemon keeps locked for as long as it runs, like a guest. It also records the PID.
#[derive(Debug, Clone)]
pub struct HeldLock(PathBuf);

impl Locator for HeldLock {
    const STOP_TIMEOUT: Duration = Duration::from_secs(5);
    const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(20);

    fn pid(&self) -> Option<Pid> {
        if !self.is_running() {
            return None;
        }
        let text = fs::read_to_string(&self.0).ok()?;
        let digits = text
            .find(|letter: char| !letter.is_ascii_digit())
            .unwrap_or(text.len());
        let recorded = text.get(..digits)?.parse().ok();
        let has_lock_open =
            |pid: &u32| *pid != std::process::id() && has_file_open(*pid, &self.0) == Some(true);
        // Fall back to a scan: the agent may have been killed between spawning the daemon and recording its
        // PID.
        let pid = recorded
            .filter(has_lock_open)
            .or_else(|| all_pids().find(has_lock_open))?;
        Pid::from_raw(i32::try_from(pid).ok()?)
    }

    fn is_running(&self) -> bool {
        lockfile::is_held(&self.0).unwrap_or(false)
    }
}

/// The PID file of a program that daemonizes itself and closes inherited descriptors, so it cannot hold a
/// lock.
#[derive(Debug, Clone)]
pub struct PidFile {
    path: PathBuf,
    argument: String,
}

impl Locator for PidFile {
    const STOP_TIMEOUT: Duration = Duration::from_secs(2);
    const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(5);

    fn pid(&self) -> Option<Pid> {
        let text = fs::read_to_string(&self.path).ok()?;
        let pid = Pid::from_raw(i32::try_from(text.trim().parse::<u32>().ok()?).ok()?)?;
        cmdline(pid)?.contains(&self.argument).then_some(pid)
    }
}

impl<L: Locator> Daemon<L> {
    pub fn is_running(&self) -> bool {
        self.0.is_running()
    }

    /// Returns the PID, or `None` if the daemon is not running.
    pub fn pid(&self) -> Option<Pid> {
        self.0.pid()
    }

    /// Returns the command line, or `None` if the daemon is not running.
    pub fn cmdline(&self) -> Option<Vec<String>> {
        cmdline(self.pid()?)
    }

    /// Sends a signal if the daemon is running.
    pub fn signal(&self, signal: Signal) {
        if let Some(pid) = self.pid() {
            let _already_exited = kill_process(pid, signal);
        }
    }

    /// Sends `SIGTERM`, then `SIGKILL` after [`Locator::STOP_TIMEOUT`]. Does nothing if the daemon is not
    /// running.
    pub async fn stop(&self) {
        let Some(pid) = self.pid() else { return };
        // The process may have exited in the meantime.
        let _signalled = kill_process(pid, Signal::TERM);
        let exited = async {
            while self.is_running() {
                tokio::time::sleep(L::EXIT_POLL_INTERVAL).await;
            }
        };
        if tokio::time::timeout(L::STOP_TIMEOUT, exited).await.is_err() {
            self.signal(Signal::KILL);
        }
    }
}

impl Daemon<PidFile> {
    /// Returns a handle to the daemon that writes its PID to `path` and has `argument` on its command line.
    pub fn from_pid_file(path: PathBuf, argument: String) -> Self {
        Self(PidFile { path, argument })
    }
}

impl Daemon {
    /// Returns a handle to the daemon that holds this lock file.
    pub fn from_lock_file(path: PathBuf) -> Self {
        Self(HeldLock(path))
    }

    /// Spawns `command` with the locked file as its standard input.
    ///
    /// # Errors
    /// Fails if the daemon is already running or cannot be spawned.
    pub fn start(&self, mut command: Command) -> io::Result<()> {
        let HeldLock(lock_path) = &self.0;
        let mut pid_file = File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(lock_path)?;
        // The daemon gets a read-only descriptor: HAProxy writes a character to it on every reload, which
        // would corrupt the recorded PID.
        let lock = File::open(lock_path)?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => io::Error::from(io::ErrorKind::ResourceBusy),
            TryLockError::Error(error) => error,
        })?;
        let child = command
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .stdin(Stdio::from(lock))
            .stdout(Stdio::null())
            .spawn()?;
        pid_file.set_len(0)?;
        write!(pid_file, "{}", child.id().unwrap_or_default())
    }
}

/// Returns a command that appends its standard error to `log` and runs in its own session, out of reach of
/// signals to the agent. The caller adds the program as the first argument.
pub fn detached_command(log: &Path) -> Result<Command, FileError> {
    let log_file = File::options().append(true).create(true).mode(0o600).open(log);
    let mut command = Command::new("setsid");
    command
        .current_dir("/")
        .stderr(log_file.map_err(file_error("open", log))?);
    Ok(command)
}

/// Returns the last line of a daemon's log, shortened and without control characters.
pub fn last_log_line(log: &Path) -> Option<String> {
    let text = fs::read_to_string(log).ok()?;
    let printable = text.lines().last()?.chars().filter(|c| !c.is_control());
    Some(printable.take(LOG_LINE_CHARS_MAX).collect())
}

fn cmdline(pid: Pid) -> Option<Vec<String>> {
    let line = fs::read_to_string(format!("/proc/{}/cmdline", pid.as_raw_nonzero())).ok()?;
    let arguments = line.trim_end_matches('\0').split('\0');
    Some(arguments.map(str::to_owned).collect())
}

fn all_pids() -> impl Iterator<Item = u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::os::unix::process::ExitStatusExt as _;

    use super::*;

    fn sleep_command() -> Command {
        let mut command = Command::new("sleep");
        command.arg("600");
        command
    }

    #[tokio::test]
    async fn daemon_is_found_by_lock_file_and_stops() {
        let dir = tempfile::tempdir().unwrap();
        let lock_path = dir.path().join("lock");
        let daemon = Daemon::from_lock_file(lock_path.clone());
        assert!(!daemon.is_running() && daemon.cmdline().is_none());
        let mut writes_to_stdin = Command::new("sh");
        writes_to_stdin.args(["-c", "echo more >&0 2> /dev/null; exec sleep 600"]);
        daemon.start(writes_to_stdin).unwrap();
        let pid = daemon.pid().unwrap().as_raw_nonzero().to_string();
        assert!(
            daemon.start(sleep_command()).is_err(),
            "the daemon is already running"
        );
        while daemon.cmdline().unwrap() != ["sleep", "600"] {
            tokio::time::sleep(HeldLock::EXIT_POLL_INTERVAL).await;
        }
        assert_eq!(
            fs::read_to_string(&lock_path).unwrap(),
            pid,
            "the lock file contains only the PID"
        );
        assert_eq!(
            Daemon::from_lock_file(lock_path.clone()).cmdline().unwrap(),
            ["sleep", "600"]
        );
        fs::write(&lock_path, "").unwrap();
        assert!(
            daemon.pid().is_some(),
            "the daemon is found without a recorded PID"
        );
        daemon.stop().await;
        assert!(!daemon.is_running());
    }

    /// Spells out what released agents leave behind instead of calling `start`, which may change.
    #[tokio::test]
    async fn daemon_of_a_released_agent_is_adopted() {
        let dir = tempfile::tempdir().unwrap();
        let lock_path = dir.path().join("lock");
        fs::write(&lock_path, "").unwrap();
        let lock = File::open(&lock_path).unwrap();
        lock.lock().unwrap();
        let mut child = sleep_command().stdin(lock).kill_on_drop(true).spawn().unwrap();
        let pid = child.id().unwrap().to_string();
        fs::write(&lock_path, &pid).unwrap();

        let daemon = Daemon::from_lock_file(lock_path);
        assert_eq!(daemon.pid().unwrap().to_string(), pid);
        let refusal = daemon.start(sleep_command()).unwrap_err();
        assert_eq!(refusal.kind(), io::ErrorKind::ResourceBusy);
        daemon.stop().await;
        assert_eq!(child.wait().await.unwrap().signal(), Some(libc::SIGTERM));
    }

    #[tokio::test(start_paused = true)]
    async fn daemon_that_ignores_sigterm_is_killed_after_the_timeout() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("pid");
        let mut child = std::process::Command::new("sh")
            .args(["-c", "trap '' TERM; echo; read line", "stubborn"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        child.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
        fs::write(&path, child.id().to_string()).unwrap();
        let stale = Daemon::from_pid_file(path.clone(), "other".to_owned());
        assert!(!stale.is_running(), "another program has reused the PID");

        let started = tokio::time::Instant::now();
        Daemon::from_pid_file(path, "stubborn".to_owned()).stop().await;
        assert_eq!(started.elapsed().as_secs(), PidFile::STOP_TIMEOUT.as_secs());
        assert_eq!(child.wait().unwrap().signal(), Some(libc::SIGKILL));
    }
}
