//! The API contract between clients and the `host-runner` agent of a host.
//!
//! - [`types`]: wire types (JSON over HTTP/1.1 on a Unix socket).
//! - [`error`]: the error body and its closed set of codes.
//! - [`client`]: a typed client that works over a local socket or SSH.
//! - [`contract_1`]: compatibility with older clients and agents.
//! - [`schedule`]: when recurring jobs run.
//! - [`planner_input`]: conversion of wire types to the planner's inventory.
//! - [`admission`], [`failover_rules`]: decisions that the agent makes and clients predict.
//! - [`guest_ssh`], [`generalize`]: scripts that clients run in a guest.
//!
//! The whole crate compiles on every desktop platform.

#![warn(missing_docs)]

pub mod admission;
pub mod client;
#[doc(hidden)]
pub mod compatibility;
#[doc(hidden)]
pub mod container_init;
pub mod contract_1;
mod deprecated;
pub mod error;
pub mod failover_rules;
pub mod generalize;
#[doc(hidden)]
pub mod guest_session;
pub mod guest_ssh;
pub mod ingress;
pub mod magic_packet;
pub mod membership;
#[doc(hidden)]
pub mod operations;
pub mod plan_execution;
pub mod planner_input;
#[doc(hidden)]
pub mod stream_digest;
pub mod strict;
pub mod types;
pub mod user_secret;

pub use error::{ApiError, DetailValue, ErrorCode};
pub use types::*;

#[doc(hidden)]
pub use crate::deprecated::root::*;
