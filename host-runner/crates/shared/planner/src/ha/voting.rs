//! Which hosts are voting members of the cluster store (etcd).

use std::collections::BTreeSet;
use std::time::Duration;

use uuid::Uuid;

/// Minimum number of hosts in the cluster store (etcd). Fewer could not tolerate a failure.
pub const STORE_HOSTS_MIN: usize = 3;
/// With at least this many hosts on the cluster network, etcd runs on five of them and tolerates two
/// failures.
const LARGE_POOL_HOSTS_MIN: usize = 9;
/// How long a voting member may be unreachable before it is replaced. Long enough for a reboot that installs
/// updates.
pub const REPLACEMENT_DELAY: Duration = Duration::from_secs(600);

/// Returns how many voting members a pool of `hosts` hosts needs.
pub fn voting_host_count(hosts: usize) -> usize {
    if hosts >= LARGE_POOL_HOSTS_MIN {
        5
    } else {
        STORE_HOSTS_MIN
    }
}

/// Returns a failed member and its replacement, or `None` if no member has failed or no host is available.
/// `eligible` are the pool's hosts that can run etcd, and `reachable` those that are currently reachable.
pub fn choose_replacement(
    voters: &[Uuid],
    eligible: &BTreeSet<Uuid>,
    reachable: &[Uuid],
    downtime: impl Fn(Uuid) -> Duration,
) -> Option<(Uuid, Uuid)> {
    let has_failed = |host: &&Uuid| !eligible.contains(host) || downtime(**host) >= REPLACEMENT_DELAY;
    let failed = voters.iter().find(has_failed)?;
    let replacement = reachable.iter().find(|host| !voters.contains(host))?;
    Some((*failed, *replacement))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_pool_has_five_voters() {
        assert_eq!([3, 8, 9, 100].map(voting_host_count), [3, 3, 5, 5]);
    }

    #[test]
    fn removed_or_long_unreachable_member_is_replaced_by_spare() {
        let ids = |ids: &[u128]| ids.iter().copied().map(Uuid::from_u128).collect::<Vec<_>>();
        let voters = ids(&[1, 2, 3]);
        let eligible: BTreeSet<Uuid> = ids(&[1, 2, 3, 4]).into_iter().collect();
        let downtime = |host| {
            if host == Uuid::from_u128(3) {
                REPLACEMENT_DELAY
            } else {
                Duration::ZERO
            }
        };
        let (failed, replacement) = (Uuid::from_u128(3), Uuid::from_u128(4));
        assert_eq!(
            choose_replacement(&voters, &eligible, &ids(&[1, 2, 4]), downtime),
            Some((failed, replacement))
        );
        assert_eq!(
            choose_replacement(&voters, &eligible, &ids(&[1, 2]), downtime),
            None,
            "no spare host"
        );
        let short_downtime = |host| downtime(host) / 2;
        assert_eq!(
            choose_replacement(&voters, &eligible, &ids(&[1, 2, 4]), short_downtime),
            None,
            "the member may still return"
        );
        let remaining: BTreeSet<Uuid> = ids(&[1, 2, 4]).into_iter().collect();
        assert_eq!(
            choose_replacement(&voters, &remaining, &ids(&[1, 2, 4]), short_downtime),
            Some((failed, replacement))
        );
    }
}
