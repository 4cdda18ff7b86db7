//! Chooses the host of a new instance, with the planner that the app and the agents use. Performs no I/O.

use api::planner_input::needs_of;
use api::{InstanceSpec, Timestamp};
use planner::placement::{PlacementRequest, Policy, choose};
use pool_ops::inventory::{from_snapshots, host_ids};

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
    let snapshots = || survey.reachable.iter().map(|(_, snapshot)| snapshot);
    let inventory = from_snapshots(snapshots(), Timestamp::default(), |snapshot| {
        snapshot.host.id.to_string()
    });
    let mut pool = planner::Pool::new(&inventory, 0).map_err(|error| no_room(error.to_string()))?;
    let demand = pool.resolve(&needs_of(spec, &host_ids(snapshots())));
    let choice = choose(&PlacementRequest::new(&pool, &demand), &Policy::default());
    let choice = choice.map_err(|refusal| no_room(refusal.to_string()))?;
    survey.find_host(&pool.host(choice.machine).id.to_string())
}
