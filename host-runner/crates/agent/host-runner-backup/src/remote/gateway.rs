//! Serves a repository on a remote target to restic over its REST protocol.
//!
//! One restic process has one set of S3 credentials and one SSH command, so it cannot copy between two targets of
//! the same kind. It reads the source through this gateway instead. restic also cannot address an S3 service below a
//! path, so it reads and writes such a target through the gateway. Nor can it read the object versions of a lock point.

use std::convert::Infallible;
use std::ops::Range;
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

use super::lock_point::LockedFiles;
use super::{FILE_BYTES_MAX, RemoteEntry, RemoteStore, VersionedBucket};
use crate::BackupError;
use crate::proxy::{FailedReads, ResticProxy, http_server};
use crate::rest_protocol::{LIST_MEDIA_TYPE, ResticResource, parse_range};

/// What a gateway serves.
pub enum GatewayFiles {
    ReadOnly(RemoteStore),
    ReadWrite(RemoteStore),
    Locked(VersionedBucket, Arc<LockedFiles>),
}

impl GatewayFiles {
    async fn list(&self, dir: &str) -> Result<Vec<RemoteEntry>, BackupError> {
        match self {
            Self::ReadOnly(store) | Self::ReadWrite(store) => store.list_recursively(dir).await,
            Self::Locked(_, files) => Ok(files.list(dir)),
        }
    }

    async fn read(&self, path: &str, range: Option<Range<u64>>) -> Result<Option<Vec<u8>>, BackupError> {
        match self {
            Self::ReadOnly(store) | Self::ReadWrite(store) => store.read(path, range).await,
            Self::Locked(bucket, files) => bucket.read_locked(files, path, range).await,
        }
    }

    fn writable(&self) -> Option<&RemoteStore> {
        match self {
            Self::ReadWrite(store) => Some(store),
            Self::ReadOnly(_) | Self::Locked(..) => None,
        }
    }
}

struct Gateway {
    files: GatewayFiles,
    /// The path of the repository in `files`.
    repository: String,
    failed_reads: Arc<FailedReads>,
}

/// Starts a gateway for one restic process.
pub async fn start(files: GatewayFiles, repository: String) -> Result<ResticProxy, BackupError> {
    let failed_reads = Arc::<FailedReads>::default();
    let gateway = Arc::new(Gateway {
        files,
        repository,
        failed_reads: Arc::clone(&failed_reads),
    });

    let mut proxy =
        ResticProxy::start(move |stream, secret| serve_connection(stream, Arc::clone(&gateway), secret))
            .await?;
    proxy.failed_reads = failed_reads;
    Ok(proxy)
}

async fn serve_connection(stream: TcpStream, gateway: Arc<Gateway>, secret: String) {
    let service = service_fn(move |request: Request<Incoming>| {
        let (gateway, secret) = (Arc::clone(&gateway), secret.clone());
        async move { Ok::<_, Infallible>(gateway.serve(request, &secret).await) }
    });
    if let Err(error) = http_server()
        .serve_connection(TokioIo::new(stream), service)
        .await
    {
        tracing::debug!(%error, "connection from restic failed");
    }
}

impl Gateway {
    async fn serve(&self, request: Request<Incoming>, secret: &str) -> Response<Body> {
        let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
        let path = request.uri().path().to_owned();

        let (response, failure) = match self.respond(request, secret).await {
            Ok(response) => (response, None),
            Err(error) => {
                tracing::warn!(%error, "cannot serve restic from a remote target");
                (StatusCode::BAD_GATEWAY.into_response(), Some(error))
            }
        };
        if is_read {
            self.failed_reads.record(path, failure);
        }
        response
    }

    async fn respond(&self, request: Request<Incoming>, secret: &str) -> Result<Response<Body>, BackupError> {
        let (request, body) = request.into_parts();
        let path = request.uri.path().strip_prefix(&format!("/{secret}/"));
        let Some(resource) = path.and_then(ResticResource::parse) else {
            return Ok(StatusCode::NOT_FOUND.into_response());
        };
        let is_read = matches!(request.method, Method::GET | Method::HEAD);
        let writable = self.files.writable();
        let is_writable = writable.is_some();
        let ok = StatusCode::OK.into_response();
        match resource {
            // restic 0.12 ignores `--no-lock` when it copies. Its lock is discarded.
            ResticResource::List("locks") if !is_writable => Ok(listing(&[])),
            ResticResource::File(file) if !is_writable && !is_read && file.path.starts_with("locks/") => {
                Ok(ok)
            }
            // A copy finds the packs through the index.
            ResticResource::List("data") if matches!(self.files, GatewayFiles::ReadOnly(_)) => {
                Ok(StatusCode::FORBIDDEN.into_response())
            }
            ResticResource::List(kind) if is_read => {
                let entries = self.files.list(&format!("{}/{kind}", self.repository)).await?;
                let files = entries
                    .iter()
                    .map(|entry| json!({"name": entry.name, "size": entry.size}));
                Ok(listing(&files.collect::<Vec<_>>()))
            }
            // S3 has no folders to create.
            ResticResource::Repository if is_writable && request.method == Method::POST => Ok(ok),
            ResticResource::File(file) if !is_read => {
                let path = format!("{}/{}", self.repository, file.path);
                match (writable, request.method) {
                    (Some(store), Method::POST) => {
                        let limit = usize::try_from(file.bytes_max).unwrap_or(usize::MAX);
                        let Ok(content) = axum::body::to_bytes(Body::new(body), limit).await else {
                            return Ok(StatusCode::BAD_REQUEST.into_response());
                        };
                        store.write(&path, content.into()).await?;
                    }
                    (Some(store), Method::DELETE) => store.delete(&path).await?,
                    _ => return Ok(StatusCode::FORBIDDEN.into_response()),
                }
                Ok(ok)
            }
            ResticResource::File(file) => {
                let range = parse_range(&request.headers).filter(|range| *range != (0, None));
                let range = range
                    .map(|(start, length)| start..start.saturating_add(length.unwrap_or(FILE_BYTES_MAX)));
                let path = format!("{}/{}", self.repository, file.path);
                Ok(match self.files.read(&path, range).await? {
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use tokio::process::Command;

    use super::*;
    use crate::remote::ObjectVersion;
    use crate::remote::s3::tests::scripted_client;
    use crate::restic_process::{RepositoryAccess, ResticProcess};

    /// Reads a file once for each reply of the storage, and returns how a restic that then fails is reported.
    async fn report_after(replies: Vec<(u16, &'static str)>) -> BackupError {
        let reads = replies.len();
        let (client, _server) = scripted_client(replies).await;
        let bucket = VersionedBucket {
            name: "vault".to_owned(),
            client,
        };
        let config = ObjectVersion {
            path: "repository/config".to_owned(),
            version: "v".to_owned(),
            size: 1,
        };
        let files = GatewayFiles::Locked(bucket, Arc::new(LockedFiles::new(&BTreeSet::from([config]))));
        let proxy = start(files, "repository".to_owned()).await.unwrap();

        let http = http_client::direct_builder().no_proxy().build().unwrap();
        for _ in 0..reads {
            let url = format!("{}config", proxy.url.trim_start_matches("rest:"));
            http.get(url).send().await.unwrap();
        }

        let restic = ResticProcess::spawn(Command::new("false"), vec![RepositoryAccess::Proxy(proxy)]);
        restic.unwrap().wait_for_success().await.unwrap_err()
    }

    #[tokio::test]
    async fn read_that_has_failed_for_good_replaces_the_verdict_of_restic() {
        let unread = report_after(vec![(403, "AccessDenied")]).await;
        assert!(matches!(unread, BackupError::Remote { .. }), "{unread:?}");

        for replies in [
            vec![(403, "AccessDenied"), (200, "")],
            vec![(404, "NoSuchVersion")],
        ] {
            let verdict = report_after(replies).await;
            assert!(matches!(verdict, BackupError::Restic { .. }), "{verdict:?}");
        }
    }
}
