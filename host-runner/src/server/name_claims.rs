//! Keeps simultaneous requests to the pool API from giving one name to two instances.
//!
//! A request claims the name at the reachable host with the lowest ID, then looks for it among the instances of all hosts,
//! and releases it once its own instance exists. Hosts that cannot reach each other can still give a name twice.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use api::client::{ClientError, RequestContext};
use api::{ApiError, ErrorCode, NameClaim};
use axum::extract::State;
use axum::http::StatusCode;
use uuid::Uuid;

use super::ApiState;
use super::error::ErrorResponse;
use super::extract::JsonBody;
use crate::compute::error::InstanceError;

/// How long a claim lasts if the outcome of its request is unknown. It exceeds the time that a write can take.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(90);

/// The claimed names, each with its instance and the time of the claim.
#[derive(Debug, Default)]
pub struct NameClaims(Mutex<HashMap<String, (Uuid, Instant)>>);

impl NameClaims {
    fn apply(&self, claim: &NameClaim, now: Instant) -> Result<(), ApiError> {
        let mut claims = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        claims.retain(|_, (_, since)| now.duration_since(*since) < CLAIM_TIMEOUT);
        let name = claim.name.clone();
        if claims
            .get(&name)
            .is_some_and(|(holder, _)| *holder != claim.instance)
        {
            return Err(InstanceError::NameTaken { name }.to_api());
        }
        if claim.is_released {
            claims.remove(&name);
        } else {
            claims.insert(name, (claim.instance, now));
        }
        Ok(())
    }
}

pub async fn receive(
    State(api): State<ApiState>,
    JsonBody(claim): JsonBody<NameClaim>,
) -> Result<StatusCode, ErrorResponse> {
    api.name_claims.apply(&claim, Instant::now())?;
    Ok(StatusCode::NO_CONTENT)
}

/// Makes or releases a claim. Fails only if another instance has claimed the name.
pub async fn send(api: &ApiState, claim: &NameClaim) -> Result<(), ApiError> {
    let mut arbiters = api.cluster_network.reachable_peers();
    arbiters.retain(|(host, _)| *host < api.instances.admission.facts.current().id);
    arbiters.sort_by_key(|(host, _)| *host);
    for (_, client) in arbiters {
        match client.claim_name(&RequestContext::generate(), claim).await {
            Ok(()) => return Ok(()),
            Err(ClientError::Refused { error, .. }) if error.code == ErrorCode::NameTaken => {
                return Err(InstanceError::NameTaken {
                    name: claim.name.clone(),
                }
                .to_api());
            }
            // Such as a host that has just failed. The other hosts skip it too.
            Err(error) => tracing::debug!(%error, "cannot claim a name"),
        }
    }
    api.name_claims.apply(claim, Instant::now())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_belongs_to_the_first_claim_until_it_is_released_or_times_out() {
        let (claims, now) = (NameClaims::default(), Instant::now());
        let apply = |instance, is_released, at| {
            let (name, instance) = ("web".to_owned(), Uuid::from_u128(instance));
            claims
                .apply(
                    &NameClaim {
                        name,
                        instance,
                        is_released,
                    },
                    at,
                )
                .is_ok()
        };
        assert!(apply(1, false, now) && apply(1, false, now));
        assert!(!apply(2, false, now) && !apply(2, true, now));
        assert!(apply(1, true, now) && apply(2, false, now));
        assert!(apply(3, false, now + CLAIM_TIMEOUT));
    }
}
