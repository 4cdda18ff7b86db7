//! State of which every host keeps a copy, and which the hosts merge by gossip. It needs no leader and no quorum.
//!
//! A [`ReplicatedState`] merges its entries [by field](api::MergedByField), and [`Replicated`] stores it. The store joins the
//! [gossip](super::mesh::gossip) to fetch the other hosts' copies, and the desktop app relays them to hosts outside the
//! cluster network.

#[cfg(any(test, feature = "testing"))]
pub mod testing;

use std::fmt;
use std::ops::Deref;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use api::{ApiError, OverruledChange};
use serde::Serialize;
use serde::de::DeserializeOwned;
use uuid::Uuid;

use crate::host::revision;
use crate::state::tombstones::Tombstones;
use crate::sys::fs::FileError;
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

/// The content of one gossiped file.
pub trait ReplicatedState: Clone + Default + PartialEq + Serialize + DeserializeOwned {
    /// The part that hosts send each other.
    type Shared: Serialize;

    const FILE_NAME: &str;
    /// Has no default, so that no store is left out of the pool's backup by accident.
    const BACKUP_CLASS: BackupClass;
    const FORMAT_VERSION: u32 = 1;
    /// By default the agent continues without a damaged file, because the other hosts have its content too.
    const ON_CORRUPTION: OnCorruption = OnCorruption::SetAside;
    /// Whether a change can take access away. It then takes effect [even if it cannot be saved](StateFile::governing_access).
    const GOVERNS_ACCESS: bool = false;

    fn shared(&self) -> Self::Shared;

    /// Merges another copy. Hosts that go on doing so must end with the same. A deletion that there is no room
    /// to list goes to `tombstones`, here or in [`settle`](Self::settle).
    fn merge(&mut self, incoming: Self::Shared, tombstones: &Tombstones) -> Result<(), FileError>;

    /// Completes every change, by applying the recorded deletions.
    fn settle(&mut self, before: &Self, tombstones: &Tombstones) -> Result<(), FileError>;

    /// Lists the confirmed changes that simultaneous ones have overruled. Only state that people edit has any.
    fn overruled_changes(&self) -> Vec<OverruledChange> {
        Vec::new()
    }

    /// Forgets the [overruled changes](Self::overruled_changes).
    fn dismiss_overruled(&mut self) {}

    /// Records the host's current pool, and discards what must not spread from the one that it has left.
    fn follow_pool(&mut self, _pool: Uuid, _is_alone: bool) {}
}

type Listener<T> = Box<dyn Fn(&T) + Send + Sync>;

/// This host's copy. A change takes effect only once it is on disk, unless the state
/// [governs access](ReplicatedState::GOVERNS_ACCESS).
pub struct Replicated<T> {
    file: StateFile<T>,
    state: Mutex<T>,
    /// Computed on demand, so that a burst of changes pays for it once. Locked after `state`.
    digest: Mutex<Option<String>>,
    tombstones: Arc<Tombstones>,
    listener: Listener<T>,
}

impl<T: ReplicatedState> fmt::Debug for Replicated<T> {
    /// Omits the state, which may have secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Replicated").field(&T::FILE_NAME).finish()
    }
}

impl<T: ReplicatedState> Replicated<T> {
    /// Loads the copy from `state_dir`. If that fails, it logs the error and starts empty.
    pub fn open(state_dir: &Path, tombstones: &Arc<Tombstones>) -> Self {
        let file = Self::file(state_dir);
        Self::new(file.load_or_log(), file, tombstones)
    }

    /// Like [`open`](Self::open), for state that the agent must not run without.
    pub fn try_open(state_dir: &Path, tombstones: &Arc<Tombstones>) -> Result<Self, FileError> {
        let file = Self::file(state_dir);
        Ok(Self::new(file.load()?, file, tombstones))
    }

    fn file(state_dir: &Path) -> StateFile<T> {
        let file = StateFile::declare(
            state_dir.join(T::FILE_NAME),
            T::FORMAT_VERSION,
            T::ON_CORRUPTION,
            T::BACKUP_CLASS,
        );
        if T::GOVERNS_ACCESS {
            file.governing_access()
        } else {
            file
        }
    }

    fn new(stored: Option<T>, file: StateFile<T>, tombstones: &Arc<Tombstones>) -> Self {
        Self {
            file,
            state: Mutex::new(stored.unwrap_or_default()),
            digest: Mutex::default(),
            tombstones: Arc::clone(tombstones),
            listener: Box::new(|_| ()),
        }
    }

    /// Calls `listener` with the present state, and then after every change, in order.
    #[must_use]
    pub fn with_listener(mut self, listener: impl Fn(&T) + Send + Sync + 'static) -> Self {
        listener(&self.state());
        self.listener = Box::new(listener);
        self
    }

    pub fn state(&self) -> impl Deref<Target = T> {
        self.lock()
    }

    fn lock(&self) -> MutexGuard<'_, T> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn tombstones(&self) -> &Tombstones {
        &self.tombstones
    }

    /// Returns the copy to send to another host.
    pub fn shared(&self) -> T::Shared {
        self.state().shared()
    }

    /// Returns a value that is equal on two hosts if their [shared](Self::shared) copies are.
    pub fn digest(&self) -> String {
        let state = self.lock();
        let compute = || revision(&state.shared()).unwrap_or_default();
        self.cached_digest().get_or_insert_with(compute).clone()
    }

    fn cached_digest(&self) -> MutexGuard<'_, Option<String>> {
        self.digest.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Merges another copy, and returns whether this one changed.
    pub fn merge(&self, incoming: T::Shared) -> Result<bool, FileError> {
        self.update(|state| state.merge(incoming, &self.tombstones))
    }

    /// See [`ReplicatedState::follow_pool`]. Call it before copies are exchanged. Returns whether this one changed.
    pub fn follow_pool(&self, pool: Uuid, is_alone: bool) -> Result<bool, FileError> {
        self.update(|state| {
            state.follow_pool(pool, is_alone);
            Ok(())
        })
    }

    pub fn overruled_changes(&self) -> Vec<OverruledChange> {
        self.state().overruled_changes()
    }

    pub fn dismiss_overruled(&self) -> Result<(), ApiError> {
        self.edit(|state| {
            state.dismiss_overruled();
            Ok(())
        })
    }

    /// Applies and saves a change, and returns whether it changed anything. If either fails, nothing changes.
    pub fn update(&self, change: impl FnOnce(&mut T) -> Result<(), FileError>) -> Result<bool, FileError> {
        let mut state = self.lock();
        let mut changed = state.clone();
        change(&mut changed)?;
        self.commit(&mut state, changed)
    }

    /// Like [`update`](Self::update), for a request that `change` may refuse.
    pub fn edit<R>(&self, change: impl FnOnce(&mut T) -> Result<R, ApiError>) -> Result<R, ApiError> {
        let mut state = self.lock();
        let mut changed = state.clone();
        let result = change(&mut changed)?;
        self.commit(&mut state, changed).map_err(|error| error.to_api())?;
        Ok(result)
    }

    fn commit(&self, state: &mut T, mut changed: T) -> Result<bool, FileError> {
        changed.settle(state, &self.tombstones)?;
        if changed == *state {
            return Ok(false);
        }
        self.file.save_with_version(&changed)?;
        *state = changed;
        *self.cached_digest() = None;
        (self.listener)(state);
        Ok(true)
    }
}
