//! Commands that browse a backup, and save its files to the Downloads folder of this computer.
//!
//! The UI repeats a short step until a file is saved. The host and the folder hold all of the state.

use api::client::{BackupSave, RequestContext};
use api::{
    BackupDownload, BackupListing, BackupListingQuery, BackupSaveProgress, BackupSession, OpenBackup,
    StartBackupDownload,
};

use crate::app::App;
use crate::contract::BackupSessionRef;
use crate::error::AppError;
use crate::instances::scheduling::export_dir;

/// Starts opening a backup.
pub(crate) async fn open(
    app: &App,
    context: &RequestContext,
    BackupSessionRef { host, id }: BackupSessionRef,
    request: &OpenBackup,
) -> Result<BackupSession, AppError> {
    let opened = app
        .hosts()
        .client(host)?
        .open_backup_session(context, id, request)
        .await;
    opened.map_err(|err| app.agent_error(host, err))
}

/// Returns a session's task and volumes.
pub(crate) async fn status(
    app: &App,
    context: &RequestContext,
    BackupSessionRef { host, id }: BackupSessionRef,
) -> Result<BackupSession, AppError> {
    let session = app.hosts().client(host)?.backup_session(context, id).await;
    session.map_err(|err| app.agent_error(host, err))
}

/// Closes a session.
pub(crate) async fn close(
    app: &App,
    context: &RequestContext,
    BackupSessionRef { host, id }: BackupSessionRef,
) -> Result<(), AppError> {
    let closed = app.hosts().client(host)?.close_backup_session(context, id).await;
    closed.map_err(|err| app.agent_error(host, err))
}

/// Returns a page of a directory.
pub(crate) async fn list(
    app: &App,
    context: &RequestContext,
    BackupSessionRef { host, id }: BackupSessionRef,
    query: &BackupListingQuery,
) -> Result<BackupListing, AppError> {
    let listing = app
        .hosts()
        .client(host)?
        .list_backup_directory(context, id, query)
        .await;
    listing.map_err(|err| app.agent_error(host, err))
}

/// Starts a download on the host.
pub(crate) async fn start_download(
    app: &App,
    context: &RequestContext,
    BackupSessionRef { host, id }: BackupSessionRef,
    request: &StartBackupDownload,
) -> Result<BackupDownload, AppError> {
    let started = app
        .hosts()
        .client(host)?
        .start_backup_download(context, id, request)
        .await;
    started.map_err(|err| app.agent_error(host, err))
}

/// Downloads for about a second.
pub(crate) async fn step(
    app: &App,
    context: &RequestContext,
    session: BackupSessionRef,
    download: BackupDownload,
) -> Result<BackupSaveProgress, AppError> {
    let (client, save) = (app.hosts().client(session.host)?, save(app, session, download));
    save.step(&client, context).await.map_err(AppError::Export)
}

/// Deletes an unfinished download.
pub(crate) async fn discard(
    app: &App,
    context: &RequestContext,
    session: BackupSessionRef,
    download: BackupDownload,
) -> Result<(), AppError> {
    let (client, save) = (app.hosts().client(session.host)?, save(app, session, download));
    save.discard(&client, context).await.map_err(AppError::Export)
}

fn save(app: &App, session: BackupSessionRef, download: BackupDownload) -> BackupSave {
    BackupSave {
        session: session.id,
        download,
        folder: export_dir(app),
    }
}
