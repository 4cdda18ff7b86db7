//! The practice pool: simulated hosts and instances, driven by the planner's placement, HA and autoscaling
//! rules, and the lessons that run on it.
//!
//! A run is a pure function of its [`PoolSetup`] and its [`Action`]s, so the browser (as WebAssembly) and
//! `host-runner` compute the same result.

#![warn(missing_docs)]

#[cfg(not(feature = "typescript"))]
extern crate inert_derive as ts_rs;

pub mod action;
mod demo;
pub mod event;
pub mod lesson;
pub mod limits;
pub mod observation;
pub mod pool;
pub mod recording;
pub mod request;
pub mod setup;
pub mod snapshot;
mod validation;
pub mod wasm;

pub use action::{Action, ActionError, TimedAction};
pub use event::{Event, EventKind};
pub use setup::PoolSetup;
pub use snapshot::Snapshot;

/// Simulated time, in seconds since midnight of the first day.
pub type Seconds = u32;
