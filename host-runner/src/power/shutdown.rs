//! Shuts down several hosts at once.
//!
//! Each host needs quorum to withdraw its instances from HA, or they would be fenced. So all hosts withdraw first, and
//! the voters power off last.

use std::time::Duration;

use api::client::RequestContext;
use api::{ApiError, ErrorCode, HostShutdown, PowerAction, TaskState};
use futures::future::join_all;
use serde_json::json;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::rules::{self, PowerRequest};
use super::{PowerManager, REQUEST_KEY, needed_for_quorum};
use crate::sys::clock::now;

/// How long a voter stays on after a request, which all hosts get at the same moment.
const VOTER_DELAY: Duration = Duration::from_secs(6);
/// A host that has no quorum cannot withdraw anything, and shuts down regardless.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);

impl PowerManager {
    /// Shuts down those of `hosts` that answer, and returns what each has done.
    pub async fn shut_down_hosts(&self, hosts: &[Uuid]) -> Result<Vec<HostShutdown>, ApiError> {
        let pool = self.pool()?;
        rules::check_members(hosts, &pool)?;

        // Otherwise the hosts that stay on might wake the others again.
        self.store(REQUEST_KEY, json!(PowerRequest::Shutdown(now())))
            .await?;

        // A host that is off needs no quorum, and gives none.
        let off = self.mesh.unresponsive_peers().await;
        let off: Vec<Uuid> = off.iter().map(|host| host.id).collect();
        let needed = needed_for_quorum(&[hosts, &off].concat(), &pool);
        let mut outcomes: Vec<HostShutdown> = pool
            .active_members()
            .filter(|member| hosts.contains(&member.machine) && !off.contains(&member.machine))
            .map(|member| HostShutdown {
                host: member.machine,
                name: member.name.clone(),
                error: needed.contains(&member.machine).then(needed_vote),
            })
            .collect();

        let leaving = outcomes.iter_mut().filter(|outcome| outcome.error.is_none());
        let (own, mut others): (Vec<_>, Vec<_>) = leaving.partition(|outcome| outcome.host == self.host());
        let ask_others = join_all(others.iter_mut().map(async |outcome| {
            let answer = self.ask_to_shut_down(outcome.host).await;
            let silent = matches!(answer, Ok(false)).then_some(outcome.host);
            outcome.error = answer.err();
            silent
        }));
        let withdraw_own = async {
            if !own.is_empty() {
                self.withdraw_from_ha(VOTER_DELAY).await;
            }
        };
        let (silent, ()) = tokio::join!(ask_others, withdraw_own);

        // This host goes last, so that it can report on the others.
        for outcome in own {
            outcome.error = self.power_off().await.err();
        }

        // A host whose agent does not answer may be shutting down already, so nothing is known of it.
        outcomes.retain(|outcome| !silent.contains(&Some(outcome.host)));
        Ok(outcomes)
    }

    /// Returns whether the host has answered.
    async fn ask_to_shut_down(&self, host: Uuid) -> Result<bool, ApiError> {
        let context = RequestContext::generate();
        let peer = self.mesh.peer(host)?;

        match peer.client.shut_down_with_pool(&context).await {
            Ok(()) => Ok(true),
            Err(error) if error.to_api().code == ErrorCode::NoSuchEndpoint => {
                // An older agent withdraws and powers off in one step, so as a voter it goes after the others.
                if rules::voters(&self.pool()?).contains(&host) {
                    sleep(VOTER_DELAY / 2).await;
                }
                let agent = self.mesh.admin_client(host)?;
                let requested = pool_ops::host::set_power(&agent, &context, PowerAction::Off).await;
                requested.map_err(|error| error.to_api())
            }
            Err(error) if error.is_connection_error() => Ok(false),
            Err(error) => Err(error.to_api()),
        }
    }

    /// Does this host's part of [`shut_down_hosts`](Self::shut_down_hosts) on another host.
    pub async fn shut_down_with_pool(&self) -> Result<(), ApiError> {
        self.withdraw_from_ha(VOTER_DELAY).await;
        self.power_off().await
    }

    /// Withdraws this host's instances from HA. A voter then leaves the other hosts `voter_delay` to do the same.
    pub(super) async fn withdraw_from_ha(&self, voter_delay: Duration) {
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
    }

    pub(super) async fn power_off(&self) -> Result<(), ApiError> {
        self.check_not_updating()?;
        self.switch(PowerAction::Off).await
    }

    pub(super) fn check_not_updating(&self) -> Result<(), ApiError> {
        let updates = self.updates.host_status();
        let is_installing = updates
            .operation
            .is_some_and(|operation| operation.state == TaskState::Running);
        if is_installing || updates.coordinates.is_some() {
            let message = "the host is busy with an update; shut it down once that has ended";
            return Err(ApiError::new(ErrorCode::WrongState, message).with("why", "power.updating"));
        }
        Ok(())
    }
}

pub(super) fn needed_vote() -> ApiError {
    let message =
        "the hosts that stay on need this host's vote for HA; shut them down too, or choose other voters";
    ApiError::new(ErrorCode::WrongState, message).with("why", "power.quorum")
}
