//! Tests for the MMIO transport.

use super::*;
use crate::devices::virtio::entropy::Entropy;
use crate::devices::virtio::testing::{GuestBuffer, MockDriver};

const BASE: MmioAddress = MmioAddress(0xd000_0000);
const QUEUE_SIZE: u16 = 64;
const STATUS_READY: u32 = VIRTIO_CONFIG_S_ACKNOWLEDGE
    | VIRTIO_CONFIG_S_DRIVER
    | VIRTIO_CONFIG_S_FEATURES_OK
    | VIRTIO_CONFIG_S_DRIVER_OK;

fn new_transport(driver: &MockDriver) -> MmioTransport {
    let device = Arc::new(Mutex::new(Entropy::new().unwrap()));
    let irqfd = EventFd::new(EFD_NONBLOCK).unwrap();
    MmioTransport::new(device, driver.memory().clone(), irqfd).unwrap()
}

fn read(transport: &MmioTransport, offset: u32) -> u32 {
    let mut bytes = [0; 4];
    transport.mmio_read(BASE, offset.into(), &mut bytes);
    u32::from_le_bytes(bytes)
}

fn write(transport: &MmioTransport, offset: u32, value: u32) {
    transport.mmio_write(BASE, offset.into(), &value.to_le_bytes());
}

/// Runs the driver's initialization sequence, with the descriptor table at `descriptors`.
fn initialize_device(transport: &MmioTransport, descriptors: u64) {
    let [_, available, used] = MockDriver::ring_addresses(0);
    write(transport, register::VIRTIO_MMIO_STATUS, 0);
    write(transport, register::VIRTIO_MMIO_STATUS, 3);
    write(transport, register::VIRTIO_MMIO_DRIVER_FEATURES_SEL, 1);
    write(transport, register::VIRTIO_MMIO_DRIVER_FEATURES, 1);
    write(transport, register::VIRTIO_MMIO_STATUS, 11);
    write(transport, register::VIRTIO_MMIO_QUEUE_NUM, QUEUE_SIZE.into());
    let low = |address: u64| u32::try_from(address & u64::from(u32::MAX)).unwrap();
    let high = |address: u64| u32::try_from(address >> 32).unwrap();
    write(transport, register::VIRTIO_MMIO_QUEUE_DESC_LOW, low(descriptors));
    write(
        transport,
        register::VIRTIO_MMIO_QUEUE_DESC_HIGH,
        high(descriptors),
    );
    write(transport, register::VIRTIO_MMIO_QUEUE_AVAIL_LOW, low(available));
    write(transport, register::VIRTIO_MMIO_QUEUE_USED_LOW, low(used));
    write(transport, register::VIRTIO_MMIO_QUEUE_READY, 1);
    write(transport, register::VIRTIO_MMIO_STATUS, STATUS_READY);
}

/// Submits one request and returns the number of requests completed.
fn request_entropy(driver: &mut MockDriver, transport: &MmioTransport) -> usize {
    let buffer = driver.alloc(16);
    driver.add_chain(0, &[GuestBuffer::writable(buffer, 16)]);
    lock(&**transport.device()).queue_notify(0);
    driver.take_used(0).len()
}

#[test]
fn initialized_device_serves_requests() {
    let mut driver = MockDriver::new(&[QUEUE_SIZE]);
    let transport = new_transport(&driver);
    assert_eq!(read(&transport, register::VIRTIO_MMIO_MAGIC_VALUE), MAGIC);
    initialize_device(&transport, MockDriver::ring_addresses(0)[0]);
    assert_eq!(read(&transport, register::VIRTIO_MMIO_STATUS), STATUS_READY);
    assert_eq!(request_entropy(&mut driver, &transport), 1);
}

#[test]
fn queue_outside_memory_requires_device_reset() {
    let mut driver = MockDriver::new(&[QUEUE_SIZE]);
    let transport = new_transport(&driver);
    for address in [1 << 40, u64::MAX - 15, 0xa_0000_0000] {
        initialize_device(&transport, address);
        let needs_reset = STATUS_READY | VIRTIO_CONFIG_S_NEEDS_RESET;
        assert_eq!(read(&transport, register::VIRTIO_MMIO_STATUS), needs_reset);
        assert_eq!(request_entropy(&mut driver, &transport), 0);
        driver.reset();
    }
    initialize_device(&transport, MockDriver::ring_addresses(0)[0]);
    assert_eq!(request_entropy(&mut driver, &transport), 1);
}

#[test]
fn invalid_queue_size_or_index_is_ignored() {
    let driver = MockDriver::new(&[QUEUE_SIZE]);
    let transport = new_transport(&driver);
    write(&transport, register::VIRTIO_MMIO_STATUS, 3);
    write(&transport, register::VIRTIO_MMIO_DRIVER_FEATURES_SEL, 1);
    write(&transport, register::VIRTIO_MMIO_DRIVER_FEATURES, 1);
    write(&transport, register::VIRTIO_MMIO_STATUS, 11);
    for size in [0, 3, 65535, 65536, u32::MAX] {
        write(&transport, register::VIRTIO_MMIO_QUEUE_NUM, size);
        assert_eq!(lock(&transport.registers).queues[0].size(), QUEUE_SIZE, "{size}");
    }
    write(&transport, register::VIRTIO_MMIO_QUEUE_SEL, u32::MAX);
    assert_eq!(read(&transport, register::VIRTIO_MMIO_QUEUE_NUM_MAX), 0);
    write(&transport, register::VIRTIO_MMIO_QUEUE_READY, 1);
    assert!(!lock(&transport.registers).queues[0].ready());
}

#[test]
fn restored_device_continues_serving() {
    let mut driver = MockDriver::new(&[QUEUE_SIZE]);
    let first = new_transport(&driver);
    initialize_device(&first, MockDriver::ring_addresses(0)[0]);
    assert_eq!(request_entropy(&mut driver, &first), 1);
    first.pause();
    let state = first.save().unwrap();

    let second = new_transport(&driver);
    second.restore(&state).unwrap();
    second.resume();
    assert_eq!(request_entropy(&mut driver, &second), 1);
}

#[test]
fn restore_accepts_fewer_queues_but_not_more() {
    let driver = MockDriver::new(&[QUEUE_SIZE]);
    let first = new_transport(&driver);
    initialize_device(&first, MockDriver::ring_addresses(0)[0]);
    first.pause();
    let mut state = first.save().unwrap();
    state.queues.clear();
    let second = new_transport(&driver);
    second.restore(&state).unwrap();
    assert!(!lock(&second.registers).queues[0].ready());

    let mut state = first.save().unwrap();
    state.queues.push(state.queues[0].clone());
    let message = new_transport(&driver).restore(&state).unwrap_err().to_string();
    assert!(
        message.contains("has more queues than this device supports"),
        "{message}"
    );
}

#[test]
fn needs_reset_status_survives_restore() {
    let driver = MockDriver::new(&[QUEUE_SIZE]);
    let first = new_transport(&driver);
    initialize_device(&first, 1 << 40);
    first.pause();
    let state = first.save().unwrap();

    let second = new_transport(&driver);
    second.restore(&state).unwrap();
    second.resume();
    let status = read(&second, register::VIRTIO_MMIO_STATUS);
    assert_eq!(status, STATUS_READY | VIRTIO_CONFIG_S_NEEDS_RESET);
    initialize_device(&second, MockDriver::ring_addresses(0)[0]);
    assert_eq!(read(&second, register::VIRTIO_MMIO_STATUS), STATUS_READY);
}

#[test]
fn any_register_access_marks_device_accessed_permanently() {
    let driver = MockDriver::new(&[QUEUE_SIZE]);
    let (read_only, written) = (new_transport(&driver), new_transport(&driver));
    assert!(!written.was_accessed() && !written.save().unwrap().has_driver());
    read(&read_only, register::VIRTIO_MMIO_CONFIG);
    assert!(read_only.was_accessed());
    write(&written, register::VIRTIO_MMIO_STATUS, 1);
    assert!(written.save().unwrap().has_driver());
    write(&written, register::VIRTIO_MMIO_STATUS, 0);
    assert!(written.was_accessed());
}
