//! Shuts down several hosts at once.
//!
//! Each host needs quorum to withdraw its instances from HA, or they would be fenced. So all hosts withdraw first, and
//! the voters power off last.

use std::time::Duration;

use api::client::RequestContext;
use api::{ApiError, ErrorCode, HostShutdown, PowerAction, ShutDownHosts};
use futures::future::join_all;
use serde_json::json;
use uuid::Uuid;

use super::rules::{self, PowerRequest};
use super::{PowerManager, REQUEST_KEY, busy_with_update, needed_for_quorum};
use crate::sys::clock::now;

/// How long a voter stays on after a request, which all hosts get at the same moment.
const VOTER_DELAY: Duration = Duration::from_secs(6);

impl PowerManager {
    /// Shuts down those of `hosts` that answer, and returns what each has done.
    pub async fn shut_down_hosts(&self, hosts: &[Uuid]) -> Result<Vec<HostShutdown>, ApiError> {
        let pool = self.pool()?;
        rules::check_members(hosts, &pool)?;

        // Otherwise the hosts that stay on might wake the others again.
        self.store(
            self.mesh
                .records
                .note(REQUEST_KEY, json!(PowerRequest::Shutdown(now()))),
        )
        .await?;

        // A host that is off needs no quorum, and gives none.
        let off = self.mesh.unresponsive_peers().await;
        let off: Vec<Uuid> = off.iter().map(|host| host.id).collect();
        let leaving = [hosts, &off].concat();
        let needed = needed_for_quorum(&leaving, &pool);
        let mut outcomes: Vec<HostShutdown> = pool
            .active_members()
            .filter(|member| hosts.contains(&member.machine) && !off.contains(&member.machine))
            .map(|member| HostShutdown {
                host: member.machine,
                name: member.name.clone(),
                error: needed.contains(&member.machine).then(needed_vote),
            })
            .collect();

        let asked = outcomes.iter_mut().filter(|outcome| outcome.error.is_none());
        let (own, mut others): (Vec<_>, Vec<_>) = asked.partition(|outcome| outcome.host == self.host());
        let ask_others = join_all(others.iter_mut().map(async |outcome| {
            let answer = self.ask_to_shut_down(outcome.host, &leaving).await;
            let silent = matches!(answer, Ok(false)).then_some(outcome.host);
            outcome.error = answer.err();
            silent
        }));
        let prepare_own = async {
            if own.is_empty() {
                return Ok(());
            }
            self.prepare_shutdown(&leaving).await
        };
        let (silent, prepared) = tokio::join!(ask_others, prepare_own);

        // This host goes last, so that it can report on the others.
        if let Some(outcome) = own.into_iter().next() {
            outcome.error = match prepared {
                Ok(()) => self.power_off().await.err(),
                Err(error) => Some(error),
            };
        }

        // A host whose agent does not answer may be shutting down already, so nothing is known of it.
        outcomes.retain(|outcome| !silent.contains(&Some(outcome.host)));
        Ok(outcomes)
    }

    /// Returns whether the host has answered.
    async fn ask_to_shut_down(&self, host: Uuid, leaving: &[Uuid]) -> Result<bool, ApiError> {
        let context = RequestContext::generate();
        let peer = self.mesh.peer(host)?;
        let request = ShutDownHosts {
            hosts: leaving.to_vec(),
        };

        match peer.client.shut_down_with_pool(&context, &request).await {
            Ok(()) => Ok(true),
            Err(error) if error.is_connection_error() => Ok(false),
            Err(error) => Err(error.to_api()),
        }
    }

    /// Does this host's part of [`shut_down_hosts`](Self::shut_down_hosts) on another host.
    pub async fn shut_down_with_pool(&self, leaving: &[Uuid]) -> Result<(), ApiError> {
        self.prepare_shutdown(leaving).await?;
        self.power_off().await
    }

    async fn prepare_shutdown(&self, leaving: &[Uuid]) -> Result<(), ApiError> {
        self.check_not_updating()?;

        let dependants = self.withdraw_from_ha(leaving, VOTER_DELAY).await;
        self.check_no_dependants(&dependants)
    }

    pub(super) async fn power_off(&self) -> Result<(), ApiError> {
        self.forget_shutdown();
        self.check_not_updating()?;
        self.switch(PowerAction::Off).await
    }

    pub(super) fn check_not_updating(&self) -> Result<(), ApiError> {
        if self.updates.host_status().coordinates.is_some() {
            return Err(busy_with_update());
        }
        self.check_not_installing()
    }
}

fn needed_vote() -> ApiError {
    let message =
        "the hosts that stay on need this host's vote for HA; shut them down too, or choose other voters";
    ApiError::new(ErrorCode::WrongState, message).with("why", "power.quorum")
}
