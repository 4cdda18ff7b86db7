//! Services: what the window asks for goes to a machine, which tells the others.

use api::client::{Client, ClientError, RequestContext};
use api::{BusyHours, Service, ServiceRent, ServiceScale, ServiceSpec, SetService};
use uuid::Uuid;

use crate::app::App;
use crate::contract::MemberChange;
use crate::error::AppError;
use crate::own_login::own_time_zone;

/// Makes one.
pub(crate) async fn set(
    app: &App,
    context: &RequestContext,
    machine: Uuid,
    service: Uuid,
    spec: ServiceSpec,
) -> Result<(), AppError> {
    let client = app.machines().client(machine)?;
    let asked = SetService { generation: 1, spec };
    let set = client.set_service(context, service, &asked).await;
    set.map(drop).map_err(|err| app.agent_error(machine, err))
}

/// Changes how many members it has.
pub(crate) async fn scale(
    app: &App,
    context: &RequestContext,
    machine: Uuid,
    service: Uuid,
    scale: ServiceScale,
) -> Result<(), AppError> {
    let client = app.machines().client(machine)?;
    let scaled = client.scale_service(context, service, scale).await;
    scaled.map(drop).map_err(|err| app.agent_error(machine, err))
}

/// Has it have more members at certain hours, by this desktop's clock where nothing else is said.
pub(crate) async fn set_hours(
    app: &App,
    context: &RequestContext,
    machine: Uuid,
    service: Uuid,
    hours: Vec<BusyHours>,
) -> Result<(), AppError> {
    change(app, context, machine, service, |held| {
        let here = |hours: BusyHours| BusyHours {
            time_zone: hours.time_zone.clone().or_else(own_time_zone),
            ..hours
        };
        ServiceSpec {
            hours: hours.into_iter().map(here).collect(),
            ..held.spec
        }
    })
    .await
}

/// Says what its members cost on rented machines, and may; or that none costs anything.
pub(crate) async fn set_rent(
    app: &App,
    context: &RequestContext,
    machine: Uuid,
    service: Uuid,
    rent: Option<ServiceRent>,
) -> Result<(), AppError> {
    change(app, context, machine, service, |held| ServiceSpec {
        rent,
        ..held.spec
    })
    .await
}

/// Has it speak TLS with a certificate, or plainly.
pub(crate) async fn set_certificate(
    app: &App,
    context: &RequestContext,
    machine: Uuid,
    service: Uuid,
    certificate: Option<String>,
) -> Result<(), AppError> {
    change(app, context, machine, service, |held| ServiceSpec {
        certificate,
        ..held.spec
    })
    .await
}

/// Has its members be something else from now on.
pub(crate) async fn roll_out(
    app: &App,
    context: &RequestContext,
    machine: Uuid,
    service: Uuid,
    member: MemberChange,
) -> Result<(), AppError> {
    change(app, context, machine, service, |held| {
        let MemberChange {
            image,
            vcpus,
            memory_mib,
        } = member;
        let mut spec = held.spec;
        (spec.member.image, spec.member.vcpus, spec.member.memory_mib) = (image, vcpus, memory_mib);
        spec
    })
    .await
}

/// Has them be what they were before that. Where nothing is known of that, they stay as they are.
pub(crate) async fn roll_back(
    app: &App,
    context: &RequestContext,
    machine: Uuid,
    service: Uuid,
) -> Result<(), AppError> {
    change(app, context, machine, service, |held| {
        let mut spec = held.spec;
        if let Some(before) = held.before {
            spec.member = before.member;
        }
        spec
    })
    .await
}

async fn change(
    app: &App,
    context: &RequestContext,
    machine: Uuid,
    id: Uuid,
    next: impl FnOnce(Service) -> ServiceSpec,
) -> Result<(), AppError> {
    let client = app.machines().client(machine)?;
    let changed = change_by(&client, context, id, next).await;
    changed.map_err(|err| app.agent_error(machine, err))
}

async fn change_by(
    client: &Client,
    context: &RequestContext,
    id: Uuid,
    next: impl FnOnce(Service) -> ServiceSpec,
) -> Result<(), ClientError> {
    let held = client
        .services(context)
        .await?
        .into_iter()
        .find(|held| held.id == id);
    // Ended by somebody else meanwhile: there is nothing left to change.
    let Some(held) = held else { return Ok(()) };
    let generation = held.generation.saturating_add(1);
    let spec = next(held);
    client
        .set_service(context, id, &SetService { generation, spec })
        .await
        .map(drop)
}

/// Ends it.
pub(crate) async fn end(
    app: &App,
    context: &RequestContext,
    machine: Uuid,
    service: Uuid,
) -> Result<(), AppError> {
    let client = app.machines().client(machine)?;
    let ended = client.end_service(context, service).await;
    ended.map_err(|err| app.agent_error(machine, err))
}
