//! Executes an installation plan: uploads the agent over SSH, runs the install script and parses its progress
//! output.

use std::sync::Arc;
use std::time::Duration;

use agent_install::Upload;
use api::shell_quote;
use bytes::Bytes;
use packages::INSTALL_SCRIPT;
use ssh_client::{CommandProgress, SshSession};
use zeroize::Zeroizing;

use super::{ProbedHost, ProvisionError, interrupted, run_command};
use crate::contract::{InstallPlan, InstallPrivileges, InstallStep};

/// How long the script may run without producing output. It may be unpacking packages or waiting for another
/// installation to finish.
pub(super) const SCRIPT_IDLE_TIMEOUT: Duration = Duration::from_secs(660);
/// How long a short command may run without producing output.
const COMMAND_IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Text that `sudo` prints before the actual error.
const SUDO_RETRY_PREFIX: &str = "Sorry, try again.";

/// The user's consent to an installation.
#[derive(Debug)]
pub(crate) struct InstallConsent {
    /// Index of the chosen plan.
    pub(crate) plan: usize,
    /// Password for `sudo`, if it requires one.
    pub(crate) password: Option<Zeroizing<String>>,
    pub(crate) is_witness: bool,
}

/// Installs the agent, reporting each step and its percentage to `report`. Returns the version that the host then has.
pub(crate) async fn install(
    host: &ProbedHost,
    consent: InstallConsent,
    report: &(dyn Fn(InstallStep, Option<u8>) + Send + Sync),
) -> Result<String, ProvisionError> {
    let plan = host.plans.get(consent.plan).or(host.plans.first());
    let plan = plan.ok_or(ProvisionError::NotConfirmed)?;
    let elevation = Elevation {
        privileges: plan.privileges,
        password: consent.password,
    };
    // Check before uploading, so that a wrong password is reported immediately.
    elevation.verify(&host.ssh).await?;

    report(InstallStep::Upload, None);
    let package = build_package(host, plan).await?;
    let dir = upload_script(&host.ssh, INSTALL_SCRIPT).await?;
    if !package.is_empty() {
        upload_package(host, &dir, package.clone(), report).await?;
    }

    let upload = Upload {
        dir: &dir,
        package: &package,
    };
    let arguments = agent_install::script_arguments(&host.facts, plan, upload, consent.is_witness);
    let arguments: Vec<String> = arguments.iter().map(|argument| shell_quote(argument)).collect();
    let command = elevation.wrap_command(&format!("sh {}", arguments.join(" ")));

    let mut progress = ScriptProgress::default();
    let on_progress = &mut |event: CommandProgress<'_>| {
        if let CommandProgress::Line(line) = event
            && let Some((step, percent)) = progress.parse_line(line)
        {
            report(step, percent);
        }
    };
    let (stderr, _) = run_command(
        &host.ssh,
        &command,
        elevation.stdin(),
        SCRIPT_IDLE_TIMEOUT,
        on_progress,
    )
    .await?;
    progress.finish(&stderr)?;
    Ok(plan.version.clone())
}

async fn build_package(host: &ProbedHost, plan: &InstallPlan) -> Result<Bytes, ProvisionError> {
    let agent = Arc::clone(&host.agent);
    let plan = plan.clone();

    let packed = tokio::task::spawn_blocking(move || agent.pack(&plan));
    Ok(packed.await.map_err(interrupted)??.into())
}

/// Uploads `script` to a new temporary directory on the host and returns the directory's path. Also removes
/// stale directories left by interrupted runs.
pub(super) async fn upload_script(ssh: &SshSession, script: &'static str) -> Result<String, ProvisionError> {
    const UPLOAD_COMMAND: &str = "find /tmp -maxdepth 1 -name \"millpond-join-*\" -user \"$(id -u)\" -mmin +60 -exec rm -rf {} + 2>/dev/null; \
                         f=$(mktemp -d /tmp/millpond-join-XXXXXX) && cat > \"$f/script\" && echo \"folder=$f\"";
    let mut dir = None;
    let on_progress = &mut |event: CommandProgress<'_>| {
        if let CommandProgress::Line(line) = event
            && let Some(path) = line.strip_prefix("folder=")
        {
            dir = Some(path.to_owned());
        }
    };
    let command = format!("exec sh -c {}", shell_quote(UPLOAD_COMMAND));
    let (output, _) = run_command(ssh, &command, script.into(), COMMAND_IDLE_TIMEOUT, on_progress).await?;
    dir.ok_or(ProvisionError::Command {
        operation: "create a directory in /tmp",
        output,
    })
}

async fn upload_package(
    host: &ProbedHost,
    dir: &str,
    package: Bytes,
    report: &(dyn Fn(InstallStep, Option<u8>) + Send + Sync),
) -> Result<(), ProvisionError> {
    let (total, mut reported_percent) = (package.len(), 0);
    let script = "cat > \"$1/agent.deb\" || { rm -rf \"$1\"; exit 1; }";
    let command = format!("exec sh -c {} send {}", shell_quote(script), shell_quote(dir));
    let on_progress = &mut |event: CommandProgress<'_>| {
        if let CommandProgress::Sent(sent) = event {
            let percent = u8::try_from(sent.saturating_mul(100) / total.max(1)).unwrap_or(100);
            if percent > reported_percent {
                reported_percent = percent;
                report(InstallStep::Upload, Some(percent));
            }
        }
    };
    let (output, status) =
        run_command(&host.ssh, &command, package, SCRIPT_IDLE_TIMEOUT, on_progress).await?;
    if status == Some(0) {
        return Ok(());
    }
    Err(ProvisionError::Failed {
        reason: if output.contains("No space left") {
            "disk_full"
        } else {
            "write"
        }
        .to_owned(),
        output,
    })
}

/// How to run commands with the required privileges.
pub(super) struct Elevation {
    pub(super) privileges: InstallPrivileges,
    pub(super) password: Option<Zeroizing<String>>,
}

impl Elevation {
    pub(super) fn wrap_command(&self, command: &str) -> String {
        match self.privileges {
            InstallPrivileges::Root | InstallPrivileges::Unprivileged => format!("exec {command}"),
            InstallPrivileges::Sudo => format!("exec sudo -n -- {command}"),
            InstallPrivileges::SudoPassword => format!("exec sudo -S -p \"\" -- {command}"),
        }
    }

    /// Returns the command's standard input. The password is passed this way because any user can read a
    /// command line.
    pub(super) fn stdin(&self) -> Bytes {
        match (&self.privileges, &self.password) {
            (InstallPrivileges::SudoPassword, Some(password)) => {
                Bytes::from(format!("{}\n", password.as_str()))
            }
            _ => Bytes::new(),
        }
    }

    /// Verifies that `sudo`, if it is needed, accepts the user and the password.
    pub(super) async fn verify(&self, ssh: &SshSession) -> Result<(), ProvisionError> {
        if !matches!(
            self.privileges,
            InstallPrivileges::Sudo | InstallPrivileges::SudoPassword
        ) {
            return Ok(());
        }
        let command = self.wrap_command("true");
        let (output, status) =
            run_command(ssh, &command, self.stdin(), COMMAND_IDLE_TIMEOUT, &mut |_| {}).await?;
        if status == Some(0) {
            return Ok(());
        }
        let output = output.trim_start_matches(SUDO_RETRY_PREFIX).trim().to_owned();
        Err(ProvisionError::SudoRefused { output })
    }
}

/// Parser for the `millpond …` status lines that the install and uninstall scripts print.
#[derive(Debug, Default)]
pub(super) struct ScriptProgress {
    step: Option<InstallStep>,
    output: Vec<String>,
    failure_reason: Option<String>,
    is_done: bool,
}

impl ScriptProgress {
    /// Parses one line of output and returns the progress update that it contains, if any.
    pub(super) fn parse_line(&mut self, line: &str) -> Option<(InstallStep, Option<u8>)> {
        let (keyword, rest) = line
            .strip_prefix("millpond ")?
            .split_once(' ')
            .unwrap_or((line.strip_prefix("millpond ")?, ""));
        match keyword {
            "step" => {
                self.step = Some(match rest {
                    "packages" => InstallStep::Packages,
                    "agent" => InstallStep::Agent,
                    "start" => InstallStep::Start,
                    _ => InstallStep::Check,
                });
                Some((self.step?, None))
            }
            "percent" => Some((
                self.step?,
                Some(rest.parse().ok().filter(|percent| *percent <= 100)?),
            )),
            "said" => {
                self.output.push(rest.to_owned());
                None
            }
            "failed" => {
                self.failure_reason = Some(rest.to_owned());
                None
            }
            "done" => {
                self.is_done = true;
                None
            }
            _ => None,
        }
    }

    /// Returns the script's result. `stderr` becomes the error text if the script reported no output of its
    /// own.
    pub(super) fn finish(self, stderr: &str) -> Result<(), ProvisionError> {
        if self.is_done {
            return Ok(());
        }
        let output = if self.output.is_empty() {
            stderr.to_owned()
        } else {
            self.output.join("\n")
        };
        Err(ProvisionError::Failed {
            reason: self.failure_reason.unwrap_or_else(|| "command".to_owned()),
            output,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_ignores_unrelated_and_invalid_lines() {
        let mut progress = ScriptProgress::default();
        let updates: Vec<_> = [
            "Reading package lists...",
            "millpond percent 5",
            "millpond step packages",
            "millpond percent 42",
            "millpond percent 420",
            "millpond step agent",
        ]
        .iter()
        .filter_map(|line| progress.parse_line(line))
        .collect();
        let (packages, agent) = (InstallStep::Packages, InstallStep::Agent);
        assert_eq!(updates, [(packages, None), (packages, Some(42)), (agent, None)]);
        let error = progress.finish("killed").expect_err("the script did not finish");
        assert!(
            matches!(error, ProvisionError::Failed { reason, output } if reason == "command" && output == "killed")
        );
    }

    #[test]
    fn failure_includes_reason_and_log_tail() {
        let mut progress = ScriptProgress::default();
        for line in [
            "millpond said dpkg: error",
            "millpond said no room",
            "millpond failed disk_full",
        ] {
            assert_eq!(progress.parse_line(line), None);
        }
        let error = progress.finish("").expect_err("the script failed");
        let api_error = error.to_api();
        assert_eq!(api_error.details["why"], "disk_full".into());
        assert_eq!(api_error.details["said"], "dpkg: error\nno room".into());
    }
}
