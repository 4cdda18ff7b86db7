//! Copies a project's archive from the host's uploads into the guest.
//!
//! The client uploads to the host, because a new app's guest takes minutes to boot, and the client need not wait for it.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use api::ApiError;
use api::guest_session::{self, GuestRequest, PAYLOAD_BYTES_MAX, input_frames};
use compose::DATA_DIR;
use tokio_util::io::InspectReader;
use tokio_util::task::AbortOnDropHandle;

use super::rules::app_error;
use crate::hypervisor::guest_agent::{GuestAgent, GuestSession};
use crate::hypervisor::sanitize;

const ERROR_BYTES_MAX: usize = 4096;

/// A copy in progress, which ends when this is dropped. The guest never keeps part of an archive.
#[derive(Debug)]
pub(super) struct ArchiveCopy {
    task: AbortOnDropHandle<Result<(), ApiError>>,
    sent_bytes: Arc<AtomicU64>,
    total_bytes: u64,
}

impl ArchiveCopy {
    pub(super) async fn start(agent: GuestAgent, upload: PathBuf) -> Result<Self, ApiError> {
        let unreadable = |error| app_error("copy", format!("cannot read {}: {error}", upload.display()));
        let file = tokio::fs::File::open(&upload).await.map_err(unreadable)?;
        let total_bytes = file.metadata().await.map_err(unreadable)?.len();

        let name = upload.file_name().unwrap_or_default().to_string_lossy();
        let request = GuestRequest::Push {
            path: format!("{DATA_DIR}/archives/{name}"),
            mode: 0o600,
        };

        let sent_bytes = Arc::new(AtomicU64::new(0));
        let counter = Arc::clone(&sent_bytes);
        let file = InspectReader::new(file, move |data| {
            counter.fetch_add(data.len() as u64, Ordering::Relaxed);
        });

        let session = GuestSession::open(agent).await?;
        Ok(Self {
            task: AbortOnDropHandle::new(tokio::spawn(push(session, request, file))),
            sent_bytes,
            total_bytes,
        })
    }

    pub(super) fn percent(&self) -> Option<u8> {
        let percent = (self.sent_bytes.load(Ordering::Relaxed) * 100).checked_div(self.total_bytes)?;
        u8::try_from(percent).ok()
    }

    pub(super) fn is_finished(&self) -> bool {
        self.task.is_finished()
    }

    pub(super) async fn finish(self) -> Result<(), ApiError> {
        self.task
            .await
            .map_err(|error| app_error("copy", error.to_string()))?
    }
}

/// Acts as the client of a guest session, which verifies the file before it gives it its name.
async fn push(
    session: GuestSession,
    request: GuestRequest,
    file: impl tokio::io::AsyncRead + Send + Unpin,
) -> Result<(), ApiError> {
    let (client, server) = tokio::io::duplex(PAYLOAD_BYTES_MAX);
    let _server = AbortOnDropHandle::new(tokio::spawn(session.serve(Box::new(server))));

    let mut input = input_frames(file);
    let mut output = tokio::io::sink();
    let mut errors = std::io::Cursor::new(vec![0; ERROR_BYTES_MAX].into_boxed_slice());
    let status = guest_session::run(Box::new(client), request, &mut input, &mut output, &mut errors).await?;
    if status == 0 {
        return Ok(());
    }

    let text = sanitize(
        errors
            .get_ref()
            .split(|byte| *byte == 0)
            .next()
            .unwrap_or_default(),
    );
    Err(app_error("copy", text.trim()))
}
