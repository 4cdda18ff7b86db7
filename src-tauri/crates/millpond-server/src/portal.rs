//! The routes under `/api/portal`, for users who are not administrators.
//!
//! This router has no state. Its handlers get only a [`UserSession`], and so cannot act with the server's rights.

use std::sync::Arc;

use api::client::{Client, RequestContext};
use api::{ApiError, ErrorCode, Instance, LabAction, StopInstance, TakeSnapshot};
use axum::extract::Path;
use axum::extract::rejection::JsonRejection;
use axum::extract::ws::WebSocketUpgrade;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use millpond_backend::commands::malformed_request;
use millpond_backend::contract::{CommandError, InstanceUpdate, PortalAction, PortalInstance};
use millpond_backend::instances::update;
use serde::Serialize;
use tokio::sync::Semaphore;
use uuid::Uuid;

use super::call::{error_response, no_such_endpoint};
use super::portal_images::new_instance;
use super::rejection::Rejection;
use super::sessions::Session;
use super::streams;
use super::user_pool::{UserError, UserPool};

/// A user's further requests wait, so that one user cannot occupy an agent.
const REQUESTS_PER_USER_MAX: usize = 4;
const STREAMS_PER_USER_MAX: usize = 8;

/// The limits that all sessions of one user share.
#[derive(Debug)]
pub(super) struct UserLimits {
    requests: Semaphore,
    streams: Arc<Semaphore>,
}

impl Default for UserLimits {
    fn default() -> Self {
        Self {
            requests: Semaphore::new(REQUESTS_PER_USER_MAX),
            streams: Arc::new(Semaphore::new(STREAMS_PER_USER_MAX)),
        }
    }
}

/// A browser that is signed in to the portal.
#[derive(Clone)]
pub(super) struct UserSession {
    pub(super) session: Session,
    pub(super) pool: UserPool,
    pub(super) limits: Arc<UserLimits>,
}

impl AsRef<Session> for UserSession {
    fn as_ref(&self) -> &Session {
        &self.session
    }
}

pub(super) fn router() -> Router {
    Router::new()
        .route("/overview", get(overview))
        .route("/images", get(images))
        .route("/lab", get(lab))
        .route("/lab/actions", post(act_on_lab))
        .route("/instances/{instance}", post(create))
        .route("/instances/{instance}/delete", post(delete))
        .route("/instances/{instance}/actions", post(act))
        .route("/instances/{instance}/console-login", get(console_login))
        .route("/instances/{instance}/console", get(console))
        .route("/instances/{instance}/screen", get(screen))
        .route("/logout", post(logout))
        .fallback(no_such_endpoint)
}

async fn overview(Extension(user): Extension<UserSession>) -> Response {
    let context = &RequestContext::generate();
    user.respond(context, user.pool.overview(context)).await
}

async fn images(Extension(user): Extension<UserSession>) -> Response {
    let context = &RequestContext::generate();
    let request = async {
        user.pool.any_client().await?;
        Ok(user.pool.images(context).await)
    };
    user.respond(context, Box::pin(request)).await
}

async fn lab(Extension(user): Extension<UserSession>) -> Response {
    let context = &RequestContext::generate();
    let request = async { Ok(user.pool.lab(context).await?.map(|(_, lab)| lab)) };
    user.respond(context, Box::pin(request)).await
}

async fn act_on_lab(
    Extension(user): Extension<UserSession>,
    action: Result<Json<LabAction>, JsonRejection>,
) -> Response {
    let action = match action {
        Ok(Json(action)) => action,
        Err(rejection) => return error_response(malformed_request(&rejection.body_text())),
    };

    let context = &RequestContext::generate();
    let request = async {
        // Finding the host with a read means that the action is sent only once.
        let (client, _) = user.pool.lab(context).await?.ok_or_else(|| {
            let error = ApiError::new(ErrorCode::WrongState, "your class has no lab");
            UserError::Refused(error.with("why", "lab.not_assigned"))
        })?;
        Ok(client.act_on_own_lab(context, &action).await?)
    };
    user.respond(context, Box::pin(request)).await
}

/// The agents choose the host, and apply the quota.
async fn create(
    Extension(user): Extension<UserSession>,
    Path(id): Path<Uuid>,
    Json(instance): Json<PortalInstance>,
) -> Response {
    let context = &RequestContext::generate();
    let request = async {
        let (client, owner) = user.pool.any_client().await?;
        let images = user.pool.images(context).await;
        Ok(client
            .create(context, id, &new_instance(instance, &owner, &images))
            .await?)
    };
    user.respond(context, Box::pin(request)).await
}

async fn delete(Extension(user): Extension<UserSession>, Path(instance): Path<Uuid>) -> Response {
    let context = &RequestContext::generate();
    let request = async {
        Ok(user
            .pool
            .client_for(context, instance)
            .await?
            .delete(context, instance)
            .await?)
    };
    user.respond(context, Box::pin(request)).await
}

/// Responds with the changed instance, or with its replacement after a reinstall.
async fn act(
    Extension(user): Extension<UserSession>,
    Path(instance): Path<Uuid>,
    action: Result<Json<PortalAction>, JsonRejection>,
) -> Response {
    let action = match action {
        Ok(Json(action)) => action,
        Err(rejection) => return error_response(malformed_request(&rejection.body_text())),
    };
    let context = &RequestContext::generate();
    let request = async {
        let client = user.pool.client_for(context, instance).await?;
        if matches!(action, PortalAction::RollBack { .. }) {
            user.pool.check_rollback(instance)?;
        }
        perform(&client, context, instance, action).await
    };
    user.respond(context, Box::pin(request)).await
}

async fn perform(
    client: &Client,
    context: &RequestContext,
    id: Uuid,
    action: PortalAction,
) -> Result<Instance, UserError> {
    let result = match action {
        PortalAction::Start => client.start(context, id).await,
        PortalAction::Stop => client.stop(context, id, &StopInstance::graceful()).await,
        PortalAction::ForceStop => client.stop(context, id, &StopInstance::force()).await,
        PortalAction::Restart => client.restart(context, id, &StopInstance::graceful()).await,
        PortalAction::Reinstall => client.reinstall(context, id, Uuid::now_v7()).await,
        PortalAction::Resize { size } => {
            let change = InstanceUpdate {
                vcpus: Some(size.vcpus),
                memory_mib: Some(size.memory_mib),
                disks_mib: (size.disk_mib.0 > 0).then(|| vec![size.disk_mib]),
                ..InstanceUpdate::default()
            };
            Box::pin(update::save_with_any_client(client, context, id, change)).await
        }
        PortalAction::TakeSnapshot { name } => {
            let request = TakeSnapshot {
                name,
                without_identity: false,
                memory: false,
            };
            client.take_snapshot(context, id, Uuid::now_v7(), &request).await
        }
        PortalAction::RollBack { snapshot } => client.revert(context, id, snapshot).await,
        PortalAction::DeleteSnapshot { snapshot } => client.delete_snapshot(context, id, snapshot).await,
    };
    Ok(result?)
}

async fn console_login(Extension(user): Extension<UserSession>, Path(instance): Path<Uuid>) -> Response {
    let context = &RequestContext::generate();
    let request = async {
        let client = user.pool.client_for(context, instance).await?;
        Ok(client.console_login(context, instance).await?)
    };
    user.respond(context, Box::pin(request)).await
}

#[derive(Debug, Clone, Copy)]
enum StreamKind {
    Console,
    Screen,
}

async fn console(
    Extension(user): Extension<UserSession>,
    Path(instance): Path<Uuid>,
    upgrade: WebSocketUpgrade,
) -> Response {
    serve_stream(user, instance, StreamKind::Console, upgrade)
}

async fn screen(
    Extension(user): Extension<UserSession>,
    Path(instance): Path<Uuid>,
    upgrade: WebSocketUpgrade,
) -> Response {
    serve_stream(user, instance, StreamKind::Screen, upgrade)
}

/// The agent closes the stream when the user's access ends.
fn serve_stream(user: UserSession, instance: Uuid, kind: StreamKind, upgrade: WebSocketUpgrade) -> Response {
    let permit = Arc::clone(&user.limits.streams).try_acquire_owned().ok();
    let (session, has_permit) = (user.session.clone(), permit.is_some());
    let open = async move {
        let context = &RequestContext::generate();
        let opening = async {
            if !has_permit {
                let message =
                    format!("at most {STREAMS_PER_USER_MAX} consoles can be open at once; close one");
                let error = ApiError::new(ErrorCode::NotAllowed, message).with("why", "too_many_consoles");
                return Err(UserError::Refused(error));
            }
            let client = user.pool.client_for(context, instance).await?;
            Ok(match kind {
                StreamKind::Console => client.console(context, instance).await?,
                StreamKind::Screen => client.screen(context, instance).await?,
            })
        };
        match Box::pin(opening).await {
            Ok(stream) => Ok(user.pool.relay(stream)),
            Err(error) => Err(command_error(error, context)),
        }
    };
    streams::accept(upgrade, session, permit, open)
}

async fn logout(Extension(user): Extension<UserSession>) -> StatusCode {
    user.session.sign_out();
    StatusCode::NO_CONTENT
}

impl UserSession {
    /// Runs a request within the user's limit, and ends the session if the agents reject its key.
    async fn respond<T: Serialize>(
        &self,
        context: &RequestContext,
        request: impl Future<Output = Result<T, UserError>>,
    ) -> Response {
        let _permit = self.limits.requests.acquire().await;
        match request.await {
            Ok(result) => Json(result).into_response(),
            Err(error) if error.is_rejection() => {
                self.session.sign_out();
                Rejection::from(error).into_response()
            }
            Err(error) => error_response(command_error(error, context)),
        }
    }
}

fn command_error(error: UserError, context: &RequestContext) -> CommandError {
    CommandError {
        error: error.into_api(),
        host: None,
        request_id: context.request_id().to_owned(),
    }
}
