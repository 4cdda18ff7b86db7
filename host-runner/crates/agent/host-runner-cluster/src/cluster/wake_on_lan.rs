//! Tracks suspended hosts and wakes them with Wake-on-LAN.
//!
//! The cluster configuration holds each suspended host's MAC addresses, so any host on its LAN can send the
//! magic packet.

use std::time::Duration;

use api::{ApiError, ClusterConfig, ErrorCode, HostSuspension, magic_packet};
use uuid::Uuid;

use crate::host::HostInfoCache;
use crate::sys::clock::now;

/// Time that a host gets to suspend. If it is running after that, it has resumed.
const SUSPEND_GRACE_PERIOD: Duration = Duration::from_secs(120);

/// Records that a host is suspended and which MAC addresses wake it.
pub fn mark_suspended(host_info: &HostInfoCache, host: Uuid, macs: Vec<String>) {
    let suspension = HostSuspension {
        since: now(),
        wakes_on: macs,
        called: false,
    };
    update_config(host_info, |pool| pool.with_asleep(host, Some(suspension)));
}

/// Records that a host is awake.
pub fn mark_awake(host_info: &HostInfoCache, host: Uuid) {
    update_config(host_info, |pool| pool.with_asleep(host, None));
}

/// Requests that a host wake up. Returns whether it was suspended.
pub async fn wake_host(host_info: &HostInfoCache, host: Uuid) -> bool {
    let suspension_record = host_info
        .cluster_config()
        .ok()
        .and_then(|pool| pool.member(host)?.asleep.clone());
    let Some(suspension) = suspension_record else {
        return false;
    };
    if suspension.called {
        // The magic packet is already being resent until the host responds.
        return true;
    }
    tracing::info!(%host, "waking suspended host");
    send_magic_packet(&suspension).await;
    let waking = HostSuspension {
        called: true,
        ..suspension
    };
    update_config(host_info, |pool| pool.with_asleep(host, Some(waking)));
    true
}

/// Wakes one suspended host, unless one is already waking. Returns whether a host is waking.
pub async fn wake_any_host(host_info: &HostInfoCache) -> bool {
    let Ok(pool) = host_info.cluster_config() else {
        return false;
    };
    let suspended = pool
        .active_members()
        .filter_map(|member| Some((member.machine, member.asleep.as_ref()?)));
    let suspended: Vec<(Uuid, bool)> = suspended
        .map(|(host, suspension)| (host, suspension.called))
        .collect();
    match suspended
        .iter()
        .find(|(_, is_waking)| *is_waking)
        .or(suspended.first())
    {
        Some((_, true)) => true,
        Some((host, false)) => wake_host(host_info, *host).await,
        None => false,
    }
}

/// Returns whether a host with more free capacity could have accepted the request.
pub fn is_capacity_error(error: &ApiError) -> bool {
    matches!(
        error.code,
        ErrorCode::InsufficientMemory | ErrorCode::InsufficientDisk | ErrorCode::PlacementRule
    )
}

/// Wakes a suspended host if more capacity could resolve `refusal`. Returns whether a host is waking.
pub async fn wake_host_for(host_info: &HostInfoCache, refusal: &ApiError) -> bool {
    is_capacity_error(refusal) && wake_any_host(host_info).await
}

/// Returns whether a host has been asked to wake up and has not resumed yet.
pub fn is_any_host_waking(host_info: &HostInfoCache) -> bool {
    let pool = host_info.cluster_config().ok();
    let mut hosts = pool.iter().flat_map(ClusterConfig::active_members);
    hosts.any(|host| host.asleep.as_ref().is_some_and(|suspension| suspension.called))
}

/// Resends the magic packet to waking hosts, and clears this host's own suspension once it has resumed.
pub async fn reconcile(host_info: &HostInfoCache) {
    let Ok(pool) = host_info.cluster_config() else {
        return;
    };
    let local_host = host_info.current().id;
    for member in pool.active_members() {
        let Some(suspension) = &member.asleep else {
            continue;
        };
        let suspended_ms = now().unix_ms().saturating_sub(suspension.since.unix_ms());
        if member.machine != local_host {
            if suspension.called {
                send_magic_packet(suspension).await;
            }
        } else if u128::from(suspended_ms.unsigned_abs()) > SUSPEND_GRACE_PERIOD.as_millis() {
            mark_awake(host_info, local_host);
        }
    }
}

async fn send_magic_packet(suspension: &HostSuspension) {
    if let Err(error) = magic_packet::wake(&suspension.wakes_on).await {
        tracing::debug!(%error, "cannot send the Wake-on-LAN packet from this host");
    }
}

fn update_config(host_info: &HostInfoCache, change: impl FnOnce(&ClusterConfig) -> ClusterConfig) {
    if let Err(error) = host_info.update_cluster_config(change) {
        tracing::warn!(
            error = &error as &dyn std::error::Error,
            "cannot persist the host's suspension state"
        );
    }
}
