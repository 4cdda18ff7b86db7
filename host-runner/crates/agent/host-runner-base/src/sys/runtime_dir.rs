//! Locks the agent's runtime directory, and recreates it if a logout or a temporary file cleaner removes it.

use std::error::Error;
use std::fs::File;
use std::os::unix::fs::MetadataExt as _;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::sys::fs::file_error;
use crate::sys::lockfile::{self, LockError, LockFile};
use crate::sys::paths::AgentPaths;
use crate::sys::periodic::Periodic;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Exclusive ownership of a runtime directory.
#[derive(Debug)]
pub struct RuntimeDir {
    paths: AgentPaths,
    /// Prevents another agent from using the directory for its guests.
    _lock: LockFile,
    /// The directory itself, open and locked: systemd-tmpfiles skips a locked directory and its contents.
    ///
    /// Source: tmpfiles.d(5), field "Age".
    handle: File,
}

impl RuntimeDir {
    /// Locks the directory, which must exist.
    pub async fn acquire(paths: &AgentPaths) -> Result<Self, LockError> {
        let path = &paths.runtime_dir;
        let lock = lockfile::acquire(&path.join("agent.lock")).await?;
        let handle = File::open(path).map_err(file_error("open", path))?;
        if let Err(error) = handle.try_lock_shared() {
            tracing::debug!(%error, "cannot protect the runtime directory from temporary file cleaners");
        }
        Ok(Self {
            paths: paths.clone(),
            _lock: lock,
            handle,
        })
    }

    /// Recreates the directory whenever it disappears, retrying until that succeeds; a user's runtime
    /// directory only returns with the next login. Releases the directory when cancelled.
    pub async fn maintain(mut self, cancel: CancellationToken) {
        let mut schedule = Periodic::fixed_rate(CHECK_INTERVAL, &cancel);
        let mut has_warned = false;
        while schedule.next_pass().await {
            if self.is_intact() {
                continue;
            }
            match self.recreate().await {
                Ok(()) => {
                    has_warned = false;
                    tracing::warn!(path = %self.paths.runtime_dir.display(), "the runtime directory was removed and has been recreated");
                }
                Err(error) if !has_warned => {
                    has_warned = true;
                    tracing::warn!(%error, "the runtime directory was removed and cannot be recreated yet; clients cannot connect");
                }
                Err(_) => {}
            }
        }
    }

    fn is_intact(&self) -> bool {
        let identity = |metadata: std::fs::Metadata| (metadata.dev(), metadata.ino());
        let locked = self.handle.metadata().map(identity);
        let on_disk = std::fs::symlink_metadata(&self.paths.runtime_dir).map(identity);
        matches!((locked, on_disk), (Ok(locked), Ok(on_disk)) if locked == on_disk)
    }

    async fn recreate(&mut self) -> Result<(), Box<dyn Error + Send + Sync>> {
        self.paths.create_runtime_dir()?;
        *self = Self::acquire(&self.paths).await?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sys::paths::UserEnvironment;

    #[tokio::test(start_paused = true)]
    async fn removed_directory_is_recreated_and_locked() {
        let dir = tempfile::tempdir().unwrap();
        let (state, login) = (dir.path().join("state"), dir.path().join("login"));
        let runtime = login.join("host-runner");
        let paths = AgentPaths::resolve(
            Some(state),
            Some(runtime.clone()),
            None,
            &UserEnvironment::default(),
        )
        .unwrap();
        paths.create_dirs().unwrap();
        let runtime_dir = RuntimeDir::acquire(&paths).await.unwrap();
        assert!(
            File::open(&runtime).unwrap().try_lock().is_err(),
            "the directory is locked against cleaners"
        );
        let task = tokio::spawn(runtime_dir.maintain(CancellationToken::new()));
        std::fs::remove_dir_all(&login).unwrap();
        let lock = runtime.join("agent.lock");
        while !lock.exists() {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        assert!(matches!(
            lockfile::try_acquire(&lock),
            Err(LockError::Held { .. })
        ));
        task.abort();
    }
}
