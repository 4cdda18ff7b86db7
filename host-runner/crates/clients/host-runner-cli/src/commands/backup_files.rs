//! `backup files`, `backup fetch` and `backup restore-file`: list the files in a backup, save them, and restore them.

use std::time::Duration;

use api::client::BackupSave;
use api::{
    ApiError, BackupEntry, BackupListingQuery, BackupLocation, BackupVolume, ErrorCode, FileRestore, Mib,
    OpenBackup, RestoreBackupFile, StartBackupDownload, TaskState,
};
use uuid::Uuid;

use super::client::{AgentClient, RequestError};
use super::formatting::sanitize_line;
use super::table::{Align, Table};
use super::task::wire_name;
use super::wait::Waiter;
use super::{CommandError, backup_restore, print, print_notice};
use crate::args::{BackupChoiceArgs, BackupFetchArgs, BackupFilesArgs, CommonArgs, FileRestoreArgs};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Progress is reported in steps of this many percent.
const REPORT_STEP: u8 = 10;

pub(super) async fn list(common: &CommonArgs, args: &BackupFilesArgs) -> Result<(), CommandError> {
    let session = Box::pin(Session::open(common, &args.backup)).await?;
    let result = Box::pin(files(&session, args)).await;
    session.close().await;
    result
}

pub(super) async fn save(common: &CommonArgs, args: &BackupFetchArgs) -> Result<(), CommandError> {
    let session = Box::pin(Session::open(common, &args.backup)).await?;
    let result = Box::pin(fetch(&session, args)).await;
    session.close().await;
    result
}

pub(super) async fn restore(common: &CommonArgs, args: &FileRestoreArgs) -> Result<(), CommandError> {
    let session = Box::pin(Session::open(common, &args.backup)).await?;
    let started = Box::pin(start_restore(&session, args)).await;
    // The host keeps the backup open until the restore has ended.
    session.close().await;

    let FileRestore { task, destination } = started?;
    let waiter = Waiter::new(args.limit.timeout);
    let interrupted = || {
        let message = format!(
            "the restore continues; `millpondctl task cancel {}` stops it",
            task.id
        );
        RequestError::Failed(ApiError::new(ErrorCode::Cancelled, message))
    };
    let ended = tokio::select! {
        result = Box::pin(waiter.task(&session.agent, task.id)) => result,
        Ok(()) = tokio::signal::ctrl_c() => Err(interrupted()),
    };
    ended?;
    Ok(print(&sanitize_line(&destination))?)
}

async fn start_restore(session: &Session, args: &FileRestoreArgs) -> Result<FileRestore, RequestError> {
    let agent = &session.agent;
    let host = agent.fetch_info().await?;
    host.check_file_restore(agent.host_name())
        .map_err(RequestError::Failed)?;
    unless_interrupted(session.wait_until_open()).await?;

    let request = RestoreBackupFile {
        volume: args.volume.clone(),
        path: args.path.clone(),
        folder: args.to.clone(),
        replace: args.replace,
    };
    let started = agent
        .client
        .restore_backup_file(&agent.context, session.id, &request)
        .await;
    started.map_err(|err| agent.wrap_error(err))
}

async fn files(session: &Session, args: &BackupFilesArgs) -> Result<(), CommandError> {
    let volumes = unless_interrupted(session.wait_until_open()).await?;
    let text = match &args.volume {
        None if args.json => serde_json::to_string_pretty(&volumes)?,
        None => format_volumes(volumes),
        Some(volume) => {
            let entries = unless_interrupted(session.entries(volume, &args.path)).await?;
            if args.json {
                serde_json::to_string_pretty(&entries)?
            } else {
                format_entries(entries)
            }
        }
    };
    Ok(print(&text)?)
}

async fn fetch(session: &Session, args: &BackupFetchArgs) -> Result<(), CommandError> {
    let AgentClient { client, context, .. } = &session.agent;
    unless_interrupted(session.wait_until_open()).await?;
    for path in &args.paths {
        let request = StartBackupDownload {
            volume: args.volume.clone(),
            path: path.clone(),
        };
        let download = client.start_backup_download(context, session.id, &request).await;
        let save = BackupSave {
            session: session.id,
            download: download.map_err(|err| session.agent.wrap_error(err))?,
            folder: args.to.clone(),
        };
        let saved = unless_interrupted(session.save(&save)).await;
        if saved.is_err()
            && let Err(error) = save.discard(client, context).await
        {
            print_notice(&format!("cannot delete the unfinished download: {error}"));
        }
        print(&sanitize_line(&saved?))?;
    }
    Ok(())
}

/// A backup that is open on the host.
struct Session {
    agent: AgentClient,
    id: Uuid,
}

impl Session {
    async fn open(common: &CommonArgs, args: &BackupChoiceArgs) -> Result<Self, CommandError> {
        let agent = AgentClient::connect(common, &args.target).await?;
        let (agent, point) = Box::pin(backup_restore::find(
            &agent,
            &BackupLocation::default(),
            &args.name,
        ))
        .await?;
        let backup = point.info;
        let request = OpenBackup {
            backup: backup.backup.clone(),
            machine: backup.machine,
            place: BackupLocation::default(),
        };
        let id = Uuid::now_v7();
        let opened = agent
            .client
            .open_backup_session(&agent.context, id, &request)
            .await;
        opened.map_err(|err| agent.wrap_error(err))?;
        print_notice(&format!(
            "opening the backup of {} taken at {:.0}",
            backup.name, backup.taken_at.0
        ));
        Ok(Self { agent, id })
    }

    async fn wait_until_open(&self) -> Result<Vec<BackupVolume>, ApiError> {
        let mut reported = None;
        loop {
            let session = self
                .agent
                .client
                .backup_session(&self.agent.context, self.id)
                .await?;
            match session.task.state {
                TaskState::Running => tokio::time::sleep(POLL_INTERVAL).await,
                TaskState::Succeeded => return Ok(session.volumes),
                _ => return Err(session.task.error.unwrap_or_else(cancelled)),
            }
            if let Some(percent) = session.task.percent
                && reported.replace(percent / REPORT_STEP) != Some(percent / REPORT_STEP)
            {
                print_notice(&format!("unpacking the disks: {percent} %"));
            }
        }
    }

    async fn entries(&self, volume: &str, path: &str) -> Result<Vec<BackupEntry>, ApiError> {
        let AgentClient { client, context, .. } = &self.agent;
        let (mut entries, mut next) = (Vec::new(), Some(0));
        while let Some(offset) = next {
            let query = BackupListingQuery {
                volume: volume.to_owned(),
                path: path.to_owned(),
                offset,
            };
            let page = client.list_backup_directory(context, self.id, &query).await?;
            entries.extend(page.entries);
            next = page.next.filter(|next| *next > offset);
        }
        Ok(entries)
    }

    /// Returns the path of the saved file.
    async fn save(&self, save: &BackupSave) -> Result<String, ApiError> {
        loop {
            if let Some(path) = save.step(&self.agent.client, &self.agent.context).await?.path {
                return Ok(path);
            }
        }
    }

    async fn close(&self) {
        if let Err(error) = self
            .agent
            .client
            .close_backup_session(&self.agent.context, self.id)
            .await
        {
            print_notice(&format!(
                "cannot close the backup, which expires by itself: {error}"
            ));
        }
    }
}

/// Turns Ctrl-C into an error, so that the caller cleans up.
async fn unless_interrupted<T>(work: impl Future<Output = Result<T, ApiError>>) -> Result<T, RequestError> {
    let result = tokio::select! {
        result = Box::pin(work) => result,
        Ok(()) = tokio::signal::ctrl_c() => Err(cancelled()),
    };
    result.map_err(RequestError::Download)
}

fn cancelled() -> ApiError {
    ApiError::new(
        ErrorCode::Cancelled,
        "reading the backup was cancelled or interrupted",
    )
}

fn format_volumes(volumes: Vec<BackupVolume>) -> String {
    let mut table = Table::new(
        0,
        &[Align::Left, Align::Left, Align::Left, Align::Right, Align::Left],
    );
    table.row(["VOLUME", "TYPE", "LABEL", "SIZE", "OBSTACLE"]);
    for volume in volumes {
        table.row([
            volume.name,
            volume.file_system,
            volume.label,
            Mib::ceil_from_bytes(volume.size_bytes).to_string(),
            volume.obstacle.map(wire_name).unwrap_or_default(),
        ]);
    }
    table.to_string()
}

fn format_entries(entries: Vec<BackupEntry>) -> String {
    let mut table = Table::new(0, &[Align::Left, Align::Right, Align::Left, Align::Left]);
    table.row(["TYPE", "BYTES", "MODIFIED", "PATH"]);
    for entry in entries {
        table.row([
            wire_name(entry.kind),
            entry.size_bytes.map(|size| size.to_string()).unwrap_or_default(),
            entry
                .modified_at
                .map(|time| format!("{:.0}", time.0))
                .unwrap_or_default(),
            match entry.link_target {
                Some(target) => format!("{} -> {target}", entry.path),
                None => entry.path,
            },
        ]);
    }
    table.to_string()
}
