//! Waits for an instance to reach a state.

use api::client::ClientError;
use api::{ErrorCode, Instance, RunState};

use super::show::format_addresses;
use crate::commands::client::RequestError;
use crate::commands::instances::Located;
use crate::commands::wait::Waiter;
use crate::commands::{print_notice, refusal};

impl Located {
    pub(in crate::commands) fn name(&self) -> &str {
        &self.instance.spec.name
    }

    /// Fetches the instance's current state.
    pub(in crate::commands) async fn fetch(&self) -> Result<Instance, RequestError> {
        let agent = &self.agent;
        let current = agent.client.instance(&agent.context, self.instance.id).await;
        current.map_err(|err| agent.wrap_error(err))
    }

    /// Polls the instance until `condition` holds, or the instance fails or stays stopped. `goal` completes "waiting for
    /// instance web-1 to".
    pub(in crate::commands) async fn wait_until(
        &self,
        waiter: &Waiter,
        goal: &str,
        condition: impl Fn(&Instance) -> bool,
    ) -> Result<Instance, RequestError> {
        let poll = async || {
            let current = self.fetch().await?;
            if condition(&current) {
                return Ok(Some(current));
            }
            if current.state == RunState::Failed {
                return Err(RequestError::InstanceFailed {
                    name: current.spec.name,
                    message: current.failure.map(|failure| failure.message).unwrap_or_default(),
                });
            }
            if current.state == RunState::Stopped && !current.wanted_running {
                let message = format!(
                    "instance {} is stopped, and nothing is starting it",
                    current.spec.name
                );
                return Err(refusal(ErrorCode::WrongState, message));
            }
            Ok(None)
        };
        let what = format!("instance {} to {goal}", self.name());
        waiter.until(&what, poll).await
    }

    /// Waits until the instance runs, and reports its addresses.
    pub(in crate::commands) async fn wait_until_running(
        &self,
        waiter: &Waiter,
    ) -> Result<Instance, RequestError> {
        let is_running = |current: &Instance| current.state == RunState::Running;
        let current = self.wait_until(waiter, "start", is_running).await?;
        let addresses = format_addresses(&current);
        let separator = if addresses.is_empty() { "" } else { " at " };
        print_notice(&format!(
            "instance {} is running{separator}{addresses}",
            current.spec.name
        ));
        Ok(current)
    }

    pub(in crate::commands) async fn wait_until_stopped(
        &self,
        waiter: &Waiter,
    ) -> Result<Instance, RequestError> {
        let is_stopped = |current: &Instance| current.state == RunState::Stopped;
        self.wait_until(waiter, "stop", is_stopped).await
    }

    /// Waits until the host no longer lists the instance.
    pub(super) async fn wait_until_gone(&self, waiter: &Waiter) -> Result<(), RequestError> {
        let agent = &self.agent;
        let poll = async || match agent.client.instance(&agent.context, self.instance.id).await {
            Ok(_) => Ok(None),
            Err(ClientError::Refused { error, .. }) if error.code == ErrorCode::InstanceNotFound => {
                Ok(Some(()))
            }
            Err(err) => Err(agent.wrap_error(err)),
        };
        let what = format!("{} to remove instance {}", agent.host_name(), self.name());
        waiter.until(&what, poll).await
    }
}
