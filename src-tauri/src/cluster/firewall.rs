//! The firewall rules of instances and groups.
//!
//! Hosts on the cluster network exchange the groups' rules themselves. The app is the only path to the other hosts.
//! It stores no rules, and never copies them from one pool to another.

use std::collections::BTreeMap;

use api::client::RequestContext;
use api::{FirewallStatus, GroupFirewall, SavedGroupFirewall, SetFirewall};
use futures::future::join_all;
use uuid::Uuid;

use crate::app::App;
use crate::cluster::pool_sync::managed_hosts;
use crate::error::AppError;

/// Returns an instance's rules and whether they are in effect, after replacing them if there is a `request`.
pub(crate) async fn of_instance(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    instance: Uuid,
    request: Option<SetFirewall>,
) -> Result<FirewallStatus, AppError> {
    let client = app.hosts().client(host)?;
    let response = match request {
        Some(request) => client.set_firewall(context, instance, &request).await,
        None => client.firewall(context, instance).await,
    };
    response.map_err(|err| app.agent_error(host, err))
}

/// Returns the latest rules of the groups that have any.
pub(crate) async fn list_groups(app: &App, context: &RequestContext) -> Result<Vec<GroupFirewall>, AppError> {
    let mut groups = sync(app, context, &managed_hosts(app)).await?.groups;
    groups.retain(|group| !group.firewall.is_default());
    Ok(groups)
}

/// Replaces a group's rules on all connected hosts, and names the hosts that do not have them.
pub(crate) async fn set_group(
    app: &App,
    context: &RequestContext,
    group: &str,
    request: &SetFirewall,
) -> Result<SavedGroupFirewall, AppError> {
    let hosts = managed_hosts(app);
    // The host must have the latest version to detect a conflict with it.
    let up_to_date = sync(app, context, &hosts).await?.up_to_date;
    let host = *up_to_date.first().ok_or(AppError::NoConnectedHost)?;
    let response = app
        .hosts()
        .client(host)?
        .set_group_firewall(context, group, request)
        .await;
    let saved = response.map_err(|err| app.agent_error(host, err))?.saved;
    let synced = sync(app, context, &hosts).await;
    let confirmed = synced.map_or_else(|_| vec![host], |synced| synced.up_to_date);
    let unconfirmed_hosts = app.pool().read(|view| {
        let others = view.hosts().filter(|other| !confirmed.contains(&other.id));
        let members = others.filter(|other| other.info.as_ref().is_none_or(|info| info.door.is_none()));
        members.map(|other| other.name.clone()).collect()
    });
    Ok(SavedGroupFirewall {
        saved,
        unconfirmed_hosts,
    })
}

/// Updates the hosts whose group rules are out of date, and only logs a failure.
pub(crate) async fn sync_quietly(app: &App, context: &RequestContext, hosts: &[Uuid]) {
    if let Err(error) = sync(app, context, hosts).await {
        tracing::debug!(%error, "cannot synchronize the groups' firewall rules");
    }
}

/// The latest version of each group's rules, and the hosts that have them all.
struct Synced {
    groups: Vec<GroupFirewall>,
    up_to_date: Vec<Uuid>,
}

/// Sends each of `hosts` the versions that it lacks. Skips older agents, and fails if all others fail.
async fn sync(app: &App, context: &RequestContext, hosts: &[Uuid]) -> Result<Synced, AppError> {
    let supporting: Vec<Uuid> = app.pool().read(|view| {
        let hosts = view.hosts().filter(|host| hosts.contains(&host.id));
        let hosts = hosts.filter(|host| host.info.as_ref().is_some_and(|info| info.supports_firewall));
        hosts.map(|host| host.id).collect()
    });
    let requests: Vec<_> = supporting.iter().map(|host| fetch(app, context, *host)).collect();
    let copies = join_all(requests).await;
    let mut latest: BTreeMap<String, GroupFirewall> = BTreeMap::new();
    for group in copies.iter().flatten().flatten() {
        if (latest.get(&group.group)).is_none_or(|known| known.changed_at < group.changed_at) {
            latest.insert(group.group.clone(), group.clone());
        }
    }
    let groups: Vec<GroupFirewall> = latest.into_values().collect();
    let updates = supporting.into_iter().zip(copies);
    let updates: Vec<_> = updates
        .map(|(host, copy)| update(app, context, host, copy, &groups))
        .collect();
    let (mut up_to_date, mut failure) = (Vec::new(), None);
    for result in join_all(updates).await {
        match result {
            Ok(host) => up_to_date.push(host),
            Err(error) => failure = Some(error),
        }
    }
    match failure.filter(|_| up_to_date.is_empty()) {
        Some(error) => Err(error),
        None => Ok(Synced { groups, up_to_date }),
    }
}

async fn fetch(app: &App, context: &RequestContext, host: Uuid) -> Result<Vec<GroupFirewall>, AppError> {
    let result = app.hosts().client(host)?.group_firewalls(context).await;
    result.map_err(|err| app.agent_error(host, err))
}

async fn update(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    copy: Result<Vec<GroupFirewall>, AppError>,
    latest: &[GroupFirewall],
) -> Result<Uuid, AppError> {
    let (copy, client) = (copy?, app.hosts().client(host)?);
    for group in latest {
        if !copy.contains(group) {
            let merged = client.merge_group_firewall(context, group).await;
            merged.map_err(|err| app.agent_error(host, err))?;
        }
    }
    Ok(host)
}
