//! A block device as `lsblk` reports it, and the marks by which the agent recognizes its own.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Deserializer};
use serde_json::Value;
use uuid::Uuid;

/// Label of the file system, and the start of a mirror's name.
pub(super) const LABEL: &str = "millpond";

pub(super) const RAID_MEMBER: &str = "linux_raid_member";

/// A disk, or a partition or volume on it.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct BlockDevice {
    pub kname: String,
    #[serde(rename = "type")]
    pub kind: String,
    #[serde(deserialize_with = "number")]
    pub size: u64,
    pub model: Option<String>,
    pub serial: Option<String>,
    pub tran: Option<String>,
    #[serde(deserialize_with = "number")]
    pub ro: u64,
    pub fstype: Option<String>,
    pub pttype: Option<String>,
    pub label: Option<String>,
    pub uuid: Option<String>,
    pub mountpoint: Option<String>,
    pub children: Vec<BlockDevice>,
}

/// Before util-linux 2.33, numbers and flags are strings.
fn number<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    Ok(match Value::deserialize(deserializer)? {
        Value::Bool(flag) => flag.into(),
        Value::String(text) => text.parse().unwrap_or(0),
        other => other.as_u64().unwrap_or(0),
    })
}

pub(super) fn text(value: Option<&String>) -> Option<String> {
    let text: String = value?
        .trim()
        .chars()
        .filter(|character| !character.is_control())
        .collect();
    (!text.is_empty()).then_some(text)
}

impl BlockDevice {
    pub fn path(&self) -> PathBuf {
        Path::new("/dev").join(&self.kname)
    }

    /// Returns this device and all that are built on it.
    pub fn tree(&self) -> Vec<&Self> {
        std::iter::once(self)
            .chain(self.children.iter().flat_map(Self::tree))
            .collect()
    }

    /// Returns the disk itself and its partitions.
    pub fn with_partitions(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(self.children.iter().filter(|child| child.kind == "part"))
    }

    /// Returns whether an agent has created this file system or this half of a mirror. mdadm prefixes a host name.
    pub fn is_ours(&self) -> bool {
        let label = self.label.as_deref().and_then(|label| label.rsplit(':').next());
        label.is_some_and(|label| label.starts_with(LABEL))
    }
}

pub(super) fn uuid_of(device: &BlockDevice) -> Option<Uuid> {
    device.uuid.as_deref()?.parse().ok()
}
