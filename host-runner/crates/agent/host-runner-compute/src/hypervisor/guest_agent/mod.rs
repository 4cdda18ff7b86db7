//! Client for `qemu-guest-agent`, which freezes a guest's file systems, runs commands and copies files. The init
//! of a container speaks the same protocol.
//!
//! The guest agent runs inside the guest, so its responses are untrusted: each has a size limit and a timeout.
//!
//! Source: QEMU's `docs/interop/qemu-ga-ref`.

mod commands;
mod connection;
mod container;
mod container_channel;
mod error;
mod freeze;
mod relay;
mod session;
#[cfg(test)]
mod tests;
mod verification;
mod windows_files;

pub use self::connection::GuestAgent;
pub use self::error::GuestAgentError;
pub use self::freeze::FreezeMethod;
pub(super) use self::freeze::{Freezer, FrozenFileSystems};
pub use self::session::GuestSession;
