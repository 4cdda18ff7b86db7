//! Black-box tests of the agent and its CLI.
//!
//! The tests run the real `host-runner` binary in temporary directories, call its REST API over the Unix
//! socket, and boot real guests. The harness is in `support.rs`.

#![expect(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "test helpers panic on setup failures"
)]

mod admission;
mod ansible;
mod apps;
mod audit;
mod backups;
mod boot_loader;
mod build_tiny;
mod ceph_storage;
mod certificates;
mod cgroups;
mod cli;
mod cli_creation;
mod cli_verbs;
mod console;
mod contract;
mod disk_deletion;
mod disk_full_pause;
mod disk_moves;
mod disk_provisioning;
mod doc_examples;
mod downloads;
mod drives;
mod edits;
mod events;
mod export;
mod filters;
mod firewall;
mod full_disk;
mod handwritten_requests;
mod hardware;
mod health;
mod host;
mod host_cli;
mod hypervisor_fallback;
mod image_binding;
mod import_proposals;
mod input_formats;
mod input_validation;
mod instance_db;
mod lessons;
mod lifecycle;
mod limits;
mod management_cli;
mod metrics;
mod millpondctl;
mod notifications;
mod operations;
mod plan;
#[cfg(feature = "optimal")]
mod plan_solver;
mod planning_guide;
mod pool_dump;
mod privileges;
mod prometheus;
mod rbd_disks;
mod recycle_bin;
mod release_fixtures;
mod share_storage;
mod shared_folders;
mod shutdown;
mod simulate;
mod snapshot_schedules;
mod snapshots;
mod stable_hardware;
mod storage_pools;
mod support;
mod tasks;
mod thaw;
mod tiny_linux;
mod uefi;
mod user_network;
mod userland;
mod users;
mod vm_import;
mod volumes;
mod windows;
