//! The command line: argument definitions in [`args`], their implementation in [`commands`].

pub mod args;
pub mod commands;
mod remotes;
pub mod schedule;

use host_runner_base::{images, network, state, sys};
use host_runner_cluster::{cluster, notifications, updates};
use host_runner_compute::{compute, host, hypervisor};
