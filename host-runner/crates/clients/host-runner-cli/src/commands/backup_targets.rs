//! Finds the pool's remote backup targets by name or ID.

use api::RemoteTarget;

use super::client::{AgentClient, RequestError};
use super::lookup::{LookupError, find_by_name_or_id};

pub(super) async fn list_targets(agent: &AgentClient) -> Result<Vec<RemoteTarget>, RequestError> {
    let list = agent.client.remote_targets(&agent.context).await;
    Ok(list.map_err(|err| agent.wrap_error(err))?.targets)
}

pub(super) fn choose_target(targets: &[RemoteTarget], name: &str) -> Result<RemoteTarget, LookupError> {
    let candidates = (targets.iter()).map(|target| (target.id, target.spec.name.as_str(), target));
    find_by_name_or_id("backup target", "in this pool", candidates, name).cloned()
}

pub(super) async fn find_target(agent: &AgentClient, name: &str) -> Result<RemoteTarget, RequestError> {
    Ok(choose_target(&list_targets(agent).await?, name)?)
}
