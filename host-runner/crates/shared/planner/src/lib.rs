//! The pool's scheduler: decides where instances may run, plans migrations, and explains its decisions. It
//! also holds the rules of [HA](ha), [autoscaling] and [automation].
//!
//! Everything here is a pure function of its inputs: no tokio, no I/O, no clock, no unseeded randomness. The
//! desktop app's drag-and-drop preview, the agent's admission control, the practice pool and the tests all run
//! this code.
//!
//! Results are the same on x86-64 and in WebAssembly. Transcendental functions therefore come from `libm`: those
//! of `std` round differently on each platform.

#![warn(missing_docs)]

#[cfg(not(feature = "typescript"))]
extern crate inert_derive as ts_rs;

pub mod automation;
pub mod autoscaling;
mod backoff;
pub mod consolidation;
pub mod forecast;
pub mod ha;
pub mod inventory;
#[doc(hidden)]
pub mod lending;
pub mod placement;
pub mod plans;
mod refusal;
pub mod simulation;
pub mod state;
#[doc(hidden)]
pub mod storage_choice;
mod types;

pub use backoff::Backoff;
pub use refusal::Refusal;
pub use state::Pool;
pub use types::{HypervisorKind, ImageAvailability, ImageState, Mib};
