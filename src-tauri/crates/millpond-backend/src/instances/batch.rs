//! Creates several instances that are placed together, all or none.

use std::collections::HashSet;

use api::client::RequestContext;
use api::{Affinity, AffinityKind, AffinityTarget, BatchStepStatus, Instance, TaskState};
use pool_ops::create::{NewInstance, PlanError, PlannedInstance, all_or_none, plan};
use uuid::Uuid;

use super::create::{new_instances, survey};
use crate::app::App;
use crate::cluster::power;
use crate::contract::{BatchOutcome, BatchPreview, InstanceBatch, InstanceRequest};
use crate::error::AppError;
use crate::ssh::default_login;

const BATCH_SIZE_MAX: u32 = 100;

/// Maximum length of a group name's prefix, so that it is still a valid label with a dash and an id suffix
/// appended.
const GROUP_PREFIX_MAX: usize = 40;

/// Returns the host on which each instance would be placed.
pub(crate) async fn preview(app: &App, batch: &InstanceBatch) -> Result<BatchPreview, AppError> {
    validate(batch)?;

    match plan_batch(app, batch, &common_request(batch)).await? {
        Ok(planned) => {
            let hosts = planned.iter().map(|instance| app.host_of_agent(instance.host));
            Ok(BatchPreview::Placed {
                hosts: hosts.collect::<Result<_, _>>()?,
            })
        }
        Err(PlanError::NoRoomForAll(failure)) => Ok(BatchPreview::Refused { failure: *failure }),
        Err(PlanError::PortRepeated { port }) => Ok(BatchPreview::PortRepeated { port }),
        Err(error) => Err(error.into()),
    }
}

/// Creates and starts all instances of a batch, or none.
///
/// Idempotent for the same ids: an existing instance stays on its host and is not created again.
pub(crate) async fn create(
    app: &App,
    context: &RequestContext,
    batch: &InstanceBatch,
) -> Result<BatchOutcome, AppError> {
    validate(batch)?;
    let running = app.batches().begin(batch.ids[0])?;

    let request = default_login::apply(app, &common_request(batch)).await?;
    let planned = match plan_batch(app, batch, &request).await? {
        Ok(planned) => planned,
        Err(PlanError::NoRoomForAll(failure)) => return Ok(BatchOutcome::Refused { failure: *failure }),
        Err(error) => return Err(error.into()),
    };
    for instance in &planned {
        power::ensure_awake(app, app.host_of_agent(instance.host)?).await?;
        app.recorder().track_request(instance.id, context.request_id());
    }

    // Each attempt is a batch of its own, or the agent would only repeat how the first one has ended.
    let ended = running
        .submit(app, context, Uuid::now_v7(), &all_or_none(&planned, true))
        .await?;
    if let Some(rolled_back) = describe_rollback(app, &planned, &ended) {
        return Ok(rolled_back);
    }

    let mut instances = Vec::with_capacity(planned.len());
    for instance in &planned {
        instances.push(fetch_created(app, context, instance).await?);
    }
    Ok(BatchOutcome::Created { instances })
}

/// The search is bounded, but takes too long for a thread of the runtime.
async fn plan_batch(
    app: &App,
    batch: &InstanceBatch,
    request: &InstanceRequest,
) -> Result<Result<Vec<PlannedInstance>, PlanError>, AppError> {
    let instances = batch.ids.iter().enumerate().map(|(index, id)| {
        let note = batch.notes.get(index).map(|note| note.trim().to_owned());
        NewInstance {
            id: *id,
            name: batch.names.get(index).cloned(),
            note: note.filter(|note| !note.is_empty()),
        }
    });
    let new = new_instances(app, &request.spec, &request.name_prefix, instances.collect()).await?;

    let survey = survey(app);
    Ok(tokio::task::spawn_blocking(move || plan(&survey, &new)).await?)
}

/// Returns the outcome of a batch that has not succeeded.
fn describe_rollback(
    app: &App,
    planned: &[PlannedInstance],
    ended: &[BatchStepStatus],
) -> Option<BatchOutcome> {
    let error = pool_ops::batch::outcome(ended).err()?;
    let in_state = |state| {
        let steps = planned.iter().zip(ended);
        steps.filter_map(move |(instance, status)| (status.state == state).then_some(instance))
    };

    let refused = in_state(TaskState::Failed).next().or(planned.first())?;
    let host = app
        .host_of_agent(refused.host)
        .ok()
        .and_then(|host| app.host_name(host));
    Some(BatchOutcome::RolledBack {
        host: host.unwrap_or_default(),
        error,
        undeleted: in_state(TaskState::Succeeded)
            .map(|instance| instance.spec.name.clone())
            .collect(),
    })
}

/// Returns a new instance, and adds it to the pool view if its event has not arrived yet.
async fn fetch_created(
    app: &App,
    context: &RequestContext,
    planned: &PlannedInstance,
) -> Result<Instance, AppError> {
    if let Some(known) = app
        .pool()
        .read(|view| Some(view.instance(planned.id)?.instance.clone()))
    {
        return Ok(known);
    }

    let host = app.host_of_agent(planned.host)?;
    let instance = app.call(host, async |agent| agent.instance(context, planned.id).await);
    let instance = instance.await?;
    app.add_created_instance(host, &instance).await;
    Ok(instance)
}

fn validate(batch: &InstanceBatch) -> Result<(), AppError> {
    let count = u32::try_from(batch.ids.len()).unwrap_or(u32::MAX);
    if !(1..=BATCH_SIZE_MAX).contains(&count) {
        return Err(AppError::OutOfRange {
            field: "ids",
            value: count,
            min: 1,
            max: BATCH_SIZE_MAX,
        });
    }
    let unique: HashSet<&Uuid> = batch.ids.iter().collect();
    if unique.len() < batch.ids.len() {
        return Err(AppError::InvalidText {
            field: "ids",
            rule: "must all differ",
        });
    }
    let unique: HashSet<&String> = batch.names.iter().filter(|name| !name.is_empty()).collect();
    let has_one_name_per_id = batch.names.len() == batch.ids.len() && unique.len() == batch.names.len();
    if !batch.names.is_empty() && !has_one_name_per_id {
        return Err(AppError::InvalidText {
            field: "names",
            rule: "must be one for each id, and all differ",
        });
    }
    if !batch.notes.is_empty() && batch.notes.len() != batch.ids.len() {
        return Err(AppError::InvalidText {
            field: "notes",
            rule: "must be one for each id",
        });
    }
    Ok(())
}

/// Returns the request shared by all instances: its name becomes the prefix for numbered names, and
/// anti-affinity becomes a group rule.
fn common_request(batch: &InstanceBatch) -> InstanceRequest {
    let mut request = batch.request.clone();
    if let Some(name) = request.name().map(str::to_owned) {
        request.name_prefix = name;
        request.spec.name.clear();
    }
    if batch.anti_affinity {
        let group = request
            .spec
            .placement
            .group
            .get_or_insert_with(|| group_name(&request.name_prefix, batch))
            .clone();
        request.spec.placement.affinities.push(Affinity {
            kind: AffinityKind::Apart,
            target: AffinityTarget::Group { name: group },
            hard: true,
        });
    }
    request
}

/// Returns a group name unique to the batch. It is derived from the ids, so that a retry sends an identical
/// request.
fn group_name(prefix: &str, batch: &InstanceBatch) -> String {
    let digits = batch
        .ids
        .first()
        .map(|id| id.simple().to_string())
        .unwrap_or_default();
    let prefix: String = prefix.chars().take(GROUP_PREFIX_MAX).collect();
    format!("{prefix}-{}", digits.get(24..).unwrap_or_default())
}
