//! Tests for the entropy device.

use proptest::prelude::*;

use super::super::testing::{GuestBuffer, MockDriver};
use super::*;

fn active_device() -> (MockDriver, Entropy) {
    let driver = MockDriver::new(&[QUEUE_SIZE]);
    let mut entropy = Entropy::new().unwrap();
    entropy.activate(driver.activation(0)).unwrap();
    (driver, entropy)
}

/// Returns the length of each request completed since the last call.
fn used_lengths(driver: &mut MockDriver) -> Vec<u32> {
    driver.take_used(0).iter().map(|(_, length)| *length).collect()
}

#[test]
fn requests_are_filled_with_distinct_data() {
    let (mut driver, mut entropy) = active_device();
    let buffers = [driver.alloc(64), driver.alloc(64)];
    for buffer in buffers {
        driver.add_chain(
            0,
            &[
                GuestBuffer::writable(buffer, 40),
                GuestBuffer::writable(buffer + 40, 24),
            ],
        );
    }
    entropy.queue_notify(0);
    assert_eq!(used_lengths(&mut driver), [64, 64]);
    let [first, second] = buffers.map(|buffer| driver.read_bytes(buffer, 64));
    assert_ne!(first, second);
    assert_ne!(first, [0; 64]);
    assert_eq!(entropy.delivered_bytes(), 128);
}

#[test]
fn request_size_is_capped() {
    let (mut driver, mut entropy) = active_device();
    let buffer = driver.alloc(1 << 20);
    driver.add_chain(0, &[GuestBuffer::writable(buffer, 1 << 20)]);
    entropy.queue_notify(0);
    assert_eq!(driver.take_used(0)[0].1, 64 << 10);
    assert_eq!(driver.read_bytes(buffer + (64 << 10), 1024), [0; 1024]);
}

#[test]
fn throttled_requests_resume_on_timer() {
    let (mut driver, mut entropy) = active_device();
    let buffer = driver.alloc(64 << 10);
    for _ in 0..32 {
        driver.add_chain(0, &[GuestBuffer::writable(buffer, 64 << 10)]);
    }
    entropy.queue_notify(0);
    let served = driver.take_used(0).len();
    assert!(
        (16..32).contains(&served),
        "expected about one burst of requests, got {served}"
    );

    let source = entropy.sources()[0];
    let epoll = vmm_sys_util::epoll::Epoll::new().unwrap();
    let event = vmm_sys_util::epoll::EpollEvent::new(vmm_sys_util::epoll::EventSet::IN, 0);
    epoll
        .ctl(vmm_sys_util::epoll::ControlOperation::Add, source.fd, event)
        .unwrap();
    assert_eq!(epoll.wait(10_000, &mut [event]).unwrap(), 1);
    entropy.source_ready(source.token);
    assert!(
        !driver.take_used(0).is_empty(),
        "requests should resume once the bucket refills"
    );
}

#[test]
fn invalid_or_read_only_buffers_get_no_data() {
    let (mut driver, mut entropy) = active_device();
    driver.add_chain(0, &[GuestBuffer::writable(1 << 40, 64)]);
    driver.add_chain(0, &[GuestBuffer::readable(0, 64)]);
    entropy.queue_notify(0);
    assert_eq!(used_lengths(&mut driver), [0, 0]);
}

#[test]
fn request_made_while_paused_completes_after_restore() {
    let (mut driver, mut entropy) = active_device();
    entropy.pause();
    let buffer = driver.alloc(16);
    driver.add_chain(0, &[GuestBuffer::writable(buffer, 16)]);
    entropy.queue_notify(0);
    assert!(driver.take_used(0).is_empty());

    let state = entropy.save().unwrap();
    let mut other = Entropy::new().unwrap();
    other.restore(&state).unwrap();
    assert!(other.restore(&[1]).is_err());
    other.activate(driver.activation(0)).unwrap();
    assert_eq!(driver.take_used(0).len(), 1);
}

#[test]
fn queue_is_ignored_after_reset() {
    let (mut driver, mut entropy) = active_device();
    entropy.reset();
    let buffer = driver.alloc(16);
    driver.add_chain(0, &[GuestBuffer::writable(buffer, 16)]);
    entropy.queue_notify(0);
    assert!(driver.take_used(0).is_empty());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]
    #[test]
    fn survives_arbitrary_driver_input(data in prop::collection::vec(any::<u8>(), 0..600)) {
        super::fuzz::fuzz(&data);
    }
}
