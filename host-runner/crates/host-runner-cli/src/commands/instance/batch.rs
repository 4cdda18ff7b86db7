//! `instance create` for several instances: all are placed together, created in sequence, and deleted again if
//! one is refused.

use std::collections::BTreeSet;
use std::time::Duration;

use api::{CreateInstance, ErrorCode, HostSnapshot, InstanceSpec};
use planner::placement::{Policy, PolicyName};
use pool_ops::batch::{Rollback, delete_if_exists};
use uuid::Uuid;

use super::create::{build_spec, create_on};
use super::names::candidate_hosts;
use super::placement::place_together;
use crate::args::{CommonArgs, InstanceCreateArgs};
use crate::commands::client::{AgentClient, RequestError};
use crate::commands::instances::Located;
use crate::commands::output::{OnHost, print_json};
use crate::commands::wait::Waiter;
use crate::commands::{CommandError, error_chain, print_notice, refusal};
use crate::state::validation::check_name;

/// How long a rollback waits for the hosts to release the names and the capacity, which a retry needs.
const ROLLBACK_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) async fn run(common: &CommonArgs, args: InstanceCreateArgs) -> Result<(), CommandError> {
    let names = expand_names(&args.names, args.count)?;
    let agent = AgentClient::connect(common, &args.target).await?;
    let (waiter, is_json, start) = (Waiter::new(args.limit.timeout), args.output.json, !args.stopped);
    let policy = args.place.map(|choice| Policy::from(PolicyName::from(choice)));
    let hosts = Box::pin(candidate_hosts(&agent, policy.is_some(), &names)).await?;
    let spec = Box::pin(build_spec(&agent, args, &hosts)).await?;
    let request_for = |name| CreateInstance {
        generation: 1,
        start,
        spec: InstanceSpec { name, ..spec.clone() },
    };
    let requests = names.into_iter().map(|name| (Uuid::now_v7(), request_for(name)));
    let requests: Vec<_> = requests.collect();
    let chosen = match policy {
        Some(policy) => place_together(&hosts, &requests, &policy).map_err(RequestError::Failed)?,
        None => vec![agent.host_id(); requests.len()],
    };
    let mut created = Box::pin(create_all(&hosts, &chosen, &requests)).await?;
    for located in &created {
        let (name, host) = (located.name(), located.agent.host_name());
        print_notice(&format!("created instance {name} on {host}"));
    }
    if start {
        for located in &mut created {
            located.instance = located.wait_until_running(&waiter).await?;
        }
    }
    if is_json {
        let items = (created.iter()).map(|located| OnHost::new(&located.agent, &located.instance));
        print_json(&items.collect::<Vec<_>>())?;
    }
    Ok(())
}

/// Returns the names of the instances. They are checked here, so that a typo in the last one creates nothing.
fn expand_names(given: &[String], count: Option<u32>) -> Result<Vec<String>, RequestError> {
    let names: Vec<String> = match (given, count) {
        (_, None) => given.to_vec(),
        ([prefix], Some(count)) => (1..=count).map(|number| format!("{prefix}-{number}")).collect(),
        (_, Some(_)) => {
            return Err(refusal(
                ErrorCode::MalformedRequest,
                "--count takes a single name",
            ));
        }
    };
    let mut unique = BTreeSet::new();
    for name in &names {
        check_name(name).map_err(|error| RequestError::Failed(error.to_api()))?;
        if !unique.insert(name) {
            let message = format!("the name {name} is given twice");
            return Err(refusal(ErrorCode::MalformedRequest, message));
        }
    }
    Ok(names)
}

/// Creates each instance on the host at the same position in `chosen`, or none of them.
async fn create_all(
    hosts: &[(AgentClient, HostSnapshot)],
    chosen: &[Uuid],
    requests: &[(Uuid, CreateInstance)],
) -> Result<Vec<Located>, RequestError> {
    let find_host = |id: &Uuid| {
        let host = hosts.iter().find(|(host, _)| host.host_id() == *id);
        host.ok_or_else(|| {
            refusal(
                ErrorCode::Internal,
                format!("the planner chose the unknown host {id}"),
            )
        })
    };
    let chosen = &chosen.iter().map(find_host).collect::<Result<Vec<_>, _>>()?;
    let create = |index: usize| async move {
        let ((agent, snapshot), (id, request)) = (chosen[index], &requests[index]);
        let instance = Box::pin(create_on(agent, snapshot, *id, request)).await;
        let instance = instance.map_err(|err| agent.wrap_error(err))?;
        Ok(Located {
            agent: agent.clone(),
            instance,
        })
    };
    let delete = |index: usize| async move {
        let (agent, (id, request)) = (&chosen[index].0, &requests[index]);
        let deleted = delete_if_exists(&agent.client, &agent.context, *id).await;
        deleted.map_err(|err| agent.wrap_error(err)).inspect_err(|error| {
            let (name, cause) = (&request.spec.name, error_chain(error));
            print_notice(&format!("warning: instance {name} may remain: {cause}"));
        })
    };
    let Rollback { cause, created, .. } =
        match pool_ops::batch::create_all(chosen.len(), create, delete).await {
            Ok(created) => return Ok(created),
            Err(rollback) => rollback,
        };
    print_notice(&format!(
        "cannot create {}; rolling back",
        requests[created.len()].1.spec.name
    ));
    let waiter = Waiter::new(Some(ROLLBACK_TIMEOUT));
    for (located, _) in created.iter().filter(|(_, deleted)| deleted.is_ok()) {
        match located.wait_until_gone(&waiter).await {
            Ok(()) => print_notice(&format!("deleted instance {}", located.name())),
            Err(error) => print_notice(&format!("warning: {}", error_chain(&error))),
        }
    }
    Err(cause)
}
