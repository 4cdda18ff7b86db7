//! The agent's features that build on its instances, the cluster and backups: one module for each.
//!
//! The package `host-runner` gives them their routes and starts their background tasks.

pub mod apps;
pub mod certificates;
pub mod firewall_authors;
pub mod host_interfaces;
pub mod labs;
pub mod monitoring;
pub mod names;
pub mod operations;
pub mod power;
pub mod protection;
pub mod replacement;
pub mod self_test;
pub mod web_console;

use host_runner_backup as backup;
use host_runner_base::{images, network, state, storage, sys};
use host_runner_cluster::{
    cluster, ha, notifications, replication, scheduler, services, updates, ups, users,
};
use host_runner_compute::{compute, host, hypervisor, vm_import};
