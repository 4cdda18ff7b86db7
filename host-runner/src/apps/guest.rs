//! Drives Docker Compose in an app's guest, by sending `guest.sh` through the guest agent with each request. The
//! guest therefore has no program of Millpond's that could be out of date. Its replies are untrusted.

use std::fmt::Write as _;
use std::time::Duration;

use api::client::ssh::shell_quote;
use api::{AppContainer, AppProject};

use crate::hypervisor::guest_agent::{GuestAgent, GuestAgentError};
use crate::hypervisor::sanitize;

const SCRIPT: &str = include_str!("guest.sh");
/// Shorter than the limit of a request.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(25);
const CONTAINERS_MAX: usize = 200;
const PORTS_MAX: usize = 64;
const NAME_CHARS_MAX: usize = 255;
const LOG_CHARS_MAX: usize = 1_000;
/// Shorter values, such as `UTC`, also occur by chance.
const SECRET_CHARS_MIN: usize = 6;

/// A long step that runs in the guest by itself.
pub(super) struct Job<'a> {
    /// Differs between deployments and between steps.
    pub name: String,
    /// The call of a function of `guest.sh`.
    pub call: String,
    /// The project to deploy, unless only the images change.
    pub project: Option<&'a AppProject>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum JobState {
    Running,
    Succeeded { last_line: String },
    Failed { log: String },
}

/// The guest of an app.
pub(super) struct AppGuest(pub GuestAgent);

impl AppGuest {
    async fn call(&self, line: &str) -> Result<Vec<u8>, GuestAgentError> {
        self.0
            .run_script(&format!("{SCRIPT}\n{line}\n"), SCRIPT_TIMEOUT)
            .await
    }

    /// Returns a job's state, and starts the job if the guest does not know it.
    pub(super) async fn drive(&self, job: &Job<'_>) -> Result<JobState, GuestAgentError> {
        let status = sanitize(&self.call(&format!("job_status {}", job.name)).await?);
        Ok(match status.split_once('\n').unwrap_or((&status, "")) {
            ("", _) => {
                let staging = job.project.map(staging_script).unwrap_or_default();
                let script = shell_quote(&format!("{SCRIPT}\n{staging}{}\n", job.call));
                self.call(&format!("start_job {} {script}", job.name)).await?;
                JobState::Running
            }
            ("running", _) => JobState::Running,
            ("0", log) => JobState::Succeeded {
                last_line: shorten(log.lines().last().unwrap_or_default()),
            },
            (_, log) => JobState::Failed { log: log.to_owned() },
        })
    }

    pub(super) async fn stop_job(&self) -> Result<(), GuestAgentError> {
        self.call("stop_job").await.map(drop)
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

/// Returns the commands that write a project to the job's directory.
fn staging_script(project: &AppProject) -> String {
    let (mut script, mut compose) = (String::new(), String::new());
    for (path, text) in &project.files {
        let _infallible = writeln!(script, "stage files/{} {}", shell_quote(path), shell_quote(text));
    }
    for (name, value) in &project.secrets {
        let _infallible = writeln!(compose, "export {name}={}", shell_quote(value));
    }
    let files = project.compose_files().join(" --file ");
    let compose = format!("{compose}exec /usr/bin/docker compose --project-name app --file {files} \"$@\"\n");
    format!("{script}stage compose {}\n", shell_quote(&compose))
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

/// Returns the end of a log, without the values of the project's variables.
pub(super) fn excerpt(log: &str, project: &AppProject) -> String {
    let env_files = project
        .files
        .iter()
        .filter(|(name, _)| name.rsplit('.').next() == Some("env"));
    let entries = env_files
        .flat_map(|(_, text)| text.lines())
        .filter_map(|line| line.split_once('='));
    let in_files = entries.map(|(_, value)| value.trim().trim_matches(['"', '\'']));
    let secrets = in_files
        .chain(project.secrets.values().map(String::as_str))
        .filter(|secret| secret.len() >= SECRET_CHARS_MIN);
    let log = secrets.fold(log.to_owned(), |log, secret| log.replace(secret, "***"));
    log.chars()
        .skip(log.chars().count().saturating_sub(LOG_CHARS_MAX))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn staged_files_and_variables_arrive_unchanged() {
        let text = "#!/bin/sh\n'a' \"$(false)\" `b` %s \\n\r\n池\n\n";
        let project = AppProject {
            files: [
                ("compose.yaml".into(), String::new()),
                ("it's a/$x *".into(), text.into()),
            ]
            .into(),
            secrets: [("PASSWORD".into(), text.into())].into(),
        };
        let show = r#"test -x staged/files/*/*; cat staged/files/*/*; eval "$(sed '$d' staged/compose)"; printf %s "$PASSWORD""#;
        let dir = tempfile::tempdir().unwrap();
        let mut shell = std::process::Command::new("sh");
        shell
            .arg("-c")
            .arg(format!("{SCRIPT}\n{}{show}", staging_script(&project)));
        let output = shell.current_dir(dir.path()).output().unwrap();
        assert_eq!(String::from_utf8(output.stdout).unwrap(), text.repeat(2));
        assert_eq!(
            excerpt(&format!("bad password {text}!"), &project),
            "bad password ***!"
        );
    }

    #[test]
    fn listing_from_the_guest_is_bounded_and_cleaned() {
        let container = serde_json::json!({
            "name": "/web\u{1b}\n", "service": "s".repeat(1_000), "image": "nginx", "state": "running",
            "exit_code": 0, "restarts": 0, "ports": [443, 80, 80, 0],
        });
        let containers = parse_containers(container.to_string().repeat(1_000).as_bytes()).unwrap();
        assert_eq!(containers.len(), CONTAINERS_MAX);
        let AppContainer {
            name, service, ports, ..
        } = &containers[0];
        assert_eq!(
            (name.as_str(), service.len(), ports.as_slice()),
            ("web", NAME_CHARS_MAX, &[80, 443][..])
        );
        assert_eq!(parse_containers(b"<html>"), Err(GuestAgentError::BadResponse));
    }
}
