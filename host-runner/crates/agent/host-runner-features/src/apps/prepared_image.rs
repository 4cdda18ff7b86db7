//! Builds and refreshes the [prepared image](compose::PREPARED_IMAGE), so that only a pool's first app installs Docker.
//!
//! The image comes from a throwaway instance, never from an app, which has its user's keys and secrets. Nothing depends
//! on it, so a build keeps no state: one that is interrupted is abandoned, and its instance is deleted.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use api::client::{Client, ClientError, LocalConnector, RequestContext};
use api::{
    CloudInitSettings, CreateInstance, DiskSpec, DownloadImage, DownloadStep, HypervisorRequest, Image,
    InstanceSpec, Mib, RunState, StopInstance, Timestamp,
};
use compose::{DEFAULT_IMAGE, PREPARED_IMAGE, SYSTEM_DISK, find_prepared_image};
use jiff::SignedDuration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::guest::{AppGuest, JobState};
use crate::compute::manager::InstanceManager;
use crate::compute::throwaways::BUILDER_PREFIX;
use crate::state::db::InstanceRecord;
use crate::state::registry::InstanceRecords;
use crate::sys::clock;
use crate::sys::paths::AgentPaths;
use crate::sys::periodic::Periodic;

const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// Lets the host's own instances start first.
const FIRST_AGE_CHECK_DELAY: Duration = Duration::from_hours(1);
const AGE_CHECK_INTERVAL: Duration = Duration::from_hours(24);
const IMAGE_AGE_MAX: SignedDuration = SignedDuration::from_hours(30 * 24);
/// Older apps start no build, so neither an upgrade of the agent nor deleting the image does.
const NEW_APP_AGE_MAX: SignedDuration = SignedDuration::from_hours(6);
const BUILD_TIMEOUT: Duration = Duration::from_hours(2);
const DELETE_TIMEOUT: Duration = Duration::from_secs(20);

const BUILDER_USER: &str = "millpond-builder";
const BUILDER_MEMORY: Mib = Mib(768);

#[derive(Debug, thiserror::Error)]
enum BuildError {
    #[error(transparent)]
    Request(#[from] ClientError),
    #[error("{0}")]
    Agent(String),
    #[error("the installation has failed: {0}")]
    Installation(String),
    #[error("the build has taken too long")]
    TimedOut,
}

/// Why a host looks at the prepared image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Occasion {
    /// An app has just installed Docker.
    NewApp,
    AgeCheck,
}

#[derive(Debug)]
pub struct ImagePreparer {
    /// For this host's own socket, so that the builder is admitted and audited like any instance.
    client: Client,
    instances: Arc<InstanceManager>,
}

impl ImagePreparer {
    pub fn new(paths: &AgentPaths, instances: &Arc<InstanceManager>) -> Self {
        let socket = paths.socket.clone();
        Self {
            client: Client::new(Arc::new(LocalConnector { socket })),
            instances: Arc::clone(instances),
        }
    }

    /// Builds the image whenever that is due, until `stop` is cancelled.
    pub async fn run(self, stop: CancellationToken) {
        let mut seen_apps = HashSet::new();
        let mut next_age_check = Instant::now() + FIRST_AGE_CHECK_DELAY;
        let mut passes = Periodic::fixed_delay(POLL_INTERVAL, &stop);

        while passes.next_pass().await {
            for id in self.list(is_builder).await {
                stop.run_until_cancelled(Box::pin(self.delete_builder(id))).await;
            }

            let new_apps = self
                .list(|record| has_installed_docker(record, clock::now()))
                .await;
            let has_unseen_app = !new_apps.is_subset(&seen_apps);
            seen_apps = new_apps;

            let occasion = if has_unseen_app {
                Occasion::NewApp
            } else if Instant::now() >= next_age_check {
                next_age_check = Instant::now() + AGE_CHECK_INTERVAL;
                Occasion::AgeCheck
            } else {
                continue;
            };

            let build = Box::pin(tokio::time::timeout(BUILD_TIMEOUT, self.build_if_due(occasion)));
            let outcome = stop.run_until_cancelled(build).await;
            if let Some(Err(error)) = outcome.map(|outcome| outcome.unwrap_or(Err(BuildError::TimedOut))) {
                tracing::info!(%error, "cannot prepare an image with Docker; new apps install it themselves");
            }
        }
    }

    async fn list(&self, matches: impl Fn(&InstanceRecord) -> bool + Sync) -> HashSet<Uuid> {
        let list = |records: &InstanceRecords| {
            let matching = records.values().filter(|record| matches(record));
            matching.map(|record| record.id).collect()
        };
        self.instances.registry.read(list).await
    }

    /// The next pass repeats the deletion if it fails.
    async fn delete_builder(&self, id: Uuid) {
        let context = RequestContext::generate();
        let delete = async {
            self.client.delete(&context, id).await?;
            while self.instances.registry.get(id).await.is_some() {
                tokio::time::sleep(POLL_INTERVAL / 10).await;
            }

            // Nobody wants it back, and its disk is as large as the image.
            self.client.remove_deleted(&context, id).await
        };

        if let Ok(Err(error)) = tokio::time::timeout(DELETE_TIMEOUT, delete).await {
            tracing::debug!(%error, "cannot delete the builder of the prepared image");
        }
    }

    async fn build_if_due(&self, occasion: Occasion) -> Result<(), BuildError> {
        let context = RequestContext::generate();
        let snapshot = self.client.snapshot(&context).await?;

        let prepared = find_prepared_image(|name| snapshot.find_image(name));
        let is_stored_here = snapshot.images.iter().any(|image| image.name == PREPARED_IMAGE);
        if !is_due(occasion, prepared, is_stored_here, clock::now()) {
            return Ok(());
        }

        let id = api::throwaway_id(Uuid::now_v7());
        self.client.create(&context, id, &builder_request(id)).await?;
        self.install(id).await?;

        self.client.stop(&context, id, &StopInstance::graceful()).await?;
        loop {
            let builder = self.client.instance(&context, id).await?;
            if builder.state == RunState::Stopped {
                break;
            }
            if let Some(error) = builder.overdue_shutdown() {
                return Err(BuildError::Installation(error.message));
            }
            tokio::time::sleep(POLL_INTERVAL / 10).await;
        }

        self.save_image(&context, id).await
    }

    async fn install(&self, id: Uuid) -> Result<(), BuildError> {
        let proxy = self.instances.admission.images.registries().proxy();

        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let instance = self.client.instance(&RequestContext::generate(), id).await?;
            if let Some(failure) = instance.failure {
                return Err(BuildError::Agent(failure.message));
            }

            // The guest is silent until its first boot has installed the guest agent.
            let Ok(agent) = self.instances.guest_agent(id).await else {
                continue;
            };
            match AppGuest(agent).prepare_image(BUILDER_USER, proxy.as_ref()).await {
                Ok(JobState::Succeeded { .. }) => return Ok(()),
                Ok(JobState::Failed { log, .. }) => {
                    return Err(BuildError::Installation(
                        log.lines().last().unwrap_or_default().to_owned(),
                    ));
                }
                Ok(JobState::Running) | Err(_) => {}
            }
        }
    }

    async fn save_image(&self, context: &RequestContext, id: Uuid) -> Result<(), BuildError> {
        let request = DownloadImage {
            instance: Some(id),
            title: Some("Debian 13 with Docker".to_owned()),
            replace: true,
            ..DownloadImage::default()
        };
        self.client
            .download_image(context, PREPARED_IMAGE, &request)
            .await?;

        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let downloads = self.client.snapshot(context).await?.downloads;
            let Some(download) = downloads
                .into_iter()
                .find(|download| download.image == PREPARED_IMAGE)
            else {
                return Ok(());
            };

            if let (DownloadStep::Failed, Some(problem)) = (download.step, download.problem) {
                return Err(BuildError::Agent(problem.message));
            }
        }
    }
}

fn is_builder(record: &InstanceRecord) -> bool {
    api::is_throwaway(record.id) && record.spec.name.starts_with(BUILDER_PREFIX)
}

/// Whether a new app has ended its first deployment without the prepared image. Until then it needs the host's time.
fn has_installed_docker(record: &InstanceRecord, now: Timestamp) -> bool {
    let is_new = now.0.duration_since(record.created_at.0) < NEW_APP_AGE_MAX;
    let has_run = record
        .intent
        .app
        .as_ref()
        .is_some_and(|app| app.last_deployment.is_some());

    is_new && has_run && record.spec.image == DEFAULT_IMAGE
}

/// `prepared` is the pool's image, unless its base has been replaced. Only the hosts that store an image refresh it.
fn is_due(occasion: Occasion, prepared: Option<&Image>, is_stored_here: bool, now: Timestamp) -> bool {
    let is_fresh = prepared.is_some_and(|image| now.0.duration_since(image.created_at.0) < IMAGE_AGE_MAX);

    !is_fresh && (occasion == Occasion::NewApp || is_stored_here)
}

fn builder_request(id: Uuid) -> CreateInstance {
    let name = format!("{BUILDER_PREFIX}{:08x}", id.as_u128() & 0xffff_ffff);
    let login = CloudInitSettings {
        user: BUILDER_USER.to_owned(),
        ssh_keys: Vec::new(),
        time_zone: None,
        user_data: None,
    };

    let mut spec = InstanceSpec {
        disks: vec![DiskSpec::new(SYSTEM_DISK)],
        engine: HypervisorRequest::Qemu,
        first_boot: Some(login),
        note: Some("Prepares an image with Docker for new apps, and is then deleted".to_owned()),
        ..InstanceSpec::new(&name, DEFAULT_IMAGE, 1, BUILDER_MEMORY)
    };
    // No other instance may reach what all later apps will trust.
    spec.placement.group = Some(name);

    CreateInstance {
        generation: 1,
        spec,
        start: true,
    }
}

#[cfg(test)]
mod tests {
    use api::ImageState;

    use super::*;

    const DAY_MS: i64 = 24 * 3_600_000;

    fn day(number: i64) -> Timestamp {
        Timestamp::from_unix_ms(number * DAY_MS).unwrap()
    }

    fn image(name: &str, created_on: i64) -> Image {
        Image {
            name: name.to_owned(),
            title: String::new(),
            summary: String::new(),
            digest: String::new(),
            size_mib: Mib(1),
            memory_min_mib: Mib(1),
            disk_min_mib: Mib(1),
            has_kernel: false,
            has_lab_agent: false,
            is_installer: false,
            is_data_cd: false,
            container_digest: None,
            state: ImageState::Ready,
            problem: None,
            origin: None,
            created_at: day(created_on),
        }
    }

    #[test]
    fn image_is_built_for_a_new_app_and_refreshed_by_its_hosts() {
        let due_on_day_40 = |occasion, images: &[Image], is_stored_here| {
            let prepared = find_prepared_image(|name| images.iter().find(|image| image.name == name));
            is_due(occasion, prepared, is_stored_here, day(40))
        };
        let fresh = [image(DEFAULT_IMAGE, 0), image(PREPARED_IMAGE, 11)];
        let old = [image(PREPARED_IMAGE, 9)];
        let on_replaced_base = [image(DEFAULT_IMAGE, 39), image(PREPARED_IMAGE, 38)];

        assert!(due_on_day_40(Occasion::NewApp, &[], false));
        assert!(
            !due_on_day_40(Occasion::AgeCheck, &[], false),
            "a deleted image stays deleted"
        );
        assert!(!due_on_day_40(Occasion::NewApp, &fresh, true));

        for images in [&old[..], &on_replaced_base] {
            assert!(due_on_day_40(Occasion::AgeCheck, images, true));
            assert!(!due_on_day_40(Occasion::AgeCheck, images, false));
        }
    }
}
