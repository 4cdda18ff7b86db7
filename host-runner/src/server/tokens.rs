//! Endpoints for API tokens and for the pool's automation settings.

use api::{
    ApiError, ClusterConfig, CreateToken, CreatedToken, ErrorCode, POOL_TEXT_CHARS_MAX, PoolToken,
    SetPoolAutomation, TOKEN_GROUPS_MAX, TOKENS_MAX, Timestamp, TokenRight,
};
use axum::Json;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use super::ApiState;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathId, parse_json};
use super::lan_networks::claim_pool_address;
use crate::host::hex;
use crate::state::tombstones::Deletable as _;
use crate::sys::steady_clock::trusted_now;

/// Makes secrets recognizable to people and to secret scanners.
const SECRET_PREFIX: &str = "millpond_";

/// Returns the SHA-256 digest that the pool stores instead of the secret.
fn hash_secret(secret: &str) -> String {
    hex(&Sha256::digest(secret))
}

/// Why a request has no valid token.
#[derive(Debug, Clone, Copy, thiserror::Error)]
pub enum TokenError {
    #[error("missing token: send `Authorization: Bearer TOKEN`; create one with `millpondctl token create`")]
    Missing,
    #[error("the token is unknown or has been revoked")]
    Unknown,
    #[error("the token has expired")]
    Expired,
}

impl From<TokenError> for ErrorResponse {
    fn from(error: TokenError) -> Self {
        let error = ApiError::new(ErrorCode::NotAllowed, error.to_string());
        Self::with_status(StatusCode::UNAUTHORIZED, error)
    }
}

/// Returns the bearer credential of a request.
pub fn bearer_secret(headers: &HeaderMap) -> Result<&str, TokenError> {
    let value = headers.get(header::AUTHORIZATION);
    let secret = value.and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
    secret.map(str::trim).ok_or(TokenError::Missing)
}

/// Returns the token that has this secret, unless it is revoked or has expired.
pub fn find_token(tokens: Vec<PoolToken>, secret: &str, now: Timestamp) -> Result<PoolToken, TokenError> {
    let digest = hash_secret(secret);
    let found = (tokens.into_iter()).find(|token| !token.revoked && token.digest == digest);
    match found {
        Some(token) if token.ends_at.is_some_and(|end| end <= now) => Err(TokenError::Expired),
        Some(token) => Ok(token),
        None => Err(TokenError::Unknown),
    }
}

pub async fn list(State(api): State<ApiState>) -> Result<Json<Vec<PoolToken>>, ErrorResponse> {
    let mut tokens = api.instances.admission.facts.cluster_config()?.tokens;
    tokens.retain(|token| !token.revoked);
    tokens.sort_by_key(|token| (token.created_at, token.id));
    Ok(Json(tokens))
}

pub async fn create(
    State(api): State<ApiState>,
    JsonBody(request): JsonBody<CreateToken>,
) -> Result<(StatusCode, Json<CreatedToken>), ErrorResponse> {
    validate(&request)?;
    let secret = format!("{SECRET_PREFIX}{}", hex(&rand::random::<[u8; 32]>()));
    let token = PoolToken {
        id: Uuid::now_v7(),
        generation: 1,
        name: request.name,
        digest: hash_secret(&secret),
        rights: request.rights,
        groups: request.groups,
        created_at: trusted_now(),
        ends_at: request.ends_at,
        revoked: false,
    };
    let mut is_full = false;
    api.instances.admission.facts.update_cluster_config(|config| {
        let mut changed = config.clone();
        is_full = !add_token(&mut changed.tokens, &token);
        changed
    })?;
    if is_full {
        return Err(invalid_field(
            "name",
            format!(
                "cannot create the token: a pool can have at most {TOKENS_MAX} valid tokens; revoke one first"
            ),
        ));
    }
    Ok((StatusCode::CREATED, Json(CreatedToken { token, secret })))
}

/// Adds a token and returns whether there was room. If the valid and expired tokens leave none, it revokes the expired.
fn add_token(tokens: &mut Vec<PoolToken>, added: &PoolToken) -> bool {
    let is_full = |tokens: &[PoolToken]| tokens.iter().filter(|token| !token.revoked).count() >= TOKENS_MAX;
    if is_full(tokens) {
        let has_expired = |token: &&mut PoolToken| token.ends_at.is_some_and(|end| end <= added.created_at);
        tokens.iter_mut().filter(has_expired).for_each(mark_revoked);
    }
    if is_full(tokens) {
        return false;
    }
    tokens.push(added.clone());
    tokens.sort_by_key(|token| token.id);
    true
}

fn mark_revoked(token: &mut PoolToken) {
    if !token.revoked {
        token.mark_deleted(token.version());
    }
}

pub async fn revoke(State(api): State<ApiState>, PathId(id): PathId) -> Result<StatusCode, ErrorResponse> {
    api.instances.admission.facts.update_cluster_config(|config| {
        let mut changed = config.clone();
        let tokens = changed.tokens.iter_mut();
        tokens.filter(|token| token.id == id).for_each(mark_revoked);
        changed
    })?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn set_automation(
    State(api): State<ApiState>,
    JsonBody(changes): JsonBody<serde_json::Value>,
) -> Result<Json<ClusterConfig>, ErrorResponse> {
    // The body's type already keeps what is omitted, but takes `null` for that too.
    let mut request: SetPoolAutomation = parse_json(changes.to_string().as_bytes())?;
    let is_removed = |name| changes.get(name).is_some_and(serde_json::Value::is_null);
    for (name, switch) in [
        ("balance", &mut request.balance),
        ("save_power", &mut request.save_power),
        ("fast_failover", &mut request.fast_failover),
    ] {
        if is_removed(name) {
            *switch = Some(false);
        }
    }
    if is_removed("address") {
        request.address = Some(String::new());
    }

    // A stopped instance does not answer the probe for a conflict.
    let _claim = match request
        .address
        .as_deref()
        .and_then(|text| text.trim().parse().ok())
    {
        Some(address) => Some(claim_pool_address(&api, address).await?),
        None => None,
    };
    Ok(Json(api.auto_balancer.update_settings(&request).await?))
}

fn validate(request: &CreateToken) -> Result<(), ErrorResponse> {
    let is_valid_name = |text: &str| {
        !text.trim().is_empty()
            && text.chars().count() <= POOL_TEXT_CHARS_MAX
            && !text.chars().any(char::is_control)
    };
    if !is_valid_name(&request.name) {
        let message = format!("the token name must have 1 to {POOL_TEXT_CHARS_MAX} characters");
        return Err(invalid_field("name", message));
    }
    if request.rights.is_empty() || request.rights.contains(&TokenRight::Unknown) {
        return Err(invalid_field(
            "rights",
            "a token needs one or more of the permissions look, switch and change".to_owned(),
        ));
    }
    if request.groups.len() > TOKEN_GROUPS_MAX || !request.groups.iter().all(|group| is_valid_name(group)) {
        let message =
            format!("a token can be restricted to at most {TOKEN_GROUPS_MAX} groups, each with a valid name");
        return Err(invalid_field("groups", message));
    }
    if request.ends_at.is_some_and(|end| end <= trusted_now()) {
        return Err(invalid_field(
            "ends_at",
            "the token's expiry time must be in the future".to_owned(),
        ));
    }
    Ok(())
}

fn invalid_field(field: &'static str, message: String) -> ErrorResponse {
    ApiError::new(ErrorCode::OutOfRange, message)
        .with("field", field)
        .into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_valid_tokens_count_towards_the_limit() {
        let at = |ms| Timestamp::from_unix_ms(ms).unwrap();
        let token = |created_ms, ends_at| PoolToken {
            id: Uuid::now_v7(),
            generation: 1,
            name: "ci".to_owned(),
            digest: "0".repeat(64),
            rights: Vec::new(),
            groups: Vec::new(),
            created_at: at(created_ms),
            ends_at,
            revoked: false,
        };
        let mut tokens = vec![token(0, None); TOKENS_MAX - 1];
        assert!(add_token(&mut tokens, &token(0, Some(at(10)))));
        assert!(!add_token(&mut tokens, &token(9, None)));
        assert!(add_token(&mut tokens, &token(10, None)), "one has expired");
        assert!(!add_token(&mut tokens, &token(11, None)));
        mark_revoked(&mut tokens[0]);
        assert!(add_token(&mut tokens, &token(11, None)), "one is revoked");
    }
}
