//! Programs that the pool needs and the machine does not have: its own package manager brings them.

mod package_manager;

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::Semaphore;

use self::package_manager::PackageManager;

/// Searched after the agent's own `PATH`, which may lack them.
const SYSTEM_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// How long it is not asked again after it could not bring a program: each may need minutes until it says that there is no network.
const PAUSE: Duration = Duration::from_secs(60);
/// The programs that it could not bring, with when that was, and why.
static REFUSED: Mutex<BTreeMap<&str, (Instant, String)>> = Mutex::new(BTreeMap::new());
/// The package manager does one thing at a time.
static INSTALLING: Semaphore = Semaphore::const_new(1);

/// A program of a distribution.
#[derive(Debug, Clone, Copy)]
pub struct Program {
    /// Its name, and that of its package and its service in most places.
    pub name: &'static str,
    /// Its package on Debian and Ubuntu.
    pub debian: &'static str,
}

impl Program {
    /// The executable to run; its bare name if it is not installed.
    pub fn path(self) -> PathBuf {
        find_executable(&search_path(), self.name).unwrap_or_else(|| self.name.into())
    }

    fn is_installed(self) -> bool {
        find_executable(&search_path(), self.name).is_some()
    }

    /// Sees to it that it is there. The service that its package would start stays off: the agent has one of its own.
    ///
    /// # Errors
    /// What stands in the way, as a clause.
    pub async fn ensure(self) -> Result<(), String> {
        if self.is_installed() {
            return Ok(());
        }
        let turn = INSTALLING.acquire().await;
        if self.is_installed() {
            return Ok(());
        }
        let refused = || REFUSED.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((at, why)) = refused().get(self.name)
            && at.elapsed() < PAUSE
        {
            return Err(why.clone());
        }
        // A task of its own: whoever asks may give up, and who asks next is to hear how it went.
        let installing = tokio::spawn(async move {
            let brought = self.install().await;
            if let Err(why) = &brought {
                refused().insert(self.name, (Instant::now(), why.clone()));
            }
            drop(turn);
            brought
        });
        installing.await.map_err(|error| error.to_string())?
    }

    async fn install(self) -> Result<(), String> {
        let manager = PackageManager::detect(search_path()).filter(|_| rustix::process::geteuid().is_root());
        match manager {
            Some(manager) => manager.install(self).await,
            None => Err(format!(
                "install {} on this machine; it goes on by itself then",
                self.name
            )),
        }
    }
}

fn search_path() -> OsString {
    let mut path = std::env::var_os("PATH").unwrap_or_default();
    path.push(":");
    path.push(SYSTEM_PATH);
    path
}

fn find_executable(search_path: &OsStr, name: &str) -> Option<PathBuf> {
    let directories = std::env::split_paths(search_path).filter(|directory| directory.is_absolute());
    directories
        .map(|directory| directory.join(name))
        .find(|path| path.is_file())
}
