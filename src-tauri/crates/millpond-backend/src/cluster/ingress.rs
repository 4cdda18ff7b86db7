//! Ingress gateways: hosts with a public address that forward ports into the pool without being members of
//! it.
//!
//! The forwarding targets are stored only in the cluster configuration. A gateway receives the minimum it
//! needs, from any desktop app that can reach both it and the pool.

use std::collections::{BTreeMap, BTreeSet};

use api::client::RequestContext;
use api::{ClusterConfig, HostInfo, IngressConfig, IngressPort, NetworkMode};
use pool_ops::gateway::{self, GatewayChange, GatewayError, Members};
use uuid::Uuid;

use crate::app::App;
use crate::cluster::membership::{push_cluster_config, sync_cluster_config};
use crate::cluster::mesh::join_cluster_network;
use crate::contract::{ConnectionState, PoolHost};
use crate::error::AppError;
use crate::hosts::addresses::shareable_endpoint;

/// The configuration last pushed to each gateway, with the cluster configuration revision it was derived
/// from.
pub(crate) type PushedConfigs = BTreeMap<Uuid, (String, IngressConfig)>;

/// Makes a host an ingress gateway for the hosts on the cluster network.
pub(crate) async fn enable(app: &App, context: &RequestContext, host_id: Uuid) -> Result<(), AppError> {
    let unknown = || AppError::UnknownHost { id: host_id };
    let gateway_host = app.pool().read(|view| view.host(host_id).cloned());
    let gateway_host = gateway_host.ok_or_else(unknown)?;
    let info = gateway_host.info.clone().ok_or_else(unknown)?;
    let peer = match find_peer(app, Some(host_id)) {
        Some((peer, _)) => peer,
        None => join_other_hosts(app, context, host_id).await?,
    };
    let endpoints = info.gateway_endpoints(shareable_endpoint(&gateway_host.address));
    if endpoints.is_empty() {
        return Err(AppError::NoPublicAddress);
    }

    // The gateway's key comes from the gateway, so it must be connected.
    app.hosts().client(host_id)?;
    let name = gateway_host.name;
    apply(
        app,
        context,
        peer,
        info.id,
        GatewayChange::Enable { name, endpoints },
    )
    .await
}

/// The pool, through one of its hosts on the cluster network.
struct PoolMembers<'a> {
    app: &'a App,
    context: &'a RequestContext,
    peer: Uuid,
}

impl Members for PoolMembers<'_> {
    type Error = AppError;

    async fn fetch(&self) -> Result<ClusterConfig, AppError> {
        fetch_cluster_config(self.app, self.context, self.peer).await
    }

    async fn store(&self, pool: ClusterConfig) -> Result<ClusterConfig, AppError> {
        push_cluster_config(self.app, self.peer, pool).await
    }

    async fn spread(&self, _: &ClusterConfig) -> Result<(), AppError> {
        // The periodic synchronization reaches the hosts that this misses.
        sync_cluster_config(self.app).await;
        Ok(())
    }
}

/// A gateway that is not connected gets its configuration from [`sync_gateways`] when it is.
async fn apply(
    app: &App,
    context: &RequestContext,
    peer: Uuid,
    gateway_id: Uuid,
    change: GatewayChange,
) -> Result<(), AppError> {
    let members = PoolMembers { app, context, peer };
    let client = pool_ops::batch::Hosts::client(app, gateway_id).ok();

    let applied = Box::pin(gateway::apply(
        &members,
        client.as_ref(),
        context,
        gateway_id,
        change,
    ))
    .await;
    applied.map_err(|error| match error {
        GatewayError::Members(error) => error,
        GatewayError::Gateway(err) => app.error_of_agent(gateway_id, err),
        GatewayError::NotAGateway => AppError::UnknownHost { id: gateway_id },
        GatewayError::Contended => AppError::Contended,
        GatewayError::NoAddress => AppError::NoIngressBackend,
    })
}

/// Joins the other eligible hosts to the cluster network, which carries the gateway's traffic, and returns
/// one of them.
async fn join_other_hosts(app: &App, context: &RequestContext, gateway: Uuid) -> Result<Uuid, AppError> {
    let is_eligible = |host: &&PoolHost| {
        let is_connected = matches!(host.connection, ConnectionState::Connected { .. });
        let assigns_addresses = |info: &HostInfo| info.network == NetworkMode::Pool && info.door.is_none();
        host.id != gateway && is_connected && host.info.as_ref().is_some_and(assigns_addresses)
    };
    let hosts: Vec<Uuid> =
        (app.pool()).read(|view| view.hosts().filter(is_eligible).map(|host| host.id).collect());
    let outcomes = join_cluster_network(app, context, &hosts).await;
    let first = outcomes.into_iter().find(|outcome| outcome.error.is_none());
    first
        .map(|outcome| outcome.host)
        .ok_or(AppError::NoIngressBackend)
}

/// Replaces a gateway's port forwards. `gateway_id` is the gateway's agent id, as in the cluster
/// configuration.
pub(crate) async fn set_ports(
    app: &App,
    context: &RequestContext,
    gateway_id: Uuid,
    ports: Vec<IngressPort>,
) -> Result<(), AppError> {
    let (peer, _) = find_peer(app, None).ok_or(AppError::NoIngressBackend)?;
    apply(app, context, peer, gateway_id, GatewayChange::SetPorts(ports)).await
}

/// Disables an ingress gateway. The pool stops using it even if it is unreachable.
pub(crate) async fn disable(app: &App, context: &RequestContext, gateway_id: Uuid) -> Result<(), AppError> {
    let (peer, _) = find_peer(app, None).ok_or(AppError::NoIngressBackend)?;
    apply(app, context, peer, gateway_id, GatewayChange::Disable).await
}

/// Pushes the current configuration to each connected gateway whose configuration is out of date.
pub(crate) async fn sync_gateways(app: &App, last_pushed: &mut PushedConfigs) {
    let gateways: Vec<(Uuid, HostInfo)> = app.pool().read(|view| {
        let connected = view
            .hosts()
            .filter(|host| matches!(host.connection, ConnectionState::Connected { .. }));
        let gateways = connected.filter_map(|host| Some((host.id, host.info.clone()?)));
        gateways.filter(|(_, info)| info.door.is_some()).collect()
    });
    last_pushed.retain(|host, _| gateways.iter().any(|(gateway, _)| gateway == host));
    let Some((peer, revision)) = find_peer(app, None).filter(|_| !gateways.is_empty()) else {
        return;
    };
    let is_stale = |(host, _): &(Uuid, HostInfo)| {
        last_pushed
            .get(host)
            .is_none_or(|(pushed, _)| *pushed != revision)
    };
    if !gateways.iter().any(is_stale) {
        return;
    }
    let context = RequestContext::generate();
    let Ok(cluster) = fetch_cluster_config(app, &context, peer).await else {
        return;
    };
    for (host, info) in gateways {
        // A gateway that this pool has disabled, or never had, belongs to another pool.
        let is_ours = cluster
            .enabled_gateways()
            .any(|gateway| gateway.machine == info.id);
        let Some(config) = cluster.ingress_config(info.id).filter(|_| is_ours) else {
            continue;
        };
        let is_up_to_date = match last_pushed.get(&host) {
            Some((_, pushed)) => *pushed == config,
            None => matches_config(&info, &config),
        };
        if !is_up_to_date {
            let Ok(client) = app.hosts().client(host) else {
                continue;
            };
            if let Err(error) = client.enable_ingress_gateway(&context, &config).await {
                tracing::warn!(%host, %error, "cannot update the ingress gateway's configuration");
                continue;
            }
        }
        last_pushed.insert(host, (revision.clone(), config));
    }
}

/// Returns whether the state that a gateway reports matches `config`.
fn matches_config(info: &HostInfo, config: &IngressConfig) -> bool {
    let Some(gateway) = &info.door else { return false };
    let ports: Vec<u16> = gateway.ports.iter().map(|port| port.port).collect();
    let reported_peers: BTreeSet<Uuid> = gateway.machines.iter().map(|peer| peer.machine).collect();
    let expected_peers: BTreeSet<Uuid> = config.machines.iter().map(|peer| peer.machine).collect();
    ports == config.ports && reported_peers == expected_peers
}

/// Returns a connected host on the cluster network, other than `excluded`, and its cluster configuration
/// revision.
fn find_peer(app: &App, excluded: Option<Uuid>) -> Option<(Uuid, String)> {
    app.pool().read(|view| {
        let mut hosts = view.hosts().filter(|host| Some(host.id) != excluded);
        hosts.find_map(|host| {
            let is_connected = matches!(host.connection, ConnectionState::Connected { .. });
            let info = host
                .info
                .as_ref()
                .filter(|info| is_connected && info.links.is_some())?;
            Some((host.id, info.pool.as_ref()?.revision.clone()))
        })
    })
}

async fn fetch_cluster_config(
    app: &App,
    context: &RequestContext,
    host: Uuid,
) -> Result<ClusterConfig, AppError> {
    let result = app.hosts().client(host)?.pool(context).await;
    result.map_err(|err| app.agent_error(host, err))
}
