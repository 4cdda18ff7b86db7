//! Whether the pool starts instances elsewhere by itself when their machine is lost.

use api::{ApiError, BeginFailover, PoolIdentity};
use axum::extract::State;

use super::Api;
use super::answer::Failure;
use super::contract::Answer;
use super::extract::JsonBody;
use crate::store::check_installed_etcd;

/// Has the pool look after its instances: on these machines etcd is installed, from the distribution's packages, and started. All machines of the pool hear of it from
/// this one. Answers what the machine knows of the pool from now on. Safe to repeat.
#[utoipa::path(
    put, path = "/v1/failover",
    request_body = BeginFailover,
    responses(
        (status = 200, body = PoolIdentity),
        (status = 409, body = ApiError, description = "One of them is not linked"),
        (status = 422, body = ApiError, description = "So many do not keep a store"),
    )
)]
pub async fn begin(
    State(api): State<Api>,
    JsonBody(asked): JsonBody<BeginFailover>,
) -> Result<Answer<PoolIdentity>, Failure> {
    // The other hosts, and this one if it has yet to install etcd, report an unsupported version in their HA status.
    let host = api.instances.starts.facts.now();
    if asked.machines.contains(&host.id) {
        let checked = check_installed_etcd(&host.hostname).await;
        checked.map_err(|error| Failure::from(error.to_api()))?;
    }
    let changed = api.failover.change(asked.machines);
    changed.map(Answer).map_err(|error| Failure::from(error.to_api()))
}

/// Ends that, and removes what the store held. Instances run on. Safe to repeat.
#[utoipa::path(delete, path = "/v1/failover", responses((status = 200, body = PoolIdentity)))]
pub async fn end(State(api): State<Api>) -> Result<Answer<PoolIdentity>, Failure> {
    let changed = api.failover.change(Vec::new());
    changed.map(Answer).map_err(|error| Failure::from(error.to_api()))
}
