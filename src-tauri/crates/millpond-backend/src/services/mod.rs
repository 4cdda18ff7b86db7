//! Service commands. Each is sent to one host, which propagates the change to the others.

pub(crate) mod stacks;

use api::client::{Client, ClientError, RequestContext};
use api::{ScalingSchedule, Service, ServiceBudget, ServiceSpec, SetService};
use uuid::Uuid;

use crate::app::App;
use crate::contract::MemberUpdate;
use crate::error::AppError;
use crate::ssh::default_login::local_time_zone;

/// Creates a service.
pub(crate) async fn create(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    service: Uuid,
    mut spec: ServiceSpec,
) -> Result<(), AppError> {
    spec.member.clear_identity();
    let client = app.hosts().client(host)?;
    let request = SetService { generation: 1, spec };
    let result = client.set_service(context, service, &request).await;
    result.map(drop).map_err(|err| app.agent_error(host, err))
}

/// Sets the schedules for scheduled scaling. A schedule without a time zone gets this computer's.
pub(crate) async fn set_schedules(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    service: Uuid,
    schedule: Vec<ScalingSchedule>,
) -> Result<(), AppError> {
    update(app, context, host, service, |current| {
        let with_time_zone = |schedule: ScalingSchedule| ScalingSchedule {
            time_zone: schedule.time_zone.clone().or_else(local_time_zone),
            ..schedule
        };
        ServiceSpec {
            hours: schedule.into_iter().map(with_time_zone).collect(),
            ..current.spec
        }
    })
    .await
}

/// Returns the path of the service's HTTP health check, or `None` if it only checks the TCP port.
pub(crate) async fn check_path(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    service: Uuid,
) -> Result<Option<String>, AppError> {
    let services = app
        .call(host, async |agent: Client| agent.services(context).await)
        .await?;

    let found = services.into_iter().find(|current| current.id == service);
    Ok(found.and_then(|current| current.spec.check_path))
}

/// Sets the path of the service's HTTP health check. Without one, the check has no port of its own either.
pub(crate) async fn set_check_path(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    service: Uuid,
    path: Option<String>,
) -> Result<(), AppError> {
    update(app, context, host, service, |current| ServiceSpec {
        check_port: current.spec.check_port.filter(|_| path.is_some()),
        check_path: path,
        ..current.spec
    })
    .await
}

/// Sets whether the service's port admits clients on the Internet.
pub(crate) async fn set_public(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    service: Uuid,
    public: bool,
) -> Result<(), AppError> {
    update(app, context, host, service, |current| ServiceSpec {
        public: Some(public),
        ..current.spec
    })
    .await
}

/// Sets or clears the prices and cost limit for members on rented hosts.
pub(crate) async fn set_budget(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    service: Uuid,
    budget: Option<ServiceBudget>,
) -> Result<(), AppError> {
    update(app, context, host, service, |current| ServiceSpec {
        rent: budget,
        ..current.spec
    })
    .await
}

/// Rolls out a new image or size to the service's members, or else the current version of the same image.
pub(crate) async fn roll_out(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    service: Uuid,
    change: MemberUpdate,
) -> Result<(), AppError> {
    let mut is_unchanged = false;
    update(app, context, host, service, |current| {
        let before = current.spec.member.clone();
        let MemberUpdate {
            image,
            vcpus,
            memory_mib,
            disposable_volumes,
        } = change;
        let mut spec = current.spec;
        spec.disposable_volumes = disposable_volumes.or(spec.disposable_volumes);
        (spec.member.image, spec.member.vcpus, spec.member.memory_mib) = (image, vcpus, memory_mib);
        is_unchanged = spec.member == before;
        spec
    })
    .await?;

    if !is_unchanged {
        return Ok(());
    }
    let start = async |agent: Client| agent.roll_out_service(context, service).await;
    app.call(host, start).await.map(drop)
}

/// Reverts the members to their configuration before the last rollout. Leaves them unchanged if none is
/// recorded.
pub(crate) async fn roll_back(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    service: Uuid,
) -> Result<(), AppError> {
    update(app, context, host, service, |current| {
        let mut spec = current.spec;
        if let Some(previous) = current.before {
            spec.member = previous.member;
        }
        spec
    })
    .await
}

async fn update(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    id: Uuid,
    make_spec: impl FnOnce(Service) -> ServiceSpec,
) -> Result<(), AppError> {
    let client = app.hosts().client(host)?;
    let result = update_with_client(&client, context, id, make_spec).await;
    result.map_err(|err| app.agent_error(host, err))
}

async fn update_with_client(
    client: &Client,
    context: &RequestContext,
    id: Uuid,
    make_spec: impl FnOnce(Service) -> ServiceSpec,
) -> Result<(), ClientError> {
    let current = client
        .services(context)
        .await?
        .into_iter()
        .find(|current| current.id == id);
    // Another client has deleted the service, so there is nothing to update.
    let Some(current) = current else { return Ok(()) };
    let generation = current.generation.saturating_add(1);
    let spec = make_spec(current);
    client
        .set_service(context, id, &SetService { generation, spec })
        .await
        .map(drop)
}
