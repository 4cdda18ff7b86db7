//! Replaces the cluster store with a new one, so that a host with an older etcd gets its vote back.
//!
//! etcd raises the cluster's version as soon as its oldest member is removed, which every rejoin involves, and then
//! refuses that member. A new store starts at the version of its oldest member again, but has no quorum for longer than a
//! lease may last. The host that is locked out therefore has the instances withdrawn from HA first:
//!
//! 1. It writes a request to the store.
//! 2. Each host that sees the request unregisters its instances. They keep running, without leases.
//! 3. Once no instance is registered, it changes the pool's configuration. The hosts register them with the new store.
//!
//! A host honours a request only for a while, so protection returns whatever becomes of the requester.

use std::collections::BTreeSet;
use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

use api::{ClusterConfig, ClusterStoreConfig};
use uuid::Uuid;

use super::cluster_state::{ClusterState, RESET_KEY};
use super::quorum_heartbeat::HeartbeatAck;
use super::{HaAssessment, HaManager};
use crate::cluster::etcd::{StoreError, TxnWrite};

/// Time for the HA leader to give the vote to another host instead.
const REQUEST_DELAY: Duration = Duration::from_secs(15);
/// Time for a host that has seen the request to drop the lease of an instance that it had not registered yet.
const WITHDRAWAL_TIME: Duration = Duration::from_secs(6);
/// How long the requester waits for the withdrawals.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a host honours a request. It covers the request's timeout, and the news of the new store reaching the host.
const REQUEST_LIFETIME: Duration = Duration::from_secs(120);
/// Each attempt suspends the protection of instances, so one that did not help is not repeated soon.
const RETRY_INTERVAL: Duration = Duration::from_secs(3600);

/// This host's part in resetting the store. Times are those of the heartbeats' clock.
#[derive(Debug, Default)]
pub struct StoreReset {
    /// The revision of the request in the store, and when this host first saw it.
    seen: Option<(i64, Duration)>,
    locked_out_since: Option<Duration>,
    /// The store that this host has last asked to reset, and when.
    requested: Option<(ClusterStoreConfig, Duration)>,
}

/// What one heartbeat shows.
#[derive(Debug, Clone, Copy)]
struct Observation<'a> {
    store: &'a ClusterStoreConfig,
    state: &'a ClusterState,
    /// The revision of the request, if there is one.
    request: Option<i64>,
    /// Whether only a reset gives the store its full number of voting hosts, and all hosts are there to take part.
    is_needed: bool,
    now: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ResetStep {
    Wait,
    Request,
    Recreate,
    DeleteRequest,
}

impl StoreReset {
    /// Notes the store's request, if any. Returns whether this host has to keep its instances out of HA.
    pub fn suspends_protection(&mut self, request: Option<i64>, now: Duration) -> bool {
        self.seen = request.map(|revision| {
            let earlier = self.seen.filter(|(seen, _)| *seen == revision);
            earlier.unwrap_or((revision, now))
        });
        self.seen
            .is_some_and(|(_, at)| now.saturating_sub(at) < REQUEST_LIFETIME)
    }

    fn next_step(&mut self, observed: Observation<'_>) -> ResetStep {
        let age = |since: Duration| observed.now.saturating_sub(since);
        self.locked_out_since = observed
            .is_needed
            .then(|| self.locked_out_since.unwrap_or(observed.now));

        let Some(revision) = observed.request else {
            let has_waited = self
                .locked_out_since
                .is_some_and(|since| age(since) >= REQUEST_DELAY);
            let may_retry = self
                .requested
                .as_ref()
                .is_none_or(|(_, at)| age(*at) >= RETRY_INTERVAL);
            return if has_waited && may_retry {
                ResetStep::Request
            } else {
                ResetStep::Wait
            };
        };

        let own_request = self
            .requested
            .as_ref()
            .filter(|(_, at)| age(*at) < REQUEST_LIFETIME);
        let Some((store, requested_at)) = own_request else {
            // An agent that restarts would take an abandoned request for a new one.
            let is_abandoned = self.seen.is_some_and(|(_, at)| age(at) >= REQUEST_LIFETIME);
            return if is_abandoned {
                ResetStep::DeleteRequest
            } else {
                ResetStep::Wait
            };
        };
        if store.initial_generation() != observed.store.initial_generation() {
            // This is still the old store. The request must last until its members have learned of the new one.
            return ResetStep::Wait;
        }

        if !observed.is_needed || store != observed.store || age(*requested_at) >= REQUEST_TIMEOUT {
            return ResetStep::DeleteRequest;
        }

        // A heartbeat that is newer than the request has read it. An unparsable entry may be a protected
        // instance too.
        let state = observed.state;
        let have_all_seen_it = state.heartbeats.values().all(|heartbeat| *heartbeat > revision);
        let have_all_withdrawn = state.instances.is_empty() && state.unparsable.is_empty();
        if have_all_seen_it && have_all_withdrawn && age(*requested_at) >= WITHDRAWAL_TIME {
            ResetStep::Recreate
        } else {
            ResetStep::Wait
        }
    }
}

/// Returns whether `host` is the only voting host that is too old for the store, and no other can take its place. The
/// agents of all voting hosts must be up, or one would keep the old store's etcd running.
fn is_locked_out(host: Uuid, voters: &[Uuid], members: &BTreeSet<Uuid>, state: &ClusterState) -> bool {
    let can_vote =
        |host: &Uuid| state.heartbeats.contains_key(host) && !state.client_only_hosts.contains(host);
    let has_spare = members
        .iter()
        .any(|member| !voters.contains(member) && can_vote(member));

    voters.iter().filter(|voter| !can_vote(voter)).eq([&host]) && !has_spare
}

impl HaManager {
    pub(super) fn store_reset(&self) -> MutexGuard<'_, StoreReset> {
        self.store_reset.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the next step of a reset, if this host needs one.
    pub(super) async fn advance_store_reset(
        &self,
        ack: &HeartbeatAck,
        assessment: &HaAssessment,
        members: &BTreeSet<Uuid>,
        pool: &ClusterConfig,
    ) -> Result<(), StoreError> {
        let Some(store) = &pool.store else {
            return Ok(());
        };
        // The witness container has no agent, and follows the hosts into a new store.
        let mut voting_hosts = store.machines.clone();
        voting_hosts.retain(|voter| Some(*voter) != pool.joined_witness());
        let is_needed = self.store.is_client_only()
            && assessment.unreachable.is_empty()
            && is_locked_out(ack.local.host, &voting_hosts, members, &ack.state);
        let step = self.store_reset().next_step(Observation {
            store,
            state: &ack.state,
            request: ack.reset_request,
            is_needed,
            now: ack.read_at,
        });

        let would_help = async || self.store.could_vote_in_new_store(&ack.gateway, pool).await;
        match step {
            ResetStep::Request if would_help().await => {
                tracing::warn!(
                    "this host's etcd is too old for the cluster store; suspending HA to start a new store"
                );
                // Noted before the write, which may take effect although it fails.
                self.store_reset().requested = Some((store.clone(), ack.read_at));
                let request = TxnWrite::Put(RESET_KEY, ack.local.host.to_string());
                ack.gateway.transact(&[], &[request]).await?;
            }
            // Look again after the same delay.
            ResetStep::Request => self.store_reset().locked_out_since = None,
            ResetStep::Recreate if would_help().await => {
                tracing::warn!("all instances are withdrawn from HA; starting a new cluster store");
                self.store.recreate(store)?;
            }
            ResetStep::DeleteRequest => {
                tracing::warn!("giving up the new cluster store; resuming HA");
                ack.gateway.transact(&[], &[TxnWrite::Delete(RESET_KEY)]).await?;
            }
            ResetStep::Recreate | ResetStep::Wait => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::ResetStep::{DeleteRequest, Recreate, Request, Wait};
    use super::*;

    const REQUEST_REVISION: i64 = 10;

    fn ids(ids: &[u128]) -> Vec<Uuid> {
        ids.iter().copied().map(Uuid::from_u128).collect()
    }

    /// Returns a store in which hosts 1 to `count` have sent a heartbeat at `revision`, and host 3 cannot vote.
    fn state(count: u128, revision: i64) -> ClusterState {
        ClusterState {
            heartbeats: (1..=count)
                .map(|host| (Uuid::from_u128(host), revision))
                .collect(),
            client_only_hosts: ids(&[3]).into_iter().collect(),
            ..ClusterState::default()
        }
    }

    fn observation<'a>(
        store: &'a ClusterStoreConfig,
        state: &'a ClusterState,
        seconds: u64,
    ) -> Observation<'a> {
        Observation {
            store,
            state,
            request: Some(REQUEST_REVISION),
            is_needed: true,
            now: Duration::from_secs(seconds),
        }
    }

    fn requester(store: &ClusterStoreConfig) -> StoreReset {
        StoreReset {
            requested: Some((store.clone(), Duration::ZERO)),
            ..StoreReset::default()
        }
    }

    #[test]
    fn reset_is_the_last_resort() {
        let members = ids(&[1, 2, 3, 4]).into_iter().collect();
        let needs_reset = |host, voters: &[u128], state: &ClusterState| {
            is_locked_out(Uuid::from_u128(host), &ids(voters), &members, state)
        };

        assert!(needs_reset(3, &[1, 2, 3], &state(3, 1)));
        assert!(!needs_reset(1, &[1, 2, 3], &state(3, 1)));
        assert!(!needs_reset(3, &[1, 2, 3], &state(4, 1)), "host 4 can vote");
        assert!(
            !needs_reset(3, &[1, 2, 3, 4], &state(3, 1)),
            "the agent of host 4 is down"
        );
    }

    #[test]
    fn request_waits_for_a_replacement_and_is_not_repeated_soon() {
        let store = ClusterStoreConfig::default();
        let state = state(3, 1);
        let steps = |mut reset: StoreReset| {
            [0, 14, 15, 3600].map(|seconds| {
                reset.next_step(Observation {
                    request: None,
                    ..observation(&store, &state, seconds)
                })
            })
        };

        assert_eq!(steps(StoreReset::default()), [Wait, Wait, Request, Request]);
        assert_eq!(steps(requester(&store)), [Wait, Wait, Wait, Request]);
    }

    #[test]
    fn store_is_recreated_only_once_no_instance_can_have_a_lease() {
        let store = ClusterStoreConfig::default();
        let step =
            |state: &ClusterState, seconds| requester(&store).next_step(observation(&store, state, seconds));
        let withdrawn = state(3, REQUEST_REVISION + 1);
        let mut registered = withdrawn.clone();
        registered.unparsable.insert(Uuid::nil());

        assert_eq!([2, 6].map(|seconds| step(&withdrawn, seconds)), [Wait, Recreate]);
        assert_eq!(step(&state(3, REQUEST_REVISION - 1), 6), Wait);
        assert_eq!(
            [6, 30].map(|seconds| step(&registered, seconds)),
            [Wait, DeleteRequest]
        );
    }

    #[test]
    fn request_is_withdrawn_if_the_pool_changes_but_not_for_the_new_store() {
        let old = ClusterStoreConfig::default();
        let state = state(3, REQUEST_REVISION + 1);
        let step = |store: &ClusterStoreConfig, is_needed| {
            requester(&old).next_step(Observation {
                is_needed,
                ..observation(store, &state, 10)
            })
        };
        let changed = |since| ClusterStoreConfig {
            generation: 1,
            since,
            ..old.clone()
        };

        assert_eq!(step(&old, false), DeleteRequest);
        assert_eq!(step(&changed(Some(0)), true), DeleteRequest);
        assert_eq!(step(&changed(None), false), Wait);
    }

    #[test]
    fn abandoned_request_expires() {
        let store = ClusterStoreConfig::default();
        let state = state(3, REQUEST_REVISION + 1);
        let mut bystander = StoreReset::default();
        let mut pass = |seconds| {
            let observed = observation(&store, &state, seconds);
            (
                bystander.suspends_protection(observed.request, observed.now),
                bystander.next_step(observed),
            )
        };

        assert_eq!(
            [pass(0), pass(119), pass(120)],
            [(true, Wait), (true, Wait), (false, DeleteRequest)]
        );
        assert!(!StoreReset::default().suspends_protection(None, Duration::ZERO));
    }
}
