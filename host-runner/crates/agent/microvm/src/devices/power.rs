//! ACPI sleep control and reset registers, through which the guest powers off or reboots (ACPI 6.5, 4.8.3.6
//! and 4.8.3.7).

use vm_device::DevicePio;
use vm_device::bus::{PioAddress, PioAddressOffset};

use crate::guest_event::{GuestEvent, GuestEventSender};

/// I/O port of the sleep control register (4.8.3.7), which the guest writes to power off.
pub const SLEEP_CONTROL_PORT: u16 = 0x600;
/// I/O port of the sleep status register, which reports no status.
pub const SLEEP_STATUS_PORT: u16 = 0x601;
/// I/O port of the reset register (4.8.3.6).
pub const RESET_PORT: u16 = 0x602;
/// Value that the guest writes to the reset register.
pub const RESET_VALUE: u8 = 1;
/// Sleep type for soft off (S5) in the sleep control register.
pub const SLEEP_TYPE_OFF: u8 = 5;

/// First I/O port of the register block.
pub const BASE_PORT: u16 = SLEEP_CONTROL_PORT;
/// Number of I/O ports in the register block.
pub const PORT_COUNT: u16 = RESET_PORT - SLEEP_CONTROL_PORT + 1;

/// `SLP_EN` bit of the sleep control register.
const SLEEP_ENABLE: u8 = 1 << 5;
/// Position of the `SLP_TYP` field in the sleep control register.
const SLEEP_TYPE_SHIFT: u8 = 2;

/// The sleep control, sleep status and reset registers.
pub struct PowerRegisters {
    events: GuestEventSender,
}

impl PowerRegisters {
    /// Creates registers that report power-off and reset to the state driver.
    pub fn new(events: GuestEventSender) -> Self {
        Self { events }
    }
}

impl DevicePio for PowerRegisters {
    fn pio_read(&self, _base: PioAddress, _offset: PioAddressOffset, data: &mut [u8]) {
        data.fill(0);
    }

    fn pio_write(&self, base: PioAddress, offset: PioAddressOffset, data: &[u8]) {
        let [value] = *data else { return };
        let port = u64::from(base.0) + u64::from(offset);
        let event = if port == u64::from(SLEEP_CONTROL_PORT)
            && value == SLEEP_ENABLE | SLEEP_TYPE_OFF << SLEEP_TYPE_SHIFT
        {
            GuestEvent::PoweredOff
        } else if port == u64::from(RESET_PORT) && value == RESET_VALUE {
            GuestEvent::Reset
        } else {
            debug_assert!(
                port <= u64::from(RESET_PORT) && port >= u64::from(SLEEP_CONTROL_PORT.min(SLEEP_STATUS_PORT))
            );
            return;
        };
        // A full queue already holds an exit event, so dropping this one is harmless.
        let _sent = self.events.try_send(event);
    }
}
