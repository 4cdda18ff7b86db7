//! Pool membership: keeps the hosts that this app manages in one pool, and their cluster configurations in
//! sync.
//!
//! The app stores no membership data itself, so any desktop app that reaches one host can discover the pool
//! from it.

use std::collections::BTreeMap;

use api::client::RequestContext;
use api::membership::{JoiningHost, converge};
use api::{Author, ClusterConfig, HostInfo, POOL_TEXT_CHARS_MAX, PoolMember, PoolMembership};
use pool_ops::membership::change_member;
use uuid::Uuid;

use crate::app::App;
use crate::clock;
use crate::contract::{ConnectionState, HostAddress, PoolHost};
use crate::error::AppError;
use crate::hosts::{self, display_address};

pub(crate) fn is_connected(host: &PoolHost) -> bool {
    matches!(host.connection, ConnectionState::Connected { .. })
}

/// Returns the pool membership of each connected host, excluding ingress gateways.
pub fn connected_memberships(app: &App) -> Vec<(Uuid, PoolMembership)> {
    app.pool().read(|view| {
        let connected = view.hosts().filter(|host| is_connected(host));
        let members = connected.filter_map(|host| Some((host.id, host.info.as_ref()?)));
        let members = members.filter(|(_, info)| info.door.is_none());
        let memberships = members.filter_map(|(host, info)| Some((host, info.pool.clone()?)));
        memberships.collect()
    })
}

/// Fetches each host's cluster configuration, merges them, and pushes the result to the hosts that are out of
/// date.
pub(crate) async fn sync_cluster_config(app: &App) {
    let hosts: Vec<PoolHost> = app.pool().read(|view| view.hosts().cloned().collect());
    let mut reported = Vec::new();
    for host in &hosts {
        // An ingress gateway is a rented host and not a member, so its cluster configuration is not trusted.
        let is_member = |agent: &&HostInfo| agent.pool.is_some() && agent.door.is_none();
        let Some(agent) = host.info.as_ref().filter(is_member) else {
            continue;
        };
        let Ok(client) = app.hosts().client(host.id) else {
            continue;
        };
        match client.pool(&RequestContext::generate()).await {
            Ok(config) => reported.push((joining_host(agent.id, host), config)),
            Err(error) => {
                tracing::debug!(host = %host.name, %error, "cannot fetch the cluster configuration");
            }
        }
    }

    Box::pin(drop_removed_hosts(app, &hosts, &mut reported)).await;

    for (agent, config) in converge(&reported, clock::now()) {
        let host = hosts.iter().find(|host| agent_id(host) == Some(agent));
        let Some(host) = host else { continue };
        match push_cluster_config(app, host.id, config).await {
            Ok(config) => {
                let report = reported.iter_mut().find(|(joining, _)| joining.machine == agent);
                if let Some((_, reported)) = report {
                    *reported = config;
                }
            }
            Err(error) => tracing::warn!(host = %host.name, %error, "cannot push the cluster configuration"),
        }
    }

    // An invitation counts once, or it would undo a later removal.
    for host in &hosts {
        if agent_id(host).is_some_and(|agent| has_joined(&reported, agent)) {
            app.hosts().invitations().remove(&host.id);
        }
    }
}

/// The cluster configuration of each host that has answered.
type Reports = Vec<(JoiningHost, ClusterConfig)>;

fn agent_id(host: &PoolHost) -> Option<Uuid> {
    host.info.as_ref().map(|info| info.id)
}

/// Stops managing the hosts that someone has removed from the pool, which [`converge`] would add again.
async fn drop_removed_hosts(app: &App, hosts: &[PoolHost], reported: &mut Reports) {
    let mut removed = Vec::new();
    for host in hosts {
        let Some(info) = &host.info else { continue };

        // A gateway has left the pool only for as long as it is one.
        if info.door.is_some() {
            app.hosts().invitations().insert(host.id);
        }

        let is_invited = app.hosts().invitations().contains(&host.id);
        if !is_invited && is_removed(reported, info.id) {
            removed.push((host, info.id));
        }
    }

    for (host, agent) in removed {
        reported.retain(|(joining, _)| joining.machine != agent);

        // This computer is always listed, and the web console's list follows the pool by itself.
        if matches!(host.address, HostAddress::Ssh { .. })
            && let Err(error) = hosts::remove(app.hosts(), app.history(), host.id, &host.name).await
        {
            tracing::warn!(host = %host.name, %error, "cannot remove a host that has left the pool");
        }
    }
}

/// Returns each reported pool, with all that its hosts know of it.
fn merge_reports(reported: &Reports) -> BTreeMap<Uuid, ClusterConfig> {
    let mut pools = BTreeMap::<Uuid, ClusterConfig>::new();
    for (_, config) in reported {
        let pool = pools.entry(config.id).or_insert_with(|| config.clone());
        *pool = pool.merged(config);
    }
    pools
}

/// Returns whether a host is a member of a pool with others.
fn has_joined(reported: &Reports, agent: Uuid) -> bool {
    let own = reported.iter().find(|(joining, _)| joining.machine == agent);
    let pool = own.and_then(|(_, config)| merge_reports(reported).remove(&config.id));
    pool.is_some_and(|pool| pool.member(agent).is_some() && !pool.is_alone(agent))
}

/// Returns whether a pool records that a host has left, and the host has joined no other since.
fn is_removed(reported: &Reports, agent: Uuid) -> bool {
    let has_left = |pool: &ClusterConfig| {
        pool.members
            .iter()
            .any(|member| member.machine == agent && member.left)
            && pool.enabled_gateways().all(|gateway| gateway.machine != agent)
    };
    merge_reports(reported).values().any(has_left) && !has_joined(reported, agent)
}

fn joining_host(agent_id: Uuid, host: &PoolHost) -> JoiningHost {
    let address = match &host.address {
        HostAddress::Local | HostAddress::Member { .. } => None,
        ssh @ HostAddress::Ssh { .. } => {
            Some(display_address(ssh).chars().take(POOL_TEXT_CHARS_MAX).collect())
        }
    };
    JoiningHost {
        machine: agent_id,
        name: host.name.clone(),
        address,
    }
}

pub(crate) async fn push_cluster_config(
    app: &App,
    host: Uuid,
    config: ClusterConfig,
) -> Result<ClusterConfig, AppError> {
    let client = app.hosts().client(host)?;
    let result = client.join_pool(&RequestContext::generate(), config).await;
    result.map_err(|err| app.agent_error(host, err))
}

/// Sets a host's site; an empty string clears it. The change reaches the other hosts within seconds.
pub(crate) async fn set_site(app: &App, id: Uuid, site: &str) -> Result<(), AppError> {
    let site = site.trim();
    if site.chars().count() > POOL_TEXT_CHARS_MAX || site.chars().any(char::is_control) {
        return Err(AppError::InvalidText {
            field: "site",
            rule: "must be at most 100 characters on one line",
        });
    }
    update_member(app, id, |member| {
        member.site = Some(site.to_owned()).filter(|site| !site.is_empty());
    })
    .await
}

/// Updates a host's member record in that host's own cluster configuration.
async fn update_member(app: &App, id: Uuid, update: impl FnOnce(&mut PoolMember)) -> Result<(), AppError> {
    let client = app.hosts().client(id)?;
    let config = client.pool(&RequestContext::generate()).await;
    let config = config.map_err(|err| app.agent_error(id, err))?;
    let agent = app.pool().read(|view| {
        view.host(id)
            .and_then(|host| host.info.as_ref().map(|agent| agent.id))
    });
    let changed = agent.and_then(|agent| {
        let author = Author::person(agent, clock::now());
        Some(change_member(&config, agent, update)?.with_member_edits(&config, author))
    });
    push_cluster_config(app, id, changed.ok_or(AppError::UnknownHost { id })?)
        .await
        .map(drop)
}

/// Refuses to remove a host that has the pool's last copy of an image. Another member judges that, and does not count a
/// host that it cannot reach: the pool already does without that one.
pub(crate) async fn check_images_stay(app: &App, id: Uuid) -> Result<(), AppError> {
    let leaving = app.pool().read(|view| {
        let host = view.host(id)?;
        let agent = host.info.as_ref()?;
        Some((host.name.clone(), agent.id, agent.pool.as_ref()?.id))
    });
    let Some((host, agent, pool)) = leaving else {
        return Ok(());
    };

    let change = api::PoolChange {
        removed_host: Some(agent),
        ..api::PoolChange::default()
    };
    let context = RequestContext::generate();
    let mut members = connected_memberships(app).into_iter();
    let Some((member, _)) = members.find(|(member, membership)| *member != id && membership.id == pool)
    else {
        return Ok(());
    };

    let preview = app.call(member, async |agent| {
        agent.preview_protection(&context, &change).await
    });
    let images = preview
        .await
        .map(|preview| preview.last_images)
        .unwrap_or_default();
    if images.is_empty() {
        return Ok(());
    }
    Err(AppError::HasLastImages { host, images })
}

/// Records on another member that a host has left the pool.
///
/// # Errors
/// Fails if members are connected and none of them records it. The host then still has a member's access.
pub(crate) async fn mark_departed(app: &App, id: Uuid) -> Result<(), AppError> {
    let departed = app.pool().read(|view| {
        let agent = view.host(id)?.info.as_ref()?;
        Some((agent.id, agent.pool.as_ref()?.id))
    });
    let Some((agent, pool)) = departed else {
        return Ok(());
    };

    // One member is enough, because gossip tells the others.
    let mut outcome = Ok(());
    for (member, membership) in connected_memberships(app) {
        if member == id || membership.id != pool {
            continue;
        }
        outcome = record_departure(app, member, agent).await;
        if outcome.is_ok() {
            break;
        }
    }
    outcome
}

/// Has `member` record that a host, of which this app knows only the agent's ID, has left the pool.
///
/// # Errors
/// Fails if that host answers on the cluster network. Its instances would go on running outside the pool.
pub(crate) async fn remove_unlisted(app: &App, member: Uuid, agent: Uuid) -> Result<(), AppError> {
    let is_in_use = app.pool().read(|view| {
        let connected = view.hosts().filter(|host| is_connected(host));
        let mut infos = connected.filter_map(|host| host.info.as_ref());
        infos.any(|info| {
            let mut peers = info.links.iter().flat_map(|links| &links.machines);
            info.id == agent || peers.any(|peer| peer.machine == agent && peer.state == api::PeerState::Up)
        })
    });
    if is_in_use {
        return Err(AppError::InvalidText {
            field: "agent",
            rule: "must be a host that does not respond; add this one to the app to remove it",
        });
    }

    record_departure(app, member, agent).await
}

async fn record_departure(app: &App, member: Uuid, departed_agent: Uuid) -> Result<(), AppError> {
    let client = app.hosts().client(member)?;
    let config = client.pool(&RequestContext::generate()).await;
    let config = config.map_err(|err| app.agent_error(member, err))?;

    match change_member(&config, departed_agent, |departed| departed.left = true) {
        Some(changed) => push_cluster_config(app, member, changed).await.map(drop),
        None => Ok(()),
    }
}
