//! Inserts and ejects the CDs of a running guest.
//!
//! What a drive holds is read from QEMU, so the agent keeps no state that a restart could lose.

use std::fs::File;
use std::os::fd::AsFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde_json::json;
use sha2::{Digest as _, Sha256};

use super::block_nodes;
use super::drives::cd_drive_id;
use super::io_mode::IoMode;
use super::migration::command_error;
use super::qmp::{DISK_COMMAND_TIMEOUT, Qmp};
use crate::hypervisor::HypervisorError;
use crate::storage::disks::LayerFormat;
use crate::sys::fs::file_error;

const OPERATION: &str = "change a CD";

/// An entry of `query-block`.
#[derive(Debug, Deserialize)]
struct BlockDevice {
    /// The device's ID, or its QOM path if it has none.
    #[serde(default)]
    qdev: String,
    removable: bool,
    inserted: Option<Medium>,
}

#[derive(Debug, Deserialize)]
struct Medium {
    #[serde(rename = "node-name")]
    node_name: String,
    file: PathBuf,
}

impl BlockDevice {
    fn is_cd_drive(&self, index: usize) -> bool {
        // Earlier releases started their only drive without an ID.
        self.removable && (self.qdev == cd_drive_id(index) || (index == 0 && self.qdev.starts_with('/')))
    }

    /// Returns whether the drive has this medium. A tray that the guest opened counts as loaded, so that an
    /// installer that ejects its CD does not get it back.
    fn holds(&self, index: usize, wanted: Option<&Path>) -> bool {
        match (&self.inserted, wanted) {
            (Some(medium), Some(path)) => medium.file == path || medium.node_name == node_name(index, path),
            (inserted, wanted) => inserted.is_none() && wanted.is_none(),
        }
    }
}

/// Returns the node name for a CD that is inserted while the guest runs. It identifies the file, of which
/// QEMU gets only a descriptor. A node name has at most 31 characters.
fn node_name(index: usize, path: &Path) -> String {
    let digest = Sha256::digest(path.as_os_str().as_bytes());
    let prefix = (digest.iter().take(8)).fold(0_u64, |prefix, byte| (prefix << 8) | u64::from(*byte));
    format!("{}.{prefix:016x}", cd_drive_id(index))
}

impl Qmp {
    /// Makes each drive hold the given medium.
    pub async fn set_cd_media(&mut self, media: &[Option<PathBuf>]) -> Result<(), HypervisorError> {
        let devices: Vec<BlockDevice> = self.query(OPERATION, "query-block").await?;
        for (index, wanted) in media.iter().map(Option::as_deref).enumerate() {
            let drive = devices.iter().find(|device| device.is_cd_drive(index));
            let missing = || command_error(OPERATION, format!("the guest has no CD drive {}", index + 1));
            let drive = drive.ok_or_else(missing)?;
            if !drive.holds(index, wanted) {
                let changed = self.with_timeout(DISK_COMMAND_TIMEOUT, async |qmp| {
                    qmp.change_medium(index, &drive.qdev, wanted).await
                });
                changed.await?;
            }
        }
        Ok(())
    }

    async fn change_medium(
        &mut self,
        index: usize,
        drive: &str,
        path: Option<&Path>,
    ) -> Result<(), HypervisorError> {
        // An interrupted agent may have left a node with the new medium's name.
        self.delete_ejected_media(index).await?;
        // Open the new medium first, so that a failure leaves the old one in the drive.
        if let Some(path) = path {
            self.add_medium(&node_name(index, path), path).await?;
        }
        // A guest locks the tray while the CD is mounted, and most never respond to an eject request.
        self.execute(
            OPERATION,
            "blockdev-open-tray",
            json!({ "id": drive, "force": true }),
        )
        .await?;
        self.execute(OPERATION, "blockdev-remove-medium", json!({ "id": drive }))
            .await?;
        if let Some(path) = path {
            let medium = json!({ "id": drive, "node-name": node_name(index, path) });
            self.execute(OPERATION, "blockdev-insert-medium", medium).await?;
        }
        self.execute(OPERATION, "blockdev-close-tray", json!({ "id": drive }))
            .await?;
        self.delete_ejected_media(index).await
    }

    /// Adds a node for the file, which QEMU cannot open itself because it has dropped its privileges.
    async fn add_medium(&mut self, name: &str, path: &Path) -> Result<(), HypervisorError> {
        let file = File::open(path).map_err(file_error("open", path))?;
        let fdset = self.add_fd(OPERATION, name, None, file.as_fd()).await?;
        let mut node = block_nodes::backing_node_from_fdsets(&[(LayerFormat::Raw, fdset, IoMode::Buffered)]);
        node["node-name"] = name.into();
        let added = self.execute(OPERATION, "blockdev-add", node).await;
        // The node has its own duplicate of the descriptor.
        self.remove_fdset(fdset).await;
        added
    }

    /// Deletes the drive's nodes, except the inserted one, which QEMU refuses to delete.
    async fn delete_ejected_media(&mut self, index: usize) -> Result<(), HypervisorError> {
        let (nodes, drive) = (self.query_block_nodes(OPERATION).await?, cd_drive_id(index));
        let names = nodes.iter().map(|node| node.name.as_str());
        let media: Vec<&str> = names
            .filter(|name| name.split('.').next() == Some(drive.as_str()))
            .collect();
        self.delete_nodes(media).await;
        Ok(())
    }
}
