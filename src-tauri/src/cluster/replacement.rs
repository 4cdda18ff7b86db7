//! Commands that replace a host or recover the quorum. An agent does the work, so it continues while the app is closed.

use api::client::RequestContext;
use api::{ReplaceHost, ReplacementPreview, Task};
use uuid::Uuid;

use crate::app::App;
use crate::error::AppError;

/// Returns what it would do if `host` replaced another.
pub(crate) async fn preview(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    request: ReplaceHost,
) -> Result<ReplacementPreview, AppError> {
    let client = app.hosts().client(host)?;
    let preview = client.preview_host_replacement(context, request).await;
    preview.map_err(|err| app.agent_error(host, err))
}

/// Makes `host` replace another.
pub(crate) async fn start(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    request: ReplaceHost,
) -> Result<Task, AppError> {
    let task = app.hosts().client(host)?.replace_host(context, request).await;
    task.map_err(|err| app.agent_error(host, err))
}

/// Makes `host` start a new cluster store without the `failed` agents.
pub(crate) async fn recover_quorum(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    failed: Vec<Uuid>,
) -> Result<Task, AppError> {
    let task = app.hosts().client(host)?.recover_quorum(context, failed).await;
    task.map_err(|err| app.agent_error(host, err))
}
