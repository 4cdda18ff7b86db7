//! Decides which host speaks for the pool, and when it reports a peer's failure in a pool without HA.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::{ClusterPeer, PeerState};
use tokio::time::Instant;
use uuid::Uuid;

/// How long a peer's state must last before it is reported. A peer counts as silent only after a minute.
const SETTLE_TIME: Duration = Duration::from_secs(15);

/// Returns whether this host has the lowest ID among the `reporters` that it cannot tell to be down.
pub(super) fn is_lead_reporter(host: Uuid, peers: &[ClusterPeer], reporters: &BTreeMap<Uuid, bool>) -> bool {
    let is_running = |peer: &ClusterPeer| reporters.get(&peer.machine) == Some(&true);
    !peers
        .iter()
        .any(|peer| peer.machine < host && peer.state != PeerState::Silent && is_running(peer))
}

/// What the pool has yet to be told about a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OutageEvent {
    Failed(Uuid),
    Returned(Uuid),
    /// The host has left the pool, so its outage ends without a message.
    Removed(Uuid),
}

/// Since when each host has been in its state.
#[derive(Debug, Default)]
pub(super) struct OutageTracker(BTreeMap<Uuid, (PeerState, Instant)>);

impl OutageTracker {
    pub(super) fn observe(&mut self, host: Uuid, peers: &[ClusterPeer], now: Instant) {
        let states = peers.iter().map(|peer| (peer.machine, peer.state));
        let since = |(id, state): (Uuid, PeerState)| {
            let unchanged = self.0.get(&id).filter(|(known, _)| *known == state);
            (id, *unchanged.unwrap_or(&(state, now)))
        };
        self.0 = states.chain([(host, PeerState::Up)]).map(since).collect();
    }

    /// `reporters` says whose agent runs, and `reported` has the hosts whose failure has been sent.
    pub(super) fn events(
        &self,
        reporters: &BTreeMap<Uuid, bool>,
        reported: &BTreeSet<Uuid>,
        now: Instant,
    ) -> Vec<OutageEvent> {
        let settled = self
            .0
            .iter()
            .filter(|(_, (_, since))| now - *since >= SETTLE_TIME);
        let changes = settled.filter_map(|(id, (state, _))| {
            let was_shut_down = reporters.get(id) == Some(&false);
            match (state, reported.contains(id)) {
                (PeerState::Silent, false) if !was_shut_down => Some(OutageEvent::Failed(*id)),
                (PeerState::Up, true) => Some(OutageEvent::Returned(*id)),
                _ => None,
            }
        });

        let removed = reported.iter().filter(|id| !self.0.contains_key(id));
        changes
            .chain(removed.copied().map(OutageEvent::Removed))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use PeerState::{Connecting, Silent, Up};

    use super::*;

    fn id(number: u128) -> Uuid {
        Uuid::from_u128(number)
    }

    fn peers(states: &[(u128, PeerState)]) -> Vec<ClusterPeer> {
        let peer = |(number, state): &(u128, PeerState)| ClusterPeer {
            machine: id(*number),
            name: String::new(),
            state: *state,
            links: Vec::new(),
        };
        states.iter().map(peer).collect()
    }

    #[test]
    fn lowest_running_reporter_leads() {
        let leads = |state, first: Option<bool>| {
            let reporters = first
                .map(|is_running| (id(1), is_running))
                .into_iter()
                .chain([(id(3), true)]);
            is_lead_reporter(id(2), &peers(&[(1, state), (3, Up)]), &reporters.collect())
        };

        assert!(!leads(Up, Some(true)));
        assert!(!leads(Connecting, Some(true)));
        assert!(leads(Silent, Some(true)));
        assert!(leads(Up, Some(false)), "its agent is stopped");
        assert!(leads(Up, None), "an older agent reports nothing for the pool");
    }

    #[test]
    fn failure_and_return_are_reported_once_and_a_shutdown_never() {
        let start = Instant::now();
        let reporters = BTreeMap::from([(id(3), false)]);
        let (none, reported) = (BTreeSet::new(), BTreeSet::from([id(2)]));
        let mut tracker = OutageTracker::default();

        tracker.observe(id(1), &peers(&[(2, Silent), (3, Silent)]), start);
        assert_eq!(tracker.events(&reporters, &none, start), []);

        let later = start + SETTLE_TIME;
        tracker.observe(id(1), &peers(&[(2, Silent), (3, Silent)]), later);
        assert_eq!(
            tracker.events(&reporters, &none, later),
            [OutageEvent::Failed(id(2))]
        );
        assert_eq!(tracker.events(&reporters, &reported, later), []);

        tracker.observe(id(1), &peers(&[(2, Up)]), later);
        assert_eq!(tracker.events(&reporters, &reported, later), []);
        assert_eq!(
            tracker.events(&reporters, &reported, later + SETTLE_TIME),
            [OutageEvent::Returned(id(2))]
        );

        tracker.observe(id(1), &[], later);
        assert_eq!(
            tracker.events(&reporters, &reported, later),
            [OutageEvent::Removed(id(2))]
        );
    }
}
