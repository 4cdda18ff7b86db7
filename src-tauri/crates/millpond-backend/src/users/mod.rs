//! Commands that manage the pool's users and classes. The agents store the users; the app keeps nothing, and
//! passes each personal secret to the UI once.

pub(crate) mod classes;
pub(crate) mod directory;
pub(crate) mod qr;

use api::client::RequestContext;
use api::{BatchAction, BatchStep, BatchStepStatus, ObjectOnHost, SavedUser, SetUsers, User, UserSpec};
use uuid::Uuid;

use self::directory::Directory;
use crate::app::App;
use crate::contract::UserDirectory;
use crate::error::AppError;

pub(crate) async fn list(app: &App, context: &RequestContext) -> Result<UserDirectory, AppError> {
    let mut users = Directory::open(app, context).await?.users;
    users.sort_by(|a, b| a.spec.name.cmp(&b.spec.name));
    Ok(UserDirectory {
        users,
        server_url: web_console_url(app, context)
            .await
            .or_else(|| crate::server_url(app.data_dir()).ok()),
    })
}

/// Creates or updates users, all or none.
pub(crate) async fn save(
    app: &App,
    context: &RequestContext,
    request: &SetUsers,
) -> Result<Vec<SavedUser>, AppError> {
    let directory = Directory::open(app, context).await?;
    if let Some(own) = signed_in_user(app, context, &directory) {
        let ends_access = |spec: &UserSpec| {
            let has_new_end = spec.ends_at.is_some() && spec.ends_at != own.spec.ends_at;
            spec.name == own.spec.name && (spec.role != own.spec.role || has_new_end)
        };
        if request.update_existing && request.users.iter().any(ends_access) {
            return Err(AppError::OwnAccess);
        }
    }

    let result = directory.client.set_users(context, request).await;
    let saved = result.map_err(|err| app.agent_error(directory.host, err))?;
    directory.propagate(app, context).await;
    Ok(saved)
}

/// Replaces a user's personal secret, which ends the previous link.
pub(crate) async fn issue_secret(
    app: &App,
    context: &RequestContext,
    id: Uuid,
) -> Result<SavedUser, AppError> {
    let directory = Directory::open(app, context).await?;
    check_is_other_user(app, context, &directory, id)?;

    let result = directory.client.issue_user_secret(context, id).await;
    let saved = result.map_err(|err| app.agent_error(directory.host, err))?;
    directory.propagate(app, context).await;
    Ok(saved)
}

/// Removes users as one batch, and returns how that has ended for each.
pub(crate) async fn remove(
    app: &App,
    context: &RequestContext,
    batch: Uuid,
    users: &[Uuid],
    delete_instances: bool,
) -> Result<Vec<BatchStepStatus>, AppError> {
    let running = app.batches().begin(batch)?;
    let directory = Directory::open(app, context).await?;
    for id in users {
        check_is_other_user(app, context, &directory, *id)?;
    }

    let step = |id: &Uuid| {
        let user = directory.users.iter().find(|user| user.id == *id);
        let doomed = user
            .filter(|_| delete_instances)
            .map(|user| owned_instances(app, user));
        let instances = doomed.into_iter().flatten().map(|(host, id)| {
            app.recorder().track_request(id, context.request_id());
            Ok(ObjectOnHost {
                machine: app.agent_of_host(host)?,
                id,
            })
        });

        Ok(BatchStep {
            machine: app.agent_of_host(directory.host)?,
            name: user.map(|user| user.spec.name.clone()).unwrap_or_default(),
            action: BatchAction::RemoveUser {
                user: *id,
                instances: instances.collect::<Result<_, AppError>>()?,
            },
        })
    };
    let steps = users.iter().map(step).collect();
    let ended = running.submit_each(app, context, steps).await;

    // Also after a failure, because the access of some has ended.
    directory.propagate(app, context).await;
    ended
}

/// Returns the administrator who uses the web console. They cannot end their own access, so one always remains: the
/// only other way in is a shell on a host.
fn signed_in_user<'a>(app: &App, context: &RequestContext, directory: &'a Directory) -> Option<&'a User> {
    app.serving_host()?;
    directory
        .users
        .iter()
        .find(|user| context.is_for_user(&user.spec.name))
}

fn check_is_other_user(
    app: &App,
    context: &RequestContext,
    directory: &Directory,
    id: Uuid,
) -> Result<(), AppError> {
    match signed_in_user(app, context, directory) {
        Some(own) if own.id == id => Err(AppError::OwnAccess),
        _ => Ok(()),
    }
}

/// Returns the host and the ID of each of a user's instances, including those on unreachable hosts.
fn owned_instances(app: &App, user: &User) -> Vec<(Uuid, Uuid)> {
    app.pool().read(|view| {
        let owned = view.instances_by_id().filter(|placed| {
            placed.instance.left_of.is_none()
                && placed.instance.spec.placement.group.as_ref() == Some(&user.group)
        });
        owned.map(|placed| (placed.host, placed.instance.id)).collect()
    })
}

async fn web_console_url(app: &App, context: &RequestContext) -> Option<String> {
    let host = *crate::cluster::pool_sync::managed_hosts(app).first()?;
    let status = app.hosts().client(host).ok()?.web_console(context).await.ok()?;
    status.urls.into_iter().next()
}
