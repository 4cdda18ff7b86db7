//! Commands that save the files of a backup to the Downloads folder of this computer, or restore them.
//!
//! The UI repeats a short step until a file is saved. The host and the folder hold all of the state.

use api::client::{BackupSave, RequestContext};
use api::{BackupDownload, BackupSaveProgress, FileRestore, HostInfo, RestoreBackupFile};

use crate::app::App;
use crate::cluster::scheduling::export_dir;
use crate::contract::BackupSessionRef;
use crate::error::AppError;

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

/// Hands the restore of a file to the host that has opened the backup.
pub(crate) async fn restore(
    app: &App,
    context: &RequestContext,
    session: BackupSessionRef,
    request: &RestoreBackupFile,
) -> Result<FileRestore, AppError> {
    app.check_agent(session.host, HostInfo::check_file_restore)?;

    let client = app.hosts().client(session.host)?;
    let started = client.restore_backup_file(context, session.id, request).await;
    started.map_err(|err| app.agent_error(session.host, err))
}

fn save(app: &App, session: BackupSessionRef, download: BackupDownload) -> BackupSave {
    BackupSave {
        session: session.id,
        download,
        folder: export_dir(app),
    }
}
