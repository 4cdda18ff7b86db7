//! The guard of a guest: a small process beside it that ends it once it may run elsewhere, whatever has become of the agent.

use std::fs;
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

/// How often it looks at the clock where the kernel gives it no timer.
const LOOK: Duration = Duration::from_secs(1);
/// The nice value that is given a processor first.
const FIRST: i32 = -20;

/// What a guard is told.
#[derive(Debug, Clone, clap::Args)]
pub struct Guard {
    /// The process of the guest
    #[arg(long)]
    pub guest: i32,
    /// The file that names it, and that it holds
    #[arg(long)]
    pub lock: PathBuf,
    /// The file that says until when it may run
    #[arg(long)]
    pub until: PathBuf,
    /// The file that names it once it is ended
    #[arg(long)]
    pub ended: PathBuf,
}

/// Guards a guest until that is gone.
pub fn run(guard: &Guard) -> ExitCode {
    // Nothing that ends the agent or its terminal is to reach it. Where it leads a session already, that is so.
    let _own_session = rustix::process::setsid();
    // It has to act before its guest does, on a busy machine, too. Where it may not ask for that, it does without.
    let _first = setpriority_process(None, FIRST);
    let Some(guest) = hold(guard) else {
        return ExitCode::SUCCESS;
    };
    let Some(mut until) = read_until(&guard.until) else {
        // It needs no guard any more.
        return ExitCode::SUCCESS;
    };
    loop {
        // Where nothing says more, what was said last counts.
        until = read_until(&guard.until).unwrap_or(until);
        let left = clock::now().map_or(Duration::ZERO, |now| until.saturating_sub(now));
        if left.is_zero() {
            // Said first: the next agent is to know that the guest did not fail.
            let said = fs::write(&guard.ended, guard.guest.to_string());
            let killed = pidfd_send_signal(&guest, Signal::KILL);
            return if said.is_ok() && killed.is_ok() {
                ExitCode::SUCCESS
            } else {
                ExitCode::FAILURE
            };
        }
        if has_ended(&guest, left) {
            return ExitCode::SUCCESS;
        }
    }
}

/// The guest's process, unless its number is somebody else's by now.
fn hold(guard: &Guard) -> Option<OwnedFd> {
    let held = pidfd_open(Pid::from_raw(guard.guest)?, PidfdFlags::empty()).ok()?;
    let named = fs::read_to_string(&guard.lock).ok()?;
    (named.trim() == guard.guest.to_string()).then_some(held)
}

/// Reads until when a guest may run.
pub fn read_until(path: &Path) -> Option<Duration> {
    let text = fs::read_to_string(path).ok()?;
    Some(Duration::from_millis(text.trim().parse().ok()?))
}

/// Waits for the guest's end, no longer than `within`.
fn has_ended(guest: &OwnedFd, within: Duration) -> bool {
    let timer = timer(within);
    let watched = std::iter::once(guest).chain(&timer);
    let mut fds: Vec<_> = watched.map(|fd| PollFd::new(fd, PollFlags::IN)).collect();
    let look = Timespec::try_from(within.min(LOOK))
        .ok()
        .filter(|_| timer.is_none());
    poll(&mut fds, look.as_ref()).is_ok() && fds.first().is_some_and(|guest| !guest.revents().is_empty())
}

/// Is ready `after` some time. Unlike a poll's own time-out it counts while the machine sleeps and while this process stands still, so a guest whose time
/// has ended meanwhile is ended as the two wake up.
fn timer(after: Duration) -> Option<OwnedFd> {
    let timer = timerfd_create(TimerfdClockId::Boottime, TimerfdFlags::CLOEXEC).ok()?;
    let once = Itimerspec {
        it_interval: Timespec::default(),
        it_value: Timespec::try_from(after).ok()?,
    };
    timerfd_settime(&timer, TimerfdTimerFlags::empty(), &once).ok()?;
    Some(timer)
}
