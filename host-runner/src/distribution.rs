//! Programs that the pool needs and the machine does not have: its own package manager brings them.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::process::Stdio;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use tokio::process::Command;
use tokio::sync::Semaphore;

use crate::network::command::is_installed;

/// How long the package manager may take, which may have to wait for another one.
const WITHIN: Duration = Duration::from_secs(900);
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
    /// Sees to it that it is there. The service that its package would start stays off: the agent has one of its own.
    ///
    /// # Errors
    /// What stands in the way, as a clause.
    pub async fn ensure(self) -> Result<(), String> {
        if is_installed(self.name) {
            return Ok(());
        }
        let turn = INSTALLING.acquire().await;
        if is_installed(self.name) {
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
        let managers = ["apt-get", "dnf", "zypper"];
        let may = rustix::process::geteuid().is_root();
        let by: &[&str] = match managers.into_iter().find(|program| may && is_installed(program)) {
            Some("apt-get") => &[
                "apt-get",
                "-o",
                "DPkg::Lock::Timeout=600",
                "install",
                "-y",
                "--no-install-recommends",
                self.debian,
            ],
            Some("dnf") => &["dnf", "install", "-y", self.name],
            Some("zypper") => &["zypper", "--non-interactive", "install", self.name],
            _ => {
                return Err(format!(
                    "install {} on this machine; it goes on by itself then",
                    self.name
                ));
            }
        };
        tracing::info!(by = by.join(" "), "installing");
        // Where there is no systemd there is no service to keep from starting.
        let _masked = run(&["systemctl", "mask", &format!("{}.service", self.name)]).await;
        run(by).await
    }
}

async fn run(command: &[impl AsRef<OsStr>]) -> Result<(), String> {
    let Some((program, arguments)) = command.split_first() else {
        return Ok(());
    };
    let running = Command::new(program)
        .args(arguments)
        .env("DEBIAN_FRONTEND", "noninteractive")
        .env("LC_ALL", "C")
        .stdin(Stdio::null())
        // One that is broken off leaves its packages half installed: it goes on without the agent.
        .output();
    let output = tokio::time::timeout(WITHIN, running).await;
    let output = output.map_err(|_| "it takes too long".to_owned())?;
    let output = output.map_err(|error| error.to_string())?;
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    let last = said.lines().rfind(|line| !line.trim().is_empty());
    let last = last.unwrap_or("it does not say why").trim();
    Err(last.chars().filter(|c| !c.is_control()).take(300).collect())
}
