//! Watchdog fencing: reboots the host if its kernel or user space hangs and a guard cannot kill a guest in
//! time.
//!
//! A small process feeds the watchdog every second while HA-protected guests run on this host. If that
//! process stalls, or a guest outlives its lease, the watchdog reboots the host. This is opt-in: without
//! `--watchdog`, a host is never rebooted.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use rustix::io::Errno;
use rustix::ioctl::{Opcode, Updater, ioctl, opcode};
use rustix::mm::{MlockAllFlags, mlockall};
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};
use uuid::Uuid;

use super::guard::read_expiry;
use super::{FENCING_DIR, SELF_EXE, clock};
use crate::hypervisor::instance_dir::InstanceFiles;
use crate::sys::daemon::Daemon;
use crate::sys::fs::{FileError, file_error, write_atomic};
use crate::sys::paths::AgentPaths;
use crate::sys::process_stat::{find_user_of, has_file_open};

/// Seconds without a keepalive before the host reboots. Together with the lease and the guard's grace period,
/// this must stay below the failover delay in the HA rules.
const WATCHDOG_TIMEOUT_S: i32 = 5;
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// Time between attempts to arm a watchdog that has failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);
const OTHER_DEVICE_REMEDY: &str =
    "set HOST_RUNNER_WATCHDOG in the agent's unit to another device, or to none";
/// How long a guard may take to kill a guest whose lease has expired.
const GUARD_GRACE_PERIOD: Duration = Duration::from_secs(1);

/// Lists the kernel's watchdog devices. Source: Documentation/ABI/testing/sysfs-class-watchdog.
const SYSFS_CLASS_DIR: &str = "/sys/class/watchdog";
/// Identity string of the software watchdog. Source: drivers/watchdog/softdog.c.
const SOFTDOG_IDENTITY: &str = "Software Watchdog";
/// Disarms the watchdog if written before closing. Source: Documentation/watchdog/watchdog-api.rst, as for
/// [`WDIOC_SETTIMEOUT`].
const MAGIC_CLOSE: &[u8] = b"V";
const WDIOC_SETTIMEOUT: Opcode = opcode::read_write::<i32>(b'W', 6);

/// The watchdog that backs up the guards.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WatchdogKind {
    /// No watchdog.
    Disabled,
    /// The kernel's `softdog`. Most kernels have it, and it catches everything except a complete
    /// kernel hang.
    Softdog,
    /// A device such as `/dev/watchdog0`. A hardware watchdog also catches a kernel hang.
    Device(PathBuf),
}

impl WatchdogKind {
    /// Parses the value of `--watchdog`.
    ///
    /// # Errors
    /// Fails unless `text` is `none`, `softdog` or a path under `/dev/`.
    pub fn parse(text: &str) -> Result<Self, String> {
        match text {
            "none" => Ok(Self::Disabled),
            "softdog" => Ok(Self::Softdog),
            path if path.starts_with("/dev/") => Ok(Self::Device(path.into())),
            _ => Err("expected `softdog`, a device such as /dev/watchdog0, or `none`".to_owned()),
        }
    }

    fn describe_absence(&self) -> String {
        match self {
            Self::Device(path) => format!("{} does not exist; {OTHER_DEVICE_REMEDY}", path.display()),
            Self::Softdog | Self::Disabled => {
                format!("the kernel has no usable softdog module; {OTHER_DEVICE_REMEDY}")
            }
        }
    }

    /// Returns the device's path if it exists, loading `softdog` if necessary.
    async fn find_device(&self) -> Option<PathBuf> {
        match self {
            Self::Disabled => None,
            Self::Device(path) => path.exists().then(|| path.clone()),
            Self::Softdog => {
                if let Some(device) = find_softdog(Path::new(SYSFS_CLASS_DIR)) {
                    return Some(device);
                }
                // If the kernel lacks the module, the second lookup finds nothing.
                let _loaded = Command::new("modprobe").arg("softdog").output().await;
                find_softdog(Path::new(SYSFS_CLASS_DIR))
            }
        }
    }
}

/// Finds the `softdog` device. Skips one with `nowayout` set, which cannot be disarmed and would reboot the
/// host after the last guest stops.
fn find_softdog(class: &Path) -> Option<PathBuf> {
    let read_attribute = |dir: &Path, file: &str| fs::read_to_string(dir.join(file)).unwrap_or_default();
    let mut devices = fs::read_dir(class).ok()?.flatten().map(|entry| entry.path());
    let found = devices.find(|device| {
        read_attribute(device, "identity").trim() == SOFTDOG_IDENTITY
            && read_attribute(device, "nowayout").trim() != "1"
    })?;
    Some(Path::new("/dev").join(found.file_name()?))
}

/// Starts the process that feeds the watchdog.
#[derive(Debug)]
pub struct WatchdogSupervisor {
    kind: WatchdogKind,
    paths: AgentPaths,
    process: Daemon,
    last_attempt: Mutex<Option<Instant>>,
}

impl WatchdogSupervisor {
    /// Creates the supervisor without starting the process.
    pub fn new(kind: WatchdogKind, paths: &AgentPaths) -> Self {
        Self {
            kind,
            paths: paths.clone(),
            process: Daemon::from_lock_file(paths.runtime_dir.join(FENCING_DIR).join("watchdog")),
            last_attempt: Mutex::default(),
        }
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.kind != WatchdogKind::Disabled
    }

    /// Returns why the last attempt to arm the watchdog has failed.
    pub fn failure(&self) -> Option<String> {
        let reason = fs::read_to_string(failure_path(&self.paths)).ok();
        reason.filter(|_| self.is_enabled())
    }

    /// Starts the process unless it is running. It exits on its own once no HA-protected guest remains.
    pub async fn ensure_running(&self) {
        if !self.is_enabled() || self.process.is_running() || !self.is_attempt_due() {
            return;
        }

        let Some(device) = self.kind.find_device().await else {
            return record_failure(&self.paths, &self.kind.describe_absence());
        };

        let mut command = Command::new(SELF_EXE);
        command
            .arg("watchdog")
            .arg(format!("--device={}", device.display()))
            .arg(format!("--state-dir={}", self.paths.state_dir.display()))
            .arg(format!("--runtime-dir={}", self.paths.runtime_dir.display()))
            .current_dir("/");
        match self.process.start(command) {
            // Another task has just started it.
            Err(err) if err.kind() != io::ErrorKind::ResourceBusy => {
                record_failure(&self.paths, &format!("its process cannot be started: {err}"));
            }
            _ => {}
        }
    }

    /// Every heartbeat asks for the watchdog, but a device that is busy stays so.
    fn is_attempt_due(&self) -> bool {
        let mut last_attempt = self.last_attempt.lock().unwrap_or_else(PoisonError::into_inner);
        if self.failure().is_some() && last_attempt.is_some_and(|at| at.elapsed() < RETRY_INTERVAL) {
            return false;
        }

        *last_attempt = Some(Instant::now());
        true
    }
}

/// The file in which the agent or the watchdog process leaves the reason for a failure.
fn failure_path(paths: &AgentPaths) -> PathBuf {
    paths.runtime_dir.join(FENCING_DIR).join("watchdog.failure")
}

fn record_failure(paths: &AgentPaths, reason: &str) {
    let path = failure_path(paths);
    if fs::read_to_string(&path).is_ok_and(|known| known == reason) {
        return;
    }

    tracing::warn!(
        reason,
        "cannot arm the watchdog; fencing relies on the guard processes alone"
    );
    if let Err(error) = write_atomic(&path, reason.as_bytes()) {
        tracing::warn!(%error, "cannot record the watchdog's failure");
    }
}

/// Explains why a device cannot be armed. Only one process can have a watchdog open.
fn describe_failure(device: &Path, error: &FileError) -> String {
    let name = device.display();
    if error.err.kind() != io::ErrorKind::ResourceBusy {
        return format!(
            "{name} cannot be set to {WATCHDOG_TIMEOUT_S} s ({}); {OTHER_DEVICE_REMEDY}",
            error.err
        );
    }

    // The first watchdog has a second name.
    let holder = find_user_of(&[device.to_owned()]).or_else(|| find_user_of(&["/dev/watchdog".into()]));
    match holder {
        Some(holder) if holder.starts_with("systemd ") => {
            format!(
                "systemd holds {name}; set RuntimeWatchdogSec=0 in /etc/systemd/system.conf.d, and reboot"
            )
        }
        Some(holder) => format!("{holder} holds {name}; stop that program, or {OTHER_DEVICE_REMEDY}"),
        None => format!("another program holds {name}; stop it, or {OTHER_DEVICE_REMEDY}"),
    }
}

/// Arguments of the `watchdog` command.
#[derive(Debug, Clone, clap::Args)]
pub struct WatchdogArgs {
    /// Watchdog device
    #[arg(long)]
    pub device: PathBuf,
}

/// Lease status of the running HA-protected guests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WatchdogStatus {
    /// No such guest is running.
    Idle,
    /// Every guest is within its lease or the grace period.
    Healthy,
    /// This instance's guest should have been killed.
    Overdue(Uuid),
}

/// Checks each guest's lease expiry against `now`. Pure.
fn check_leases(guests: impl IntoIterator<Item = (Uuid, Duration)>, now: Duration) -> WatchdogStatus {
    let mut status = WatchdogStatus::Idle;
    for (id, expiry) in guests {
        if now > expiry + GUARD_GRACE_PERIOD {
            return WatchdogStatus::Overdue(id);
        }
        status = WatchdogStatus::Healthy;
    }
    status
}

/// Feeds the watchdog every second until no HA-protected guest remains.
///
/// # Errors
/// Fails if the device cannot be used, for example because another process has it open.
pub async fn run(args: &WatchdogArgs, paths: &AgentPaths) -> Result<ExitCode, FileError> {
    let _session = rustix::process::setsid();
    let device_error = |operation| file_error(operation, &args.device);
    let files = InstanceFiles::open(&paths.state_dir, &paths.runtime_dir)?;
    let dir = paths.runtime_dir.join(FENCING_DIR);
    let mut sigterm =
        signal(SignalKind::terminate()).map_err(device_error("install the SIGTERM handler for"))?;

    let armed = arm(&args.device);
    let mut device =
        armed.inspect_err(|error| record_failure(paths, &describe_failure(&args.device, error)))?;
    let _no_earlier_failure = fs::remove_file(failure_path(paths));

    // Lock memory, so that memory pressure cannot stall this process. Best effort.
    let _locked = mlockall(MlockAllFlags::CURRENT | MlockAllFlags::FUTURE);

    let mut ticks = tokio::time::interval(KEEPALIVE_INTERVAL);
    loop {
        tokio::select! {
            _ = sigterm.recv() => break,
            _ = ticks.tick() => {}
        }

        // A guest that its guard has killed may take long to exit, which is no reason for a reboot.
        let guests = read_leases(&dir).into_iter();
        let guests = guests.filter(|(id, _)| {
            !dir.join(format!("{id}.ended")).exists() && is_guest_running(&files.lock_path(*id))
        });

        match check_leases(guests, clock::now().unwrap_or_default()) {
            WatchdogStatus::Idle => break,
            WatchdogStatus::Healthy => device.write_all(b"\0").map_err(device_error("write to"))?,
            // The reboot comes from the missing keepalive.
            WatchdogStatus::Overdue(id) => {
                tracing::error!(instance = %id, "guest has outlived its lease; the watchdog will reboot the host");
            }
        }
    }

    // Only these orderly ends disarm the device. If this process fails or is killed, the host reboots.
    device.write_all(MAGIC_CLOSE).map_err(device_error("disarm"))?;
    Ok(ExitCode::SUCCESS)
}

/// Opens the watchdog device, which starts its timer, and sets the timeout.
fn arm(path: &Path) -> Result<File, FileError> {
    let mut device = File::options()
        .write(true)
        .open(path)
        .map_err(file_error("open", path))?;
    if let Err(error) = set_timeout(&device, WATCHDOG_TIMEOUT_S) {
        // Closing the device without disarming it would reboot a healthy host.
        device
            .write_all(MAGIC_CLOSE)
            .map_err(file_error("disarm", path))?;
        return Err(file_error("set the timeout of", path)(error.into()));
    }
    Ok(device)
}

/// Returns whether a guest's process is running. Does not try the lock, because another process may be about
/// to take it.
fn is_guest_running(lock: &Path) -> bool {
    let lock_pid = fs::read_to_string(lock).ok();
    let lock_pid = lock_pid.and_then(|text| text.trim().parse().ok());
    lock_pid.is_some_and(|pid| has_file_open(pid, lock) == Some(true))
}

/// Reads the expiry of every lease file in `dir`.
fn read_leases(dir: &Path) -> Vec<(Uuid, Duration)> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let leases = entries.filter_map(|entry| {
        let name = entry.file_name().into_string().ok()?;
        let id = Uuid::parse_str(name.strip_suffix(".until")?).ok()?;
        Some((id, read_expiry(&entry.path())?))
    });
    leases.collect()
}

#[expect(unsafe_code, reason = "setting the watchdog timeout requires an ioctl")]
fn set_timeout(device: &File, requested: i32) -> Result<(), Errno> {
    let mut seconds = requested;
    // SAFETY: `WDIOC_SETTIMEOUT` reads an int and writes the effective timeout back to it, and `seconds`
    // outlives the call. A device that is not a watchdog rejects the unknown request.
    unsafe { ioctl(device, Updater::<WDIOC_SETTIMEOUT, i32>::new(&mut seconds)) }?;
    if seconds > requested {
        tracing::warn!(
            seconds,
            "this watchdog may reboot the host too late for a failover; use softdog"
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const INSTANCE: Uuid = Uuid::from_u128(1);

    #[test]
    fn device_that_rejects_the_timeout_is_disarmed() {
        let device = tempfile::NamedTempFile::new().unwrap();
        arm(device.path()).unwrap_err();
        assert_eq!(fs::read(device.path()).unwrap(), MAGIC_CLOSE);
    }

    #[test]
    fn one_expired_lease_makes_status_overdue() {
        let secs = |seconds| Duration::from_secs(seconds);
        let status_at = |second, guests: &[u64]| {
            let guests = guests.iter().map(|expiry| (INSTANCE, secs(*expiry)));
            check_leases(guests, secs(second))
        };
        assert_eq!(status_at(100, &[]), WatchdogStatus::Idle);
        assert_eq!(
            status_at(100, &[110, 99]),
            WatchdogStatus::Healthy,
            "the guard has a grace period"
        );
        assert_eq!(status_at(100, &[110, 97]), WatchdogStatus::Overdue(INSTANCE));
    }

    #[test]
    fn finds_only_softdog_that_can_be_disarmed() {
        let class = tempfile::tempdir().unwrap();
        let add_device = |name: &str, identity: &str, nowayout: &str| {
            let dir = class.path().join(name);
            fs::create_dir_all(&dir).unwrap();
            fs::write(dir.join("identity"), format!("{identity}\n")).unwrap();
            fs::write(dir.join("nowayout"), format!("{nowayout}\n")).unwrap();
        };
        add_device("watchdog0", "iTCO_wdt", "0");
        assert_eq!(find_softdog(class.path()), None);
        add_device("watchdog1", SOFTDOG_IDENTITY, "1");
        assert_eq!(find_softdog(class.path()), None);
        add_device("watchdog1", SOFTDOG_IDENTITY, "0");
        assert_eq!(find_softdog(class.path()), Some("/dev/watchdog1".into()));
        assert_eq!(find_softdog(&class.path().join("none")), None);
    }

    #[test]
    fn parses_keyword_or_device_path() {
        assert_eq!(WatchdogKind::parse("softdog"), Ok(WatchdogKind::Softdog));
        assert_eq!(
            WatchdogKind::parse("/dev/watchdog0"),
            Ok(WatchdogKind::Device("/dev/watchdog0".into()))
        );
        assert_eq!(WatchdogKind::parse("none"), Ok(WatchdogKind::Disabled));
        assert!(WatchdogKind::parse("hard").is_err());
    }
}
