//! Enables, changes and disables ingress gateways. Only a client can: the pool's hosts never contact a gateway's agent.

use api::client::{Client, ClientError, RequestContext};
use api::{ClusterConfig, IngressConfig, IngressGateway, IngressPort, IngressStatus};
use uuid::Uuid;

use crate::membership::{WIREGUARD_RETRY, change_member};

/// A client's access to the cluster configuration of a pool.
pub trait Members {
    type Error;

    /// Reads the configuration of one member.
    fn fetch(&self) -> impl Future<Output = Result<ClusterConfig, Self::Error>>;

    /// Merges a configuration into that of the same member, and returns the result.
    fn store(&self, pool: ClusterConfig) -> impl Future<Output = Result<ClusterConfig, Self::Error>>;

    /// Sends a configuration to the other members, which do not gossip gateways.
    fn spread(&self, pool: &ClusterConfig) -> impl Future<Output = Result<(), Self::Error>>;
}

/// A change to one gateway.
#[derive(Debug)]
pub enum GatewayChange {
    /// One that is enabled already keeps its ports.
    Enable { name: String, endpoints: Vec<String> },
    /// Replaces all forwards.
    SetPorts(Vec<IngressPort>),
    /// Replaces or removes the forward of one port.
    SetPort(u16, Option<IngressPort>),
    /// Also accepted for one that is disabled already, so that an interrupted change can be repeated.
    Disable,
}

/// Why a gateway was not changed, or not everywhere.
#[derive(Debug)]
pub enum GatewayError<E> {
    Members(E),
    Gateway(ClientError),
    /// The host is not an enabled gateway of this pool, or the client has no connection with which to enable it.
    NotAGateway,
    /// The pool has no address left for a gateway.
    NoAddress,
}

/// Changes the gateway with the agent ID `id`. Without a connection to it, only the pool learns of the change.
pub async fn apply<M: Members>(
    members: &M,
    gateway: Option<&Client>,
    context: &RequestContext,
    id: Uuid,
    requested: GatewayChange,
) -> Result<(), GatewayError<M::Error>> {
    let pool = members.fetch().await.map_err(GatewayError::Members)?;
    let send_config = |pool: &ClusterConfig| {
        let config = pool.ingress_config(id);
        async move {
            let gateway = gateway.ok_or(GatewayError::NotAGateway)?;
            let config = config.ok_or(GatewayError::NoAddress)?;
            configure(gateway, context, &config)
                .await
                .map_err(GatewayError::Gateway)
        }
    };

    let is_enabling = matches!(requested, GatewayChange::Enable { .. });
    let is_disabling = matches!(requested, GatewayChange::Disable);
    let changed = match requested {
        GatewayChange::Enable { name, endpoints } => {
            // The gateway first, because the pool needs its key. That can take minutes, so the pool is read again.
            let status = send_config(&pool).await?;
            let pool = members.fetch().await.map_err(GatewayError::Members)?;
            Some(enable(&pool, id, name, endpoints, status))
        }
        GatewayChange::SetPorts(ports) => change(&pool, id, |entry| entry.ports = ports),
        GatewayChange::SetPort(port, forward) => change(&pool, id, |entry| {
            entry.ports.retain(|other| other.port != port);
            entry.ports.extend(forward);
        }),
        GatewayChange::Disable => disable(&pool, id),
    };

    // A member can refuse the change, so the gateway opens no port before one has accepted it.
    let changed = changed.ok_or(GatewayError::NotAGateway)?;
    let pool = members.store(changed).await.map_err(GatewayError::Members)?;

    // A port must close even if a member is off, so that failure is reported last.
    let spread = members.spread(&pool).await;
    match gateway {
        Some(gateway) if is_disabling => {
            let disabled = gateway.disable_ingress_gateway(context).await;
            disabled.map_err(GatewayError::Gateway)?;
        }
        Some(_) if !is_enabling => drop(send_config(&pool).await?),
        _ => {}
    }
    spread.map_err(GatewayError::Members)
}

/// Sends a gateway the little that it needs to know of the pool.
async fn configure(
    gateway: &Client,
    context: &RequestContext,
    config: &IngressConfig,
) -> Result<IngressStatus, ClientError> {
    let send = || gateway.enable_ingress_gateway(context, config);
    WIREGUARD_RETRY.run(send, ClientError::is_timeout).await
}

/// Returns the configuration in which the host `id` is a gateway, given its response to [`configure`].
fn enable(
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
fn change(pool: &ClusterConfig, id: Uuid, change: impl FnOnce(&mut IngressGateway)) -> Option<ClusterConfig> {
    let mut entry = pool.enabled_gateways().find(|entry| entry.machine == id)?.clone();
    entry.generation = entry.generation.saturating_add(1);
    change(&mut entry);
    Some(pool.clone().with_gateway(entry))
}

/// Returns the configuration in which a gateway is disabled, or `None` if the pool never had it.
fn disable(pool: &ClusterConfig, id: Uuid) -> Option<ClusterConfig> {
    pool.doors.iter().find(|entry| entry.machine == id)?;
    let close = |entry: &mut IngressGateway| (entry.closed, entry.ports) = (true, Vec::new());
    Some(change(pool, id, close).unwrap_or_else(|| pool.clone()))
}
