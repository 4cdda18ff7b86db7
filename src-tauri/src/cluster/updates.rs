//! Commands for rolling updates. An agent coordinates the update, so it continues while the app is closed.

use api::client::RequestContext;
use api::{RollingUpdate, RollingUpdateOptions, UpdatePreview};
use uuid::Uuid;

use crate::app::App;
use crate::error::AppError;

/// Returns what a rolling update would do.
pub(crate) async fn preview(
    app: &App,
    context: &RequestContext,
    coordinator: Uuid,
    options: &RollingUpdateOptions,
) -> Result<UpdatePreview, AppError> {
    let client = app.hosts().client(coordinator)?;
    let preview = client.preview_rolling_update(context, options).await;
    preview.map_err(|err| app.agent_error(coordinator, err))
}

/// Starts a rolling update.
pub(crate) async fn start(
    app: &App,
    context: &RequestContext,
    coordinator: Uuid,
    id: Uuid,
    options: &RollingUpdateOptions,
) -> Result<RollingUpdate, AppError> {
    let client = app.hosts().client(coordinator)?;
    let update = client.start_rolling_update(context, id, options).await;
    update.map_err(|err| app.agent_error(coordinator, err))
}

/// Returns the latest rolling update that a host has coordinated.
pub(crate) async fn latest(
    app: &App,
    context: &RequestContext,
    coordinator: Uuid,
) -> Result<Option<RollingUpdate>, AppError> {
    let client = app.hosts().client(coordinator)?;
    let updates = client.rolling_updates(context).await;
    Ok(updates.map_err(|err| app.agent_error(coordinator, err))?.pop())
}
