//! Two servers on a LAN with a direct cable between them, and a third voting host that has only the LAN.

use std::time::{Duration, Instant};

use api::{PeerLink, PeerState, Problem};
use planner::ha::FAILOVER_DELAY;
use support::{run, wait_until_async};

use crate::ledger::{BURST_RECORDS, Ledger, LedgerPool, OWNER, REPLICA, WITNESS};
use crate::sync_replication::assert_stays_in_sync;

const LAN: &str = "to-switch";
const CABLE: &str = "cable";
/// Longer than the interval of a host's periodic health check.
const ALERT_TIMEOUT: Duration = Duration::from_secs(90);
/// Each record of a ledger fills at least one sector.
const SECTOR_BYTES: u64 = 512;

fn shell(pool: &LedgerPool, host: usize, script: &str) -> String {
    run(pool.hosts[host].netns.command("sh").args(["-ec", script])).expect("the script succeeds")
}

/// Drops what the owner receives on an interface. The carrier stays up, and the other direction works.
fn cut(pool: &LedgerPool, interface: &str) {
    let chain =
        format!("chain input {{ type filter hook input priority -10; iifname \"{interface}\" drop; }}");
    shell(pool, OWNER, &format!("nft 'table inet cut {{ {chain}; }}'"));
}

fn repair(pool: &LedgerPool) {
    shell(pool, OWNER, "nft delete table inet cut");
}

fn sent_bytes(pool: &LedgerPool, interface: &str) -> u64 {
    let counter = shell(
        pool,
        OWNER,
        &format!("cat /sys/class/net/{interface}/statistics/tx_bytes"),
    );
    counter.trim().parse().expect("the counter is a number")
}

/// Returns the links from `host` to the peers to which it has several.
async fn links(pool: &LedgerPool, host: usize) -> Vec<PeerLink> {
    let network = pool.hosts[host].info().await.links.expect("the host has joined");
    network.machines.into_iter().flat_map(|peer| peer.links).collect()
}

/// Waits until both servers use the link `active`, and report their other link in `other_state`.
async fn wait_for_links(pool: &LedgerPool, active: &str, other_state: PeerState) {
    let is_expected = |link: &PeerLink| {
        if link.interface == active {
            link.is_active
        } else {
            link.state == other_state
        }
    };
    for host in [OWNER, REPLICA] {
        let is_settled = async || {
            let links = links(pool, host).await;
            (links.len() == 2 && links.iter().all(is_expected)).then_some(())
        };
        pool.wait(&format!("host {host} uses {active}"), is_settled).await;
    }
}

/// Cuts a link until the owner has raised an alert, and for longer than a failover takes.
async fn outlast_cut(pool: &LedgerPool, ledger: Ledger, lost: &str, remaining: &str) {
    cut(pool, lost);
    let cut_at = Instant::now();
    wait_for_links(pool, remaining, PeerState::Silent).await;

    let is_alert = |problem: &Problem| matches!(problem, Problem::ClusterLinkDown { interface, .. } if interface == lost);
    let alert = wait_until_async("the link's loss is reported", ALERT_TIMEOUT, async || {
        let health = pool.hosts[OWNER].info().await.health?;
        health.problems.iter().any(is_alert).then_some(())
    });
    alert.await.unwrap_or_else(|err| panic!("{}\n{err}", pool.logs()));
    while cut_at.elapsed() < FAILOVER_DELAY + Duration::from_secs(5) {
        pool.wait_for_writes(OWNER, ledger).await;
    }

    repair(pool);
    wait_for_links(pool, CABLE, PeerState::Up).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replication_uses_the_direct_link_and_survives_the_loss_of_either_link() {
    let pool = LedgerPool::start().await;
    let [owner, replica] = [OWNER, REPLICA].map(|host| &pool.hosts[host].netns);
    owner
        .add_veth_pair(CABLE, replica, CABLE)
        .expect("the cable is plugged in");
    // All veth pairs report the same speed, so the size of its subnet makes this link the better one.
    shell(&pool, OWNER, &format!("ip address add 198.19.8.1/30 dev {CABLE}"));
    shell(
        &pool,
        REPLICA,
        &format!("ip address add 198.19.8.2/30 dev {CABLE}"),
    );
    let ledger = pool.create_synchronous_ledger("ledger", 1).await;
    wait_for_links(&pool, CABLE, PeerState::Up).await;
    assert_eq!(links(&pool, WITNESS).await, []);

    let before = sent_bytes(&pool, CABLE);
    pool.write_burst(OWNER, ledger).await;
    let sent = sent_bytes(&pool, CABLE) - before;
    assert!(
        sent > u64::from(BURST_RECORDS) * SECTOR_BYTES,
        "the cable carried {sent} bytes"
    );

    // A guest that is fenced ends its mirror, so a replica that stays in sync rules that out too.
    for (lost, remaining) in [(CABLE, LAN), (LAN, CABLE)] {
        let outage = Box::pin(outlast_cut(&pool, ledger, lost, remaining));
        assert_stays_in_sync(&pool, ledger, outage).await;
    }
    for host in [REPLICA, WITNESS] {
        assert!(pool.instance(host, ledger.id).await.is_none(), "{}", pool.logs());
    }
}
