//! Tests of rate limits shared by multiple queue pairs.

use std::time::{Duration, Instant};

use super::guest::dispatch_event;
use super::multiqueue_fixture::{ACK_OK, MultiqueueFixture, record_set_queue};
use crate::config::{BucketConfig, RateLimits};
use crate::devices::virtio::VirtioDevice as _;
use crate::devices::virtio::net::VNET_HEADER_BYTES;
use crate::devices::virtio::net::device::POLLER_TOKEN;
use crate::devices::virtio::testing::GuestBuffer;

fn rate_limited_fixture(bytes: Option<BucketConfig>, operations: Option<BucketConfig>) -> MultiqueueFixture {
    let mut fixture = MultiqueueFixture::with_options(RateLimits { bytes, operations }, record_set_queue);
    fixture.start();
    assert_eq!(fixture.set_pairs(4), ACK_OK);
    fixture
}

/// Queues `count` frames on the TX queue of `pair` without a kick.
fn queue_frames(fixture: &mut MultiqueueFixture, pair: usize, count: usize, length: usize) {
    let bytes = u32::try_from(VNET_HEADER_BYTES + length).unwrap();
    for _ in 0..count {
        let address = fixture.driver.alloc(bytes);
        fixture
            .driver
            .add_chain(2 * pair + 1, &[GuestBuffer::readable(address, bytes)]);
    }
}

#[test]
fn rate_limit_is_shared_by_all_pairs() {
    let bucket = BucketConfig {
        per_second: 1,
        burst: 3,
    };
    let mut fixture = rate_limited_fixture(None, Some(bucket));
    for pair in 0..4 {
        queue_frames(&mut fixture, pair, 2, 60);
        fixture.network.queue_notify(2 * pair + 1);
        for _ in 0..2 {
            fixture.peers[pair].send(&[7; VNET_HEADER_BYTES + 60]).unwrap();
        }
    }
    fixture.network.source_ready(POLLER_TOKEN);
    assert_eq!(fixture.network.stats().sent.frames, 3);
    // A received frame is charged only before the next one is read, so each pair can be one frame ahead.
    let received = fixture.network.stats().received.frames;
    assert!((4..=7).contains(&received), "{received}");
}

/// Kicks all TX queues and dispatches events until `done` returns `true`. Returns the frames sent per pair.
fn transmit_until(fixture: &mut MultiqueueFixture, done: impl Fn(&[u64]) -> bool) -> Vec<u64> {
    for pair in 0..4 {
        fixture.network.queue_notify(2 * pair + 1);
    }
    let deadline = Instant::now() + Duration::from_secs(20);
    loop {
        let per_pair = fixture.network.stats().queue_pairs.per_pair;
        let sent: Vec<u64> = per_pair.iter().map(|pair| pair.sent.frames).collect();
        if done(&sent) {
            return sent;
        }
        assert!(Instant::now() < deadline, "{sent:?}");
        for pair in 0..4 {
            while fixture.sent(pair).is_some() {}
        }
        dispatch_event(&mut fixture.network);
    }
}

#[test]
fn throttled_pairs_share_tokens_fairly() {
    let bucket = BucketConfig {
        per_second: 200,
        burst: 1,
    };
    let mut fixture = rate_limited_fixture(None, Some(bucket));
    for pair in 0..4 {
        queue_frames(&mut fixture, pair, 15, 60);
    }
    let sent = transmit_until(&mut fixture, |sent| sent.iter().sum::<u64>() >= 24);
    assert!(sent.iter().all(|frames| (5..=7).contains(frames)), "{sent:?}");
}

#[test]
fn small_frames_do_not_starve_large_frames() {
    let bucket = BucketConfig {
        per_second: 50_000,
        burst: 1500,
    };
    let mut fixture = rate_limited_fixture(Some(bucket), None);
    queue_frames(&mut fixture, 0, 15, 1500);
    queue_frames(&mut fixture, 1, 15, 60);
    let sent = transmit_until(&mut fixture, |sent| sent[0] >= 4);
    assert!(
        sent[1] >= 2,
        "large frames must not starve small ones either: {sent:?}"
    );
}

#[test]
fn deactivated_waiter_does_not_block_other_pairs() {
    let bucket = BucketConfig {
        per_second: 100,
        burst: 1,
    };
    let mut fixture = rate_limited_fixture(None, Some(bucket));
    for pair in [3, 0] {
        queue_frames(&mut fixture, pair, 2, 60);
        fixture.network.queue_notify(2 * pair + 1);
    }
    assert_eq!(fixture.set_pairs(1), ACK_OK);
    let sent = transmit_until(&mut fixture, |sent| sent[0] == 2);
    assert!(sent[3] < 2, "{sent:?}");
}
