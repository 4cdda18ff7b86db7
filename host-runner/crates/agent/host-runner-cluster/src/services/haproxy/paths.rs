//! HAProxy's files in the agent's runtime directory.

use std::path::{Path, PathBuf};

use sha2::{Digest as _, Sha256};

use crate::host::hex;

/// File name extension of certificates.
pub const CERTIFICATE_EXTENSION: &str = "pem";
/// File name extension of the maps from host names to backends.
pub const MAP_EXTENSION: &str = "map";

#[derive(Debug)]
pub struct HaproxyPaths {
    /// Contains everything but the peer socket. Only the agent's user can enter it.
    pub directory: PathBuf,
    /// The active configuration.
    pub config: PathBuf,
    /// Locked while HAProxy runs.
    pub lock: PathBuf,
    /// HAProxy's standard error.
    pub log: PathBuf,
    /// The servers that were down at the last reload.
    pub server_state: PathBuf,
    /// Command socket of the current worker.
    pub stats_socket: PathBuf,
    /// Command socket of the master, which also reaches old workers.
    pub master_socket: PathBuf,
    /// Contains the peer socket. Workers connect to it after dropping privileges, so it cannot be in
    /// `directory`.
    pub peer_directory: PathBuf,
    /// Transfers stick tables from an old worker to its successor.
    pub peer_socket: PathBuf,
}

impl HaproxyPaths {
    pub fn new(runtime_dir: &Path) -> Self {
        let (directory, peer_directory) = (runtime_dir.join("services"), runtime_dir.join("peers"));
        Self {
            config: directory.join("haproxy.cfg"),
            lock: directory.join("haproxy.lock"),
            log: directory.join("haproxy.log"),
            server_state: directory.join("haproxy.state"),
            stats_socket: directory.join("haproxy.sock"),
            master_socket: directory.join("master.sock"),
            peer_socket: peer_directory.join("haproxy.sock"),
            directory,
            peer_directory,
        }
    }

    /// Returns the path for a certificate. The file is named after its content, so that a new certificate
    /// changes the configuration.
    pub fn certificate(&self, pem: &str) -> PathBuf {
        (self.directory.join(short_digest(pem))).with_extension(CERTIFICATE_EXTENSION)
    }

    /// Returns the path for a map, which is named after its content too.
    pub fn map(&self, text: &str) -> PathBuf {
        (self.directory.join(short_digest(text))).with_extension(MAP_EXTENSION)
    }
}

/// Returns the first 128 bits of the text's SHA-256, in hexadecimal.
pub fn short_digest(text: &str) -> String {
    hex(Sha256::digest(text).get(..16).unwrap_or_default())
}
