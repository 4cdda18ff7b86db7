//! Signs users in through an OpenID Connect provider, with the authorization code flow and PKCE.

use std::collections::BTreeMap;

use api::{OidcSettings, User};
use http_client::Exchange;
use millpond_backend::contract::Challenge;
use openidconnect::core::{
    CoreAuthenticationFlow, CoreClient, CoreClientAuthMethod, CoreGenderClaim,
    CoreJweContentEncryptionAlgorithm, CoreJwsSigningAlgorithm, CoreProviderMetadata,
};
use openidconnect::{
    AdditionalClaims, AuthType, AuthorizationCode, ClientId, ClientSecret, CsrfToken, EndpointMaybeSet,
    EndpointNotSet, EndpointSet, IdToken, IssuerUrl, Nonce, OAuth2TokenResponse as _, PkceCodeChallenge,
    RedirectUrl, Scope, TokenResponse as _, UserInfoClaims,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::WebConsole;
use super::ceremonies::{AuthorizationState, Ceremony};
use super::claims;
use super::error::AuthError;
use crate::connections::Peer;

/// Providers send some claims only for these scopes, and may refuse a scope that they do not list.
const OPTIONAL_SCOPES: [&str; 2] = ["email", "groups"];

#[derive(Debug, Serialize, Deserialize)]
struct AnyClaims {
    #[serde(flatten)]
    claims: BTreeMap<String, Value>,
}

impl AdditionalClaims for AnyClaims {}

struct Provider {
    settings: OidcSettings,
    client: CoreClient<
        EndpointSet,
        EndpointNotSet,
        EndpointNotSet,
        EndpointNotSet,
        EndpointMaybeSet,
        EndpointMaybeSet,
    >,
    optional_scopes: Vec<Scope>,
    http: Exchange,
}

fn failure(error: impl std::error::Error + 'static) -> AuthError {
    AuthError::Provider(millpond_backend::error_chain::error_chain(&error))
}

impl Provider {
    /// Reads the provider's metadata and keys. They are not cached, so a rotation of keys needs no handling.
    async fn discover(console: &WebConsole) -> Result<Self, AuthError> {
        let (settings, origin) = console
            .settings()
            .oidc
            .zip(console.origin())
            .ok_or(AuthError::NotConfigured)?;
        let (http, issuer) = (
            Exchange::new(None).map_err(failure)?,
            IssuerUrl::new(settings.issuer.clone()).map_err(failure)?,
        );
        let metadata = CoreProviderMetadata::discover_async(issuer, &|request| http.clone().send(request))
            .await
            .map_err(failure)?;
        let mut optional_scopes = metadata.scopes_supported().cloned().unwrap_or_default();
        optional_scopes.retain(|scope| OPTIONAL_SCOPES.contains(&scope.as_str()));
        let methods = metadata.token_endpoint_auth_methods_supported();
        let has_basic =
            methods.is_none_or(|methods| methods.contains(&CoreClientAuthMethod::ClientSecretBasic));
        let secret = Some(settings.client_secret.clone()).filter(|secret| !secret.is_empty());
        let client = CoreClient::from_provider_metadata(
            metadata,
            ClientId::new(settings.client_id.clone()),
            secret.map(ClientSecret::new),
        )
        .set_auth_type(if has_basic {
            AuthType::BasicAuth
        } else {
            AuthType::RequestBody
        })
        .set_redirect_uri(RedirectUrl::new(format!("{origin}/")).map_err(failure)?);
        Ok(Self {
            settings,
            client,
            optional_scopes,
            http,
        })
    }

    fn groups_claim(&self) -> &str {
        self.settings.groups_claim.as_deref().unwrap_or("groups")
    }

    /// Redeems an authorization code, and returns the verified claims.
    async fn claims(&self, code: String, started: AuthorizationState) -> Result<Value, AuthError> {
        let send = |request| self.http.clone().send(request);
        let request = self
            .client
            .exchange_code(AuthorizationCode::new(code))
            .map_err(failure)?;
        let tokens = request
            .set_pkce_verifier(started.verifier)
            .request_async(&send)
            .await
            .map_err(failure)?;
        let token = tokens
            .id_token()
            .ok_or_else(|| AuthError::Provider("it has sent no ID token".to_owned()))?;
        let token: IdToken<
            AnyClaims,
            CoreGenderClaim,
            CoreJweContentEncryptionAlgorithm,
            CoreJwsSigningAlgorithm,
        > = token.to_string().parse().map_err(failure)?;

        // Zitadel names its project as a second audience, so the party to whom the token was issued decides.
        let verifier = self
            .client
            .id_token_verifier()
            .set_other_audience_verifier_fn(|_| true);
        let verified = token.into_claims(&verifier, &started.nonce).map_err(failure)?;
        let is_issued_to_console = verified
            .authorized_party()
            .is_some_and(|party| **party == self.settings.client_id);
        if verified.audiences().len() > 1 && !is_issued_to_console {
            return Err(AuthError::Provider(
                "it has issued the ID token to another client".to_owned(),
            ));
        }

        let claims = json!(verified);
        let user_info = self
            .client
            .user_info(tokens.access_token().clone(), Some(verified.subject().clone()));
        match user_info {
            Ok(request) if claims::find(&claims, self.groups_claim()).is_none() => {
                let info: UserInfoClaims<AnyClaims, CoreGenderClaim> =
                    request.request_async(&send).await.map_err(failure)?;
                Ok(json!(info))
            }
            _ => Ok(claims),
        }
    }
}

impl WebConsole {
    pub(super) async fn begin_oidc_sign_in(&self, peer: Peer) -> Result<Challenge, AuthError> {
        let provider = Provider::discover(self).await?;
        let (challenge, verifier) = PkceCodeChallenge::new_random_sha256();
        let (url, state, nonce) = (provider.client)
            .authorize_url(
                CoreAuthenticationFlow::AuthorizationCode,
                CsrfToken::new_random,
                Nonce::new_random,
            )
            .add_scope(Scope::new("profile".to_owned()))
            .add_scopes(provider.optional_scopes.clone())
            .set_pkce_challenge(challenge)
            .url();
        Ok(self.ceremonies.begin(
            peer,
            Ceremony::Oidc(AuthorizationState {
                state,
                nonce,
                verifier,
            }),
            &url,
        ))
    }

    pub(super) async fn check_authorization(
        &self,
        ceremony: &str,
        code: String,
        state: &str,
    ) -> Result<User, AuthError> {
        let started = match self.ceremonies.take(ceremony) {
            Some(Ceremony::Oidc(started)) if started.state.secret() == state => started,
            _ => return Err(AuthError::CeremonyExpired),
        };
        let provider = Provider::discover(self).await?;
        let claims = provider.claims(code, started).await?;

        let groups = claims::groups(&claims, provider.groups_claim());
        let role = claims::role_of(&groups, &provider.settings.roles);
        if role.is_none() {
            tracing::info!(
                claim = provider.groups_claim(),
                ?groups,
                "no group of an identity has a role"
            );
        }

        let identity = claims::identity(&provider.settings.issuer, &claims);
        self.provision(&identity, role, provider.settings.quota).await
    }
}
