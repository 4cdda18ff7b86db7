//! Edits of an instance's spec. A client [`save`]s one, and if the guest must be restarted for it, the instance's
//! host [`run`]s that as a task.

use api::client::{Client, ClientError, RequestContext};
use api::{
    ApiError, CreateInstance, DownloadImage, ErrorCode, ImageDownload, Instance, InstanceSpec, RunState,
    StopInstance, Task, TaskKind, TaskStepKind,
};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::polling::{follow_task, poll};

const OPERATION: &str = "change an instance";

/// What becomes of a change that the running guest cannot take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Downtime {
    /// The host refuses the change, or keeps it for the next start.
    Never,
    /// The host shuts the guest down, and starts it again with the change.
    Restart,
}

impl Downtime {
    /// Returns whether [`save`] asks the host for a restart.
    pub fn applies_to(self, current: &Instance, spec: &InstanceSpec) -> bool {
        // A guest that is stopping may be doing so for the same edit, sent a moment ago.
        let is_on = current.wanted_running || current.state == RunState::Stopping;

        self == Self::Restart
            && is_on
            && current.live_resize(spec).is_none()
            && current.needs_restart_for(spec)
    }
}

/// Gives the instance `spec` with the least disruption, and returns it once the change is made.
pub async fn save(
    client: &Client,
    context: &RequestContext,
    current: &Instance,
    spec: InstanceSpec,
    downtime: Downtime,
) -> Result<Instance, ClientError> {
    if spec == current.spec {
        return Ok(current.clone());
    }
    if let Some(config) = current.live_resize(&spec) {
        return client.set_hardware(context, current.id, &config).await;
    }
    if downtime.applies_to(current, &spec) {
        return save_with_restart(client, context, current, spec).await;
    }

    client
        .create(context, current.id, &next_generation(current, spec, false))
        .await
}

/// Has the host restart the guest for `spec`, and waits for that. The host goes on if the caller does not.
pub async fn save_with_restart(
    client: &Client,
    context: &RequestContext,
    current: &Instance,
    spec: InstanceSpec,
) -> Result<Instance, ClientError> {
    let request = next_generation(current, spec, false);
    let accepted = client.update_with_restart(context, current.id, &request).await?;
    if accepted.generation >= request.generation {
        return Ok(accepted);
    }

    let is_edit =
        |task: &Task| task.kind == TaskKind::InstanceEdit && task.target.instance == Some(current.id);
    follow_task(client, context, is_edit).await?;
    client.instance(context, current.id).await
}

fn next_generation(current: &Instance, spec: InstanceSpec, start: bool) -> CreateInstance {
    CreateInstance {
        generation: current.generation.saturating_add(1),
        spec,
        start,
    }
}

/// An edit for which a host has agreed to restart a guest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestartingEdit {
    pub instance: Uuid,
    pub before: InstanceSpec,
    pub after: InstanceSpec,
}

/// Shuts the guest down, applies the edit and starts the instance. If that fails or is cancelled, the instance runs
/// with its former settings.
///
/// An edit that was interrupted at any point can be run again.
pub async fn run(
    client: &Client,
    context: &RequestContext,
    edit: &RestartingEdit,
    cancel: &CancellationToken,
    on_step: impl Fn(TaskStepKind),
) -> Result<(), ApiError> {
    // An agent that resumes the edit may not be answering yet, and giving up would leave the instance off.
    let current = poll(|| client.instance(context, edit.instance), |_| true).await?;
    if current.spec.with_edit(&edit.before, &edit.after) == current.spec {
        // The request that applied the edit has also started the instance.
        return Ok(());
    }

    // While the guest still runs, so that a mistyped name costs no downtime.
    if edit.after.image != edit.before.image && api::is_pullable_image(&edit.after.image) {
        on_step(TaskStepKind::PullImages);
        unless_cancelled(cancel, pull(client, context, &edit.after.image)).await?;
    }

    let restart = async {
        on_step(TaskStepKind::ShutDown);

        // Not cancellable: a stop that arrived after the start below would leave the instance off.
        client
            .stop(context, edit.instance, &StopInstance::graceful())
            .await?;
        let stopped = unless_cancelled(cancel, wait_for_shutdown(client, context, edit.instance)).await?;

        // Stopping applies pending hardware changes, which the edit must not revert.
        on_step(TaskStepKind::ApplyEdit);
        let spec = stopped.spec.with_edit(&edit.before, &edit.after);
        client
            .create(context, edit.instance, &next_generation(&stopped, spec, true))
            .await?;
        Ok::<_, ApiError>(())
    };
    let Err(mut error) = Box::pin(restart).await else {
        return Ok(());
    };

    error.message.push_str("; the instance keeps its former settings");

    // The instance was in use. If its guest is only slow, it starts again once it has shut down.
    if let Err(cause) = client.start(context, edit.instance).await {
        error.message = format!(
            "{}; the instance cannot be started again either: {cause}",
            error.message
        );
    }
    Err(error)
}

async fn unless_cancelled<T>(
    cancel: &CancellationToken,
    work: impl Future<Output = Result<T, ClientError>>,
) -> Result<T, ApiError> {
    match cancel.run_until_cancelled(work).await {
        Some(result) => Ok(result?),
        None => Err(ApiError::new(ErrorCode::Cancelled, "the change was cancelled")),
    }
}

async fn wait_for_shutdown(
    client: &Client,
    context: &RequestContext,
    id: Uuid,
) -> Result<Instance, ClientError> {
    let is_off = |current: &Instance| matches!(current.state, RunState::Stopped | RunState::Failed);
    let is_settled = |current: &Instance| {
        is_off(current) || current.wanted_running || current.overdue_shutdown().is_some()
    };
    let current = poll(|| client.instance(context, id), is_settled).await?;

    if is_off(&current) {
        return Ok(current);
    }
    let overdue = current.overdue_shutdown().map(|error| error.with("why", "edit"));
    let error = overdue.unwrap_or_else(|| {
        let message =
            "the instance was started while it was shutting down for the change; make the change again";
        ApiError::new(ErrorCode::WrongState, message)
    });
    Err(ClientError::refused(OPERATION, error))
}

/// Has the host pull a container image, unless it has it.
async fn pull(client: &Client, context: &RequestContext, image: &str) -> Result<(), ClientError> {
    let is_stored = || async {
        let images = client.images(context).await?;
        Ok::<_, ClientError>(images.iter().any(|stored| stored.name == image))
    };
    if is_stored().await? {
        return Ok(());
    }
    client
        .download_image(context, image, &DownloadImage::default())
        .await?;

    // The host would go on retrying after a problem, but the user is waiting for an answer.
    let is_under_way = |download: &ImageDownload| download.image == image && download.problem.is_none();
    let has_ended = |downloads: &Vec<ImageDownload>| !downloads.iter().any(is_under_way);
    let downloads = poll(|| client.downloads(context), has_ended).await?;
    if is_stored().await? {
        return Ok(());
    }

    let download = downloads.into_iter().find(|download| download.image == image);
    let problem = download.and_then(|download| download.problem);
    let error = problem.unwrap_or_else(|| ApiError::new(ErrorCode::Cancelled, "the pull was cancelled"));
    Err(ClientError::refused(OPERATION, error))
}
