//! Adaptive batching: when the device thread yields, and how requests are handled when it does.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use vm_memory::{Bytes as _, GuestAddress};

use super::guest::*;
use crate::devices::virtio::VirtioDevice as _;
use crate::devices::virtio::block::adaptive_batching::{AdaptiveBatching, SchedulerHooks};
use crate::devices::virtio::testing::MockDriver;

const fn us(microseconds: u64) -> Duration {
    Duration::from_micros(microseconds)
}

/// Timing model of a guest's I/O workload.
#[derive(Clone, Copy)]
struct Workload {
    /// Duration of a pass with a single request.
    unbatched: Duration,
    /// Duration of a pass that yields, during which `added` more requests arrive.
    batched: Duration,
    added: u32,
    /// Time for which the guest is idle after each pass.
    idle: Duration,
}

/// Queue depth 16, from a vCPU that shares its CPU with the device thread.
const DEEP_QUEUE: Workload = Workload {
    unbatched: us(20),
    batched: us(80),
    added: 15,
    idle: us(0),
};

/// Runs the batching policy against a simulated clock.
struct Simulation {
    batching: AdaptiveBatching,
    now: Instant,
}

impl Simulation {
    fn new() -> Self {
        Self {
            batching: AdaptiveBatching::default(),
            now: Instant::now(),
        }
    }

    /// Simulates `passes` passes and returns how many of them yielded.
    fn count_yields(&mut self, workload: Workload, passes: u32) -> u32 {
        (0..passes)
            .filter(|_| {
                let yields = self.batching.start_pass(self.now, 1);
                if yields {
                    self.batching.record_added(workload.added);
                }
                self.now += workload.idle
                    + if yields {
                        workload.batched
                    } else {
                        workload.unbatched
                    };
                yields
            })
            .count()
            .try_into()
            .unwrap()
    }
}

#[test]
fn deep_queue_always_yields() {
    let mut simulation = Simulation::new();
    assert!(simulation.count_yields(DEEP_QUEUE, 100) > 50);
    assert_eq!(simulation.count_yields(DEEP_QUEUE, 100), 100);
}

#[test]
fn queue_depth_one_rarely_yields() {
    let single = Workload {
        added: 0,
        ..DEEP_QUEUE
    };
    assert!(Simulation::new().count_yields(single, 10_000) < 20);
}

#[test]
fn cpu_bound_guest_rarely_causes_yields() {
    let busy = Workload {
        batched: us(4_000),
        ..DEEP_QUEUE
    };
    assert!(Simulation::new().count_yields(busy, 10_000) < 20);
}

#[test]
fn batching_follows_workload_changes() {
    let mut simulation = Simulation::new();
    assert!(simulation.count_yields(DEEP_QUEUE, 200) > 100);
    let single = Workload {
        added: 0,
        ..DEEP_QUEUE
    };
    assert!(simulation.count_yields(single, 100) < 10);
    assert!(simulation.count_yields(DEEP_QUEUE, 2_000) > 500);
}

#[test]
fn idle_gaps_are_not_sampled() {
    let rare = Workload {
        idle: us(30_000),
        ..DEEP_QUEUE
    };
    assert_eq!(Simulation::new().count_yields(rare, 10_000), 0);
}

#[test]
fn yield_timeout_is_half_the_baseline_and_capped() {
    let mut simulation = Simulation::new();
    assert_eq!(simulation.batching.yield_timeout(), us(0));
    simulation.count_yields(DEEP_QUEUE, 3);
    assert_eq!(simulation.batching.yield_timeout(), us(10));
    let slow = Workload {
        unbatched: us(15_000),
        added: 0,
        ..DEEP_QUEUE
    };
    simulation.count_yields(slow, 1_000);
    assert_eq!(simulation.batching.yield_timeout(), us(500));
}

thread_local! {
    static ELAPSED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    static START: Instant = Instant::now();
}

/// Fake clock that advances by 10 µs on each call.
fn fake_now() -> Instant {
    ELAPSED.set(ELAPSED.get() + us(10));
    START.with(|start| *start + ELAPSED.get())
}

#[test]
fn request_completes_when_yield_adds_nothing() {
    let file = numbered_image(64);
    let mut guest = BlockGuest::new(open(&config(&file)));
    let yields = Arc::new(AtomicU32::new(0));
    let counter = Arc::clone(&yields);
    guest.disk.scheduler = SchedulerHooks {
        now: fake_now,
        yield_now: Box::new(move || {
            counter.fetch_add(1, Ordering::Relaxed);
        }),
    };
    for _ in 0..100 {
        assert_eq!(guest.run(IN, 3, &[], 512), (OK, 513, sector_data(3)));
    }
    // Probes happen after 16 requests, then after 32 more, and so on. With this clock each probe times out
    // after one yield.
    assert_eq!(yields.load(Ordering::Relaxed), 2);
}

#[test]
fn endless_submissions_are_limited_to_one_batch() {
    let file = numbered_image(64);
    let mut guest = BlockGuest::new(open(&config(&file)));
    let memory = guest.driver.memory().clone();
    let [_, available, _] = MockDriver::ring_addresses(0);
    let yields = Arc::new(AtomicU32::new(0));
    let counter = Arc::clone(&yields);
    guest.disk.scheduler = SchedulerHooks {
        now: fake_now,
        // Keep resubmitting one request that completes immediately and needs no slot.
        yield_now: Box::new(move || {
            counter.fetch_add(1, Ordering::Relaxed);
            let index = GuestAddress(available + 2);
            let published: u16 = memory.read_obj(index).unwrap();
            memory.write_obj(published.wrapping_add(1), index).unwrap();
        }),
    };
    guest.queue_request(0, GET_ID, 0, &[], 20);
    for published in 1..100 {
        guest.driver.set_available_index(0, published);
        guest.disk.queue_notify(0);
        let yields = yields.load(Ordering::Relaxed);
        if yields > 0 {
            // One batch is 256 requests.
            assert_eq!(yields, 256);
            return;
        }
    }
    panic!("the device thread never yielded");
}

#[test]
fn requests_added_during_yield_need_no_kick() {
    let file = numbered_image(64);
    let mut guest = BlockGuest::new(open(&config(&file)));
    let memory = guest.driver.memory().clone();
    let [_, available, _] = MockDriver::ring_addresses(0);
    let yields = Arc::new(AtomicU32::new(0));
    let counter = Arc::clone(&yields);
    guest.disk.scheduler = SchedulerHooks {
        now: fake_now,
        // The driver publishes one more request during each yield.
        yield_now: Box::new(move || {
            counter.fetch_add(1, Ordering::Relaxed);
            let index = GuestAddress(available + 2);
            let published: u16 = memory.read_obj(index).unwrap();
            memory.write_obj(published + 1, index).unwrap();
        }),
    };
    let mut next = guest.queue_request(0, IN, 3, &[], 512);
    for published in 1..100 {
        let after = guest.queue_request(0, IN, 3, &[], 512);
        guest.driver.set_available_index(0, published);
        guest.disk.queue_notify(0);
        let added = yields.load(Ordering::Relaxed);
        guest.wait_for(0, 1 + usize::try_from(added).unwrap());
        assert_eq!((guest.status(next), guest.data(next)), (OK, sector_data(3)));
        if added > 0 {
            assert_eq!((guest.status(after), guest.data(after)), (OK, sector_data(3)));
            return;
        }
        next = after;
    }
    panic!("the device thread never yielded");
}
