//! Chooses between iterative and single-pass pre-copy for live migration and memory snapshots.
//!
//! Before QEMU 9.0, TCG misses further writes to already written pages once the dirty bitmap has been
//! synchronized for another pass. The fix is "physmem: Fix migration dirty bitmap coherency with TCG memory
//! access", which Debian 12's 7.2 lacks. The guest then arrives with stale pages and may crash later. A
//! single pass is safe because the bitmap is synchronized only with the guest paused.

use std::time::Duration;

use serde::Deserialize;

use super::qmp::Qmp;
use crate::hypervisor::HypervisorError;

/// First major version whose TCG tracks all dirty pages.
const TCG_DIRTY_TRACKING_FIXED_MAJOR: u32 = 9;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PrecopyMode {
    /// Iterate until few dirty pages remain.
    Iterative,
    /// Copy once, then send the pages dirtied meanwhile with the guest paused.
    SinglePass,
}

impl PrecopyMode {
    fn for_qemu(major: u32, accelerated: bool) -> Self {
        if accelerated || major >= TCG_DIRTY_TRACKING_FIXED_MAJOR {
            Self::Iterative
        } else {
            Self::SinglePass
        }
    }

    /// Returns QEMU's `downtime-limit`, the maximum estimated downtime. With 0, the remainder never gets
    /// small enough to trigger another bitmap sync, so QEMU pauses the guest when the first pass ends.
    pub fn downtime_limit_ms(self) -> u32 {
        match self {
            Self::Iterative => 150,
            Self::SinglePass => 0,
        }
    }

    /// Returns the time allowed for sending the remaining state after the guest is paused.
    pub fn switchover_timeout(self) -> Duration {
        Duration::from_secs(match self {
            Self::Iterative => 5,
            Self::SinglePass => 30,
        })
    }
}

impl Qmp {
    /// Returns the mode that is safe for the running QEMU, which may be older than the installed one.
    pub(super) async fn precopy_mode(&mut self) -> Result<PrecopyMode, HypervisorError> {
        const OPERATION: &str = "query the accelerator";
        #[derive(Deserialize)]
        struct KvmInfo {
            enabled: bool,
        }
        let version = self.version().await?;
        let kvm: KvmInfo = self.query(OPERATION, "query-kvm").await?;
        Ok(PrecopyMode::for_qemu(version.major, kvm.enabled))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tcg_before_qemu_9_uses_single_pass() {
        assert_eq!(PrecopyMode::for_qemu(8, false), PrecopyMode::SinglePass);
        assert_eq!(PrecopyMode::for_qemu(9, false), PrecopyMode::Iterative);
        assert_eq!(PrecopyMode::for_qemu(7, true), PrecopyMode::Iterative);
    }
}
