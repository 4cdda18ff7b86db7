//! Installs and upgrades packages with apt, dnf or zypper.

use std::ffi::OsString;
use std::io;
use std::process::{Output, Stdio};
use std::time::Duration;

use tokio::process::Command;

use super::{Package, PackagedProgram, find_executable};

/// Includes waiting for another package manager to release its lock.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(900);
/// Together, as long as an installation waits for dpkg's lock.
const LOCK_TRIES: u32 = 300;
const LOCK_POLL_SECONDS: u32 = 2;
const REASON_CHARS_MAX: usize = 300;

#[derive(Debug, Clone, Copy)]
enum PackageManagerKind {
    Apt,
    Dnf,
    Zypper,
}

impl PackageManagerKind {
    fn executable(self) -> &'static str {
        match self {
            Self::Apt => "apt-get",
            Self::Dnf => "dnf",
            Self::Zypper => "zypper",
        }
    }

    fn install_arguments(self, package: Package) -> Vec<&'static str> {
        match self {
            Self::Apt => vec![
                "-o",
                "DPkg::Lock::Timeout=600",
                "install",
                "-y",
                "--no-install-recommends",
                package.debian,
            ],
            Self::Dnf => vec!["install", "-y", package.rpm],
            Self::Zypper => vec!["--non-interactive", "install", package.rpm],
        }
    }

    fn upgrade_arguments(self) -> &'static [&'static str] {
        match self {
            // A new kernel is a new package. Nothing is removed, and edited configuration files are kept.
            Self::Apt => &[
                "-o",
                "DPkg::Lock::Timeout=600",
                "-o",
                "Dpkg::Options::=--force-confdef",
                "-o",
                "Dpkg::Options::=--force-confold",
                "upgrade",
                "-y",
                "--with-new-pkgs",
            ],
            Self::Dnf => &["upgrade", "-y"],
            Self::Zypper => &["--non-interactive", "update"],
        }
    }

    fn refresh_arguments(self) -> &'static [&'static str] {
        match self {
            // Without the option, apt keeps the old lists once a release is relabeled from stable to oldstable.
            Self::Apt => &["-o", "Acquire::AllowReleaseInfoChange::Suite=true", "update"],
            Self::Dnf => &["makecache", "-y", "--refresh"],
            Self::Zypper => &["--non-interactive", "refresh", "--force"],
        }
    }
}

#[derive(Debug, thiserror::Error)]
enum CommandError {
    #[error("{0}")]
    Spawn(io::Error),
    #[error("it did not finish within {} minutes", COMMAND_TIMEOUT.as_secs() / 60)]
    Timeout,
    #[error("{0}")]
    Failed(String),
}

/// The host's package manager.
#[derive(Debug)]
pub struct PackageManager {
    kind: PackageManagerKind,
    search_path: OsString,
}

impl PackageManager {
    /// Finds a supported package manager in these directories.
    pub fn detect(search_path: OsString) -> Option<Self> {
        let mut kinds = [
            PackageManagerKind::Apt,
            PackageManagerKind::Dnf,
            PackageManagerKind::Zypper,
        ]
        .into_iter();
        let kind = kinds.find(|kind| find_executable(&search_path, kind.executable()).is_some())?;
        Some(Self { kind, search_path })
    }

    pub fn is_dnf(&self) -> bool {
        matches!(self.kind, PackageManagerKind::Dnf)
    }

    /// Installs the program's package with its systemd unit masked, since the agent runs the program itself.
    ///
    /// # Errors
    /// Returns the package manager's error message. The unit's mask state is then unchanged.
    pub async fn install(&self, program: PackagedProgram) -> Result<(), String> {
        let unit = format!("{}.service", program.name);
        let state = self.output("systemctl", &["is-enabled", &unit]).await;
        let was_masked = state.is_ok_and(|state| state.stdout.trim_ascii() == b"masked");
        // This fails on a host without systemd, where no unit starts anyway.
        let is_own_mask = !was_masked && self.run("systemctl", &["mask", &unit]).await.is_ok();
        let package = Package {
            debian: program.debian_package,
            rpm: program.name,
        };
        let installed = self.install_with_retry(package).await;
        if installed.is_err()
            && is_own_mask
            && let Err(error) = self.run("systemctl", &["unmask", &unit]).await
        {
            tracing::warn!(unit, %error, "cannot unmask the unit after a failed installation");
        }
        installed.map_err(|reason| {
            format!(
                "{} cannot install {}: {reason}",
                self.kind.executable(),
                program.name
            )
        })
    }

    /// Returns a shell script that refreshes the package lists and then upgrades all packages.
    pub fn upgrade_script(&self) -> String {
        let manager = self.kind.executable();
        let refresh = self.kind.refresh_arguments().join(" ");
        let refresh = match self.kind {
            // By default, apt only warns of an unreachable mirror, and the upgrade would succeed without upgrading. It
            // never waits for the lock on its lists, which apt-daily and PackageKit take.
            PackageManagerKind::Apt => format!(
                "tries=0; until said=$({manager} -o APT::Update::Error-Mode=any {refresh} 2>&1); do \
                 case $tries:$said in {LOCK_TRIES}:*) false ;; *'Could not get lock'*) ;; *) false ;; esac \
                 || {{ printf '%s\\n' \"$said\" >&2; exit 100; }}; \
                 tries=$((tries + 1)); sleep {LOCK_POLL_SECONDS}; done"
            ),
            PackageManagerKind::Dnf | PackageManagerKind::Zypper => format!("{manager} {refresh}"),
        };
        format!(
            "export DEBIAN_FRONTEND=noninteractive LC_ALL=C NEEDRESTART_SUSPEND=1; {refresh} && {manager} {}",
            self.kind.upgrade_arguments().join(" ")
        )
    }

    /// Installs a package, refreshing the package lists if the first attempt fails.
    pub async fn install_with_retry(&self, package: Package) -> Result<(), String> {
        let (manager, install) = (self.kind.executable(), self.kind.install_arguments(package));
        tracing::info!(manager, package = package.debian, "installing");
        match self.run(manager, &install).await {
            // Stale package lists name files that the mirror no longer has.
            Err(CommandError::Failed(reason)) => tracing::info!(reason, "refreshing the package lists"),
            result => return result.map_err(|error| error.to_string()),
        }
        // One broken repository fails the refresh although the others are now current, so retry regardless.
        let refreshed = self.run(manager, self.kind.refresh_arguments()).await;
        self.run(manager, &install)
            .await
            .map_err(|error| match refreshed {
                Ok(()) => error.to_string(),
                Err(refresh) => format!("{error} (refreshing the package lists failed too: {refresh})"),
            })
    }

    async fn run(&self, executable: &str, arguments: &[&str]) -> Result<(), CommandError> {
        let output = self.output(executable, arguments).await?;
        if output.status.success() {
            return Ok(());
        }
        let last_line = |bytes| {
            let text = String::from_utf8_lossy(bytes);
            let line = text.lines().map(str::trim).rfind(|line| !line.is_empty())?;
            Some(
                line.chars()
                    .filter(|c| !c.is_control())
                    .take(REASON_CHARS_MAX)
                    .collect(),
            )
        };
        let reason = last_line(&output.stderr).or_else(|| last_line(&output.stdout));
        Err(CommandError::Failed(
            reason.unwrap_or_else(|| output.status.to_string()),
        ))
    }

    async fn output(&self, executable: &str, arguments: &[&str]) -> Result<Output, CommandError> {
        // Not killed on drop: an interrupted package manager leaves packages half installed.
        let output = Command::new(executable)
            .args(arguments)
            .env("PATH", &self.search_path)
            .env("DEBIAN_FRONTEND", "noninteractive")
            .env("LC_ALL", "C")
            // Otherwise Ubuntu restarts services that use an upgraded library, which can include the agent.
            .env("NEEDRESTART_SUSPEND", "1")
            .stdin(Stdio::null())
            .output();
        let output = tokio::time::timeout(COMMAND_TIMEOUT, output).await;
        output
            .map_err(|_| CommandError::Timeout)?
            .map_err(CommandError::Spawn)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    const PROGRAM: PackagedProgram = PackagedProgram {
        name: "etcd",
        debian_package: "etcd-server",
    };

    /// Runs an installation with fake package manager and `systemctl` scripts as the only programs on the
    /// search path. Returns the result and the calls made.
    ///
    /// `on_install` and `on_refresh` are shell commands; `$0.fresh` exists after a refresh.
    async fn install(
        manager: &str,
        unit_state: &str,
        on_install: &str,
        on_refresh: &str,
    ) -> (Result<(), String>, String) {
        let directory = tempfile::tempdir().unwrap();
        let log = directory.path().join("log");
        let manager_script = format!(
            "case \" $* \" in\n\
             *' install '*) echo install >> $LOG; {on_install} ;;\n\
             *' update '* | *' makecache '* | *' refresh '*) echo refresh >> $LOG; : > $0.fresh; {on_refresh} ;;\n\
             esac"
        );
        let systemctl_script =
            format!("if [ $1 = is-enabled ]; then echo {unit_state}; exit 1; fi; echo $1 >> $LOG");
        for (name, script) in [(manager, manager_script), ("systemctl", systemctl_script)] {
            let path = directory.path().join(name);
            fs::write(&path, format!("#!/bin/sh\nLOG={}\n{script}\n", log.display())).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
        }
        let manager = PackageManager::detect(directory.path().into()).unwrap();
        let result = manager.install(PROGRAM).await;
        (result, fs::read_to_string(log).unwrap().trim().replace('\n', " "))
    }

    #[tokio::test]
    async fn stale_package_lists_are_refreshed_before_retry() {
        for manager in ["apt-get", "dnf", "zypper"] {
            assert_eq!(
                install(manager, "not-found", "true", "true").await,
                (Ok(()), "mask install".to_owned())
            );
            for on_refresh in ["true", "false"] {
                let outcome = install(manager, "not-found", "[ -e $0.fresh ]", on_refresh).await;
                assert_eq!(
                    outcome,
                    (Ok(()), "mask install refresh install".to_owned()),
                    "{manager}"
                );
            }
        }
    }

    #[tokio::test]
    async fn failed_install_reports_reason_and_removes_own_mask() {
        let fail = "echo 'E: 404 Not Found' >&2; false";
        let (result, calls) = install("apt-get", "not-found", fail, "echo offline; false").await;
        assert_eq!(calls, "mask install refresh install unmask");
        assert_eq!(
            result.unwrap_err(),
            "apt-get cannot install etcd: E: 404 Not Found (refreshing the package lists failed too: offline)"
        );
        let (_, calls) = install("apt-get", "masked", fail, "true").await;
        assert_eq!(calls, "install refresh install");
    }

    #[test]
    fn upgrade_waits_for_the_lock_on_apts_lists_but_not_for_a_broken_mirror() {
        for (first_refresh, calls) in [
            (
                "E: Could not get lock /var/lib/apt/lists/lock",
                "update\nupdate\nupgrade\n",
            ),
            ("E: Failed to fetch", "update\n"),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let apt = format!(
                "apt_get() {{ case \"$*\" in *upgrade*) echo upgrade >> log ;; *) echo update >> log
                 [ -e tried ] || {{ : > tried; echo '{first_refresh}' >&2; return 100; }} ;; esac; }}; sleep() {{ :; }}"
            );
            let manager = PackageManager {
                kind: PackageManagerKind::Apt,
                search_path: OsString::new(),
            };
            let script = format!(
                "{apt}; {}",
                manager.upgrade_script().replace("apt-get", "apt_get")
            );
            let mut shell = std::process::Command::new("sh");
            let output = shell.args(["-c", &script]).current_dir(&dir).output().unwrap();
            assert_eq!(fs::read_to_string(dir.path().join("log")).unwrap(), calls);
            assert_eq!(output.status.success(), calls.contains("upgrade"));
            assert_eq!(output.stderr.is_empty(), output.status.success());
        }
    }
}
