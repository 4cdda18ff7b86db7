//! Fuzz target for the balloon device.

use super::{Balloon, QUEUE_COUNT, QUEUE_SIZE};
use crate::config::BalloonConfig;
use crate::devices::virtio::testing::{MockDriver, fuzz_device};

/// Drives the balloon with fuzzer input.
pub fn fuzz(data: &[u8]) {
    let Ok(mut balloon) = Balloon::new(&BalloonConfig::default(), 32) else {
        return;
    };
    let mut driver = MockDriver::new(&[QUEUE_SIZE; QUEUE_COUNT]);
    fuzz_device(data, &mut driver, &mut balloon);
    balloon.request_stats();
}
