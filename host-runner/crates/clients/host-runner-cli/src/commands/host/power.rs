//! `host reboot`, `shutdown`, `suspend` and `wake`.

use std::time::Duration;

use api::{ApiError, ErrorCode, PoolChange, PowerAction, magic_packet};
use tokio::time::Instant;

use crate::args::{CommonArgs, ConfirmArgs, HostPowerArgs, WaitArgs};
use crate::commands::client::{AgentClient, RequestError};
use crate::commands::output::confirm;
use crate::commands::protection::{Announcement, previews_outages};
use crate::commands::wait::Waiter;
use crate::commands::{CommandError, print_notice};

/// Pause between attempts to reach a rebooting host. Each may be an SSH login, which servers rate-limit.
const RECONNECT_INTERVAL: Duration = Duration::from_secs(3);
const PREVIEW_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn request(
    host: &AgentClient,
    action: PowerAction,
    confirmation: ConfirmArgs,
) -> Result<(), RequestError> {
    let (verb, done) = match action {
        PowerAction::Off => ("shut down", "shutting down"),
        PowerAction::Restart => ("reboot", "rebooting"),
        PowerAction::Sleep => ("suspend", "suspending"),
    };

    // A backup target that hangs must not keep a host from being switched off.
    if !matches!(
        tokio::time::timeout(PREVIEW_TIMEOUT, announce(host)).await,
        Ok(Ok(_))
    ) {
        print_notice("warning: the effect on backups and replicas could not be checked");
    }

    confirm(confirmation, &format!("{verb} host {}", host.host_name()))?;
    host.fetch_info().await?;
    let requested = pool_ops::host::set_power(&host.client, &host.context, action).await;
    let name = host.host_name();
    if requested.map_err(|err| host.wrap_error(err))? {
        print_notice(&format!("{done} host {name}"));
    } else {
        print_notice(&format!("host {name} stopped responding, and is probably {done}"));
    }
    Ok(())
}

async fn announce(host: &AgentClient) -> Result<Announcement, RequestError> {
    let change = PoolChange {
        offline_host: previews_outages(host).then(|| host.host_id()),
        ..PoolChange::default()
    };
    Box::pin(Announcement::print(&host.entry_host(), &change)).await
}

pub(super) async fn reboot(
    common: &CommonArgs,
    args: &HostPowerArgs,
    wait: WaitArgs,
) -> Result<(), CommandError> {
    let host = super::connect(common, &args.host).await?;
    let requested_at = Instant::now();
    request(&host, PowerAction::Restart, args.confirm).await?;
    let Some(waiter) = Waiter::if_requested(wait) else {
        return Ok(());
    };
    // The command's own connection may have gone down with the host.
    let uptime = async || {
        let host = super::connect(common, &args.host).await.ok()?;
        let usage = host.client.usage(&host.context).await.ok()?;
        Some(Duration::from_secs(usage.uptime_s.into()))
    };
    let poll = async || {
        tokio::time::sleep(RECONNECT_INTERVAL).await;
        Ok(Box::pin(uptime())
            .await
            .filter(|uptime| *uptime <= requested_at.elapsed()))
    };
    waiter
        .until(&format!("host {} to boot", host.host_name()), poll)
        .await?;
    print_notice(&format!("host {} has rebooted", host.host_name()));
    Ok(())
}

pub(super) async fn wake(host: &AgentClient, macs: &[String], wait: WaitArgs) -> Result<(), RequestError> {
    let (entry, name) = (host.entry_host(), host.host_name());
    let pool = entry.fetch_pool().await?;
    if !macs.is_empty() {
        magic_packet::wake(macs).await.map_err(|error| {
            let message = format!("cannot send the Wake-on-LAN packet: {error}");
            RequestError::Failed(ApiError::new(ErrorCode::PowerFailed, message))
        })?;
    } else if pool
        .member(host.host_id())
        .is_some_and(|member| member.asleep.is_some())
    {
        // The hosts send the packet until the suspended one responds.
        let call = |member: &mut api::PoolMember| {
            if let Some(suspension) = &mut member.asleep {
                suspension.called = true;
            }
        };
        entry.update_member(host.host_id(), call).await?;
    } else if host.fetch_info().await.is_ok() {
        print_notice(&format!("host {name} is already up"));
        return Ok(());
    } else if has_known_mac(&entry, host).await {
        return crate::commands::pool::power::wake(&entry, vec![host.host_id()], wait).await;
    } else {
        let message = format!(
            "the pool knows no interface of host {name} with Wake-on-LAN, and so no MAC address; add --mac"
        );
        return Err(RequestError::Failed(ApiError::new(
            ErrorCode::WrongState,
            message,
        )));
    }
    print_notice(&format!("waking host {name}"));
    if let Some(waiter) = Waiter::if_requested(wait) {
        let poll = async || Ok(host.fetch_info().await.ok());
        waiter.until(&format!("host {name} to wake"), poll).await?;
    }
    Ok(())
}

async fn has_known_mac(entry: &AgentClient, host: &AgentClient) -> bool {
    let Ok(status) = entry.client.pool_power(&entry.context).await else {
        return false;
    };
    let mut hosts = status.hosts.iter();
    hosts.any(|known| known.host == host.host_id() && known.has_wake_on_lan)
}
