//! From a machine that only has SSH to one with an agent that answers: look at it, say what will be done, do it.
//!
//! All of it may be repeated at any time. The machine's SSH is never touched.

mod install;
pub(crate) mod leave;
mod look;
mod plan;

use std::sync::Arc;
use std::time::Duration;

use api::client::ssh::{CommandEnd, Heard, SshError, SshSession};
use api::{ApiError, ErrorCode, Mib};
use bytes::Bytes;
use packages::{AgentPrograms, HELPERS, PackageError};

pub(crate) use install::{Consent, install};
pub use plan::Unfit;

use crate::clock;
use crate::contract::{InstallPlan, MachineLook};
use crate::machines::Way;

/// How long a look may be without a word.
const LOOK_SILENCE: Duration = Duration::from_secs(20);

/// The version that this app brings along.
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Why a machine has no agent yet.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The app was installed without an agent.
    #[error("this app brings no agent along")]
    NoPrograms(#[from] PackageError),
    /// No agent runs there.
    #[error(transparent)]
    Unfit(#[from] Unfit),
    /// The link broke.
    #[error(transparent)]
    Ssh(#[from] SshError),
    /// A command did not do what it does everywhere.
    #[error("{step} did not work on the machine: {said}")]
    Command {
        /// What was being done.
        step: &'static str,
        /// What the machine said.
        said: String,
    },
    /// `sudo` let nobody in.
    #[error("sudo refused: {said}")]
    SudoRefused {
        /// What it said.
        said: String,
    },
    /// The installation failed.
    #[error("the agent was not installed ({why}): {said}")]
    Failed {
        /// At what, in one word.
        why: String,
        /// The last lines of what was said.
        said: String,
    },
    /// Nobody has said yes.
    #[error("nobody has said yes to the installation of the agent")]
    NoAnswer,
    /// Somebody has given it up.
    #[error("the installation was given up; what the machine had begun it brings to its end")]
    Cancelled,
}

impl JoinError {
    /// The same error for the window.
    pub fn to_api(&self) -> ApiError {
        let why = match self {
            Self::Ssh(error) => return error.to_api(),
            Self::NoPrograms(_) => "no_programs",
            Self::Unfit(unfit) => unfit.why(),
            Self::Command { .. } => "command",
            Self::SudoRefused { .. } => "sudo",
            Self::Failed { why, .. } => why,
            Self::NoAnswer => return ApiError::new(ErrorCode::TimedOut, self.to_string()),
            Self::Cancelled => return ApiError::new(ErrorCode::Cancelled, self.to_string()),
        };
        let error = ApiError::new(ErrorCode::AgentMissing, crate::error::with_causes(self)).with("why", why);
        match self {
            Self::Unfit(Unfit::System { system: found } | Unfit::Arch { arch: found }) => {
                error.with("found", found.as_str())
            }
            Self::Unfit(Unfit::NotAdmitted { user }) => error.with("user", user.as_str()),
            Self::Unfit(Unfit::Libc { found, needed }) => error
                .with("found", found.as_str())
                .with("needed", needed.as_str()),
            Self::Unfit(Unfit::Disk { free_mib, needed_mib }) => {
                error.with("free_mib", *free_mib).with("needed_mib", *needed_mib)
            }
            Self::Command { said, .. } | Self::SudoRefused { said } | Self::Failed { said, .. } => {
                error.with("said", said.as_str())
            }
            _ => error,
        }
    }
}

/// A machine that has been looked at, with all that is needed to go on.
pub(crate) struct Candidate {
    shell: SshSession,
    programs: Arc<AgentPrograms>,
    /// Who is logged in there.
    user: String,
    /// What it is.
    pub(crate) look: MachineLook,
    /// What can be done, the best first.
    pub(crate) plans: Vec<InstallPlan>,
}

impl Candidate {
    /// Who is logged in there.
    pub(crate) fn user(&self) -> &str {
        &self.user
    }
}

/// Looks at a machine, and decides what is to be done there.
pub(crate) async fn look(way: Way) -> Result<Candidate, JoinError> {
    let Way {
        ssh: shell, programs, ..
    } = way;
    let programs = tokio::task::spawn_blocking(move || AgentPrograms::read(&programs));
    let missing = HELPERS.map(|helper| helper.file).join(" ");
    let command = format!("exec sh -c 'eval \"$(cat)\"' look {missing}");
    let mut printed = Vec::new();
    let (said, _) = run(
        &shell,
        &command,
        look::SCRIPT.into(),
        LOOK_SILENCE,
        &mut |heard| {
            if let Heard::Line(line) = heard {
                printed.push(line.to_owned());
            }
        },
    )
    .await?;
    let found = look::Found::read(printed.iter().map(String::as_str), clock::now());
    let found = found.ok_or(JoinError::Command {
        step: "the look",
        said,
    })?;
    let programs = programs.await.map_err(interrupted)??;
    Ok(Candidate {
        plans: plan::plans(&found, VERSION, programs.libc())?,
        user: found.user,
        look: found.look,
        shell,
        programs: Arc::new(programs),
    })
}

/// A task that did not end by itself: the app is closing.
fn interrupted(_task: tokio::task::JoinError) -> PackageError {
    PackageError::Write(std::io::ErrorKind::Interrupted.into())
}

/// Runs a command there; answers what it complained, and its exit status.
async fn run(
    shell: &SshSession,
    command: &str,
    input: Bytes,
    silence: Duration,
    hear: &mut (dyn FnMut(Heard<'_>) + Send),
) -> Result<(String, Option<u32>), JoinError> {
    let CommandEnd { status, complaint } = shell.run(command, input, silence, hear).await?;
    Ok((complaint, status))
}

/// How much memory instances may have where others run guests, too; 0 leaves it to the agent.
fn offer_mib(look: &MachineLook) -> u32 {
    let Mib(others) = look.others_memory_mib;
    let Mib(all) = look.memory_mib;
    if others == 0 {
        return 0;
    }
    // What an agent keeps for the machine by itself.
    let kept = (all / 10).max(512);
    all.saturating_sub(kept).saturating_sub(others).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_others_guests_have_is_not_offered_again() {
        let look = |all, others| MachineLook {
            os: String::new(),
            threads: 4,
            memory_mib: Mib(all),
            disk_free_mib: Mib(0),
            hardware_virtualization: true,
            clock_ahead_s: 0,
            addresses: Vec::new(),
            neighbours: Vec::new(),
            others_memory_mib: Mib(others),
            agent: None,
        };
        assert_eq!(offer_mib(&look(16_000, 0)), 0);
        assert_eq!(offer_mib(&look(16_000, 4_000)), 10_400);
        assert_eq!(offer_mib(&look(4_000, 6_000)), 1, "nothing is left");
    }
}
