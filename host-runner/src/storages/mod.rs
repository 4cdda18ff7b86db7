//! Places for instances' disks beside the machine's own: a second disk, or a folder of a server that several machines have mounted.
//!
//! Whoever reads a file of a server that is gone may wait for ever. So each storage is looked at on a thread of its own, every two seconds, and all
//! others ask what was seen last: one that has not answered for a while is lost. What is on it is not: once it answers again, all goes on.

mod folder;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use api::{AddStorage, ApiError, ErrorCode, Mib, STORAGES_MAX};
use serde::{Deserialize, Serialize};
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use self::folder::Unfit;
pub use self::folder::{of_instance, sign_of};
use crate::apart::{Apart, apart};
use crate::files::{FileError, StorageLost, failed};
use crate::ledger::Record;
use crate::registry::{Records, Registry};
use crate::state_file::{OnCorruption, StateFile};

/// The list's file, in the state directory.
const LIST: &str = "storages.json";
/// How often a storage is looked at.
const PERIOD: Duration = Duration::from_secs(2);
/// How long a storage may leave a look without an answer. A busy server of files takes a few seconds; a disk that was asleep does, too.
const LOST_AFTER: Duration = Duration::from_secs(12);
/// How long the first look at a new one may take.
const FIRST_LOOK: Duration = Duration::from_secs(15);
/// How long a machine has written nothing on a storage that is taken to be off: a few looks.
pub const SILENT: Duration = Duration::from_secs(10);
/// How long the agent waits at its start for the storages that it knows.
const BEGIN_WITHIN: Duration = Duration::from_secs(3);

/// This machine's instances with disks on each storage.
type InstancesOn = BTreeMap<String, BTreeSet<Uuid>>;

/// Why a storage is not added, or not given up.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// The folder cannot hold disks.
    #[error("{} cannot hold disks: {}", path.display(), unfit.problem)]
    Unfit {
        /// The folder.
        path: PathBuf,
        /// Why not.
        unfit: Unfit,
    },
    /// There are as many as there can be.
    #[error("this machine has {STORAGES_MAX} storages, and no machine has more")]
    TooMany,
    /// Instances have disks there.
    #[error(
        "{} on {name}: delete them first, or give them other disks",
        have_disks(instances)
    )]
    InUse {
        /// The storage.
        name: String,
        /// The names of the instances.
        instances: Vec<String>,
    },
    /// The list cannot be written.
    #[error(transparent)]
    File(#[from] FileError),
}

fn have_disks(instances: &[String]) -> String {
    let verb = if instances.len() == 1 {
        "has a disk"
    } else {
        "have disks"
    };
    format!("{} {verb}", instances.join(", "))
}

impl StorageError {
    /// The error as it crosses the wire.
    pub fn to_api(&self) -> ApiError {
        let message = self.to_string();
        match self {
            Self::Unfit { path, unfit } => {
                let error = ApiError::new(ErrorCode::StorageUnfit, message)
                    .with("path", path.display().to_string())
                    .with("remedy", unfit.remedy);
                match &unfit.owner {
                    Some(owner) => error.with("why", "anothers").with("owner", owner.as_str()),
                    None => error,
                }
            }
            Self::TooMany => {
                let most = u32::try_from(STORAGES_MAX).unwrap_or(u32::MAX);
                ApiError::new(ErrorCode::OutOfRange, message)
                    .with("field", "storages")
                    .with("value", most.saturating_add(1))
                    .with("min", 0)
                    .with("max", most)
            }
            Self::InUse { name, instances } => ApiError::new(ErrorCode::StorageInUse, message)
                .with("storage", name.as_str())
                .with("instances", instances.join(", ")),
            Self::File(error) => error.to_api(),
        }
    }
}

/// A storage, as it is written down.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Kept {
    id: Uuid,
    name: String,
    path: PathBuf,
}

/// What a look has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Space {
    /// The size of its file system.
    pub total: Mib,
    /// What is free there.
    pub available: Mib,
    /// What this machine's instances occupy of it.
    pub occupied: Mib,
}

/// A storage as it was last seen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SeenStorage {
    /// Its identity.
    pub id: Uuid,
    /// Its name.
    pub name: String,
    /// Where it is.
    pub path: PathBuf,
    /// Why it cannot be used; absent where it can.
    pub problem: Option<String>,
    /// What was found there last.
    pub space: Space,
}

impl SeenStorage {
    /// Whether it can be used now.
    ///
    /// # Errors
    /// Why not.
    pub fn is_there(&self) -> Result<(), FileError> {
        let Some(problem) = self.problem.clone() else {
            return Ok(());
        };
        let storage = self.name.clone();
        let cause = std::io::Error::other(StorageLost { storage, problem });
        Err(failed("use", &self.path)(cause))
    }
}

#[derive(Debug)]
struct Known {
    kept: Kept,
    space: Space,
    /// When it last answered.
    answered: Option<Instant>,
    /// What was wrong when it did.
    fault: Option<String>,
    /// Since when it is being looked at.
    asked: Option<Instant>,
}

impl Known {
    fn new(kept: Kept) -> Self {
        Self {
            kept,
            space: Space::default(),
            answered: None,
            fault: None,
            asked: None,
        }
    }

    /// Why it cannot be used now.
    fn problem(&self, now: Instant) -> Option<String> {
        let silent = |since: Instant| now.saturating_duration_since(since);
        match (self.answered, self.asked) {
            (_, Some(asked)) if silent(asked) >= LOST_AFTER => {
                Some(format!("it has not answered for {} s", silent(asked).as_secs()))
            }
            (None, _) => Some("it has not answered yet".to_owned()),
            (Some(_), _) => self.fault.clone(),
        }
    }

    fn seen(&self, now: Instant) -> SeenStorage {
        SeenStorage {
            id: self.kept.id,
            name: self.kept.name.clone(),
            path: self.kept.path.clone(),
            problem: self.problem(now),
            space: self.space,
        }
    }
}

/// The storages of this machine beside its own.
#[derive(Debug, Default)]
pub struct Storages {
    /// The file that lists them; none where there can be none.
    list: Option<StateFile<Vec<Kept>>>,
    all: Mutex<Vec<Known>>,
}

impl Storages {
    /// Those that were added before. Nothing is known of them until they are looked at.
    ///
    /// # Errors
    /// Where the list cannot be read.
    pub fn open(state_dir: &Path) -> Result<Self, FileError> {
        // Without the list, disks on these storages would look lost, and a failover would prefer older replicas to them.
        let remedy =
            "repair the file, or remove it and add each storage again under its old name; no disk is lost";
        let list = StateFile::new(state_dir.join(LIST), 1, OnCorruption::Fail { remedy });
        let kept: Vec<Kept> = list.load()?.unwrap_or_default();
        Ok(Self {
            list: Some(list),
            all: Mutex::new(kept.into_iter().map(Known::new).collect()),
        })
    }

    fn all(&self) -> MutexGuard<'_, Vec<Known>> {
        // The list is whole between any two statements that could panic, so a poisoned lock is still good.
        self.all.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self, all: &[Known]) -> Result<(), FileError> {
        let Some(list) = &self.list else { return Ok(()) };
        list.save(&all.iter().map(|known| known.kept.clone()).collect())
    }

    /// All of them, as they were last seen, by name.
    pub fn list(&self) -> Vec<SeenStorage> {
        let now = Instant::now();
        let mut all: Vec<_> = self.all().iter().map(|known| known.seen(now)).collect();
        all.sort_by(|one, other| one.name.cmp(&other.name));
        all
    }

    /// The folder for this storage's disks and images.
    ///
    /// # Errors
    /// Where there is none of the name, and where it cannot be used now.
    pub fn folder(&self, name: &str) -> Result<PathBuf, FileError> {
        let found = self.list().into_iter().find(|seen| seen.name == name);
        let seen = found.unwrap_or_else(|| SeenStorage {
            id: Uuid::nil(),
            name: name.to_owned(),
            path: PathBuf::from(name),
            problem: Some("this machine has none of that name".to_owned()),
            space: Space::default(),
        });
        seen.is_there()?;
        Ok(folder::inside(&seen.path))
    }

    /// What is free on one now.
    ///
    /// # Errors
    /// As [`folder`](Self::folder), and where it cannot be measured.
    pub fn available(&self, name: &str) -> Result<Space, FileError> {
        let folder = self.folder(name)?;
        folder::space(&folder).map_err(failed("measure", &folder))
    }

    /// Adds a folder, and returns the storage's name: that which it has on other machines, where it is there already and no other one here is called so. Safe to
    /// repeat.
    ///
    /// # Errors
    /// `Unfit` where it cannot hold disks, or does not answer; `TooMany`, `File`.
    pub async fn add(&self, asked: AddStorage) -> Result<String, StorageError> {
        let path = PathBuf::from(&asked.path);
        let wanted = asked.name.clone();
        let name = asked.name.unwrap_or_else(|| folder::name_after(&path));
        let taken = self.all().iter().map(|known| known.kept.name.clone()).collect();
        let name = folder::free_name(name, &taken);
        let at = path.clone();
        let prepared = tokio::time::timeout(FIRST_LOOK, apart(move || folder::prepare(&at, &name)));
        let prepared = match prepared.await {
            Ok(Ok(prepared)) => prepared,
            Ok(Err(_)) | Err(_) => Err(Unfit::SILENT),
        };
        let found = prepared.map_err(|unfit| StorageError::Unfit { path, unfit })?;
        let (now, mut all) = (Instant::now(), self.all());
        let same = all.iter().position(|known| known.kept.id == found.id);
        if let Some(known) = same.and_then(|at| all.get(at)) {
            if known.kept.path == found.path {
                return Ok(known.kept.name.clone());
            }
            // Where the other one is lost, this is the same, mounted elsewhere by now.
            if known.problem(now).is_none() {
                let (path, unfit) = (found.path, Unfit::copy_of(&known.kept.path));
                return Err(StorageError::Unfit { path, unfit });
            }
        }
        let others = all.iter().filter(|known| known.kept.id != found.id);
        let taken: BTreeSet<String> = others.map(|known| known.kept.name.clone()).collect();
        let name = match same.and_then(|at| all.get(at)) {
            Some(known) => known.kept.name.clone(),
            None if taken.contains(&found.name) => folder::free_name(wanted.unwrap_or(found.name), &taken),
            None => found.name,
        };
        if same.is_none() && all.len() >= STORAGES_MAX {
            return Err(StorageError::TooMany);
        }
        let before = same.map(|at| all.remove(at));
        all.push(Known {
            space: found.space,
            answered: Some(now),
            ..Known::new(Kept {
                id: found.id,
                name: name.clone(),
                path: found.path,
            })
        });
        if let Err(error) = self.write(&all) {
            all.pop();
            all.extend(before);
            return Err(error.into());
        }
        tracing::info!(storage = name, "added");
        Ok(name)
    }

    /// Forgets one. What lies in its folder stays there; added again, it is the same.
    ///
    /// # Errors
    /// Where the list cannot be written.
    pub fn forget(&self, name: &str) -> Result<(), StorageError> {
        let mut all = self.all();
        let before = all.len();
        all.retain(|known| known.kept.name != name);
        if all.len() < before {
            self.write(&all)?;
            tracing::info!(storage = name, "forgotten");
        }
        Ok(())
    }

    /// Looks at those that nobody is looking at; what is returned ends when all have answered. `own` names this machine's instances with disks on
    /// each, and `here` is this machine where one of them runs.
    fn look(
        self: &Arc<Self>,
        own: &InstancesOn,
        here: &dyn Fn(&str) -> Option<Uuid>,
    ) -> impl Future<Output = ()> + use<> {
        let now = Instant::now();
        let mut due = Vec::new();
        for known in self.all().iter_mut().filter(|known| known.asked.is_none()) {
            known.asked = Some(now);
            due.push(known.kept.clone());
        }
        let look = |kept: Kept| {
            let (this, own) = (Arc::clone(self), own.get(&kept.name).cloned().unwrap_or_default());
            let here = here(&kept.name);
            apart(move || {
                let found = folder::look(&kept.path, kept.id, &own, SystemTime::now());
                if let Some(here) = here.filter(|_| found.is_ok())
                    && let Err(error) = folder::show_alive(&kept.path, here)
                {
                    tracing::debug!(%error, storage = kept.name, "nobody sees there that this machine is alive");
                }
                this.note(kept.id, found);
            })
        };
        let looks: Vec<Apart<()>> = due.into_iter().map(look).collect();
        async move {
            for look in looks {
                let _panicked = look.await;
            }
        }
    }

    /// Looks at all of them for the first time, and waits a moment for their answers: instances are about to be started.
    pub async fn begin(self: &Arc<Self>) {
        let looks = self.look(&InstancesOn::new(), &|_| None);
        if tokio::time::timeout(BEGIN_WITHIN, looks).await.is_err() {
            tracing::warn!("a storage does not answer; what has disks there waits for it");
        }
    }

    /// Looks at them again and again, until `cancel`.
    pub async fn look_forever(
        self: Arc<Self>,
        registry: Arc<Registry>,
        here: Uuid,
        cancel: CancellationToken,
    ) {
        let mut ticks = tokio::time::interval(PERIOD);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                () = cancel.cancelled() => return,
                _ = ticks.tick() => {}
            }
            if self.all().is_empty() {
                continue;
            }
            let all = |records: &Records| {
                (
                    instances_on(records, |_| true),
                    instances_on(records, Record::may_be_alive),
                )
            };
            let (own, running) = registry.read(all).await;
            // Who has not answered by the next time is not asked again. A disk that nobody uses may sleep.
            drop(self.look(&own, &|name| running.contains_key(name).then_some(here)));
        }
    }

    fn note(&self, id: Uuid, found: Result<Space, String>) {
        let mut all = self.all();
        let Some(known) = all.iter_mut().find(|known| known.kept.id == id) else {
            return;
        };
        let was_lost = known.problem(Instant::now()).is_some();
        (known.asked, known.answered) = (None, Some(Instant::now()));
        let (storage, path) = (known.kept.name.as_str(), known.kept.path.display());
        match found {
            Ok(space) => {
                if was_lost {
                    tracing::info!(storage, %path, "a storage is there");
                }
                (known.space, known.fault) = (space, None);
            }
            Err(problem) => {
                if !was_lost {
                    tracing::warn!(storage, %path, problem, "a storage is lost");
                }
                known.fault = Some(problem);
            }
        }
    }

    /// Whether there is one of the name, lost or not.
    pub fn has(&self, name: &str) -> bool {
        self.all().iter().any(|known| known.kept.name == name)
    }

    /// The disk of an image as a file of this storage, under the same name: it is copied there when it is needed for the first time.
    ///
    /// # Errors
    /// Where it cannot be read or written, or `watch` has broken it off.
    pub fn image(
        &self,
        storage: &str,
        disk: &Path,
        watch: crate::sparse::Watch<'_>,
    ) -> Result<PathBuf, FileError> {
        folder::image(&self.folder(storage)?, disk, watch)
    }
}

fn instances_on(records: &Records, which: impl Fn(&Record) -> bool) -> InstancesOn {
    let mut on = InstancesOn::new();
    for record in records.values().filter(|record| which(record)) {
        for storage in record.spec.disks.iter().filter_map(|disk| disk.storage.as_ref()) {
            on.entry(storage.clone()).or_default().insert(record.id);
        }
    }
    on
}

#[cfg(test)]
mod tests;
