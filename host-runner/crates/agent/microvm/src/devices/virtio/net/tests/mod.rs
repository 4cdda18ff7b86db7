//! Tests of the virtio-net device, driven from the guest side and the backend side.

mod control;
mod frames;
mod guest;
mod hostile;
mod multiqueue;
mod multiqueue_fixture;
mod namespace;
mod passt;
mod peer;
mod rate_limits;
mod stream;
mod tap;
mod tap_multiqueue;
