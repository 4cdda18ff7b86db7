//! Changes the pool's remote backup targets and off-site copies, and relays them between the connected hosts.
//!
//! The app is the only path to hosts outside the cluster network. The targets' secrets pass through its memory, and
//! reach neither its files nor the UI.

use api::client::{ClientError, RequestContext};
use api::{BackupStatus, RemoteTargetSet, SetRemoteTarget, SetTargetLock, TARGET_LOCK_RECORDS};
use futures::future::join_all;
use uuid::Uuid;

use crate::app::App;
use crate::cluster::pool_sync::pool_members;
use crate::cluster::relay::{RecordPrefix, Records, sync_quietly};
use crate::contract::BackupActionResult;
use crate::error::AppError;

/// The pool records that say which backup targets are locked.
#[derive(Clone, Default, PartialEq)]
struct TargetLocks;

impl RecordPrefix for TargetLocks {
    const PREFIX: &str = TARGET_LOCK_RECORDS;
}

/// Makes the hosts that respond agree on the targets and their locks.
pub(super) async fn sync(app: &App, context: &RequestContext, hosts: &[Uuid]) {
    sync_targets(app, context, hosts).await;
    Box::pin(sync_quietly::<Records<TargetLocks>>(app, context, hosts)).await;
}

/// Secrets are exchanged only if the targets differ.
async fn sync_targets(app: &App, context: &RequestContext, hosts: &[Uuid]) {
    let requests = hosts.iter().map(|host| fetch_revision(app, context, *host));
    let revisions: Vec<(Uuid, String)> = join_all(requests).await.into_iter().flatten().collect();
    if revisions.windows(2).all(|pair| pair[0].1 == pair[1].1) {
        return;
    }
    // The last host of the way out has merged all copies, and the way back takes the result to the others.
    let mut order: Vec<Uuid> = revisions.iter().map(|(host, _)| *host).collect();
    order.extend(revisions.iter().rev().skip(1).map(|(host, _)| *host));
    let mut merged = RemoteTargetSet::default();
    for host in order {
        let Ok(client) = app.hosts().client(host) else {
            continue;
        };
        match client.exchange_remote_targets(context, &merged).await {
            Ok(targets) => merged = targets,
            Err(error) => tracing::warn!(%host, %error, "cannot update the host's backup targets"),
        }
    }
}

async fn fetch_revision(app: &App, context: &RequestContext, host: Uuid) -> Option<(Uuid, String)> {
    let client = app.hosts().client(host).ok()?;
    Some((host, client.remote_targets(context).await.ok()?.revision))
}

/// Sends a change to `host`, and copies it to the other hosts of its pool.
pub(super) async fn change(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    request: impl Future<Output = Result<BackupStatus, ClientError>>,
) -> Result<BackupActionResult, AppError> {
    let members = pool_members(app, host);
    // The change must be based on the latest version, to win over it.
    sync(app, context, &members).await;
    let status = request.await.map_err(|err| app.agent_error(host, err))?;
    sync(app, context, &members).await;
    Ok(BackupActionResult {
        backups: Some(status),
        ..BackupActionResult::default()
    })
}

/// Locks a target for `days`, or stops locking it.
pub(super) async fn set_lock(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    id: Uuid,
    days: Option<u16>,
) -> Result<BackupActionResult, AppError> {
    let client = app.hosts().client(host)?;
    let request = async {
        match days {
            Some(days) => {
                client
                    .lock_remote_target(context, id, &SetTargetLock { days })
                    .await
            }
            None => client.unlock_remote_target(context, id).await,
        }
    };
    change(app, context, host, request).await
}

/// Tests the connection from `host` to a target.
pub(super) async fn test(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    id: Uuid,
    target: &SetRemoteTarget,
) -> Result<BackupActionResult, AppError> {
    let client = app.hosts().client(host)?;
    let test = client.test_remote_target(context, id, target).await;
    Ok(BackupActionResult {
        target_test: Some(test.map_err(|err| app.agent_error(host, err))?),
        ..BackupActionResult::default()
    })
}

/// Returns the public key of an SFTP target.
pub(super) async fn key(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    id: Uuid,
) -> Result<BackupActionResult, AppError> {
    let client = app.hosts().client(host)?;
    let key = client.remote_target_key(context, id).await;
    Ok(BackupActionResult {
        target_key: Some(key.map_err(|err| app.agent_error(host, err))?),
        ..BackupActionResult::default()
    })
}
