//! Self-fencing for HA: leases that limit how long this host may run each HA-protected guest.
//!
//! The HA heartbeat renews the leases while the host has quorum. When a lease expires, the guest's [`guard`]
//! process kills it. If that fails too, the optional [`watchdog`] reboots the host.
//!
//! ```text
//! RUNTIME/failover/ID.until    lease expiry, in milliseconds since boot
//!                  ID.lock     lock file of the running guard
//!                  ID.ended    PID of the guest that the guard killed
//!                  watchdog    lock file of the process that feeds the watchdog
//! ```

pub mod clock;
pub mod guard;
pub mod watchdog;

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::{ApiError, ErrorCode};
use tokio::process::Command;
use uuid::Uuid;

use self::guard::read_expiry;
use crate::hypervisor::instance_dir::InstanceFiles;
use crate::state::db::InstanceRecord;
use crate::sys::daemon::Daemon;
use crate::sys::fs::{FileError, create_private_dir, file_error, remove_file_if_exists};

/// Subdirectory of the runtime directory.
const FENCING_DIR: &str = "failover";
/// The running executable, even if an upgrade has replaced it on disk.
const SELF_EXE: &str = "/proc/self/exe";

/// The leases of this host's HA-protected instances, and the guards that enforce them.
#[derive(Debug)]
pub struct LeaseManager {
    dir: PathBuf,
    files: InstanceFiles,
    watchdog: watchdog::WatchdogSupervisor,
    expiries: Mutex<BTreeMap<Uuid, Duration>>,
}

impl LeaseManager {
    /// Loads the leases left by the previous agent process, under which guests may still be running.
    pub fn new(runtime_dir: &Path, files: &InstanceFiles, watchdog: watchdog::WatchdogSupervisor) -> Self {
        let leases = Self {
            dir: runtime_dir.join(FENCING_DIR),
            files: files.clone(),
            watchdog,
            expiries: Mutex::default(),
        };
        let existing = leases.leased_instances().into_iter();
        let existing = existing.filter_map(|id| Some((id, read_expiry(&leases.path(id, "until"))?)));
        leases.expiries().extend(existing.collect::<Vec<_>>());
        leases
    }

    fn expiries(&self) -> MutexGuard<'_, BTreeMap<Uuid, Duration>> {
        self.expiries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn path(&self, id: Uuid, extension: &str) -> PathBuf {
        self.dir.join(format!("{id}.{extension}"))
    }

    fn guard(&self, id: Uuid) -> Daemon {
        Daemon::from_lock_file(self.path(id, "lock"))
    }

    /// Extends an instance's lease to `expiry`. Never shortens it.
    ///
    /// # Errors
    /// Fails if the lease file cannot be written. The guard then kills the guest at the previous expiry.
    pub fn extend(&self, id: Uuid, expiry: Duration) -> Result<(), FileError> {
        self.extend_locked(&mut self.expiries(), id, expiry)
    }

    /// The lock is held during the write: an older heartbeat may arrive last and must not shorten the lease.
    fn extend_locked(
        &self,
        expiries: &mut BTreeMap<Uuid, Duration>,
        id: Uuid,
        expiry: Duration,
    ) -> Result<(), FileError> {
        create_private_dir(&self.dir)?;
        let path = self.path(id, "until");
        if expiries.get(&id).is_some_and(|current| *current >= expiry) {
            return Ok(());
        }

        // The rename keeps a guard from reading half a number. No sync is needed, because no guest survives a
        // crash of the host.
        let write_file = || {
            let mut staged = tempfile::NamedTempFile::new_in(&self.dir)?;
            write!(staged, "{}", expiry.as_millis())?;
            staged.persist(&path).map_err(|error| error.error)
        };
        write_file().map_err(file_error("write", &path))?;

        // Only after the write, so that the agent never counts on a longer lease than the guard enforces.
        expiries.insert(id, expiry);
        Ok(())
    }

    /// Extends every existing lease for which `should_renew` returns true.
    pub fn renew(&self, expiry: Duration, should_renew: impl Fn(Uuid) -> bool) {
        // Under one lock, so that a lease which is revoked meanwhile stays so.
        let mut expiries = self.expiries();
        let ids: Vec<Uuid> = expiries.keys().copied().filter(|id| should_renew(*id)).collect();
        for id in ids {
            if let Err(error) = self.extend_locked(&mut expiries, id, expiry) {
                tracing::error!(instance = %id, error = &error as &dyn std::error::Error, "cannot renew the lease; the guest may be fenced early");
            }
        }
    }

    /// Ends an instance's lease and kills its guest, the process `guest_pid`. It starts again only under a new lease.
    pub fn revoke(&self, id: Uuid, guest_pid: u32) -> Result<(), FileError> {
        // First, so that the reconciler does not restart the guest.
        self.expiries().remove(&id);

        let args = guard::GuardArgs {
            guest: guest_pid.cast_signed(),
            lock: self.files.lock_path(id),
            until: self.path(id, "until"),
            ended: self.path(id, "ended"),
        };
        guard::fence(&args).map_err(file_error("kill the guest that locks", &args.lock))
    }

    /// Returns whether the instance has a valid lease or needs none.
    pub fn may_run(&self, record: &InstanceRecord) -> bool {
        let expiry = self.expiries().get(&record.id).copied();
        !record.intent.ha_protected || expiry.zip(clock::now()).is_some_and(|(expiry, now)| now < expiry)
    }

    /// Returns whether the instance is down and lacks its lease, so that another host may have newer data.
    pub fn may_have_failed_over(&self, record: &InstanceRecord) -> bool {
        !record.may_be_running() && !self.may_run(record)
    }

    /// Returns the error that blocks the instance from starting if it lacks a valid lease.
    pub fn start_blocker(&self, record: &InstanceRecord) -> Option<ApiError> {
        let is_allowed = self.may_run(record);
        (!is_allowed).then(|| {
            let remedy = "to start it here regardless, disable its replication";
            let message = "the instance may have failed over to another host, and this host cannot reach the cluster store yet";
            ApiError::new(ErrorCode::MayRunElsewhere, message).with("remedy", remedy)
        })
    }

    /// Starts a guard for the guest process `guest_pid`, unless one is already running.
    pub async fn ensure_guard(&self, id: Uuid, guest_pid: u32) -> Result<(), FileError> {
        let (guard, lock) = (self.guard(id), self.path(id, "lock"));
        if !self.expiries().contains_key(&id) {
            // No lease has been granted yet.
            return Ok(());
        }

        // Before any of the returns below, so that each call also restarts a watchdog process that has
        // exited.
        self.watchdog.ensure_running().await;

        let guest_arg = format!("--guest={guest_pid}");
        match guard.cmdline() {
            Some(cmdline) if cmdline.contains(&guest_arg) => return Ok(()),
            // This guard belongs to a previous guest process.
            Some(_) => guard.stop().await,
            None => {}
        }

        if fs::read_to_string(self.path(id, "ended"))
            .is_ok_and(|fenced_pid| fenced_pid == guest_pid.to_string())
        {
            // The guest was already fenced. Keep the marker, or the caller would mistake its exit for a
            // crash.
            return Ok(());
        }

        // Any marker that remains is about an earlier guest. It would hide this one from the watchdog.
        remove_file_if_exists(&self.path(id, "ended"))?;

        let option = |name: &str, path: PathBuf| format!("--{name}={}", path.display());
        let mut command = Command::new(SELF_EXE);
        command
            .arg("guard")
            .arg(guest_arg)
            .arg(option("lock", self.files.lock_path(id)))
            .arg(option("until", self.path(id, "until")))
            .arg(option("ended", self.path(id, "ended")))
            .current_dir("/")
            .stderr(std::process::Stdio::null());
        match guard.start(command) {
            // Another task has just started the guard.
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => Ok(()),
            started => started.map_err(file_error("start the fencing guard that locks", &lock)),
        }
    }

    /// Returns whether a watchdog backs up the guards.
    pub fn has_watchdog(&self) -> bool {
        self.watchdog.is_enabled()
    }

    /// Returns why the watchdog is not armed, although this host has HA-protected instances.
    pub fn watchdog_failure(&self) -> Option<String> {
        self.watchdog.failure().filter(|_| !self.expiries().is_empty())
    }

    /// Returns whether a guard killed the instance's last guest.
    pub fn was_fenced(&self, id: Uuid) -> bool {
        self.path(id, "ended").exists()
    }

    /// Lists the instances that have a lease file, expired or not.
    pub fn leased_instances(&self) -> Vec<Uuid> {
        let entries = fs::read_dir(&self.dir).into_iter().flatten().flatten();
        let ids = entries.filter_map(|entry| {
            let name = entry.file_name().into_string().ok()?;
            Uuid::parse_str(name.strip_suffix(".until")?).ok()
        });
        ids.collect()
    }

    /// Stops an instance's guard and removes its lease.
    pub async fn remove(&self, id: Uuid) {
        self.expiries().remove(&id);

        // The guard goes first: without its file, it would still enforce the expiry that it has last read.
        self.guard(id).stop().await;
        for extension in ["until", "lock", "ended"] {
            if let Err(error) = remove_file_if_exists(&self.path(id, extension)) {
                tracing::warn!(%error, "cannot remove a fencing file");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::testing::{launch, record};
    use crate::sys::paths::AgentPaths;

    fn open_leases() -> (tempfile::TempDir, LeaseManager) {
        let dir = tempfile::tempdir().unwrap();
        let paths = AgentPaths {
            state_dir: dir.path().into(),
            runtime_dir: dir.path().into(),
            socket: dir.path().join("api.sock"),
        };
        let files = InstanceFiles::open(dir.path(), dir.path()).unwrap();
        let leases = LeaseManager::new(
            dir.path(),
            &files,
            watchdog::WatchdogSupervisor::new(watchdog::WatchdogKind::Disabled, &paths),
        );
        (dir, leases)
    }

    #[tokio::test]
    async fn ensure_guard_preserves_marker_of_fenced_guest() {
        let (_dir, leases) = open_leases();
        let id = Uuid::from_u128(7);
        leases.extend(id, Duration::ZERO).unwrap();
        fs::write(leases.path(id, "ended"), "4711").unwrap();
        leases.ensure_guard(id, 4711).await.unwrap();
        assert!(leases.was_fenced(id));
    }

    #[tokio::test]
    async fn only_a_protected_instance_that_is_down_without_a_lease_may_have_failed_over() {
        let (_dir, leases) = open_leases();
        let mut web = record(512, 0);
        assert!(!leases.may_have_failed_over(&web));
        web.intent.ha_protected = true;
        web.launch = Some(launch(1, false));
        assert!(!leases.may_have_failed_over(&web));
        web.launch = Some(launch(1, true));
        leases.extend(web.id, Duration::ZERO).unwrap();
        assert!(leases.may_have_failed_over(&web));
        leases.extend(web.id, Duration::MAX).unwrap();
        assert!(!leases.may_have_failed_over(&web));
    }
}
