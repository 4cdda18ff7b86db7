//! I/O counters of a block device.

use serde::{Deserialize, Serialize};

/// Counters since the VMM started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockStats {
    /// Successful reads.
    pub reads: u64,
    /// Successful writes.
    pub writes: u64,
    /// Bytes transferred by successful reads.
    pub read_bytes: u64,
    /// Bytes transferred by successful writes.
    pub written_bytes: u64,
    /// Successful flushes.
    pub flushes: u64,
    /// Successful discard and write zeroes requests.
    pub discards: u64,
    /// Failed requests and malformed descriptor chains.
    pub errors: u64,
    /// Those of the failed requests that the host's storage caused, which a guest cannot provoke.
    #[serde(default)]
    pub storage_errors: u64,
    /// Number of times that the rate limiter delayed a request.
    pub throttled: u64,
}

impl BlockStats {
    /// Counts a successful operation that transferred `bytes` bytes.
    pub(super) fn record_success(&mut self, op: super::operation::DiskOp, bytes: u64) {
        use super::operation::DiskOp;
        match op {
            DiskOp::Read { .. } => {
                self.reads += 1;
                self.read_bytes += bytes;
            }
            DiskOp::Write { .. } => {
                self.writes += 1;
                self.written_bytes += bytes;
            }
            DiskOp::Flush => self.flushes += 1,
            DiskOp::Discard { .. } | DiskOp::WriteZeroes { .. } => self.discards += 1,
        }
    }
}
