//! Builds and inspects the QEMU block graph (`-blockdev` nodes) of a guest's disks. No I/O.
//!
//! ```text
//! device --> throttle filter (if limited) --> active layer --> read-only backing files
//! ```
//!
//! The backing chain is specified explicitly, so QEMU never follows a backing file name from an image header.
//! The active layer is passed as an fd set: when QEMU reopens it read-only during a snapshot, its path
//! already refers to the new overlay.
//!
//! Only active layers may use direct I/O. Backing files go through the page cache, where the guests of one
//! image share them.

use std::cmp::Reverse;

use serde::Deserialize;
use serde_json::{Value, json};

use super::io_mode::{AioEngine, IoMode};
use super::{rbd_nodes, restore_nodes};
use crate::hypervisor::GuestDisk;
use crate::storage::disks::{DiskFile, LayerFormat};
use crate::storage::volume::DiskBackend;

/// Driver of a filter that passes all requests through: `blkdebug` without rules. A `throttle` filter without
/// limits would too, but QEMU 7.2 crashes when one is added over a node that is in an I/O thread.
pub const FILTER_DRIVER: &str = "blkdebug";
const FILTER_PREFIX: &str = "filter-";
const BACKING_SUFFIX: &str = ".backing";

/// Returns a disk's nodes from bottom to top and, if the disk has a limit, its throttle group. The active layer
/// is in fd set `fdset`, unless it is an RBD image.
///
/// Add each node on its own, so that QEMU keeps it until it is deleted. QEMU 7.2 aborts if `blockdev-reopen`
/// drops the last reference to a node that is in an I/O thread.
///
/// A disk without a device always gets the throttle filter: a snapshot takes a layer that nothing refers to
/// for a leftover, and deletes it.
pub fn disk_nodes(
    name: &str,
    disk: &GuestDisk,
    fdset: i64,
    mode: IoMode,
    has_device: bool,
) -> (Vec<Value>, Option<Value>) {
    let is_filtered = !has_device || !disk.limit.is_none();
    let layer = if is_filtered {
        layer_name(name, 0)
    } else {
        name.to_owned()
    };

    let mut node = match &disk.backend {
        DiskBackend::Files(chain) => active_layer_node(chain, fdset, mode).unwrap_or(Value::Null),
        DiskBackend::Restoring(_) => {
            let mut node = overlay_node(&layer, fdset, mode);
            node["backing"] = restore_nodes::export_node_name(name).into();
            node
        }
        DiskBackend::Rbd(image) => rbd_nodes::layer_node(image),
    };
    node["node-name"] = layer.as_str().into();
    if !is_filtered {
        return (vec![node], None);
    }

    // 0 means unlimited. QEMU allows a burst of 100 ms by default.
    let limits = json!({
        "bps-total": u64::from(disk.limit.mib_per_second.unwrap_or(0)) << 20,
        "iops-total": disk.limit.requests_per_second.unwrap_or(0),
    });
    let group = format!("{name}-limit");
    let throttle = json!({
        "driver": "throttle", "node-name": name, "throttle-group": group,
        "discard": "unmap", "detect-zeroes": "unmap", "file": layer,
    });
    let group = json!({ "qom-type": "throttle-group", "id": group, "limits": limits });
    (vec![node, throttle], Some(group))
}

/// Returns the writable active layer with its backing chain.
fn active_layer_node(files: &[DiskFile], fdset: i64, mode: IoMode) -> Option<Value> {
    let (top, backing) = files.split_first()?;
    let mut node = json!({
        "driver": top.format.as_str(), "discard": "unmap", "detect-zeroes": "unmap", "file": fdset_node(fdset, mode),
    });
    if top.format == LayerFormat::Qcow2 {
        node["backing"] = backing_node(backing, mode.for_backing());
    }
    Some(node)
}

/// Returns a read-only backing chain, uppermost file first.
pub fn backing_node(files: &[DiskFile], mode: IoMode) -> Value {
    let Some((file, backing)) = files.split_first() else {
        return Value::Null;
    };
    let mut node = json!({
        "driver": file.format.as_str(), "read-only": true,
        "file": { "driver": "file", "filename": file.path.to_string_lossy(), "read-only": true },
    });
    set_io_mode(&mut node["file"], mode);
    if file.format == LayerFormat::Qcow2 {
        node["backing"] = backing_node(backing, mode);
    }
    node
}

/// Returns the node for a new overlay of a running guest. `blockdev-snapshot` attaches its backing node
/// later.
pub fn overlay_node(name: &str, fdset: i64, mode: IoMode) -> Value {
    let mut node = overlay_options(name, None);
    node["file"] = fdset_node(fdset, mode);
    node["file"]["node-name"] = file_node_name(name).into();
    node
}

/// Returns the options of an overlay on top of the node `backing`. They refer to the overlay's file by node
/// name, so that `blockdev-reopen` leaves the file's options as they are.
pub fn overlay_options(name: &str, backing: Option<&str>) -> Value {
    json!({
        "driver": "qcow2", "node-name": name, "discard": "unmap", "detect-zeroes": "unmap",
        "backing": backing, "file": file_node_name(name),
    })
}

fn file_node_name(layer: &str) -> String {
    format!("{layer}.file")
}

/// Returns a read-only backing chain whose files are in the given fd sets, uppermost first.
pub fn backing_node_from_fdsets(files: &[(LayerFormat, i64, IoMode)]) -> Value {
    let Some(((format, fdset, mode), backing)) = files.split_first() else {
        return Value::Null;
    };
    let mut node = json!({ "driver": format.as_str(), "read-only": true, "file": fdset_node(*fdset, *mode) });
    node["file"]["read-only"] = true.into();
    if *format == LayerFormat::Qcow2 {
        node["backing"] = backing_node_from_fdsets(backing);
    }
    node
}

/// Returns the protocol node for a file passed as an fd set.
///
/// Image locking is off: after a reopen, QEMU's locks stay on the original descriptor and would keep QEMU
/// itself from resuming the guest after a pause. The instance's lock already excludes other guests.
pub fn fdset_node(fdset: i64, mode: IoMode) -> Value {
    let mut node = json!({
        "driver": "file", "filename": format!("/dev/fdset/{fdset}"), "discard": "unmap", "locking": "off",
    });
    set_io_mode(&mut node, mode);
    node
}

/// Takes the protocol node. Set on the format node, the cache mode would be inherited by the backing files.
fn set_io_mode(node: &mut Value, mode: IoMode) {
    match mode {
        IoMode::Buffered => {}
        IoMode::BufferedIoUring => node["aio"] = json!(AioEngine::IoUring),
        IoMode::Direct(engine) => {
            node["cache"] = json!({ "direct": true });
            node["aio"] = json!(engine);
        }
    }
}

/// Returns the node name of a disk's layer with the given sequence number.
pub fn layer_name(disk: &str, number: u32) -> String {
    format!("{disk}.{number}")
}

/// Returns the node name of the pass-through filter that synchronous replication adds to a disk without a limit.
pub fn filter_name(disk: &str) -> String {
    format!("{FILTER_PREFIX}{disk}")
}

/// Returns the node name of the filter that QEMU puts below the disk's device while the mirror job `job` runs.
pub fn mirror_filter_name(disk: &str, job: &str) -> String {
    format!("{disk}.{job}")
}

/// Returns the disk that a layer or a filter is named after.
pub fn disk_of(node: &str) -> &str {
    let node = node.strip_prefix(FILTER_PREFIX).unwrap_or(node);
    node.split_once('.').map_or(node, |(disk, _)| disk)
}

/// Returns the node name of the backing chain that replaces the layers below the node `layer`.
pub fn backing_name(layer: &str) -> String {
    format!("{layer}{BACKING_SUFFIX}")
}

/// Returns whether `name` is that of one of the disk's layers or backing chains.
pub fn belongs_to(name: &str, disk: &str) -> bool {
    chain_position(name, disk).is_some()
}

/// Returns the names of a disk's read-only layers and backing chains, each before those it may depend on.
pub fn read_only_nodes<'a>(nodes: &'a [BlockNode], disk: &str) -> Vec<&'a str> {
    let names = nodes
        .iter()
        .filter(|node| node.is_read_only)
        .map(|node| node.name.as_str());
    let mut names: Vec<&str> = names.filter(|name| belongs_to(name, disk)).collect();
    names.sort_by_key(|name| Reverse(chain_position(name, disk)));
    names
}

/// Returns a key that orders a disk's nodes from bottom to top: the sequence number, and whether the node is
/// that layer rather than its backing chain.
fn chain_position(name: &str, disk: &str) -> Option<(u32, bool)> {
    let layer = name.strip_suffix(BACKING_SUFFIX);
    Some((layer_number(layer.unwrap_or(name), disk)?, layer.is_none()))
}

/// A block node, as returned by `query-named-block-nodes`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct BlockNode {
    #[serde(rename = "node-name")]
    pub name: String,
    #[serde(rename = "drv")]
    driver: String,
    #[serde(rename = "ro")]
    is_read_only: bool,
    file: String,
    image: ImageInfo,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
struct ImageInfo {
    #[serde(rename = "virtual-size")]
    virtual_size: u64,
}

impl BlockNode {
    /// Returns the virtual size in bytes.
    pub fn virtual_size(&self) -> u64 {
        self.image.virtual_size
    }
}

/// Returns the node attached to the guest device: the throttle filter if there is one, otherwise the active
/// layer. The device is not notified of changes made below the filter.
pub fn root_node<'a>(nodes: &'a [BlockNode], disk: &str) -> Option<&'a BlockNode> {
    let filter = filter_name(disk);
    let throttle = nodes
        .iter()
        .find(|node| (node.driver == "throttle" && node.name == disk) || node.name == filter);
    throttle.or_else(|| active_layer(nodes, disk).map(|(node, _)| node))
}

/// Returns the node's sequence number if it is a layer of `disk`.
fn layer_number(name: &str, disk: &str) -> Option<u32> {
    match name.strip_prefix(disk)? {
        "" => Some(0),
        suffix => suffix.strip_prefix('.')?.parse().ok(),
    }
}

/// Returns whether the node is a writable format node.
fn is_writable_layer(node: &BlockNode) -> bool {
    matches!(node.driver.as_str(), "raw" | "qcow2") && !node.is_read_only
}

/// Returns the names of a disk's writable layers. One of them is the active layer.
pub fn writable_layers<'a>(nodes: &'a [BlockNode], disk: &str) -> Vec<&'a str> {
    let layers = nodes
        .iter()
        .filter(|node| is_writable_layer(node) && layer_number(&node.name, disk).is_some());
    layers.map(|node| node.name.as_str()).collect()
}

/// Returns a disk's active layer and the node name for its next overlay.
pub fn active_layer<'a>(nodes: &'a [BlockNode], disk: &str) -> Option<(&'a BlockNode, String)> {
    // Guests started by earlier releases have an auto-generated node name for a throttled disk's file.
    let is_unnamed = |node: &BlockNode| node.name.starts_with('#') && node.file.ends_with("/disk.raw");
    let node = nodes
        .iter()
        .filter(|node| is_writable_layer(node))
        .find(|node| layer_number(&node.name, disk).is_some() || is_unnamed(node))?;
    let numbers = nodes.iter().filter_map(|node| layer_number(&node.name, disk));
    let last = numbers.max().unwrap_or(0);
    Some((node, layer_name(disk, last + 1)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: &str, driver: &str, is_read_only: bool) -> BlockNode {
        BlockNode {
            name: name.into(),
            driver: driver.into(),
            is_read_only,
            file: "/state/disk.raw".into(),
            image: ImageInfo {
                virtual_size: 1 << 20,
            },
        }
    }

    fn active_and_next(nodes: &[BlockNode]) -> Option<(&str, String)> {
        active_layer(nodes, "disk").map(|(node, next)| (node.name.as_str(), next))
    }

    #[test]
    fn backing_files_stay_in_the_page_cache_and_never_use_native_aio() {
        let chain = ["top", "middle", "base"].map(|name| DiskFile {
            virtual_size: 1 << 20,
            path: name.into(),
            format: LayerFormat::Qcow2,
        });
        for (engine, expected) in [
            (AioEngine::IoUring, json!("io_uring")),
            (AioEngine::Native, Value::Null),
        ] {
            let node = active_layer_node(&chain, 0, IoMode::Direct(engine)).unwrap();
            let base = &node["backing"]["backing"]["file"];
            assert_eq!((&base["aio"], &base["cache"]), (&expected, &Value::Null));
        }
    }

    #[test]
    fn read_only_nodes_of_one_disk_are_listed_from_top_to_bottom() {
        let nodes = [
            node("disk.9.backing", "qcow2", true),
            node("disk", "raw", true),
            node("disk.11", "qcow2", false),
            node("disk.9", "qcow2", true),
            node("disk.10", "qcow2", true),
            node("disk-2.3", "qcow2", true),
            node("first-boot", "raw", true),
        ];
        assert_eq!(
            read_only_nodes(&nodes, "disk"),
            ["disk.10", "disk.9", "disk.9.backing", "disk"]
        );
        assert_eq!(active_and_next(&nodes), Some(("disk.11", "disk.12".into())));
    }

    #[test]
    fn active_layer_is_found_under_any_naming_scheme() {
        let first = [node("disk", "raw", false), node("#block12", "file", false)];
        assert_eq!(active_and_next(&first), Some(("disk", "disk.1".into())));
        let later = [
            node("disk.2", "qcow2", false),
            node("disk.1", "qcow2", true),
            node("disk", "raw", true),
            node("first-boot", "raw", true),
            node("variables", "raw", false),
            node("disk-2", "raw", false),
        ];
        assert_eq!(active_and_next(&later), Some(("disk.2", "disk.3".into())));
        assert_eq!(writable_layers(&later, "disk"), ["disk.2"]);
        let with_unused_overlay = [node("disk.1", "qcow2", false), node("disk", "raw", false)];
        assert_eq!(writable_layers(&with_unused_overlay, "disk"), ["disk.1", "disk"]);
        let limited = [node("disk", "throttle", false), node("disk.0", "raw", false)];
        assert_eq!(active_and_next(&limited), Some(("disk.0", "disk.1".into())));
        let legacy = [node("disk", "throttle", false), node("#block7", "raw", false)];
        assert_eq!(active_and_next(&legacy), Some(("#block7", "disk.1".into())));
        assert_eq!(active_layer(&[node("disk", "raw", true)], "disk"), None);

        let root_name = |nodes| root_node(nodes, "disk").map(|node| node.name.as_str());
        assert_eq!(root_name(&limited), Some("disk"));
        assert_eq!(root_name(&later), Some("disk.2"));
    }
}
