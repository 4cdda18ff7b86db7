//! Until when this machine may run what the pool guards, and the guards that see to it.
//!
//! What says so is [`failover`](crate::failover).
//!
//! ```text
//! RUNTIME/failover/ID.until    until when an instance may run, in milliseconds since the machine's start
//!                  ID.lock     its guard's process, while that lives
//!                  ID.ended    the process of the guest that a guard has ended
//!                  watchdog    the process that tells the machine's watchdog, while that lives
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

use self::guard::read_until;
use crate::daemon::Daemon;
use crate::files::{FileError, failed, private_dir, remove_if_there};
use crate::instance_files::InstanceFiles;
use crate::ledger::Record;

/// The folder in the runtime directory.
const FOLDER: &str = "failover";
/// This very program, also where another version has taken its place on disk.
const PROGRAM: &str = "/proc/self/exe";

/// What this machine may run.
#[derive(Debug)]
pub struct Permits {
    folder: PathBuf,
    files: InstanceFiles,
    watchdog: watchdog::Keeper,
    until: Mutex<BTreeMap<Uuid, Duration>>,
}

impl Permits {
    /// Those that the agent before this one has left: their guests run on them.
    pub fn new(runtime_dir: &Path, files: &InstanceFiles, watchdog: watchdog::Keeper) -> Self {
        let permits = Self {
            folder: runtime_dir.join(FOLDER),
            files: files.clone(),
            watchdog,
            until: Mutex::default(),
        };
        let left = permits.known().into_iter();
        let left = left.filter_map(|id| Some((id, read_until(&permits.path(id, "until"))?)));
        permits.until().extend(left.collect::<Vec<_>>());
        permits
    }

    fn until(&self) -> MutexGuard<'_, BTreeMap<Uuid, Duration>> {
        self.until.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn path(&self, id: Uuid, what: &str) -> PathBuf {
        self.folder.join(format!("{id}.{what}"))
    }

    fn guard(&self, id: Uuid) -> Daemon {
        Daemon::holding(self.path(id, "lock"))
    }

    /// Has an instance run until then.
    ///
    /// # Errors
    /// Its guard cannot be told; it ends the guest when the time is over that it knows of.
    pub fn allow(&self, id: Uuid, until: Duration) -> Result<(), FileError> {
        private_dir(&self.folder)?;
        let path = self.path(id, "until");
        // Held while it is written: what was heard first may come here last, and takes back nothing.
        let mut all = self.until();
        if all.get(&id).is_some_and(|held| *held >= until) {
            return Ok(());
        }
        let written = || {
            let mut staged = tempfile::NamedTempFile::new_in(&self.folder)?;
            write!(staged, "{}", until.as_millis())?;
            staged.persist(&path).map_err(|error| error.error)
        };
        written().map_err(failed("write", &path))?;
        all.insert(id, until);
        Ok(())
    }

    /// Has all that run here run on until then, as far as `may` says so.
    pub fn renew(&self, until: Duration, may: impl Fn(Uuid) -> bool) {
        let all: Vec<Uuid> = self.until().keys().copied().filter(|id| may(*id)).collect();
        for id in all {
            if let Err(error) = self.allow(id, until) {
                tracing::error!(instance = %id, error = &error as &dyn std::error::Error, "its guest ends before its time");
            }
        }
    }

    /// Whether an instance may run now, as far as the pool has a say in that.
    pub fn allows(&self, record: &Record) -> bool {
        let until = self.until().get(&record.id).copied();
        !record.intent.guarded || until.zip(clock::now()).is_some_and(|(until, now)| now < until)
    }

    /// What keeps an instance from starting here.
    pub fn obstacle(&self, record: &Record) -> Option<ApiError> {
        let may = self.allows(record);
        (!may).then(|| {
            let remedy = "to start it here regardless, disable its replication";
            let message = "the pool may have started it on another machine, and does not answer this one yet";
            ApiError::new(ErrorCode::MayRunElsewhere, message).with("remedy", remedy)
        })
    }

    /// Sees to it that an instance's guest has a guard.
    ///
    /// # Errors
    /// None can be started.
    pub async fn watch(&self, id: Uuid, guest: u32) -> Result<(), FileError> {
        let (guard, lock) = (self.guard(id), self.path(id, "lock"));
        if !self.until().contains_key(&id) {
            // Nobody has said yet until when it may run.
            return Ok(());
        }
        self.watchdog.watch().await;
        let own = format!("--guest={guest}");
        match guard.told() {
            Some(told) if told.contains(&own) => return Ok(()),
            // That of the guest before.
            Some(_) => guard.end().await,
            None => {}
        }
        if fs::read_to_string(self.path(id, "ended")).is_ok_and(|ended| ended == guest.to_string()) {
            // Who asks has not noticed that yet, and would take it for a failure without this file.
            return Ok(());
        }
        remove_if_there(&self.path(id, "ended"))?;
        let option = |name: &str, path: PathBuf| format!("--{name}={}", path.display());
        let mut command = Command::new(PROGRAM);
        command
            .arg("guard")
            .arg(own)
            .arg(option("lock", self.files.lock(id)))
            .arg(option("until", self.path(id, "until")))
            .arg(option("ended", self.path(id, "ended")))
            .current_dir("/")
            .stderr(std::process::Stdio::null());
        match guard.start(command) {
            // Somebody else has just started it.
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => Ok(()),
            started => started.map_err(failed("start the guard that holds", &lock)),
        }
    }

    /// Whether a guard has ended the instance's last guest.
    pub fn has_ended(&self, id: Uuid) -> bool {
        self.path(id, "ended").exists()
    }

    /// The instances that have guards, or had.
    pub fn known(&self) -> Vec<Uuid> {
        let entries = fs::read_dir(&self.folder).into_iter().flatten().flatten();
        let ids = entries.filter_map(|entry| {
            let name = entry.file_name().into_string().ok()?;
            Uuid::parse_str(name.strip_suffix(".until")?).ok()
        });
        ids.collect()
    }

    /// An instance needs no guard any more.
    pub async fn forget(&self, id: Uuid) {
        self.until().remove(&id);
        self.guard(id).end().await;
        for what in ["until", "lock", "ended"] {
            if let Err(error) = remove_if_there(&self.path(id, what)) {
                tracing::warn!(%error, "a file of a guard stays");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::paths::Places;

    #[tokio::test]
    async fn an_agent_that_wakes_up_to_guard_a_guest_still_learns_that_its_guard_has_ended_it() {
        let folder = tempfile::tempdir().unwrap();
        let places = Places {
            state_dir: folder.path().into(),
            runtime_dir: folder.path().into(),
            socket: folder.path().join("api.sock"),
        };
        let files = InstanceFiles::open(folder.path(), folder.path()).unwrap();
        let permits = Permits::new(
            folder.path(),
            &files,
            watchdog::Keeper::new(watchdog::Choice::Nothing, &places),
        );
        let id = Uuid::from_u128(7);
        permits.allow(id, Duration::ZERO).unwrap();
        fs::write(permits.path(id, "ended"), "4711").unwrap();
        permits.watch(id, 4711).await.unwrap();
        assert!(permits.has_ended(id));
    }
}
