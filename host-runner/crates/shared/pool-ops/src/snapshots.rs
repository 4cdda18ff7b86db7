//! Clones, rehearsals and images of an instance's present state. A host makes them from a snapshot, which is deleted
//! afterwards.

use api::client::{Client, ClientError, RequestContext};
use api::{
    ApiError, CloneInstance, DiskSnapshot, DownloadImage, DownloadStep, ErrorCode, Instance, RehearsalSource,
    RehearseInstance, RunState, TakeSnapshot, Task, TaskKind, TemporarySnapshot,
};
use uuid::Uuid;

use crate::polling::{follow_task, poll};

const OPERATION: &str = "copy an instance";

/// Returns a snapshot that a step is to take for the clone or image `purpose`.
pub fn temporary(instance: Uuid, purpose: &str) -> TemporarySnapshot {
    TemporarySnapshot {
        instance,
        id: Uuid::now_v7(),
        take_as: Some(format!("for-{purpose}")),
    }
}

/// Returns whether an instance's disk may be changing, so that an image must be made from a snapshot.
pub fn is_needed_for_image(instance: &Instance) -> bool {
    instance.wanted_running || !matches!(instance.state, RunState::Stopped | RunState::Failed)
}

/// Refuses a name that the host would refuse for a new image. Call it before a guest notices a snapshot.
pub async fn check_image_name(
    client: &Client,
    context: &RequestContext,
    image: &str,
    replace: bool,
) -> Result<(), ClientError> {
    let host = client.snapshot(context).await?;
    let mut downloads = host.downloads.iter();

    let message = if !replace && host.find_image(image).is_some() {
        format!("an image named {image} already exists; choose another name, or replace it with `--replace`")
    } else if downloads.any(|download| download.image == image && download.step != DownloadStep::Failed) {
        format!("the host is already creating image {image}; wait for it, or cancel that")
    } else {
        return Ok(());
    };
    let error = ApiError::new(ErrorCode::NameTaken, message).with("name", image);
    Err(ClientError::refused(OPERATION, error))
}

/// Waits until a snapshot has been taken.
///
/// # Errors
/// Fails if it has failed, or has been deleted.
pub async fn wait_until_taken(
    client: &Client,
    context: &RequestContext,
    instance: Uuid,
    id: Uuid,
) -> Result<Instance, ClientError> {
    let is_pending = |snapshot: &DiskSnapshot| snapshot.consistency.is_none() && snapshot.failure.is_none();
    let is_settled = |current: &Instance| !find(current, id).is_some_and(is_pending);
    let current = poll(|| client.instance(context, instance), is_settled).await?;

    let error = match find(&current, id).map(|snapshot| &snapshot.failure) {
        Some(None) => return Ok(current),
        Some(Some(failure)) => ApiError::new(failure.code, failure.message.clone()),
        None => ApiError::new(
            ErrorCode::Cancelled,
            "the snapshot was deleted before it could be used",
        ),
    };
    Err(ClientError::refused(OPERATION, error))
}

fn find(instance: &Instance, id: Uuid) -> Option<&DiskSnapshot> {
    instance.snapshots.iter().find(|snapshot| snapshot.id == id)
}

pub(crate) async fn clone_instance(
    client: &Client,
    context: &RequestContext,
    snapshot: &TemporarySnapshot,
    request: &CloneInstance,
) -> Result<(), ClientError> {
    let clone = async {
        client
            .clone_instance(context, snapshot.instance, snapshot.id, request)
            .await?;
        wait_for_disks(client, context, request.id).await
    };

    with_snapshot(client, context, snapshot, clone).await
}

/// A clone needs its snapshot until it has its disks.
async fn wait_for_disks(client: &Client, context: &RequestContext, clone: Uuid) -> Result<(), ClientError> {
    let has_left_creation = |clone: &Instance| clone.state != RunState::Creating;
    poll(|| client.instance(context, clone), has_left_creation)
        .await
        .map(drop)
}

/// Makes one copy in a rehearsal, and returns once it can start.
pub(crate) async fn add_rehearsal_copy(
    client: &Client,
    context: &RequestContext,
    rehearsal: Uuid,
    request: &RehearseInstance,
) -> Result<(), ClientError> {
    let add = client.add_rehearsal_copy(context, rehearsal, request);

    if let RehearsalSource::Snapshot(id) = request.source {
        let snapshot = TemporarySnapshot {
            id,
            ..temporary(request.instance, &request.name)
        };
        let copy = async { wait_for_disks(client, context, add.await?.id).await };
        return Box::pin(with_snapshot(client, context, &snapshot, copy)).await;
    }

    // The task goes on while the copy runs, until all of its data has arrived.
    let id = add.await?.id;
    let is_own = |task: &Task| task.kind == TaskKind::Restore && task.target.instance == Some(id);
    let has_copy = |named: &Vec<Instance>| named.iter().any(|instance| instance.id == id);
    tokio::select! {
        ended = follow_task(client, context, is_own) => ended,
        found = poll(|| client.instances_named(context, &request.name), has_copy) => found.map(drop),
    }
}

pub(crate) async fn save_image(
    client: &Client,
    context: &RequestContext,
    snapshot: &TemporarySnapshot,
    image: &str,
    request: &DownloadImage,
) -> Result<(), ClientError> {
    let save = async {
        let request = DownloadImage {
            instance: Some(snapshot.instance),
            snapshot: Some(snapshot.id),
            ..request.clone()
        };
        client.download_image(context, image, &request).await?;

        let saves_image = |task: &Task| task.kind == TaskKind::ImageSave && task.target.name == image;
        follow_task(client, context, saves_image).await
    };

    with_snapshot(client, context, snapshot, save).await
}

/// Runs `work` once the snapshot is taken, and deletes the snapshot however that ends.
async fn with_snapshot(
    client: &Client,
    context: &RequestContext,
    snapshot: &TemporarySnapshot,
    work: impl Future<Output = Result<(), ClientError>>,
) -> Result<(), ClientError> {
    let TemporarySnapshot {
        instance,
        id,
        take_as,
    } = snapshot;

    // One that the client has taken is never taken again: the guest may have lacked its identity only then.
    if let Some(name) = take_as {
        let request = TakeSnapshot {
            name: name.clone(),
            without_identity: false,
            memory: false,
        };
        client.take_snapshot(context, *instance, *id, &request).await?;
    }

    let result = match wait_until_taken(client, context, *instance, *id).await {
        Ok(_) => work.await,
        Err(error) => Err(error),
    };

    // The user has what they asked for, and sees the snapshot in its list.
    if let Err(error) = client.delete_snapshot(context, *instance, *id).await {
        tracing::warn!(%instance, snapshot = %id, %error, "cannot delete a temporary snapshot");
    }
    result
}
