//! Keeps the names of instances unique in the pool. A host checks only its own.

use api::{ErrorCode, HostSnapshot, Instance};

use crate::commands::client::{AgentClient, RequestError};
use crate::commands::refusal;

/// Returns the hosts that new instances may go to: all that respond if the planner chooses, and otherwise only `agent`.
///
/// # Errors
/// Fails if any host of the pool uses one of the `names`. Otherwise a repeated command would create a second instance
/// on another host.
pub(in crate::commands) async fn candidate_hosts(
    agent: &AgentClient,
    is_planned: bool,
    names: &[String],
) -> Result<Vec<(AgentClient, HostSnapshot)>, RequestError> {
    let fetch = async |host: &AgentClient| host.client.snapshot(&host.context).await;
    let candidates = if is_planned {
        Box::pin(agent.on_each_host(fetch)).await?
    } else {
        let snapshot = fetch(agent).await.map_err(|err| agent.wrap_error(err))?;
        vec![(agent.clone(), snapshot)]
    };

    let entry = agent.entry_host();
    let has_asked_all = (is_planned && !agent.is_pinned()) || entry.hosts().len() == 1;
    let listed = if has_asked_all {
        candidates
            .iter()
            .map(|(host, snapshot)| (host.clone(), snapshot.instances.clone()))
            .collect()
    } else {
        Box::pin(entry.on_each_host(async |host| host.client.instances(&host.context).await)).await?
    };

    check_listed(&listed, names)?;
    check_registered(&entry, &listed, names).await?;
    Ok(candidates)
}

/// Refuses a new name for a clone, a restored copy or a renamed instance. With `--on`, only that host counts.
pub(in crate::commands) async fn check_name_is_free(
    agent: &AgentClient,
    name: &str,
) -> Result<(), RequestError> {
    let names = [name.to_owned()];
    let listed =
        Box::pin(agent.on_each_host(async |host| host.client.instances(&host.context).await)).await?;

    check_listed(&listed, &names)?;
    if agent.is_pinned() {
        return Ok(());
    }
    check_registered(agent, &listed, &names).await
}

/// Refuses a name that the register has for an instance on another host than `host`.
pub(in crate::commands) async fn check_name_is_free_elsewhere(
    host: &AgentClient,
    name: &str,
) -> Result<(), RequestError> {
    let registered = host.existing_instances().await?;

    match registered
        .iter()
        .find(|other| other.name == name && other.host != host.host_id())
    {
        Some(taken) => Err(name_taken(name, &host.name_of(taken.host))),
        None => Ok(()),
    }
}

fn check_listed(listed: &[(AgentClient, Vec<Instance>)], names: &[String]) -> Result<(), RequestError> {
    for (host, instances) in listed {
        if let Some(taken) = instances.iter().find(|other| names.contains(&other.spec.name)) {
            return Err(name_taken(&taken.spec.name, host.host_name()));
        }
    }
    Ok(())
}

/// Checks the hosts that have not `listed` their instances. For the others, the register may be a moment behind.
async fn check_registered(
    agent: &AgentClient,
    listed: &[(AgentClient, Vec<Instance>)],
    names: &[String],
) -> Result<(), RequestError> {
    let mut silent = agent.hosts();
    silent.retain(|host| listed.iter().all(|(other, _)| other.host_id() != host.host_id()));
    if silent.is_empty() {
        return Ok(());
    }

    let registered = agent.existing_instances().await?;
    for taken in registered.iter().filter(|other| names.contains(&other.name)) {
        if let Some(host) = silent.iter().find(|host| host.host_id() == taken.host) {
            return Err(name_taken(
                &taken.name,
                &format!("{}, which does not respond", host.host_name()),
            ));
        }
    }
    Ok(())
}

fn name_taken(name: &str, host: &str) -> RequestError {
    refusal(
        ErrorCode::NameTaken,
        format!("an instance named {name} already exists on {host}"),
    )
}
