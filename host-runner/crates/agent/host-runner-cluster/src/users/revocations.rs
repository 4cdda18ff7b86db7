//! Makes sure that revoked access is gone on every host, and names the hosts that have not confirmed this.
//!
//! Access is spread over the users, the pool records and the cluster configuration. After a revocation, each peer is
//! asked to fetch all three at once. One that does not confirm gets a mark among the pool records, so that any host can
//! name it. Only the marked host removes its mark, once it has caught up.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::client::{Client, ClientError, RequestContext};
use api::{ApiError, ErrorCode, PoolRecord, Problem, RevocationReceipt, UnconfirmedCause, UnconfirmedHost};
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::{UserManager, log_failure};
use crate::cluster::mesh::PoolStanding;
use crate::sys::periodic::{BackgroundTask, Periodic};
use crate::sys::unsaved_state::has_unsaved_changes;

const MARKS_PREFIX: &str = "unconfirmed-hosts/";
/// Time limit for fetching from a peer, and for a peer to fetch from this host.
const FETCH_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a starting agent tries to reach a peer before it admits anyone. The only survivor of a power cut reaches
/// none, and must answer before its clients give up.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(8);
const STARTUP_RETRY_DELAY: Duration = Duration::from_millis(200);
const MARK_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The record of a host that has not confirmed.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Mark {
    cause: UnconfirmedCause,
    /// The host that took the revocation. It alone reports the problem.
    reporter: Uuid,
}

fn mark_key(host: Uuid) -> String {
    format!("{MARKS_PREFIX}{host}")
}

/// What this host knows of the revocations.
#[derive(Debug, Default)]
pub(super) struct RevocationState {
    /// Whether the agent has fetched what was revoked while it was not running, or has given up.
    has_caught_up: watch::Sender<bool>,
    problems: watch::Sender<Vec<Problem>>,
}

impl UserManager {
    fn host_id(&self) -> Uuid {
        self.cluster_network.host_info().current().id
    }

    /// Has every peer apply what this host has just revoked, and marks the hosts that do not confirm.
    pub async fn spread_revocation(&self) {
        let reporter = self.host_id();
        let reachable: BTreeMap<Uuid, Client> = self.cluster_network.reachable_peers().into_iter().collect();
        let digest = self.registry.digest();

        let mut requests = Vec::new();
        for peer in self.peers() {
            let (client, digest) = (reachable.get(&peer).cloned(), digest.clone());
            requests.push(async move { (peer, request_confirmation(client, &digest).await) });
        }
        let mut outcomes = join_all(requests).await;
        if has_unsaved_changes() {
            outcomes.push((reporter, Err(UnconfirmedCause::NotSaved)));
        }

        // The gossip spreads the marks. Sending them would wait once more for the hosts that have just not answered.
        let mut marks = Vec::new();
        for (host, outcome) in outcomes {
            if let Err(cause) = outcome {
                let mark = json!(Mark { cause, reporter });
                marks.push(self.cluster_network.records.note(&mark_key(host), mark));
            }
        }
        log_failure(self.cluster_network.merge_records(marks).map(drop));
    }

    /// Applies the revocations of a peer whose users have the given digest.
    pub async fn confirm_revocations(
        &self,
        peer: Uuid,
        users_digest: &str,
    ) -> Result<RevocationReceipt, ApiError> {
        Box::pin(self.fetch_access(peer, self.registry.digest() != users_digest)).await?;
        Ok(RevocationReceipt {
            is_saved: !has_unsaved_changes(),
        })
    }

    /// Merges a peer's copy of everything that decides who has access.
    async fn fetch_access(&self, peer: Uuid, includes_users: bool) -> Result<(), ApiError> {
        let network = &self.cluster_network;
        let client = network
            .client(peer)
            .ok_or_else(|| ApiError::new(ErrorCode::Unreachable, "the host is not on the cluster network"))?;
        let context = RequestContext::generate();

        // The recorded deletions come first, because each merge applies them.
        let tombstones = network.host_info().tombstones();
        let deletions = client.tombstones(&context, &tombstones.revision()).await?;
        tombstones
            .record(deletions.deleted)
            .map_err(|error| error.to_api())?;

        let announcement = client.peer_announcement(&context, None).await?;
        network.merge_peer_config(announcement.pool)?;

        if includes_users {
            let users = client.user_set(&context).await?;
            self.follow_pool();
            self.registry.merge(users)?;
        }

        let known = network.records.digest();
        let records = client.records(&context, "", Some(&known)).await?;
        network.merge_records(records.records).map(drop)
    }

    /// Fetches from all peers, because some may have missed a revocation too. Returns whether any has answered.
    async fn catch_up(&self) -> bool {
        let mut requests = Vec::new();
        for peer in self.peers() {
            requests.push(timeout(FETCH_TIMEOUT, Box::pin(self.fetch_access(peer, true))));
        }
        let outcomes = join_all(requests).await;
        outcomes.iter().any(|outcome| matches!(outcome, Ok(Ok(()))))
    }

    /// Resolves once this host may judge credentials. After a start, it first asks what was revoked meanwhile.
    pub async fn wait_until_caught_up(&self) {
        let mut has_caught_up = self.revocations.has_caught_up.subscribe();
        drop(timeout(STARTUP_TIMEOUT, has_caught_up.wait_for(|is_done| *is_done)).await);
    }

    /// Fails on a host that was removed from the pool while it was off, because no revocation reaches it any more.
    pub fn check_membership(&self) -> Result<(), ApiError> {
        match self.cluster_network.standing() {
            PoolStanding::Removed(removed) => {
                let message = format!("cannot accept the pool's users and tokens: {removed}");
                Err(ApiError::new(ErrorCode::NotAllowed, message).with("why", "host_removed"))
            }
            PoolStanding::Pending | PoolStanding::Member | PoolStanding::Unconfirmed => Ok(()),
        }
    }

    /// Lists the hosts that have not confirmed a revocation, and those that cannot be asked.
    pub fn unconfirmed_hosts(&self) -> Vec<UnconfirmedHost> {
        let Ok(pool) = self.cluster_network.host_info().cluster_config() else {
            return Vec::new();
        };
        let (own_id, peers) = (self.host_id(), self.peers());

        let unconfirmed = pool.active_members().filter_map(|member| {
            let cause = if member.machine == own_id || peers.contains(&member.machine) {
                self.mark(member.machine)?.cause
            } else {
                UnconfirmedCause::NotOnClusterNetwork
            };
            Some(UnconfirmedHost {
                machine: member.machine,
                name: member.name.clone(),
                cause,
            })
        });
        unconfirmed.collect()
    }

    fn mark(&self, host: Uuid) -> Option<Mark> {
        self.cluster_network.records.get(&mark_key(host))
    }

    /// Follows the hosts that have not confirmed a revocation which this host took.
    pub fn revocation_problems(&self) -> watch::Receiver<Vec<Problem>> {
        self.revocations.problems.subscribe()
    }

    fn find_problems(&self) -> Vec<Problem> {
        let marks = self.cluster_network.records.list(MARKS_PREFIX);
        if marks.iter().all(|record| record.value.is_null()) {
            return Vec::new();
        }

        let own_id = self.host_id();
        let mut by_cause: BTreeMap<UnconfirmedCause, Vec<String>> = BTreeMap::new();
        for host in self.unconfirmed_hosts() {
            let mark = self.mark(host.machine);
            if mark.is_some_and(|mark| mark.reporter == own_id && mark.cause == host.cause) {
                by_cause.entry(host.cause).or_default().push(host.name);
            }
        }
        let problems = by_cause.into_iter();
        problems
            .map(|(cause, hosts)| Problem::RevocationUnconfirmed { hosts, cause })
            .collect()
    }

    /// Catches up after the start and whenever this host is marked, until `cancel` is triggered.
    pub fn run_revocations(self: Arc<Self>, cancel: CancellationToken) -> BackgroundTask {
        Box::pin(async move {
            let startup = timeout(STARTUP_TIMEOUT, self.catch_up_after_start());
            cancel.run_until_cancelled(startup).await;
            self.revocations.has_caught_up.send_replace(true);

            let mut schedule = Periodic::fixed_delay(MARK_CHECK_INTERVAL, &cancel);
            let mut previous = Vec::new();
            while schedule.next_pass().await {
                cancel.run_until_cancelled(self.settle_own_mark()).await;

                // A host that was merely slow has removed its mark by the next pass.
                let current = self.find_problems();
                if current == previous && *self.revocations.problems.borrow() != current {
                    self.revocations.problems.send_replace(current.clone());
                }
                previous = current;
            }
        })
    }

    async fn catch_up_after_start(&self) {
        while !self.peers().is_empty() && self.check_membership().is_ok() && !self.catch_up().await {
            sleep(STARTUP_RETRY_DELAY).await;
        }
    }

    /// Removes this host's mark once the revocation is applied and saved.
    async fn settle_own_mark(&self) {
        let own_id = self.host_id();
        let Some(record) = self.cluster_network.records.list(&mark_key(own_id)).pop() else {
            return;
        };
        let Some(mark) = record.parse::<Mark>() else {
            return;
        };

        let awaits_disk = mark.cause == UnconfirmedCause::NotSaved && has_unsaved_changes();
        if awaits_disk || (mark.reporter != own_id && !self.catch_up().await) {
            return;
        }

        let settled = settle(record, mark, has_unsaved_changes());
        log_failure(self.cluster_network.publish(vec![settled]).await);
    }
}

/// Returns what replaces the mark of a host that has caught up. The mark of a later revocation still wins over it.
fn settle(record: PoolRecord, mark: Mark, is_unsaved: bool) -> PoolRecord {
    if is_unsaved {
        let cause = UnconfirmedCause::NotSaved;
        return PoolRecord {
            version: record.version.saturating_add(1),
            value: json!(Mark { cause, ..mark }),
            ..record
        };
    }

    // Among equal versions, a deletion wins.
    PoolRecord {
        value: Value::Null,
        ..record
    }
}

async fn request_confirmation(client: Option<Client>, users_digest: &str) -> Result<(), UnconfirmedCause> {
    let client = client.ok_or(UnconfirmedCause::Unreachable)?;
    let context = RequestContext::generate();

    let response = timeout(FETCH_TIMEOUT, client.confirm_revocations(&context, users_digest)).await;
    judge_response(response.ok())
}

fn judge_response(response: Option<Result<RevocationReceipt, ClientError>>) -> Result<(), UnconfirmedCause> {
    match response.map(|response| response.map_err(|error| error.to_api().code)) {
        Some(Ok(receipt)) if receipt.is_saved => Ok(()),
        Some(Ok(_)) => Err(UnconfirmedCause::NotSaved),
        Some(Err(ErrorCode::NoSuchEndpoint)) => Err(UnconfirmedCause::OlderAgent),
        Some(Err(_)) | None => Err(UnconfirmedCause::Unreachable),
    }
}

#[cfg(test)]
mod tests {
    use api::Timestamp;

    use super::*;

    #[test]
    fn confirmation_ends_the_mark_that_it_answers_and_no_later_one() {
        let mark = Mark {
            cause: UnconfirmedCause::Unreachable,
            reporter: Uuid::nil(),
        };
        let marked_at =
            |ms| PoolRecord::edited("key", json!(mark), None, Timestamp::from_unix_ms(ms).unwrap());

        for is_unsaved in [false, true] {
            let settled = settle(marked_at(100), mark, is_unsaved);

            assert!(settled.supersedes(&marked_at(100)));
            assert!(marked_at(200).supersedes(&settled));
            assert_eq!(
                settled.parse::<Mark>().map(|mark| mark.cause),
                is_unsaved.then_some(UnconfirmedCause::NotSaved)
            );
        }
    }
}
