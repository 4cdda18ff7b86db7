//! Emulated devices: virtio devices, the serial port, ACPI power registers and the identity doorbell.

pub mod doorbell;
pub mod event_loop;
pub mod hub;
pub mod power;
pub mod rate_limit;
pub mod serial;
pub mod virtio;
