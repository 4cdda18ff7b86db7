//! The instances of one host: hypervisors, host facts, admission, the reconciler and VM imports.
//!
//! An internal part of the `host-runner` crate.

pub mod compute;
pub mod host;
pub mod hypervisor;
pub mod vm_import;

use host_runner_base::{images, network, state, storage, sys};
