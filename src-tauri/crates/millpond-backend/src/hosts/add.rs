//! Adding and removing hosts.
//!
//! Adding a host may need input from the user, such as a host key confirmation or a password. The UI then
//! retries with all credentials collected so far; no state is kept between attempts. Keyboard-interactive
//! challenges are the exception: the login stays open while the user answers, because a one-time code cannot
//! be reused.

use std::sync::Arc;
use std::time::Duration;

use api::ErrorCode;
use api::client::Retry;
use bytes::Bytes;
use ssh_client::{AuthPrompter, Secrets, SshError, SshSession};
use tokio::sync::mpsc;
use tokio::time::Instant;
use uuid::Uuid;
use zeroize::Zeroizing;

use super::addresses::{NAME_BYTES_MAX, choose_name, display_address, ssh_host};
use super::{installation, members};
use crate::app::App;
use crate::app::pools::FIRST_POOL;
use crate::clock;
use crate::contract::{
    ActivityKind, AddHostOutcome, AddHostRequest, ConnectionState, HostAddress, InstallConfirmation,
    LoginCredentials, PoolHost, UnknownHostKey,
};
use crate::dial::{ConnectionError, DialCredentials};
use crate::error::AppError;
use crate::history::{History, SavedHost};
use crate::provisioning::{AgentSource, InstallConsent};
use crate::sessions::HostSessions;
use crate::sessions::prompts::{LoginEvent, login_channel};
use crate::sessions::task::{EstablishedConnection, SessionContext, establish, fetch_first_snapshot};

/// Maximum length of a path or secret.
const TEXT_BYTES_MAX: usize = 4096;

/// Maximum size of a private key that a browser sends. The largest RSA keys have 13 KB.
const IDENTITY_BYTES_MAX: usize = 32 << 10;

/// How long to wait for a newly installed agent to respond, and how often to retry.
pub(super) const NEW_AGENT_TIMEOUT: Duration = Duration::from_secs(60);
pub(super) const NEW_AGENT_RETRY_INTERVAL: Duration = Duration::from_millis(300);

/// How long to wait for a new session to publish the snapshot that was already fetched.
pub(super) const SESSION_START_TIMEOUT: Duration = Duration::from_secs(5);

/// A login shell that takes longer to start uses up most of the time that a request has.
const LOGIN_SHELL_TIMEOUT: Duration = Duration::from_secs(5);

/// Tries to add a host. A need for user input is an outcome, not an error: the UI collects the input and then
/// retries or continues the login.
pub(crate) async fn add(
    app: &Arc<App>,
    request: AddHostRequest,
    package: Option<Uuid>,
) -> Result<AddHostOutcome, AppError> {
    validate_request(&request)?;
    if request.address == HostAddress::Local && app.pool_id() != FIRST_POOL {
        return Err(ConnectionError::InOtherPool.into());
    }
    if app.serving_host().is_some() && ssh_host(&request.address).is_none() {
        return Err(ConnectionError::UnusableAddress.into());
    }
    let existing_id = check_duplicate_address(app.hosts(), &request.address)?;
    let source = agent_source(app, package)?;

    let (prompter, sender, events) = login_channel();
    let task_app = Arc::clone(app);
    let task_sender = sender.clone();
    let attempt =
        async move { try_add(&task_app, request, existing_id, source, prompter, &task_sender).await };
    spawn_attempt(app, sender, attempt);

    let outcome = app.hosts().pending_prompts.next_outcome(events).await?;
    outcome.ok_or(AppError::PromptExpired)
}

/// Returns the agent to install: the uploaded `package`, or else this program's own.
pub(super) fn agent_source(app: &App, package: Option<Uuid>) -> Result<AgentSource, AppError> {
    Ok(match (package, app.serving_host()) {
        (Some(id), _) => AgentSource::Uploaded(app.uploaded_package().get(id)?),
        (None, Some(_)) => AgentSource::ServingHost,
        (None, None) => AgentSource::Bundled,
    })
}

/// Runs `attempt` in a task of its own, which outlives the command while the UI shows a prompt.
pub(super) fn spawn_attempt(
    app: &App,
    sender: mpsc::Sender<LoginEvent>,
    attempt: impl Future<Output = Result<AddHostOutcome, AppError>> + Send + 'static,
) {
    let attempt = app
        .shutdown_token()
        .clone()
        .run_until_cancelled_owned(Box::pin(attempt));
    app.spawn(async move {
        if let Some(outcome) = attempt.await {
            // Sending fails only if the UI is no longer waiting.
            let _ = sender.send(LoginEvent::Finished(Box::new(outcome))).await;
        }
    });
}

async fn try_add(
    app: &App,
    request: AddHostRequest,
    existing_id: Option<Uuid>,
    source: AgentSource,
    prompter: Arc<dyn AuthPrompter>,
    sender: &mpsc::Sender<LoginEvent>,
) -> Result<AddHostOutcome, AppError> {
    let hosts = app.hosts();
    let mut credentials = DialCredentials::from(request.credentials);
    credentials.prompter = Some(prompter);
    let dialer = &hosts.shared.dialer;
    let connection = match dialer.dial(&request.address, &credentials).await {
        Ok(connection) => connection,
        Err(error) => return prompt_or_error(error),
    };
    let access = connection.ssh_access.clone();
    let established = match (
        fetch_first_snapshot(connection).await.and_then(require_supported),
        access,
    ) {
        (Ok(established), _) => established,
        (Err(error), Some(access)) if error.is_agent_missing() => {
            let (installation, _) = installation::install(app, access, source, sender).await?;
            let connecting = connect_to_new_agent(&hosts.shared, &request.address, &credentials);
            match installation.unless_cancelled(connecting).await? {
                Ok(established) => established,
                Err(error) => return prompt_or_error(error),
            }
        }
        (Err(ConnectionError::Client(error)), Some(access)) if error.is_timeout() => {
            return Err(explain_timeout(&access.ssh, error.into()).await.into());
        }
        (Err(error), _) => return prompt_or_error(error),
    };

    // The web console reaches the host over the cluster network from now on, so the credentials end here.
    if let Some(serving) = app.serving_host() {
        let (joiner, info) = (&established.connection.client, &established.snapshot.host);
        let host = members::add(app, serving, request.name, &request.address, joiner, info).await?;
        return Ok(AddHostOutcome::Added { host });
    }

    credentials.prompter = None;
    if let Some(id) = existing_id {
        hosts.invitations().insert(id);
        let host = restart_session(hosts, id, established, credentials).await?;
        return Ok(AddHostOutcome::Added { host });
    }
    let (name, address) = (request.name, request.address);
    let host = register_host(hosts, app.history(), name, address, established, credentials).await?;
    Ok(AddHostOutcome::Added { host })
}

fn require_supported(established: EstablishedConnection) -> Result<EstablishedConnection, ConnectionError> {
    let host = &established.snapshot.host;
    host.check_supported(&host.hostname)
        .map_err(ConnectionError::OutdatedAgent)?;
    Ok(established)
}

/// Blames the login shell for a timeout if it cannot even run an empty command in time.
async fn explain_timeout(ssh: &SshSession, timeout: ConnectionError) -> ConnectionError {
    match ssh
        .run("exit", Bytes::new(), LOGIN_SHELL_TIMEOUT, &mut |_| {})
        .await
    {
        Err(SshError::DeadlineExceeded {
            address, deadline, ..
        }) if deadline == LOGIN_SHELL_TIMEOUT => ConnectionError::SlowLoginShell { address },
        _ => timeout,
    }
}

/// Connects to a newly installed agent. This needs a new login, because the access granted by the
/// installation does not apply to the existing one.
async fn connect_to_new_agent(
    shared: &SessionContext,
    address: &HostAddress,
    credentials: &DialCredentials,
) -> Result<EstablishedConnection, ConnectionError> {
    Retry::until(Instant::now() + NEW_AGENT_TIMEOUT, NEW_AGENT_RETRY_INTERVAL)
        .run(
            || async { require_supported(establish(shared, address, credentials).await?) },
            ConnectionError::is_agent_missing,
        )
        .await
}

/// Confirms an agent installation and returns the next outcome.
pub(crate) async fn confirm_install(
    app: &App,
    confirmation: InstallConfirmation,
) -> Result<Option<AddHostOutcome>, AppError> {
    let InstallConfirmation {
        proposal,
        plan,
        password,
        witness,
    } = confirmation;
    validate_text("password", password.as_deref())?;
    let consent = InstallConsent {
        plan: usize::try_from(plan).unwrap_or(usize::MAX),
        password: password.map(Zeroizing::new),
        is_witness: witness,
    };
    app.hosts()
        .pending_prompts
        .confirm_install(proposal, consent)
        .await
}

/// Declines or cancels an agent installation. Returns false if there was nothing to cancel.
pub(crate) fn cancel_install(app: &App, proposal: Uuid) -> bool {
    let hosts = app.hosts();
    hosts.pending_prompts.take(proposal).is_some() | app.installations().cancel(proposal)
}

/// Passes the user's answers to a waiting login and returns the next outcome.
pub(crate) async fn answer_challenge(
    app: &App,
    challenge: Uuid,
    answers: Vec<String>,
) -> Result<Option<AddHostOutcome>, AppError> {
    for answer in &answers {
        validate_text("answers", Some(answer))?;
    }
    let responses = answers.into_iter().map(Zeroizing::new).collect();
    app.hosts()
        .pending_prompts
        .answer_challenge(challenge, responses)
        .await
}

/// Converts an error that user input can resolve into an outcome. Other errors are passed through.
pub(super) fn prompt_or_error(error: ConnectionError) -> Result<AddHostOutcome, AppError> {
    match error {
        ConnectionError::Ssh(SshError::HostKeyUnknown {
            address,
            key_type,
            fingerprint,
        }) => Ok(AddHostOutcome::ConfirmHostKey {
            host_key: UnknownHostKey {
                address,
                key_type,
                fingerprint,
            },
        }),
        ConnectionError::Ssh(SshError::PassphraseNeeded {
            path,
            refused: rejected,
        }) => Ok(AddHostOutcome::PassphraseNeeded {
            path: path.display().to_string(),
            rejected,
        }),
        ConnectionError::Ssh(SshError::AuthenticationFailed {
            address,
            user,
            password_possible: true,
            password_refused,
            left: skipped_keys,
            ..
        }) => Ok(AddHostOutcome::PasswordNeeded {
            login: ssh_client::login_id(&user, &address),
            rejected: password_refused,
            skipped_keys,
        }),
        other => Err(other.into()),
    }
}

/// Restarts the session of a pool host whose missing agent has been reinstalled.
async fn restart_session(
    hosts: &HostSessions,
    id: Uuid,
    established: EstablishedConnection,
    credentials: DialCredentials,
) -> Result<PoolHost, AppError> {
    let existing = hosts.shared.pool.read(|view| view.host(id).cloned());
    let existing = existing.ok_or(AppError::UnknownHost { id })?;
    let saved = SavedHost {
        id,
        name: existing.name,
        address: existing.address,
        draining: existing.draining,
    };
    hosts.start_session(saved, credentials, Some(established));
    hosts.wait_for_host(id, SESSION_START_TIMEOUT).await
}

/// Saves the host and starts its session. Holds the membership lock, so that the uniqueness checks are still
/// valid when the host is saved.
async fn register_host(
    hosts: &HostSessions,
    history: &History,
    name: Option<String>,
    address: HostAddress,
    established: EstablishedConnection,
    credentials: DialCredentials,
) -> Result<PoolHost, AppError> {
    let _guard = hosts.shared.boundaries.membership_lock.lock().await;
    check_duplicate_address(hosts, &address)?;
    let id = Uuid::now_v7();
    let pool = &hosts.shared.pool;
    let info = &established.snapshot.host;
    hosts.shared.boundaries.check(pool, info)?;
    if let Some(duplicate) = pool.read(|view| view.find_duplicate_host(id, info.id)) {
        return Err(AppError::DuplicateHost {
            address: display_address(&address),
            name: duplicate.name,
        });
    }
    let taken: Vec<String> = pool.read(|view| view.hosts().map(|host| host.name.clone()).collect());
    let name = choose_name(name, &address, &info.hostname, &taken)?;
    let saved = SavedHost {
        id,
        name,
        address,
        draining: false,
    };
    history.add_host(&saved, clock::now()).await?;
    hosts
        .shared
        .recorder
        .record_host_event(ActivityKind::HostAdded, &saved.name, None)
        .await;
    hosts.invitations().insert(id);
    hosts.start_session(saved, credentials, Some(established));
    hosts.wait_for_host(id, SESSION_START_TIMEOUT).await
}

/// Fails if a host with this address is already in the pool, unless its agent is missing. In that case
/// returns the host's id, so that the agent can be reinstalled.
fn check_duplicate_address(hosts: &HostSessions, address: &HostAddress) -> Result<Option<Uuid>, AppError> {
    let existing = hosts.shared.pool.read(|view| {
        let mut pool_hosts = view.hosts();
        pool_hosts.find(|host| host.address == *address).cloned()
    });
    let Some(existing) = existing else { return Ok(None) };
    match existing.connection {
        ConnectionState::Unreachable { error, .. } | ConnectionState::Refused { error }
            if error.code == ErrorCode::AgentMissing =>
        {
            Ok(Some(existing.id))
        }
        _ => Err(AppError::DuplicateHost {
            address: display_address(address),
            name: existing.name,
        }),
    }
}

pub(super) fn validate_request(request: &AddHostRequest) -> Result<(), AppError> {
    if let HostAddress::Ssh {
        host,
        user,
        port,
        identity_file,
    } = &request.address
    {
        validate_name("host", host)?;
        // Many programs would parse a leading dash as an option, and no host name starts with one.
        if host.starts_with('-') {
            return Err(AppError::InvalidText {
                field: "host",
                rule: "must not begin with a dash",
            });
        }
        if let Some(user) = user {
            validate_name("user", user)?;
        }
        if *port == Some(0) {
            return Err(AppError::OutOfRange {
                field: "port",
                value: 0,
                min: 1,
                max: 65_535,
            });
        }
        validate_text("identity_file", identity_file.as_deref())?;
    }
    if let Some(name) = &request.name
        && (name.trim().is_empty() || name.len() > NAME_BYTES_MAX || name.contains(char::is_control))
    {
        return Err(AppError::InvalidText {
            field: "name",
            rule: "must be 1 to 255 bytes without control characters, and not blank",
        });
    }
    validate_credentials(&request.credentials)
}

/// Rejects credentials that are too long or contain NUL.
pub(crate) fn validate_credentials(credentials: &LoginCredentials) -> Result<(), AppError> {
    for fingerprint in &credentials.accepted_fingerprints {
        validate_text("accepted_fingerprints", Some(fingerprint))?;
    }
    for (key, secret) in &credentials.secrets {
        validate_text("secrets", Some(key))?;
        if !key.starts_with(Secrets::IDENTITY_PREFIX) {
            validate_text("secrets", Some(secret))?;
        } else if secret.len() > IDENTITY_BYTES_MAX {
            return Err(AppError::InvalidText {
                field: "identity_file",
                rule: "must be a private key of at most 32 KiB",
            });
        }
    }
    Ok(())
}

fn validate_name(field: &'static str, name: &str) -> Result<(), AppError> {
    let is_invalid = |character: char| character.is_control() || character.is_whitespace();
    if name.is_empty() || name.len() > NAME_BYTES_MAX || name.contains(is_invalid) {
        return Err(AppError::InvalidText {
            field,
            rule: "must be 1 to 255 bytes without blanks and control characters",
        });
    }
    Ok(())
}

fn validate_text(field: &'static str, text: Option<&str>) -> Result<(), AppError> {
    if text.is_some_and(|text| text.len() > TEXT_BYTES_MAX || text.contains('\0')) {
        return Err(AppError::InvalidText {
            field,
            rule: "must be at most 4096 bytes without NUL",
        });
    }
    Ok(())
}

/// Removes a host from the pool and the database. Nothing changes on the host itself.
pub(crate) async fn remove(
    hosts: &HostSessions,
    history: &History,
    id: Uuid,
    name: &str,
) -> Result<(), AppError> {
    let _guard = hosts.shared.boundaries.membership_lock.lock().await;
    history.remove_host(id).await?;
    hosts.stop_session(id);
    hosts
        .shared
        .recorder
        .record_host_event(ActivityKind::HostRemoved, name, None)
        .await;
    Ok(())
}
