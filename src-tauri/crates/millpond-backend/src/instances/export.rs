//! Commands that save an instance to a folder on this computer, as files for another hypervisor.
//!
//! The UI repeats a short step until the files are saved. The host and the folder hold all of the state.

use api::client::{ExportDownload, RequestContext};
use api::{ExportProgress, StartExport};
use uuid::Uuid;

use crate::app::App;
use crate::contract::ExportTarget;
use crate::error::AppError;
use crate::user_path::expand_tilde;

/// Starts an export on the host.
pub(crate) async fn start(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    target: &ExportTarget,
    request: &StartExport,
) -> Result<(), AppError> {
    let client = app.hosts().client(host)?;
    let request = StartExport {
        direct: true,
        ..request.clone()
    };
    download(target)?
        .start(&client, context, &request)
        .await
        .map_err(AppError::Export)
}

/// Waits for the host or downloads, for about a second.
pub(crate) async fn step(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    target: &ExportTarget,
) -> Result<ExportProgress, AppError> {
    let client = app.hosts().client(host)?;
    download(target)?
        .step(&client, context)
        .await
        .map_err(AppError::Export)
}

/// Deletes an unfinished export from the host and from the folder.
pub(crate) async fn discard(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    target: &ExportTarget,
) -> Result<(), AppError> {
    let client = app.hosts().client(host)?;
    download(target)?
        .discard(&client, context)
        .await
        .map_err(AppError::Export)
}

fn download(target: &ExportTarget) -> Result<ExportDownload, AppError> {
    let folder = expand_tilde(&target.folder);
    // The app's working directory means nothing to the user.
    if !folder.is_absolute() {
        return Err(AppError::InvalidText {
            field: "folder",
            rule: "must be a full path",
        });
    }
    Ok(ExportDownload {
        instance: target.instance,
        export: target.export,
        folder,
    })
}
