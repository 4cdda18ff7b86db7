//! Chooses the names and the hosts of new instances. Performs no I/O.

use std::collections::{BTreeMap, BTreeSet};

use api::planner_input::needs_of;
use api::{ApiError, ErrorCode, InstanceSpec};
use planner::inventory::{Activity, HostState, Inventory};
use planner::placement::{
    BatchFailure, NoValidHost, PlacementRequest, best_hosts, collect_refusals, diagnose_no_valid_host,
    place_batch,
};
use planner::{Pool, Refusal};
use uuid::Uuid;

use super::{Conflicts, NewInstance, NewInstances, PlannedInstance, Survey};
use crate::inventory::close_hosts;

/// Why instances cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum PlanError {
    #[error("an instance named {name} already exists on {host}")]
    NameTaken { name: String, host: String },
    #[error("the name {0} is given twice")]
    NameRepeated(String),
    #[error("the host with the ID {0} does not respond")]
    UnknownHost(Uuid),
    /// The host that the user has chosen is against a rule of the pool.
    #[error("cannot place {name} on {host}: {refusal}")]
    Rule {
        name: String,
        host: String,
        refusal: Box<Refusal>,
    },
    #[error("cannot place {name}: {diagnosis}{}", mention_draining(draining))]
    NoHost {
        name: String,
        diagnosis: Box<NoValidHost>,
        /// The name and the first refusal of each host.
        refusals: Vec<(String, Refusal)>,
        /// The names of the draining hosts besides the closest one. Such a host may be the only one that fits.
        draining: Vec<String>,
    },
    #[error("{}", describe_batch_failure(.0))]
    NoRoomForAll(Box<BatchFailure>),
    #[error(
        "several of the instances would need port {port} of one host; leave out the host port, or keep them on different hosts"
    )]
    PortRepeated { port: u16 },
    #[error("cannot choose a host: {0}")]
    Inventory(String),
}

impl PlanError {
    pub fn to_api(&self) -> ApiError {
        let message = self.to_string();

        let refusal = match self {
            Self::NameTaken { name, .. } => {
                return ApiError::new(ErrorCode::NameTaken, message).with("name", name.as_str());
            }
            Self::NameRepeated(_) => return ApiError::new(ErrorCode::MalformedRequest, message),
            Self::PortRepeated { port } => {
                let error = ApiError::new(ErrorCode::PortTaken, message).with("port", u32::from(*port));
                return error.with("why", "repeated");
            }
            Self::UnknownHost(_) => return ApiError::new(ErrorCode::Unreachable, message),
            Self::Inventory(_) => return ApiError::new(ErrorCode::Internal, message),
            Self::Rule { refusal, .. } => Some(refusal.as_ref()),
            Self::NoHost { diagnosis, .. } => diagnosis.refusals.first(),
            Self::NoRoomForAll(failure) => match failure.as_ref() {
                BatchFailure::NoPlace { unplaced, .. } => {
                    unplaced.first().and_then(|first| first.why.refusals.first())
                }
                BatchFailure::Contradiction { .. } => None,
            },
        };
        match refusal {
            Some(refusal) => ApiError::of_refusal(refusal, message),
            None => ApiError::new(ErrorCode::PlacementRule, message),
        }
    }
}

fn mention_draining(hosts: &[String]) -> String {
    hosts
        .iter()
        .flat_map(|host| ["; ", host, " is draining"])
        .collect()
}

fn describe_batch_failure(failure: &BatchFailure) -> String {
    match failure {
        BatchFailure::NoPlace { asked, unplaced, .. } if !unplaced.is_empty() => format!(
            "cannot place {} of {asked} instances, so none was created; {}: {}",
            unplaced.len(),
            unplaced[0].name,
            unplaced[0].why
        ),
        _ => failure.to_string(),
    }
}

/// Names and places all instances of a request, such that they fit together. The same survey gives the same plan.
pub fn plan(survey: &Survey, request: &NewInstances) -> Result<Vec<PlannedInstance>, PlanError> {
    let specs = name_instances(survey, request, &[])?;

    let hosts = match request.host {
        Some(host) => {
            check_pool_rules(survey, request, &specs, host)?;
            vec![host; specs.len()]
        }
        None => place_for_start(request, |activity| {
            place_together(survey, request, &specs, activity)
        })?,
    };

    check_fixed_ports(request, &hosts)?;

    let planned = specs.into_iter().zip(hosts);
    Ok(planned
        .map(|((id, spec), host)| PlannedInstance { id, host, spec })
        .collect())
}

/// Names and places the only instance of a request as the preview of a drag does, but avoids the `conflicts`.
pub fn plan_one(
    survey: &Survey,
    request: &NewInstances,
    conflicts: &Conflicts,
) -> Result<PlannedInstance, PlanError> {
    let specs = name_instances(survey, request, &conflicts.names)?;
    let [(id, spec)] = specs.as_slice() else {
        return Err(PlanError::Inventory(format!(
            "{} instances instead of one",
            specs.len()
        )));
    };

    let host = match request.host {
        Some(host) => check_pool_rules(survey, request, &specs, host).map(|()| host)?,
        None => place_for_start(request, |activity| {
            best_host(survey, request, (*id, spec), activity, &conflicts.hosts)
        })?,
    };
    Ok(PlannedInstance {
        id: *id,
        host,
        spec: spec.clone(),
    })
}

/// Splits a name such as `web-12` into `web` and 12.
pub fn split_numbered_name(name: &str) -> Option<(&str, u32)> {
    let (prefix, number) = name.rsplit_once('-')?;
    Some((prefix, number.parse().ok()?))
}

/// Returns `prefix-N`, where N is one more than both `highest_used` and the highest number with that prefix in `taken`.
pub fn next_name<'a>(prefix: &str, highest_used: u32, taken: impl Iterator<Item = &'a str>) -> String {
    let numbers = taken
        .filter_map(split_numbered_name)
        .filter_map(|(other, number)| (other == prefix).then_some(number));

    format!(
        "{prefix}-{}",
        numbers.fold(highest_used, u32::max).saturating_add(1)
    )
}

/// Returns the ID and the spec of each instance.
fn name_instances(
    survey: &Survey,
    request: &NewInstances,
    avoided: &[String],
) -> Result<Vec<(Uuid, InstanceSpec)>, PlanError> {
    let prefix = &request.spec.name;
    let known = survey.names.iter().map(|known| known.name.as_str());
    let mut numbered = next_name(
        prefix,
        request.highest_number,
        known.chain(avoided.iter().map(String::as_str)),
    );

    let mut specs = Vec::with_capacity(request.instances.len());
    let mut given = BTreeSet::new();
    for NewInstance { id, name, note } in &request.instances {
        let existing = survey.names.iter().find(|known| known.id == *id);
        let name = match (name, existing) {
            (Some(name), _) => name.clone(),
            (None, Some(existing)) => existing.name.clone(),
            (None, None) => {
                let following = next_name(prefix, 0, [numbered.as_str()].into_iter());
                std::mem::replace(&mut numbered, following)
            }
        };

        if let Some(holder) = survey
            .names
            .iter()
            .find(|known| known.name == name && known.id != *id)
        {
            let host = holder.host.clone();
            return Err(PlanError::NameTaken { name, host });
        }
        if !given.insert(name.clone()) {
            return Err(PlanError::NameRepeated(name));
        }

        let spec = InstanceSpec {
            name,
            note: note.clone().or_else(|| request.spec.note.clone()),
            ..request.spec.clone()
        };
        specs.push((*id, spec));
    }
    Ok(specs)
}

fn model(inventory: &Inventory) -> Result<Pool, PlanError> {
    Pool::new(inventory, inventory.taken_at_s).map_err(|error| PlanError::Inventory(error.to_string()))
}

/// Returns the agent ID of a host of the inventory.
fn agent_id(host_ids: &BTreeMap<Uuid, Uuid>, host: Uuid) -> Result<Uuid, PlanError> {
    let found = host_ids.iter().find(|(_, listed)| **listed == host);
    found.map(|(agent, _)| *agent).ok_or(PlanError::UnknownHost(host))
}

/// Places instances where they can run. Those that are created stopped go elsewhere if there is no such place.
fn place_for_start<T>(
    request: &NewInstances,
    place: impl Fn(Activity) -> Result<T, PlanError>,
) -> Result<T, PlanError> {
    match place(Activity::Running) {
        Err(_) if !request.start => place(Activity::Stopped),
        placed => placed,
    }
}

fn best_host(
    survey: &Survey,
    request: &NewInstances,
    (id, spec): (Uuid, &InstanceSpec),
    activity: Activity,
    excluded: &[Uuid],
) -> Result<Uuid, PlanError> {
    let mut pool = model(&survey.inventory)?;
    if let Some(host) = pool
        .instance_by_id(id)
        .and_then(|existing| pool.instance(existing).machine)
    {
        return agent_id(&survey.host_ids, pool.host(host).id);
    }

    let needs = pool.resolve(&needs_of(spec, &survey.host_ids));
    let placement = PlacementRequest::new(&pool, &needs)
        .with_id(id)
        .with_activity(activity);
    for host in best_hosts(&placement, &request.policy, excluded.len() + 1) {
        let host = agent_id(&survey.host_ids, pool.host(host).id)?;
        if !excluded.contains(&host) {
            return Ok(host);
        }
    }

    let refusals = pool.hosts().filter_map(|(host, state)| {
        let first = collect_refusals(&placement.on(host)).into_iter().next()?;
        Some((state.name.to_string(), first))
    });
    let diagnosis = diagnose_no_valid_host(&placement);
    let draining = (survey.inventory.machines.iter())
        .filter(|host| host.state == HostState::Draining && Some(host.id) != diagnosis.nearest);

    Err(PlanError::NoHost {
        draining: draining.map(|host| host.name.clone()).collect(),
        name: spec.name.clone(),
        refusals: refusals.collect(),
        diagnosis: diagnosis.into(),
    })
}

fn place_together(
    survey: &Survey,
    request: &NewInstances,
    specs: &[(Uuid, InstanceSpec)],
    activity: Activity,
) -> Result<Vec<Uuid>, PlanError> {
    let place = |inventory: &Inventory| {
        let mut pool = model(inventory)?;
        let needs = pool.resolve(&needs_of(&request.spec, &survey.host_ids));

        let mut members = Vec::with_capacity(specs.len());
        for (id, spec) in specs {
            let existing = pool.instance_by_id(*id);
            let add = || pool.add_instance_as(activity, *id, &spec.name, needs.clone());
            members.push(existing.unwrap_or_else(add));
        }
        place_batch(&mut pool, &members, &request.policy).map_err(PlanError::NoRoomForAll)?;

        let hosts = members.iter().filter_map(|member| pool.instance(*member).machine);
        hosts
            .map(|host| agent_id(&survey.host_ids, pool.host(host).id))
            .collect()
    };

    // Outside the cluster network, instances can neither reach each other nor be served at the virtual IP.
    if (1..survey.inventory.machines.len()).contains(&survey.networked.len()) {
        let networked: BTreeSet<&Uuid> = (survey.networked.iter())
            .filter_map(|agent| survey.host_ids.get(agent))
            .collect();
        let restricted = close_hosts(survey.inventory.clone(), |host| !networked.contains(&host));

        if let Ok(hosts) = place(&restricted) {
            return Ok(hosts);
        }
    }
    place(&survey.inventory)
}

/// Checks that no two of the instances need the same port of a host, which only refuses the second.
fn check_fixed_ports(request: &NewInstances, hosts: &[Uuid]) -> Result<(), PlanError> {
    let mut forwards = request.spec.ports.iter().chain(request.spec.udp_ports());
    let shares_host = hosts.iter().collect::<BTreeSet<_>>().len() < hosts.len();

    // A stopped instance holds no port.
    match forwards.find_map(|forward| forward.host) {
        Some(port) if shares_host && request.start => Err(PlanError::PortRepeated { port }),
        _ => Ok(()),
    }
}

/// Checks the rules of the pool, which a host cannot enforce itself. Its capacity is for the host to decide.
fn check_pool_rules(
    survey: &Survey,
    request: &NewInstances,
    specs: &[(Uuid, InstanceSpec)],
    host: Uuid,
) -> Result<(), PlanError> {
    let activity = if request.start {
        Activity::Running
    } else {
        Activity::Stopped
    };
    let mut pool = model(&survey.inventory)?;
    let index = survey
        .host_ids
        .get(&host)
        .and_then(|listed| pool.host_by_id(*listed));
    let index = index.ok_or(PlanError::UnknownHost(host))?;

    for (id, spec) in specs {
        if pool.instance_by_id(*id).is_some() {
            continue;
        }

        let needs = pool.resolve(&needs_of(spec, &survey.host_ids));
        let placement = PlacementRequest::new(&pool, &needs)
            .with_id(*id)
            .with_activity(activity);
        let refusals = collect_refusals(&placement.on(index));
        if let Some(refusal) = refusals.into_iter().find(is_pool_rule) {
            return Err(PlanError::Rule {
                name: spec.name.clone(),
                host: pool.host(index).name.to_string(),
                refusal: Box::new(refusal),
            });
        }

        // The next instance may have to stay apart from this one.
        let added = pool.add_instance_as(activity, *id, &spec.name, needs);
        pool.assign(added, index);
    }
    Ok(())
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

#[cfg(test)]
mod tests {
    use api::Mib;
    use planner::inventory::Host;

    use super::*;
    use crate::create::NamedInstance;

    fn survey_with(names: &[&str]) -> Survey {
        let names = (100..).zip(names).map(|(id, name)| NamedInstance {
            id: Uuid::from_u128(id),
            name: (*name).to_owned(),
            host: "atlas".to_owned(),
        });

        Survey {
            inventory: Inventory::empty(),
            host_ids: BTreeMap::new(),
            networked: BTreeSet::new(),
            names: names.collect(),
        }
    }

    fn names_for(
        survey: &Survey,
        wanted: &[(u128, Option<&str>)],
        avoided: &[String],
    ) -> Result<Vec<String>, PlanError> {
        let instances = wanted.iter().map(|(id, name)| NewInstance {
            id: Uuid::from_u128(*id),
            name: name.map(str::to_owned),
            note: None,
        });
        let request = NewInstances {
            instances: instances.collect(),
            highest_number: 2,
            ..NewInstances::named(InstanceSpec::new("web", "tiny-linux", 1, Mib(128)), [])
        };

        let specs = name_instances(survey, &request, avoided)?;
        Ok(specs.into_iter().map(|(_, spec)| spec.name).collect())
    }

    #[test]
    fn numbers_follow_all_that_were_used_and_an_earlier_attempt_keeps_its_own() {
        let unnamed = [(1, None), (100, None), (2, None)];

        let names = names_for(&survey_with(&["web-1", "db-9"]), &unnamed, &[]);
        assert_eq!(names.unwrap(), ["web-3", "web-1", "web-4"]);

        let names = names_for(&survey_with(&["web-5"]), &unnamed, &["web-6".to_owned()]);
        assert_eq!(names.unwrap(), ["web-7", "web-5", "web-8"]);
    }

    fn two_hosts() -> Survey {
        let hosts = [1, 2].map(Uuid::from_u128);
        let mut survey = survey_with(&[]);
        survey.inventory.machines = (hosts.iter().zip(["atlas", "boreas"]))
            .map(|(id, name)| Host {
                fetches: vec!["tiny-linux".to_owned()],
                ..Host::new(*id, name, 8, Mib(8192))
            })
            .collect();
        survey.host_ids = hosts.map(|id| (id, id)).into();
        survey
    }

    #[test]
    fn fixed_port_is_planned_for_one_running_instance_per_host() {
        let place = |count: u128, memory: u32, start: bool| {
            let mut spec = InstanceSpec::new("web", "tiny-linux", 1, Mib(memory));
            spec.ports = serde_json::from_str(r#"[{"guest": 22}, {"guest": 80, "host": 8080}]"#).unwrap();
            let names = (0..count).map(|number| (Uuid::from_u128(10 + number), format!("web-{number}")));
            let request = NewInstances {
                start,
                ..NewInstances::named(spec, names)
            };
            plan(&two_hosts(), &request)
        };

        assert!(matches!(
            place(3, 128, true),
            Err(PlanError::PortRepeated { port: 8080 })
        ));
        place(3, 128, false).unwrap();
        place(2, 5000, true).unwrap();
    }

    #[test]
    fn stopped_instances_go_where_they_can_start_but_need_no_memory() {
        let survey = two_hosts();
        let place = |count: u128, start: bool| {
            let names = (0..count).map(|number| (Uuid::from_u128(10 + number), format!("web-{number}")));
            let request = NewInstances {
                start,
                ..NewInstances::named(InstanceSpec::new("web", "tiny-linux", 1, Mib(5000)), names)
            };
            plan(&survey, &request)
        };

        let two = place(2, false).unwrap();
        assert_ne!(two[0].host, two[1].host);
        assert!(matches!(place(3, true), Err(PlanError::NoRoomForAll(_))));
        assert_eq!(place(3, false).unwrap().len(), 3);
    }

    #[test]
    fn name_is_refused_if_another_instance_has_it_or_it_is_given_twice() {
        let survey = survey_with(&["db"]);
        let code = |wanted: &[_]| {
            names_for(&survey, wanted, &[])
                .err()
                .map(|error| error.to_api().code)
        };

        assert_eq!(code(&[(100, Some("db"))]), None);
        assert_eq!(
            code(&[(1, Some("web")), (2, Some("db"))]),
            Some(ErrorCode::NameTaken)
        );
        assert_eq!(
            code(&[(1, Some("web")), (2, Some("web"))]),
            Some(ErrorCode::MalformedRequest)
        );
    }
}
