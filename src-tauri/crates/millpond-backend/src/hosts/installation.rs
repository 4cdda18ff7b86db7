//! The interactive part of installing the agent: asks the user for confirmation, reports progress and
//! supports cancellation.

use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use uuid::Uuid;

use crate::app::App;
use crate::app::installations::InstallationGuard;
use crate::contract::{InstallProposal, InstallStatus, UiEvent};
use crate::dial::SshAccess;
use crate::error::AppError;
use crate::provisioning::{self, AgentSource, ProvisionError};
use crate::sessions::prompts::LoginEvent;

/// How long to wait for the user's confirmation. The SSH connection stays open in the meantime.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(900);

/// Probes a host, asks the user for confirmation and installs the agent. Asks again if `sudo` rejects the
/// password. Also returns the version that the host then has.
pub(super) async fn install<'a>(
    app: &'a App,
    access: SshAccess,
    source: AgentSource,
    sender: &mpsc::Sender<LoginEvent>,
) -> Result<(InstallationGuard<'a>, String), AppError> {
    let address = access.ssh.address().to_owned();
    let host = provisioning::probe_host(access, source).await?;
    let mut sudo_error = None;
    loop {
        let id = Uuid::now_v7();
        let proposal = InstallProposal {
            id,
            login: ssh_client::login_id(&host.facts.user, &address),
            probe: host.facts.summary.clone(),
            plans: host.plans.clone(),
            sudo_error: sudo_error.take(),
        };
        let (reply_sender, reply) = oneshot::channel();
        let event = LoginEvent::InstallProposed(Box::new(proposal), reply_sender);
        sender
            .send(event)
            .await
            .map_err(|_| ProvisionError::NotConfirmed)?;
        let consent = tokio::time::timeout(CONFIRMATION_TIMEOUT, reply).await;
        let consent = consent
            .ok()
            .and_then(Result::ok)
            .ok_or(ProvisionError::NotConfirmed)?;
        let report = |step, percent| {
            let status = InstallStatus { id, step, percent };
            app.pool().publish(UiEvent::Installing { status });
        };
        let installation = app.installations().begin(id);
        let result = installation
            .unless_cancelled(provisioning::install(&host, consent, &report))
            .await?;
        match result {
            Err(ProvisionError::SudoRefused { output }) => sudo_error = Some(output),
            result => return Ok(result.map(|version| (installation, version))?),
        }
    }
}
