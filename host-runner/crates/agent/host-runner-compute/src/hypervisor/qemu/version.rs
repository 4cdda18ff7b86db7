//! The version of a running QEMU, which may be older than the installed one.

use serde::Deserialize;

use super::qmp::Qmp;
use crate::hypervisor::HypervisorError;

/// A QEMU release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub struct QemuVersion {
    pub major: u32,
    pub minor: u32,
    pub micro: u32,
}

impl Qmp {
    pub(super) async fn version(&mut self) -> Result<QemuVersion, HypervisorError> {
        #[derive(Deserialize)]
        struct VersionInfo {
            qemu: QemuVersion,
        }
        let info: VersionInfo = self.query("query the version", "query-version").await?;
        Ok(info.qemu)
    }
}
