//! Runs a guest on disks that are still being restored.
//!
//! ```text
//! device --> active layer --> NBD export of the agent, later the backing files
//! ```
//!
//! The guest's writes go only to the active layer, an ordinary local file, so nothing that happens to the export can
//! lose one. A request that needs the export and cannot be served pauses the guest, and is repeated when it resumes.

use std::os::fd::RawFd;

use serde_json::{Value, json};

use crate::storage::nbd::SOCKET_NAME;

/// A write reads from the export too, if it covers only a part of a cluster. QEMU cannot change these later.
pub const DEVICE_PROPERTIES: &str = ",rerror=stop,werror=stop";
/// How long requests wait for an agent that restarts, before they fail. Meanwhile they can block the monitor.
const RECONNECT_DELAY_S: u32 = 5;

pub fn export_node_name(disk: &str) -> String {
    format!("{disk}.restore")
}

/// Returns the node for a disk's export. `socket_dir` is a descriptor, because QEMU reconnects without the privileges
/// that the directory's path needs. An abstract socket would let any local user stand in for a stopped agent.
pub fn export_node(disk: &str, socket_dir: RawFd) -> Value {
    json!({
        "driver": "nbd", "node-name": export_node_name(disk), "read-only": true, "export": disk,
        "server": { "type": "unix", "path": format!("/proc/self/fd/{socket_dir}/{SOCKET_NAME}") },
        "reconnect-delay": RECONNECT_DELAY_S,
    })
}
