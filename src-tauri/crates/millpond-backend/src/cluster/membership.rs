//! Pool membership: keeps the hosts that this app manages in one pool, and their cluster configurations in
//! sync.
//!
//! The app stores no membership data itself, so any desktop app that reaches one host can discover the pool
//! from it.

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
    for host in &hosts {
        let Some(agent) = reported
            .iter()
            .find_map(|(_, config)| find_replaced(config, host))
        else {
            continue;
        };
        reported.retain(|(joining, _)| joining.machine != agent);
        if host.address != HostAddress::Local
            && let Err(error) = hosts::remove(app.hosts(), app.history(), host.id, &host.name).await
        {
            tracing::warn!(host = %host.name, %error, "cannot remove a host that has been replaced");
        }
    }
    for (agent, config) in converge(&reported, clock::now()) {
        let host = hosts
            .iter()
            .find(|host| host.info.as_ref().is_some_and(|reported| reported.id == agent));
        let Some(host) = host else { continue };
        if let Err(error) = push_cluster_config(app, host.id, config).await {
            tracing::warn!(host = %host.name, %error, "cannot push the cluster configuration");
        }
    }
}

/// Returns the ID of a host's agent if another host has replaced it, and the user has not added it again since.
fn find_replaced(config: &ClusterConfig, host: &PoolHost) -> Option<Uuid> {
    let agent = host.info.as_ref()?.id;
    let member = config
        .members
        .iter()
        .find(|member| member.machine == agent && member.left)?;
    let added_at_s = host.id.get_timestamp().map_or(0, |added_at| added_at.to_unix().0);
    (i64::try_from(added_at_s).ok()? * 1000 < member.replaced_at?.unix_ms()).then_some(agent)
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

/// Records on another member that a host has left the pool. If another desktop app still manages the host,
/// that app adds it again.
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
