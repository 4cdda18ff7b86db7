//! `instance export`: saves an instance as files for another hypervisor.

use std::process::ExitCode;

use api::client::ExportDownload;
use api::{ApiError, ErrorCode, ExportProgress, ExportStage, StartExport};
use uuid::Uuid;

use super::client::{AgentClient, RequestError};
use super::instances::Located;
use super::lookup::find_by_name_or_id;
use super::{CommandError, print, print_notice};
use crate::args::{CommonArgs, InstanceExportArgs};
use crate::sys::fs::file_error;

/// Progress is reported in steps of this many percent.
const REPORT_STEP: u8 = 10;

/// Exports an instance, and prints the paths of the files.
pub async fn run(common: &CommonArgs, args: InstanceExportArgs) -> Result<ExitCode, CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    let Located { agent, instance } = agent.find_instance(&args.name).await?;
    let snapshot = args.snapshot.as_deref().map(|query| {
        let candidates = instance
            .snapshots
            .iter()
            .map(|snapshot| (snapshot.id, snapshot.name.as_str(), snapshot.id));
        find_by_name_or_id("snapshot", "for this instance", candidates, query)
    });
    let download = ExportDownload {
        instance: instance.id,
        export: Uuid::now_v7(),
        folder: std::path::absolute(&args.to).map_err(file_error("use", &args.to))?,
    };
    let request = StartExport {
        format: args.format.into(),
        snapshot: snapshot.transpose().map_err(RequestError::from)?,
        libvirt_dir: args
            .libvirt_dir
            .or_else(|| download.folder.to_str().map(str::to_owned)),
        direct: true,
    };
    download
        .start(&agent.client, &agent.context, &request)
        .await
        .map_err(RequestError::Download)?;
    let saved = tokio::select! {
        saved = Box::pin(save(&agent, &download)) => saved,
        Ok(()) = tokio::signal::ctrl_c() => Err(ApiError::new(ErrorCode::Cancelled, "the export was cancelled")),
    };
    if saved.is_err()
        && let Err(error) = download.discard(&agent.client, &agent.context).await
    {
        print_notice(&format!("cannot delete the unfinished export: {error}"));
    }
    let saved = saved.map_err(RequestError::Download)?;
    for name in &saved.files {
        print(&download.folder.join(name).display().to_string())?;
    }
    for caveat in &saved.caveats {
        print_notice(&format!("note: {caveat}"));
    }
    Ok(ExitCode::SUCCESS)
}

async fn save(agent: &AgentClient, download: &ExportDownload) -> Result<ExportProgress, ApiError> {
    let mut reported = None;
    loop {
        let progress = download.step(&agent.client, &agent.context).await?;
        let activity = match progress.stage {
            ExportStage::Converting => "converting the disks",
            ExportStage::Downloading => "downloading the files",
            ExportStage::Saved => return Ok(progress),
        };
        let current = (progress.stage, progress.percent / REPORT_STEP);
        if reported.replace(current) != Some(current) {
            print_notice(&format!("{activity}: {} %", progress.percent));
        }
    }
}
