//! Host updates.
//!
//! - [`local`]: what one host does to itself: upgrade its packages, install another host's agent, and reboot.
//! - [`rolling`]: the coordinator that takes the hosts of a pool through those operations, one at a time.

mod error;
mod local;
mod rolling;

pub use local::{HostUpdater, TrustedSources};
pub use rolling::{UpdateCoordinator, is_active, is_replica_behind, list_names};
