//! Chooses the host of a new instance, with the planner that the app and the agents use. Performs no I/O.

use std::collections::BTreeMap;

use api::planner_input::{needs_of, placed_instance, reachable_host};
use api::{HostSnapshot, InstanceSpec};
use planner::inventory::{self, HostState, Inventory};
use planner::placement::{PlacementRequest, Policy, choose};

use super::{Host, Survey};
use crate::error::{Error, Result};

pub fn choose_host<'a>(survey: &'a Survey, spec: &InstanceSpec) -> Result<&'a Host> {
    let hosts = || survey.reachable.iter().map(|(host, _)| host);
    let no_room = |reason: String| Error::NoRoom {
        name: spec.name.clone(),
        // The inventory names hosts by ID, because their names need not be unique.
        reason: hosts().fold(reason, |reason, host| {
            reason.replace(&host.id.to_string(), host.name())
        }),
    };
    let ids: BTreeMap<_, _> = hosts().map(|host| (host.id, host.id)).collect();
    let instances = survey.instances();
    let inventory = Inventory {
        machines: survey
            .reachable
            .iter()
            .map(|(_, snapshot)| planner_host(snapshot))
            .collect(),
        instances: instances
            .map(|(host, instance)| placed_instance(instance, host.id, &ids, None))
            .collect(),
        ..Inventory::empty()
    };
    let mut pool = planner::Pool::new(&inventory, 0).map_err(|error| no_room(error.to_string()))?;
    let demand = pool.resolve(&needs_of(spec, &ids));
    let choice = choose(&PlacementRequest::new(&pool, &demand), &Policy::default());
    let choice = choice.map_err(|refusal| no_room(refusal.to_string()))?;
    survey.find_host(&pool.host(choice.machine).id.to_string())
}

fn planner_host(snapshot: &HostSnapshot) -> inventory::Host {
    let info = &snapshot.host;
    let catalogue = snapshot.catalogue.iter().map(|image| &image.name);
    let obtainable: Vec<String> = catalogue.chain(&snapshot.makes).cloned().collect();
    let (name, usage) = (info.id.to_string(), Some(&snapshot.usage));
    let mut host = reachable_host(info.id, &name, info, usage, &snapshot.images, &obtainable);
    if info.draining == Some(true) {
        host.state = HostState::Draining;
    }
    host
}
