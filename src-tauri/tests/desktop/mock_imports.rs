//! The import routes of the mock agent.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use api::{
    ApiError, ErrorCode, ImportChunk, ImportSource, InstanceSpec, Mib, SourceVm, StartImport, Task, TaskKind,
    UploadedFile, VmFormat,
};
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post, put};
use axum::{Json, Router};
use uuid::Uuid;

use crate::tasks::running_task;

/// Fingerprint of every source's host key.
pub const FINGERPRINT: &str = "SHA256:source";

/// A handle to what the mock has received.
#[derive(Clone, Default)]
pub struct MockImports(Arc<Mutex<ImportState>>);

#[derive(Default)]
pub struct ImportState {
    pub started: Vec<(Uuid, StartImport)>,
    /// The bytes received so far and the total size, by upload and file name.
    pub files: BTreeMap<(Uuid, String), (Vec<u8>, u64)>,
    /// Offset of each accepted chunk.
    pub chunks: Vec<u64>,
    /// Once this many chunks are accepted, the disk is full.
    pub chunk_limit: Option<usize>,
}

impl MockImports {
    pub fn state(&self) -> MutexGuard<'_, ImportState> {
        self.0.lock().expect("lock import state")
    }

    pub fn router<S>(&self) -> Router<S> {
        Router::new()
            .route("/v1/imports/scan", post(scan))
            .route("/v1/imports/{id}", put(start))
            .route("/v1/imports/uploads/{id}", get(list_files).delete(delete_upload))
            .route("/v1/imports/uploads/{id}/{file}", post(receive_chunk))
            .layer(DefaultBodyLimit::max(api::CHUNK_BYTES_MAX))
            .with_state(self.clone())
    }
}

async fn scan(Json(source): Json<ImportSource>) -> Response {
    if source.server.is_some_and(|server| server.fingerprint.is_none()) {
        let error = ApiError::new(ErrorCode::HostKeyUnknown, "unknown key").with("fingerprint", FINGERPRINT);
        return (StatusCode::CONFLICT, Json(error)).into_response();
    }
    let vm = SourceVm {
        id: "100".into(),
        name: "Shop".into(),
        format: VmFormat::Proxmox,
        spec: Some(InstanceSpec::new("shop", "", 1, Mib(512))),
        data_mib: None,
        notes: Vec::new(),
    };
    Json([vm]).into_response()
}

async fn start(
    State(imports): State<MockImports>,
    Path(id): Path<Uuid>,
    Json(request): Json<StartImport>,
) -> Json<Task> {
    imports.state().started.push((id, request));
    Json(Task {
        kind: TaskKind::VmImport,
        ..running_task()
    })
}

async fn list_files(State(imports): State<MockImports>, Path(id): Path<Uuid>) -> Json<Vec<UploadedFile>> {
    let state = imports.state();
    let files = state.files.iter().filter(|((upload, _), _)| *upload == id);
    let files = files.map(|((_, name), (bytes, total))| UploadedFile {
        name: name.clone(),
        received: bytes.len() as u64,
        total: *total,
    });
    Json(files.collect())
}

async fn delete_upload(State(imports): State<MockImports>, Path(id): Path<Uuid>) -> StatusCode {
    imports.state().files.retain(|(upload, _), _| *upload != id);
    StatusCode::NO_CONTENT
}

async fn receive_chunk(
    State(imports): State<MockImports>,
    Path((id, name)): Path<(Uuid, String)>,
    Query(ImportChunk { at, total }): Query<ImportChunk>,
    body: Bytes,
) -> Response {
    let mut state = imports.state();
    if state.chunk_limit == Some(state.chunks.len()) {
        let error = ApiError::new(ErrorCode::DiskFull, "the disk is full");
        return (StatusCode::CONFLICT, Json(error)).into_response();
    }
    state.chunks.push(at);
    let (bytes, _) = state
        .files
        .entry((id, name.clone()))
        .or_insert((Vec::new(), total));
    bytes.resize(usize::try_from(at).expect("offset fits"), 0);
    bytes.extend_from_slice(&body);
    let received = bytes.len() as u64;
    Json(UploadedFile {
        name,
        received,
        total,
    })
    .into_response()
}
