//! Tests for the balloon device.

use proptest::prelude::*;
use vm_memory::bitmap::Bitmap as _;
use vm_memory::{GuestMemoryBackend as _, GuestMemoryRegion as _};

use super::super::testing::{GuestBuffer, MockDriver};
use super::discard::PAGE_BYTES;
use super::*;

const STATS_QUEUE: usize = 2;
const REPORTING_QUEUE: usize = 3;
const ALL_FEATURES: u64 = FEATURE_STATS | FEATURE_DEFLATE_ON_OOM | FEATURE_POISON | FEATURE_REPORTING;
/// A page frame that the mock driver does not otherwise use.
const TEST_PFN: u32 = 16 << 8;
const PAGE_SIZE: u32 = 4096;

fn new_balloon() -> Balloon {
    Balloon::new(&BalloonConfig::default(), 32).unwrap()
}

fn active_balloon(features: u64) -> (MockDriver, Balloon) {
    let driver = MockDriver::new(&[QUEUE_SIZE; QUEUE_COUNT]);
    let mut balloon = new_balloon();
    balloon.activate(driver.activation(features)).unwrap();
    (driver, balloon)
}

fn page_address(page: u32) -> u64 {
    u64::from(page) * PAGE_BYTES
}

/// Fills `pages` with non-zero data so that a discard is detectable, then clears the dirty bitmap.
fn fill_pages(driver: &MockDriver, pages: std::ops::Range<u32>) {
    use vm_memory::{Bytes as _, GuestAddress};
    for page in pages {
        let bytes = [0xaa; PAGE_SIZE as usize];
        driver
            .memory()
            .write_slice(&bytes, GuestAddress(page_address(page)))
            .unwrap();
    }
    driver
        .memory()
        .iter()
        .for_each(|region| (**region).bitmap().reset_dirty());
}

fn is_zero(driver: &MockDriver, page: u32) -> bool {
    driver
        .read_bytes(page_address(page), PAGE_SIZE as usize)
        .iter()
        .all(|byte| *byte == 0)
}

fn is_dirty(driver: &MockDriver, page: u32) -> bool {
    let region = driver.memory().iter().next().unwrap();
    region
        .bitmap()
        .dirty_at(usize::try_from(page_address(page)).unwrap())
}

fn allocated_bytes(driver: &MockDriver) -> u64 {
    use std::os::unix::fs::MetadataExt as _;
    let region = driver.memory().iter().next().unwrap();
    region.file_offset().unwrap().file().metadata().unwrap().blocks() * 512
}

fn inflate_pages(driver: &mut MockDriver, balloon: &mut Balloon, pages: &[u32]) {
    let bytes: Vec<u8> = pages.iter().flat_map(|page| page.to_le_bytes()).collect();
    let buffer = driver.alloc_with(&bytes);
    driver.add_chain(
        INFLATE_QUEUE,
        &[GuestBuffer::readable(buffer, u32::try_from(bytes.len()).unwrap())],
    );
    balloon.queue_notify(INFLATE_QUEUE);
}

#[test]
fn inflated_pages_are_zeroed_and_marked_dirty() {
    let (mut driver, mut balloon) = active_balloon(ALL_FEATURES);
    fill_pages(&driver, TEST_PFN..TEST_PFN + 8);
    // Unsorted, as they come from a page allocator, and with one duplicate.
    inflate_pages(
        &mut driver,
        &mut balloon,
        &[
            TEST_PFN + 3,
            TEST_PFN + 1,
            TEST_PFN + 2,
            TEST_PFN + 2,
            TEST_PFN + 6,
        ],
    );
    assert_eq!(driver.take_used(INFLATE_QUEUE).len(), 1);
    for page in TEST_PFN..TEST_PFN + 8 {
        let discarded = [TEST_PFN + 1, TEST_PFN + 2, TEST_PFN + 3, TEST_PFN + 6].contains(&page);
        assert_eq!(is_zero(&driver, page), discarded, "{}", page - TEST_PFN);
        assert_eq!(is_dirty(&driver, page), discarded, "{}", page - TEST_PFN);
    }
    assert_eq!(balloon.stats().discarded_bytes, 4 * PAGE_BYTES);
}

#[test]
fn inflation_frees_host_memory() {
    let (mut driver, mut balloon) = active_balloon(ALL_FEATURES);
    fill_pages(&driver, TEST_PFN..TEST_PFN + 8);
    // Fault in the ring pages before measuring.
    inflate_pages(&mut driver, &mut balloon, &[TEST_PFN]);
    let before = allocated_bytes(&driver);
    inflate_pages(
        &mut driver,
        &mut balloon,
        &[TEST_PFN + 2, TEST_PFN + 1, TEST_PFN + 5],
    );
    assert_eq!(before - allocated_bytes(&driver), 3 * PAGE_BYTES);
}

#[test]
fn ranges_discarded_per_batch_are_bounded() {
    const CHAINS: usize = 16;
    let (mut driver, mut balloon) = active_balloon(ALL_FEATURES);
    fill_pages(&driver, TEST_PFN..TEST_PFN + 1);
    // No two pages are adjacent, so each needs its own system call.
    let pfn_bytes: Vec<u8> = (0..1024_u32)
        .flat_map(|at| (TEST_PFN + 2 * at).to_le_bytes())
        .collect();
    let at = driver.alloc_with(&pfn_bytes);
    for _ in 0..CHAINS {
        driver.add_chain(
            INFLATE_QUEUE,
            &[GuestBuffer::readable(at, u32::try_from(pfn_bytes.len()).unwrap())],
        );
    }
    balloon.queue_notify(INFLATE_QUEUE);
    let mut used = driver.take_used(INFLATE_QUEUE).len();
    assert!(used > 0 && used < CHAINS / 2, "{used}");
    while used < CHAINS {
        balloon.queue_notify(INFLATE_QUEUE);
        let more = driver.take_used(INFLATE_QUEUE).len();
        assert!(more > 0, "{used}");
        used += more;
    }
}

#[test]
fn pfns_outside_memory_are_ignored() {
    let (mut driver, mut balloon) = active_balloon(ALL_FEATURES);
    fill_pages(&driver, TEST_PFN..TEST_PFN + 1);
    inflate_pages(
        &mut driver,
        &mut balloon,
        &[u32::MAX, TEST_PFN, 32 << 8, (32 << 8) + 1, 0x000f_ffff],
    );
    assert!(is_zero(&driver, TEST_PFN));
    assert_eq!(balloon.stats().discarded_bytes, PAGE_BYTES);
}

#[test]
fn reports_at_end_of_address_space_are_ignored() {
    let (mut driver, mut balloon) = active_balloon(ALL_FEATURES);
    fill_pages(&driver, TEST_PFN..TEST_PFN + 1);
    let last = u64::MAX - 2;
    driver.add_chain(
        REPORTING_QUEUE,
        &[GuestBuffer::writable(last, 2), GuestBuffer::writable(last, 3)],
    );
    balloon.queue_notify(REPORTING_QUEUE);
    assert_eq!(driver.take_used(REPORTING_QUEUE).len(), 1);
    assert!(!is_zero(&driver, TEST_PFN));
    assert_eq!(balloon.stats().discarded_bytes, 0);
}

#[test]
fn pfns_per_chain_are_bounded() {
    let (mut driver, mut balloon) = active_balloon(ALL_FEATURES);
    let last = TEST_PFN + u32::try_from(CHAIN_PFNS_MAX).unwrap();
    fill_pages(&driver, last - 1..last + 1);
    let pages: Vec<u32> = (TEST_PFN..=last).collect();
    inflate_pages(&mut driver, &mut balloon, &pages);
    assert!(is_zero(&driver, last - 1));
    assert!(!is_zero(&driver, last));
}

#[test]
fn reported_pages_are_discarded_immediately() {
    let (mut driver, mut balloon) = active_balloon(ALL_FEATURES);
    fill_pages(&driver, TEST_PFN..TEST_PFN + 4);
    // The range covers two complete pages and parts of two more, which must be kept.
    let start = page_address(TEST_PFN) + 100;
    let head = driver.add_chain(REPORTING_QUEUE, &[GuestBuffer::writable(start, 3 * PAGE_SIZE)]);
    balloon.queue_notify(REPORTING_QUEUE);
    assert_eq!(driver.take_used(REPORTING_QUEUE), [(head, 0)]);
    let discarded: Vec<bool> = (TEST_PFN..TEST_PFN + 4)
        .map(|page| is_zero(&driver, page))
        .collect();
    assert_eq!(discarded, [false, true, true, false]);
}

#[test]
fn oversized_reports_are_capped_and_yield_between_chains() {
    const MEMORY_BYTES: u64 = 32 << 20;
    let (mut driver, mut balloon) = active_balloon(ALL_FEATURES);
    // Every buffer is the upper half of memory, so each chain describes 64 times the guest's memory.
    let buffers = vec![GuestBuffer::writable(page_address(TEST_PFN), 16 << 20); 128];
    let heads: Vec<u16> = (0..3)
        .map(|_| driver.add_indirect_chain(REPORTING_QUEUE, &buffers))
        .collect();
    for (batch, head) in (1..).zip(heads) {
        balloon.queue_notify(REPORTING_QUEUE);
        assert_eq!(driver.take_used(REPORTING_QUEUE), [(head, 0)], "batch {batch}");
        assert_eq!(balloon.stats().discarded_bytes, batch * MEMORY_BYTES);
        assert!(
            driver.take_kick(REPORTING_QUEUE),
            "batch {batch}: the remaining chains should be rescheduled"
        );
    }
    balloon.queue_notify(REPORTING_QUEUE);
    assert!(!driver.take_kick(REPORTING_QUEUE));
}

#[test]
fn poisoned_free_pages_are_not_discarded() {
    let (mut driver, mut balloon) = active_balloon(ALL_FEATURES);
    balloon.write_config(CONFIG_POISON, &0xaaaa_aaaa_u32.to_le_bytes());
    fill_pages(&driver, TEST_PFN..TEST_PFN + 1);
    driver.add_chain(
        REPORTING_QUEUE,
        &[GuestBuffer::writable(page_address(TEST_PFN), PAGE_SIZE)],
    );
    balloon.queue_notify(REPORTING_QUEUE);
    assert_eq!(driver.take_used(REPORTING_QUEUE).len(), 1);
    assert!(!is_zero(&driver, TEST_PFN));
}

#[test]
fn queue_numbering_skips_unnegotiated_features() {
    let (mut driver, mut balloon) = active_balloon(FEATURE_REPORTING);
    fill_pages(&driver, TEST_PFN..TEST_PFN + 1);
    driver.add_chain(
        STATS_QUEUE,
        &[GuestBuffer::writable(page_address(TEST_PFN), PAGE_SIZE)],
    );
    balloon.queue_notify(STATS_QUEUE);
    assert!(is_zero(&driver, TEST_PFN));
}

#[test]
fn stats_buffer_is_parsed_and_returned_on_request() {
    let (mut driver, mut balloon) = active_balloon(ALL_FEATURES);
    let mut bytes = Vec::new();
    for (tag, value) in [(4_u16, 1000_u64), (5, 2000), (999, 7)] {
        bytes.extend(tag.to_le_bytes());
        bytes.extend(value.to_le_bytes());
    }
    let buffer = driver.alloc_with(&bytes);
    let head = driver.add_chain(
        STATS_QUEUE,
        &[GuestBuffer::readable(buffer, u32::try_from(bytes.len()).unwrap())],
    );
    balloon.queue_notify(STATS_QUEUE);
    let stats = balloon.stats();
    assert_eq!(
        stats.guest,
        BTreeMap::from([("free_bytes", 1000), ("total_bytes", 2000)])
    );
    assert_eq!(stats.stats_updates, 1);
    assert!(
        driver.take_used(STATS_QUEUE).is_empty(),
        "the buffer should stay in the ring until the next request"
    );

    balloon.request_stats();
    assert_eq!(driver.take_used(STATS_QUEUE), [(head, 0)]);
    assert_eq!(driver.take_interrupts(), 1);
    balloon.request_stats();
    assert!(
        driver.take_used(STATS_QUEUE).is_empty(),
        "the previous request is still outstanding"
    );
}

#[test]
fn target_must_be_below_memory_size() {
    let mut balloon = new_balloon();
    assert!(balloon.set_target_mib(32).is_err());
    balloon.set_target_mib(31).unwrap();
    let mut config = [0xff; 20];
    balloon.read_config(0, &mut config[..16]);
    assert_eq!(config[..8], [0, 31, 0, 0, 0, 0, 0, 0]);
    balloon.write_config(CONFIG_ACTUAL, &512_u32.to_le_bytes());
    balloon.write_config(0, &[0xff; 4]);
    balloon.write_config(CONFIG_ACTUAL, &[1, 2]);
    assert_eq!((balloon.target_mib(), balloon.actual_mib()), (31, 2));
}

#[test]
fn state_round_trips_and_invalid_state_is_rejected() {
    let mut balloon = new_balloon();
    balloon.set_target_mib(10).unwrap();
    balloon.write_config(CONFIG_ACTUAL, &512_u32.to_le_bytes());
    let state = balloon.save().unwrap();
    let mut other = self::new_balloon();
    other.restore(&state).unwrap();
    assert_eq!(other.config_space, balloon.config_space);

    let mut longer = state.clone();
    longer.push(0);
    assert!(other.restore(&longer).is_err());
    assert!(other.restore(&[]).is_err());
    let mut small = Balloon::new(&BalloonConfig::default(), 8).unwrap();
    assert!(small.restore(&state).is_err());
}

#[test]
fn inflation_waits_until_resume() {
    let (mut driver, mut balloon) = active_balloon(ALL_FEATURES);
    fill_pages(&driver, TEST_PFN..TEST_PFN + 1);
    balloon.pause();
    inflate_pages(&mut driver, &mut balloon, &[TEST_PFN]);
    assert!(driver.take_used(INFLATE_QUEUE).is_empty() && !is_zero(&driver, TEST_PFN));
    balloon.resume();
    assert!(is_zero(&driver, TEST_PFN));
}

#[test]
fn reset_clears_actual_size_and_keeps_target() {
    let (mut driver, mut balloon) = active_balloon(ALL_FEATURES);
    balloon.set_target_mib(10).unwrap();
    balloon.write_config(CONFIG_ACTUAL, &512_u32.to_le_bytes());
    balloon.reset();
    assert_eq!((balloon.target_mib(), balloon.actual_mib()), (10, 0));
    fill_pages(&driver, TEST_PFN..TEST_PFN + 1);
    inflate_pages(&mut driver, &mut balloon, &[TEST_PFN]);
    assert!(!is_zero(&driver, TEST_PFN));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]
    #[test]
    fn survives_arbitrary_driver_input(data in prop::collection::vec(any::<u8>(), 0..600)) {
        super::fuzz::fuzz(&data);
    }
}
