//! Chaos test for an office: two servers with a direct cable, and a NAS that votes. One instance has a synchronous
//! replica, and one is on shared storage. That is a directory, which no fault of the NAS affects.

use std::time::Duration;

use api::WitnessState;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use support::{TestHost, run};

use super::faults::Fault;
use super::writes::{WriteStats, count_writes, wait_until_healthy};
use crate::ledger::{LedgerPool, OWNER, REPLICA};
use crate::witness_container::Nas;

const LAN: &str = "to-switch";
/// With this prefix, a fault that cuts a server off cuts the cable too.
const CABLE: &str = "to-peer";
const OUTAGES_PER_SCHEDULE: usize = 2;
/// Well within a lease, just beyond it, or long enough for a failover.
const DURATIONS_S: [u64; 3] = [3, 14, 30];

#[derive(Debug, Clone, Copy)]
enum Outage {
    Server(usize, Fault),
    Link(usize, &'static str),
    NasPower,
    NasLink,
}

const OUTAGES: [Outage; 9] = [
    Outage::Server(OWNER, Fault::PowerLoss),
    Outage::Server(OWNER, Fault::Partitioned),
    Outage::Server(REPLICA, Fault::PowerLoss),
    Outage::Server(REPLICA, Fault::Partitioned),
    Outage::Link(OWNER, LAN),
    Outage::Link(REPLICA, LAN),
    Outage::Link(OWNER, CABLE),
    Outage::NasPower,
    Outage::NasLink,
];

fn ip(host: &TestHost, line: &str) {
    run(host.command("ip").args(line.split(' '))).expect("the link is changed");
}

async fn suffer(
    pool: &mut LedgerPool<2>,
    (nas, compose): (&mut Nas, &str),
    outage: Outage,
    duration: Duration,
) {
    let cut = async |host: &TestHost, link: &str| {
        ip(host, &format!("link set {link} down"));
        tokio::time::sleep(duration).await;
        ip(host, &format!("link set {link} up"));
    };

    match outage {
        Outage::Server(host, fault) => {
            fault.inject(&mut pool.hosts[host]);
            tokio::time::sleep(duration).await;
            fault.clear(&mut pool.hosts[host], None);
        }
        Outage::Link(host, link) => cut(&pool.hosts[host].netns, link).await,
        Outage::NasLink => cut(&nas.netns, LAN).await,
        Outage::NasPower => {
            nas.stop("KILL");
            tokio::time::sleep(duration).await;
            nas.start(compose, "first");
        }
    }
}

/// Returns whether an instance failed over, and the number of lost writes.
async fn run_schedule(seed: u64) -> (bool, usize) {
    let (mut pool, mut nas, compose) = Box::pin(LedgerPool::start_office()).await;
    let [owner, replica] = pool.hosts.each_ref().map(|host| &host.netns);
    let cable = owner.add_veth_pair(CABLE, replica, CABLE);
    cable.expect("the cable is plugged in");
    ip(owner, &format!("address add 198.19.8.1/30 dev {CABLE}"));
    ip(replica, &format!("address add 198.19.8.2/30 dev {CABLE}"));

    let (shared, _storage, _) = pool.create_shared_ledger("shared").await;
    let mirrored = pool.create_synchronous_ledger("mirrored", 1).await;

    // The second outage may come before the pool has recovered from the first.
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    for _ in 0..OUTAGES_PER_SCHEDULE {
        let outage = *OUTAGES.choose(&mut rng).expect("an outage exists");
        let duration = Duration::from_secs(*DURATIONS_S.choose(&mut rng).expect("a duration exists"));
        let pause = Duration::from_millis(rng.random_range(0..10_000));
        eprintln!("seed {seed}: after {pause:?}, {outage:?} for {duration:?}");

        tokio::time::sleep(pause).await;
        suffer(&mut pool, (&mut nas, &compose), outage, duration).await;
    }

    nas.wait_for_state(&pool.hosts[OWNER], WitnessState::Voting).await;
    let (mut has_failed_over, mut lost_writes) = (false, 0);
    for ledger in [shared, mirrored] {
        let host = wait_until_healthy(&pool, ledger, seed).await;
        let lost = pool.lost_records(host, ledger).await;
        if !lost.is_empty() {
            eprintln!("{}\nseed {seed}: host {host} lacks {lost:?}", pool.logs());
        }

        has_failed_over |= host != OWNER;
        lost_writes += lost.len();
    }
    (has_failed_over, lost_writes)
}

/// Runs `SEEDS` schedules, by default `default_seeds`.
pub fn run_schedules(default_seeds: u64) -> WriteStats {
    count_writes(default_seeds, run_schedule)
}

#[cfg(test)]
mod long {
    #[test]
    fn office_loses_no_acknowledged_write() {
        if crate::witness_container::lacks_container_tools() {
            return;
        }

        let stats = super::run_schedules(3);
        assert!(
            stats.lost_writes == 0 && stats.failed_seeds.is_empty(),
            "{stats:?}"
        );
    }
}
