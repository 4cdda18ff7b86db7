//! An SSH server as a source.

use std::path::Path;
use std::sync::Arc;

use api::client::TransportError as _;
use api::{ApiError, ErrorCode, SourceServer};
use ssh_client::{SshError, SshOptions, SshTarget, login_id};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::file_server::FileServer;
use super::link::Link;
use super::{CLEANUP_TIMEOUT, FileInfo, SILENCE_TIMEOUT, SourceHost};
use crate::images::FileSlice;
use crate::vm_import::error::VmImportError;

const DEFAULT_PORT: u16 = 22;

/// A server that the agent is logged in to.
#[derive(Debug)]
pub struct SshHost {
    link: Arc<Link>,
    files: Arc<FileServer>,
}

impl SshHost {
    /// Returns the public key in `key_home/.ssh`, generating the key pair on first use.
    pub fn public_key(key_home: &Path) -> Result<String, ssh_client::UserKeyError> {
        ssh_client::ecdsa_public_key(key_home)
    }

    /// Logs in with the server's password, or else with the key in `key_home/.ssh`. Sends no credentials
    /// unless the host key has the expected fingerprint.
    pub fn connect(
        server: &SourceServer,
        key_home: &Path,
        runtime: Handle,
        cancel: CancellationToken,
    ) -> Result<Self, VmImportError> {
        let host = server.address.trim_start_matches('[').trim_end_matches(']');
        let port = server.port.unwrap_or(DEFAULT_PORT);
        let address = if host.contains(':') {
            format!("[{host}]:{port}")
        } else {
            format!("{host}:{port}")
        };
        let password = server.password.as_deref();
        let options = SshOptions {
            home: password.is_none().then(|| key_home.to_owned()),
            accepted_fingerprints: server.fingerprint.iter().cloned().collect(),
            secrets: password
                .map(|password| (login_id(&server.user, &address), password))
                .into_iter()
                .collect(),
            ..SshOptions::isolated()
        };
        let target = SshTarget {
            host: host.to_owned(),
            user: Some(server.user.clone()),
            port: Some(port),
            identity_file: None,
        };
        let connected =
            runtime.block_on(cancel.run_until_cancelled(Box::pin(ssh_client::connect(&target, &options))));
        let session = match connected.ok_or(VmImportError::Cancelled)? {
            Err(error @ SshError::HostKeyUnknown { .. }) if server.fingerprint.is_some() => {
                return Err(VmImportError::Connection(ApiError {
                    code: ErrorCode::HostKeyChanged,
                    message: format!(
                        "{error}, which is not the expected one; compare it with the key on the server"
                    ),
                    ..error.to_api()
                }));
            }
            connected => connected?,
        };
        let link = Arc::new(Link::new(session, runtime, SILENCE_TIMEOUT, cancel));
        let files = FileServer::new(Arc::clone(&link));
        Ok(Self { link, files })
    }
}

impl SourceHost for SshHost {
    fn run(&self, script: &str) -> Result<Vec<u8>, VmImportError> {
        self.link.run(script)
    }

    fn clean_up(&self, script: &str) {
        if let Err(error) = self.link.uncancellable(CLEANUP_TIMEOUT).run(script) {
            tracing::warn!(%error, "cannot clean up on the source of an import");
        }
    }

    fn stat(&self, path: &str) -> Result<FileInfo, VmImportError> {
        self.files.stat(path)
    }

    fn open(&self, file: &FileInfo) -> Result<FileSlice, VmImportError> {
        Ok(FileSlice::from_remote(
            self.files.open(file),
            &file.path,
            file.size,
        ))
    }

    fn check_connection(&self) -> Result<(), VmImportError> {
        self.link.check()
    }
}
