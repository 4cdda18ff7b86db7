//! The lowest layer of the agent: the operating system, stored state, disks, images and the host's network.
//!
//! An internal part of the `host-runner` crate.

pub mod images;
pub mod network;
pub mod state;
pub mod storage;
pub mod sys;
