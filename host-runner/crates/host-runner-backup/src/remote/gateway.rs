//! Serves a repository on a remote target to restic over its REST protocol, for reading only.
//!
//! One restic process has one set of S3 credentials and one SSH command, so it cannot copy between two targets of
//! the same kind. It reads the source through this gateway instead.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use axum::response::IntoResponse as _;
use hyper::body::Incoming;
use hyper::header::CONTENT_TYPE;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::TcpStream;

use super::{FILE_BYTES_MAX, RemoteStore};
use crate::BackupError;
use crate::proxy::{ResticProxy, http_server};
use crate::rest_protocol::{LIST_MEDIA_TYPE, ResticResource, parse_range};

struct Gateway {
    store: RemoteStore,
    /// The path of the repository in `store`.
    repository: String,
}

/// Starts a gateway for one restic process.
pub async fn start(store: RemoteStore, repository: String) -> Result<ResticProxy, BackupError> {
    let gateway = Arc::new(Gateway { store, repository });
    ResticProxy::start(move |stream, secret| serve_connection(stream, Arc::clone(&gateway), secret)).await
}

async fn serve_connection(stream: TcpStream, gateway: Arc<Gateway>, secret: String) {
    let service = service_fn(move |request: Request<Incoming>| {
        let (gateway, secret) = (Arc::clone(&gateway), secret.clone());
        async move {
            let response = gateway.respond(request, &secret).await.unwrap_or_else(|error| {
                tracing::warn!(%error, "cannot read the source of an off-site copy");
                StatusCode::BAD_GATEWAY.into_response()
            });
            Ok::<_, Infallible>(response)
        }
    });
    if let Err(error) = http_server()
        .serve_connection(TokioIo::new(stream), service)
        .await
    {
        tracing::debug!(%error, "connection from restic failed");
    }
}

impl Gateway {
    async fn respond(&self, request: Request<Incoming>, secret: &str) -> Result<Response<Body>, BackupError> {
        let (request, _) = request.into_parts();
        let path = request.uri.path().strip_prefix(&format!("/{secret}/"));
        let Some(resource) = path.and_then(ResticResource::parse) else {
            return Ok(StatusCode::NOT_FOUND.into_response());
        };
        let is_read = matches!(request.method, Method::GET | Method::HEAD);
        match resource {
            // restic 0.12 ignores `--no-lock` when it copies. Its lock is discarded.
            ResticResource::List("locks") => Ok(listing(&[])),
            ResticResource::File(file) if !is_read && file.path.starts_with("locks/") => {
                Ok(StatusCode::OK.into_response())
            }
            // A copy finds the packs through the index.
            ResticResource::List(kind) if is_read && kind != "data" => {
                let entries = self.store.list(&format!("{}/{kind}", self.repository)).await?;
                let files = entries
                    .iter()
                    .map(|entry| json!({"name": entry.name, "size": entry.size}));
                Ok(listing(&files.collect::<Vec<_>>()))
            }
            ResticResource::File(file) if is_read => {
                let range = parse_range(&request.headers).filter(|range| *range != (0, None));
                let range = range
                    .map(|(start, length)| start..start.saturating_add(length.unwrap_or(FILE_BYTES_MAX)));
                let path = format!("{}/{}", self.repository, file.path);
                Ok(match self.store.read(&path, range).await? {
                    Some(content) => content.into_response(),
                    None => StatusCode::NOT_FOUND.into_response(),
                })
            }
            _ => Ok(StatusCode::FORBIDDEN.into_response()),
        }
    }
}

fn listing(files: &[Value]) -> Response<Body> {
    ([(CONTENT_TYPE, LIST_MEDIA_TYPE)], json!(files).to_string()).into_response()
}
