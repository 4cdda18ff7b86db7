//! The ways in which QEMU can access a file.

use serde::{Deserialize, Serialize};

/// How QEMU submits I/O, under the names of its `aio` option.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AioEngine {
    IoUring,
    Native,
    Threads,
}

/// How QEMU accesses one file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum IoMode {
    /// Through the host's page cache.
    #[default]
    Buffered,
    /// Likewise, but a read of cached data completes without a worker thread.
    BufferedIoUring,
    /// With `O_DIRECT`.
    Direct(AioEngine),
}

impl IoMode {
    /// Returns the mode for the backing files of an active layer that has this mode.
    pub fn for_backing(self) -> Self {
        match self {
            Self::Direct(AioEngine::IoUring) => Self::BufferedIoUring,
            _ => Self::Buffered,
        }
    }
}
