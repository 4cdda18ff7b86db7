//! Apps: instances that run one Docker Compose project.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;

use super::{Schedule, Timestamp};
use crate::{ApiError, ErrorCode};

/// Size limit of a project as JSON. It is part of the instance's manifest, which hosts exchange in one request.
pub const APP_PROJECT_BYTES_MAX: usize = 128 * 1024;

/// A Compose file with the files that it refers to. Body of `PUT /v1/instances/{id}/app/project`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct AppProject {
    /// The text of each file, by its relative path. A file that starts with `#!` is executable.
    pub files: BTreeMap<String, String>,
    /// Values of the Compose file's variables, which take precedence over `.env`.
    #[serde(default)]
    pub secrets: BTreeMap<String, String>,
}

impl AppProject {
    /// The names of a Compose file, in the order in which Compose looks for them.
    pub const COMPOSE_FILES: [&str; 4] = [
        "compose.yaml",
        "compose.yml",
        "docker-compose.yml",
        "docker-compose.yaml",
    ];
    /// The same for the file that overrides it.
    pub const OVERRIDE_FILES: [&str; 4] = [
        "compose.override.yml",
        "compose.override.yaml",
        "docker-compose.override.yml",
        "docker-compose.override.yaml",
    ];

    /// Returns the name of the Compose file, and that of its override file if there is one. `COMPOSE_FILE` can
    /// select others.
    pub fn compose_files(&self) -> Vec<&'static str> {
        let find = |names: [&'static str; 4]| names.into_iter().find(|name| self.files.contains_key(*name));
        [Self::COMPOSE_FILES, Self::OVERRIDE_FILES]
            .into_iter()
            .map_while(find)
            .collect()
    }

    /// Like [`validate_content`](Self::validate_content), and requires a Compose file with a standard name.
    pub fn validate(&self) -> Result<(), ApiError> {
        self.validate_content()?;
        if self.compose_files().is_empty() {
            return Err(ApiError::new(
                ErrorCode::MalformedRequest,
                "the project has no compose.yaml",
            ));
        }
        Ok(())
    }

    /// Checks that the project can be written to a guest. It does not read the Compose file.
    pub fn validate_content(&self) -> Result<(), ApiError> {
        if serde_json::to_vec(self).is_ok_and(|json| json.len() > APP_PROJECT_BYTES_MAX) {
            return Err(Self::too_large());
        }
        let folders: BTreeSet<&str> = (self.files.keys())
            .flat_map(|path| path.match_indices('/').take(32).map(|(end, _)| &path[..end]))
            .collect();
        let is_bad_path = |path: &&String| {
            path.contains(char::is_control)
                || folders.contains(path.as_str())
                || path.split('/').any(|name| matches!(name, "" | "." | ".."))
        };
        let mut texts = self.files.iter().chain(&self.secrets);
        let message = if let Some(path) = self.files.keys().find(is_bad_path) {
            format!("{path:?} is not the relative path of a file")
        } else if let Some(name) = self.secrets.keys().find(|name| !is_variable_name(name)) {
            format!("{name:?} is not the name of a variable")
        } else if let Some((name, _)) = texts.find(|(_, text)| text.contains('\0')) {
            format!("{name} is not text")
        } else {
            return Ok(());
        };
        Err(ApiError::new(ErrorCode::MalformedRequest, message))
    }

    /// Returns the error for a project that exceeds [`APP_PROJECT_BYTES_MAX`].
    pub fn too_large() -> ApiError {
        let limit_kib = APP_PROJECT_BYTES_MAX / 1024;
        let message = format!(
            "the project's Compose files, variables and other editable files exceed {limit_kib} KiB; shorten them"
        );
        ApiError::new(ErrorCode::AppFailed, message)
            .with("why", "too_large")
            .with("limit_kib", limit_kib.to_string())
    }
}

/// Returns whether a shell accepts `name` as that of a variable.
#[doc(hidden)]
pub fn is_variable_name(name: &str) -> bool {
    name.starts_with(|first: char| !first.is_ascii_digit())
        && name
            .chars()
            .all(|next| next.is_ascii_alphanumeric() || next == '_')
}

/// How an app is updated. Body of `PUT /v1/instances/{id}/app/settings`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(default)]
pub struct AppSettings {
    /// When to update the app automatically. Defaults to never.
    pub schedule: Option<Schedule>,
    /// Time for the containers to become healthy, from 30 to 3,600 seconds. Defaults to 600.
    pub health_timeout_s: u32,
}

impl Default for AppSettings {
    fn default() -> Self {
        Self {
            schedule: None,
            health_timeout_s: 600,
        }
    }
}

/// The state of an instance's app.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct AppStatus {
    /// How the app is updated.
    pub settings: AppSettings,
    /// When the next scheduled update is due.
    pub next_update_at: Option<Timestamp>,
    /// Whether a deployment is in progress. Its task has the steps.
    pub is_deploying: bool,
    /// The last deployment that has ended.
    pub last_deployment: Option<DeploymentReport>,
    /// What is wrong with the running app. Empty while it is being deployed.
    #[serde(default)]
    #[schema(required = false)]
    pub faults: Vec<AppFault>,
}

/// Something that has been wrong with a running app for at least half a minute.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct AppFault {
    /// What is wrong.
    pub kind: AppFaultKind,
    /// The Compose service, or the share.
    pub subject: String,
}

/// The kind of an [`AppFault`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum AppFaultKind {
    /// A share is not mounted, or does not answer.
    ShareUnavailable,
    /// Docker does not list the containers.
    DockerDown,
    /// A container has exited with an error, or has not been started.
    Stopped,
    /// A container keeps crashing.
    Restarting,
    /// A container fails its health check.
    Unhealthy,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

impl fmt::Display for AppFault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = match self.kind {
            AppFaultKind::ShareUnavailable => "is unavailable",
            AppFaultKind::DockerDown => "does not respond",
            AppFaultKind::Stopped => "has stopped",
            AppFaultKind::Restarting => "keeps restarting",
            AppFaultKind::Unhealthy => "fails its health check",
            AppFaultKind::Unknown => "has a fault",
        };
        write!(formatter, "{} {state}", self.subject)
    }
}

/// How a deployment, of a new project or of newer images, has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct DeploymentReport {
    /// When it ended.
    pub at: Timestamp,
    /// Whether it found no newer images, and so left the app alone.
    pub was_up_to_date: bool,
    /// Why it failed.
    pub error: Option<ApiError>,
    /// If it was rolled back, the time of the snapshot. A safety snapshot keeps the writes from then until `at`.
    pub rolled_back_to: Option<Timestamp>,
    /// Whether the schedule started it.
    #[serde(default)]
    #[schema(required = false)]
    pub was_scheduled: bool,
    /// Whether a new project was started with the images that the guest had, because the pull failed.
    #[serde(default)]
    #[schema(required = false)]
    pub used_local_images: bool,
}

impl DeploymentReport {
    /// Returns whether it is a failure that nobody was there to see.
    pub fn is_unattended_failure(&self) -> bool {
        let has_failed = self
            .error
            .as_ref()
            .is_some_and(|error| error.code != ErrorCode::Cancelled);
        self.was_scheduled && has_failed
    }
}

/// A container of an app, as the guest reports it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct AppContainer {
    /// Container name.
    pub name: String,
    /// Name of its service in the Compose file.
    pub service: String,
    /// The image's name.
    pub image: String,
    /// Docker's state, such as `running`, `restarting` or `exited`.
    pub state: String,
    /// `starting`, `healthy` or `unhealthy`. Absent without a health check.
    pub health: Option<String>,
    /// Exit status of its last run.
    pub exit_code: i32,
    /// How often Docker has restarted it.
    pub restarts: u32,
    /// The instance's TCP ports that it publishes.
    pub ports: Vec<u16>,
}
