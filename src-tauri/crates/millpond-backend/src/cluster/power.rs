//! Host power control: power off, suspend, reboot and Wake-on-LAN.

use std::time::Duration;

use api::client::RequestContext;
use api::{PowerAction, magic_packet};
use uuid::Uuid;

use crate::app::App;
use crate::clock;
use crate::error::AppError;
use crate::pool::LivePoolView;

/// Time allowed for a woken host to become reachable.
const WAKE_TIMEOUT: Duration = Duration::from_secs(180);

/// Powers off, suspends or reboots a host, and records the action so that the disconnect is not treated as a
/// failure.
pub(crate) async fn perform(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    action: PowerAction,
) -> Result<(), AppError> {
    let client = app.hosts().client(host)?;
    let record = |pending_action| {
        app.pool()
            .modify(|view| view.record_power_request(host, pending_action));
    };
    // Record the action first: the connection may drop before the response arrives.
    record(Some((action, clock::now())));
    let requested = pool_ops::host::set_power(&client, context, action).await;
    requested.map(drop).map_err(|err| {
        record(None);
        app.agent_error(host, err)
    })
}

/// Wakes a host on this computer's local network.
pub(crate) async fn wake(app: &App, host: Uuid) -> Result<(), AppError> {
    send_magic_packet(app, host).await?;
    app.pool().modify(|view| view.record_wake_request(host));
    Ok(())
}

/// Wakes a host if it is suspended, and waits for it to connect.
///
/// The host stays marked as suspended meanwhile, so that concurrent callers also wait. It is considered
/// failed if it does not connect in time.
pub(crate) async fn ensure_awake(app: &App, host: Uuid) -> Result<(), AppError> {
    let is_suspended = |view: &LivePoolView| view.host(host).is_some_and(|state| state.asleep);
    if !app.pool().read(is_suspended) {
        return Ok(());
    }
    send_magic_packet(app, host).await?;
    let result = app.hosts().client_within(host, WAKE_TIMEOUT).await;
    app.pool().modify(|view| view.record_wake_request(host));
    result.map(drop)
}

async fn send_magic_packet(app: &App, host: Uuid) -> Result<(), AppError> {
    let mac_addresses = app.pool().read(|view| {
        let info = view.host(host)?.info.as_ref()?;
        Some(info.wakes_on.clone())
    });
    let mac_addresses = mac_addresses.ok_or(AppError::UnknownHost { id: host })?;
    magic_packet::wake(&mac_addresses)
        .await
        .map_err(AppError::WakeOnLan)
}
