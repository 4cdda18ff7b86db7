//! `image`: dispatches its subcommands, and implements those that go through an agent.

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use api::generalize::IdentityStash;
use api::{
    BatchAction, CatalogueImage, DownloadImage, DownloadStep, ErrorCode, Image, ImageDownload, PoolImage,
    TakeSnapshot, Task, TaskKind, TaskState, UploadChunk,
};
use pool_ops::snapshots;
use pool_ops::upload::{UploadError, check_file, upload_image};
use uuid::Uuid;

use super::client::{AgentClient, RequestError};
use super::guest_route::GuestRoute;
use super::instances::Located;
use super::output::{OnHost, confirm, print_json};
use super::progress::Progress;
use super::table::{Align, Table};
use super::wait::{KnownTasks, Waiter};
use super::{CommandError, image_store, print, print_notice, refusal, snapshot};
use crate::args::{
    CommonArgs, ConfirmArgs, ImageCommand, ImageListArgs, ImageNameArgs, ImageSaveArgs, NewImageArgs,
};
use crate::sys::fs::file_error;

/// Time that a host gets to stop a cancelled job.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(60);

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
                digest: digest.as_ref().map(ToString::to_string),
                ..DownloadImage::default()
            };
            Box::pin(download(
                &agent,
                &image,
                request,
                Waiter::if_requested(image.wait),
            ))
            .await?;
        }
        ImageCommand::Save(args) => Box::pin(save(common, &args)).await?,
        ImageCommand::Upload { image, file, digest } => {
            let agent = AgentClient::connect(common, &image.image.target).await?;
            let before = KnownTasks::fetch(&agent).await?;
            let digest = digest.as_ref().map(ToString::to_string);
            let state = Box::pin(upload(&agent, &image, &file, digest)).await?;
            let (kind, waiter) = (TaskKind::ImageUpload, Waiter::if_requested(image.wait));
            Box::pin(finish(&agent, &image, kind, &before, state, waiter)).await?;
        }
        ImageCommand::Share(image) => Box::pin(set_shared(common, &image, true)).await?,
        ImageCommand::Unshare(image) => Box::pin(set_shared(common, &image, false)).await?,
        ImageCommand::Cancel(image) => {
            let agent = AgentClient::connect(common, &image.target).await?;
            let cancelled = agent.client.cancel_download(&agent.context, &image.name).await;
            cancelled.map_err(|err| agent.wrap_error(err))?;
            // Until the job has ended, a new request for the image would join it and be cancelled too.
            let poll = async || Ok(active_step(&agent, &image.name).await?.is_none().then_some(()));
            let waiter = Waiter::new(Some(CANCEL_TIMEOUT));
            Box::pin(waiter.until("the cancellation", poll)).await?;
            print_notice(&format!(
                "{} is not receiving image {}",
                agent.host_name(),
                image.name
            ));
        }
        ImageCommand::Delete {
            image,
            all,
            confirmation,
        } => {
            let agent = AgentClient::connect(common, &image.target).await?;
            if all {
                delete_from_pool(&agent, &image.name, confirmation).await?;
            } else {
                delete_from_host(&agent, &image.name, confirmation).await?;
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn set_shared(common: &CommonArgs, image: &ImageNameArgs, is_shared: bool) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, &image.target).await?;
    let name = &image.name;

    let (result, state) = if is_shared {
        let shared = agent.client.share_pool_image(&agent.context, name).await;
        (shared, "shared with all users")
    } else {
        (
            agent.client.unshare_pool_image(&agent.context, name).await,
            "private",
        )
    };
    result.map_err(|err| agent.wrap_error(err))?;

    print_notice(&format!("image {name} is {state}"));
    if !is_shared {
        agent.warn_of_unconfirmed_hosts().await;
    }
    Ok(())
}

async fn delete_from_host(
    agent: &AgentClient,
    name: &str,
    confirmation: ConfirmArgs,
) -> Result<(), CommandError> {
    let image = find(agent, name).await?;
    let what = format!("image {name} from {}", agent.host_name());

    let versions = agent.client.pool_images(&agent.context).await;
    let versions = versions.map_err(|err| agent.wrap_error(err))?;
    let is_last_copy = versions.iter().any(|version| {
        (&version.image.name, &version.image.digest) == (&image.name, &image.digest)
            && version.hosts.len() == 1
            && !version.is_reproducible
    });
    let question = if is_last_copy {
        format!("delete {what}, although it is the last copy and cannot be downloaded again")
    } else {
        format!("delete {what}")
    };
    confirm(confirmation, &question)?;

    let removed = agent.client.remove_image(&agent.context, name).await;
    removed.map_err(|err| agent.wrap_error(err))?;
    print_notice(&format!("deleted {what}"));

    let remaining = agent.client.pool_images(&agent.context).await.unwrap_or_default();
    if remaining.iter().any(|version| version.image.name == name) {
        print_notice("other hosts still have it; `--all` deletes it from the pool");
    }
    Ok(())
}

async fn delete_from_pool(
    agent: &AgentClient,
    name: &str,
    confirmation: ConfirmArgs,
) -> Result<(), CommandError> {
    confirm(confirmation, &format!("delete image {name} from every host"))?;

    // A host that is off learns of the deletion from the pool.
    let list = async |host: &AgentClient| host.client.images(&host.context).await;
    let mut copies = agent.list_on_each_host(list).await?;
    copies.retain(|(_, copy)| copy.name == name);

    let action = BatchAction::DeleteImage {
        image: name.to_owned(),
        holders: copies.iter().map(|(host, _)| host.host_id()).collect(),
    };
    agent.run_step(name, action).await?;
    print_notice(&format!("deleted image {name} from the pool"));
    Ok(())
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

    let versions = agent.client.pool_images(&agent.context).await;
    let versions = versions.map_err(|err| agent.wrap_error(err))?;
    let mut table = Table::new(
        0,
        &[Align::Left, Align::Left, Align::Right, Align::Left, Align::Left],
    );
    table.row(["NAME", "HOST", "SIZE", "ACCESS", "STATE"]);
    for (host, image) in &images {
        let access = image_store::describe_access(image, &versions).unwrap_or("-");
        table.row([
            image.name.clone(),
            host.host_name().to_owned(),
            image.size_mib.to_string(),
            access.to_owned(),
            image_store::describe_state(image),
        ]);
    }
    print(&table.to_string())?;

    if args.all {
        note_images_out_of_reach(&agent, &images, &versions);
    }
    Ok(ExitCode::SUCCESS)
}

/// Names the hosts to start for the images that no host has listed.
fn note_images_out_of_reach(agent: &AgentClient, listed: &[(AgentClient, Image)], versions: &[PoolImage]) {
    for version in versions {
        if listed
            .iter()
            .all(|(_, image)| image.digest != version.image.digest)
        {
            let hosts: Vec<String> = version.hosts.iter().map(|host| agent.name_of(*host)).collect();
            print_notice(&format!("{} is only on {}", version.image.name, hosts.join(", ")));
        }
    }
}

async fn find(agent: &AgentClient, name: &str) -> Result<Image, CommandError> {
    let images = agent.client.images(&agent.context).await;
    let mut images = images.map_err(|err| agent.wrap_error(err))?.into_iter();
    images.find(|image| image.name == name).ok_or_else(|| {
        let host = agent.host_name();
        let message = format!("{host} has no image {name}; see `millpondctl image list --all`");
        refusal(ErrorCode::ImageNotFound, message).into()
    })
}

/// Returns the step at which the host is in creating the image, or `None` if it is not creating it.
async fn active_step(agent: &AgentClient, name: &str) -> Result<Option<DownloadStep>, RequestError> {
    let snapshot = agent.client.snapshot(&agent.context).await;
    let downloads = snapshot.map_err(|err| agent.wrap_error(err))?.downloads;
    let download = downloads.iter().find(|download| download.image == name);
    Ok(download
        .map(|download| download.step)
        .filter(|step| *step != DownloadStep::Failed))
}

async fn save(common: &CommonArgs, args: &ImageSaveArgs) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, &args.image.image.target).await?;
    let located = agent.find_instance(&args.instance).await?;
    let (agent, image) = (&located.agent, &args.image);

    if args.snapshot.is_some() || !(snapshots::is_needed_for_image(&located.instance) || args.remove_identity)
    {
        let snapshot = (args.snapshot.as_ref()).map(|name| snapshot::find(&located.instance, name));
        let request = DownloadImage {
            instance: Some(located.instance.id),
            snapshot: snapshot.transpose()?.map(|snapshot| snapshot.id),
            ..DownloadImage::default()
        };
        return Box::pin(download(agent, image, request, Waiter::if_requested(image.wait))).await;
    }

    let name = &image.image.name;
    let checked = snapshots::check_image_name(&agent.client, &agent.context, name, image.replace).await;
    checked.map_err(|err| agent.wrap_error(err))?;
    if image.replace {
        check_image_write(agent).await?;
    }

    let waiter = Waiter::new(image.wait.timeout);
    let mut snapshot = snapshots::temporary(located.instance.id, name);
    if args.remove_identity
        && let Some(snapshot_name) = snapshot.take_as.take()
    {
        Box::pin(take_without_identity(
            &located,
            snapshot.id,
            snapshot_name,
            args,
            &waiter,
        ))
        .await?;
    }

    let action = BatchAction::SaveImage {
        snapshot,
        image: name.clone(),
        request: DownloadImage {
            title: image.title.clone(),
            replace: image.replace,
            ..DownloadImage::default()
        },
    };
    print_notice(&format!("saving {} as image {name}", located.name()));
    waiter
        .follow(&format!("image {name}"), agent.run_step(name, action))
        .await?;
    report_ready(agent, image, TaskKind::ImageSave).await
}

/// Takes a snapshot while the guest lacks its identity, which only this computer's SSH login can remove.
async fn take_without_identity(
    located: &Located,
    id: Uuid,
    name: String,
    args: &ImageSaveArgs,
    waiter: &Waiter,
) -> Result<(), RequestError> {
    let request = TakeSnapshot {
        name,
        without_identity: true,
        memory: false,
    };
    let route = GuestRoute::new(located, args.user.as_deref(), &args.options)?;

    let stash = IdentityStash::create(route.unattended_ssh()).await?;
    let taken = snapshot::take_with_id(located, id, &request, waiter).await;
    let result = stash.restore().await.map_err(RequestError::from).and(taken);

    // A snapshot that completes after the guest has its identity back contains it.
    if result.is_err()
        && let Err(error) = snapshot::delete(located, id).await
    {
        print_notice(&format!(
            "cannot delete snapshot {}: {}",
            request.name,
            super::error_chain(&error)
        ));
    }
    result.map(drop)
}

async fn download(
    agent: &AgentClient,
    args: &NewImageArgs,
    mut request: DownloadImage,
    waiter: Option<Waiter>,
) -> Result<(), CommandError> {
    request.title.clone_from(&args.title);
    request.replace = args.replace;
    if args.replace {
        check_image_write(agent).await?;
    }
    let kind = if request.instance.is_some() {
        TaskKind::ImageSave
    } else {
        TaskKind::ImageDownload
    };
    let before = KnownTasks::fetch(agent).await?;
    let started = (agent.client).download_image(&agent.context, &args.image.name, &request);
    let state = match started.await {
        Err(error) if error.to_api().details.get("why") == Some(&"image_present".into()) => {
            print_notice(&format!(
                "{} already has image {}",
                agent.host_name(),
                args.image.name
            ));
            return print_if_requested(agent, args).await;
        }
        started => started.map_err(|err| agent.wrap_error(err))?,
    };
    finish(agent, args, kind, &before, state, waiter).await
}

async fn check_image_write(agent: &AgentClient) -> Result<(), RequestError> {
    let host = agent.fetch_info().await?;
    host.check_image_write(agent.host_name())
        .map_err(RequestError::Failed)
}

/// Has a host pull a container image, and waits for it.
pub(super) async fn pull(agent: &AgentClient, name: &str, waiter: Waiter) -> Result<(), CommandError> {
    let before = KnownTasks::fetch(agent).await?;
    let started = agent
        .client
        .download_image(&agent.context, name, &DownloadImage::default())
        .await;
    started.map_err(|err| agent.wrap_error(err))?;
    let is_pull = |task: &Task| task.kind == TaskKind::ImageDownload && task.target.name == name;
    waiter.new_task(agent, &before, is_pull).await?;
    Ok(())
}

/// Sends a file in chunks, and returns the state of the import after the last one.
async fn upload(
    agent: &AgentClient,
    args: &NewImageArgs,
    path: &Path,
    digest: Option<String>,
) -> Result<ImageDownload, CommandError> {
    check_file(path).await.map_err(file_error("upload", path))?;
    check_image_write(agent).await?;

    let description = UploadChunk {
        digest,
        title: args.title.clone(),
        replace: args.replace,
        ..UploadChunk::default()
    };
    let (mut progress, label) = (Progress::new(), format!("uploading {}", path.display()));
    let on_progress = |percent| progress.show(&label, Some(percent));
    let connect = || std::future::ready(Ok(agent.client.clone()));

    let uploaded = upload_image(
        connect,
        &agent.context,
        path,
        &args.image.name,
        description,
        on_progress,
    );
    uploaded.await.map_err(|error| match error {
        UploadError::File(err) => file_error("upload", path)(err).into(),
        UploadError::Host(err) => agent.wrap_error(err).into(),
    })
}

/// Reports an image that the host has begun to create, and waits for it on request.
async fn finish(
    agent: &AgentClient,
    args: &NewImageArgs,
    kind: TaskKind,
    before: &KnownTasks,
    state: ImageDownload,
    waiter: Option<Waiter>,
) -> Result<(), CommandError> {
    let (name, host) = (&args.image.name, agent.host_name());
    let Some(waiter) = waiter else {
        print_notice(&format!(
            "creating image {name} on {host}; `millpondctl task list` shows the progress"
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
        TaskKind::ImageCopy,
    ];
    // The request may have joined a task of another kind. But if such a task had failed, the host has now
    // cancelled it, which makes it look new.
    let is_joined = |task: &Task| kinds.contains(&task.kind) && task.state != TaskState::Cancelled;
    let creates_image = |task: &Task| task.target.name == *name && (task.kind == kind || is_joined(task));
    waiter.new_task(agent, before, creates_image).await?;
    report_ready(agent, args, kind).await
}

async fn report_ready(agent: &AgentClient, args: &NewImageArgs, kind: TaskKind) -> Result<(), CommandError> {
    let name = &args.image.name;

    print_notice(&format!("image {name} is ready on {}", agent.host_name()));
    if kind != TaskKind::ImageDownload {
        print_notice(&format!(
            "it is private; `millpondctl image share {name}` lets all users use it"
        ));
    }
    print_if_requested(agent, args).await
}

async fn print_if_requested(agent: &AgentClient, args: &NewImageArgs) -> Result<(), CommandError> {
    if args.output.json {
        print_json(&OnHost::new(agent, find(agent, &args.image.name).await?))?;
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
