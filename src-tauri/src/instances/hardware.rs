//! Commands that change an instance's virtual hardware.

use api::client::RequestContext;
use api::{HardwareConfig, Instance};
use uuid::Uuid;

use crate::app::App;
use crate::error::AppError;

/// Replaces an instance's hardware. The agent keeps what a running guest cannot take as pending.
pub(crate) async fn set(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    instance: Uuid,
    config: &HardwareConfig,
) -> Result<Instance, AppError> {
    let client = app.hosts().client(host)?;
    let result = client.set_hardware(context, instance, config).await;
    result.map_err(|err| app.agent_error(host, err))
}

/// Discards the hardware changes that wait for a restart.
pub(crate) async fn discard_pending(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    instance: Uuid,
) -> Result<Instance, AppError> {
    let client = app.hosts().client(host)?;
    let result = client.discard_pending_hardware(context, instance).await;
    result.map_err(|err| app.agent_error(host, err))
}
