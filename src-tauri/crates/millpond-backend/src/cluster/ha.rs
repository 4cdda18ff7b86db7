//! Enables and disables high availability (HA) for the pool.
//!
//! The hosts perform failover themselves, so the desktop app does not need to be running.

use api::client::RequestContext;
use api::{STORE_HOSTS_MAX, STORE_HOSTS_MIN};
use pool_ops::ha::{Candidate, choose_voters};

use crate::app::App;
use crate::cluster::membership;
use crate::contract::{ConnectionState, HostAddress, PoolHost};
use crate::error::AppError;

/// Enables HA: the instances of a failed host are restarted automatically on other hosts.
pub(crate) async fn enable(app: &App, context: &RequestContext) -> Result<(), AppError> {
    let mut peers: Vec<PoolHost> = app.pool().read(|view| view.hosts().cloned().collect());
    peers.retain(is_connected_peer);
    let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
    let too_few = |found| AppError::OutOfRange {
        field: "machines",
        value: count(found),
        min: count(STORE_HOSTS_MIN),
        max: count(STORE_HOSTS_MAX),
    };
    let witness = peers.iter().find_map(|host| host.info.as_ref()?.joined_witness());
    let voters = choose_voters(peers.iter().filter_map(to_candidate).collect(), witness).map_err(too_few)?;
    let host = peers.first().ok_or_else(|| too_few(0))?.id;
    app.call(host, async |agent| {
        pool_ops::ha::enable(&agent, context, voters).await
    })
    .await?;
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

fn to_candidate(host: &PoolHost) -> Option<Candidate> {
    let info = host.info.as_ref()?;
    Some(Candidate {
        is_portable: info.portable,
        is_local: host.address == HostAddress::Local,
        name: host.name.clone(),
        id: info.id,
    })
}
