//! 16550 UART (COM1), connected to a console hub.
//!
//! Threat: the guest controls every register access. An output byte costs the guest one VM exit, and the VMM
//! one lock and one byte of the hub's ring buffer. No access blocks.

#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;

use std::io;
use std::os::fd::AsRawFd as _;
use std::sync::{Arc, Mutex};

use event_manager::{EventOps, EventSubscriber, Events};
use serde::{Deserialize, Serialize};
use vm_device::DevicePio;
use vm_device::bus::{PioAddress, PioAddressOffset};
use vm_superio::Trigger;
use vm_superio::serial::{NoEvents, SerialState as Registers};
use vmm_sys_util::epoll::EventSet;
use vmm_sys_util::eventfd::EventFd;

use super::event_loop::lock;
use super::hub::{ConsoleHub, ConsoleHubWriter};
use crate::log::log_line;

/// Base I/O port of COM1.
pub const BASE_PORT: u16 = 0x3f8;
pub const PORT_COUNT: u16 = 8;
pub const IRQ: u32 = 4;

/// Offset of the data register.
const DATA: u8 = 0;
/// Offset of the modem control register.
const MODEM_CONTROL: u8 = 4;
const MODEM_CONTROL_LOOPBACK: u8 = 0x10;
/// Capacity of the receive FIFO.
const FIFO_BYTES: usize = 64;

/// The saved receive FIFO is longer than the device supports.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("the saved state of the serial port has {0} bytes in its FIFO; the limit is {FIFO_BYTES}")]
pub struct SerialStateError(usize);

/// Saved state of the serial port: the 16550 registers and the receive FIFO.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SerialState {
    baud_divisor_low: u8,
    baud_divisor_high: u8,
    interrupt_enable: u8,
    interrupt_identification: u8,
    line_control: u8,
    line_status: u8,
    modem_control: u8,
    modem_status: u8,
    scratch: u8,
    received: Vec<u8>,
}

#[derive(Debug, Clone)]
struct IrqTrigger(Arc<EventFd>);

impl Trigger for IrqTrigger {
    type E = io::Error;

    fn trigger(&self) -> io::Result<()> {
        self.0.write(1)
    }
}

type Uart = vm_superio::Serial<IrqTrigger, NoEvents, ConsoleHubWriter>;

/// The serial port. Handles register accesses on vCPU threads and serves console viewers on the device
/// thread.
pub struct Serial {
    uart: Mutex<Uart>,
    irqfd: IrqTrigger,
    hub: Arc<ConsoleHub>,
}

impl Serial {
    /// Creates a serial port that raises its interrupt through `irqfd`.
    pub fn new(irqfd: EventFd, hub: Arc<ConsoleHub>) -> Self {
        let irqfd = IrqTrigger(Arc::new(irqfd));
        let uart = vm_superio::Serial::new(irqfd.clone(), ConsoleHubWriter(Arc::clone(&hub)));
        Self {
            uart: Mutex::new(uart),
            irqfd,
            hub,
        }
    }

    /// Returns the hub that carries the port's input and output.
    pub fn hub(&self) -> &Arc<ConsoleHub> {
        &self.hub
    }

    /// Saves the port's state. All vCPUs must be paused.
    pub fn save(&self) -> SerialState {
        let Registers {
            baud_divisor_low,
            baud_divisor_high,
            interrupt_enable,
            interrupt_identification,
            line_control,
            line_status,
            modem_control,
            modem_status,
            scratch,
            in_buffer,
        } = lock(&self.uart).state();
        SerialState {
            baud_divisor_low,
            baud_divisor_high,
            interrupt_enable,
            interrupt_identification,
            line_control,
            line_status,
            modem_control,
            modem_status,
            scratch,
            received: in_buffer,
        }
    }

    /// Restores an untrusted saved state and raises any pending interrupt.
    pub fn restore(&self, state: &SerialState) -> Result<(), SerialStateError> {
        let registers = Registers {
            baud_divisor_low: state.baud_divisor_low,
            baud_divisor_high: state.baud_divisor_high,
            interrupt_enable: state.interrupt_enable,
            interrupt_identification: state.interrupt_identification,
            line_control: state.line_control,
            line_status: state.line_status,
            modem_control: state.modem_control,
            modem_status: state.modem_status,
            scratch: state.scratch,
            in_buffer: state.received.clone(),
        };
        let writer = ConsoleHubWriter(Arc::clone(&self.hub));
        let restored = Uart::from_state(&registers, self.irqfd.clone(), NoEvents, writer)
            .map_err(|_| SerialStateError(state.received.len()))?;
        *lock(&self.uart) = restored;
        Ok(())
    }

    /// Fills the receive FIFO with pending console input.
    fn refill_fifo(&self, uart: &mut Uart) {
        // In loopback mode the port receives only its own output, so console input stays in the hub.
        let loopback = uart.read(MODEM_CONTROL) & MODEM_CONTROL_LOOPBACK != 0;
        if loopback || !self.hub.has_input() {
            return;
        }
        let mut buffer = [0; FIFO_BYTES];
        let capacity = uart.fifo_capacity().min(buffer.len());
        let (free_space, _) = buffer.split_at_mut(capacity);
        let count = self.hub.read_input(free_space);
        let (input, _) = free_space.split_at(count);
        // The FIFO has space for these bytes. If raising the interrupt fails, it is already pending.
        let _raised = uart.enqueue_raw_bytes(input);
    }

    fn read(&self, register: u8) -> u8 {
        let mut uart = lock(&self.uart);
        let value = uart.read(register);
        // Refill only when the FIFO is empty, because each refill costs the guest an interrupt.
        if register == DATA && uart.fifo_capacity() == FIFO_BYTES {
            self.refill_fifo(&mut uart);
        }
        value
    }

    fn write(&self, register: u8, value: u8) {
        let mut uart = lock(&self.uart);
        // The hub accepts every byte. If raising the interrupt fails, it is already pending.
        let _raised = uart.write(register, value);
        if register == MODEM_CONTROL {
            self.refill_fifo(&mut uart);
        }
    }
}

impl DevicePio for Serial {
    fn pio_read(&self, _base: PioAddress, offset: PioAddressOffset, data: &mut [u8]) {
        match (u8::try_from(offset), data) {
            (Ok(register), [value]) => *value = self.read(register),
            // Registers are one byte wide. Wider reads behave like an unassigned port.
            (_, data) => data.fill(0xff),
        }
    }

    fn pio_write(&self, _base: PioAddress, offset: PioAddressOffset, data: &[u8]) {
        if let (Ok(register), [value]) = (u8::try_from(offset), data) {
            self.write(register, *value);
        }
    }
}

impl EventSubscriber for Serial {
    fn process(&self, _events: Events, _ops: &mut EventOps) {
        if self.hub.process_events() {
            self.refill_fifo(&mut lock(&self.uart));
        }
    }

    fn init(&self, ops: &mut EventOps) {
        if let Err(err) = ops.add(Events::new_raw(self.hub.as_raw_fd(), EventSet::IN)) {
            log_line(&format_args!(
                "serial port: cannot register with the event loop: {err}"
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::os::unix::net::UnixStream;

    use event_manager::{EventManager, SubscriberOps as _};
    use proptest::prelude::*;
    use vmm_sys_util::eventfd::EFD_NONBLOCK;

    use super::*;

    const BASE: PioAddress = PioAddress(BASE_PORT);
    const INTERRUPT_ENABLE: u16 = 1;
    const LINE_STATUS: u16 = 5;
    const DATA_READY: u8 = 1;

    struct SerialFixture {
        _dir: tempfile::TempDir,
        serial: Arc<Serial>,
        irqfd: EventFd,
        viewer: UnixStream,
        event_loop: EventManager<Arc<Serial>>,
    }

    fn setup() -> SerialFixture {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("serial");
        let hub = Arc::new(ConsoleHub::bind(&path).unwrap());
        let irqfd = EventFd::new(EFD_NONBLOCK).unwrap();
        let serial = Arc::new(Serial::new(irqfd.try_clone().unwrap(), hub));
        let mut event_loop = EventManager::new().unwrap();
        event_loop.add_subscriber(Arc::clone(&serial));
        let viewer = UnixStream::connect(path).unwrap();
        SerialFixture {
            _dir: dir,
            serial,
            irqfd,
            viewer,
            event_loop,
        }
    }

    impl SerialFixture {
        fn run_until_idle(&mut self) {
            while self.event_loop.run_with_timeout(50).unwrap() > 0 {}
        }

        fn read(&self, offset: u16) -> u8 {
            let mut data = [0];
            self.serial.pio_read(BASE, offset, &mut data);
            data[0]
        }

        fn write(&self, offset: u16, value: u8) {
            self.serial.pio_write(BASE, offset, &[value]);
        }
    }

    #[test]
    fn guest_output_reaches_viewer() {
        let mut fixture = setup();
        for byte in b"login: " {
            fixture.write(0, *byte);
        }
        fixture.run_until_idle();
        let mut output = [0; 7];
        io::Read::read_exact(&mut fixture.viewer, &mut output).unwrap();
        assert_eq!(&output, b"login: ");
    }

    #[test]
    fn input_larger_than_fifo_is_delivered_in_full() {
        let mut fixture = setup();
        fixture.write(INTERRUPT_ENABLE, 1);
        let input: Vec<u8> = (0..=250).cycle().take(1000).collect();
        fixture.viewer.write_all(&input).unwrap();
        fixture.run_until_idle();
        assert!(fixture.irqfd.read().is_ok(), "input should raise an interrupt");
        let mut read = Vec::new();
        while fixture.read(LINE_STATUS) & DATA_READY != 0 {
            read.push(fixture.read(0));
        }
        assert_eq!(read, input);
    }

    #[test]
    fn input_is_held_back_in_loopback_mode() {
        let mut fixture = setup();
        fixture.write(u16::from(MODEM_CONTROL), MODEM_CONTROL_LOOPBACK);
        fixture.viewer.write_all(b"x").unwrap();
        fixture.run_until_idle();
        assert_eq!(fixture.read(LINE_STATUS) & DATA_READY, 0);
        fixture.write(u16::from(MODEM_CONTROL), 0);
        assert_eq!(fixture.read(0), b'x');
    }

    #[test]
    fn wide_register_accesses_are_ignored() {
        let mut fixture = setup();
        let mut wide = [0; 4];
        fixture.serial.pio_read(BASE, 0, &mut wide);
        assert_eq!(wide, [0xff; 4]);
        fixture.serial.pio_write(BASE, 0, b"wide");
        fixture.run_until_idle();
        assert_eq!(fixture.serial.hub().stats().written_bytes, 0);
    }

    #[test]
    fn restore_keeps_registers_fifo_and_pending_interrupt() {
        let mut fixture = setup();
        fixture.write(INTERRUPT_ENABLE, 1);
        fixture.write(7, 0x5a);
        fixture.viewer.write_all(b"typed").unwrap();
        fixture.run_until_idle();
        let saved = postcard::to_stdvec(&fixture.serial.save()).unwrap();

        let other = self::setup();
        other
            .serial
            .restore(&postcard::from_bytes(&saved).unwrap())
            .unwrap();
        assert_eq!(other.serial.save(), fixture.serial.save());
        assert!(
            other.irqfd.read().is_ok(),
            "the pending interrupt should be raised again"
        );
        assert_eq!(other.read(7), 0x5a);
        assert_eq!(other.read(0), b't');
    }

    #[test]
    fn restore_rejects_oversized_fifo() {
        let fixture = setup();
        let mut state = fixture.serial.save();
        state.received = vec![0; FIFO_BYTES + 1];
        assert_eq!(
            fixture.serial.restore(&state),
            Err(SerialStateError(FIFO_BYTES + 1))
        );
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(200))]
        #[test]
        fn arbitrary_accesses_leave_restorable_state(accesses in prop::collection::vec((any::<bool>(), 0..16u16, any::<u8>()), 0..200)) {
            let mut fixture = setup();
            fixture.viewer.write_all(&[7; 300]).unwrap();
            fixture.serial.hub().process_events();
            for (write, register, value) in accesses {
                if write {
                    fixture.write(register, value);
                } else {
                    fixture.read(register);
                }
            }
            let state = fixture.serial.save();
            prop_assert!(state.received.len() <= FIFO_BYTES);
            prop_assert!(fixture.serial.restore(&state).is_ok());
        }
    }
}
