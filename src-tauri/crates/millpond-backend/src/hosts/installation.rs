//! The interactive part of installing the agent: asks the user for confirmation, reports progress and
//! supports cancellation.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::SshAccess;
use super::prompts::LoginEvent;
use crate::app::App;
use crate::contract::{InstallProposal, InstallStatus, UiEvent};
use crate::error::AppError;
use crate::hosts::provisioning::{self, AgentSource, ProvisionError};

/// How long to wait for the user's confirmation. The SSH connection stays open in the meantime.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(900);

/// Cancellation tokens of the installations in progress.
#[derive(Default)]
pub(super) struct Installations(Mutex<HashMap<Uuid, CancellationToken>>);

impl Installations {
    fn lock(&self) -> MutexGuard<'_, HashMap<Uuid, CancellationToken>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Cancels an installation. Returns false if it is not in progress.
    pub(super) fn cancel(&self, id: Uuid) -> bool {
        self.lock().get(&id).map(CancellationToken::cancel).is_some()
    }
}

/// Keeps an installation registered, and therefore cancellable, until dropped.
pub(super) struct InstallationGuard<'a> {
    registry: &'a Installations,
    id: Uuid,
    cancel: CancellationToken,
}

impl InstallationGuard<'_> {
    /// Runs `work` unless the installation is cancelled first.
    pub(super) async fn unless_cancelled<T>(
        &self,
        work: impl Future<Output = T>,
    ) -> Result<T, ProvisionError> {
        tokio::select! {
            output = work => Ok(output),
            () = self.cancel.cancelled() => Err(ProvisionError::Cancelled),
        }
    }
}

impl Drop for InstallationGuard<'_> {
    fn drop(&mut self) {
        self.registry.lock().remove(&self.id);
    }
}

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
        let registry = &app.hosts().installations;
        let cancel = CancellationToken::new();
        registry.lock().insert(id, cancel.clone());
        let installation = InstallationGuard { registry, id, cancel };
        let result = installation
            .unless_cancelled(provisioning::install(&host, consent, &report))
            .await?;
        match result {
            Err(ProvisionError::SudoRefused { output }) => sudo_error = Some(output),
            result => return Ok(result.map(|version| (installation, version))?),
        }
    }
}
