//! Instances that run a container image, and the registries that their images come from.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::{IntoParams, ToSchema};

/// How a container runs. Each setting overrides that of the image.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(default)]
pub struct ContainerSettings {
    /// The program and its first arguments. Setting it also discards the image's command.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub entrypoint: Option<Vec<String>>,
    /// Arguments that follow the entrypoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub command: Option<Vec<String>>,
    /// Variables, in addition to those of the image. Like the commands, they count as secrets.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[ts(as = "Option<BTreeMap<String, String>>", optional)]
    pub environment: BTreeMap<String, String>,
    /// `USER` or `USER:GROUP`, by name or number.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub user: Option<String>,
    /// Working directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub directory: Option<String>,
    /// The signal that asks the process to stop, such as `SIGQUIT`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub stop_signal: Option<String>,
    /// Replaces the image's health check.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub health_check: Option<ContainerHealthCheck>,
    /// Defaults to `on_failure`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub restart: Option<RestartPolicy>,
    /// Directories that survive a change of image, in addition to those that the image declares. Each has the index of
    /// the disk on which it is created.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[ts(as = "Option<BTreeMap<String, u8>>", optional)]
    pub volumes: BTreeMap<String, u8>,
    /// Raise this number to move the instance to the version of its image that the host has now.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub revision: Option<u32>,
}

impl ContainerSettings {
    /// Size limit as JSON, of an instance's settings and of an image's.
    pub const BYTES_MAX: usize = 32 * 1024;

    /// Applies these settings to those of an image, as Docker does.
    #[must_use]
    pub fn over(self, image: Self) -> Self {
        Self {
            command: self
                .command
                .or(image.command.filter(|_| self.entrypoint.is_none())),
            entrypoint: self.entrypoint.or(image.entrypoint),
            environment: image.environment.into_iter().chain(self.environment).collect(),
            user: self.user.or(image.user),
            directory: self.directory.or(image.directory),
            stop_signal: self.stop_signal.or(image.stop_signal),
            health_check: self.health_check.or(image.health_check),
            volumes: image.volumes.into_iter().chain(self.volumes).collect(),
            restart: self.restart.or(image.restart),
            revision: self.revision.or(image.revision),
        }
    }

    /// Returns whether the settings are within [`BYTES_MAX`](Self::BYTES_MAX).
    pub fn fits_size_limit(&self) -> bool {
        serde_json::to_vec(self).is_ok_and(|json| json.len() <= Self::BYTES_MAX)
    }

    /// Returns the Linux number of the stop signal, or `None` if there is no such signal.
    pub fn stop_signal_number(&self) -> Option<u8> {
        const NAMES: &str = "HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT CHLD CONT \
            STOP TSTP TTIN TTOU URG XCPU XFSZ VTALRM PROF WINCH IO PWR SYS";
        const RTMIN: u8 = 34;
        let name = self.stop_signal.as_deref().unwrap_or("TERM").to_ascii_uppercase();
        let name = name.strip_prefix("SIG").unwrap_or(&name);
        let named = NAMES.split(' ').zip(1..).find(|(known, _)| *known == name);
        let number = match (named, name.strip_prefix("RTMIN")) {
            (Some((_, number)), _) => number,
            (None, Some("")) => RTMIN,
            (None, Some(offset)) => RTMIN.checked_add(offset.parse().ok()?)?,
            (None, None) => name.parse().ok()?,
        };
        (1..=64).contains(&number).then_some(number)
    }
}

/// A command that tells whether a container works.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(default)]
pub struct ContainerHealthCheck {
    /// The program and its arguments. An empty list disables the check.
    pub command: Vec<String>,
    /// Seconds between checks, once the container has become healthy.
    pub interval_s: u32,
    /// Seconds after which a check counts as failed.
    pub timeout_s: u32,
    /// Seconds after the start during which failures do not count.
    pub start_period_s: u32,
    /// Consecutive failures that make the container unhealthy.
    pub retries: u32,
}

impl Default for ContainerHealthCheck {
    fn default() -> Self {
        Self {
            command: Vec::new(),
            interval_s: 30,
            timeout_s: 30,
            start_period_s: 0,
            retries: 3,
        }
    }
}

/// When a container's process is started again after it has exited. Otherwise the instance stops.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum RestartPolicy {
    /// After every exit.
    Always,
    /// After an exit status other than 0.
    #[default]
    OnFailure,
    /// Never.
    Never,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// State of a container's process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum ContainerState {
    /// It has not started yet.
    Booting,
    /// It has not passed its health check yet.
    Starting,
    /// It runs, and has no health check.
    Running,
    /// It passes its health check.
    Healthy,
    /// It fails its health check.
    Unhealthy,
    /// It has exited, and starts again after a delay.
    Restarting,
    /// It has exited by itself or could not start, and is not restarted.
    Exited,
    /// The instance was stopped.
    #[default]
    Stopped,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

impl ContainerState {
    /// Returns whether the container can take requests.
    pub fn is_ready(self) -> bool {
        matches!(self, Self::Running | Self::Healthy)
    }

    /// Returns whether the process will not run again before the instance's next start.
    pub fn has_ended(self) -> bool {
        matches!(self, Self::Exited | Self::Stopped)
    }
}

/// The container of an instance, in its current or last run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(default)]
pub struct ContainerStatus {
    /// State of the process.
    pub state: ContainerState,
    /// Status of its last exit, or 128 plus the number of the signal that ended it.
    pub exit_status: Option<u8>,
    /// Number of restarts since the instance started.
    pub restarts: u32,
    /// Why the container could not start or was killed.
    pub problem: Option<String>,
    /// Digest of the container image that the instance is bound to. Absent until it has been pulled.
    pub image_digest: Option<String>,
}

/// Recent output of a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct ContainerLog {
    /// Standard output and standard error, merged.
    pub text: String,
    /// Pass this as `after` to get what follows.
    #[ts(type = "number")]
    pub next: u64,
}

/// Query parameters of `GET /v1/instances/{id}/container-log`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ContainerLogQuery {
    /// `next` of the previous response.
    pub after: Option<u64>,
}

/// How a host reaches a container registry.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(default)]
pub struct Registry {
    /// Host name and optional port, as in image names: `docker.io` or `registry.example.com:5000`.
    pub name: String,
    /// User to log in as.
    pub user: Option<String>,
    /// The user's password or access token. Responses omit it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub password: Option<String>,
    /// A private CA to trust for this registry, in PEM format.
    pub ca_certificate: Option<String>,
    /// Whether to use HTTP without TLS.
    pub plain_http: bool,
    /// Registries to try first, each with its own settings.
    pub mirrors: Vec<String>,
}

impl std::fmt::Debug for Registry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Registry")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

/// Returns whether an image name refers to a container image. No other image has these characters in its name.
pub fn is_container_image(name: &str) -> bool {
    name.contains([':', '/'])
}

/// Returns whether a host that lacks this image pulls it from a registry. As in Podman, `localhost/` names none.
pub fn is_pullable_image(name: &str) -> bool {
    is_container_image(name) && !name.starts_with("localhost/")
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn overrides_follow_dockers_rules() {
        let image = json!({"entrypoint": ["a"], "command": ["b"], "environment": {"X": "1", "Y": "1"}, "user": "www"});
        let merged = |own| {
            json!(
                from_value::<ContainerSettings>(own)
                    .unwrap()
                    .over(from_value(image.clone()).unwrap())
            )
        };
        assert_eq!(merged(json!({})), image);
        assert_eq!(
            merged(json!({"command": ["c"], "environment": {"Y": "2"}})),
            json!({"entrypoint": ["a"], "command": ["c"], "environment": {"X": "1", "Y": "2"}, "user": "www"})
        );
        assert_eq!(merged(json!({"entrypoint": ["sh"]})).get("command"), None);
    }

    #[test]
    fn stop_signal_is_a_name_or_a_number() {
        let number = |name: &str| {
            from_value::<ContainerSettings>(json!({"stop_signal": name}))
                .unwrap()
                .stop_signal_number()
        };
        assert_eq!(
            ["SIGQUIT", "winch", "9", "SIGRTMIN+3"].map(number),
            [3, 28, 9, 37].map(Some)
        );
        assert_eq!(["", "0", "65", "SIGNAL", "RTMIN+250"].map(number), [None; 5]);
    }
}
