//! QMP commands that change a running guest's block graph: snapshots, growing and hot-plugging disks.

use std::os::fd::{AsFd as _, BorrowedFd};

use api::{HypervisorKind, Mib};
use serde::Deserialize;
use serde_json::json;

use super::block_nodes::BlockNode;
use super::disk_tuning::DiskTuning;
use super::drives::IOTHREAD_ID;
use super::guest_pause::PauseMarker;
use super::io_mode::IoMode;
use super::qmp::{DISK_COMMAND_TIMEOUT, Qmp};
use super::{block_nodes, fd_sets, rbd_nodes};
use crate::hypervisor::{GuestDisk, HypervisorError};
use crate::storage::disks::DiskFile;
use crate::storage::rbd_image::RbdImage;
use crate::storage::volume::{DiskBackend, LiveSnapshot};
use crate::sys::fs::file_error;

impl Qmp {
    /// Snapshots the disks in one transaction. Overlays are passed as descriptors because QEMU has dropped its
    /// privileges.
    pub async fn snapshot_disks(
        &mut self,
        disks: &[(String, LiveSnapshot)],
        tuning: DiskTuning,
    ) -> Result<(), HypervisorError> {
        const OPERATION: &str = "snapshot the guest's disks";
        let names: Vec<&str> = disks.iter().map(|(disk, _)| disk.as_str()).collect();
        let nodes = self.nodes_in_use(OPERATION, &names).await?;
        let mut added = Vec::new();
        let mut actions = Vec::new();
        for (disk, snapshot) in disks {
            let overlay = match snapshot {
                LiveSnapshot::Overlay(overlay) => overlay,
                LiveSnapshot::Internal(name) => {
                    let root = require_node(OPERATION, disk, block_nodes::root_node(&nodes, disk))?;
                    let request = json!({ "device": root.name, "name": name });
                    actions.push(json!({ "type": "blockdev-snapshot-internal-sync", "data": request }));
                    continue;
                }
            };
            let (active, name) = require_node(OPERATION, disk, block_nodes::active_layer(&nodes, disk))?;
            match self.add_overlay(OPERATION, &name, overlay, tuning).await {
                Ok(fdset) => added.push((name.clone(), fdset)),
                Err(error) => {
                    self.remove_overlays(&added).await;
                    return Err(error);
                }
            }
            let request = json!({ "node": active.name, "overlay": name });
            actions.push(json!({ "type": "blockdev-snapshot", "data": request }));
        }
        let request = json!({ "execute": "transaction", "arguments": { "actions": actions } });
        let result = self.with_timeout(DISK_COMMAND_TIMEOUT, async |qmp| {
            qmp.call(OPERATION, &request, None).await
        });
        let result: Result<serde::de::IgnoredAny, _> = result.await;
        if matches!(result, Err(HypervisorError::CommandFailed { .. })) {
            self.remove_overlays(&added).await;
        }
        result.map(drop)
    }

    /// Returns the block nodes after deleting overlays left by an interrupted snapshot, which would be
    /// mistaken for the active layer.
    pub(super) async fn nodes_in_use(
        &mut self,
        operation: &'static str,
        disks: &[&str],
    ) -> Result<Vec<BlockNode>, HypervisorError> {
        let nodes = self.query_block_nodes(operation).await?;
        for disk in disks {
            // QEMU refuses to delete the layer that is in use.
            self.delete_nodes(block_nodes::writable_layers(&nodes, disk))
                .await;
        }
        self.query_block_nodes(operation).await
    }

    pub(super) async fn query_block_nodes(
        &mut self,
        operation: &'static str,
    ) -> Result<Vec<BlockNode>, HypervisorError> {
        let query = json!({ "execute": "query-named-block-nodes", "arguments": { "flat": true } });
        self.call(operation, &query, None).await
    }

    /// Grows a disk to `size` if it is smaller.
    pub async fn grow_disk(
        &mut self,
        disk: &str,
        size: Mib,
        marker: &PauseMarker,
    ) -> Result<(), HypervisorError> {
        const OPERATION: &str = "grow the guest's disk";
        let nodes = self.nodes_in_use(OPERATION, &[disk]).await?;
        let node = require_node(OPERATION, disk, block_nodes::root_node(&nodes, disk))?;
        if node.virtual_size() >= size.bytes() {
            return Ok(());
        }
        let resize = json!({ "node-name": node.name, "size": size.bytes() });
        let resized = async |qmp: &mut Self| qmp.execute(OPERATION, "block_resize", resize).await;
        self.change_node_permissions(OPERATION, marker, resized).await
    }

    /// Returns whether the disk has a writable block node.
    pub async fn has_block_node(&mut self, disk: &str) -> Result<bool, HypervisorError> {
        let nodes = self.query_block_nodes("list the guest's disks").await?;
        Ok(block_nodes::root_node(&nodes, disk).is_some())
    }

    /// Gives QEMU the key with which it opens an RBD image, in place of any from an earlier attempt.
    pub(super) async fn add_rbd_secret(
        &mut self,
        operation: &'static str,
        image: &RbdImage,
    ) -> Result<(), HypervisorError> {
        let path = &image.pool.key_file;
        let key = std::fs::read_to_string(path).map_err(file_error("read", path))?;
        let stale = json!({ "id": rbd_nodes::secret_id(image) });
        let _absent = self.execute(operation, "object-del", stale).await;
        let secret = rbd_nodes::secret_with_key(image, key.trim());
        self.execute(operation, "object-add", secret).await
    }

    /// Hot-plugs a disk without backing files into a PCIe root port.
    pub async fn hotplug_disk(
        &mut self,
        name: &str,
        disk: &GuestDisk,
        port: &str,
        tuning: DiskTuning,
    ) -> Result<(), HypervisorError> {
        const OPERATION: &str = "hot-plug a disk";
        let nodes = self.query_block_nodes(OPERATION).await?;
        // The node may exist already if an earlier agent was interrupted here.
        if block_nodes::root_node(&nodes, name).is_none() {
            if let DiskBackend::Rbd(image) = &disk.backend {
                self.add_rbd_secret(OPERATION, image).await?;
            }
            let (fdset, mode) = match disk.chain().first() {
                Some(file) => self.add_fdset(OPERATION, name, file, tuning).await?,
                None => (0, IoMode::default()),
            };
            let (nodes, limit) = block_nodes::disk_nodes(name, disk, fdset, mode, true);
            if let Some(group) = limit {
                self.execute(OPERATION, "object-add", group).await?;
            }
            for node in nodes {
                let added = async |qmp: &mut Self| qmp.execute(OPERATION, "blockdev-add", node).await;
                self.with_timeout(DISK_COMMAND_TIMEOUT, added).await?;
            }
        }
        let mut device = json!({ "driver": "virtio-blk-pci", "id": format!("{name}-plugged"), "drive": name, "bus": port });
        if tuning.has_iothread {
            device["iothread"] = IOTHREAD_ID.into();
        }
        self.execute(OPERATION, "device_add", device).await
    }

    /// Adds an overlay node and returns its fd set ID.
    async fn add_overlay(
        &mut self,
        operation: &'static str,
        name: &str,
        overlay: &DiskFile,
        tuning: DiskTuning,
    ) -> Result<i64, HypervisorError> {
        let (fdset, mode) = self.add_fdset(operation, name, overlay, tuning).await?;
        let added = self.execute(
            operation,
            "blockdev-add",
            block_nodes::overlay_node(name, fdset, mode),
        );
        if let Err(error) = added.await {
            self.remove_fdset(fdset).await;
            return Err(error);
        }
        Ok(fdset)
    }

    /// Removes unused overlay nodes and their fd sets.
    async fn remove_overlays(&mut self, overlays: &[(String, i64)]) {
        for (name, fdset) in overlays {
            self.delete_nodes([name.as_str()]).await;
            self.remove_fdset(*fdset).await;
        }
    }

    /// Removes an fd set. Descriptors still in use stay open until QEMU exits.
    pub(super) async fn remove_fdset(&mut self, fdset: i64) {
        let removed = self.execute("remove an fd set", "remove-fd", json!({ "fdset-id": fdset }));
        if let Err(error) = removed.await {
            tracing::debug!(%error, fdset, "cannot remove fd set from QEMU");
        }
    }

    /// Passes a file to QEMU twice: read-write, and read-only for when it becomes a backing file. Returns the
    /// fd set ID and the mode that its node must have.
    pub(super) async fn add_fdset(
        &mut self,
        operation: &'static str,
        name: &str,
        file: &DiskFile,
        tuning: DiskTuning,
    ) -> Result<(i64, IoMode), HypervisorError> {
        let descriptors = fd_sets::open_rw_and_ro(&file.path)?;
        let mode = tuning.apply(&descriptors, file.format);
        let [read_write, read_only] = descriptors;
        let fdset = self.add_fd(operation, name, None, read_write.as_fd()).await?;
        self.add_fd(operation, name, Some(fdset), read_only.as_fd())
            .await?;
        Ok((fdset, mode))
    }

    /// Passes a descriptor for the node `name` to QEMU, in `fdset` or a new fd set. Returns the fd set ID.
    pub(super) async fn add_fd(
        &mut self,
        operation: &'static str,
        name: &str,
        fdset: Option<i64>,
        file: BorrowedFd<'_>,
    ) -> Result<i64, HypervisorError> {
        #[derive(Deserialize)]
        struct AddFdInfo {
            #[serde(rename = "fdset-id")]
            fdset: i64,
        }
        let mut add = json!({ "execute": "add-fd", "arguments": { "opaque": name } });
        if let Some(fdset) = fdset {
            add["arguments"]["fdset-id"] = fdset.into();
        }
        let added: AddFdInfo = self.call(operation, &add, Some(file)).await?;
        Ok(added.fdset)
    }

    /// Deletes the named nodes, except those in use, which QEMU refuses to delete.
    pub(super) async fn delete_nodes(&mut self, names: impl IntoIterator<Item = &str>) {
        for name in names {
            let command = json!({ "execute": "blockdev-del", "arguments": { "node-name": name } });
            let deleted: Result<serde::de::IgnoredAny, _> =
                self.call("delete a block node", &command, None).await;
            if let Err(error) = deleted {
                tracing::debug!(%error, node = name, "cannot delete block node");
            }
        }
    }
}

/// Turns a failed lookup of a disk's block node into an error.
pub(super) fn require_node<T>(
    operation: &'static str,
    disk: &str,
    node: Option<T>,
) -> Result<T, HypervisorError> {
    node.ok_or_else(|| HypervisorError::CommandFailed {
        hypervisor: HypervisorKind::Qemu,
        operation,
        reason: format!("disk {disk} has no writable block node"),
    })
}
