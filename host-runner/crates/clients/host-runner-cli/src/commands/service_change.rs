//! Creates and changes services, and waits for their members.

use std::collections::BTreeSet;

use api::{ApiError, ErrorCode, Placement, RunState, Service, ServiceScale, ServiceSpec, SetService};
use uuid::Uuid;

use super::client::{AgentClient, RequestError};
use super::formatting::pluralize;
use super::hosts::partition;
use super::output::print_json;
use super::wait::Waiter;
use super::{CommandError, print_notice, refusal};
use crate::args::{CommonArgs, ScaleArgs, ServiceCreateArgs, WaitArgs};

pub(super) async fn create(common: &CommonArgs, args: ServiceCreateArgs) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    if agent
        .services()
        .await?
        .iter()
        .any(|other| other.spec.name == args.name)
    {
        let message = format!("a service named {} already exists", args.name);
        return Err(refusal(ErrorCode::NameTaken, message).into());
    }

    let model = agent.find_instance(&args.like).await?;
    let mut member = model.instance.spec;
    // The host checks a container image for volumes, and only the model's is sure to have the image.
    let agent = if member.is_container() { model.agent } else { agent };

    // What identifies the model or ties it to its host cannot be shared by the members.
    member.name.clone_from(&args.name);
    member.ports.clear();
    (member.udp_ports, member.note, member.description) = (None, None, None);
    member.placement = Placement::default();
    member.clear_identity();
    let scale = changed_scale(ServiceScale::of(1, 1), &args.scale);
    let spec = ServiceSpec {
        port: args.port,
        public: args.public.then_some(true),
        check_path: args.check_path,
        sticky: args.sticky,
        keeps_data: args.stateful,
        disposable_volumes: args.disposable_volumes.then_some(true),
        ..ServiceSpec::new(args.name, member, args.member_port, scale)
    };
    let service = Box::pin(set(&agent, None, spec, Waiter::if_requested(args.wait))).await?;
    if args.output.json {
        print_json(&service)?;
    }
    Ok(())
}

/// Creates a service or updates `existing`, unless it already has this spec.
pub(super) async fn set(
    agent: &AgentClient,
    existing: Option<&Service>,
    spec: ServiceSpec,
    waiter: Option<Waiter>,
) -> Result<Service, RequestError> {
    let name = spec.name.clone();
    let service = if let Some(existing) = existing.filter(|existing| existing.spec == spec) {
        print_notice(&format!("service {name} is up to date"));
        existing.clone()
    } else {
        let (id, generation) = existing.map_or_else(
            || (Uuid::now_v7(), 1),
            |existing| (existing.id, existing.generation.saturating_add(1)),
        );
        let request = SetService { generation, spec };
        let service = agent.client.set_service(&agent.context, id, &request).await;
        let service = service.map_err(|err| agent.wrap_error(err))?;
        let verb = if existing.is_some() { "updated" } else { "created" };
        print_notice(&format!("{verb} service {name}"));
        if service.spec.keeps_data && existing.is_some_and(|existing| existing.revision != service.revision) {
            print_notice("its members are stateful, so the existing ones keep their image and size");
        }
        warn_of_undeclared_volume(&service.spec);
        service
    };
    if let Some(waiter) = waiter {
        Box::pin(wait_until_healthy(agent, &service, &waiter)).await?;
    }
    Ok(service)
}

/// Replaces the members if their image has a newer version.
pub(super) async fn roll_out(
    agent: &AgentClient,
    existing: &Service,
    waiter: Option<Waiter>,
) -> Result<(), RequestError> {
    let started = agent.client.roll_out_service(&agent.context, existing.id).await;
    let service = started.map_err(|err| agent.wrap_error(err))?;

    let name = &service.spec.name;
    if service.revision == existing.revision {
        print_notice(&format!("service {name} is up to date"));
    } else {
        print_notice(&format!("updated service {name}"));
    }

    match waiter {
        Some(waiter) => Box::pin(wait_until_healthy(agent, &service, &waiter))
            .await
            .map(drop),
        None => Ok(()),
    }
}

pub(super) async fn scale(
    agent: &AgentClient,
    service: &Service,
    args: &ScaleArgs,
    wait: WaitArgs,
) -> Result<(), RequestError> {
    let scale = changed_scale(service.spec.scale, args);
    let scaled = agent
        .client
        .scale_service(&agent.editing("", Some(&service.spec.scale)), service.id, scale)
        .await;
    let service = scaled.map_err(|err| agent.wrap_error(err))?;
    let (name, min, max) = (&service.spec.name, scale.members_min, scale.members_max);
    print_notice(&format!("service {name} scales from {min} to {max} members"));
    warn_of_undeclared_volume(&service.spec);
    if let Some(waiter) = Waiter::if_requested(wait) {
        Box::pin(wait_until_healthy(agent, &service, &waiter)).await?;
    }
    Ok(())
}

/// Warns of a volume in the settings of a stateless service, which release 0.3.0 accepted without a declaration.
fn warn_of_undeclared_volume(spec: &ServiceSpec) {
    if spec.keeps_data || spec.disposable_volumes == Some(true) {
        return;
    }

    let settings = spec.member.container.as_ref();
    if let Some(path) = settings.and_then(|settings| settings.volumes.keys().next()) {
        print_notice(&format!(
            "the volume {path} goes to the recycle bin with each member that is removed; create a service with --stateful to keep it"
        ));
    }
}

/// Applies the options. A limit that was not given yields to one that was.
fn changed_scale(current: ServiceScale, args: &ScaleArgs) -> ServiceScale {
    let (min, max) = (args.members.or(args.min), args.members.or(args.max));
    let target = |given: Option<u32>, current: Option<u32>| given.or(current).filter(|value| *value > 0);
    ServiceScale {
        members_min: min.unwrap_or(current.members_min.min(max.unwrap_or(u32::MAX))),
        members_max: max.unwrap_or(current.members_max.max(min.unwrap_or(0))),
        cpu_percent: target(args.cpu_percent, current.cpu_percent),
        requests_per_s: target(args.requests_per_s, current.requests_per_s),
        sleeps_after_s: args.idle_s.or(current.sleeps_after_s),
    }
}

/// Returns whether a service may have `count` members. A schedule can take a fixed-size service beyond its maximum.
fn is_permitted_size(spec: &ServiceSpec, count: usize) -> bool {
    (spec.scale.members_min as usize..=spec.scale.members_max as usize).contains(&count)
        || (spec.hours.iter()).any(|schedule| schedule.members_min as usize == count)
}

/// Waits until the service has a permitted number of members, all healthy and of its revision. Fails if it is
/// rolled back or deleted meanwhile.
pub(super) async fn wait_until_healthy(
    agent: &AgentClient,
    service: &Service,
    waiter: &Waiter,
) -> Result<(), RequestError> {
    let name = &service.spec.name;
    let mut reported = None;
    let poll = async || {
        let mut services = agent.services().await?.into_iter();
        let Some(current) = services.find(|current| current.id == service.id && !current.ended) else {
            return Err(refusal(
                ErrorCode::Cancelled,
                format!("service {name} was deleted"),
            ));
        };
        if let Some(cause) = current
            .went_back
            .filter(|_| current.generation != service.generation)
        {
            let message = format!("the update of {name} was rolled back: {}", cause.message);
            return Err(RequestError::Failed(ApiError::new(cause.code, message)));
        }
        let Some(state) = agent.service_state(service).await? else {
            return Ok(None);
        };
        if let Some(problem) = state.problem.filter(|problem| reported.as_ref() != Some(problem)) {
            print_notice(&problem.message);
            reported = Some(problem);
        }
        let count = state.members.len();
        if !is_permitted_size(&current.spec, count) || state.members.iter().any(|member| !member.answers) {
            return Ok(None);
        }
        // The members run on any host, whichever one `--on` names.
        let entry = agent.entry_host();
        let lists = entry.try_each_host(async |host| host.client.instances(&host.context).await);
        let (lists, _) = partition(lists.await?);
        let instances = lists.into_iter().flat_map(|(_, instances)| instances);
        // The status lags behind an update, so the members' own revisions decide. Stateful members keep theirs.
        let instances = instances.filter(|instance| {
            let is_current = current.spec.keeps_data || instance.spec.placement.revision == current.revision;
            is_current && instance.state == RunState::Running
        });
        let up_to_date: BTreeSet<Uuid> = instances.map(|instance| instance.id).collect();
        let is_done = state
            .members
            .iter()
            .all(|member| up_to_date.contains(&member.instance));
        Ok(is_done.then_some(count))
    };
    let count = waiter.until(&format!("the members of {name}"), poll).await?;
    print_notice(&format!(
        "service {name} has {}",
        pluralize(count, "healthy member")
    ));
    Ok(())
}

#[cfg(test)]
mod tests {
    use api::{InstanceSpec, Mib, ScalingSchedule};

    use super::*;

    #[test]
    fn scheduled_size_of_a_fixed_size_service_is_permitted() {
        let member = InstanceSpec::new("web", "tiny-linux", 1, Mib(128));
        let mut spec = ServiceSpec::new("web", member, 80, ServiceScale::of(2, 2));
        spec.hours.push(ScalingSchedule {
            days: Vec::new(),
            from: "08:00".to_owned(),
            until: "18:00".to_owned(),
            time_zone: None,
            members_min: 5,
        });
        let permitted: Vec<usize> = (0..8).filter(|count| is_permitted_size(&spec, *count)).collect();
        assert_eq!(permitted, [2, 5]);
    }

    #[test]
    fn omitted_limit_yields_to_the_given_one() {
        let limits = |min, max| {
            let args = ScaleArgs {
                min,
                max,
                ..ScaleArgs::default()
            };
            let scale = changed_scale(ServiceScale::of(2, 4), &args);
            (scale.members_min, scale.members_max)
        };
        assert_eq!(limits(Some(6), None), (6, 6));
        assert_eq!(limits(Some(0), None), (0, 4));
        assert_eq!(limits(None, Some(1)), (1, 1));
        assert_eq!(limits(Some(5), Some(3)), (5, 3), "the host refuses this");
    }
}
