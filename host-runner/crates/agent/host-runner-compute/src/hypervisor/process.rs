//! Spawns, adopts, monitors and kills hypervisor processes.
//!
//! A file lock, not a PID, determines whether a guest is running. The hypervisor inherits the locked file as
//! its standard input and holds the lock until it exits, regardless of agent restarts, lost sockets or PID
//! reuse.

use std::ffi::OsString;
use std::fs::{File, TryLockError};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{ExitStatus, Stdio};

use api::HypervisorKind;
use rustix::fd::OwnedFd;
use rustix::io::FdFlags;
use rustix::process::{Pid, PidfdFlags, Signal};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::process::{Child, Command};

use crate::hypervisor::cgroups::GuestCgroup;
use crate::hypervisor::{HypervisorError, LOG_BYTES_MAX};
use crate::sys::arm_cores::GuestCores;
use crate::sys::fs::{file_error, remove_file_if_exists};
use crate::sys::lockfile;

/// Read limit for lock files and process command lines.
const READ_BYTES_MAX: u64 = 64 * 1024;

/// Size above which a hypervisor's log is truncated at the next check.
const STDERR_BYTES_MAX: u64 = 1024 * 1024;

/// A process referenced by a pidfd, which is immune to PID reuse.
#[derive(Debug)]
pub struct ProcessHandle {
    pid: u32,
    pidfd: AsyncFd<OwnedFd>,
    /// Set if this agent spawned the process.
    child: Option<Child>,
}

impl ProcessHandle {
    /// Opens a handle to a running process.
    pub fn open(pid: u32) -> io::Result<Self> {
        let raw_pid = i32::try_from(pid)
            .ok()
            .and_then(Pid::from_raw)
            .ok_or(io::ErrorKind::InvalidInput)?;
        let pidfd = rustix::process::pidfd_open(raw_pid, PidfdFlags::NONBLOCK)?;
        Ok(Self {
            pid,
            pidfd: register_fd(pidfd)?,
            child: None,
        })
    }

    /// Returns the PID.
    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// Returns whether the process has exited.
    pub fn has_exited(&self) -> bool {
        use rustix::event::{PollFd, PollFlags, Timespec, poll};
        let mut fds = [PollFd::new(self.pidfd.get_ref(), PollFlags::IN)];
        let no_wait = Timespec {
            tv_sec: 0,
            tv_nsec: 0,
        };
        poll(&mut fds, Some(&no_wait)).is_ok_and(|ready| ready > 0)
    }

    /// Waits for the process to exit. Cancel-safe.
    pub async fn exited(&self) {
        // A failed poll does not imply an exit. Callers always wait on something else as well.
        if self.pidfd.readable().await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Sends `SIGKILL`.
    pub fn kill(&self) -> io::Result<()> {
        match rustix::process::pidfd_send_signal(self.pidfd.get_ref(), Signal::KILL) {
            Ok(()) | Err(rustix::io::Errno::SRCH) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Describes how the process exited. Only the parent can obtain the exit status.
    pub fn exit_description(&mut self) -> String {
        let status = self
            .child
            .as_mut()
            .and_then(|child| child.try_wait().ok().flatten());
        status.map_or_else(|| "cause unknown".to_owned(), describe_exit_status)
    }
}

#[expect(unsafe_code, reason = "tokio requires a guarantee that `OwnedFd` provides")]
fn register_fd(descriptor: OwnedFd) -> io::Result<AsyncFd<OwnedFd>> {
    // SAFETY: an `OwnedFd` refers to the same open descriptor for its entire lifetime, and `AsyncFd`
    // deregisters it before dropping it.
    Ok(unsafe { AsyncFd::register_with_interest(descriptor, Interest::READABLE) }?)
}

fn describe_exit_status(status: ExitStatus) -> String {
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("exit code {code}"),
        (None, Some(9)) => "killed by signal 9, SIGKILL".to_owned(),
        (None, Some(signal)) => format!("terminated by signal {signal}"),
        (None, None) => "no exit code".to_owned(),
    }
}

/// Returns whether any process holds the lock. A missing file counts as unlocked.
pub fn is_locked(path: &Path) -> Result<bool, HypervisorError> {
    match lockfile::is_held(path) {
        Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(false),
        result => result.map_err(|err| file_error("lock", path)(err).into()),
    }
}

/// Returns the PID recorded in the lock file, if any.
pub fn recorded_pid(path: &Path) -> Option<u32> {
    read_capped(path).ok()?.trim().parse().ok()
}

/// Returns whether the process's command line contains the given argument.
pub fn has_argument(pid: u32, expected: &str) -> bool {
    read_capped(Path::new(&format!("/proc/{pid}/cmdline")))
        .is_ok_and(|line| line.split('\0').any(|argument| argument == expected))
}

fn read_capped(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    File::open(path)?.take(READ_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Clears the PID in the lock file to record that this launch has not spawned a process yet.
pub fn clear_recorded_pid(path: &Path) -> Result<(), HypervisorError> {
    let file = File::options()
        .write(true)
        .open(path)
        .map_err(file_error("open", path))?;
    Ok(file.set_len(0).map_err(file_error("truncate", path))?)
}

/// Parameters for spawning a hypervisor or helper process.
#[derive(Debug)]
pub struct SpawnOptions<'a> {
    /// Hypervisor to name in errors.
    pub hypervisor: HypervisorKind,
    /// Path of the executable, or a name to look up in `PATH`.
    pub path: &'a Path,
    /// Command-line arguments.
    pub arguments: &'a [OsString],
    /// Working directory.
    pub working_dir: &'a Path,
    /// Log file for standard error. An existing file is replaced.
    pub stderr: &'a Path,
    /// The cgroup to run in.
    pub cgroup: &'a GuestCgroup,
    /// Whether to turn off transparent huge pages for the process.
    pub forbids_huge_pages: bool,
}

/// Like [`spawn_detached`], but the child also holds the lock at `lock_path`, where its PID is recorded.
pub fn spawn_with_lock(
    options: &SpawnOptions<'_>,
    lock_path: &Path,
    inherited_fds: Vec<OwnedFd>,
) -> Result<ProcessHandle, HypervisorError> {
    let lock = File::options()
        .read(true)
        .write(true)
        .open(lock_path)
        .map_err(file_error("open", lock_path))?;
    lock.try_lock().map_err(|err| match err {
        TryLockError::WouldBlock => HypervisorError::LockHolderNotFound {
            path: lock_path.to_owned(),
        },
        TryLockError::Error(err) => file_error("lock", lock_path)(err).into(),
    })?;
    let mut pid_file = lock.try_clone().map_err(file_error("duplicate", lock_path))?;
    let process = spawn_detached(options, Stdio::from(lock), inherited_fds)?;
    pid_file
        .set_len(0)
        .and_then(|()| pid_file.write_all(process.pid().to_string().as_bytes()))
        .map_err(file_error("write", lock_path))?;
    Ok(process)
}

/// Spawns a process in its own session, so that it survives the agent and the agent's terminal. The child
/// inherits `inherited_fds` under the same numbers.
pub fn spawn_detached(
    options: &SpawnOptions<'_>,
    stdin: Stdio,
    inherited_fds: Vec<OwnedFd>,
) -> Result<ProcessHandle, HypervisorError> {
    spawn_with_output(options, stdin, Stdio::null(), inherited_fds)
}

/// Like [`spawn_detached`], but the child also has a standard output.
pub fn spawn_with_output(
    options: &SpawnOptions<'_>,
    stdin: Stdio,
    stdout: Stdio,
    inherited_fds: Vec<OwnedFd>,
) -> Result<ProcessHandle, HypervisorError> {
    let (stderr_path, program) = (options.stderr, options.path);
    // Replace the old log. Append mode lets the new one be truncated while the child has it open.
    remove_file_if_exists(stderr_path)?;
    let stderr = File::options()
        .append(true)
        .create(true)
        .mode(0o600)
        .open(stderr_path)
        .map_err(file_error("create", stderr_path))?;
    let mut command = Command::new(program);
    command
        .args(options.arguments)
        .current_dir(options.working_dir)
        .env_clear()
        .env("PATH", std::env::var_os("PATH").unwrap_or_default())
        .stdin(stdin)
        .stdout(stdout)
        .stderr(Stdio::from(stderr));
    configure_pre_exec(&mut command, options, inherited_fds);
    let child = command.spawn().map_err(|err| HypervisorError::Spawn {
        hypervisor: options.hypervisor,
        program: program.display().to_string(),
        err,
    })?;
    let exited_early = || HypervisorError::ExitedDuringStartup {
        hypervisor: options.hypervisor,
        exit_status: "immediately after being spawned".into(),
        log: String::new(),
    };
    let pid = child.id().ok_or_else(exited_early)?;
    let mut process = ProcessHandle::open(pid).map_err(|_| exited_early())?;
    process.child = Some(child);
    if !options.cgroup.contains(pid) {
        tracing::warn!(pid, program = %program.display(), "guest process is outside its cgroup");
    }
    Ok(process)
}

#[expect(
    unsafe_code,
    reason = "std has no safe way to start a session, join cgroups or keep descriptors between fork and exec"
)]
fn configure_pre_exec(command: &mut Command, options: &SpawnOptions<'_>, inherited: Vec<OwnedFd>) {
    let (cgroup_procs, forbids_huge_pages) = (options.cgroup.open_procs_files(), options.forbids_huge_pages);
    let cores = GuestCores::detect().map(|cores| cores.cpu_set());
    // SAFETY: the closure runs between fork and exec, where only async-signal-safe calls are allowed.
    // `setsid`, `prctl`, `write`, `sched_setaffinity` and `fcntl` qualify: rustix issues the system calls directly,
    // without locking or allocating, and its error is a plain integer.
    unsafe {
        command.pre_exec(move || {
            rustix::process::setsid()?;
            if forbids_huge_pages {
                rustix::thread::disable_transparent_huge_pages(true)?;
            }
            for cgroup in &cgroup_procs {
                // The parent checks the result, since it can log a failure.
                let _checked_by_parent = rustix::io::write(cgroup, b"0");
            }
            if let Some(cores) = &cores {
                rustix::thread::sched_setaffinity(None, cores)?;
            }
            for inherited in &inherited {
                // Clear close-on-exec only in this child, so that other children of the agent do not inherit
                // the descriptor.
                rustix::io::fcntl_setfd(inherited, FdFlags::empty())?;
            }
            Ok(())
        });
    }
}

/// Truncates a log larger than [`STDERR_BYTES_MAX`]. A guest can make its hypervisor log without limit, and
/// the runtime directory is usually in memory.
pub fn cap_log(path: &Path) {
    let is_oversized = std::fs::metadata(path).is_ok_and(|metadata| metadata.len() > STDERR_BYTES_MAX);
    if is_oversized
        && let Err(error) = File::options()
            .write(true)
            .open(path)
            .and_then(|file| file.set_len(0))
    {
        tracing::warn!(%error, path = %path.display(), "cannot truncate oversized log");
    }
}

/// Appends a line to a process's log, on a best-effort basis.
pub fn append_to_log(path: &Path, line: &str) {
    let appended = File::options()
        .append(true)
        .open(path)
        .and_then(|mut file| writeln!(file, "{line}"));
    if let Err(error) = appended {
        tracing::debug!(%error, path = %path.display(), line, "cannot append to log");
    }
}

/// Returns up to the last [`LOG_BYTES_MAX`] bytes of a file, without control characters. Empty if the file is
/// missing.
pub fn tail(path: &Path) -> String {
    let read = || -> io::Result<Vec<u8>> {
        let mut file = File::open(path)?;
        let length = file.seek(SeekFrom::End(0))?;
        let limit = u64::try_from(LOG_BYTES_MAX).unwrap_or(u64::MAX);
        file.seek(SeekFrom::Start(length.saturating_sub(limit)))?;
        let mut bytes = Vec::new();
        file.take(limit).read_to_end(&mut bytes)?;
        Ok(bytes)
    };
    sanitize(&read().unwrap_or_default())
}

/// Arranges for the child to be killed when the agent exits, even if the agent is killed.
#[expect(
    unsafe_code,
    reason = "std has no safe way to set the parent death signal between fork and exec"
)]
pub fn kill_on_agent_exit(command: &mut Command) {
    // SAFETY: the closure runs between fork and exec, where only async-signal-safe calls are allowed. rustix
    // issues its single system call directly, without locking or allocating, and the error is a plain
    // integer.
    unsafe {
        command.pre_exec(|| {
            Ok(rustix::process::set_parent_process_death_signal(Some(
                Signal::KILL,
            ))?)
        });
    }
}

/// Converts untrusted bytes to trimmed text without control characters other than newlines and tabs.
pub fn sanitize(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes)
        .chars()
        .filter(|c| *c == '\n' || *c == '\t' || !c.is_control())
        .collect::<String>()
        .trim()
        .to_owned()
}

/// Spawns an idle process that stands in for a hypervisor.
#[cfg(test)]
pub fn spawn_for_test() -> io::Result<ProcessHandle> {
    let child = Command::new("sleep").arg("600").kill_on_drop(true).spawn()?;
    let mut process = ProcessHandle::open(child.id().ok_or(io::ErrorKind::NotFound)?)?;
    process.child = Some(child);
    Ok(process)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_tail_is_bounded_and_sanitized() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("stderr");
        let mut text = "x".repeat(LOG_BYTES_MAX * 2);
        text.push_str("\n\u{1b}[31mlast line\0\n");
        std::fs::write(&path, text).unwrap();
        let tail = tail(&path);
        assert!(tail.len() <= LOG_BYTES_MAX);
        assert!(tail.ends_with("\n[31mlast line"), "{tail:?}");
    }

    #[test]
    fn oversized_log_is_truncated_while_open() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("stderr");
        let mut writer = File::options().append(true).create(true).open(&path).unwrap();
        writer.write_all(b"one complaint\n").unwrap();
        cap_log(&path);
        assert_eq!(tail(&path), "one complaint");
        writer.write_all(&vec![b'x'; 1024 * 1024]).unwrap();
        cap_log(&path);
        writer.write_all(b"the last complaint\n").unwrap();
        assert_eq!(tail(&path), "the last complaint");
        assert_eq!(std::fs::metadata(&path).unwrap().len(), 19);
    }

    #[test]
    fn missing_log_has_empty_tail() {
        assert_eq!(tail(Path::new("/nonexistent/stderr")), "");
    }

    #[test]
    fn lock_is_held_until_last_descriptor_closes() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("guest.lock");
        assert!(!is_locked(&path).unwrap());
        let holder = File::create(&path).unwrap();
        assert!(!is_locked(&path).unwrap());
        holder.try_lock().unwrap();
        let copy = holder.try_clone().unwrap();
        drop(holder);
        assert!(is_locked(&path).unwrap());
        drop(copy);
        assert!(!is_locked(&path).unwrap());
    }

    #[tokio::test]
    async fn process_exit_is_detected_and_described() {
        let mut process = spawn_for_test().unwrap();
        assert!(!process.has_exited());
        process.kill().unwrap();
        tokio::time::timeout(std::time::Duration::from_secs(10), process.exited())
            .await
            .expect("killed process should exit");
        assert!(process.has_exited());
        assert_eq!(process.exit_description(), "killed by signal 9, SIGKILL");
    }
}
