//! The hosts on which a command can create instances.

use api::client::ClientError;
use api::{HostSnapshot, Instance, InstanceSpec};
use planner::placement::Policy;
use pool_ops::create::{self, Conflicts, CreateError, NewInstances, PlannedInstance, Survey, plan_one};
use uuid::Uuid;

use crate::commands::client::{AgentClient, RequestError};
use crate::commands::instances::Located;
use crate::sys::clock;

/// Returns the hosts that new instances may go to: all that respond if the planner chooses, and otherwise only `agent`.
pub(in crate::commands) async fn candidate_hosts(
    agent: &AgentClient,
    is_planned: bool,
) -> Result<Vec<(AgentClient, HostSnapshot)>, RequestError> {
    let fetch = async |host: &AgentClient| host.client.snapshot(&host.context).await;
    if is_planned {
        return Box::pin(agent.on_each_host(fetch)).await;
    }

    let snapshot = fetch(agent).await.map_err(|err| agent.wrap_error(err))?;
    Ok(vec![(agent.clone(), snapshot)])
}

pub(in crate::commands) fn survey(agent: &AgentClient, hosts: &[(AgentClient, HostSnapshot)]) -> Survey {
    let snapshots = hosts.iter().map(|(_, snapshot)| snapshot);

    Survey::of_snapshots(snapshots, clock::now(), |snapshot| {
        agent.name_of(snapshot.host.id)
    })
}

/// Returns the request for instances with these names. Without a `policy`, they go to the host of `agent`.
pub(super) fn new_instances(
    agent: &AgentClient,
    policy: Option<Policy>,
    spec: InstanceSpec,
    names: Vec<String>,
    start: bool,
) -> NewInstances {
    let named = names.into_iter().map(|name| (Uuid::now_v7(), name));

    NewInstances {
        host: policy.is_none().then(|| agent.host_id()),
        policy: policy.unwrap_or_default(),
        start,
        ..NewInstances::named(spec, named)
    }
}

/// Creates an instance on the best of `hosts`, or without a `policy` on the host of `agent`. For `create`, see
/// [`create::one`].
pub(in crate::commands) async fn create_one<F: Future<Output = Result<Instance, ClientError>>>(
    agent: &AgentClient,
    hosts: &[(AgentClient, HostSnapshot)],
    policy: Option<Policy>,
    spec: InstanceSpec,
    start: bool,
    create: impl Fn(PlannedInstance) -> F,
) -> Result<Located, RequestError> {
    let names = vec![spec.name.clone()];
    let request = new_instances(agent, policy, spec, names, start);
    let survey = survey(agent, hosts);

    let choose = |conflicts: &Conflicts| plan_one(&survey, &request, conflicts);
    match Box::pin(create::one(&request, choose, create)).await {
        Ok((host, instance)) => Ok(Located {
            agent: agent.for_host(host),
            instance,
        }),
        Err(CreateError::Plan(error)) => Err(RequestError::Failed(error.to_api())),
        Err(CreateError::Host(host, err)) => Err(agent.for_host(host).wrap_error(err)),
    }
}
