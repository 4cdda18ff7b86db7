//! Finds the instances that names or filters select.

use api::InstanceSpec;

use crate::args::{InstanceFilter, InstanceSelection, Program};
use crate::commands::client::{AgentClient, RequestError};
use crate::commands::instances::Located;
use crate::commands::lookup::find_by_name_or_id;
use crate::commands::print_notice;

/// Resolves a selection up front, so that a typo fails before any instance is changed.
pub(super) async fn select(
    agent: &AgentClient,
    selection: &InstanceSelection,
    is_destructive: bool,
) -> Result<Vec<Located>, RequestError> {
    if selection.all {
        let mut instances = Box::pin(agent.all_instances_strict()).await?;
        // A service would replace its members, and an orphan is not the instance that its name suggests.
        instances.retain(|found| {
            found.instance.spec.placement.service.is_none() && found.instance.left_of.is_none()
        });
        let instances = filter(agent, instances, &selection.filter).await?;
        if instances.is_empty() {
            print_notice("no instance matches");
        }
        return Ok(instances);
    }
    // The verbs of `host-runner` were released for a single host. A name that the connected host has therefore means
    // its instance, whatever the peers have and whether or not they respond.
    let own = match Program::current() {
        Program::HostRunner => own_instances(agent).await?,
        Program::Millpondctl if is_destructive => Vec::new(),
        Program::Millpondctl => return Box::pin(agent.find_instances(&selection.names)).await,
    };
    let mut found = Vec::new();
    for name in &selection.names {
        let candidates = own
            .iter()
            .map(|located| (located.instance.id, located.name(), located));
        found.push(
            match find_by_name_or_id("instance", "on this host", candidates, name) {
                Ok(located) => located.clone(),
                Err(_) if is_destructive => Box::pin(agent.find_instance_strict(name)).await?,
                Err(_) => Box::pin(agent.find_instance(name)).await?,
            },
        );
    }
    Ok(found)
}

/// Lists the instances of one host, ordered by name.
pub(super) async fn own_instances(agent: &AgentClient) -> Result<Vec<Located>, RequestError> {
    let instances = agent.client.instances(&agent.context).await;
    let mut instances = instances.map_err(|err| agent.wrap_error(err))?;
    instances.sort_by(|left, right| left.spec.name.cmp(&right.spec.name));
    let located = instances.into_iter().map(|instance| Located {
        agent: agent.clone(),
        instance,
    });
    Ok(located.collect())
}

pub(super) async fn filter(
    agent: &AgentClient,
    mut instances: Vec<Located>,
    filter: &InstanceFilter,
) -> Result<Vec<Located>, RequestError> {
    let owned = agent.resolve_group(None, filter.owner.as_deref()).await?;
    instances.retain(|Located { instance, .. }| {
        let spec = &instance.spec;
        filter.state.is_none_or(|state| instance.state == state.into())
            && filter
                .group
                .iter()
                .chain(&owned)
                .all(|group| spec.placement.group.as_ref() == Some(group))
            && filter.tags.iter().all(|tag| spec.has_tag(tag))
    });
    Ok(instances)
}

pub(super) fn contains_text(spec: &InstanceSpec, text: &str) -> bool {
    let text = text.to_lowercase();
    let mut fields = [&spec.name]
        .into_iter()
        .chain(&spec.note)
        .chain(&spec.description)
        .chain(spec.tags());
    fields.any(|field| field.to_lowercase().contains(&text))
}
