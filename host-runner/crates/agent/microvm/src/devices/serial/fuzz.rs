//! Fuzz target for the serial port.

use std::sync::Arc;

use vm_device::DevicePio as _;
use vm_device::bus::PioAddress;
use vmm_sys_util::eventfd::{EFD_NONBLOCK, EventFd};

use super::{BASE_PORT, Serial, SerialState};
use crate::devices::hub::ConsoleHub;

const BASE: PioAddress = PioAddress(BASE_PORT);

/// Interprets `data` as register accesses and console input, three bytes per step.
///
/// # Panics
///
/// Panics if the port rejects its own saved state.
pub fn fuzz(data: &[u8]) {
    let (Ok(hub), Ok(irqfd)) = (ConsoleHub::without_clients(), EventFd::new(EFD_NONBLOCK)) else {
        return;
    };
    let serial = Serial::new(irqfd, Arc::new(hub));
    let (steps, rest) = data.as_chunks::<3>();
    for [action, register, value] in steps {
        let offset = u16::from(register % 9);
        match action % 8 {
            0..=3 => serial.pio_write(BASE, offset, &[*value]),
            4 | 5 => serial.pio_read(BASE, offset, &mut [0]),
            6 => serial.hub().inject_input(&[*register; 100]),
            _ => {
                let mut wide = [*value; 4];
                serial.pio_read(BASE, offset, &mut wide);
                serial.pio_write(BASE, offset, &wide);
            }
        }
    }
    let state = serial.save();
    // Every saved state must be restorable.
    assert!(serial.restore(&state).is_ok());
    for bytes in [data, rest] {
        if let Ok(state) = postcard::from_bytes::<SerialState>(bytes) {
            let _may_fail = serial.restore(&state);
            serial.pio_write(BASE, 0, b"x");
            serial.pio_read(BASE, 0, &mut [0]);
        }
    }
}
