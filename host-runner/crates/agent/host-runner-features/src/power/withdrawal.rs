//! Takes this host out of HA before it shuts down together with others.
//!
//! A host that loses quorum while it has protected instances powers them off. So the voters stay on for such a host, and
//! an agent that restarts after it has withdrawn its instances completes the shutdown, instead of protecting them again.

use std::collections::BTreeSet;
use std::time::Duration;

use api::{ApiError, ErrorCode, Timestamp};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use super::{PowerManager, member_ids, rules};
use crate::sys::clock::now;
use crate::sys::fs::{remove_file_if_exists, write_json};

/// A host that has no quorum cannot withdraw anything, and shuts down regardless.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);
/// For how much longer a voter waits for hosts that are slow to withdraw.
const DEPENDANTS_TIMEOUT: Duration = Duration::from_secs(6);
const DEPENDANTS_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A shutdown that has begun. It is kept in the runtime directory, and so outlasts the agent but not the boot.
#[derive(Debug, Serialize, Deserialize)]
struct ShutdownInProgress {
    since: Timestamp,
    leaving: Vec<Uuid>,
}

impl PowerManager {
    /// Withdraws this host's instances from HA. A voter then leaves the other `leaving` hosts `voter_delay` to do the same.
    ///
    /// Returns the [`dependants`](Self::dependants) that remain. If there is none, the caller must power the host off.
    pub(super) async fn withdraw_from_ha(&self, leaving: &[Uuid], voter_delay: Duration) -> BTreeSet<Uuid> {
        let shutdown = ShutdownInProgress {
            since: now(),
            leaving: leaving.to_vec(),
        };
        if let Err(error) = write_json(&self.shutdown_file, &shutdown) {
            tracing::warn!(%error, "cannot record the shutdown, which a restarted agent will not complete");
        }

        let is_voter = self
            .pool()
            .is_ok_and(|pool| rules::voters(&pool).contains(&self.host()));
        let delay = if is_voter { voter_delay } else { Duration::ZERO };
        let (released, ()) = tokio::join!(
            timeout(RELEASE_TIMEOUT, self.ha.release_instances()),
            sleep(delay)
        );
        if released.is_err() {
            tracing::warn!("timed out releasing HA-protected instances");
        }

        let deadline = Instant::now() + DEPENDANTS_TIMEOUT;
        let mut dependants = self.dependants(leaving).await;
        while !dependants.is_empty() && Instant::now() < deadline {
            sleep(DEPENDANTS_POLL_INTERVAL).await;
            dependants = self.dependants(leaving).await;
        }

        if !dependants.is_empty() {
            self.forget_shutdown();
        }
        dependants
    }

    /// Returns the hosts from which the voters are about to take quorum, although they have not withdrawn their instances.
    /// They have missed the time or the request, or are installing updates.
    pub(super) async fn dependants(&self, leaving: &[Uuid]) -> BTreeSet<Uuid> {
        let Ok(pool) = self.pool() else {
            return BTreeSet::new();
        };
        let is_whole_pool = member_ids(&pool).iter().all(|host| leaving.contains(host));
        if !is_whole_pool || !rules::voters(&pool).contains(&self.host()) {
            return BTreeSet::new();
        }

        let mut dependants = BTreeSet::from_iter(self.ha.protected_hosts().await);
        dependants.retain(|host| *host != self.host() && pool.member(*host).is_some());
        if !dependants.is_empty() {
            for host in self.mesh.unresponsive_peers().await {
                dependants.remove(&host.id);
            }
        }
        dependants
    }

    /// Fails with the names of `dependants`, if there are any.
    pub(super) fn check_no_dependants(&self, dependants: &BTreeSet<Uuid>) -> Result<(), ApiError> {
        if dependants.is_empty() {
            return Ok(());
        }

        let pool = self.pool()?;
        let members = dependants.iter().filter_map(|host| pool.member(*host));
        let names: Vec<&str> = members.map(|member| member.name.as_str()).collect();
        let names = names.join(", ");

        let message =
            format!("the HA-protected instances on {names} need this host's vote; shut their hosts down too");
        Err(ApiError::new(ErrorCode::WrongState, message)
            .with("why", "power.dependants")
            .with("hosts", names))
    }

    /// Returns the hosts that were leaving together, if the previous agent has just ended in the middle of a shutdown.
    pub(super) fn take_interrupted_shutdown(&self) -> Option<Vec<Uuid>> {
        let content = std::fs::read(&self.shutdown_file).ok()?;
        self.forget_shutdown();

        let shutdown: ShutdownInProgress = serde_json::from_slice(&content).ok()?;
        rules::is_within_shutdown_window(shutdown.since, now()).then_some(shutdown.leaving)
    }

    pub(super) fn forget_shutdown(&self) {
        if let Err(error) = remove_file_if_exists(&self.shutdown_file) {
            tracing::warn!(%error, "cannot remove the record of the shutdown");
        }
    }
}
