//! The desktop app's loop that copies shared state to the hosts, for those outside the cluster network.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use api::PoolMembership;
use api::client::RequestContext;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::app::App;
use crate::cluster::membership::{connected_memberships, is_connected, sync_cluster_config};
use crate::cluster::pool_sync::SyncSchedule;
use crate::cluster::{firewall, image_sources, ingress, lan_networks, notifications, relay};
use crate::storage::{backup_jobs, backups};

const SYNC_INTERVAL: Duration = Duration::from_secs(3);

/// Periodically synchronizes notification settings, templates, backup jobs, users, ingress gateways and the
/// cluster configuration, until `stop` is cancelled.
pub(crate) async fn run_sync_loop(app: Weak<App>, stop: CancellationToken) {
    // Memberships after the last synchronization. If they did not converge, a retry is only useful once they
    // change.
    let mut last_synced = Vec::new();
    let mut pushed_templates = BTreeMap::new();
    let mut shared_state_schedule = SyncSchedule::default();
    let mut pushed_gateway_configs = ingress::PushedConfigs::new();
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(SYNC_INTERVAL) => {}
        }
        let Some(app) = app.upgrade() else { return };
        tokio::select! {
            () = stop.cancelled() => return,
            () = backups::sync_templates(&app, &mut pushed_templates) => {}
        }
        tokio::select! {
            () = stop.cancelled() => return,
            () = sync_shared_state(&app, &mut shared_state_schedule) => {}
        }
        tokio::select! {
            () = stop.cancelled() => return,
            () = ingress::sync_gateways(&app, &mut pushed_gateway_configs) => {}
        }
        let memberships = connected_memberships(&app);
        let is_converged = memberships
            .windows(2)
            .all(|pair| pair.first().map(revision) == pair.last().map(revision));
        // Any change may be the removal of a host that is down.
        let has_host_down = app
            .pool()
            .read(|view| view.hosts().any(|host| !is_connected(host)));
        if memberships == last_synced
            || (is_converged && !has_host_down && memberships.len() == last_synced.len())
        {
            continue;
        }
        tokio::select! {
            () = stop.cancelled() => return,
            () = sync_cluster_config(&app) => {}
        }
        last_synced = connected_memberships(&app);
    }
}

async fn sync_shared_state(app: &App, schedule: &mut SyncSchedule) {
    for hosts in schedule.take_due(app) {
        let context = RequestContext::generate();
        backup_jobs::sync(app, &context, &hosts).await;
        relay::sync_quietly::<api::UserSet>(app, &context, &hosts).await;
        firewall::sync_quietly(app, &context, &hosts).await;
        notifications::sync(app, &context, &hosts).await;
        image_sources::sync(app, &context, &hosts).await;
        lan_networks::sync(app, &context, &hosts).await;
    }
}

fn revision((_, membership): &(Uuid, PoolMembership)) -> &str {
    &membership.revision
}
