//! Announces what a change takes from the instances' protection, and verifies that it took no more.

use std::collections::BTreeSet;

use api::{ApiRevision, ErrorCode, PoolChange, ProtectionLoss, ProtectionPreview, Safeguard};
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
        if let Some(host) = change.offline_host {
            let host = agent.name_of(host);
            for loss in &preview.during_outage {
                print_notice(&format!("warning: while {host} is off, {}", describe_lack(loss)));
            }
        }

        Ok(Self {
            agent: agent.clone(),
            preview,
        })
    }

    /// Returns the instances that were announced to have no replica during the outage.
    pub(super) fn without_replica(&self) -> BTreeSet<Uuid> {
        let losses = self.preview.during_outage.iter();
        let losses = losses.filter(|loss| loss.safeguard == Safeguard::Replica);
        losses.map(|loss| loss.id).collect()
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

/// Returns whether the host that the command has connected to can preview an outage. An agent of 0.4.0 refuses that.
pub(super) fn previews_outages(agent: &AgentClient) -> bool {
    agent.entry_info().revision() >= ApiRevision::V0_5
}

fn describe_lack(ProtectionLoss { name, safeguard, .. }: &ProtectionLoss) -> String {
    match safeguard {
        Safeguard::RestorePoints => format!("the backups of {name} that it stores cannot be restored"),
        Safeguard::ScheduledBackups => format!("{name} is not backed up"),
        Safeguard::OffsiteCopy => format!("the backups of {name} get no off-site copy"),
        Safeguard::Replica => format!("{name} has no replica"),
        Safeguard::Host | Safeguard::Unknown => format!("{name} lacks some of its protection"),
    }
}

async fn preview(agent: &AgentClient, change: &PoolChange) -> Result<ProtectionPreview, RequestError> {
    let preview = Box::pin(agent.client.preview_protection(&agent.context, change)).await;
    preview.map_err(|err| agent.wrap_error(err))
}
