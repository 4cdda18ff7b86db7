//! Finds instances by name or ID on whichever host has them.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use api::{ApiError, ErrorCode, Instance, Presence, RegisteredInstance};
use uuid::Uuid;

use super::client::{AgentClient, RequestError};
use super::hosts::{partition, warn_skipped};
use super::lookup::{LookupError, find_by_name_or_id};
use super::{CommandError, error_chain};
use crate::args::{CommonArgs, InstanceArgs, TargetArgs};

/// An instance and the agent of its host.
#[derive(Debug, Clone)]
pub(super) struct Located {
    pub(super) agent: AgentClient,
    pub(super) instance: Instance,
}

impl AgentClient {
    /// Lists the instances of all hosts that respond, ordered by name.
    pub(super) async fn all_instances(&self) -> Result<Vec<Located>, RequestError> {
        let (instances, failures) = self.gather_instances().await?;
        failures.iter().for_each(warn_skipped);
        Ok(instances)
    }

    /// Like [`all_instances`](Self::all_instances), with those of the other hosts in the state `unreachable`.
    pub(super) async fn listed_instances(&self) -> Result<Vec<Located>, RequestError> {
        let responses = self.on_each_host(async |host| host.client.instances(&host.context).await);
        let mut lists = Box::pin(responses).await?;

        for (host, entries) in Box::pin(self.unreachable_instances(&lists)).await? {
            lists.push((
                host,
                entries.iter().map(RegisteredInstance::to_unreachable).collect(),
            ));
        }
        Ok(locate_once(lists))
    }

    /// Returns the hosts that are missing from `responses`, with the instances that the register has for them.
    pub(super) async fn unreachable_instances<T>(
        &self,
        responses: &[(Self, T)],
    ) -> Result<Vec<(Self, Vec<RegisteredInstance>)>, RequestError> {
        let mut missing = self.hosts();
        missing.retain(|host| {
            responses
                .iter()
                .all(|(other, _)| other.host_id() != host.host_id())
        });
        if missing.is_empty() || self.is_pinned() {
            return Ok(Vec::new());
        }

        let existing = self.existing_instances().await?;
        let with_instances = |host: Self| {
            let entries = existing.iter().filter(|entry| entry.host == host.host_id());
            let entries = entries.cloned().collect();
            (host, entries)
        };
        Ok(missing.into_iter().map(with_instances).collect())
    }

    /// Lists the instances of all hosts, and fails if one does not respond.
    pub(super) async fn all_instances_strict(&self) -> Result<Vec<Located>, RequestError> {
        let (instances, failures) = self.gather_instances().await?;
        match failures.first() {
            Some(failure) => Err(incomplete(
                "not all instances are known; name them, or add --on",
                failure,
            )),
            None => Ok(instances),
        }
    }

    /// Resolves a name or ID.
    pub(super) async fn find_instance(&self, name: &str) -> Result<Located, RequestError> {
        let (instances, failures) = self.gather_instances().await?;
        let found = self.resolve(&instances, &failures, name)?;
        failures.iter().for_each(warn_skipped);
        Ok(found)
    }

    /// Resolves all names or IDs up front, so that a typo fails before any instance is changed.
    pub(super) async fn find_instances(&self, names: &[String]) -> Result<Vec<Located>, RequestError> {
        let (instances, failures) = self.gather_instances().await?;
        let found = names.iter().map(|name| self.resolve(&instances, &failures, name));
        let found = found.collect::<Result<_, _>>()?;
        failures.iter().for_each(warn_skipped);
        Ok(found)
    }

    /// Like [`find_instance`](Self::find_instance), for destructive commands. Two hosts can have an instance of one
    /// name, so a name is refused unless the register rules that out for the hosts that do not respond.
    pub(super) async fn find_instance_strict(&self, name: &str) -> Result<Located, RequestError> {
        let (instances, failures) = self.gather_instances().await?;
        let found = self.resolve(&instances, &failures, name)?;

        let id = found.instance.id;
        let Some(failure) = failures.first().filter(|_| name.parse::<Uuid>().ok() != Some(id)) else {
            return Ok(found);
        };

        let is_namesake = |other: &RegisteredInstance| other.name == name && other.id != id;
        if !self.existing_instances().await?.iter().any(is_namesake) {
            return Ok(found);
        }

        let host = found.agent.host_name();
        let problem = format!(
            "another host may also have an instance named {name:?}; add --on {host}, or use the ID {id}"
        );
        Err(incomplete(&problem, failure))
    }

    /// Returns the pool's instance register.
    pub(super) async fn instance_register(&self) -> Result<Vec<RegisteredInstance>, RequestError> {
        let entry = self.entry_host();
        let registered = Box::pin(entry.client.registered_instances(&entry.context)).await;
        registered.map_err(|err| entry.wrap_error(err))
    }

    /// Returns the instances that the pool's register lists as existing.
    pub(super) async fn existing_instances(&self) -> Result<Vec<RegisteredInstance>, RequestError> {
        let mut register = self.instance_register().await?;
        register.retain(|instance| instance.presence == Presence::Existing);
        Ok(register)
    }

    /// Returns the instances, and the errors of the hosts that did not list theirs.
    async fn gather_instances(&self) -> Result<(Vec<Located>, Vec<RequestError>), RequestError> {
        let results = self.try_each_host(async |host| host.client.instances(&host.context).await);
        let (responses, failures) = partition(results.await?);
        Ok((locate_once(responses), failures))
    }

    fn resolve(
        &self,
        instances: &[Located],
        failures: &[RequestError],
        name: &str,
    ) -> Result<Located, RequestError> {
        let scope = if self.is_pinned() || self.entry_info().links.is_none() {
            "on this host"
        } else {
            "in this pool"
        };
        let candidates =
            (instances.iter()).map(|found| (found.instance.id, found.instance.spec.name.as_str(), found));
        match (
            find_by_name_or_id("instance", scope, candidates, name),
            failures.first(),
        ) {
            (Ok(found), _) => Ok(found.clone()),
            (Err(LookupError::Ambiguous { kind, name, .. }), _) => {
                let same = instances.iter().filter(|found| found.instance.spec.name == name);
                let ids = same.map(|found| format!("{} (on {})", found.instance.id, found.agent.host_name()));
                let ids = ids.collect();
                Err(LookupError::Ambiguous { kind, name, ids }.into())
            }
            // A script must not conclude that the instance does not exist.
            (Err(_), Some(failure)) => Err(incomplete(
                &format!("instance {name:?} is not on any host that responds"),
                failure,
            )),
            (Err(error), None) => Err(error.into()),
        }
    }
}

/// Merges the hosts' lists into one that is ordered by name.
fn locate_once(responses: Vec<(AgentClient, Vec<Instance>)>) -> Vec<Located> {
    let mut by_id = BTreeMap::<Uuid, Located>::new();
    for (agent, instances) in responses {
        for instance in instances {
            let agent = agent.clone();
            match by_id.entry(instance.id) {
                Entry::Vacant(entry) => {
                    entry.insert(Located { agent, instance });
                }
                // At the end of a migration both hosts report the instance.
                Entry::Occupied(mut entry) if entry.get().instance.moves < instance.moves => {
                    entry.insert(Located { agent, instance });
                }
                Entry::Occupied(_) => {}
            }
        }
    }

    let mut instances: Vec<Located> = by_id.into_values().collect();
    instances.sort_by(|left, right| left.instance.spec.name.cmp(&right.instance.spec.name));
    instances
}

fn incomplete(problem: &str, failure: &RequestError) -> RequestError {
    let message = format!("{problem} ({})", error_chain(failure));
    RequestError::Failed(ApiError::new(ErrorCode::Unreachable, message))
}

/// Connects, and finds the instance on whichever host has it.
pub(super) async fn locate(common: &CommonArgs, args: &InstanceArgs) -> Result<Located, CommandError> {
    let agent = Box::pin(AgentClient::connect(common, &args.target)).await?;
    Ok(Box::pin(agent.find_instance(&args.name)).await?)
}

/// Like [`locate`], for a command that destroys data.
pub(super) async fn locate_strict(
    common: &CommonArgs,
    target: &TargetArgs,
    name: &str,
) -> Result<Located, CommandError> {
    let agent = Box::pin(AgentClient::connect(common, target)).await?;
    Ok(Box::pin(agent.find_instance_strict(name)).await?)
}
