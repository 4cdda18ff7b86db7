//! Announces what a change takes from the instances' protection, and verifies that it took no more.

use api::{ErrorCode, PoolChange, ProtectionPreview};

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

async fn preview(agent: &AgentClient, change: &PoolChange) -> Result<ProtectionPreview, RequestError> {
    let preview = Box::pin(agent.client.preview_protection(&agent.context, change)).await;
    preview.map_err(|err| agent.wrap_error(err))
}
