//! Obtains a certificate from an ACME authority, with HTTP-01 or DNS-01 challenges. Source: RFC 8555.
//!
//! The answer to an HTTP challenge follows from its URL and the account's thumbprint, so every host's load balancer gives it
//! without knowing of the order.

use std::error::Error;
use std::time::Duration;

use api::AcmeOrder;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use futures::future::BoxFuture;
use http_body_util::{BodyExt as _, Full};
use http_client::Exchange;
use instant_acme::{
    Account, AuthorizationStatus, BodyWrapper, BytesResponse, ChallengeType, HttpClient, Identifier, Key,
    LetsEncrypt, NewOrder, Order, OrderStatus, RetryPolicy,
};
use serde_json::json;

use super::dns::ChallengeRecord;
use crate::cluster::certificates::{ACME_ACCOUNT, AcmeAccount};
use crate::cluster::mesh::ClusterNetwork;

/// Time for the load balancers to learn of a new domain or account.
const PROPAGATION_DELAY: Duration = Duration::from_secs(8);
const POLLING: RetryPolicy = RetryPolicy::new().timeout(Duration::from_secs(90));
const ORDER_TIMEOUT: Duration = Duration::from_secs(240);
const MESSAGE_CHARS_MAX: usize = 500;

type AcmeResult<T> = Result<T, Box<dyn Error + Send + Sync>>;

/// How the pool proves that it controls the order's domains.
pub enum Challenge<'a> {
    Http,
    /// By a TXT record, which takes `propagation` to reach all name servers.
    Dns {
        record: &'a ChallengeRecord<'a>,
        propagation: Duration,
    },
}

impl Challenge<'_> {
    fn delay(&self) -> Duration {
        match self {
            Self::Http => PROPAGATION_DELAY,
            Self::Dns { propagation, .. } => *propagation,
        }
    }

    fn remedy(&self) -> &'static str {
        match self {
            Self::Http => "the name must lead to port 80 of a host",
            Self::Dns { .. } => {
                "the zone must be public, and its name servers may need more time for a new record"
            }
        }
    }
}

struct Transport(Exchange);

impl HttpClient for Transport {
    fn request(
        &self,
        request: hyper::Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, instant_acme::Error>> {
        let exchange = self.0.clone();
        Box::pin(async move {
            let (parts, body) = request.into_parts();
            let Ok(body) = body.collect().await;
            let response = exchange
                .send(hyper::Request::from_parts(parts, body.to_bytes().to_vec()))
                .await;
            let response = response.map_err(|error| instant_acme::Error::Other(error.into()))?;
            Ok(response.map(|body| Full::new(Bytes::from(body))).into())
        })
    }
}

/// Returns the certificate, its chain and its key in PEM format, or why there is none.
pub async fn obtain(
    mesh: &ClusterNetwork,
    order: &AcmeOrder,
    challenge: &Challenge<'_>,
) -> Result<String, String> {
    let mut answers = Vec::new();
    let placed = place_order(mesh, order, challenge, &mut answers);
    let result = tokio::time::timeout(ORDER_TIMEOUT + challenge.delay(), placed).await;

    if let Challenge::Dns { record, .. } = challenge {
        for answer in answers {
            if let Err(error) = record.remove(&answer).await {
                tracing::info!(error, "cannot remove the record of a challenge");
            }
        }
    }

    result
        .map_err(|_| "the authority did not complete the order in time")?
        .map_err(|error| {
            let causes = std::iter::successors(Some(&*error as &dyn Error), |error| (*error).source());
            let message = causes.map(ToString::to_string).collect::<Vec<_>>().join(": ");
            message
                .chars()
                .filter(|c| !c.is_control())
                .take(MESSAGE_CHARS_MAX)
                .collect()
        })
}

/// Adds to `answers` each text that this order may have in the zone, also from an attempt that was interrupted.
async fn place_order(
    mesh: &ClusterNetwork,
    request: &AcmeOrder,
    method: &Challenge<'_>,
    answers: &mut Vec<String>,
) -> AcmeResult<String> {
    let account = register(mesh, request).await?;
    if matches!(method, Challenge::Http) {
        tokio::time::sleep(method.delay()).await;
    }

    let identifiers: Vec<Identifier> = request.domains.iter().cloned().map(Identifier::Dns).collect();
    let mut order = account.new_order(&NewOrder::new(&identifiers)).await?;
    let mut authorizations = order.authorizations();
    while let Some(mut authorization) = authorizations.next().await.transpose()? {
        let is_pending = authorization.status == AuthorizationStatus::Pending;
        let kind = match method {
            Challenge::Http => ChallengeType::Http01,
            Challenge::Dns { .. } => ChallengeType::Dns01,
        };
        let challenge = authorization.challenge(kind);

        // The authority gives an account its unfinished order again, with the same token, even if that has been verified.
        let answer = challenge
            .as_ref()
            .map(|challenge| challenge.key_authorization().dns_value());
        answers.extend(answer.clone());
        if !is_pending {
            continue;
        }

        let (mut challenge, answer) = challenge
            .zip(answer)
            .ok_or("the authority does not offer this kind of challenge")?;
        if let Challenge::Dns { record, propagation } = method {
            record.add(&answer).await?;
            tokio::time::sleep(*propagation).await;
        }
        challenge.set_ready().await?;
    }

    let status = order.poll_ready(&POLLING).await;
    if !matches!(status, Ok(OrderStatus::Ready)) {
        check_challenges(&mut order, method.remedy()).await?;
        status?;
    }
    let key = order.finalize().await?;
    Ok(format!("{}\n{key}", order.poll_certificate(&POLLING).await?))
}

/// Registering a key again returns its account, so this also recovers from an authority that has lost it.
async fn register(mesh: &ClusterNetwork, request: &AcmeOrder) -> AcmeResult<Account> {
    let stored: Option<AcmeAccount> = mesh.records.get(ACME_ACCOUNT);
    let pkcs8 = match &stored {
        Some(account) => BASE64_STANDARD.decode(&account.key)?.into(),
        None => Key::generate_pkcs8()?.1,
    };
    let key = BASE64_STANDARD.encode(pkcs8.secret_pkcs8_der());
    let builder = Account::builder_with_http(Box::new(Transport(Exchange::new(
        request.directory_ca.as_deref(),
    )?)));
    let directory = request
        .directory
        .as_deref()
        .unwrap_or(LetsEncrypt::Production.url());
    let (account, _) = builder
        .create_from_key(
            (Key::from_pkcs8_der(pkcs8.clone_key())?, pkcs8.into()),
            directory.to_owned(),
        )
        .await?;
    if stored.is_none() {
        let thumbprint = account.key_thumbprint().to_owned();
        mesh.publish(vec![
            mesh.records
                .note(ACME_ACCOUNT, json!(AcmeAccount { key, thumbprint })),
        ])
        .await?;
    }
    Ok(account)
}

/// Fails with the authority's reason for refusing a domain, which the order itself does not state.
async fn check_challenges(order: &mut Order, remedy: &str) -> AcmeResult<()> {
    let mut authorizations = order.authorizations();
    while let Some(mut authorization) = authorizations.next().await.transpose()? {
        let state = authorization.refresh().await?;
        if let Some(problem) = state
            .challenges
            .iter()
            .find_map(|challenge| challenge.error.as_ref())
        {
            let (domain, detail) = (
                state.identifier(),
                problem.detail.as_deref().unwrap_or("no reason given"),
            );
            return Err(format!("the authority cannot verify {domain} ({detail}); {remedy}").into());
        }
    }
    Ok(())
}
