//! Instance creation and lifecycle commands. Chooses the name and host of a new instance, and retries if the
//! connection fails or another client takes them first.

pub(crate) mod batch;
pub(crate) mod compose_apps;
pub(crate) mod export;
pub(crate) mod hardware;
pub(crate) mod migration;
pub(crate) mod names;
pub(crate) mod pending_creates;
pub(crate) mod recycle_bin;
pub(crate) mod scheduling;
pub(crate) mod snapshots;
#[doc(hidden)]
pub mod update;

use std::time::Duration;

use api::client::{ClientError, RequestContext};
use api::{CreateInstance, ErrorCode, Instance, InstanceSpec, StopInstance};
use planner::Refusal;
use planner::placement::{self, PlacementPreview, PlacementRequest, Policy};
use planner::plans::request::placement_preview;
use planner::state::RequestSpec;
use uuid::Uuid;

use crate::app::App;
use crate::clock;
use crate::cluster::power;
use crate::contract::{InstanceAction, InstanceRequest};
use crate::error::AppError;
use crate::instances::pending_creates::PendingCreate;
use crate::pool::{HistoryDepth, LivePoolView, split_numbered_name};
use crate::ssh::default_login;

/// Attempts to send a create request to one host if the connection fails.
const SEND_ATTEMPTS_MAX: u32 = 3;

/// Attempts to choose a name and host if other clients take them first.
const PLACEMENT_ATTEMPTS_MAX: u32 = 8;

/// Time for which a retry waits for the host to reconnect.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(5);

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

/// Returns the placement policy from the user's settings.
pub(crate) async fn placement_policy(app: &App) -> Result<Policy, AppError> {
    Ok(crate::cluster::shared_records::settings(app)
        .await?
        .placement
        .into())
}

pub(crate) fn spec_with_name(request: &InstanceRequest, name: String) -> InstanceSpec {
    InstanceSpec {
        name,
        ..request.spec.clone()
    }
}

/// Returns `prefix-N`, where N is one more than both `highest_used` and the highest number with that prefix
/// in `taken`.
pub fn next_name<'a>(prefix: &str, highest_used: u32, taken: impl Iterator<Item = &'a str>) -> String {
    let numbers =
        taken.filter_map(|name| split_numbered_name(name).filter(|(name_prefix, _)| *name_prefix == prefix));
    let highest = numbers
        .map(|(_, number)| number)
        .max()
        .unwrap_or(0)
        .max(highest_used);
    format!("{prefix}-{}", highest.saturating_add(1))
}

/// Names and hosts that were chosen but then rejected, because another client took the name or the capacity
/// first.
#[derive(Debug, Default)]
struct Conflicts {
    names: Vec<String>,
    hosts: Vec<Uuid>,
}

/// Creates and starts an instance on `host`, or on the best host if none is given.
///
/// Idempotent for the same id, even if the first attempt got no response, because the chosen name and host
/// are remembered. The hosts have the final say: if one rejects an automatically chosen name or host because
/// another client was faster, the next candidate is tried. After a request without a response no other host
/// is tried, because that could create a duplicate.
pub(crate) async fn create(
    app: &App,
    context: &RequestContext,
    id: Uuid,
    host: Option<Uuid>,
    request: &InstanceRequest,
) -> Result<Instance, AppError> {
    let request = &default_login::apply(app, request).await?;
    let policy = placement_policy(app).await?;
    let mut conflicts = Conflicts::default();
    let mut attempts = 0;
    loop {
        attempts += 1;
        let pending = app
            .pending_creates()
            .get_or_choose(id, request, host, |reserved_names| {
                choose_name_and_host(app, id, host, request, &policy, reserved_names, &conflicts)
            })?;
        app.recorder().track_request(id, context.request_id());
        let error = match send_create(app, context, &pending).await {
            Ok(instance) => {
                app.add_created_instance(pending.host, &instance).await;
                app.pending_creates().remove(id);
                return Ok(instance);
            }
            Err(error) => error,
        };
        let AppError::Agent {
            err: ClientError::Refused { error: refusal, .. },
            ..
        } = &error
        else {
            return Err(error);
        };
        app.pending_creates().remove(id);
        match refusal.code {
            ErrorCode::NameTaken if request.name().is_none() => conflicts.names.push(pending.spec.name),
            ErrorCode::InsufficientMemory | ErrorCode::InsufficientDisk if host.is_none() => {
                conflicts.hosts.push(pending.host);
            }
            _ => return Err(error),
        }
        if attempts == PLACEMENT_ATTEMPTS_MAX {
            return Err(error);
        }
    }
}

/// Chooses the name and the host, unless the user specified them.
fn choose_name_and_host(
    app: &App,
    id: Uuid,
    host: Option<Uuid>,
    request: &InstanceRequest,
    policy: &Policy,
    reserved_names: &[&str],
    conflicts: &Conflicts,
) -> Result<PendingCreate, AppError> {
    app.pool().read(|view| {
        // An existing instance with this id was created by an earlier attempt of the same request.
        let existing = view.instance(id);
        let chosen_host = match (host, existing) {
            (Some(host), Some(_)) => host,
            (Some(host), None) => {
                check_pool_rules(view, id, request, host)?;
                host
            }
            (None, Some(placed)) => placed.host,
            (None, None) => best_host(view, id, request, policy, &conflicts.hosts)?,
        };
        let name = match (request.name(), existing) {
            (Some(name), _) => name.to_owned(),
            (None, Some(placed)) => placed.instance.spec.name.clone(),
            (None, None) => {
                let taken = view.instance_names().chain(reserved_names.iter().copied());
                next_name(
                    &request.name_prefix,
                    view.highest_name_suffix(&request.name_prefix),
                    taken.chain(conflicts.names.iter().map(String::as_str)),
                )
            }
        };
        Ok(PendingCreate {
            id,
            host: chosen_host,
            spec: spec_with_name(request, name),
            request: request.clone(),
            requested_host: host,
        })
    })
}

/// Checks the pool-level placement rules, which a host cannot enforce itself. Capacity is not checked: a host
/// that the user selected decides that.
fn check_pool_rules(
    view: &LivePoolView,
    id: Uuid,
    request: &InstanceRequest,
    host: Uuid,
) -> Result<(), AppError> {
    let (pool, requirements) = placement_input(view, request)?;
    let placement_request = PlacementRequest::new(&pool, &requirements).with_id(id);
    let Some(index) = pool.host_by_id(host) else {
        return Err(AppError::UnknownHost { id: host });
    };
    let violation = placement::collect_refusals(&placement_request.on(index))
        .into_iter()
        .find(is_pool_rule);
    match violation {
        None => Ok(()),
        Some(rule) => Err(AppError::NoHostFits {
            refusals: vec![(pool.host(index).name.to_string(), rule)],
        }),
    }
}

/// Returns whether a refusal comes from a pool-level rule, which the host itself would not enforce.
fn is_pool_rule(refusal: &Refusal) -> bool {
    match refusal {
        Refusal::Draining
        | Refusal::PinnedElsewhere { .. }
        | Refusal::WrongHardware { .. }
        | Refusal::FeatureMissing { .. }
        | Refusal::TagMissing { .. }
        | Refusal::TagForbidden { .. }
        | Refusal::SiteWrong { .. }
        | Refusal::SiteForbidden { .. }
        | Refusal::NotTogether { .. }
        | Refusal::NotApart { .. }
        | Refusal::BreaksRecovery { .. } => true,
        Refusal::Unreachable
        | Refusal::Asleep
        | Refusal::NetworkBlocked { .. }
        | Refusal::InsufficientMemory { .. }
        | Refusal::InsufficientDisk { .. }
        | Refusal::StorageFull { .. }
        | Refusal::StorageMissing { .. }
        | Refusal::TooManyVcpus { .. }
        | Refusal::TooManyVcpusPromised { .. }
        | Refusal::TooBusy { .. }
        | Refusal::InsufficientDevices { .. }
        | Refusal::ImageMissing { .. }
        | Refusal::ImageCorrupt { .. }
        | Refusal::NameTaken { .. }
        | Refusal::NoEngine { .. } => false,
    }
}

fn placement_input(
    view: &LivePoolView,
    request: &InstanceRequest,
) -> Result<(planner::Pool, RequestSpec), AppError> {
    let inventory = view.inventory(clock::now(), HistoryDepth::LastHour);
    let mut pool = scheduling::planner_pool(&inventory)?;
    let needs = api::planner_input::needs_of(&request.spec, &view.host_ids_by_agent());
    let requirements = pool.resolve(&needs);
    Ok((pool, requirements))
}

/// Returns the best host that is not in `excluded`.
fn best_host(
    view: &LivePoolView,
    id: Uuid,
    request: &InstanceRequest,
    policy: &Policy,
    excluded: &[Uuid],
) -> Result<Uuid, AppError> {
    let (pool, requirements) = placement_input(view, request)?;
    let placement_request = PlacementRequest::new(&pool, &requirements).with_id(id);
    let found = placement::best_hosts(&placement_request, policy, excluded.len() + 1)
        .into_iter()
        .map(|host| pool.host(host).id)
        .find(|host| !excluded.contains(host));
    found.ok_or_else(|| AppError::NoHostFits {
        refusals: pool
            .hosts()
            .filter_map(|(host, host_state)| {
                let first = placement::collect_refusals(&placement_request.on(host))
                    .into_iter()
                    .next()?;
                Some((host_state.name.to_string(), first))
            })
            .collect(),
    })
}

/// Sends the create request, retrying if the connection fails. The request is idempotent.
async fn send_create(
    app: &App,
    context: &RequestContext,
    pending: &PendingCreate,
) -> Result<Instance, AppError> {
    let request = CreateInstance {
        generation: 1,
        spec: pending.spec.clone(),
        start: true,
    };
    power::ensure_awake(app, pending.host).await?;
    names::ensure_name_is_free(app, context, pending.host, Some(pending.id), &pending.spec.name).await?;
    hardware::ensure_driver_cd(app, context, pending.host, pending.spec.hardware()).await?;
    let mut attempts = 0;
    loop {
        attempts += 1;
        let wait = if attempts == 1 {
            Duration::ZERO
        } else {
            RECONNECT_TIMEOUT
        };
        let client = app.hosts().client_within(pending.host, wait).await?;
        match client.create(context, pending.id, &request).await {
            Err(error) if error.is_connection_error() && attempts < SEND_ATTEMPTS_MAX => {
                tracing::info!(instance = %pending.id, attempts, %error, "retrying create request");
            }
            result => return result.map_err(|err| app.agent_error(pending.host, err)),
        }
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
