//! Commands for importing VMs. A host reads the source and copies the disks, so an import continues after the
//! app is closed.

pub(crate) mod local_files;
pub(crate) mod placement;
pub(crate) mod upload;

use api::client::RequestContext;
use api::{ImportKey, ImportSource, SourceVm, StartImport, Task};
use pool_ops::imports::{self, Import};
use uuid::Uuid;

use crate::app::App;
use crate::cluster::power;
use crate::contract::{ImportOutcome, PlacedImport};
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

/// Starts or resumes an import.
pub(crate) async fn start(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    id: Uuid,
    request: &StartImport,
) -> Result<Task, AppError> {
    prepare(app, context, host, id, request).await?;

    let result = app.hosts().client(host)?.start_import(context, id, request).await;
    result.map_err(|err| app.agent_error(host, err))
}

/// Starts several imports, and returns the outcome of each. None starts unless all of their hosts are awake.
pub(crate) async fn start_all(
    app: &App,
    context: &RequestContext,
    placed: Vec<PlacedImport>,
) -> Result<Vec<ImportOutcome>, AppError> {
    let mut all = Vec::with_capacity(placed.len());
    for PlacedImport { host, id, request } in placed {
        prepare(app, context, host, id, &request).await?;

        let host = app.agent_of_host(host)?;
        all.push(Import { host, id, request });
    }
    let started = Box::pin(imports::start_all(app, context, &all)).await;

    let outcomes = all.iter().zip(started).map(|(import, result)| match result {
        Ok(task) => ImportOutcome::Started { task: Box::new(task) },
        Err(err) => ImportOutcome::Failed {
            error: app.error_of_agent(import.host, err).to_api(),
        },
    });
    Ok(outcomes.collect())
}

/// Wakes the host, and saves the request without its password: a host that has restarted needs it again in full.
async fn prepare(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    id: Uuid,
    request: &StartImport,
) -> Result<(), AppError> {
    power::ensure_awake(app, host).await?;

    app.history().save_import_request(id, request).await?;
    app.recorder().track_request(id, context.request_id());
    Ok(())
}
