//! Switches a running guest's disk to the backing files that are on disk now.
//!
//! Each snapshot adds a node to QEMU's chain, while compaction merges only the files on disk. Without this
//! switch the chain would grow for as long as the guest runs, and keep the space of deleted files in use.

use std::fs::File;
use std::os::fd::AsFd as _;

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;

use super::block_nodes;
use super::disk_commands::require_node;
use super::disk_tuning::DiskTuning;
use super::qmp::{DISK_COMMAND_TIMEOUT, Qmp};
use crate::hypervisor::HypervisorError;
use crate::storage::disks::DiskFile;
use crate::sys::fs::file_error;

const OPERATION: &str = "reopen a disk's backing files";

/// An fd set, as returned by `query-fdsets`.
#[derive(Debug, Deserialize)]
struct FdSet {
    #[serde(rename = "fdset-id")]
    id: i64,
    fds: Vec<FdInfo>,
}

#[derive(Debug, Deserialize)]
struct FdInfo {
    /// The name of the node that the descriptor was passed for.
    opaque: Option<String>,
}

impl FdSet {
    fn node_name(&self) -> Option<&str> {
        self.fds.first()?.opaque.as_deref()
    }
}

impl Qmp {
    /// Replaces the nodes below the disk's active layer, which a snapshot must have added, with `backing`.
    pub async fn reopen_backing_chain(
        &mut self,
        disk: &str,
        backing: &[DiskFile],
        tuning: DiskTuning,
    ) -> Result<(), HypervisorError> {
        let nodes = self.query_block_nodes(OPERATION).await?;
        let (active, _) = require_node(OPERATION, disk, block_nodes::active_layer(&nodes, disk))?;
        let name = block_nodes::backing_name(&active.name);
        let result = async {
            self.add_backing_chain(&name, backing, tuning).await?;
            self.set_backing(&active.name, &name).await
        };
        let result = result.await;
        if matches!(
            result,
            Ok(()) | Err(HypervisorError::CommandFailed { .. } | HypervisorError::File(_))
        ) {
            self.close_unused_files(disk, &active.name).await?;
        }
        result
    }

    pub(super) async fn add_backing_chain(
        &mut self,
        name: &str,
        backing: &[DiskFile],
        tuning: DiskTuning,
    ) -> Result<(), HypervisorError> {
        let mut files = Vec::new();
        for layer in backing {
            let file = File::open(&layer.path).map_err(file_error("open", &layer.path))?;
            files.push((
                layer.format,
                self.add_fd(OPERATION, name, None, file.as_fd()).await?,
                tuning.backing_mode(&file),
            ));
        }
        let mut node = block_nodes::backing_node_from_fdsets(&files);
        node["node-name"] = name.into();
        self.with_timeout(DISK_COMMAND_TIMEOUT, async |qmp| {
            qmp.execute(OPERATION, "blockdev-add", node).await
        })
        .await
    }

    /// Reopens the node `active` on top of the node `backing`. QEMU drains the guest's requests meanwhile.
    pub(super) async fn set_backing(&mut self, active: &str, backing: &str) -> Result<(), HypervisorError> {
        // An option that is left out would be reset to its default, so repeat those of `blockdev-add`.
        let options = block_nodes::overlay_options(active, Some(backing));
        let version = self.version().await?;
        let command = if (version.major, version.minor) < (6, 1) {
            json!({ "execute": "x-blockdev-reopen", "arguments": options })
        } else {
            json!({ "execute": "blockdev-reopen", "arguments": { "options": [options] } })
        };
        let reopened = self.with_timeout(DISK_COMMAND_TIMEOUT, async |qmp| {
            qmp.call::<IgnoredAny>(OPERATION, &command, None).await
        });
        reopened.await.map(drop)
    }

    /// Deletes the disk's detached nodes, including those that an interrupted agent left behind, and all of
    /// its fd sets but the active layer's. QEMU refuses to delete a node that is in use, and a read-only node
    /// has its own duplicate of the descriptor.
    pub(super) async fn close_unused_files(
        &mut self,
        disk: &str,
        active: &str,
    ) -> Result<(), HypervisorError> {
        let nodes = self.query_block_nodes(OPERATION).await?;
        self.delete_nodes(block_nodes::read_only_nodes(&nodes, disk))
            .await;
        for fdset in self.query_fdsets().await? {
            if fdset
                .node_name()
                .is_some_and(|name| name != active && block_nodes::belongs_to(name, disk))
            {
                self.remove_fdset(fdset.id).await;
            }
        }
        Ok(())
    }

    async fn query_fdsets(&mut self) -> Result<Vec<FdSet>, HypervisorError> {
        self.query(OPERATION, "query-fdsets").await
    }
}
