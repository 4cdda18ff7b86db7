//! Lets the state files that govern access change while their disk cannot take the change.
//!
//! A host that refused such a change would go on admitting whoever it shuts out. So a write to a full disk first draws
//! on reserved space. If that fails too, the content is held: readers get it in place of the file's, a copy in the
//! runtime directory carries it over a restart of the agent, and it is saved as soon as that is possible.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use rustix::fs::FallocateFlags;
use sha2::{Digest as _, Sha256};
use tokio_util::sync::CancellationToken;

use crate::sys::fs::{FileError, create_private_dir, remove_file_if_exists, write_atomic};
use crate::sys::periodic::Periodic;

const RESERVE_FILE_NAME: &str = "reserved-space";
const RESERVE_BYTES: u64 = 8 << 20;
/// What a write may need besides its content, for the file system's own records.
const WRITE_OVERHEAD_BYTES: u64 = 64 << 10;
const COPIES_DIR_NAME: &str = "unsaved";
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Unset in the programs that only read the agent's files.
static AGENT_STATE: OnceLock<UnsavedState> = OnceLock::new();

type HeldFiles = BTreeMap<PathBuf, Vec<u8>>;

#[derive(Debug)]
struct UnsavedState {
    reserve: PathBuf,
    copies_dir: PathBuf,
    /// Locked during every write, so that a retry cannot overwrite a later change.
    held: Mutex<HeldFiles>,
}

impl UnsavedState {
    /// Takes over what the previous agent has held.
    fn open(state_dir: &Path, runtime_dir: &Path) -> Self {
        let copies_dir = runtime_dir.join(COPIES_DIR_NAME);

        let mut held = HeldFiles::new();
        for entry in fs::read_dir(&copies_dir).into_iter().flatten().flatten() {
            let path = state_dir.join(entry.file_name());
            let copy = fs::read(entry.path()).unwrap_or_default();

            // A file that was replaced or removed meanwhile, by an administrator or an older agent, is the later one.
            match copy.strip_prefix(fingerprint(&path).as_slice()) {
                Some(content) => drop(held.insert(path, content.to_vec())),
                None => drop(fs::remove_file(entry.path())),
            }
        }

        Self {
            reserve: state_dir.join(RESERVE_FILE_NAME),
            copies_dir,
            held: Mutex::new(held),
        }
    }

    fn held(&self) -> MutexGuard<'_, HeldFiles> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn copy_path(&self, path: &Path) -> PathBuf {
        self.copies_dir.join(path.file_name().unwrap_or_default())
    }

    fn write(&self, path: &Path, content: Vec<u8>) {
        let mut held = self.held();
        let Err(error) = self.save(path, &content) else {
            self.release(&mut held, path);
            return;
        };

        let copy = [fingerprint(path).as_slice(), content.as_slice()].concat();
        let copied =
            create_private_dir(&self.copies_dir).and_then(|()| write_atomic(&self.copy_path(path), &copy));

        if held.insert(path.to_owned(), content).is_none() {
            tracing::error!(
                error = &error as &dyn std::error::Error,
                outlasts_restart = copied.is_ok(),
                "a change is in effect, but not saved yet"
            );
        }
    }

    fn release(&self, held: &mut HeldFiles, path: &Path) {
        if held.remove(path).is_some() {
            tracing::info!(path = %path.display(), "saved the changes that were held");
            // A copy that stays behind no longer matches the file, so the next agent discards it.
            drop(remove_file_if_exists(&self.copy_path(path)));
        }
    }

    /// Saves what is held, and replaces the reserved space that has been used.
    fn retry(&self) {
        let mut held = self.held();

        for (path, content) in held.clone() {
            if self.save(&path, &content).is_ok() {
                self.release(&mut held, &path);
            }
        }
        drop(self.refill_reserve(RESERVE_BYTES));
    }

    fn save(&self, path: &Path, content: &[u8]) -> Result<(), FileError> {
        let error = match write_atomic(path, content) {
            Err(error) if error.is_disk_full() => error,
            result => return result,
        };

        // Whatever has filled the disk may take the freed space too, so only what this write needs is given up.
        let reserved = fs::metadata(&self.reserve).map_or(0, |metadata| metadata.len());
        let kept = reserved.saturating_sub(content.len() as u64 + WRITE_OVERHEAD_BYTES);
        if self.open_reserve().and_then(|file| file.set_len(kept)).is_err() {
            return Err(error);
        }

        let saved = write_atomic(path, content);
        // The file's previous version has just been freed. Less is free if the file has grown.
        let refilled = self.refill_reserve(reserved);
        drop(refilled.or_else(|_| self.refill_reserve(reserved.saturating_sub(WRITE_OVERHEAD_BYTES))));
        saved
    }

    /// Callers ignore a failure: the disk is full, or its file system cannot reserve space.
    fn refill_reserve(&self, bytes: u64) -> io::Result<()> {
        if fs::metadata(&self.reserve).is_ok_and(|metadata| metadata.len() >= bytes) {
            return Ok(());
        }
        let file = self.open_reserve()?;
        Ok(rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, bytes)?)
    }

    fn open_reserve(&self) -> io::Result<File> {
        File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(&self.reserve)
    }
}

/// Identifies the saved version of a file, on which its held content is based.
fn fingerprint(path: &Path) -> Vec<u8> {
    Sha256::digest(fs::read(path).unwrap_or_default()).to_vec()
}

/// Returns the job that saves what is held, until `cancel` fires. Call this before any state file is loaded.
pub fn open(
    state_dir: &Path,
    runtime_dir: &Path,
    cancel: &CancellationToken,
) -> impl Future<Output = ()> + use<> {
    let state = AGENT_STATE.get_or_init(|| UnsavedState::open(state_dir, runtime_dir));
    let mut schedule = Periodic::fixed_delay(RETRY_INTERVAL, cancel);

    async move {
        // The last pass is at shutdown, because a reboot clears the runtime directory.
        let mut is_running = true;
        while is_running {
            is_running = schedule.next_pass().await;
            drop(tokio::task::spawn_blocking(move || state.retry()).await);
        }
    }
}

/// Returns whether a change is in effect that a reboot would undo.
pub fn has_unsaved_changes() -> bool {
    AGENT_STATE.get().is_some_and(|state| !state.held().is_empty())
}

/// Reads a file that lies directly in the state directory, or the content that is held for it.
pub(super) fn read(path: &Path) -> io::Result<Vec<u8>> {
    let held = AGENT_STATE
        .get()
        .and_then(|state| state.held().get(path).cloned());
    held.map_or_else(|| fs::read(path), Ok)
}

/// Replaces a file that lies directly in the state directory. In the agent, this does not fail.
pub(super) fn write(path: &Path, content: Vec<u8>) -> Result<(), FileError> {
    let Some(state) = AGENT_STATE.get() else {
        return write_atomic(path, &content);
    };
    state.write(path, content);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A state directory that cannot be written until it is created.
    struct Host {
        root: tempfile::TempDir,
        state_dir: PathBuf,
        users: PathBuf,
    }

    impl Host {
        fn new() -> Self {
            let root = tempfile::tempdir().unwrap();
            let state_dir = root.path().join("state");
            let users = state_dir.join("users.json");
            Self {
                root,
                state_dir,
                users,
            }
        }

        fn start_agent(&self) -> UnsavedState {
            UnsavedState::open(&self.state_dir, &self.root.path().join("run"))
        }
    }

    #[test]
    fn latest_change_is_held_across_a_restart_and_saved_once_that_is_possible() {
        let host = Host::new();
        let first = host.start_agent();
        first.write(&host.users, b"one".to_vec());
        first.write(&host.users, b"two".to_vec());

        let second = host.start_agent();
        second.retry();
        assert_eq!(second.held()[&host.users], b"two");

        fs::create_dir(&host.state_dir).unwrap();
        second.retry();
        assert_eq!(fs::read(&host.users).unwrap(), b"two");
        assert!(second.held().is_empty());
        assert!(!second.copy_path(&host.users).exists());
    }

    #[test]
    fn saved_change_replaces_the_held_one() {
        let host = Host::new();
        let state = host.start_agent();
        state.write(&host.users, b"held".to_vec());

        fs::create_dir(&host.state_dir).unwrap();
        state.write(&host.users, b"saved".to_vec());
        state.retry();

        assert_eq!(fs::read(&host.users).unwrap(), b"saved");
    }

    #[test]
    fn file_that_was_replaced_while_the_agent_was_stopped_wins() {
        let host = Host::new();
        host.start_agent().write(&host.users, b"held".to_vec());

        fs::create_dir(&host.state_dir).unwrap();
        fs::write(&host.users, "restored").unwrap();
        host.start_agent().retry();

        assert_eq!(fs::read(&host.users).unwrap(), b"restored");
    }
}
