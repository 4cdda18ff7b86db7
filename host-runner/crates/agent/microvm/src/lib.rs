//! The microVM virtual machine monitor (VMM): one process per guest, running directly on KVM.
//!
//! # Threat model
//!
//! The process that starts the VMM is trusted, so the configuration is checked for mistakes, not for attacks.
//! **The guest is untrusted.** Its memory, virtqueues, register writes and network frames are hostile input.
//! Every traversal is bounded and every address is checked. No guest action may cause a panic, an unbounded
//! allocation or a log flood.
//!
//! # Threads
//!
//! ```text
//! driver    owns the VM lifecycle: pause, resume, snapshot, exit      (state_driver.rs)
//! api       serves the control socket, one thread per connection      (api/)
//! devices   transfers data between virtqueues and host backends       (devices/event_loop.rs)
//! vcpu N    runs the guest and emulates its MMIO and port I/O         (vcpu.rs)
//! ```
//!
//! # Locking
//!
//! A guest register access locks one device's transport and then the device. The device thread locks only the
//! device. No thread holds the locks of two devices at the same time, or waits for a vCPU while holding a
//! lock.
//!
//! `unsafe` is denied throughout the crate, except in modules marked `#![expect(unsafe_code, reason = …)]`.

// `eprintln!` panics if the write fails, which would kill the VM. Use the `log` module instead.
#![cfg_attr(not(test), deny(clippy::print_stderr))]

pub mod acpi;
pub mod api;
pub mod boot;
pub mod command;
pub mod config;
pub mod cpu;
pub mod devices;
pub mod error_chain;
pub mod events;
pub mod exit_recorder;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
pub mod guest_event;
pub mod identity_handshake;
pub mod identity_record;
pub mod log;
pub mod memory;
pub mod panics;
pub mod pending_command;
pub mod reset_vector;
pub mod run;
pub mod sandbox;
pub mod snapshot;
pub mod state_driver;
pub mod vcpu;
pub mod vm;
