//! Enables, changes and disables ingress gateways. The caller sends the resulting configuration to the pool's hosts.

use api::client::{Client, ClientError, RequestContext};
use api::{ClusterConfig, IngressConfig, IngressGateway, IngressStatus};
use uuid::Uuid;

use crate::membership::{WIREGUARD_RETRY, change_member};

/// Sends a gateway the little that it needs to know of the pool.
pub async fn configure(
    gateway: &Client,
    context: &RequestContext,
    config: &IngressConfig,
) -> Result<IngressStatus, ClientError> {
    let send = || gateway.enable_ingress_gateway(context, config);
    WIREGUARD_RETRY.run(send, ClientError::is_timeout).await
}

/// Returns the configuration in which the host `id` is a gateway, given its response to [`configure`]. One that is
/// enabled already keeps its ports.
pub fn enable(
    pool: &ClusterConfig,
    id: Uuid,
    name: String,
    endpoints: Vec<String>,
    status: IngressStatus,
) -> ClusterConfig {
    // Members trust each other, so a gateway must not be one.
    let pool = change_member(pool, id, |member| member.left = true).unwrap_or_else(|| pool.clone());
    let previous = pool.doors.iter().find(|entry| entry.machine == id);
    let entry = IngressGateway {
        machine: id,
        generation: previous.map_or(1, |entry| entry.generation.saturating_add(1)),
        closed: false,
        number: pool.gateway_number(id).unwrap_or_default(),
        name,
        key: status.key,
        port: status.port,
        hosts: endpoints,
        ports: (previous.filter(|entry| !entry.closed)).map_or_else(Vec::new, |entry| entry.ports.clone()),
    };
    pool.with_gateway(entry)
}

/// Returns the configuration with the next generation of a gateway's entry, or `None` unless it is enabled.
pub fn change(
    pool: &ClusterConfig,
    id: Uuid,
    change: impl FnOnce(&mut IngressGateway),
) -> Option<ClusterConfig> {
    let mut entry = pool.enabled_gateways().find(|entry| entry.machine == id)?.clone();
    entry.generation = entry.generation.saturating_add(1);
    change(&mut entry);
    Some(pool.clone().with_gateway(entry))
}

/// Returns the configuration in which a gateway is disabled, or `None` if the pool never had it. One that is
/// disabled already is accepted, so that an interrupted command can be repeated.
pub fn disable(pool: &ClusterConfig, id: Uuid) -> Option<ClusterConfig> {
    pool.doors.iter().find(|entry| entry.machine == id)?;
    let close = |entry: &mut IngressGateway| (entry.closed, entry.ports) = (true, Vec::new());
    Some(change(pool, id, close).unwrap_or_else(|| pool.clone()))
}
