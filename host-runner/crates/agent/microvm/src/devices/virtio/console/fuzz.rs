//! Fuzz target for the virtio console.

use std::sync::Arc;

use super::{Console, QUEUE_SIZE};
use crate::devices::hub::ConsoleHub;
use crate::devices::virtio::testing::{MockDriver, fuzz_device};

/// Drives the console with fuzzer input.
pub fn fuzz(data: &[u8]) {
    let Ok(hub) = ConsoleHub::without_clients() else {
        return;
    };
    let mut console = Console::new(Arc::new(hub));
    console.hub().inject_input(b"typed by somebody");
    let mut driver = MockDriver::new(&[QUEUE_SIZE; 2]);
    fuzz_device(data, &mut driver, &mut console);
}
