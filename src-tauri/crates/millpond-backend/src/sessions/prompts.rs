//! Prompts for the user during a login or an agent installation.
//!
//! The task that needs input waits while its prompt is returned to the UI as a command's result. The user's
//! answer arrives in a later command and resumes the task.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;
use ssh_client::AuthPrompter;
use tokio::sync::{mpsc, oneshot};
use uuid::Uuid;
use zeroize::Zeroizing;

use crate::contract::{AddHostOutcome, InstallProposal, LoginChallenge, LoginPrompt};
use crate::error::AppError;
use crate::provisioning::InstallConsent;

type Responses = Vec<Zeroizing<String>>;

/// Channel that delivers the user's reply to a waiting task.
pub(crate) enum ReplySender {
    /// For a keyboard-interactive challenge.
    Challenge(oneshot::Sender<Responses>),
    /// For an installation proposal.
    Consent(oneshot::Sender<InstallConsent>),
}

impl ReplySender {
    fn is_closed(&self) -> bool {
        match self {
            Self::Challenge(sender) => sender.is_closed(),
            Self::Consent(sender) => sender.is_closed(),
        }
    }
}

/// Receives the events of one login. The channel closes once no further prompt is possible.
pub(crate) type LoginEvents = mpsc::Receiver<LoginEvent>;

/// An event from a login in progress.
pub(crate) enum LoginEvent {
    /// The SSH server sent a challenge and is waiting for the answers.
    Challenge(ssh_client::AuthChallenge, oneshot::Sender<Responses>),
    /// An agent installation is waiting for confirmation.
    InstallProposed(Box<InstallProposal>, oneshot::Sender<InstallConsent>),
    /// The attempt to add the host has finished.
    Finished(Box<Result<AddHostOutcome, AppError>>),
}

/// Forwards SSH challenges to the UI.
#[derive(Debug)]
struct UiPrompter(mpsc::Sender<LoginEvent>);

#[async_trait]
impl AuthPrompter for UiPrompter {
    async fn answer(&self, auth_challenge: ssh_client::AuthChallenge) -> Option<Responses> {
        let (reply_sender, reply) = oneshot::channel();
        self.0
            .send(LoginEvent::Challenge(auth_challenge, reply_sender))
            .await
            .ok()?;
        reply.await.ok()
    }
}

/// Creates the channel for one login. Returns the SSH prompter, a sender for the other events, and the
/// receiver.
pub(crate) fn login_channel() -> (Arc<dyn AuthPrompter>, mpsc::Sender<LoginEvent>, LoginEvents) {
    let (sender, events) = mpsc::channel(1);
    (Arc::new(UiPrompter(sender.clone())), sender, events)
}

/// Prompts that the UI has not answered yet.
#[derive(Default)]
pub(crate) struct PendingPrompts(Mutex<HashMap<Uuid, (ReplySender, LoginEvents)>>);

impl PendingPrompts {
    /// Waits for the login's next prompt or its final outcome. Returns `None` if the channel has closed.
    pub(crate) async fn next_outcome(
        &self,
        mut events: LoginEvents,
    ) -> Result<Option<AddHostOutcome>, AppError> {
        let (id, reply_sender, outcome) = match events.recv().await {
            Some(LoginEvent::Challenge(auth_challenge, reply_sender)) => {
                let challenge = to_ui_challenge(auth_challenge);
                let id = challenge.id;
                (
                    id,
                    ReplySender::Challenge(reply_sender),
                    AddHostOutcome::ChallengeReceived { challenge },
                )
            }
            Some(LoginEvent::InstallProposed(proposal, reply_sender)) => {
                let (id, proposal) = (proposal.id, *proposal);
                (
                    id,
                    ReplySender::Consent(reply_sender),
                    AddHostOutcome::InstallNeeded { proposal },
                )
            }
            Some(LoginEvent::Finished(outcome)) => return (*outcome).map(Some),
            None => return Ok(None),
        };
        let mut pending = self.lock();
        // Prune prompts whose tasks have stopped waiting.
        pending.retain(|_, (reply_sender, _)| !reply_sender.is_closed());
        pending.insert(id, (reply_sender, events));
        Ok(Some(outcome))
    }

    /// Passes the user's answers to a waiting login and returns the next outcome.
    pub(crate) async fn answer_challenge(
        &self,
        id: Uuid,
        responses: Responses,
    ) -> Result<Option<AddHostOutcome>, AppError> {
        let Some((ReplySender::Challenge(reply_sender), events)) = self.take(id) else {
            return Err(AppError::PromptExpired);
        };
        reply_sender
            .send(responses)
            .map_err(|_| AppError::PromptExpired)?;
        self.next_outcome(events).await
    }

    /// Passes the user's consent to a waiting installation and returns the next outcome.
    pub(crate) async fn confirm_install(
        &self,
        id: Uuid,
        consent: InstallConsent,
    ) -> Result<Option<AddHostOutcome>, AppError> {
        let Some((ReplySender::Consent(reply_sender), events)) = self.take(id) else {
            return Err(AppError::PromptExpired);
        };
        reply_sender.send(consent).map_err(|_| AppError::PromptExpired)?;
        self.next_outcome(events).await
    }

    /// Removes a pending prompt. Dropping the result abandons it.
    pub(crate) fn take(&self, id: Uuid) -> Option<(ReplySender, LoginEvents)> {
        self.lock().remove(&id)
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Uuid, (ReplySender, LoginEvents)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Converts an SSH challenge to the contract type and assigns it an id.
fn to_ui_challenge(auth_challenge: ssh_client::AuthChallenge) -> LoginChallenge {
    let prompts = auth_challenge.prompts.into_iter().map(|prompt| LoginPrompt {
        text: prompt.text,
        echo: prompt.echo,
    });
    LoginChallenge {
        id: Uuid::now_v7(),
        login: auth_challenge.login,
        instructions: auth_challenge.instructions,
        prompts: prompts.collect(),
    }
}
