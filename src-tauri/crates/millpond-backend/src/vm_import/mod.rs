//! Commands for importing VMs. A host reads the source and copies the disks, so an import continues after the
//! app is closed.

pub(crate) mod local_files;
pub(crate) mod placement;
pub(crate) mod upload;

use api::client::RequestContext;
use api::{ImportKey, ImportSource, SourceVm, StartImport, Task};
use uuid::Uuid;

use crate::app::App;
use crate::cluster::power;
use crate::error::AppError;

/// Lists the VMs of a source, which `host` reads.
pub(crate) async fn scan(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    source: &ImportSource,
) -> Result<Vec<SourceVm>, AppError> {
    let client = app.hosts().client(host)?;
    let result = client.scan_import_source(context, source).await;
    result.map_err(|err| app.agent_error(host, err))
}

/// Returns the key with which `host` logs in to sources.
pub(crate) async fn key(app: &App, context: &RequestContext, host: Uuid) -> Result<ImportKey, AppError> {
    let client = app.hosts().client(host)?;
    let result = client.import_key(context).await;
    result.map_err(|err| app.agent_error(host, err))
}

/// Starts or resumes an import. The request is saved without its password, because a host that has restarted
/// needs it again in full.
pub(crate) async fn start(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    id: Uuid,
    request: &StartImport,
) -> Result<Task, AppError> {
    power::ensure_awake(app, host).await?;
    let client = app.hosts().client(host)?;
    app.history().save_import_request(id, request).await?;
    app.recorder().track_request(id, context.request_id());
    let result = client.start_import(context, id, request).await;
    result.map_err(|err| app.agent_error(host, err))
}
