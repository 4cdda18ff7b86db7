//! The routes by which a browser signs in to the web console.

use std::sync::Arc;

use api::client::{ClientError, RequestContext};
use api::{SESSION_TOKEN_PREFIX, SessionOrigin, SignInMethod, User, UserRole};
use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use axum::http::{HeaderMap, header};
use axum::{Extension, Json};
use millpond_backend::contract::{
    Challenge, SessionGrant, SessionScope, SignInOptions, SignInOutcome, SignInProof,
};
use tokio::time::Instant;

use super::credentials::{StoredCredentials, context_of};
use super::error::AuthError;
use super::second_factor::Verified;
use super::{WebConsole, password};
use crate::connections::Peer;
use crate::rejection::Rejection;
use crate::sign_in::KEY_BYTES_MAX;
use crate::user_pool::UserError;

pub(super) async fn options(State(console): State<Arc<WebConsole>>) -> Json<SignInOptions> {
    Json(SignInOptions {
        origin: console.origin(),
        has_identity_provider: console.settings().oidc.is_some(),
        has_ldap: console.ldap().is_some(),
    })
}

pub(super) async fn begin_with_passkey(
    State(console): State<Arc<WebConsole>>,
    Extension(peer): Extension<Peer>,
) -> Result<Json<Challenge>, AuthError> {
    console.begin_passkey_sign_in(peer).map(Json)
}

pub(super) async fn begin_with_provider(
    State(console): State<Arc<WebConsole>>,
    Extension(peer): Extension<Peer>,
) -> Result<Json<Challenge>, AuthError> {
    if !console.provider_starts.charge(peer, Instant::now()) {
        return Err(Rejection::Throttled.into());
    }
    Box::pin(console.begin_oidc_sign_in(peer)).await.map(Json)
}

pub(super) async fn login(
    State(console): State<Arc<WebConsole>>,
    Extension(peer): Extension<Peer>,
    headers: HeaderMap,
    proof: Result<Json<SignInProof>, JsonRejection>,
) -> Result<Json<SignInOutcome>, AuthError> {
    let Json(proof) = proof.map_err(|_| Rejection::NoCredential)?;

    // Only a password can be guessed. The other proofs stay usable, so that nobody locks out a class behind one address.
    let is_within_limit = console.attempts.charge(peer, Instant::now());
    if !is_within_limit && matches!(proof, SignInProof::Password { .. } | SignInProof::Ldap { .. }) {
        return Err(Rejection::Throttled.into());
    }

    let (method, checked) = console.check_proof(proof).await;
    if is_within_limit {
        match &checked {
            // An outage of the directory must not use up the attempts of a local administrator at the same address.
            Ok(_) | Err(AuthError::LdapUnavailable) => console.attempts.refund(peer),
            Err(reason) => tracing::warn!(%peer, ?method, %reason, "rejected a sign-in"),
        }
    }

    let user_agent = headers
        .get(header::USER_AGENT)
        .and_then(|value| value.to_str().ok());
    let origin = SessionOrigin {
        method,
        address: peer.to_string(),
        user_agent: user_agent.unwrap_or_default().to_owned(),
    };
    Ok(Json(match checked? {
        Verified::User(user) => SignInOutcome::Granted(console.start_session(&user, &origin).await?),
        Verified::Enrolled { user, recovery_codes } => SignInOutcome::Enrolled {
            grant: console.start_session(&user, &origin).await?,
            recovery_codes,
        },
        Verified::NeedsAuthenticator(totp) => SignInOutcome::NeedsAuthenticator { totp },
    }))
}

impl WebConsole {
    async fn check_proof(&self, proof: SignInProof) -> (SignInMethod, Result<Verified, AuthError>) {
        let (method, user) = match proof {
            SignInProof::Ldap {
                account,
                password,
                code,
                totp_secret,
            } => {
                let checked = self.check_ldap_account(&account, &password, &code, totp_secret);
                return (SignInMethod::Ldap, Box::pin(checked).await);
            }
            SignInProof::Password { name, password, code } => (
                SignInMethod::Password,
                Box::pin(self.check_password(&name, password, &code)).await,
            ),
            SignInProof::AccessKey { key } => (
                SignInMethod::AccessKey,
                Box::pin(self.check_access_key(key.trim())).await,
            ),
            SignInProof::Passkey { ceremony, credential } => (
                SignInMethod::Passkey,
                Box::pin(self.check_passkey(&ceremony, credential)).await,
            ),
            SignInProof::Oidc {
                ceremony,
                code,
                state,
            } => (
                SignInMethod::Oidc,
                Box::pin(self.check_authorization(&ceremony, code, &state)).await,
            ),
        };
        (method, user.map(Verified::User))
    }

    async fn start_session(&self, user: &User, origin: &SessionOrigin) -> Result<SessionGrant, AuthError> {
        let context = context_of(user);
        let token = self
            .agent()
            .start_web_session(&context, user.id, origin)
            .await?
            .token;
        self.recent_sign_ins.insert(api::WebSession::id_of(&token));

        let scope = if user.spec.role == UserRole::Admin {
            SessionScope::Console
        } else {
            SessionScope::Portal
        };
        Ok(SessionGrant { token, scope })
    }

    /// Runs a slow hash. Its permit lasts as long as it does, even if the client has gone.
    pub(super) async fn hash<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, AuthError> {
        let permit = Arc::clone(&self.hashes).acquire_owned().await;
        let result = tokio::task::spawn_blocking(move || (work(), permit).0).await;
        Ok(result.map_err(|_| Rejection::PoolUnreachable)?)
    }

    /// A personal link is an invitation: it works until the user has set credentials of their own.
    async fn check_access_key(&self, key: &str) -> Result<User, AuthError> {
        // The agent would accept a session's token, which could then be renewed forever.
        if key.len() > KEY_BYTES_MAX || key.contains(SESSION_TOKEN_PREFIX) {
            return Err(Rejection::UnknownKey.into());
        }
        match self.agent().as_user(key).me(&RequestContext::generate()).await {
            Ok(status) => Ok(status.user),
            Err(ClientError::Refused { error, .. })
                if error.details.get("why") == Some(&"key_retired".into()) =>
            {
                Err(AuthError::Refused(error))
            }
            Err(error) => Err(Rejection::from(UserError::from(error)).into()),
        }
    }

    async fn check_password(&self, name: &str, password: String, code: &str) -> Result<User, AuthError> {
        let name = name.trim().to_ascii_lowercase();
        let find = || StoredCredentials::find(self.agent(), |user| user.spec.name == name);
        let hash = find().await?.and_then(|stored| stored.credentials.password?.hash);
        let verified = self
            .hash(move || password::verify(hash.as_deref(), &password).then_some(hash))
            .await?;
        let hash = verified.flatten().ok_or(AuthError::WrongPassword)?;

        // The password may have been changed while it was being checked.
        let _turn = self.credentials_turn.acquire().await;
        let stored = find().await?.ok_or(AuthError::WrongPassword)?;
        let login = stored.credentials.password.as_ref();
        if login.and_then(|login| login.hash.as_ref()) != Some(&hash) {
            return Err(AuthError::WrongPassword);
        }
        self.redeem_code(stored, code).await
    }
}
