//! Placement previews and lifecycle commands.

pub(crate) mod batch;
pub(crate) mod compose_apps;
pub(crate) mod create;
pub(crate) mod export;
pub(crate) mod migration;
pub(crate) mod names;
pub(crate) mod recycle_bin;
pub(crate) mod rehearsals;
pub(crate) mod snapshots;
#[doc(hidden)]
pub mod update;

use api::client::RequestContext;
use api::{BatchAction, BatchStep, BatchStepStatus, Instance, InstanceSpec, StopInstance};
use planner::placement::PlacementPreview;
use planner::plans::request::placement_preview;
use uuid::Uuid;

use crate::app::App;
use crate::cluster::scheduling::{self, placement_policy};
use crate::contract::{InstanceAction, InstanceRequest};
use crate::error::AppError;
use crate::pool::{HistoryDepth, LivePoolView};

/// Evaluates every host for an instance under the configured policy, and identifies the best. A migrating
/// instance brings its image, so the host does not need to have it.
pub(crate) async fn preview(
    app: &App,
    request: &InstanceRequest,
    migrates_from: Option<&App>,
) -> Result<PlacementPreview, AppError> {
    let policy = placement_policy(app).await?;
    let inventory = scheduling::current_inventory(app, HistoryDepth::LastHour);
    let host_ids = app.pool().read(LivePoolView::host_ids_by_agent);
    let mut needs = api::planner_input::needs_of(&request.spec, &host_ids);
    if let Some(source) = migrates_from {
        needs.image = None;
        require_own_architecture(source, &request.spec, &mut needs);

        // Only the instance's entry knows which disks are on Ceph. Those of another pool are all copied.
        let entry = (inventory.instances.iter())
            .find(|instance| std::ptr::eq(source, app) && instance.name == request.spec.name);
        for (index, disk) in needs.disks.iter_mut().enumerate() {
            let placed = entry.and_then(|entry| entry.needs.disks.get(index));
            disk.may_leave = placed.is_none_or(|placed| placed.may_leave);
        }
    }
    Ok(placement_preview(&inventory, &needs, &policy)?)
}

/// Adds the architecture of the existing instance that has this spec.
fn require_own_architecture(app: &App, spec: &InstanceSpec, needs: &mut planner::inventory::Requirements) {
    let found = app.pool().read(|view| {
        Some(
            view.instances_by_id()
                .find(|placed| placed.instance.spec.name == spec.name)?
                .instance
                .architecture,
        )
    });
    if let Some(architecture) = found {
        api::planner_input::require_architecture(needs, architecture);
    }
}

/// Replaces an instance with a fresh one on the same host.
async fn reinstall(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    instance: Uuid,
) -> Result<Instance, AppError> {
    let client = app.hosts().client(host)?;
    let id = Uuid::now_v7();
    app.recorder().track_request(id, context.request_id());

    let replacement = client.reinstall(context, instance, id).await;
    let replacement = replacement.map_err(|err| app.agent_error(host, err))?;
    app.add_created_instance(host, &replacement).await;
    Ok(replacement)
}

/// Performs a lifecycle action and returns the updated instance, or `None` after a delete.
pub(crate) async fn perform(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    instance: Uuid,
    action: InstanceAction,
) -> Result<Option<Instance>, AppError> {
    let client = app.hosts().client(host)?;
    app.recorder().track_request(instance, context.request_id());
    let result = match action {
        InstanceAction::Start => client.start(context, instance).await.map(Some),
        InstanceAction::Stop => client
            .stop(context, instance, &StopInstance::graceful())
            .await
            .map(Some),
        InstanceAction::ForceStop => client
            .stop(context, instance, &StopInstance::force())
            .await
            .map(Some),
        InstanceAction::Restart => client
            .restart(context, instance, &StopInstance::graceful())
            .await
            .map(Some),
        InstanceAction::Delete => client.delete(context, instance).await.map(|()| None),
        InstanceAction::Reinstall => return reinstall(app, context, host, instance).await.map(Some),
    };
    result.map_err(|err| app.agent_error(host, err))
}

/// Performs a lifecycle action on each of several instances, as one batch.
pub(crate) async fn perform_on_all(
    app: &App,
    context: &RequestContext,
    batch: Uuid,
    action: InstanceAction,
    instances: &[Uuid],
) -> Result<Vec<BatchStepStatus>, AppError> {
    let running = app.batches().begin(batch)?;

    let step = |instance: &Uuid| step_for(app, context, *instance, batch_action(action, *instance));
    let steps = instances.iter().map(step).collect();
    running.submit_each(app, context, steps).await
}

/// Returns the step of a batch that has the present host of an instance perform `action`.
fn step_for(
    app: &App,
    context: &RequestContext,
    instance: Uuid,
    action: BatchAction,
) -> Result<BatchStep, AppError> {
    let found = app.pool().read(|view| {
        let placed = view.instance(instance)?;
        Some((placed.host, placed.instance.spec.name.clone()))
    });
    let (host, name) = found.ok_or(AppError::UnknownInstance { id: instance })?;

    app.recorder().track_request(instance, context.request_id());
    Ok(BatchStep {
        machine: app.agent_of_host(host)?,
        name,
        action,
    })
}

fn batch_action(action: InstanceAction, instance: Uuid) -> BatchAction {
    let request = match action {
        InstanceAction::ForceStop => StopInstance::force(),
        _ => StopInstance::graceful(),
    };

    match action {
        InstanceAction::Start => BatchAction::Start { instance },
        InstanceAction::Stop | InstanceAction::ForceStop => BatchAction::Stop { instance, request },
        InstanceAction::Restart => BatchAction::Restart { instance, request },
        InstanceAction::Delete => BatchAction::Delete { instance },
        InstanceAction::Reinstall => BatchAction::Reinstall {
            instance,
            new_id: Uuid::now_v7(),
        },
    }
}
