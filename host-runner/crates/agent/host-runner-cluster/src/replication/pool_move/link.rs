//! The source's SSH login to the destination of a move. It is stored, so that a restarted agent can finish the move.
//!
//! ```text
//! STATE/pool-moves/ARRIVAL/key                the private key, which can only deliver this instance
//!                          known_hosts        the destination's host key
//!                          destination.json   its address; written last
//! ```

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use api::client::{BoxedStream, Client, ClientError, Connector};
use api::{SshEndpoint, StartPoolMove, Timestamp};
use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use ssh_client::{SshOptions, SshSession, SshTarget};
use uuid::Uuid;

use crate::sys::fs::{FileError, create_private_dir, remove_dir_if_exists, sync_dir, write_atomic};
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

const KEY_FILE: &str = "key";
const KNOWN_HOSTS_FILE: &str = "known_hosts";
const DESTINATION_FILE: &str = "destination.json";
const FORMAT_VERSION: u32 = 1;

#[derive(Debug, Serialize, Deserialize)]
struct StoredDestination {
    version: u32,
    endpoint: SshEndpoint,
    created_at: Timestamp,
}

/// A stored login.
#[derive(Debug)]
pub(super) struct Link {
    /// Reaches only the move's arrival. Logs in on first use, and again after a lost connection.
    pub(super) client: Client,
    pub(super) created_at: Timestamp,
}

/// The logins of this host's moves, by arrival ID. All methods block.
#[derive(Debug, Clone)]
pub(super) struct LinkStore {
    root: PathBuf,
}

impl LinkStore {
    pub(super) fn new(state_dir: &Path) -> Self {
        Self {
            root: state_dir.join("pool-moves"),
        }
    }

    fn dir(&self, arrival: Uuid) -> PathBuf {
        self.root.join(arrival.to_string())
    }

    fn destination_file(&self, arrival: Uuid) -> StateFile<StoredDestination> {
        let remedy = "cancel the move, or abandon it with `millpondctl pool-move abandon`";
        let path = self.dir(arrival).join(DESTINATION_FILE);
        StateFile::declare(
            path,
            FORMAT_VERSION,
            OnCorruption::Fail { remedy },
            BackupClass::Operation,
        )
    }

    pub(super) fn create(&self, request: &StartPoolMove, now: Timestamp) -> Result<(), FileError> {
        let dir = self.dir(request.arrival);
        create_private_dir(&dir)?;
        write_atomic(&dir.join(KEY_FILE), request.private_key.as_bytes())?;
        let known_host = format!("* {}\n", request.destination.host_key);
        write_atomic(&dir.join(KNOWN_HOSTS_FILE), known_host.as_bytes())?;
        self.destination_file(request.arrival).save(&StoredDestination {
            version: FORMAT_VERSION,
            endpoint: request.destination.clone(),
            created_at: now,
        })?;
        sync_dir(&self.root)
    }

    /// Returns `None` if the link is missing or incomplete.
    pub(super) fn load(&self, arrival: Uuid) -> Result<Option<Link>, FileError> {
        let dir = self.dir(arrival);
        Ok(self.destination_file(arrival).load()?.map(|stored| {
            let connector = ReconnectingSession {
                target: SshTarget {
                    host: stored.endpoint.address,
                    user: Some(stored.endpoint.user),
                    port: Some(stored.endpoint.port),
                    identity_file: Some(dir.join(KEY_FILE)),
                },
                options: SshOptions {
                    known_hosts_paths: Some(vec![dir.join(KNOWN_HOSTS_FILE)]),
                    ..SshOptions::isolated()
                },
                session: Mutex::default(),
            };
            Link {
                client: Client::new(Arc::new(connector)),
                created_at: stored.created_at,
            }
        }))
    }

    pub(super) fn list(&self) -> Vec<Uuid> {
        let entries = std::fs::read_dir(&self.root).into_iter().flatten().flatten();
        entries
            .filter_map(|entry| Uuid::parse_str(entry.file_name().to_str()?).ok())
            .collect()
    }

    pub(super) fn remove(&self, arrival: Uuid) -> Result<(), FileError> {
        remove_dir_if_exists(&self.dir(arrival))
    }
}

/// Opens streams through an SSH session, which it replaces once it has failed.
#[derive(Debug)]
struct ReconnectingSession {
    target: SshTarget,
    options: SshOptions,
    session: Mutex<Option<SshSession>>,
}

#[async_trait]
impl Connector for ReconnectingSession {
    async fn open(&self) -> Result<BoxedStream, ClientError> {
        // The session is put back only if it has worked.
        let previous = self.session.lock().unwrap_or_else(PoisonError::into_inner).take();
        let session = match previous {
            Some(session) => session,
            None => Box::pin(ssh_client::connect(&self.target, &self.options)).await?,
        };
        let stream = session.open().await?;
        *self.session.lock().unwrap_or_else(PoisonError::into_inner) = Some(session);
        Ok(stream)
    }

    async fn open_port(&self, port: u16) -> Result<BoxedStream, ClientError> {
        let reason = "the key of a move may not forward ports".to_owned();
        Err(ClientError::OpenPort { port, reason })
    }
}
