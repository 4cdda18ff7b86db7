//! `image`: dispatches its subcommands, and implements those that go through an agent.

use std::io;
use std::path::Path;
use std::process::ExitCode;

use api::{CatalogueImage, DownloadImage, ErrorCode, Image, ImageDownload, Task, TaskKind, UploadChunk};
use tokio::io::AsyncReadExt as _;

use super::client::AgentClient;
use super::output::{OnHost, confirm, print_json};
use super::progress::Progress;
use super::table::{Align, Table};
use super::wait::{KnownTasks, Waiter};
use super::{CommandError, image_store, print, print_notice, refusal, snapshot};
use crate::cli::args::{CommonArgs, ImageCommand, ImageListArgs, NewImageArgs};
use crate::sys::fs::file_error;

/// Large enough for throughput on a fast connection, and small enough not to time out on a slow one.
const CHUNK_BYTES: u64 = 2 << 20;

/// Runs an `image` subcommand.
pub async fn run(common: &CommonArgs, command: ImageCommand) -> Result<ExitCode, CommandError> {
    match command {
        ImageCommand::BuildTiny => return image_store::build_tiny(common).await,
        ImageCommand::Import(options) => return image_store::import(common, options).await,
        ImageCommand::List(args) => return Box::pin(list(common, args)).await,
        ImageCommand::Catalogue { target, output } => {
            let agent = AgentClient::connect(common, &target).await?;
            let snapshot = agent.client.snapshot(&agent.context).await;
            let catalogue = snapshot.map_err(|err| agent.wrap_error(err))?.catalogue;
            if output.json {
                print_json(&catalogue)?;
            } else {
                print(&format_catalogue(catalogue))?;
            }
        }
        ImageCommand::Download { image, url, digest } => {
            let agent = AgentClient::connect(common, &image.image.target).await?;
            let request = DownloadImage {
                address: url,
                digest,
                ..DownloadImage::default()
            };
            Box::pin(download(&agent, &image, request)).await?;
        }
        ImageCommand::Save {
            image,
            instance,
            snapshot: name,
        } => {
            let agent = AgentClient::connect(common, &image.image.target).await?;
            let located = agent.find_instance(&instance).await?;
            let snapshot = name
                .map(|name| snapshot::find(&located.instance, &name))
                .transpose()?;
            let request = DownloadImage {
                instance: Some(located.instance.id),
                snapshot: snapshot.map(|snapshot| snapshot.id),
                ..DownloadImage::default()
            };
            Box::pin(download(&located.agent, &image, request)).await?;
        }
        ImageCommand::Upload { image, file, digest } => {
            let agent = AgentClient::connect(common, &image.image.target).await?;
            let before = KnownTasks::fetch(&agent).await?;
            let state = Box::pin(upload(&agent, &image, &file, digest)).await?;
            Box::pin(finish(&agent, &image, &before, state)).await?;
        }
        ImageCommand::Cancel(image) => {
            let agent = AgentClient::connect(common, &image.target).await?;
            let cancelled = agent.client.cancel_download(&agent.context, &image.name).await;
            cancelled.map_err(|err| agent.wrap_error(err))?;
            print_notice(&format!(
                "{} is not receiving image {}",
                agent.host_name(),
                image.name
            ));
        }
        ImageCommand::Delete { image, confirmation } => {
            let agent = AgentClient::connect(common, &image.target).await?;
            find(&agent, &image.name).await?;
            let what = format!("image {} from {}", image.name, agent.host_name());
            confirm(confirmation, &format!("delete {what}"))?;
            let removed = agent.client.remove_image(&agent.context, &image.name).await;
            removed.map_err(|err| agent.wrap_error(err))?;
            print_notice(&format!("deleted {what}"));
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn list(common: &CommonArgs, args: ImageListArgs) -> Result<ExitCode, CommandError> {
    if !args.all && args.target.host.is_none() && args.target.on.is_none() {
        return image_store::list(common, args.output.json).await;
    }
    let agent = AgentClient::connect(common, &args.target).await?;
    let mut images = agent
        .list_on_each_host(async |host| host.client.images(&host.context).await)
        .await?;
    images.sort_by(|(_, left), (_, right)| left.name.cmp(&right.name));
    if args.output.json {
        let rows = images.iter().map(|(host, image)| OnHost::new(host, image));
        print_json(&rows.collect::<Vec<_>>())?;
        return Ok(ExitCode::SUCCESS);
    }
    let mut table = Table::new(0, &[Align::Left, Align::Left, Align::Right, Align::Left]);
    table.row(["NAME", "HOST", "SIZE", "STATE"]);
    for (host, image) in &images {
        table.row([
            image.name.clone(),
            host.host_name().to_owned(),
            image.size_mib.to_string(),
            image_store::describe_state(image),
        ]);
    }
    print(&table.to_string())?;
    Ok(ExitCode::SUCCESS)
}

async fn find(agent: &AgentClient, name: &str) -> Result<Image, CommandError> {
    let images = agent.client.images(&agent.context).await;
    let mut images = images.map_err(|err| agent.wrap_error(err))?.into_iter();
    images.find(|image| image.name == name).ok_or_else(|| {
        let host = agent.host_name();
        let message = format!("{host} has no image {name}; see `host-runner image list --all`");
        refusal(ErrorCode::ImageNotFound, message).into()
    })
}

async fn download(
    agent: &AgentClient,
    args: &NewImageArgs,
    mut request: DownloadImage,
) -> Result<(), CommandError> {
    request.title.clone_from(&args.title);
    let before = KnownTasks::fetch(agent).await?;
    let started = (agent.client).download_image(&agent.context, &args.image.name, &request);
    let state = started.await.map_err(|err| agent.wrap_error(err))?;
    finish(agent, args, &before, state).await
}

/// Sends a file in chunks, and returns the state of the import after the last one.
async fn upload(
    agent: &AgentClient,
    args: &NewImageArgs,
    path: &Path,
    digest: Option<String>,
) -> Result<ImageDownload, CommandError> {
    let unusable = |reason: &str| file_error("upload", path)(io::Error::other(reason));
    // Checked before opening, which would block on a FIFO.
    let metadata = tokio::fs::metadata(path)
        .await
        .map_err(file_error("read", path))?;
    if !metadata.is_file() || metadata.len() == 0 {
        return Err(unusable("it is empty or not a regular file").into());
    }
    let mut file = tokio::fs::File::open(path)
        .await
        .map_err(file_error("read", path))?;
    let mut chunk = UploadChunk {
        at: 0,
        total: metadata.len(),
        digest,
        title: args.title.clone(),
    };
    let (mut progress, label) = (Progress::new(), format!("uploading {}", path.display()));
    loop {
        let (length, mut bytes) = (CHUNK_BYTES.min(chunk.total - chunk.at), Vec::new());
        let read = (&mut file).take(length).read_to_end(&mut bytes).await;
        if (read.map_err(file_error("read", path))? as u64) < length {
            return Err(unusable("it was truncated meanwhile").into());
        }
        let sent = (agent.client).upload_image_chunk(&agent.context, &args.image.name, &chunk, bytes.into());
        let state = sent.await.map_err(|err| agent.wrap_error(err))?;
        chunk.at += length;
        progress.show(&label, u8::try_from(chunk.at * 100 / chunk.total).ok());
        if chunk.at == chunk.total {
            return Ok(state);
        }
    }
}

/// Reports an image that the host has begun to create, and waits for it on request.
async fn finish(
    agent: &AgentClient,
    args: &NewImageArgs,
    before: &KnownTasks,
    state: ImageDownload,
) -> Result<(), CommandError> {
    let (name, host) = (&args.image.name, agent.host_name());
    let Some(waiter) = Waiter::if_requested(args.wait) else {
        print_notice(&format!(
            "creating image {name} on {host}; `host-runner task list` shows the progress"
        ));
        return if args.output.json {
            print_json(&OnHost::new(agent, state))
        } else {
            Ok(())
        };
    };
    let kinds = [
        TaskKind::ImageDownload,
        TaskKind::ImageUpload,
        TaskKind::ImageSave,
    ];
    let creates_image = |task: &Task| kinds.contains(&task.kind) && task.target.name == *name;
    waiter.new_task(agent, before, creates_image).await?;
    print_notice(&format!("image {name} is ready on {host}"));
    if args.output.json {
        print_json(&OnHost::new(agent, find(agent, name).await?))?;
    }
    Ok(())
}

fn format_catalogue(catalogue: Vec<CatalogueImage>) -> String {
    let mut table = Table::new(0, &[Align::Left, Align::Left, Align::Right, Align::Right]);
    table.row(["NAME", "TITLE", "MEMORY", "DISK"]);
    for image in catalogue {
        let (memory, disk) = (image.memory_mib.to_string(), image.disk_mib.to_string());
        table.row([image.name, image.title, memory, disk]);
    }
    table.to_string()
}
