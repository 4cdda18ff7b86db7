//! The HTTP requests of notifications: webhooks, the heartbeat and access tokens. Without TLS, they stay on the local
//! network.

use std::net::SocketAddr;
use std::time::Duration;

use api::MailOauth2;
use http_client::{RequestFailure, host_of};
use reqwest::redirect::Policy;
use reqwest::{Client, RequestBuilder, Response};
use serde::Deserialize;
use url::{Url, form_urlencoded};

use super::error::DeliveryError;
use super::message::NotificationMessage;
use super::names::one_line;
use super::target::is_local;
use super::webhook;

pub(super) const DELIVERY_TIMEOUT: Duration = Duration::from_secs(20);
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// The response of a token endpoint. Source: RFC 6749, sections 5.1 and 5.2.
#[derive(Default, Deserialize)]
struct TokenResponse {
    access_token: Option<String>,
    error: Option<String>,
    error_description: Option<String>,
}

pub(super) async fn post_webhook(url: &Url, message: &NotificationMessage) -> Result<(), DeliveryError> {
    let request = client_for(url).await?.post(url.clone());
    let request = request
        .header("content-type", "application/json")
        .body(webhook::payload(url, message).to_string());
    let mut response = expect_success(url, request).await?;

    // After a successful status, a body that breaks off counts as an empty one.
    let body = read_body(url, &mut response).await.unwrap_or_default();
    match webhook::refusal(url, &body) {
        Some(reason) => Err(DeliveryError::Refused {
            host: host_of(url),
            reason,
        }),
        None => Ok(()),
    }
}

pub(super) async fn get(url: &Url) -> Result<(), DeliveryError> {
    let request = client_for(url).await?.get(url.clone());
    expect_success(url, request).await.map(drop)
}

/// Obtains a new access token. Notifications are too rare to make a cache worthwhile.
pub(super) async fn fetch_access_token(oauth2: &MailOauth2) -> Result<String, DeliveryError> {
    let url = Url::parse(oauth2.token_url.trim()).map_err(|_| super::target::ParseTargetError::Malformed)?;
    let request = client_for(&url).await?.post(url.clone());
    let request = request
        .header("content-type", "application/x-www-form-urlencoded")
        .body(encode_token_request(oauth2));

    let mut response = send(&url, request).await?;
    let body = read_body(&url, &mut response).await?;

    let reply: TokenResponse = serde_json::from_slice(&body).unwrap_or_default();
    reply.access_token.ok_or_else(|| {
        let reason = reply.error_description.or(reply.error);
        DeliveryError::NoAccessToken {
            host: host_of(&url),
            reason: reason.map_or_else(
                || format!("HTTP status {}", response.status().as_u16()),
                |text| one_line(&text),
            ),
        }
    })
}

fn encode_token_request(oauth2: &MailOauth2) -> String {
    let mut form = form_urlencoded::Serializer::new(String::new());
    match &oauth2.refresh_token {
        Some(token) => form
            .append_pair("grant_type", "refresh_token")
            .append_pair("refresh_token", token.trim()),
        None => form.append_pair("grant_type", "client_credentials"),
    };

    form.append_pair("client_id", oauth2.client_id.trim());
    form.append_pair("client_secret", oauth2.client_secret.trim());
    if !oauth2.scope.is_empty() {
        form.append_pair("scope", &oauth2.scope);
    }
    form.finish()
}

/// Returns those of a host's addresses that are on the local network, and fails if it has none.
pub(super) async fn resolve_local_addresses(host: &str, port: u16) -> Result<Vec<SocketAddr>, DeliveryError> {
    // A URL has an IPv6 address in brackets.
    let lookup = tokio::net::lookup_host((host.trim_matches(['[', ']']), port));
    let lookup = tokio::time::timeout(DELIVERY_TIMEOUT, lookup).await;
    let addresses = lookup
        .unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into()))
        .map_err(|error| DeliveryError::Unreachable {
            host: host.to_owned(),
            reason: error.to_string(),
        })?;

    let local: Vec<_> = addresses.filter(|address| is_local(address.ip())).collect();
    if local.is_empty() {
        return Err(DeliveryError::NotLocal {
            host: host.to_owned(),
        });
    }
    Ok(local)
}

async fn client_for(url: &Url) -> Result<Client, DeliveryError> {
    let builder = if url.scheme() == "http" {
        let host = host_of(url);
        let addresses = resolve_local_addresses(&host, url.port().unwrap_or(80)).await?;
        // Pin the checked addresses, because the name could resolve differently a moment later (DNS rebinding).
        http_client::direct_builder()
            .no_proxy()
            .resolve_to_addrs(&host, &addresses)
    } else {
        http_client::builder()
    };

    let client = builder.redirect(Policy::none()).timeout(DELIVERY_TIMEOUT).build();
    client.map_err(|error| classify(&error, url))
}

async fn send(url: &Url, request: RequestBuilder) -> Result<Response, DeliveryError> {
    request.send().await.map_err(|error| classify(&error, url))
}

async fn read_body(url: &Url, response: &mut Response) -> Result<Vec<u8>, DeliveryError> {
    let mut body = Vec::new();
    while body.len() < RESPONSE_BYTES_MAX
        && let Some(chunk) = response.chunk().await.map_err(|error| classify(&error, url))?
    {
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

async fn expect_success(url: &Url, request: RequestBuilder) -> Result<Response, DeliveryError> {
    let response = send(url, request).await?;
    let status = response.status();
    let host = host_of(url);

    if status.is_success() {
        Ok(response)
    } else if status.is_redirection() {
        Err(DeliveryError::Redirected { host })
    } else {
        Err(DeliveryError::Rejected {
            host,
            status: status.as_u16(),
        })
    }
}

fn classify(error: &reqwest::Error, url: &Url) -> DeliveryError {
    let host = host_of(url);
    match RequestFailure::classify(error) {
        RequestFailure::Certificate(reason) => DeliveryError::Certificate { host, reason },
        RequestFailure::InvalidUrl(reason)
        | RequestFailure::Unreachable(reason)
        | RequestFailure::Interrupted(reason) => DeliveryError::Unreachable { host, reason },
    }
}
