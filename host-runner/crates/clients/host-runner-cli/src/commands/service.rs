//! `service`: lists, creates, changes and deletes the pool's services.

use std::process::ExitCode;
use std::time::Duration;

use api::{ErrorCode, Service, ServiceSpec, ServiceState};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::client::{AgentClient, RequestError};
use super::lookup::find_by_name_or_id;
use super::output::print_json;
use super::table::{Align, Table};
use super::wait::Waiter;
use super::{CommandError, print_notice, refusal, service_change, text_file};
use crate::args::{CommonArgs, ServiceApplyArgs, ServiceCommand, ServiceListArgs, ServiceNameArgs};

/// Size limit for a service or stack file. It leaves space for embedded user-data.
pub(super) const FILE_BYTES_MAX: u64 = 1 << 20;
/// How long a query waits for the host's status to reflect a change to the services.
const STATUS_LAG_MAX: Duration = Duration::from_secs(10);
const STATUS_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Runs a `service` subcommand.
pub async fn run(common: &CommonArgs, command: ServiceCommand) -> Result<ExitCode, CommandError> {
    match command {
        ServiceCommand::List(args) => return list(common, args).await,
        ServiceCommand::Show { service, output } => Box::pin(show(common, &service, output.json)).await?,
        ServiceCommand::Export(args) => print_json(&locate(common, &args).await?.1.spec)?,
        ServiceCommand::Apply(args) => Box::pin(apply(common, args)).await?,
        ServiceCommand::Create(args) => Box::pin(service_change::create(common, args)).await?,
        ServiceCommand::Scale { service, scale, wait } => {
            let (agent, service) = locate(common, &service).await?;
            Box::pin(service_change::scale(&agent, &service, &scale, wait)).await?;
        }
        ServiceCommand::Update(args) => {
            let (agent, service) = locate(common, &args.service).await?;
            let mut spec = service.spec.clone();
            if let Some(image) = &args.image {
                // A host would otherwise use whichever version of the tag it has.
                for host in agent
                    .hosts()
                    .iter()
                    .filter(|_| api::is_pullable_image(image) && *image == spec.member.image)
                {
                    Box::pin(super::image::pull(host, image, Waiter::new(None))).await?;
                }
                spec.member.set_image(image);
            }
            if args.disposable_volumes {
                spec.disposable_volumes = Some(true);
            }
            spec.public = args.access.requested().or(spec.public);
            spec.member.vcpus = args.vcpus.unwrap_or(spec.member.vcpus);
            spec.member.memory_mib = args.memory.unwrap_or(spec.member.memory_mib);
            super::container_settings::ContainerChange::read(*args.container)?.apply(&mut spec.member);

            // The same name may stand for a newer version by now.
            let waiter = Waiter::if_requested(args.wait);
            if args.image.is_some() && spec == service.spec {
                Box::pin(service_change::roll_out(&agent, &service, waiter)).await?;
            } else {
                Box::pin(service_change::set(&agent, Some(&service), spec, waiter)).await?;
            }
        }
        ServiceCommand::Rollback { service, wait } => {
            let (agent, service) = locate(common, &service).await?;
            let mut spec = service.spec.clone();
            let Some(previous) = service.previous_member() else {
                let message = match service.before {
                    None => format!("service {} has no update to roll back", spec.name),
                    Some(_) => format!(
                        "the last update of {} replaced its image under the same name; add the earlier version, and update to that",
                        spec.name
                    ),
                };
                return Err(refusal(ErrorCode::WrongState, message).into());
            };
            spec.member = previous.clone();
            let waiter = Waiter::if_requested(wait);
            Box::pin(service_change::set(&agent, Some(&service), spec, waiter)).await?;
        }
        ServiceCommand::Tls {
            service, certificate, ..
        } => {
            let certificate = certificate.map(|path| text_file::read(&path, FILE_BYTES_MAX));
            let (agent, service) = locate(common, &service).await?;
            Box::pin(set_tls(&agent, &service, certificate.transpose()?)).await?;
        }
        ServiceCommand::Wait { service, limit } => {
            let (agent, service) = locate(common, &service).await?;
            let waiter = Waiter::new(limit.timeout);
            Box::pin(service_change::wait_until_healthy(&agent, &service, &waiter)).await?;
        }
        ServiceCommand::Delete(args) => Box::pin(delete(common, &args)).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn set_tls(
    agent: &AgentClient,
    service: &Service,
    certificate: Option<String>,
) -> Result<(), RequestError> {
    let is_disabling = certificate.is_none();
    if !is_disabling || service.spec.certificate.is_some() {
        let spec = ServiceSpec {
            certificate,
            ..service.spec.clone()
        };
        service_change::set(agent, Some(service), spec, None).await?;
    }

    // The spec does not show a certificate that was uploaded or ordered.
    if is_disabling {
        let removed = agent.client.remove_certificate(&agent.context, service.id).await;
        removed.map_err(|err| agent.wrap_error(err))?;
        print_notice(&format!("service {} has no certificate", service.spec.name));
    }
    Ok(())
}

async fn locate(common: &CommonArgs, args: &ServiceNameArgs) -> Result<(AgentClient, Service), CommandError> {
    let agent = Box::pin(AgentClient::connect(common, &args.target)).await?;
    let services = agent.services().await?;
    let candidates = (services.iter()).map(|service| (service.id, service.spec.name.as_str(), service));
    let found = find_by_name_or_id("service", "in this pool", candidates, &args.name);
    Ok((agent, found.map_err(RequestError::Name)?.clone()))
}

async fn show(common: &CommonArgs, args: &ServiceNameArgs, is_json: bool) -> Result<(), CommandError> {
    let (agent, service) = locate(common, args).await?;
    let mut states = agent.current_service_states().await?.into_iter();
    let Some(state) = states.find(|state| state.id == service.id) else {
        let message = format!(
            "the host has no status of service {} yet; try again",
            service.spec.name
        );
        return Err(refusal(ErrorCode::WrongState, message).into());
    };
    if is_json {
        return print_json(&state);
    }
    let mut members = Table::new(0, &[Align::Left; 3]);
    members.row(["MEMBER", "HOST", "STATE"]);
    for member in &state.members {
        let health = if member.answers { "healthy" } else { "unhealthy" };
        let revision = if member.outdated { ", outdated" } else { "" };
        let host = agent.name_of(member.machine);
        members.row([member.name.clone(), host, format!("{health}{revision}")]);
    }
    let (min, max) = (state.scale.members_min, state.scale.members_max);
    let summary = format_table(&[state]);
    Ok(super::print(&format!(
        "{summary}\nScales from {min} to {max} members.\n\n{members}"
    ))?)
}

async fn list(common: &CommonArgs, args: ServiceListArgs) -> Result<ExitCode, CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    let services = agent.current_service_states().await?;
    if args.json {
        super::print(&serde_json::to_string_pretty(&services)?)?;
    } else if services.is_empty() {
        super::print("no services; create one with `millpondctl service create`")?;
    } else {
        super::print(&format_table(&services))?;
    }
    Ok(ExitCode::SUCCESS)
}

fn format_table(services: &[ServiceState]) -> String {
    let mut table = Table::new(0, &[Align::Left, Align::Right, Align::Left, Align::Left]);
    table.row(["NAME", "PORT", "HEALTHY MEMBERS", ""]);
    for service in services {
        let healthy = service.members.iter().filter(|member| member.answers).count();
        table.row([
            service.name.clone(),
            match service.port {
                Some(port) if service.public => format!("{port} (Internet)"),
                Some(port) => port.to_string(),
                None => "-".to_owned(),
            },
            format!("{healthy} of {}", service.members.len()),
            status_note(service).unwrap_or_default(),
        ]);
    }
    table.to_string()
}

/// Returns the most relevant status of a service: a problem or rollback, the roles it waits for, or its
/// primary.
fn status_note(service: &ServiceState) -> Option<String> {
    if let Some(problem) = service.problem.as_ref().or(service.went_back.as_ref()) {
        return Some(problem.message.clone());
    }
    if let Some(role) = service.role.as_ref().filter(|role| !role.waits_for.is_empty()) {
        return Some(format!("waiting for {}", role.waits_for.join(", ")));
    }
    let primary = (service.members.iter()).find(|member| member.is_primary == Some(true))?;
    Some(format!("{} is the primary", primary.name))
}

async fn apply(common: &CommonArgs, args: ServiceApplyArgs) -> Result<(), CommandError> {
    let text = text_file::read(&args.file, FILE_BYTES_MAX).map_err(RequestError::File)?;
    let mut spec: ServiceSpec =
        input::json::from_str(&text).map_err(|error| RequestError::InvalidService(Box::new(error)))?;
    // A misspelled setting falls back to its default. Refusing it would break files that earlier releases accept.
    if let Err(error) = api::strict::from_slice::<ServiceSpec>(text.as_bytes()) {
        print_notice(&format!("warning: ignoring part of the definition: {error}"));
    }
    let agent = AgentClient::connect(common, &args.target).await?;
    let services = agent.services().await?;
    let existing = services.iter().find(|existing| existing.spec.name == spec.name);

    if let Some(existing) = existing {
        let edited = edit_with_file(&existing.spec, &text)?;
        for member in kept_members(&json!(edited), &json!(spec)) {
            print_notice(&format!(
                "{} keeps its `{member}`, which the file omits; `null` removes it",
                spec.name
            ));
        }
        spec = edited;
    }
    service_change::set(&agent, existing, spec, Waiter::if_requested(args.wait)).await?;
    Ok(())
}

/// Applies a definition to a stored service, as the agent applies an edit.
fn edit_with_file(stored: &ServiceSpec, text: &str) -> Result<ServiceSpec, RequestError> {
    let invalid = |error: input::json::JsonError| RequestError::InvalidService(Box::new(error));

    let changes = input::json::from_str(text).map_err(invalid)?;
    let merged = api::edit::merge(stored.clone(), changes);
    let merged = merged.map_err(|error| RequestError::InvalidService(Box::new(error)))?;
    input::json::from_str(&merged.to_string()).map_err(invalid)
}

/// Returns the paths of the members that `edited` has, and that differ in the definition `alone`.
fn kept_members(edited: &Value, alone: &Value) -> Vec<String> {
    let mut kept = Vec::new();
    for (name, member) in edited.as_object().into_iter().flatten() {
        let other = &alone[name];
        if member.is_object() && other.is_object() {
            let nested = kept_members(member, other).into_iter();
            kept.extend(nested.map(|path| format!("{name}.{path}")));
        } else if member != other {
            kept.push(name.clone());
        }
    }
    kept
}

async fn delete(common: &CommonArgs, args: &ServiceNameArgs) -> Result<(), CommandError> {
    let (agent, service) = locate(common, args).await?;
    let result = agent.client.delete_service(&agent.context, service.id).await;
    result.map_err(|err| agent.wrap_error(err))?;
    print_notice(&format!(
        "deleted service {}; its members are being removed",
        service.spec.name
    ));
    Ok(())
}

impl AgentClient {
    pub(super) async fn services(&self) -> Result<Vec<Service>, RequestError> {
        let services = self.client.services(&self.context).await;
        services.map_err(|err| self.wrap_error(err))
    }

    /// Returns the host's status of all services. The status lags behind their definitions, so this gives it time
    /// to show what the previous command has created, scaled or deleted.
    pub(super) async fn current_service_states(&self) -> Result<Vec<ServiceState>, RequestError> {
        let deadline = Instant::now() + STATUS_LAG_MAX;
        loop {
            let services = self.services().await?;
            let states = self.fetch_info().await?.services;
            let has_state = |service: &Service| {
                (states.iter()).any(|state| state.id == service.id && state.scale == service.spec.scale)
            };
            let is_current = services.len() == states.len() && services.iter().all(has_state);
            if is_current || Instant::now() >= deadline {
                return Ok(states);
            }
            tokio::time::sleep(STATUS_POLL_INTERVAL).await;
        }
    }

    /// Returns the host's status of a service, which appears shortly after the service is created.
    pub(super) async fn service_state(
        &self,
        service: &Service,
    ) -> Result<Option<ServiceState>, RequestError> {
        let host = self.client.host(&self.context).await;
        let mut states = host.map_err(|err| self.wrap_error(err))?.services.into_iter();
        Ok(states.find(|state| state.id == service.id))
    }
}
