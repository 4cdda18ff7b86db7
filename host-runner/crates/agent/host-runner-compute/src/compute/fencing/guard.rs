//! Fencing guard: a small process, one per HA-protected guest, that kills the guest when its lease expires.
//! It works even if the agent has hung or died.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fd::OwnedFd;
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal, setpriority_process};
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, timerfd_create, timerfd_settime,
};

use super::clock;

/// How often to check the clock if no timerfd is available.
const FALLBACK_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The nice value with the highest scheduling priority.
const HIGHEST_PRIORITY: i32 = -20;

/// Arguments of the `guard` command.
#[derive(Debug, Clone, clap::Args)]
pub struct GuardArgs {
    /// PID of the guest's hypervisor process
    #[arg(long)]
    pub guest: i32,
    /// Lock file that the guest holds and that contains its PID
    #[arg(long)]
    pub lock: PathBuf,
    /// File that contains the lease expiry
    #[arg(long)]
    pub until: PathBuf,
    /// File to write the guest's PID to when it is fenced
    #[arg(long)]
    pub ended: PathBuf,
}

/// Runs until the guest exits, killing it if its lease expires first.
pub fn run(args: &GuardArgs) -> ExitCode {
    // Detach from signals sent to the agent or its terminal. Fails only if already a session leader.
    let _session = rustix::process::setsid();
    // The guard must be scheduled ahead of its guest, even on a busy host. Best effort.
    let _priority = setpriority_process(None, HIGHEST_PRIORITY);

    // A pidfd stays with its process, so the kill below cannot hit another that has inherited the PID.
    let Some(guest) = open_guest_pidfd(args) else {
        return ExitCode::SUCCESS;
    };

    let Some(mut expiry) = read_expiry(&args.until) else {
        // The lease has been removed.
        return ExitCode::SUCCESS;
    };

    loop {
        // If the file is unreadable, the last known expiry applies.
        expiry = read_expiry(&args.until).unwrap_or(expiry);

        // Without a clock, the lease cannot be shown to last, so it counts as expired.
        let remaining = clock::now().map_or(Duration::ZERO, |now| expiry.saturating_sub(now));
        if remaining.is_zero() {
            return kill_marked(&guest, args).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS);
        }

        if wait_for_exit(&guest, remaining) {
            return ExitCode::SUCCESS;
        }
    }
}

/// Kills the guest now, as its guard would when its lease expires. Fails unless that process is the guest.
pub fn fence(args: &GuardArgs) -> io::Result<()> {
    kill_marked(&open_guest_pidfd(args).ok_or(io::ErrorKind::NotFound)?, args)
}

fn kill_marked(guest: &OwnedFd, args: &GuardArgs) -> io::Result<()> {
    // Write the marker first, so that the agent does not mistake the kill for a crash.
    let marked = fs::write(&args.ended, args.guest.to_string());
    pidfd_send_signal(guest, Signal::KILL)?;
    marked
}

/// Opens a pidfd for the guest, unless its PID has been reused.
fn open_guest_pidfd(args: &GuardArgs) -> Option<OwnedFd> {
    let pidfd = pidfd_open(Pid::from_raw(args.guest)?, PidfdFlags::empty()).ok()?;
    let lock_pid = fs::read_to_string(&args.lock).ok()?;
    (lock_pid.trim() == args.guest.to_string()).then_some(pidfd)
}

/// Reads a lease expiry file.
pub fn read_expiry(path: &Path) -> Option<Duration> {
    let text = fs::read_to_string(path).ok()?;
    Some(Duration::from_millis(text.trim().parse().ok()?))
}

/// Waits up to `timeout` for the guest to exit, and returns whether it did.
fn wait_for_exit(guest: &OwnedFd, timeout: Duration) -> bool {
    let timer = boottime_timer(timeout);
    let watched = std::iter::once(guest).chain(&timer);
    let mut fds: Vec<_> = watched.map(|fd| PollFd::new(fd, PollFlags::IN)).collect();
    let poll_timeout = Timespec::try_from(timeout.min(FALLBACK_POLL_INTERVAL))
        .ok()
        .filter(|_| timer.is_none());
    poll(&mut fds, poll_timeout.as_ref()).is_ok()
        && fds.first().is_some_and(|guest| !guest.revents().is_empty())
}

/// Creates a timerfd that fires after `delay`.
///
/// Unlike a `poll` timeout, it counts while the host is suspended or this process is stopped, so a guest
/// whose lease expired in the meantime is killed immediately on resume.
fn boottime_timer(delay: Duration) -> Option<OwnedFd> {
    let timer = timerfd_create(TimerfdClockId::Boottime, TimerfdFlags::CLOEXEC).ok()?;
    let once = Itimerspec {
        it_interval: Timespec::default(),
        it_value: Timespec::try_from(delay).ok()?,
    };
    timerfd_settime(&timer, TimerfdTimerFlags::empty(), &once).ok()?;
    Some(timer)
}
