//! Carries out one deployment. Every step can be repeated, so any agent continues from the record alone.

use std::sync::Arc;
use std::time::Duration;

use api::{ApiError, ErrorCode, TaskKind, TaskStepKind, User, UserRole};
use compose::FolderIndex;
use tokio::time::Instant;
use uuid::Uuid;

use super::archive::ArchiveCopy;
use super::guest::{AppGuest, ImageSources, Job, JobFailure, JobState, JobStep, excerpt};
use super::health::{self, HealthWatch, Verdict};
use super::rules::{self, StepResult, app_error};
use crate::compute::manager::InstanceManager;
use crate::compute::start_checks::check_network_available;
use crate::network::PoolNetwork;
use crate::state::db::{AppRecord, Deployment, DeploymentCause, DeploymentStep, InstanceRecord};
use crate::state::tasks::{TaskKey, TaskOutcome, TaskSpec};
use crate::sys::clock;
use crate::users::UserManager;
use crate::vm_import::VmImporter;

const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// Covers a first boot, which installs the guest agent.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// A guest that is silent for less is probably booting or busy, which is not worth a message.
const SILENCE_NOTICE_DELAY: Duration = Duration::from_secs(3 * 60);
/// A pause of the guest or a restart of its agent breaks a copy.
const COPY_ATTEMPTS: u32 = 3;

/// The result of a step, or `None` while it is running.
type StepPoll = Option<Result<StepResult, ApiError>>;

/// The agent's components that a deployment uses.
#[derive(Clone)]
pub(super) struct WorkerContext {
    pub instances: Arc<InstanceManager>,
    pub users: Arc<UserManager>,
    pub network: Arc<PoolNetwork>,
    /// Has the project's archive, in the upload with the instance's ID.
    pub uploads: Arc<VmImporter>,
}

pub(super) struct DeploymentWorker {
    context: WorkerContext,
    id: Uuid,
    step_started: Instant,
    last_response: Instant,
    health: HealthWatch,
    /// The copy of the archive, with the ID of its deployment.
    copy: Option<(Uuid, ArchiveCopy)>,
    failed_copies: u32,
}

impl DeploymentWorker {
    pub(super) fn new(context: WorkerContext, id: Uuid) -> Self {
        let now = Instant::now();
        Self {
            context,
            id,
            step_started: now,
            last_response: now,
            health: HealthWatch::default(),
            copy: None,
            failed_copies: 0,
        }
    }

    /// Runs until the instance has no deployment, or is no longer on this host.
    pub(super) async fn run(mut self) {
        let (log, key) = (
            Arc::clone(&self.context.instances.task_log),
            TaskKey::for_id(TaskKind::AppDeployment, self.id),
        );
        while let Some(record) = self.context.instances.registry.get(self.id).await
            && let Some(app) = &record.intent.app
            && let Some(deployment) = &app.deployment
        {
            let cancel = log.start(TaskSpec::for_instance(key.kind, self.id, &record.spec.name));
            self.copy.take_if(|(owner, _)| *owner != deployment.id);

            // A failed update ends in a rollback, which must not power off a guest that could not start again.
            let facts = self.context.instances.admission.facts.current();
            let network_blocker = check_network_available(&record.spec, &facts).err();

            let mut wait = None;
            let result = if cancel.is_cancelled() && deployment.can_cancel() {
                self.stop_job().await;
                Some(Err(ApiError::new(
                    ErrorCode::Cancelled,
                    "the deployment was cancelled",
                )))
            } else if rules::can_proceed(&record) && network_blocker.is_none() {
                let polled = self.poll(&record, app, deployment).await;
                polled
                    .inspect(|_| self.last_response = Instant::now())
                    .unwrap_or_else(|error| {
                        let silence = self.last_response.elapsed();
                        wait = Some(error).filter(|_| silence > SILENCE_NOTICE_DELAY);
                        wait.clone().filter(|_| silence > SILENCE_TIMEOUT).map(Err)
                    })
            } else {
                self = Self::new(self.context, self.id);
                let is_stopped = !record.intent.wanted_running || record.status.failure.is_some();
                let stopped =
                    is_stopped.then(|| app_error("stopped", "waiting until the instance is running"));
                wait = record.to_api().overdue_shutdown().or(stopped);
                wait = network_blocker.map(|blocker| blocker.to_api()).or(wait);
                None
            };

            match &self.copy {
                Some((_, copy)) => log.progress(&key, TaskStepKind::CopyProject, copy.percent(), wait),
                None => log.progress(&key, task_step(deployment.step), None, wait),
            }
            if let Some(result) = result {
                if let Some(outcome) = self.commit(deployment, result).await {
                    return log.finish(&key, outcome);
                }
                self = Self::new(self.context, self.id);
            }
            // The app's writes since the snapshot are at stake, so the start follows it quickly.
            let is_urgent = deployment.step == DeploymentStep::Snapshot && rules::can_proceed(&record);
            tokio::time::sleep(if is_urgent {
                POLL_INTERVAL / 10
            } else {
                POLL_INTERVAL
            })
            .await;
        }
        log.finish(&key, TaskOutcome::Cancelled);
    }

    /// Fails if the guest does not answer.
    async fn poll(
        &mut self,
        record: &InstanceRecord,
        app: &AppRecord,
        deployment: &Deployment,
    ) -> Result<StepPoll, ApiError> {
        let guest = AppGuest(self.context.instances.guest_agent(self.id).await?);
        let has_new_project = deployment.cause == DeploymentCause::NewProject;

        let (step, name) = match deployment.step {
            DeploymentStep::Install => (
                JobStep::Install(self.image_sources(record)?, &record.spec),
                "install_docker",
            ),
            DeploymentStep::Pull => (JobStep::Pull(self.image_sources(record)?), "pull_images"),
            DeploymentStep::Start => (JobStep::Start, "start_containers"),
            DeploymentStep::Snapshot => return Ok(rules::snapshot_result(record, deployment.id)),
            DeploymentStep::Verify => return self.verify(&guest, app).await,
        };
        let job = Job {
            name: format!("{}-{name}", deployment.id),
            step,
            app,
            has_new_project,
        };

        // The job tries each share only once, so the firewall must already admit the app to its server.
        if !app.resources.paths.is_empty()
            && let Err(error) = self.context.network.apply_changes().await
        {
            tracing::warn!(instance = %self.id, %error, "cannot admit an app to its shares");
        }

        let last_line = match guest.drive(&job).await? {
            JobState::Running => return Ok(None),
            JobState::Failed { cause, log } => {
                return Ok(Some(Err(with_log(job_error(deployment.step, cause), &log, app))));
            }
            JobState::Succeeded { last_line } => last_line,
        };

        match deployment.step {
            // The archive needs the data disk, and the pull needs the archive.
            DeploymentStep::Install if has_new_project => self.copy_archive(guest, app, deployment).await,
            DeploymentStep::Pull => self.finish_pull(&guest, app, deployment, &last_line).await,
            _ => Ok(Some(Ok(StepResult::Done))),
        }
    }

    async fn copy_archive(
        &mut self,
        guest: AppGuest,
        app: &AppRecord,
        deployment: &Deployment,
    ) -> Result<StepPoll, ApiError> {
        if let Some((_, copy)) = self.copy.take_if(|(_, copy)| copy.is_finished())
            && let Err(error) = copy.finish().await
        {
            self.failed_copies += 1;
            if self.failed_copies >= COPY_ATTEMPTS {
                let failure = app_error("copy", "cannot copy the project's files into the instance");
                return Ok(Some(Err(with_log(failure, &error.message, app))));
            }
        }
        if self.copy.is_some() {
            return Ok(None);
        }

        let archive = match FolderIndex::of(&app.project).archive {
            Some(archive) if !guest.has_archive(&archive.digest).await? => archive,
            _ => return Ok(Some(Ok(StepResult::Done))),
        };

        // After a reinstall or a change of hosts, only the user's folder has the files.
        let upload = self
            .context
            .uploads
            .complete_file(self.id, &archive.file_name())
            .await;
        let Some(upload) = upload.ok().flatten() else {
            let message = "the instance lacks the project's large or binary files; apply the project from its folder again";
            return Ok(Some(Err(app_error("no_archive", message))));
        };

        self.copy = Some((deployment.id, ArchiveCopy::start(guest.0, upload).await?));
        Ok(None)
    }

    /// Reads the last line of `pull_images`.
    async fn finish_pull(
        &self,
        guest: &AppGuest,
        app: &AppRecord,
        deployment: &Deployment,
        line: &str,
    ) -> Result<StepPoll, ApiError> {
        // The job of an older agent names no origin.
        let local = line.strip_prefix("local ");
        let comparison = local.or(line.strip_prefix("pulled ")).unwrap_or(line);

        // The name is on record before the first container bears it.
        self.record_name(guest.uses_own_name(&app.project).await?).await?;
        self.release_upload(app, deployment).await;

        let uses_local_images = local.is_some();
        let result = match comparison.split_once(' ') {
            _ if comparison == "first" => StepResult::FirstPull,
            found => {
                let (change, images) = found.unwrap_or_default();
                StepResult::Pulled {
                    are_newer: change != "same",
                    images: images.to_owned(),
                    uses_local_images,
                }
            }
        };
        Ok(Some(Ok(result)))
    }

    /// Deletes the host's copy of the archive. That of a failed deployment expires by itself.
    async fn release_upload(&self, app: &AppRecord, deployment: &Deployment) {
        let has_archive = deployment.cause == DeploymentCause::NewProject
            && FolderIndex::of(&app.project).archive.is_some();
        if has_archive && let Err(error) = self.context.uploads.delete_upload(self.id).await {
            tracing::info!(instance = %self.id, %error, "cannot delete the upload of a project; it will expire");
        }
    }

    fn image_sources(&self, record: &InstanceRecord) -> Result<ImageSources, ApiError> {
        let store = self.context.instances.admission.images.registries();
        let sources = ImageSources {
            registries: store.list()?,
            proxy: store.proxy(),
        };

        let group = record.spec.placement.group.as_ref();
        let is_owner = |user: &User| user.spec.role == UserRole::Owner && Some(&user.group) == group;
        let has_owner = !self.context.users.registry.filter(is_owner).is_empty();
        Ok(if has_owner {
            sources.without_secrets()
        } else {
            sources
        })
    }

    async fn record_name(&self, has_own_name: bool) -> Result<(), ApiError> {
        let stored = self.context.instances.update_intent(self.id, |current, _| {
            let mut record = current.clone();
            if let Some(app) = &mut record.intent.app {
                app.has_own_name = has_own_name;
            }
            Ok((record != *current).then_some(record))
        });
        stored.await.map(drop).map_err(|error| error.to_api())
    }

    async fn verify(&mut self, guest: &AppGuest, app: &AppRecord) -> Result<StepPoll, ApiError> {
        let mut containers = guest.containers().await?;
        for container in &mut containers {
            let is_unchecked =
                container.state == "running" && container.health.as_deref() == Some("starting");
            if is_unchecked && guest.passes_slow_health_check(&container.name).await? {
                container.health = Some("healthy".to_owned());
            }
        }

        let timeout = Duration::from_secs(app.settings.health_timeout_s.into());
        Ok(
            match self
                .health
                .judge(&containers, self.step_started.elapsed(), timeout)
            {
                Verdict::Undecided => None,
                Verdict::Healthy => Some(Ok(StepResult::Done)),
                Verdict::Unhealthy(None) => Some(Err(app_error("start", "the app has no containers"))),
                Verdict::Unhealthy(Some(culprit)) => {
                    let error = app_error("unhealthy", health::describe(culprit))
                        .with("service", culprit.service.as_str());
                    Some(Err(with_log(error, &guest.log_tail(&culprit.name).await, app)))
                }
            },
        )
    }

    /// Stores a step's result, unless the deployment was replaced or has to pause. Returns the outcome if it has ended.
    async fn commit(
        &self,
        deployment: &Deployment,
        result: Result<StepResult, ApiError>,
    ) -> Option<TaskOutcome> {
        let mut report = None;
        let stored = self.context.instances.update_intent(self.id, |current, _| {
            let is_current =
                (current.intent.app.as_ref()).is_some_and(|app| app.deployment.as_ref() == Some(deployment));
            let leaves_disks_alone = deployment.can_cancel() && result.is_err() && !current.is_in_cutover();
            if !is_current || !(leaves_disks_alone || rules::can_proceed(current)) {
                return Ok(None);
            }
            let mut record = current.clone();
            report = rules::advance(&mut record, result, clock::now());
            if let (Some(_), Some(replication)) = (&report, &mut record.intent.replication) {
                replication.is_due = true;
            }
            Ok(Some(record))
        });
        if let Err(error) = stored.await {
            tracing::warn!(instance = %self.id, %error, "cannot store the progress of a deployment; will retry");
            return None;
        }
        Some(report?.error.map_or(Ok(()), Err).into())
    }

    async fn stop_job(&self) {
        if let Ok(agent) = self.context.instances.guest_agent(self.id).await
            && let Err(error) = AppGuest(agent).stop_job().await
        {
            tracing::info!(instance = %self.id, %error, "cannot stop the job of a cancelled deployment");
        }
    }
}

/// Adds the guest's output as a detail, which the pool API hides like a secret.
fn with_log(error: ApiError, log: &str, app: &AppRecord) -> ApiError {
    error.with("app_log", excerpt(log, app))
}

fn job_error(step: DeploymentStep, cause: JobFailure) -> ApiError {
    match (cause, step) {
        (JobFailure::RejectedByCompose, _) => app_error(
            "config",
            "Compose rejects the project; correct it, and apply it again",
        ),
        (JobFailure::ShareUnavailable(share), _) => {
            let message = format!(
                "cannot mount {share}; check the address, the login, and that the server admits all hosts"
            );
            app_error("share", message).with("share", share)
        }
        (JobFailure::DeviceMissing(path), _) => {
            let message = format!(
                "the instance has no {path}; check that the device is plugged in, and that it is of that kind"
            );
            app_error("device", message).with("path", path)
        }
        (JobFailure::FilesConflict, _) => app_error(
            "conflict",
            "the project would overwrite files that the app has changed; remove them from its folder, or delete them in the instance",
        ),
        (JobFailure::PathHasFiles(path), _) => {
            let message = format!("a share would hide the files in {path}; move them to the share first");
            app_error("path_has_files", message).with("path", path)
        }
        (JobFailure::Other, DeploymentStep::Install) => app_error(
            "install",
            "cannot install Docker, or what the app's shares and devices need",
        ),
        (JobFailure::Other, DeploymentStep::Pull) => app_error("pull", "cannot pull the images"),
        (JobFailure::Other, _) => app_error("start", "cannot start the containers"),
    }
}

fn task_step(step: DeploymentStep) -> TaskStepKind {
    match step {
        DeploymentStep::Install => TaskStepKind::PrepareDocker,
        DeploymentStep::Pull => TaskStepKind::PullImages,
        DeploymentStep::Snapshot => TaskStepKind::Snapshot,
        DeploymentStep::Start => TaskStepKind::StartContainers,
        DeploymentStep::Verify => TaskStepKind::CheckHealth,
    }
}
