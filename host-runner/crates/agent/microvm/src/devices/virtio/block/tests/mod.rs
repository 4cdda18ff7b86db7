//! Tests for the block device.

mod adaptive_batching;
mod backing_chain;
pub mod guest;
mod host_filesystem;
mod hostile;
pub mod images;
mod lifecycle;
mod no_space;
mod opening;
mod overlay;
mod pending_flush_errors;
mod qcow2;
mod requests;
