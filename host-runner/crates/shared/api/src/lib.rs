//! The API contract between clients and the `host-runner` agent of a host.
//!
//! - [`types`]: wire types (JSON over HTTP/1.1 on a Unix socket).
//! - [`error`]: the error body and its closed set of codes.
//! - [`client`]: a typed client, over a local socket or any other transport.
//! - [`schedule`]: when recurring jobs run.
//! - [`planner_input`]: conversion of wire types to the planner's inventory.
//! - [`admission`], [`failover_rules`]: decisions that the agent makes and clients predict.
//! - [`guest_ssh`], [`generalize`]: scripts that clients run in a guest.
//!
//! The types and rules are defined in [`api_types`], which a crate that needs no client depends on instead.
//! The whole crate compiles on every desktop platform.

#![warn(missing_docs)]

pub mod client;
pub mod generalize;
#[doc(hidden)]
pub mod guest_session;
pub mod guest_ssh;
pub mod magic_packet;
#[doc(hidden)]
pub mod operations;
mod shell;

pub use api_types::types::*;
pub use api_types::{
    ApiError, DetailValue, ErrorCode, admission, edit, error, failover_rules, ingress, membership,
    migration_rules, plan_execution, planner_input, protection_rules, strict, types, user_secret,
};
#[doc(hidden)]
pub use api_types::{compatibility, container_init, cpu_compatibility, storage_choice, stream_digest};
pub use shell::shell_quote;
