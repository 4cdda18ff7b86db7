//! Endpoints for the backup repositories that this host stores for other hosts.
//!
//! The `repository` routes implement restic's REST protocol. restic reaches them through its own agent, over
//! the cluster network.

use api::operations::FileQuery;
use api::{ApiError, ErrorCode, HostedRepository};
use axum::Router;
use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::http::header::{CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE};
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use axum::{Extension, Json};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use uuid::Uuid;

use super::ApiState;
use super::error::ErrorResponse;
use super::extract::{PathId, QueryParams, RawBody};
use crate::backup::{
    HostedRepositoryError, LIST_MEDIA_TYPE, QUARANTINE_QUERY, READ_TOKEN_HEADER, ResticResource, parse_range,
};
use crate::cluster::mesh::PeerIdentity;
use crate::sys::blocking::spawn_blocking_thread;

pub(super) type OptionalPeer = Option<Extension<PeerIdentity>>;

/// Returns the ID of the calling host, or an error if the caller is not a peer.
pub(super) fn calling_host(api: &ApiState, caller: OptionalPeer) -> Result<Uuid, ErrorResponse> {
    let host = caller.and_then(|Extension(caller)| api.cluster_network.caller_host(&caller));
    let not_a_peer = || {
        ApiError::new(
            ErrorCode::AuthenticationFailed,
            "only hosts on the cluster network can use this endpoint",
        )
    };
    host.ok_or_else(|| not_a_peer().into())
}

pub async fn list(State(api): State<ApiState>) -> Result<Json<Vec<HostedRepository>>, ErrorResponse> {
    let hosted = api.backups.hosted.clone();
    let listed = spawn_blocking_thread(move || hosted.list()).await;
    listed
        .map(Json)
        .map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()).into())
}

pub async fn cluster_metadata(
    State(api): State<ApiState>,
    Path(host): Path<Uuid>,
) -> Result<Json<Option<String>>, ErrorResponse> {
    let hosted = api.backups.hosted.clone();
    let metadata = spawn_blocking_thread(move || hosted.read_cluster_metadata(host)).await;
    let metadata = metadata.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?;
    Ok(Json(metadata.map(|metadata| STANDARD.encode(metadata))))
}

pub async fn read_file(
    State(api): State<ApiState>,
    PathId(owner): PathId,
    QueryParams(query): QueryParams<FileQuery>,
) -> Result<Body, ErrorResponse> {
    let hosted = &api.backups.hosted;
    let content = match ResticResource::parse(&query.path) {
        Some(ResticResource::List(kind)) => Some(hosted.list_files(owner, kind)),
        Some(ResticResource::File(file)) => {
            let part = hosted.read(owner, &file, 0, None).await;
            part.map_err(|error| error.to_api())?.map(|part| part.content)
        }
        Some(ResticResource::Repository) | None => None,
    };
    content.ok_or_else(|| ErrorResponse::with_status(StatusCode::NOT_FOUND, not_found()))
}

fn not_found() -> ApiError {
    ApiError::new(
        ErrorCode::NoSuchEndpoint,
        "no such resource in the backup repository",
    )
}

pub async fn write_metadata_file(
    State(api): State<ApiState>,
    caller: OptionalPeer,
    Path(name): Path<String>,
    content: RawBody,
) -> Result<StatusCode, ErrorResponse> {
    let (host, hosted) = (calling_host(&api, caller)?, api.backups.hosted.clone());
    let result = spawn_blocking_thread(move || hosted.write_metadata_file(host, &name, &content.0)).await;
    match result.map_err(HostedRepositoryError::from) {
        Ok(Some(Ok(()))) => Ok(StatusCode::NO_CONTENT),
        Ok(None) => Err(ApiError::new(ErrorCode::NoSuchEndpoint, "unknown backup metadata file").into()),
        Ok(Some(Err(error))) | Err(error) => Err(error.to_api().into()),
    }
}

/// Returns the router for restic's REST protocol.
pub fn restic_router(api: ApiState) -> Router {
    Router::new()
        .route("/v1/held-backups/{machine}/repository/", any(restic_handler))
        .route(
            "/v1/held-backups/{machine}/repository/{*path}",
            any(restic_handler),
        )
        .with_state(api)
}

async fn restic_handler(State(api): State<ApiState>, caller: OptionalPeer, request: Request) -> Response {
    match handle_restic_request(&api, caller, request).await {
        Ok(response) => response,
        Err(failure) => failure.into_response(),
    }
}

async fn handle_restic_request(
    api: &ApiState,
    caller: OptionalPeer,
    request: Request,
) -> Result<Response, ErrorResponse> {
    let mut path = request.uri().path().splitn(6, '/').skip(3);
    let owner = path
        .next()
        .and_then(|owner| Uuid::parse_str(owner).ok())
        .ok_or_else(not_found)?;
    let resource = path
        .nth(1)
        .and_then(ResticResource::parse)
        .ok_or_else(not_found)?;
    let (method, hosted) = (request.method().clone(), &api.backups.hosted);
    // An instance that has migrated stays in its repository, and the owner may have failed, so any host that can prove
    // it has the repository password may use it.
    let read_token = request
        .headers()
        .get(READ_TOKEN_HEADER)
        .and_then(|read_token| read_token.to_str().ok());
    let is_owner = calling_host(api, caller)? == owner;
    if !is_owner
        && !hosted
            .is_valid_read_token(owner, read_token.unwrap_or_default())
            .await
    {
        let message =
            "access denied: the backups belong to another host; using them requires the repository password";
        return Err(ApiError::new(ErrorCode::AuthenticationFailed, message).into());
    }
    let result = match (method.as_str(), resource) {
        ("POST", ResticResource::Repository) => hosted.init(owner).await,
        ("GET", ResticResource::List(kind)) => {
            return Ok(([(CONTENT_TYPE, LIST_MEDIA_TYPE)], hosted.list_files(owner, kind)).into_response());
        }
        ("POST", ResticResource::File(file)) => hosted.write(owner, &file, request.into_body()).await,
        ("DELETE", ResticResource::File(file)) if request.uri().query() == Some(QUARANTINE_QUERY) => {
            hosted.quarantine(owner, &file).await
        }
        ("DELETE", ResticResource::File(file)) => hosted.remove(owner, &file).await,
        ("GET" | "HEAD", ResticResource::File(file)) => {
            let range = parse_range(request.headers());
            let (offset, length) = range.unwrap_or((0, None));
            let part = hosted.read(owner, &file, offset, length).await;
            let Some(part) = part.map_err(|error| error.to_api())? else {
                return Err(ErrorResponse::with_status(StatusCode::NOT_FOUND, not_found()));
            };
            let length = part.range.end - part.range.start;
            let content = if method == Method::HEAD {
                Body::empty()
            } else {
                part.content
            };
            let mut response = ([(CONTENT_LENGTH, length.to_string())], content).into_response();
            if range.is_some() && length > 0 {
                let content_range =
                    format!("bytes {}-{}/{}", part.range.start, part.range.end - 1, part.total);
                *response.status_mut() = StatusCode::PARTIAL_CONTENT;
                response.headers_mut().extend(
                    content_range
                        .parse()
                        .map(|content_range| (CONTENT_RANGE, content_range)),
                );
            }
            return Ok(response);
        }
        _ => {
            return Err(ErrorResponse::with_status(
                StatusCode::METHOD_NOT_ALLOWED,
                not_found(),
            ));
        }
    };
    result.map_err(|error| error.to_api())?;
    Ok(StatusCode::OK.into_response())
}
