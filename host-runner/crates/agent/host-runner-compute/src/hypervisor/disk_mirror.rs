//! Mirroring a running guest's disk to another volume, and switching the guest over to that.

use async_trait::async_trait;

use super::error::HypervisorError;
use crate::storage::volume::DiskBackend;

/// State of a disk's mirror.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DiskMirrorStatus {
    /// The guest uses the source.
    Running {
        percent: u8,
        /// Whether so little is left to copy that the guest may be paused for it.
        is_converged: bool,
    },
    /// The target has all data, and the guest uses it.
    Completed,
    /// The mirror has failed or was cancelled, for this reason. The guest uses the source.
    Failed(String),
}

/// A hypervisor's ability to mirror disks. Each method takes the disk's index.
#[async_trait]
pub trait DiskMirror: Send {
    /// Starts copying the disk's top layer, and the guest's writes to it, to the empty top layer of `target`. Any
    /// layers below that must have the contents of the disk's lower layers.
    async fn start(&mut self, index: usize, target: &DiskBackend) -> Result<(), HypervisorError>;

    /// Returns `None` if the disk has no mirror. An ended mirror keeps its status until it is
    /// [released](Self::release).
    async fn status(&mut self, index: usize) -> Result<Option<DiskMirrorStatus>, HypervisorError>;

    /// Makes the mirror finish and switch to the target. Call it at most once per mirror: QEMU can crash otherwise.
    async fn complete(&mut self, index: usize) -> Result<(), HypervisorError>;

    /// Makes the mirror end. One that is being completed may still succeed.
    async fn cancel(&mut self, index: usize) -> Result<(), HypervisorError>;

    /// Cancels any mirror, and closes the copy of the disk that the guest does not use. Returns `false` if the
    /// mirror has not ended yet.
    async fn release(&mut self, index: usize) -> Result<bool, HypervisorError>;
}
