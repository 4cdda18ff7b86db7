//! Fuzz target for the entropy device.

use super::{Entropy, QUEUE_SIZE};
use crate::devices::virtio::testing::{MockDriver, fuzz_device};

/// Drives the entropy device with fuzzer input.
pub fn fuzz(data: &[u8]) {
    let Ok(mut entropy) = Entropy::new() else {
        return;
    };
    let mut driver = MockDriver::new(&[QUEUE_SIZE]);
    fuzz_device(data, &mut driver, &mut entropy);
}
