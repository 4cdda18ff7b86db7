//! Decides when, and between which hosts, the app copies the state that all hosts of a pool share.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use uuid::Uuid;

use crate::app::App;
use crate::cluster::membership::connected_memberships;
use crate::contract::ConnectionState;

/// How often the copies are compared while the same hosts stay connected.
const SYNC_INTERVAL: Duration = Duration::from_secs(60);

/// When the copies were last compared, and on which hosts.
#[derive(Default)]
pub(crate) struct SyncSchedule {
    last: Option<(Instant, BTreeMap<Uuid, Vec<Uuid>>)>,
}

impl SyncSchedule {
    /// Returns the hosts of each pool if a host has connected or changed pools, or [`SYNC_INTERVAL`] has passed.
    pub(crate) fn take_due(&mut self, app: &App) -> Vec<Vec<Uuid>> {
        let pools = connected_pools(app);
        if self
            .last
            .as_ref()
            .is_some_and(|(at, last)| *last == pools && at.elapsed() < SYNC_INTERVAL)
        {
            return Vec::new();
        }
        self.last = Some((Instant::now(), pools.clone()));
        pools.into_values().collect()
    }
}

/// Returns the connected hosts in the pool of `host`.
pub(crate) fn pool_members(app: &App, host: Uuid) -> Vec<Uuid> {
    let mut pools = connected_pools(app).into_values();
    pools.find(|hosts| hosts.contains(&host)).unwrap_or_default()
}

/// Returns the connected hosts of the pool, preferring a pool that has a cluster network.
pub(crate) fn managed_hosts(app: &App) -> Vec<Uuid> {
    let first = app.pool().read(|view| {
        let connected = view
            .hosts()
            .filter(|host| matches!(host.connection, ConnectionState::Connected { .. }));
        let agents = connected.filter_map(|host| Some((host.id, host.info.as_ref()?)));
        let members = agents.filter(|(_, info)| info.door.is_none());
        members
            .min_by_key(|(_, info)| (info.links.is_none(), info.pool.is_none()))
            .map(|(host, _)| host)
    });
    let Some(first) = first else { return Vec::new() };
    let others = pool_members(app, first).into_iter().filter(|host| *host != first);
    std::iter::once(first).chain(others).collect()
}

/// Returns the connected hosts by pool ID, except ingress gateways: they are not trusted to name a backup target, a
/// recovery key or a user.
fn connected_pools(app: &App) -> BTreeMap<Uuid, Vec<Uuid>> {
    let mut pools: BTreeMap<Uuid, Vec<Uuid>> = BTreeMap::new();
    for (host, pool) in connected_memberships(app) {
        pools.entry(pool.id).or_default().push(host);
    }
    pools
}
