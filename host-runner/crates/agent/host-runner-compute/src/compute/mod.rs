//! Instance lifecycle on one host. The [`manager`] admits requests and records the desired state; the
//! [`reconciler`] makes the host match it.

pub mod admission;
mod container_log;
mod container_volumes;
mod disk_deletion;
pub mod disk_move;
pub mod disk_move_error;
pub mod error;
pub mod export;
pub mod fencing;
mod firewall;
pub mod firewall_rules;
mod hardware;
pub mod hardware_rules;
pub mod image_watch;
mod imported;
pub mod lending;
pub mod manager;
pub mod metrics;
pub mod neighbour_memory;
pub mod physical_disks;
pub mod rbd_upkeep;
pub mod reconciler;
pub mod recycle_bin;
pub mod reinstall;
mod restart_check;
pub mod safety_snapshots;
pub mod shutdown;
mod snapshot_image;
mod snapshot_schedule;
pub mod snapshots;
pub mod spec_copy;
pub mod start_checks;
pub mod startup;
pub mod storage_pools;
pub mod throwaways;
