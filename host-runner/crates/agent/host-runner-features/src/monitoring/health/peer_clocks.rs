//! Compares this host's clock with those of its peers, to report a skew and to confirm or dispute a jump.

use std::sync::Arc;
use std::time::Duration;

use api::Problem;
use api::client::{Client, RequestContext};
use futures::future::join_all;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::cluster::mesh::ClusterNetwork;
use crate::cluster::mesh::gossip::PeerClock;
use crate::sys::clock::now;
use crate::sys::periodic::Periodic;
use crate::sys::steady_clock;

const COMPARE_INTERVAL: Duration = Duration::from_secs(10);
/// Also bounds the error of a comparison.
const PEER_TIMEOUT: Duration = Duration::from_secs(5);
/// Number of peers that are asked, which keeps the traffic of a large pool low.
const PEERS_MAX: usize = 6;
/// Clocks that differ by less than this agree.
const SKEW_MIN_MS: u64 = 30_000;

/// What the peers' clocks say about this host's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ClockVerdict {
    /// More steady peers agree with it than peers disagree.
    Confirmed,
    /// Most peers disagree, by this median amount. Of three hosts, only the odd one finds this.
    Skewed {
        ahead_ms: i64,
    },
    Undecided,
}

fn judge(peers: Vec<PeerClock>) -> ClockVerdict {
    let (agreeing, mut others): (Vec<_>, Vec<_>) = peers.into_iter().partition(agrees);
    others.sort_by_key(|peer| peer.ahead_ms);
    match others.get(others.len() / 2) {
        Some(&PeerClock { ahead_ms, .. }) if others.len() > agreeing.len() => {
            ClockVerdict::Skewed { ahead_ms }
        }
        // Hosts that have jumped together, as after a fault of their time server, cannot confirm each other.
        _ if agreeing.iter().filter(|peer| peer.is_steady).count() > others.len() => ClockVerdict::Confirmed,
        _ => ClockVerdict::Undecided,
    }
}

fn clock_problem(verdict: ClockVerdict, jump_ms: i64) -> Option<Problem> {
    // Rounded to ten seconds, so that the problem does not change with every comparison.
    let seconds = |ms: i64| u32::try_from((ms.unsigned_abs() + 5_000) / 10_000 * 10).unwrap_or(u32::MAX);
    match verdict {
        ClockVerdict::Skewed { ahead_ms } => Some(Problem::ClockSkew {
            seconds: seconds(ahead_ms),
            is_ahead: ahead_ms > 0,
        }),
        ClockVerdict::Undecided if jump_ms > 0 => Some(Problem::ClockJumped {
            seconds: seconds(jump_ms),
        }),
        ClockVerdict::Undecided | ClockVerdict::Confirmed => None,
    }
}

async fn read_peer(client: Client) -> Option<PeerClock> {
    let (sent_ms, context) = (now().unix_ms(), RequestContext::generate());
    let reading = tokio::time::timeout(PEER_TIMEOUT, client.clock(&context)).await;
    Some(PeerClock::compare(reading.ok()?.ok()?, sent_ms))
}

async fn read_peers(network: &ClusterNetwork) -> Vec<PeerClock> {
    let peers = network.reachable_peers().into_iter().take(PEERS_MAX);
    let readings = join_all(peers.map(|(_, client)| read_peer(client))).await;
    readings.into_iter().flatten().collect()
}

fn agrees(peer: &PeerClock) -> bool {
    peer.ahead_ms.unsigned_abs() < SKEW_MIN_MS
}

/// Compares the clocks and publishes this host's problem until `cancel` fires.
pub(super) async fn run(
    network: Arc<ClusterNetwork>,
    problems: watch::Sender<Vec<Problem>>,
    cancel: CancellationToken,
) {
    let mut schedule = Periodic::fixed_delay(COMPARE_INTERVAL, &cancel);
    while schedule.next_pass().await {
        let jump_ms = steady_clock::untrusted_jump_ms();

        // The few clocks that the gossip reads anyway are enough until there is a doubt.
        let is_in_doubt = jump_ms != 0 || !problems.borrow().is_empty();
        let readings = match network.gossip.peer_clocks() {
            Some(clocks) if !is_in_doubt && clocks.iter().all(agrees) => Some(clocks),
            _ => cancel.run_until_cancelled(read_peers(&network)).await,
        };
        let Some(readings) = readings else {
            return;
        };

        let verdict = judge(readings);
        match verdict {
            ClockVerdict::Confirmed => steady_clock::confirm(jump_ms),
            ClockVerdict::Skewed { .. } => steady_clock::dispute(),
            ClockVerdict::Undecided => {}
        }
        let found = Vec::from_iter(clock_problem(verdict, jump_ms));
        problems.send_if_modified(|current| std::mem::replace(current, found) != *current);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdict(peers: &[(i64, bool)]) -> ClockVerdict {
        let to_peer = |&(ahead_s, is_steady): &(i64, bool)| PeerClock {
            ahead_ms: ahead_s * 1000,
            is_steady,
        };
        judge(peers.iter().map(to_peer).collect())
    }

    #[test]
    fn only_the_odd_host_reports_a_skew() {
        let skew = |seconds, is_ahead| Some(Problem::ClockSkew { seconds, is_ahead });
        assert_eq!(
            clock_problem(verdict(&[(-601, true), (-599, true)]), 0),
            skew(600, false)
        );
        assert_eq!(clock_problem(verdict(&[(600, false), (0, true)]), 0), None);
        assert_eq!(clock_problem(verdict(&[(30, true)]), 0), skew(30, true));
        assert_eq!(clock_problem(verdict(&[(29, true)]), 0), None);
    }

    #[test]
    fn only_steady_peers_confirm_a_jump() {
        assert_eq!(verdict(&[(1, true), (0, false)]), ClockVerdict::Confirmed);
        for peers in [&[][..], &[(0, false), (0, false)], &[(0, true), (600, true)]] {
            let problem = clock_problem(verdict(peers), 600_000);
            assert_eq!(problem, Some(Problem::ClockJumped { seconds: 600 }));
        }
    }
}
