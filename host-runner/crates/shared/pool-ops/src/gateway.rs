//! Enables, changes and disables ingress gateways. Only a client can: the pool's hosts never contact a gateway's agent.

use api::client::{Client, ClientError, RequestContext};
use api::{ClusterConfig, IngressConfig, IngressGateway, IngressPort, IngressStatus, MergedByField as _};
use uuid::Uuid;

use crate::membership::{WIREGUARD_RETRY, change_member};

/// How often a change is sent while other clients' changes reach the same member first.
const STORE_ATTEMPTS: usize = 32;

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
    /// Other clients kept changing the gateway.
    Contended,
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
    let pool = match requested {
        GatewayChange::Enable { name, endpoints } => {
            // The gateway first, because the pool needs its key. That can take minutes, so the pool is read again.
            let status = send_config(&pool).await?;
            let pool = members.fetch().await.map_err(GatewayError::Members)?;
            let edit = |pool: &ClusterConfig| Some(enable(pool, id, &name, &endpoints, &status));
            store(members, pool, id, edit).await?
        }
        GatewayChange::SetPorts(ports) => {
            let edit = |pool: &ClusterConfig| change(pool, id, |entry| entry.ports.clone_from(&ports));
            store(members, pool, id, edit).await?
        }
        GatewayChange::SetPort(port, forward) => {
            let edit = |pool: &ClusterConfig| change(pool, id, |entry| set_port(entry, port, forward));
            store(members, pool, id, edit).await?
        }
        GatewayChange::Disable => store(members, pool, id, |pool: &ClusterConfig| disable(pool, id)).await?,
    };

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

/// Has a member accept an edit of `pool`, and returns its configuration. It can refuse, so the gateway opens no port
/// before that.
async fn store<M: Members>(
    members: &M,
    pool: ClusterConfig,
    id: Uuid,
    edit: impl Fn(&ClusterConfig) -> Option<ClusterConfig>,
) -> Result<ClusterConfig, GatewayError<M::Error>> {
    let settings = |pool: &ClusterConfig| pool.doors.iter().find(|entry| entry.machine == id)?.settings();

    // A member keeps what another client has stored since `pool` was read. The edit is then made again, on top of that.
    let mut changed = edit(&pool).ok_or(GatewayError::NotAGateway)?;
    for _ in 0..STORE_ATTEMPTS {
        let stored = members.store(changed).await.map_err(GatewayError::Members)?;
        changed = edit(&stored).ok_or(GatewayError::NotAGateway)?;
        if settings(&changed) == settings(&stored) {
            return Ok(stored);
        }
    }
    Err(GatewayError::Contended)
}

/// Replaces, adds or removes the forward of one port. Doing so twice changes nothing more.
fn set_port(entry: &mut IngressGateway, port: u16, forward: Option<IngressPort>) {
    if forward.is_none_or(|forward| !entry.ports.contains(&forward)) {
        entry.ports.retain(|other| other.port != port);
        entry.ports.extend(forward);
    }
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
    name: &str,
    endpoints: &[String],
    status: &IngressStatus,
) -> ClusterConfig {
    // Members trust each other, so a gateway must not be one.
    let pool = change_member(pool, id, |member| member.left = true).unwrap_or_else(|| pool.clone());
    let previous = pool.doors.iter().find(|entry| entry.machine == id);
    let entry = IngressGateway {
        machine: id,
        generation: previous.map_or(1, |entry| entry.generation.saturating_add(1)),
        closed: false,
        number: pool.gateway_number(id).unwrap_or_default(),
        name: name.to_owned(),
        key: status.key.clone(),
        port: status.port,
        hosts: endpoints.to_vec(),
        ports: (previous.filter(|entry| !entry.closed)).map_or_else(Vec::new, |entry| entry.ports.clone()),
        field_versions: previous.and_then(|entry| entry.field_versions.clone()),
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
    Some(change(pool, id, |entry| entry.set_settings(None)).unwrap_or_else(|| pool.clone()))
}
