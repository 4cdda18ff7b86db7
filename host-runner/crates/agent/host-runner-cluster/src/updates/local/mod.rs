//! Update operations on this host, one at a time.
//!
//! ```text
//! STATE/host-update.json       the latest operation
//! STATE/host-update/           its script's files
//! STATE/update-sources.json    the hosts whose agent may be installed
//! ```
//!
//! No request carries code. Packages come from the host's own repositories, and an agent is fetched from a
//! [trusted](trust) host, which offers only its own [installation].

mod detached;
mod installation;
mod trust;

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::client::RequestContext;
use api::{
    AgentPackageFormat, ApiError, ClusterConfig, ErrorCode, EventBody, HostUpdateStatus, PoolMember,
    PowerAction, StartUpdateOperation, TaskState, Timestamp, UpdateAction, UpdateOperation,
};
use packages::{INSTALL_SCRIPT, is_older};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use tokio::sync::Semaphore;
use uuid::Uuid;

pub use self::trust::TrustedSources;

use self::detached::{DetachedScript, ScriptState};
use self::installation::Installation;
use super::error::UpdateError;
use crate::cluster::mesh::ClusterNetwork;
use crate::ha::HaManager;
use crate::host::{HostInfoCache, hex};
use crate::state::events::EventLog;
use crate::sys::clock::now;
use crate::sys::fs::{FileError, create_private_dir, write_private};
use crate::sys::packages::{search_path, upgrade_script};
use crate::sys::power::{PowerError, request_action};
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};
use crate::sys::steady_clock::expiry_time;

const FORMAT_VERSION: u32 = 1;
/// After this time, a script counts as failed. It is not killed, which would leave packages half installed.
const SCRIPT_TIMEOUT_MINUTES: i64 = 120;
/// After this time in the same boot, a reboot that systemd has accepted counts as failed.
const REBOOT_TIMEOUT_MINUTES: i64 = 20;
/// How long a reboot waits for a program that inhibits it. The wait counts toward the reboot's time limit.
const INHIBITOR_TIMEOUT: Duration = Duration::from_secs(10 * 60);
const INHIBITOR_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Contents of the state file.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct OperationRecord {
    version: u32,
    request: StartUpdateOperation,
    boot_id: String,
    started_at: Timestamp,
    phase: Phase,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Phase {
    /// The agent is fetching a package or handing the work over.
    Preparing,
    /// A script or systemd has the work.
    Launched,
    /// There was nothing to do.
    Unneeded,
    Failed(String),
}

#[derive(Debug)]
struct Current {
    record: Option<OperationRecord>,
    /// Whether this process is in the record's `Preparing` phase.
    is_preparing: bool,
}

/// Runs update operations on this host, and offers its agent to others.
#[derive(Debug)]
pub struct HostUpdater {
    state_dir: PathBuf,
    file: StateFile<OperationRecord>,
    script: DetachedScript,
    boot_id: String,
    host_info: Arc<HostInfoCache>,
    mesh: Arc<ClusterNetwork>,
    ha: Arc<HaManager>,
    events: Arc<EventLog>,
    current: Mutex<Current>,
    /// A package is built in memory, so only one is built at a time.
    packaging_permit: Arc<Semaphore>,
}

impl HostUpdater {
    /// Loads the latest operation.
    pub fn open(
        state_dir: &Path,
        boot_id: &str,
        host_info: &Arc<HostInfoCache>,
        mesh: &Arc<ClusterNetwork>,
        ha: &Arc<HaManager>,
        events: &Arc<EventLog>,
    ) -> Arc<Self> {
        let file = StateFile::declare(
            state_dir.join("host-update.json"),
            FORMAT_VERSION,
            OnCorruption::Discard,
            BackupClass::Operation,
        );
        let current = Current {
            record: file.load_or_log(),
            is_preparing: false,
        };
        Arc::new(Self {
            state_dir: state_dir.to_owned(),
            file,
            script: DetachedScript::new(state_dir.join("host-update")),
            boot_id: boot_id.to_owned(),
            host_info: Arc::clone(host_info),
            mesh: Arc::clone(mesh),
            ha: Arc::clone(ha),
            events: Arc::clone(events),
            current: Mutex::new(current),
            packaging_permit: Arc::new(Semaphore::new(1)),
        })
    }

    fn current(&self) -> MutexGuard<'_, Current> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn host_name(&self) -> String {
        let info = self.host_info.current();
        let pool = self.host_info.cluster_config().ok();
        let name = pool.and_then(|pool| Some(pool.member(info.id)?.name.clone()));
        name.unwrap_or_else(|| info.hostname.clone())
    }

    fn trusted_members(&self) -> Vec<PoolMember> {
        let sources = TrustedSources::load(&self.state_dir);
        let pool = self.host_info.cluster_config().ok();
        let members = pool.iter().flat_map(ClusterConfig::active_members);
        members
            .filter(|member| sources.contains(member))
            .cloned()
            .collect()
    }

    /// Returns what this host can update, and its latest operation.
    pub(super) fn status(&self) -> HostUpdateStatus {
        let operation = self.operation(&self.current());
        HostUpdateStatus {
            can_upgrade_packages: upgrade_script().is_some(),
            agent_format: Installation::detect().map(|installation| installation.format),
            trusted_sources: self
                .trusted_members()
                .iter()
                .map(|member| member.machine)
                .collect(),
            coordinates: None,
            operation,
        }
    }

    fn operation(&self, current: &Current) -> Option<UpdateOperation> {
        let record = current.record.as_ref()?;
        let outcome = if current.is_preparing {
            Ok(TaskState::Running)
        } else {
            let longest_timeout = Duration::from_secs(SCRIPT_TIMEOUT_MINUTES.unsigned_abs() * 60);
            evaluate(
                record,
                self.script.state(),
                &self.boot_id,
                expiry_time(longest_timeout),
            )
        };
        let (state, error) = match outcome {
            Ok(state) => (state, None),
            Err(reason) => {
                let host = self.host_name();
                let error = match record.request.action {
                    UpdateAction::Packages => UpdateError::PackagesFailed { host, reason },
                    UpdateAction::Agent { .. } => UpdateError::AgentFailed { host, reason },
                    UpdateAction::Reboot => UpdateError::RebootFailed { host, reason },
                };
                (TaskState::Failed, Some(error.into()))
            }
        };
        Some(UpdateOperation {
            id: record.request.id,
            state,
            error,
        })
    }

    /// Starts an operation in the background. Repeating a request restarts its operation if it was interrupted.
    ///
    /// # Errors
    /// Fails if another operation is running, or the request cannot be persisted.
    pub fn start(self: &Arc<Self>, request: StartUpdateOperation) -> Result<(), ApiError> {
        let mut current = self.current();
        let previous = self.operation(&current);
        if (previous.as_ref())
            .is_some_and(|known| known.id == request.id && known.state != TaskState::Interrupted)
        {
            return Ok(());
        }
        if previous.is_some_and(|known| known.state == TaskState::Running)
            || self.script.state() == ScriptState::Running
        {
            return Err(UpdateError::Busy {
                host: self.host_name(),
            }
            .into());
        }
        let mut record = OperationRecord {
            version: FORMAT_VERSION,
            request,
            boot_id: self.boot_id.clone(),
            started_at: now(),
            phase: Phase::Preparing,
        };
        let stored = self.script.reset().and_then(|()| self.file.save(&record));
        stored.map_err(|error| error.to_api())?;
        (current.record, current.is_preparing) = (Some(record.clone()), true);
        tracing::info!(action = ?request.action, "starting an update operation");
        let updater = Arc::clone(self);
        // Not tracked: the agent's shutdown must not wait for a download, which the coordinator repeats.
        tokio::spawn(async move {
            let launched = updater.launch(request.action).await;
            record.phase = launched.unwrap_or_else(|error| Phase::Failed(error.message));
            if let Err(error) = updater.file.save(&record) {
                tracing::warn!(
                    error = &error as &dyn std::error::Error,
                    "cannot persist the update operation"
                );
            }
            *updater.current() = Current {
                record: Some(record),
                is_preparing: false,
            };
        });
        Ok(())
    }

    async fn launch(&self, action: UpdateAction) -> Result<Phase, ApiError> {
        match action {
            UpdateAction::Packages => self.upgrade_packages(),
            UpdateAction::Agent { source } => self.install_agent(source).await,
            UpdateAction::Reboot => self.reboot().await,
        }
    }

    fn upgrade_packages(&self) -> Result<Phase, ApiError> {
        let script = upgrade_script().ok_or_else(|| UpdateError::NoPackageManager {
            host: self.host_name(),
        })?;
        let spawned = self.script.spawn(&["-c", &script], &search_path());
        spawned.map(|()| Phase::Launched).map_err(|error| error.to_api())
    }

    async fn install_agent(&self, source: Uuid) -> Result<Phase, ApiError> {
        let installation = Installation::detect();
        let format = installation
            .ok_or_else(|| UpdateError::UnmanagedAgent {
                host: self.host_name(),
            })?
            .format;
        let source = self
            .trusted_members()
            .into_iter()
            .find(|member| member.machine == source);
        let source = source.ok_or_else(|| UpdateError::Untrusted {
            host: self.host_name(),
        })?;
        let client = self.mesh.pinned_client(&source);
        let client = client.ok_or_else(|| UpdateError::OffNetwork {
            host: source.name.clone(),
        })?;
        let (context, local) = (RequestContext::generate(), self.host_info.current());
        let offered = client.snapshot(&context).await?.host;
        // Never downgrade: an older agent cannot read the state of a newer one.
        if !is_older(&local.agent_version, &offered.agent_version) {
            return Ok(Phase::Unneeded);
        }
        // The version becomes the name of a directory.
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".+-".contains(&byte);
        if offered.arch != local.arch || !offered.agent_version.bytes().all(is_plain) {
            let message = format!("the agent of {} does not run on {}", source.name, local.arch);
            return Err(ApiError::new(ErrorCode::VersionMismatch, message));
        }
        let package = client.agent_package(&context, format).await?;
        let spawned = self.run_installer(format, &package, &offered.agent_version);
        spawned.map(|()| Phase::Launched).map_err(|error| error.to_api())
    }

    fn run_installer(
        &self,
        format: AgentPackageFormat,
        package: &[u8],
        version: &str,
    ) -> Result<(), FileError> {
        // The install script deletes this directory when it ends.
        let dir = self.script.dir().join("agent");
        let (script, file) = (dir.join("install.sh"), dir.join("agent.deb"));
        create_private_dir(&dir)?;
        write_private(&script, INSTALL_SCRIPT.as_bytes())?;
        write_private(&file, package)?;
        let method = if format == AgentPackageFormat::Deb {
            "package"
        } else {
            "folder"
        };
        let digest = hex(&Sha256::digest(package));
        let arguments: [&OsStr; 7] = [
            script.as_ref(),
            method.as_ref(),
            file.as_ref(),
            digest.as_ref(),
            version.as_ref(),
            "root".as_ref(),
            "-".as_ref(),
        ];
        self.script.spawn(&arguments, &search_path())
    }

    async fn reboot(&self) -> Result<Phase, ApiError> {
        self.ha.release_instances().await;
        let announce = |action| self.events.publish(&EventBody::HostSwitching { action });
        announce(Some(PowerAction::Restart));
        let deadline = tokio::time::Instant::now() + INHIBITOR_TIMEOUT;
        loop {
            match request_action(PowerAction::Restart).await {
                Ok(()) => return Ok(Phase::Launched),
                Err(PowerError::Inhibited { reason }) if tokio::time::Instant::now() < deadline => {
                    tracing::info!(reason, "waiting to reboot");
                    tokio::time::sleep(INHIBITOR_POLL_INTERVAL).await;
                }
                Err(error) => {
                    announce(None);
                    return Err(error.to_api());
                }
            }
        }
    }

    /// Returns a future that builds a package of this host's agent, which can take longer than a request may.
    ///
    /// # Errors
    /// Fails if root has not installed the running agent.
    pub fn package(
        &self,
        format: AgentPackageFormat,
    ) -> Result<impl Future<Output = std::io::Result<Vec<u8>>> + Send + use<>, ApiError> {
        let installation = Installation::detect();
        let installation = installation.ok_or_else(|| UpdateError::UnmanagedAgent {
            host: self.host_name(),
        })?;
        let permits = Arc::clone(&self.packaging_permit);
        Ok(async move {
            let permit = permits.acquire_owned().await;
            let built = tokio::task::spawn_blocking(move || {
                let _permit = permit;
                installation.build_package(format)
            });
            built.await.map_err(std::io::Error::other)?.map_err(|error| {
                tracing::warn!(
                    error = &error as &dyn std::error::Error,
                    "cannot package the agent"
                );
                std::io::Error::other(error)
            })
        })
    }
}

/// Returns the state of an operation that no task of this agent is preparing, or the reason why it has failed.
fn evaluate(
    record: &OperationRecord,
    script: ScriptState,
    boot_id: &str,
    now: Timestamp,
) -> Result<TaskState, String> {
    let running_for_at_most = |minutes: i64| {
        let is_overdue = now.unix_ms() - record.started_at.unix_ms() > minutes * 60_000;
        if is_overdue {
            return Err(format!("it did not finish within {minutes} minutes"));
        }
        Ok(TaskState::Running)
    };
    let action = record.request.action;
    match (action, &record.phase, script) {
        // Even after a failure: the shutdown may have killed `systemctl` before it could report success.
        (UpdateAction::Reboot, ..) if record.boot_id != boot_id => Ok(TaskState::Succeeded),
        (_, Phase::Failed(reason), _) => Err(reason.clone()),
        (UpdateAction::Reboot, Phase::Launched, _) => running_for_at_most(REBOOT_TIMEOUT_MINUTES),
        (_, Phase::Unneeded, _) | (.., ScriptState::Succeeded) => Ok(TaskState::Succeeded),
        (.., ScriptState::Running) => running_for_at_most(SCRIPT_TIMEOUT_MINUTES),
        (.., ScriptState::Failed { output_tail }) => Err(describe_output(&output_tail)),
        (.., ScriptState::Absent) => Ok(TaskState::Interrupted),
    }
}

/// Turns a script's last lines into a clause. The install script reports in lines that start with `millpond`.
fn describe_output(tail: &str) -> String {
    let describe = |line| match line {
        "millpond failed went_back" => Some("the new agent did not start, so the previous one was restored"),
        "millpond failed disk_full" => Some("the disk is full"),
        _ if line.starts_with("millpond ") => line.strip_prefix("millpond said "),
        _ => Some(line),
    };
    let lines: Vec<&str> = tail.lines().filter_map(describe).collect();
    if lines.is_empty() {
        return "the command failed without a message".to_owned();
    }
    lines.join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(
        action: UpdateAction,
        phase: Phase,
        script: ScriptState,
        boot_id: &str,
        minutes: i64,
    ) -> Result<TaskState, String> {
        let record = OperationRecord {
            version: FORMAT_VERSION,
            request: StartUpdateOperation {
                id: Uuid::nil(),
                action,
            },
            boot_id: "first".to_owned(),
            started_at: Timestamp::default(),
            phase,
        };
        evaluate(
            &record,
            script,
            boot_id,
            Timestamp::from_unix_ms(minutes * 60_000).unwrap(),
        )
    }

    #[test]
    fn reboot_succeeds_only_in_another_boot() {
        let reboot = |phase, boot_id, minutes| {
            state(UpdateAction::Reboot, phase, ScriptState::Absent, boot_id, minutes)
        };
        assert_eq!(reboot(Phase::Launched, "first", 1), Ok(TaskState::Running));
        assert!(reboot(Phase::Launched, "first", 21).is_err());
        assert_eq!(reboot(Phase::Preparing, "first", 1), Ok(TaskState::Interrupted));
        for phase in [
            Phase::Preparing,
            Phase::Launched,
            Phase::Failed("killed".to_owned()),
        ] {
            assert_eq!(reboot(phase, "second", 60), Ok(TaskState::Succeeded));
        }
    }

    #[test]
    fn script_decides_even_if_its_launch_was_not_recorded() {
        let packages =
            |script, minutes| state(UpdateAction::Packages, Phase::Preparing, script, "first", minutes);
        assert_eq!(packages(ScriptState::Running, 60), Ok(TaskState::Running));
        assert!(packages(ScriptState::Running, 121).is_err());
        assert_eq!(packages(ScriptState::Succeeded, 500), Ok(TaskState::Succeeded));
        assert_eq!(packages(ScriptState::Absent, 1), Ok(TaskState::Interrupted));
    }

    #[test]
    fn rollback_is_described_without_progress_lines() {
        assert_eq!(
            describe_output("millpond step check\nmillpond said no libc\nmillpond failed went_back"),
            "no libc; the new agent did not start, so the previous one was restored"
        );
    }
}
