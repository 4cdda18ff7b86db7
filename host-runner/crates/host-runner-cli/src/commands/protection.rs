//! Announces what a change takes from the instances' protection, and verifies that it took no more.

use std::collections::BTreeSet;

use api::{ErrorCode, PoolChange, ProtectionPreview};
use uuid::Uuid;

use super::client::{AgentClient, RequestError};
use super::{print_notice, refusal};

/// The protection that was announced for after a change.
pub(super) struct Announcement {
    agent: AgentClient,
    preview: ProtectionPreview,
}

impl Announcement {
    /// Prints a warning for each loss.
    pub(super) async fn print(agent: &AgentClient, change: &PoolChange) -> Result<Self, RequestError> {
        let preview = preview(agent, change).await?;
        for loss in &preview.losses {
            print_notice(&format!("warning: after this change, {loss}"));
        }
        Ok(Self {
            agent: agent.clone(),
            preview,
        })
    }

    /// Fails if an instance has lost something that was not announced.
    pub(super) async fn verify(&self) -> Result<(), RequestError> {
        let actual = preview(&self.agent, &PoolChange::default()).await?;
        let losses = self.preview.unannounced_losses(&actual.instances);
        if losses.is_empty() {
            return Ok(());
        }

        let losses: Vec<String> = losses.iter().map(ToString::to_string).collect();
        let message = format!(
            "the change is made, but cost more than announced: {}",
            losses.join("; ")
        );
        Err(refusal(ErrorCode::WrongState, message))
    }
}

/// Returns the hosts that store the backups of a running job, as far as the agent tells.
pub(super) async fn backup_hosts(agent: &AgentClient) -> BTreeSet<Uuid> {
    let jobs = agent
        .client
        .backup_jobs(&agent.context)
        .await
        .unwrap_or_default()
        .jobs;

    let running = jobs.iter().filter(|job| !job.spec.is_paused);
    running.filter_map(|job| job.spec.target.machine).collect()
}

async fn preview(agent: &AgentClient, change: &PoolChange) -> Result<ProtectionPreview, RequestError> {
    match Box::pin(agent.client.preview_protection(&agent.context, change)).await {
        // An older agent cannot compare, which must not stand in the way of a drain for its own upgrade.
        Err(error) if error.to_api().code == ErrorCode::NoSuchEndpoint => Ok(ProtectionPreview::default()),
        preview => preview.map_err(|err| agent.wrap_error(err)),
    }
}
