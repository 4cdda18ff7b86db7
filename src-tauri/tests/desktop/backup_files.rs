//! Downloads from a backup through the browser's transport.

use api::BackupChunk;
use axum::Router;
use axum::body::Bytes;
use axum::extract::{Path, Query};
use axum::routing::get;
use http_body_util::{BodyExt as _, Full};
use hyper::{Request, StatusCode};
use serde_json::json;
use uuid::Uuid;

use crate::http::{TestServer, start_server};

const CONTENT: &[u8] = b"<script>hello</script>";
const CHUNK_BYTES: usize = 5;
/// The download that the mock agent fails after its first chunk.
const FAILING: Uuid = Uuid::from_u128(2);

/// The mock agent's route for chunks.
pub fn router<S: Clone + Send + Sync + 'static>() -> Router<S> {
    Router::new().route("/v1/backup-sessions/{id}/downloads/{download}", get(chunk))
}

async fn chunk(
    Path((_, download)): Path<(Uuid, Uuid)>,
    Query(BackupChunk { at }): Query<BackupChunk>,
) -> Result<Vec<u8>, StatusCode> {
    if download == FAILING && at > 0 {
        return Err(StatusCode::CONFLICT);
    }
    let rest = CONTENT.iter().skip(usize::try_from(at).expect("offset is small"));
    Ok(rest.take(CHUNK_BYTES).copied().collect())
}

async fn request_ticket(server: &TestServer, token: &str, download: Uuid) -> Option<String> {
    let body = json!({
        "session": {"host": server.fixture.desktop.local_host().await.id, "id": Uuid::nil()},
        "download": {"id": download, "name": "../报 a.html", "size_bytes": null},
    });
    let request = Request::post("/api/downloads")
        .header("host", server.address.to_string())
        .header("authorization", format!("Bearer {token}"))
        .header("content-type", "application/json")
        .body(Full::new(Bytes::from(body.to_string())));
    let response = server.send(request.expect("build request")).await;
    let body = response.into_body().collect().await.expect("read body");
    serde_json::from_slice(&body.to_bytes()).ok()
}

async fn fetch(server: &TestServer, ticket: &str) -> hyper::Response<hyper::body::Incoming> {
    let request = Request::get(format!("/api/downloads/{ticket}"))
        .header("host", server.address.to_string())
        .body(Full::default());
    server.send(request.expect("build request")).await
}

#[tokio::test]
async fn ticket_needs_a_session_and_yields_one_attachment() {
    let server = start_server().await;
    assert_eq!(request_ticket(&server, "wrong", Uuid::nil()).await, None);
    let ticket = request_ticket(&server, &server.token, Uuid::nil())
        .await
        .expect("get ticket");
    let response = fetch(&server, &ticket).await;
    assert_eq!(
        response.headers()["content-disposition"],
        "attachment; filename*=UTF-8''.._%E6%8A%A5%20a.html"
    );
    let body = response.into_body().collect().await.expect("read body");
    assert_eq!(body.to_bytes(), CONTENT);
    assert_eq!(fetch(&server, &ticket).await.status(), StatusCode::UNAUTHORIZED);
}

#[tokio::test]
async fn failed_download_does_not_look_complete() {
    let server = start_server().await;
    let ticket = request_ticket(&server, &server.token, FAILING)
        .await
        .expect("get ticket");
    assert!(fetch(&server, &ticket).await.into_body().collect().await.is_err());
}
