//! Enables and disables high availability (HA) for the pool, and selects the hosts that run the cluster store
//! (etcd).
//!
//! The hosts perform failover themselves, so the desktop app does not need to be running.

use api::client::RequestContext;
use api::{STORE_HOSTS_MAX, STORE_HOSTS_MIN};
use uuid::Uuid;

use crate::app::App;
use crate::cluster::membership;
use crate::contract::{ConnectionState, HostAddress, PoolHost};
use crate::error::AppError;

/// Enables HA: the instances of a failed host are restarted automatically on other hosts.
pub(crate) async fn enable(app: &App, context: &RequestContext) -> Result<(), AppError> {
    let members = app.pool().read(|view| select_etcd_members(view.hosts()));
    let Some((first, _)) = members.first().filter(|_| members.len() >= STORE_HOSTS_MIN) else {
        let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
        return Err(AppError::OutOfRange {
            field: "machines",
            value: count(members.len()),
            min: count(STORE_HOSTS_MIN),
            max: count(STORE_HOSTS_MAX),
        });
    };
    let client = app.hosts().client(*first)?;
    let agent_ids = members.iter().map(|(_, agent_id)| *agent_id).collect();
    let result = client.enable_ha(context, agent_ids).await;
    result.map_err(|err| app.agent_error(*first, err))?;
    membership::sync_cluster_config(app).await;
    Ok(())
}

/// Disables HA.
pub(crate) async fn disable(app: &App, context: &RequestContext) -> Result<(), AppError> {
    let peer = app.pool().read(|view| {
        view.hosts()
            .find(|host| is_connected_peer(host))
            .map(|host| host.id)
    });
    let host = peer.ok_or(AppError::OutOfRange {
        field: "machines",
        value: 0,
        min: 1,
        max: 1,
    })?;
    let result = app.hosts().client(host)?.disable_ha(context).await;
    result.map_err(|err| app.agent_error(host, err))?;
    membership::sync_cluster_config(app).await;
    Ok(())
}

fn is_connected_peer(host: &PoolHost) -> bool {
    let is_connected = matches!(host.connection, ConnectionState::Connected { .. });
    is_connected && host.info.as_ref().is_some_and(|info| info.links.is_some())
}

/// Selects the etcd members, as `(host id, agent id)` pairs. The local host is the last choice, because it
/// may be a laptop that leaves the network.
fn select_etcd_members<'a>(hosts: impl Iterator<Item = &'a PoolHost>) -> Vec<(Uuid, Uuid)> {
    let mut candidates: Vec<&PoolHost> = hosts.filter(|host| is_connected_peer(host)).collect();
    candidates.sort_by_key(|host| (matches!(host.address, HostAddress::Local), host.name.clone()));
    let count = planner::ha::voting_host_count(candidates.len());
    let ids = candidates
        .iter()
        .filter_map(|host| Some((host.id, host.info.as_ref()?.id)));
    ids.take(count).collect()
}
