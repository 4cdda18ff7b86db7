//! Waits for an instance to reach a state.

use std::time::Instant;

use api::client::ClientError;
use api::{ErrorCode, Instance, RunState};

use super::container_start::{ContainerStart, StartOutcome};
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
        mut condition: impl FnMut(&Instance) -> bool,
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

    /// Like [`wait_until`](Self::wait_until), but a container must have started too. Fails if its process keeps failing.
    pub(super) async fn wait_until_started(
        &self,
        waiter: &Waiter,
        goal: &str,
        condition: impl Fn(&Instance) -> bool,
    ) -> Result<Instance, RequestError> {
        let mut start = ContainerStart::default();
        let mut failure = None;
        let is_settled = |current: &Instance| match start.observe(current, Instant::now()) {
            StartOutcome::Pending => false,
            StartOutcome::Started | StartOutcome::Exited => condition(current),
            StartOutcome::KeepsFailing(message) => {
                failure = Some(message);
                true
            }
        };
        let current = self.wait_until(waiter, goal, is_settled).await?;

        match failure {
            Some(message) => Err(RequestError::InstanceFailed {
                name: current.spec.name,
                message: format!("{message}; it keeps restarting"),
            }),
            None => Ok(current),
        }
    }

    /// Waits until the instance runs, and reports its addresses. A container that runs once may have ended by then.
    pub(in crate::commands) async fn wait_until_running(
        &self,
        waiter: &Waiter,
    ) -> Result<Instance, RequestError> {
        let current = self.wait_until_started(waiter, "start", |_| true).await?;

        match current
            .container
            .as_ref()
            .and_then(|container| container.exit_status)
        {
            Some(status) if current.state != RunState::Running => print_notice(&format!(
                "the container of instance {} has run, and exited with status {status}",
                current.spec.name
            )),
            _ => report_running(&current),
        }
        Ok(current)
    }

    pub(in crate::commands) async fn wait_until_stopped(
        &self,
        waiter: &Waiter,
    ) -> Result<Instance, RequestError> {
        let is_stopped = |current: &Instance| current.state == RunState::Stopped;
        self.wait_until(waiter, "stop", is_stopped).await
    }

    /// Waits for the end of a shutdown that this command has requested. Fails once the guest has missed its deadline,
    /// or at the time limit if the user has given one.
    pub(super) async fn wait_for_shutdown(
        &self,
        waiter: &Waiter,
        goal: &str,
        is_done: impl Fn(&Instance) -> bool,
    ) -> Result<Instance, RequestError> {
        let mut overdue = None;
        let is_settled = |current: &Instance| {
            overdue = current.overdue_shutdown().filter(|_| !is_done(current));
            is_done(current) || (overdue.is_some() && !waiter.has_timeout())
        };
        let result = self.wait_until(waiter, goal, is_settled).await;

        let Some(error) = overdue else {
            return result;
        };
        let name = self.name();
        let message = format!(
            "cannot {goal} {name}: {} with `millpondctl instance {goal} {name} --force`",
            error.message
        );
        Err(refusal(error.code, message))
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

pub(super) fn report_running(instance: &Instance) {
    let addresses = format_addresses(instance);
    let separator = if addresses.is_empty() { "" } else { " at " };
    print_notice(&format!(
        "instance {} is running{separator}{addresses}",
        instance.spec.name
    ));

    // A running instance's failure is a setting that is not in effect, such as a port that could not be opened.
    if let Some(failure) = &instance.failure {
        print_notice(&format!("warning: {}", failure.message));
    }
}
