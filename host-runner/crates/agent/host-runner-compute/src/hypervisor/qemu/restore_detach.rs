//! Switches a running guest from the export of a restore to the completed files.

use serde_json::json;

use super::block_nodes;
use super::disk_commands::require_node;
use super::disk_tuning::DiskTuning;
use super::qmp::Qmp;
use super::restore_nodes::export_node_name;
use crate::hypervisor::HypervisorError;
use crate::storage::disks::DiskFile;

const OPERATION: &str = "switch a restored disk to its files";

impl Qmp {
    /// Replaces the disk's export, if it has one, with `backing`. Continues where an interrupted call has stopped.
    pub async fn detach_export(
        &mut self,
        disk: &str,
        backing: &[DiskFile],
        tuning: DiskTuning,
    ) -> Result<(), HypervisorError> {
        let nodes = self.query_block_nodes(OPERATION).await?;
        let exists = |name: &str| nodes.iter().any(|node| node.name == name);
        let export = export_node_name(disk);
        if !exists(&export) {
            return Ok(());
        }

        let (active, _) = require_node(OPERATION, disk, block_nodes::active_layer(&nodes, disk))?;
        let files = block_nodes::backing_name(&active.name);
        if !exists(&files) {
            self.add_backing_chain(&files, backing, tuning).await?;
        }
        self.set_backing(&active.name, &files).await?;

        self.execute(OPERATION, "blockdev-del", json!({ "node-name": export }))
            .await
    }
}
