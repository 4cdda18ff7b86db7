//! Fuzz target for the MMIO transport, with a real device attached.

use std::sync::{Arc, Mutex};

use virtio_bindings::virtio_mmio as register;
use vm_device::DeviceMmio as _;
use vm_device::bus::MmioAddress;
use vmm_sys_util::eventfd::{EFD_NONBLOCK, EventFd};

use super::{MmioTransport, TransportState};
use crate::config::BalloonConfig;
use crate::devices::event_loop::lock;
use crate::devices::hub::ConsoleHub;
use crate::devices::virtio::balloon::Balloon;
use crate::devices::virtio::console::Console;
use crate::devices::virtio::entropy::Entropy;
use crate::devices::virtio::subscriber::SharedDevice;
use crate::devices::virtio::testing::{FuzzInput, MockDriver, fuzz_chain};

const BASE: MmioAddress = MmioAddress(0xd000_0000);
const QUEUE_SIZE: u16 = 64;
/// Number of queues of each device that [`new_transport`] can create.
const QUEUE_COUNTS: [usize; 3] = [1, 2, 4];
/// Status values of the initialization sequence, up to `DRIVER_OK`.
const STATUS_SEQUENCE: [u32; 4] = [1, 3, 11, 15];

/// Drives a device's registers and queues with fuzzer input, then restores its saved state, intact and
/// corrupted, into new devices.
pub fn fuzz(data: &[u8]) {
    let mut input = FuzzInput::new(data);
    let device_selector = input.byte();
    let mut driver = MockDriver::new(&vec![QUEUE_SIZE; QUEUE_COUNTS[usize::from(device_selector % 3)]]);
    let Some(transport) = new_transport(device_selector, &driver) else {
        return;
    };
    while !input.is_exhausted() {
        step(&mut input, &mut driver, &transport);
    }
    transport.pause();
    if let Ok(state) = transport.save() {
        let bytes = postcard::to_stdvec(&state).unwrap_or_default();
        try_restore(device_selector, &driver, &bytes);
        try_restore(device_selector, &driver, &corrupt(&bytes, data));
    }
    try_restore(device_selector, &driver, data);
}

fn step(input: &mut FuzzInput<'_>, driver: &mut MockDriver, transport: &MmioTransport) {
    match input.byte() % 8 {
        0 => {
            let (offset, value) = (input.number(2) % 0x1000, input.number(4));
            let width = usize::from(input.byte() % 9);
            let bytes = value.to_le_bytes();
            transport.mmio_write(BASE, offset, bytes.get(..width).unwrap_or_default());
        }
        1 => {
            let width = usize::from(input.byte() % 17);
            let mut bytes = [0; 16];
            transport.mmio_read(
                BASE,
                input.number(2) % 0x1000,
                bytes.get_mut(..width).unwrap_or_default(),
            );
        }
        2 => initialize_device(input, transport),
        3 | 4 => fuzz_chain(input, driver),
        5 => {
            let queue = usize::from(input.byte() % 8);
            lock(&**transport.device()).queue_notify(queue);
        }
        6 => {
            transport.pause();
            let _state = transport.save();
            transport.resume();
        }
        _ => transport.notify_config_change(),
    }
}

/// Runs the driver's initialization sequence, with faults chosen by the fuzzer.
fn initialize_device(input: &mut FuzzInput<'_>, transport: &MmioTransport) {
    let write = |offset: u32, value: u32| {
        transport.mmio_write(BASE, offset.into(), &value.to_le_bytes());
    };
    let faults = input.byte();
    write(register::VIRTIO_MMIO_STATUS, 0);
    write(register::VIRTIO_MMIO_STATUS, STATUS_SEQUENCE[0]);
    write(register::VIRTIO_MMIO_STATUS, STATUS_SEQUENCE[1]);
    for half in [0, 1] {
        write(register::VIRTIO_MMIO_DRIVER_FEATURES_SEL, half);
        let features = if faults & 1 == 0 {
            u64::MAX
        } else {
            input.number(4)
        };
        write(
            register::VIRTIO_MMIO_DRIVER_FEATURES,
            u32::try_from(features & 0xffff_ffff).unwrap_or(0),
        );
    }
    write(register::VIRTIO_MMIO_STATUS, STATUS_SEQUENCE[2]);
    for queue in 0..transport.queue_events().len() {
        write(register::VIRTIO_MMIO_QUEUE_SEL, u32::try_from(queue).unwrap_or(0));
        let size = if faults & 2 == 0 {
            QUEUE_SIZE.into()
        } else {
            input.number(2)
        };
        write(register::VIRTIO_MMIO_QUEUE_NUM, u32::try_from(size).unwrap_or(0));
        let registers = [
            (
                register::VIRTIO_MMIO_QUEUE_DESC_LOW,
                register::VIRTIO_MMIO_QUEUE_DESC_HIGH,
            ),
            (
                register::VIRTIO_MMIO_QUEUE_AVAIL_LOW,
                register::VIRTIO_MMIO_QUEUE_AVAIL_HIGH,
            ),
            (
                register::VIRTIO_MMIO_QUEUE_USED_LOW,
                register::VIRTIO_MMIO_QUEUE_USED_HIGH,
            ),
        ];
        for ((low, high), address) in registers.into_iter().zip(MockDriver::ring_addresses(queue)) {
            let address = if faults & 4 == 0 { address } else { input.number(5) };
            write(low, u32::try_from(address & 0xffff_ffff).unwrap_or(0));
            write(high, u32::try_from(address >> 32).unwrap_or(0));
        }
        let ready = faults & 8 == 0 || input.byte().is_multiple_of(2);
        write(register::VIRTIO_MMIO_QUEUE_READY, ready.into());
    }
    write(register::VIRTIO_MMIO_STATUS, STATUS_SEQUENCE[3]);
}

/// Restores `bytes` into a new device and exercises the device if it accepts them.
fn try_restore(device_selector: u8, driver: &MockDriver, bytes: &[u8]) {
    let Ok(state) = postcard::from_bytes::<TransportState>(bytes) else {
        return;
    };
    let Some(transport) = new_transport(device_selector, driver) else {
        return;
    };
    if transport.restore(&state).is_ok() {
        transport.resume();
        lock(&**transport.device()).queue_notify(0);
        transport.mmio_write(BASE, register::VIRTIO_MMIO_STATUS.into(), &[0; 4]);
    }
}

/// Returns `state` with up to four bytes overwritten. `changes` supplies (index, value) pairs.
fn corrupt(state: &[u8], changes: &[u8]) -> Vec<u8> {
    let mut corrupted = state.to_vec();
    for [index, value] in changes.as_chunks::<2>().0.iter().rev().take(4) {
        let length = corrupted.len().max(1);
        if let Some(byte) = corrupted.get_mut(usize::from(*index) % length) {
            *byte = *value;
        }
    }
    corrupted
}

fn new_transport(device_selector: u8, driver: &MockDriver) -> Option<MmioTransport> {
    let device: SharedDevice = match device_selector % 3 {
        0 => Arc::new(Mutex::new(Entropy::new().ok()?)),
        1 => {
            let hub = Arc::new(ConsoleHub::without_clients().ok()?);
            hub.inject_input(b"typed");
            Arc::new(Mutex::new(Console::new(hub)))
        }
        _ => Arc::new(Mutex::new(Balloon::new(&BalloonConfig::default(), 32).ok()?)),
    };
    let irqfd = EventFd::new(EFD_NONBLOCK).ok()?;
    MmioTransport::new(device, driver.memory().clone(), irqfd).ok()
}
