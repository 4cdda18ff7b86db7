//! Installs external programs that the agent needs, such as etcd and HAProxy, on demand with the host's
//! package manager.

mod package_manager;

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::path::PathBuf;
use std::sync::{LazyLock, Mutex, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::Semaphore;

use self::package_manager::PackageManager;

/// Searched after the agent's own `PATH`, which may lack these directories.
const SYSTEM_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// How long a failed installation is cached. Without a network, each attempt can take minutes to fail.
const RETRY_COOLDOWN: Duration = Duration::from_secs(60);
/// Time and reason of the last failed installation, by program name.
static FAILED_INSTALLS: Mutex<BTreeMap<&str, (Instant, String)>> = Mutex::new(BTreeMap::new());
/// Serializes installations, since the package manager runs only one at a time.
static INSTALL_PERMIT: Semaphore = Semaphore::const_new(1);

/// An external program that the host's distribution packages.
#[derive(Debug, Clone, Copy)]
pub struct PackagedProgram {
    /// Name of the executable, and of its package and service on most distributions.
    pub name: &'static str,
    /// Package name on Debian and Ubuntu.
    pub debian_package: &'static str,
}

impl PackagedProgram {
    /// Returns the path of the executable, or its bare name if it is not installed.
    pub fn path(self) -> PathBuf {
        find_executable(&search_path(), self.name).unwrap_or_else(|| self.name.into())
    }

    fn is_installed(self) -> bool {
        find_executable(&search_path(), self.name).is_some()
    }

    /// Installs the program if it is missing. The package's service stays disabled, because the agent runs
    /// the program itself.
    ///
    /// # Errors
    /// Returns the reason for the failure, as a clause.
    pub async fn ensure_installed(self) -> Result<(), String> {
        if self.is_installed() {
            return Ok(());
        }
        let permit = INSTALL_PERMIT.acquire().await;
        if self.is_installed() {
            return Ok(());
        }
        let failures = || FAILED_INSTALLS.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((failed_at, reason)) = failures().get(self.name)
            && failed_at.elapsed() < RETRY_COOLDOWN
        {
            return Err(reason.clone());
        }
        // Use a separate task, so that the outcome is recorded for the next caller even if this one is
        // cancelled.
        let task = tokio::spawn(async move {
            let result = self.install().await;
            if let Err(reason) = &result {
                failures().insert(self.name, (Instant::now(), reason.clone()));
            }
            drop(permit);
            result
        });
        task.await.map_err(|error| error.to_string())?
    }

    async fn install(self) -> Result<(), String> {
        let manager = PackageManager::detect(search_path()).filter(|_| rustix::process::geteuid().is_root());
        match manager {
            Some(manager) => manager.install(self).await,
            None => Err(format!(
                "install {} on this host; the agent then continues automatically",
                self.name
            )),
        }
    }
}

/// A package that has no service for the agent to keep disabled.
#[derive(Debug, Clone, Copy)]
pub struct Package {
    /// Name on Debian and Ubuntu.
    pub debian: &'static str,
    /// Name on Fedora and openSUSE.
    pub rpm: &'static str,
}

impl Package {
    /// Installs the package.
    ///
    /// # Errors
    /// Returns the reason for the failure, as a clause.
    pub async fn install(self) -> Result<(), String> {
        let manager = PackageManager::detect(search_path()).filter(|_| rustix::process::geteuid().is_root());
        let manager = manager.ok_or_else(|| format!("this agent cannot install {}", self.debian))?;
        let _permit = INSTALL_PERMIT.acquire().await;
        let installed = manager.install_with_retry(self).await;
        installed.map_err(|reason| format!("cannot install {}: {reason}", self.debian))
    }
}

/// Returns whether the host installs packages with dnf, as Fedora and RHEL do.
pub fn uses_dnf() -> bool {
    static USES_DNF: LazyLock<bool> =
        LazyLock::new(|| PackageManager::detect(search_path()).is_some_and(|manager| manager.is_dnf()));
    *USES_DNF
}

/// Expands to a `&'static str` of `$text`, followed by the command that installs some packages on this host.
#[macro_export]
macro_rules! install_remedy {
    ($text:literal, $packages:literal) => {
        $crate::install_remedy!($text, apt: $packages, dnf: $packages)
    };
    ($text:literal, apt: $apt:literal, dnf: $dnf:literal) => {
        if $crate::sys::packages::uses_dnf() {
            concat!($text, " `sudo dnf install ", $dnf, "`")
        } else {
            concat!($text, " `sudo apt-get install ", $apt, "`")
        }
    };
}
pub use install_remedy;

/// Returns the path of an installed program.
pub fn find_program(name: &str) -> Option<PathBuf> {
    find_executable(&search_path(), name)
}

/// Returns a shell script that upgrades all packages from the host's repositories, or `None` if this agent cannot.
/// Run it with [`search_path`].
pub fn upgrade_script() -> Option<String> {
    let manager = PackageManager::detect(search_path()).filter(|_| rustix::process::geteuid().is_root());
    manager.map(|manager| manager.upgrade_script())
}

/// Returns the directories in which programs are looked up, in `PATH` syntax.
pub fn search_path() -> OsString {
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
