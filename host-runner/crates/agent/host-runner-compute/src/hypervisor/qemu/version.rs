//! The version of a running QEMU, which may be older than the installed one.

use serde::Deserialize;

/// A QEMU release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub struct QemuVersion {
    pub major: u32,
    pub minor: u32,
    pub micro: u32,
}
