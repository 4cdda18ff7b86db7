//! Drives Docker Compose in an app's guest, by sending shell scripts through the guest agent with each request. The
//! guest therefore has no program of Millpond's that could be out of date. Its replies are untrusted.

mod boot;
mod jobs;
mod script;
mod sources;
#[cfg(test)]
mod tests;

use std::time::Duration;

use api::shell_quote;
use api::{AppContainer, AppProject, PathLocation, ProxySettings};
use compose::{ComposeInvocation, DEFAULT_PROJECT_NAME};
use serde::Deserialize;

pub(super) use self::jobs::{Job, JobStep};
use self::script::Script;
pub(super) use self::sources::ImageSources;
use crate::hypervisor::guest_agent::{GuestAgent, GuestAgentError};
use crate::hypervisor::sanitize;
use crate::state::db::AppRecord;

const BASE_SCRIPT: &str = include_str!("base.sh");
const JOB_SCRIPT: &str = concat!(
    include_str!("base.sh"),
    include_str!("setup.sh"),
    include_str!("project.sh")
);
/// Docker's default. A health check that is due later than that is run ahead of its time.
const HEALTH_INTERVAL_MAX: Duration = Duration::from_secs(30);
/// Shorter than the limit of a request.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(25);
const CONTAINERS_MAX: usize = 200;
const PORTS_MAX: usize = 64;
const NAME_CHARS_MAX: usize = 255;
const LOG_CHARS_MAX: usize = 1_000;
/// Shorter values, such as `UTC`, also occur by chance.
const SECRET_CHARS_MIN: usize = 6;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum JobState {
    Running,
    Succeeded { last_line: String },
    Failed { cause: JobFailure, log: String },
}

/// Why a job has failed, by the exit statuses of `project.sh` and `boot.sh`. The text is the last line of its log.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum JobFailure {
    RejectedByCompose,
    ShareUnavailable(String),
    DeviceMissing(String),
    FilesConflict,
    PathHasFiles(String),
    Other,
}

/// What Docker knows of a container's health check.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct HealthCheck {
    test: Vec<String>,
    /// In nanoseconds.
    #[serde(default)]
    interval: u64,
}

/// The guest of an app.
pub(super) struct AppGuest(pub GuestAgent);

impl AppGuest {
    async fn call(&self, line: &str) -> Result<Vec<u8>, GuestAgentError> {
        self.0
            .run_script(&format!("{BASE_SCRIPT}\n{line}\n"), SCRIPT_TIMEOUT)
            .await
    }

    /// Returns whether a command succeeds.
    async fn test(&self, command: &str) -> Result<bool, GuestAgentError> {
        let output = self
            .call(&format!(
                "if {command} >/dev/null 2>&1 </dev/null; then echo yes; fi"
            ))
            .await?;
        Ok(output == b"yes\n")
    }

    /// Returns a job's state, and starts the job if the guest does not know it.
    pub(super) async fn drive(&self, job: &Job<'_>) -> Result<JobState, GuestAgentError> {
        self.drive_script(&job.name, || job.script()).await
    }

    /// Like [`drive`](Self::drive), for the job that makes the prepared image of this guest.
    pub(super) async fn prepare_image(
        &self,
        user: &str,
        proxy: Option<&ProxySettings>,
    ) -> Result<JobState, GuestAgentError> {
        let script = || {
            let mut script = sources::proxy_script(proxy);
            script.call("prepare_image", &[user]);
            script
        };
        self.drive_script("prepare_image", script).await
    }

    async fn drive_script(
        &self,
        name: &str,
        script: impl FnOnce() -> Script,
    ) -> Result<JobState, GuestAgentError> {
        let status = sanitize(&self.call(&format!("job_status {name}")).await?);
        let (status, log) = status.split_once('\n').unwrap_or((&status, ""));
        let last_line = shorten(log.lines().last().unwrap_or_default());

        let cause = match status {
            "" => return self.start(name, script()).await.map(|()| JobState::Running),
            "running" => return Ok(JobState::Running),
            "0" => return Ok(JobState::Succeeded { last_line }),
            "64" => JobFailure::RejectedByCompose,
            "65" => JobFailure::ShareUnavailable(last_line),
            "66" => JobFailure::DeviceMissing(last_line),
            "67" => JobFailure::FilesConflict,
            "68" => JobFailure::PathHasFiles(last_line),
            _ => JobFailure::Other,
        };
        let log = log.to_owned();
        Ok(JobState::Failed { cause, log })
    }

    async fn start(&self, name: &str, calls: Script) -> Result<(), GuestAgentError> {
        let mut script = Script::from(JOB_SCRIPT);
        script.append(&calls);

        let script = shell_quote(&String::from(script));
        self.call(&format!("start_job {name} {script}")).await.map(drop)
    }

    /// Returns whether the guest has the archive with this digest, packed or not.
    pub(super) async fn has_archive(&self, digest: &str) -> Result<bool, GuestAgentError> {
        self.test(&format!("has_archive {}", shell_quote(digest))).await
    }

    pub(super) async fn is_booting(&self) -> Result<bool, GuestAgentError> {
        self.test("is_booting").await
    }

    pub(super) async fn unavailable_shares(&self) -> Result<Vec<String>, GuestAgentError> {
        let listing = sanitize(&self.call("list_unavailable_shares").await?);
        let mut shares: Vec<_> = listing.lines().take(CONTAINERS_MAX).map(shorten).collect();
        shares.sort();
        Ok(shares)
    }

    /// Runs a container's health check now if Docker would take long to, and returns whether it has passed.
    pub(super) async fn passes_slow_health_check(&self, container: &str) -> Result<bool, GuestAgentError> {
        let container = shell_quote(container);
        let inspect =
            format!("docker inspect --type container -f '{{{{json .Config.Healthcheck}}}}' -- {container}");
        let check = serde_json::from_slice::<HealthCheck>(&self.call(&inspect).await?).ok();
        let Some(check) = check.filter(|check| Duration::from_nanos(check.interval) > HEALTH_INTERVAL_MAX)
        else {
            return Ok(false);
        };

        let words: Vec<_> = check.test.iter().skip(1).map(|word| shell_quote(word)).collect();
        let shell = if check.test.first().is_some_and(|kind| kind == "CMD-SHELL") {
            "/bin/sh -c"
        } else {
            ""
        };
        self.test(&format!(
            "timeout 20 docker exec -- {container} {shell} {}",
            words.join(" ")
        ))
        .await
    }

    pub(super) async fn stop_job(&self) -> Result<(), GuestAgentError> {
        self.call("stop_job").await.map(drop)
    }

    /// Returns whether the guest runs `project` under another name than the default one.
    pub(super) async fn uses_own_name(&self, project: &AppProject) -> Result<bool, GuestAgentError> {
        let declared = ComposeInvocation::of(project).name;
        let declared = declared.as_deref().unwrap_or(DEFAULT_PROJECT_NAME);

        let used = self
            .call(&format!("project_name {}", shell_quote(declared)))
            .await?;
        Ok(used.trim_ascii() != DEFAULT_PROJECT_NAME.as_bytes())
    }

    pub(super) async fn containers(&self) -> Result<Vec<AppContainer>, GuestAgentError> {
        parse_containers(&self.call("list_containers").await?)
    }

    /// Returns the last lines of a container's log, which a rollback would erase.
    pub(super) async fn log_tail(&self, container: &str) -> String {
        let line = format!(
            "docker logs --tail 10 -- {} 2>&1 | tail -c 4000",
            shell_quote(container)
        );
        sanitize(&self.call(&line).await.unwrap_or_default())
    }
}

fn parse_containers(listing: &[u8]) -> Result<Vec<AppContainer>, GuestAgentError> {
    let parsed = serde_json::Deserializer::from_slice(listing)
        .into_iter()
        .take(CONTAINERS_MAX);
    let mut containers: Vec<AppContainer> = parsed
        .collect::<Result<_, _>>()
        .map_err(|_| GuestAgentError::BadResponse)?;
    for container in &mut containers {
        let AppContainer {
            name,
            service,
            image,
            state,
            health,
            ports,
            ..
        } = container;
        for text in [name, service, image, state].into_iter().chain(health) {
            *text = shorten(text.trim_start_matches('/'));
        }
        // Docker lists a port for each IP version, and the script ends the list with 0.
        ports.truncate(PORTS_MAX);
        ports.retain(|port| *port != 0);
        ports.sort_unstable();
        ports.dedup();
    }
    containers.sort_by(|left, right| left.name.cmp(&right.name));
    Ok(containers)
}

fn shorten(text: &str) -> String {
    text.chars()
        .filter(|character| !character.is_control())
        .take(NAME_CHARS_MAX)
        .collect()
}

/// Returns the end of a log, without the values of the project's variables and the passwords of its shares.
pub(super) fn excerpt(log: &str, app: &AppRecord) -> String {
    let project = &app.project;
    let env_files = project
        .files
        .iter()
        .filter(|(name, _)| name.rsplit('.').next() == Some("env"));
    let entries = env_files
        .flat_map(|(_, text)| text.lines())
        .filter_map(|line| line.split_once('='));
    let in_files = entries.map(|(_, value)| value.trim().trim_matches(['"', '\'']));
    let of_shares = app
        .resources
        .paths
        .values()
        .filter_map(|location| match location {
            PathLocation::Smb { password, .. } => Some(password.as_str()),
            PathLocation::Nfs { .. } | PathLocation::SharedFolder { .. } => None,
        });

    let secrets = in_files
        .chain(of_shares)
        .chain(project.secrets.values().map(String::as_str))
        .filter(|secret| secret.len() >= SECRET_CHARS_MIN);
    let log = secrets.fold(log.to_owned(), |log, secret| log.replace(secret, "***"));
    log.chars()
        .skip(log.chars().count().saturating_sub(LOG_CHARS_MAX))
        .collect()
}
