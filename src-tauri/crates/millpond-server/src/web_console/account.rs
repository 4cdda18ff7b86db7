//! The routes under `/api/account`, by which any user manages their own credentials and sessions.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use api::client::RequestContext;
use api::{SignInMethod, USER_TEXT_CHARS_MAX, WebSession};
use axum::extract::{FromRequestParts, State};
use axum::http::request::Parts;
use axum::{Extension, Json};
use millpond_backend::clock;
use millpond_backend::contract::{AccountChange, AccountOverview, Challenge, PasskeySummary, TotpSetup};
use uuid::Uuid;

use super::WebConsole;
use super::credentials::StoredCredentials;
use super::error::AuthError;
use super::password::PasswordLogin;
use super::second_factor::{totp_setup, unix_seconds};
use crate::auth::bearer_token;
use crate::connections::Peer;
use crate::rejection::Rejection;
use crate::user_pool::UserError;

/// After this, someone who finds a signed-in browser can neither make their access permanent nor change the hosts.
const RECENT_SIGN_IN: Duration = Duration::from_secs(15 * 60);
const PASSKEYS_MAX: usize = 10;

/// The sessions that have just begun on this server. Their start times would not do, because clocks jump.
#[derive(Default)]
pub(super) struct RecentSignIns(Mutex<HashMap<Uuid, Instant>>);

impl RecentSignIns {
    pub(super) fn insert(&self, session: Uuid) {
        self.current().insert(session, Instant::now());
    }

    pub(super) fn contains(&self, token: &str) -> bool {
        self.current().contains_key(&WebSession::id_of(token))
    }

    fn current(&self) -> MutexGuard<'_, HashMap<Uuid, Instant>> {
        let mut sessions = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        sessions.retain(|_, started| started.elapsed() < RECENT_SIGN_IN);
        sessions
    }
}

/// The sessions of the user who has sent a request.
pub(super) struct Account {
    pub(super) session: WebSession,
    others: Vec<WebSession>,
    is_recent: bool,
}

impl FromRequestParts<Arc<WebConsole>> for Account {
    type Rejection = AuthError;

    async fn from_request_parts(parts: &mut Parts, console: &Arc<WebConsole>) -> Result<Self, AuthError> {
        Self::find(console, bearer_token(&parts.headers).ok_or(Rejection::NoSession)?).await
    }
}

impl Account {
    pub(super) async fn find(console: &WebConsole, token: &str) -> Result<Self, AuthError> {
        let context = RequestContext::generate();
        let status = console.agent().as_user(token).me(&context).await;
        let user = status
            .map_err(|error| Rejection::from(UserError::from(error)).for_session())?
            .user;
        let mut others = console.agent().web_sessions(&context).await?;
        others.retain(|session| session.user == user.id);
        let index = others
            .iter()
            .position(|session| session.id == WebSession::id_of(token));
        Ok(Self {
            session: others.remove(index.ok_or(Rejection::NoSession)?),
            others,
            is_recent: console.recent_sign_ins.contains(token),
        })
    }

    pub(super) async fn end_session(&self, console: &WebConsole, id: Uuid) -> Result<(), AuthError> {
        let context = RequestContext::generate().for_user(Some(&self.session.user_name));
        Ok(console
            .agent()
            .end_web_session(&context, self.session.user, id)
            .await?)
    }

    async fn credentials(&self, console: &WebConsole) -> Result<StoredCredentials, AuthError> {
        let stored = StoredCredentials::find(console.agent(), |user| user.id == self.session.user).await?;
        Ok(stored.ok_or(Rejection::NoSession)?)
    }

    fn check_may_change(&self) -> Result<(), AuthError> {
        // A passkey or a password would still work after the provider or the directory has locked the user out.
        if matches!(
            self.session.origin.method,
            SignInMethod::Oidc | SignInMethod::Ldap
        ) {
            return Err(AuthError::ManagedByProvider);
        }
        self.check_is_recent()
    }

    fn check_is_recent(&self) -> Result<(), AuthError> {
        self.is_recent.then_some(()).ok_or(AuthError::StaleSession)
    }
}

pub(super) async fn overview(
    State(console): State<Arc<WebConsole>>,
    account: Account,
) -> Result<Json<AccountOverview>, AuthError> {
    let credentials = account.credentials(&console).await?.credentials;
    Ok(Json(AccountOverview {
        passkeys: credentials
            .passkeys
            .into_iter()
            .map(|(summary, _)| summary)
            .collect(),
        recovery_codes: credentials
            .password
            .and_then(|login| login.recovery_codes.len().try_into().ok()),
        current_session: account.session,
        other_sessions: account.others,
    }))
}

/// Lets the UI ask for a new sign-in before the user has filled in a form.
pub(super) async fn is_recent(account: Account) -> Json<bool> {
    Json(account.is_recent)
}

pub(super) async fn begin_passkey(
    State(console): State<Arc<WebConsole>>,
    Extension(peer): Extension<Peer>,
    account: Account,
) -> Result<Json<Challenge>, AuthError> {
    account.check_may_change()?;
    console
        .begin_registration(peer, &account.credentials(&console).await?)
        .map(Json)
}

pub(super) async fn begin_totp(account: Account) -> Result<Json<TotpSetup>, AuthError> {
    account.check_is_recent()?;
    totp_setup(&account.session.user_name).map(Json)
}

pub(super) async fn change(
    State(console): State<Arc<WebConsole>>,
    account: Account,
    Json(change): Json<AccountChange>,
) -> Result<Json<Vec<String>>, AuthError> {
    match change {
        AccountChange::EndSession { .. } => {}
        AccountChange::SetAuthenticator { .. } => account.check_is_recent()?,
        _ => account.check_may_change()?,
    }

    let _turn = console.credentials_turn.acquire().await;
    let mut stored = account.credentials(&console).await?;
    let (credentials, mut recovery_codes) = (&mut stored.credentials, Vec::new());
    let replaced = match change {
        AccountChange::EndSession { id } => {
            return account
                .end_session(&console, id)
                .await
                .map(|()| Json(recovery_codes));
        }
        AccountChange::AddPasskey { .. } if credentials.passkeys.len() >= PASSKEYS_MAX => {
            return Err(AuthError::TooManyPasskeys);
        }
        AccountChange::AddPasskey {
            name,
            ceremony,
            credential,
        } => {
            let passkey = console.finish_registration(account.session.user, &ceremony, credential)?;
            let name = name
                .chars()
                .filter(|c| !c.is_control())
                .take(USER_TEXT_CHARS_MAX)
                .collect();
            credentials.passkeys.push((
                PasskeySummary {
                    id: Uuid::now_v7(),
                    name,
                    created_at: clock::now(),
                },
                passkey,
            ));
            SignInMethod::AccessKey
        }
        AccountChange::RemovePasskey { id } => {
            credentials.passkeys.retain(|(summary, _)| summary.id != id);
            SignInMethod::Passkey
        }
        AccountChange::SetPassword {
            password,
            totp_secret,
            code,
        } => {
            let (login, codes) = console
                .hash(move || PasswordLogin::new(&password, totp_secret, &code, unix_seconds()))
                .await??;
            (credentials.password, recovery_codes) = (Some(login), codes);
            SignInMethod::Password
        }
        AccountChange::SetAuthenticator { totp_secret, code } => {
            let hash = credentials.password.take().ok_or(AuthError::NoPassword)?.hash;
            let method = if hash.is_some() {
                SignInMethod::Password
            } else {
                SignInMethod::Ldap
            };

            let (login, codes) = PasswordLogin::with_authenticator(hash, totp_secret, &code, unix_seconds())?;
            (credentials.password, recovery_codes) = (Some(login), codes);
            method
        }
        AccountChange::RemovePassword => {
            credentials.password = None;
            SignInMethod::Password
        }
    };
    if credentials.passkeys.is_empty() && credentials.password.is_none() {
        return Err(AuthError::LastCredential);
    }
    stored.save(console.agent()).await?;
    // Whoever else had the personal link or the replaced credential loses their session.
    for other in &account.others {
        if [SignInMethod::AccessKey, replaced].contains(&other.origin.method) {
            account.end_session(&console, other.id).await?;
        }
    }
    Ok(Json(recovery_codes))
}
