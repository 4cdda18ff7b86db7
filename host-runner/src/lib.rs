//! The Millpond agent. It runs on every host of a pool (cluster), where it admits, runs and monitors
//! instances (VMs).
//!
//! Requests arrive through the REST API ([`server`]). The instance manager ([`compute::manager`]) turns them
//! into desired state, and [`compute::reconciler`] brings the guests into that state through a
//! [`hypervisor`]. The instance database ([`state::db`]) persists both the desired and the observed state.
//!
//! Decisions are pure functions, such as those in [`compute::admission`] and [`state::validation`]; the
//! remaining code observes the system and acts on it. `tests/module_graph.rs` enforces the order in which the
//! top-level modules may import each other.

pub mod agent;
mod backup;
pub mod cli;
mod cluster;
pub mod compute;
mod ha;
pub mod host;
pub mod hypervisor;
pub mod images;
mod monitoring;
pub mod network;
mod replacement;
mod replication;
mod scheduler;
pub mod server;
mod services;
pub mod state;
pub mod storage;
pub mod sys;
mod updates;
mod ups;
mod users;
mod vm_import;
