//! The Millpond agent. It runs on every host of a pool (cluster), where it admits, runs and monitors
//! instances (VMs).
//!
//! Requests arrive through the REST API ([`server`]). The instance manager ([`compute::manager`]) turns them
//! into desired state, and [`compute::reconciler`] brings the guests into that state through a
//! [`hypervisor`]. The instance database ([`state::db`]) persists both the desired and the observed state.
//!
//! Decisions are pure functions, such as those in [`compute::admission`] and [`state::validation`]; the
//! remaining code observes the system and acts on it. This crate holds the server and the startup. The other domains
//! are in `crates/host-runner-*`, and every crate imports them at its root, so that a path such as `crate::state`
//! means the same in all.

pub mod agent;
pub mod cli;
pub mod server;

use host_runner_backup as backup;
use host_runner_base::{images, network, state, storage, sys};
use host_runner_cluster::{
    cluster, ha, notifications, replication, scheduler, services, updates, ups, users,
};
use host_runner_compute::{compute, host, hypervisor, vm_import};
use host_runner_features::{
    apps, certificates, firewall_authors, host_interfaces, labs, monitoring, names, operations, power,
    protection, replacement, self_test, web_console,
};
