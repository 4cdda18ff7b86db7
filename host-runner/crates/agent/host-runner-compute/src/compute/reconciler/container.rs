//! The reconciler's part in running a container: its seed disk, and following its status.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::container_init::InitConfig;
use api::{ApiError, BootProgress, ContainerSettings, ContainerState, ContainerStatus, ErrorCode, RunState};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::container_run::ContainerRun;
use crate::hypervisor::cloud_init::{SEED_DISK_FILE, SeedDisk};
use crate::hypervisor::console::BootObservation;
use crate::hypervisor::guest_agent::GuestAgent;
use crate::images::{ContainerFiles, ImageStore};
use crate::state::db::InstanceRecord;
use crate::sys::fs::{remove_file_if_exists, write_atomic};

/// In the instance's directory: the position after the last run's output as a big-endian `u64`, and that output.
pub const LAST_LOG_FILE: &str = "container.log";
/// Fixed, because a migrated guest must find a disk of the same size.
const SEED_DISK_BYTES: usize = 3 * ContainerSettings::BYTES_MAX;
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// While a change is expected. Each change is written to the database, so a guest cannot choose this rate.
const FAST_POLL_INTERVAL: Duration = Duration::from_millis(100);
const FAST_POLLS: u32 = 100;
/// After the process has first started, to tell soon whether it lasts.
const FAST_POLLS_AFTER_START: u32 = 30;

/// Writes the init's configuration for a launch. Blocks.
pub fn write_seed_disk(
    dir: &Path,
    record: &InstanceRecord,
    image: ContainerFiles,
) -> Result<SeedDisk, ApiError> {
    let spec = &record.spec;
    // The store substitutes the current version for one that is lost, but a newer program may convert the volumes.
    if let Some(bound) = record.container_digest().filter(|bound| *bound != image.digest) {
        let message = format!(
            "this host has lost version {bound} of {}, and has only another",
            spec.image
        );
        let remedy = format!(
            "choose a version with `millpondctl container set {} --image`",
            spec.name
        );
        return Err(ApiError::new(ErrorCode::ImageCorrupt, message)
            .with("image", spec.image.as_str())
            .with("remedy", remedy));
    }
    let attached = |count: usize| {
        (0..count)
            .filter(|index| !spec.hardware().disk(*index).detached)
            .count()
    };
    let mut settings = spec
        .container
        .as_deref()
        .cloned()
        .unwrap_or_default()
        .over(image.settings);
    for disk in settings.volumes.values_mut() {
        *disk = attached(usize::from(*disk)).try_into().unwrap_or(u8::MAX);
    }
    let config = InitConfig {
        hostname: spec.name.clone(),
        image_digest: layer_key(image.digest, record),
        disk_count: attached(spec.disks.len()),
        settings,
    };
    let mut content = serde_json::json!(config).to_string().into_bytes();
    content.resize(SEED_DISK_BYTES, 0);
    let path = dir.join(SEED_DISK_FILE);
    let written =
        write_atomic(&path, &content).and_then(|()| remove_file_if_exists(&dir.join(LAST_LOG_FILE)));
    written
        .map(|()| SeedDisk { path, is_new: false })
        .map_err(|error| error.to_api())
}

/// Returns the name under which the init keeps the writable layer. Every init discards the layers of other names.
fn layer_key(image_digest: String, record: &InstanceRecord) -> String {
    match record.container_layer().filter(|layer| !layer.is_empty()) {
        Some(layer) => format!("{image_digest}-{layer}"),
        None => image_digest,
    }
}

/// Returns whether an instance has run with container volumes on a disk, by its settings or its image's.
pub async fn has_volumes(images: &ImageStore, record: &InstanceRecord) -> bool {
    let spec = &record.spec;
    let has_written = record.launch.is_some() && !spec.disks.is_empty();
    if !spec.is_container() || !has_written {
        return false;
    }

    let adds_volumes = spec
        .container
        .as_ref()
        .is_some_and(|settings| !settings.volumes.is_empty());
    // An image that is lost may have declared some.
    let image = images.describe(record).await.ok().and_then(|boot| boot.container);
    adds_volumes || image.is_none_or(|image| !image.settings.volumes.is_empty())
}

/// Returns what is wrong with a container whose instance is in `state`.
pub fn problem(
    record: &InstanceRecord,
    state: RunState,
    watcher: Option<&ContainerWatcher>,
) -> Option<ApiError> {
    let status = record.launch.as_ref()?.container.as_ref()?;
    let exit = || match status.exit_status {
        Some(0) | None => None,
        Some(number) => Some(format!(
            "the container's process exited with status {number}; its log has the cause"
        )),
    };
    let has_crashed_recently =
        watcher.is_some_and(|watcher| watcher.observation.borrow().has_crashed_recently());

    let (why, message) = match (state, status.state) {
        (RunState::Running, ContainerState::Unhealthy) => (
            "unhealthy",
            "the container fails its health check; its log has the cause".to_owned(),
        ),
        (RunState::Running, current) if current == ContainerState::Restarting || has_crashed_recently => {
            ("restarting", status.problem.clone().or_else(exit)?)
        }
        (RunState::Stopped, ContainerState::Exited) => ("exited", status.problem.clone().or_else(exit)?),
        _ => return None,
    };
    Some(ApiError::new(ErrorCode::ContainerFailed, message).with("why", why))
}

/// Polls a container's init until dropped.
#[derive(Debug)]
pub struct ContainerWatcher {
    observation: watch::Receiver<ContainerRun>,
    stop_requested: Arc<Notify>,
    _task: AbortOnDropHandle<()>,
}

impl ContainerWatcher {
    /// Notifies `wake_up` of each change.
    pub fn start(agent: GuestAgent, dir: &Path, wake_up: Arc<Notify>) -> Self {
        let ((sender, observation), stop_requested) =
            (watch::channel(ContainerRun::default()), Arc::default());
        let task = tokio::spawn(poll(
            agent,
            dir.join(LAST_LOG_FILE),
            sender,
            wake_up,
            Arc::clone(&stop_requested),
        ));
        Self {
            observation,
            stop_requested,
            _task: AbortOnDropHandle::new(task),
        }
    }

    pub fn status(&self) -> Option<ContainerStatus> {
        self.observation.borrow().status.clone()
    }

    /// Replaces the console's judgement, which would take `login:` in the container's output for a prompt.
    pub fn boot_progress(&self) -> BootObservation {
        match self.observation.borrow().ready_at {
            Some(at) => BootObservation {
                progress: BootProgress::Ready,
                at,
            },
            None => BootObservation {
                progress: BootProgress::Booting,
                at: Instant::now(),
            },
        }
    }

    pub fn expect_stop(&self) {
        self.stop_requested.notify_one();
    }
}

async fn poll(
    agent: GuestAgent,
    log_path: PathBuf,
    sender: watch::Sender<ContainerRun>,
    wake_up: Arc<Notify>,
    stop_requested: Arc<Notify>,
) {
    let mut fast_polls = FAST_POLLS;
    let mut has_started = false;
    let mut has_saved_log = false;
    loop {
        if let Ok(status) = agent.container_status().await {
            let state = status.state;
            if state.has_ended()
                && !has_saved_log
                && let Ok((bytes, next)) = agent.container_log(0).await
            {
                has_saved_log = true;
                let path = log_path.clone();
                let save = move || write_atomic(&path, &[&next.to_be_bytes(), bytes.as_slice()].concat());
                if let Ok(Err(error)) = tokio::task::spawn_blocking(save).await {
                    tracing::warn!(%error, "cannot save a container's log");
                }
            }

            if state != ContainerState::Booting && !has_started {
                has_started = true;
                fast_polls = fast_polls.max(FAST_POLLS_AFTER_START);
            }
            sender.send_modify(|run| {
                let was_ready = run.ready_at.is_some();
                let has_changed = run.observe(status, Instant::now());
                if run.ready_at.is_some() && !was_ready {
                    fast_polls = 0;
                }
                if has_changed {
                    wake_up.notify_one();
                }
            });
            if state.has_ended() {
                let _may_power_off_before_it_responds = agent.release_container().await;
            }
        }
        let interval = if fast_polls > 0 {
            FAST_POLL_INTERVAL
        } else {
            POLL_INTERVAL
        };
        let is_stopping = timeout(interval, stop_requested.notified()).await.is_ok();
        fast_polls = if is_stopping {
            FAST_POLLS
        } else {
            fast_polls.saturating_sub(1)
        };
    }
}
