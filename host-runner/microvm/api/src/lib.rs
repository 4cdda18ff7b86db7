//! What an agent and a microVM's monitor say to each other, as types.
//!
//! - [`MachineConfig`] is the document that `microvm run --config` is given: what the machine is made of.
//! - [`Route`] names what the monitor's control socket can be asked, in HTTP/1.1 and JSON; beside it are the bodies of requests and answers.
//! - [`MachineEvent`] is a line of what the socket tells by itself.
//! - [`Ending`] is how the machine ended: the file that the monitor leaves, and its exit code.
//!
//! The two programs may be of different versions: a monitor outlives the agent that started it, and the next agent asks it. So what is here
//! only grows. A monitor refuses a configuration with a member that it does not know, lest it make another machine than was ordered: a
//! member that is added later is left out of the document where it says what was so before. An agent passes over what it does not know.
//!
//! What devices have counted (`GET /v1/stats`) is told by the monitor's own types: no agent reads it.

mod config;
mod ending;
mod event;
mod socket;

pub use config::{
    BalloonConfig, BootConfig, BucketConfig, CpuModel, CpusConfig, DiskConfig, DiskFormat, FeatureWord,
    FeatureWords, IntroductionConfig, MachineConfig, MemoryConfig, NetworkBackend, NetworkConfig, RateLimits,
    SavedState, VsockConfig,
};
pub use ending::Ending;
pub use event::MachineEvent;
pub use socket::{
    BalloonRequest, DiskRequest, ErrorCode, Identity, Machine, MachineStatus, OverlayRequest, Refused, Route,
    RunState, SnapshotRequest, WrittenSnapshot,
};
