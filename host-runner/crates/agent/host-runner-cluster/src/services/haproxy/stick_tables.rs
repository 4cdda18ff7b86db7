//! Preserves HAProxy's stick tables across reloads, so that clients of sticky TCP services stay with their
//! member.
//!
//! A stopping worker sends its stick tables to its successor over the peer socket, but only if it considers
//! them complete. A worker that did not receive them from a predecessor first waits ten seconds for peers
//! that never connect.

use std::fs::{Permissions, create_dir_all, set_permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;

use super::cli;
use super::paths::HaproxyPaths;
use crate::sys::fs::{FileError, file_error};

const SYNC_TIMEOUT: Duration = Duration::from_secs(12);
const SYNC_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The flags of a peers section that waits for neither a local nor a remote peer. Source: HAProxy, `PEERS_RESYNC_FINISHED`.
const RESYNC_FINISHED: u32 = 0b11;

/// Creates the directory of the peer socket, which unprivileged workers must be able to enter.
pub fn create_peer_directory(paths: &HaproxyPaths) -> Result<(), FileError> {
    let directory = &paths.peer_directory;
    create_dir_all(directory).map_err(file_error("create", directory))?;
    set_permissions(directory, Permissions::from_mode(0o755)).map_err(file_error("create", directory))
}

/// Waits until a reload would lose no stick table entries, and returns whether there are any.
pub async fn wait_until_transferable(paths: &HaproxyPaths) -> bool {
    let tables = cli::request(&paths.stats_socket, "show table").await;
    let is_used = has_entries(&tables.unwrap_or_default());
    if is_used {
        wait_until_synced(paths).await;
    }
    is_used
}

/// Waits until the current worker considers its stick tables complete.
///
/// A new worker responds before it has received them. Its empty tables must not be mistaken for unused ones,
/// or a second reload would discard the entries that are still in transit.
pub async fn wait_until_synced(paths: &HaproxyPaths) {
    let show_peers = async || cli::request(&paths.stats_socket, "show peers").await;
    let synced = async {
        while is_syncing(&show_peers().await.unwrap_or_default()) {
            tokio::time::sleep(SYNC_POLL_INTERVAL).await;
        }
    };
    if tokio::time::timeout(SYNC_TIMEOUT, synced).await.is_err() {
        tracing::warn!("HAProxy's stick tables are incomplete; sticky clients may change members");
    }
}

fn has_entries(tables: &str) -> bool {
    let mut counts = tables
        .split_whitespace()
        .filter_map(|word| word.strip_prefix("used:"));
    counts.any(|count| count != "0")
}

fn is_syncing(peers: &str) -> bool {
    let flags = peers
        .split_whitespace()
        .find_map(|word| word.strip_prefix("flags=0x"));
    let flags = flags.and_then(|flags| u32::from_str_radix(flags, 16).ok());
    flags.is_some_and(|flags| flags & RESYNC_FINISHED != RESYNC_FINISHED)
}
