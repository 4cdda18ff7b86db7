//! Streams a file from a backup, an export or the USB stick's image to the browser's download manager.
//!
//! A browser cannot add the session's token to a download, so the page first exchanges it for a ticket in the URL.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use api::client::{Client, ClientError, RequestContext};
use api::{BackupDownload, ExportChunk, ExportFile, StickImage};
use axum::body::{Body, Bytes};
use axum::extract::{Path, State};
use axum::http::header;
use axum::response::{IntoResponse as _, Response};
use axum::{Extension, Json};
use millpond_backend::app::App;
use millpond_backend::contract::BackupSessionRef;
use serde::Deserialize;
use uuid::Uuid;

use super::call::refusal;
use super::rejection::Rejection;
use super::sessions::{Session, Sessions};

const TICKET_LIFETIME: Duration = Duration::from_secs(60);

/// The tickets that have not been used yet.
pub(super) struct Downloads {
    tickets: Sessions<Ticket>,
}

impl Downloads {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self {
            tickets: Sessions::new(),
        })
    }
}

#[derive(Debug, Clone, Deserialize)]
#[serde(untagged, deny_unknown_fields)]
pub(super) enum TicketRequest {
    Backup {
        session: BackupSessionRef,
        download: BackupDownload,
    },
    Export {
        host: Uuid,
        instance: Uuid,
        export: Uuid,
        file: ExportFile,
    },
    Stick {
        host: Uuid,
        stick: StickImage,
    },
}

impl TicketRequest {
    fn host(&self) -> Uuid {
        match self {
            Self::Backup { session, .. } => session.host,
            Self::Export { host, .. } | Self::Stick { host, .. } => *host,
        }
    }

    fn file_name(&self) -> String {
        match self {
            Self::Backup { download, .. } => download.local_name(),
            Self::Export { file, .. } => file.name.clone(),
            Self::Stick { stick, .. } => stick.file_name(),
        }
    }

    fn size_bytes(&self) -> Option<u64> {
        match self {
            Self::Backup { download, .. } => download.size_bytes,
            Self::Export { file, .. } => Some(file.size_bytes),
            Self::Stick { stick, .. } => Some(stick.size_bytes),
        }
    }

    async fn read_chunk(&self, client: &Client, at: u64) -> Result<Bytes, ClientError> {
        let context = &RequestContext::generate();
        match self {
            Self::Backup { session, download } => {
                let bytes = client.backup_chunk(context, session.id, download, at).await?;

                // A body of known length is not read to its end, so the host would wait for a further request.
                if download.size_bytes == Some(at + bytes.len() as u64)
                    && let Err(error) = client.end_backup_download(context, session.id, download.id).await
                {
                    tracing::debug!(%error, "cannot end a complete download");
                }
                Ok(bytes)
            }
            Self::Export {
                instance,
                export,
                file,
                ..
            } => {
                let chunk = ExportChunk {
                    file: file.name.clone(),
                    at,
                };
                client.export_chunk(context, *instance, *export, &chunk).await
            }
            Self::Stick { .. } => client.stick_chunk(context, at).await,
        }
    }
}

#[derive(Clone)]
struct Ticket {
    validity: Session,
    /// The browser session that asked for the ticket. The download does not outlast it.
    issuer: Session,
    client: Client,
    request: TicketRequest,
}

impl AsRef<Session> for Ticket {
    fn as_ref(&self) -> &Session {
        &self.validity
    }
}

/// `POST /api/downloads`: returns a ticket for a download that has been started on its host.
pub(super) async fn issue_ticket(
    State(downloads): State<Arc<Downloads>>,
    Extension(app): Extension<Arc<App>>,
    Extension(issuer): Extension<Session>,
    Json(request): Json<TicketRequest>,
) -> Response {
    let client = match app.hosts().client(request.host()) {
        Ok(client) => client,
        Err(error) => return refusal(&error),
    };
    let token = downloads.tickets.start(
        None,
        Some(TICKET_LIFETIME),
        millpond_backend::clock::uptime(),
        |validity, _| Ticket {
            validity,
            issuer,
            client,
            request,
        },
    );
    Json(token).into_response()
}

/// `GET /api/downloads/{ticket}`: sends the file. A ticket works once.
pub(super) async fn download(
    State(downloads): State<Arc<Downloads>>,
    Path(token): Path<String>,
) -> Result<Response, Rejection> {
    let ticket = downloads
        .tickets
        .find(&token, millpond_backend::clock::uptime())
        .ok_or(Rejection::NoSession)?;
    ticket.validity.sign_out();
    let name = ticket.request.file_name();
    let size_bytes = ticket.request.size_bytes();
    let name: String = url::form_urlencoded::byte_serialize(name.as_bytes()).collect();
    // A guest's HTML must never be displayed under the console's origin.
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
        (
            header::CONTENT_DISPOSITION,
            format!("attachment; filename*=UTF-8''{}", name.replace('+', "%20")),
        ),
    ];
    let chunks = futures::stream::try_unfold((ticket, 0), next_chunk);
    let mut response = (headers, Body::from_stream(chunks)).into_response();
    if let Some(size_bytes) = size_bytes {
        response
            .headers_mut()
            .insert(header::CONTENT_LENGTH, size_bytes.into());
    }
    Ok(response)
}

/// An error breaks the connection, so that the browser does not take a part for the whole file.
async fn next_chunk((ticket, at): (Ticket, u64)) -> io::Result<Option<(Bytes, (Ticket, u64))>> {
    if ticket.request.size_bytes() == Some(at) && at > 0 {
        return Ok(None);
    }

    let bytes = tokio::select! {
        biased;
        () = ticket.issuer.clone().ended() => return Err(io::Error::other("the browser session has ended")),
        bytes = Box::pin(ticket.request.read_chunk(&ticket.client, at)) => bytes.map_err(io::Error::other)?,
    };
    let next = at + bytes.len() as u64;
    Ok((!bytes.is_empty()).then_some((bytes, (ticket, next))))
}
