//! The wire types of the agent's API, and the rules that clients and agents both apply to them.
//!
//! This crate has no client and no async runtime. The `api` crate adds those, and re-exports everything here.
//!
//! - [`types`]: wire types (JSON over HTTP/1.1 on a Unix socket).
//! - [`error`]: the error body and its closed set of codes.
//! - [`edit`]: how a request changes stored settings.
//! - [`compatibility`]: what an older agent would drop.
//! - [`planner_input`]: conversion of wire types to the planner's inventory.
//! - [`admission`], [`failover_rules`], [`migration_rules`]: decisions that the agent makes and clients predict.
//! - [`container_init`], [`guest_session`]: the protocols that reach into a guest.

#![warn(missing_docs)]

#[cfg(not(feature = "typescript"))]
extern crate inert_derive as ts_rs;

pub mod admission;
#[doc(hidden)]
pub mod compatibility;
#[doc(hidden)]
pub mod container_init;
#[doc(hidden)]
pub mod cpu_compatibility;
pub mod edit;
pub mod error;
pub mod failover_rules;
pub mod guest_session;
pub mod ingress;
pub mod membership;
pub mod migration_rules;
pub mod plan_execution;
pub mod planner_input;
pub mod protection_rules;
#[doc(hidden)]
pub mod storage_choice;
#[doc(hidden)]
pub mod stream_digest;
pub mod strict;
pub mod types;
pub mod user_secret;

pub use error::{ApiError, DetailValue, ErrorCode};
pub use types::*;
