//! Whether the other hosts still count this one as a member.
//!
//! A host that was removed while it was off boots with a configuration that lists it, and its WireGuard peers come
//! up as usual. Only their agents' answers tell it apart from a member. It must not act for the pool, but it stays
//! on the cluster network to learn which of its instances run elsewhere.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use api::{ClusterConfig, Timestamp};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

/// How long a starting agent waits for any answer. The only survivor of a power cut gets none, and must still serve.
const FIRST_ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// How long it waits for the other answers. The first may be from a host that was removed as well.
const OTHER_ANSWERS_TIMEOUT: Duration = Duration::from_secs(10);

/// This host's place in the pool, according to its peers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PoolStanding {
    /// The agent has just started, and waits for their answers.
    Pending,
    /// A peer accepts this host and none refuses it, or it has no peers.
    Member,
    /// No peer has answered since the agent started.
    Unconfirmed,
    Removed(RemovedFromPool),
}

/// A peer refuses this host as removed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "according to {peer}, this host was removed from the pool; add it again, or run `millpondctl host remove {host} --force` on it"
)]
pub struct RemovedFromPool {
    host: String,
    peer: String,
}

/// How a peer has answered this host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PeerVerdict {
    Accepted,
    Refused,
}

/// A peer's refusal of one membership of this host. It does not apply once the host has joined again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Refusal {
    peer: Uuid,
    joined_at: Timestamp,
}

/// Content of `standing.json`. Refusals are stored, because no member may be reachable after the next boot.
#[derive(Debug, Default, Serialize, Deserialize)]
struct StoredStanding {
    refusals: BTreeSet<Refusal>,
}

#[derive(Debug, Default)]
struct Answers {
    stored: StoredStanding,
    /// The peers that have accepted this host since the agent started.
    accepted_by: BTreeSet<Uuid>,
    /// The end of the wait for answers. It only ever moves closer.
    deadline: Option<Instant>,
}

impl Answers {
    fn wait_at_most_until(&mut self, limit: Instant) -> Instant {
        *self
            .deadline
            .insert(self.deadline.map_or(limit, |deadline| deadline.min(limit)))
    }
}

/// Derives the [`PoolStanding`] from the peers' answers.
#[derive(Debug)]
pub(super) struct StandingTracker {
    host: Uuid,
    file: StateFile<StoredStanding>,
    answers: Mutex<Answers>,
}

impl StandingTracker {
    pub(super) fn open(state_dir: &Path, host: Uuid) -> Self {
        let file = StateFile::declare(
            state_dir.join("standing.json"),
            1,
            OnCorruption::Discard,
            BackupClass::HostSpecific,
        );
        let answers = Answers {
            stored: file.load_or_log().unwrap_or_default(),
            ..Answers::default()
        };
        Self {
            host,
            file,
            answers: Mutex::new(answers),
        }
    }

    fn answers(&self) -> MutexGuard<'_, Answers> {
        self.answers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn record(&self, pool: &ClusterConfig, peer: Uuid, verdict: PeerVerdict, now: Instant) {
        let Some(own) = pool.member(self.host) else {
            return;
        };
        let refusal = Refusal {
            peer,
            joined_at: own.joined_at,
        };

        let mut answers = self.answers();
        let has_changed = match verdict {
            PeerVerdict::Refused => answers.stored.refusals.insert(refusal),
            PeerVerdict::Accepted => {
                answers.accepted_by.insert(peer);
                answers.wait_at_most_until(now + OTHER_ANSWERS_TIMEOUT);
                // A peer withdraws only its own refusal: hosts that were removed together accept each other.
                answers.stored.refusals.remove(&refusal)
            }
        };

        if has_changed && let Err(error) = self.file.save(&answers.stored) {
            let error = &error as &dyn std::error::Error;
            tracing::error!(error, "cannot store whether this host was removed from the pool");
        }
    }

    /// Returns the standing at `now`. The first call starts the wait for answers.
    pub(super) fn standing(&self, pool: &ClusterConfig, now: Instant) -> PoolStanding {
        let Some(own) = pool.member(self.host) else {
            return PoolStanding::Pending;
        };
        let others = || pool.active_members().filter(|member| member.machine != self.host);
        let mut answers = self.answers();

        let refusal_by = |peer| Refusal {
            peer,
            joined_at: own.joined_at,
        };
        if let Some(peer) = others().find(|peer| answers.stored.refusals.contains(&refusal_by(peer.machine)))
        {
            return PoolStanding::Removed(RemovedFromPool {
                host: own.name.clone(),
                peer: peer.name.clone(),
            });
        }

        let mut peers = others().filter(|member| own.link.is_some() && member.link.is_some());
        if peers.all(|peer| answers.accepted_by.contains(&peer.machine)) {
            // A host that joins later does not make this one wait again.
            answers.wait_at_most_until(now);
            PoolStanding::Member
        } else if now < answers.wait_at_most_until(now + FIRST_ANSWER_TIMEOUT) {
            PoolStanding::Pending
        } else if answers.accepted_by.is_empty() {
            PoolStanding::Unconfirmed
        } else {
            PoolStanding::Member
        }
    }
}

#[cfg(test)]
mod tests {
    use api::membership::JoiningHost;
    use api::{PeerConfig, PoolMember};
    use serde_json::json;

    use super::PeerVerdict::{Accepted, Refused};
    use super::PoolStanding::{Member, Pending, Removed, Unconfirmed};
    use super::*;

    const OWN: Uuid = Uuid::from_u128(1);
    const FIRST: Uuid = Uuid::from_u128(2);
    const SECOND: Uuid = Uuid::from_u128(3);

    fn join(pool: &ClusterConfig, machine: Uuid) -> ClusterConfig {
        let joining = JoiningHost {
            machine,
            name: machine.to_string(),
            address: None,
        };
        let pool = pool.with_host(&joining, Timestamp::default());
        let link = PeerConfig {
            key: String::new(),
            certificate: String::new(),
            port: 7766,
            hosts: Vec::new(),
            store_certificate: None,
        };
        pool.with_member(PoolMember {
            link: Some(link),
            ..pool.member(machine).unwrap().clone()
        })
    }

    fn fixture() -> (tempfile::TempDir, StandingTracker, ClusterConfig, Instant) {
        let dir = tempfile::tempdir().unwrap();
        let tracker = StandingTracker::open(dir.path(), OWN);
        let empty = json!({"id": Uuid::nil(), "generation": 1, "name": "pond", "ipv4": "", "ipv6": "", "members": []});
        let empty = serde_json::from_value(empty).unwrap();
        let pool = [OWN, FIRST, SECOND]
            .into_iter()
            .fold(empty, |pool, host| join(&pool, host));
        (dir, tracker, pool, Instant::now())
    }

    #[test]
    fn wait_ends_for_good_once_all_peers_have_answered() {
        let (_dir, tracker, pool, now) = fixture();
        for peer in [FIRST, SECOND] {
            assert_eq!(tracker.standing(&pool, now), Pending);
            tracker.record(&pool, peer, Accepted, now);
        }

        assert_eq!(tracker.standing(&pool, now), Member);
        assert_eq!(tracker.standing(&join(&pool, Uuid::max()), now), Member);
    }

    #[test]
    fn wait_for_silent_peers_is_bounded() {
        let (dir, tracker, pool, now) = fixture();
        assert_eq!(tracker.standing(&pool, now), Pending);
        assert_eq!(tracker.standing(&pool, now + FIRST_ANSWER_TIMEOUT), Unconfirmed);

        let restarted = StandingTracker::open(dir.path(), OWN);
        restarted.record(&pool, FIRST, Accepted, now);
        assert_eq!(restarted.standing(&pool, now + OTHER_ANSWERS_TIMEOUT), Member);
    }

    #[test]
    fn refusal_survives_a_restart_until_that_peer_withdraws_it() {
        let (dir, tracker, pool, now) = fixture();
        tracker.record(&pool, FIRST, Refused, now);

        let restarted = StandingTracker::open(dir.path(), OWN);
        restarted.record(&pool, SECOND, Accepted, now);
        assert!(matches!(restarted.standing(&pool, now), Removed(_)));

        restarted.record(&pool, FIRST, Accepted, now);
        assert_eq!(restarted.standing(&pool, now), Member);
        assert_eq!(
            StandingTracker::open(dir.path(), OWN).standing(&pool, now),
            Pending
        );
    }

    #[test]
    fn refusal_does_not_apply_after_joining_again() {
        let (_dir, tracker, pool, now) = fixture();
        tracker.record(&pool, FIRST, Refused, now);

        let left = pool.with_member(PoolMember {
            left: true,
            ..pool.member(OWN).unwrap().clone()
        });
        assert_eq!(tracker.standing(&join(&left, OWN), now), Pending);
    }
}
