//! What spans the hosts of a pool: the cluster network, users, replication, HA, plans, updates and services.
//!
//! An internal part of the `host-runner` crate.

pub mod cluster;
pub mod ha;
pub mod notifications;
pub mod replication;
pub mod scheduler;
pub mod services;
pub mod updates;
pub mod ups;
pub mod users;

use host_runner_base::{images, network, state, storage, sys};
use host_runner_compute::{compute, host, hypervisor};
