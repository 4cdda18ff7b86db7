//! Upgrades a host's agent over SSH, after probing the host and getting the user's confirmation.

use std::sync::Arc;

use ssh_client::AuthPrompter;
use tokio::sync::mpsc;
use tokio::time::Instant;
use uuid::Uuid;

use super::add::{
    NEW_AGENT_RETRY_INTERVAL, NEW_AGENT_TIMEOUT, SESSION_START_TIMEOUT, agent_source, prompt_or_error,
    spawn_attempt, validate_request,
};
use super::addresses::display_address;
use super::installation;
use crate::app::App;
use crate::contract::{AddHostOutcome, AddHostRequest, ConnectionState, HostAddress};
use crate::dial::{ConnectionError, DialCredentials, SshAccess};
use crate::error::{AppError, MembershipError};
use crate::provisioning::AgentSource;
use crate::sessions::HostSessions;
use crate::sessions::prompts::{LoginEvent, login_channel};
use crate::sessions::task::fetch_first_snapshot;

/// Installs the bundled agent over the SSH connection of the host's session.
pub(crate) async fn over_session(app: &Arc<App>, id: Uuid) -> Result<Option<AddHostOutcome>, AppError> {
    let access = app.hosts().ssh_access(id)?;

    let (_, sender, events) = login_channel();
    let task_app = Arc::clone(app);
    let task_sender = sender.clone();
    let attempt = async move { install(&task_app, id, access, AgentSource::Bundled, &task_sender).await };
    spawn_attempt(app, sender, attempt);

    app.hosts().pending_prompts.next_outcome(events).await
}

/// Installs the uploaded `package`, or else this program's own agent, over a login of its own.
pub(crate) async fn over_new_login(
    app: &Arc<App>,
    id: Uuid,
    login: AddHostRequest,
    package: Option<Uuid>,
) -> Result<Option<AddHostOutcome>, AppError> {
    validate_request(&login)?;
    let source = agent_source(app, package)?;

    let (prompter, sender, events) = login_channel();
    let task_app = Arc::clone(app);
    let task_sender = sender.clone();
    let attempt =
        async move { log_in_and_install(&task_app, id, login, source, prompter, &task_sender).await };
    spawn_attempt(app, sender, attempt);

    app.hosts().pending_prompts.next_outcome(events).await
}

async fn log_in_and_install(
    app: &App,
    id: Uuid,
    login: AddHostRequest,
    source: AgentSource,
    prompter: Arc<dyn AuthPrompter>,
    sender: &mpsc::Sender<LoginEvent>,
) -> Result<AddHostOutcome, AppError> {
    let host = app.pool().read(|view| view.host(id).cloned());
    let host = host.ok_or(AppError::UnknownHost { id })?;

    let credentials = DialCredentials {
        prompter: Some(prompter),
        ..login.credentials.into()
    };
    let connection = match app.hosts().shared.dialer.dial(&login.address, &credentials).await {
        Ok(connection) => connection,
        Err(error) => return prompt_or_error(error),
    };
    let access = connection.ssh_access.clone();
    let access = access.ok_or(ConnectionError::UnusableAddress)?;

    // The app has no report of a host whose agent it has always refused.
    let expected = match host.address {
        HostAddress::Member { id } => Some(id),
        HostAddress::Local | HostAddress::Ssh { .. } => host.info.map(|info| info.id),
    };

    // An agent that is broken, or that this login may not use, cannot tell which host this is. The plan then does.
    let found = fetch_first_snapshot(connection).await.ok();
    if let Some((found, expected)) = found.zip(expected)
        && found.snapshot.host.id != expected
    {
        return Err(MembershipError::OtherHostAtAddress {
            address: display_address(&login.address),
            name: host.name,
        }
        .into());
    }

    install(app, id, access, source, sender).await
}

async fn install(
    app: &App,
    id: Uuid,
    access: SshAccess,
    source: AgentSource,
    sender: &mpsc::Sender<LoginEvent>,
) -> Result<AddHostOutcome, AppError> {
    let (installation, version) = installation::install(app, access, source, sender).await?;
    installation
        .unless_cancelled(wait_for_version(app.hosts(), id, &version))
        .await?
}

/// Waits until the host's session is connected to the upgraded agent.
async fn wait_for_version(hosts: &HostSessions, id: Uuid, wanted: &str) -> Result<AddHostOutcome, AppError> {
    let deadline = Instant::now() + NEW_AGENT_TIMEOUT;
    loop {
        let host = hosts.wait_for_host(id, SESSION_START_TIMEOUT).await?;
        let version = host.info.as_ref().map(|info| info.agent_version.as_str());
        let is_connected = matches!(host.connection, ConnectionState::Connected { .. });
        if is_connected && version == Some(wanted) {
            return Ok(AddHostOutcome::Added { host });
        }

        if Instant::now() >= deadline {
            // The login may need user input again, such as a one-time code.
            return Err(AppError::NotConnected {
                host: host.name,
                state: host.connection,
            });
        }

        // A session that has refused the previous agent does not retry by itself.
        if matches!(&host.connection, ConnectionState::Refused { error } if error.is_outdated_agent()) {
            hosts.request_reconnect(id, DialCredentials::default())?;
        }
        tokio::time::sleep(NEW_AGENT_RETRY_INTERVAL).await;
    }
}
