//! Wire types shared by the agent and the microVM VMM.
//!
//! - [`VmConfig`] is the VM configuration passed to `microvm run --config`.
//! - [`Route`] lists the endpoints of the VMM's control socket (HTTP/1.1 and JSON). The request and response
//!   bodies are defined with it.
//! - [`VmEvent`] is one line of the socket's event stream.
//! - [`ExitReason`] is the reason the VM stopped. It determines the VMM's exit file and exit code.
//!
//! # Compatibility
//!
//! The agent and the VMM may be different versions, because a running VMM outlives the agent that started it.
//! Changes to these types must therefore be additive. The VMM rejects unknown configuration fields, so that
//! it never builds a different VM from the one requested; a new field must be omitted when its value matches
//! the old behaviour. The agent ignores unknown fields.
//!
//! Device statistics (`GET /v1/stats`) use the VMM's own types. [`IoStats`] is the part that the agent reads.

#![warn(missing_docs)]

mod config;
mod event;
mod exit_reason;
mod socket;
mod stats;

pub use config::{
    BalloonConfig, BootConfig, BucketConfig, CpuModel, CpusConfig, DiskConfig, DiskFormat, FeatureWord,
    FeatureWords, IdentityHandshakeConfig, MemoryConfig, NetworkBackend, NetworkConfig, RateLimits,
    SavedState, VmConfig, VsockConfig,
};
pub use event::VmEvent;
pub use exit_reason::ExitReason;
pub use socket::{
    BACKING_FILES_MAX, BackingChainRequest, BalloonRequest, DiskRequest, ErrorCode, ErrorResponse,
    OverlayRequest, Route, RunState, SnapshotInfo, SnapshotRequest, VmIdentity, VmInfo, VmStatus,
};
pub use stats::{DiskIo, IoStats, NetworkIo, Traffic};
