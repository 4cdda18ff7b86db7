//! Keeps names unique in the pool, whichever client and host a request comes through.
//!
//! A request claims the name at the reachable host with the lowest ID, then looks for it among the instances of all hosts,
//! and releases it once its own instance exists. Hosts that cannot reach each other can still give a name twice.
//! Users, services, published names, fixed addresses, backup jobs and targets are few, and a request
//! [claims all of their kind](Namespace).

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use api::client::{ClientError, RequestContext, Retry};
use api::edit::Editable;
use api::operations::{self, Operation};
use api::{ApiError, ErrorCode, NameClaim, Presence, RestoreInstance, RestoreOptions, RunState, StartImport};
use axum::body::{Body, Bytes};
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::middleware::Next;
use axum::response::Response;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::Instrument as _;
use uuid::Uuid;

use super::ApiState;
use super::changes::Changes;
use super::error::ErrorResponse;
use super::extract::{JsonBody, parse_canonical_uuid, parse_json, read_operation_body};
use super::instance_change::InstanceChange;
use crate::compute::error::InstanceError;
use crate::state::tasks::requester;
use crate::sys::spawn::SpawnBoxed as _;

/// The operations that can give an instance a name.
static NAMING_OPERATIONS: [&Operation; 6] = [
    &operations::ADD_REHEARSAL_COPY,
    &operations::CREATE_INSTANCE,
    &operations::CLONE_INSTANCE,
    &operations::RESTORE_DELETED_INSTANCE,
    &operations::RESTORE_BACKUP,
    &operations::START_IMPORT,
];

/// A host that takes longer to look up a name is treated as unreachable.
const PEER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a claim lasts if the outcome of its request is unknown. It exceeds the time that a write can take.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(90);

/// Starts the name under which a namespace is claimed. No instance has such a name.
const NAMESPACE_PREFIX: char = '/';
/// How long the claim of a namespace outlasts its holder, who renews it.
const NAMESPACE_LEASE: Duration = Duration::from_secs(6);
const NAMESPACE_RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
/// Waits for the requests that have claimed a namespace before, which take a few round trips each, and for the
/// lease of a holder that has died.
const NAMESPACE_RETRY: Retry = Retry::attempts(400, Duration::from_millis(25));

/// The claimed names, each with its instance and the end of the claim.
#[derive(Debug, Default)]
pub struct NameClaims(Mutex<HashMap<String, (Uuid, Instant)>>);

impl NameClaims {
    fn apply(&self, claim: &NameClaim, now: Instant) -> Result<(), ApiError> {
        let mut claims = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        claims.retain(|_, (_, end)| now < *end);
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
            let lifetime = if name.starts_with(NAMESPACE_PREFIX) {
                NAMESPACE_LEASE
            } else {
                CLAIM_TIMEOUT
            };
            claims.insert(name, (claim.instance, now + lifetime));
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

/// Middleware of the administrator's routes that holds the name which a request gives, while it runs.
pub async fn enforce(
    State(api): State<ApiState>,
    request: Request,
    next: Next,
) -> Result<Response, ErrorResponse> {
    let operation = request
        .extensions()
        .get::<&Operation>()
        .map(|operation| operation.name);
    let can_name = NAMING_OPERATIONS
        .iter()
        .any(|naming| Some(naming.name) == operation);
    if !can_name || !has_other_members(&api) {
        return Ok(next.run(request).await);
    }

    let (parts, body) = request.into_parts();
    let body = read_operation_body(Request::from_parts(parts.clone(), body)).await?;
    let named = requested_name(&api, &parts, &body).await?;
    let request = Request::from_parts(parts, Body::from(body));
    let Some((instance, name)) = named else {
        return Ok(next.run(request).await);
    };

    // In a task of its own, or a client that disconnects would leave the name claimed.
    let tasks = api.tasks.clone();
    let claimed = async move {
        let claim = acquire(&api, instance, name).await?;
        let response = next.run(request).await;

        release(&api, claim).await;
        Ok::<_, ErrorResponse>(response)
    };
    let claimed = requester::scope(requester::current(), claimed).in_current_span();
    tasks.spawn_boxed(claimed).await.map_err(InstanceError::from)?
}

/// Returns the instance that gets a new name through a request, and that name.
async fn requested_name(
    api: &ApiState,
    parts: &Parts,
    body: &Bytes,
) -> Result<Option<(Uuid, String)>, ErrorResponse> {
    let path: Vec<&str> = parts.uri.path().trim_matches('/').split('/').collect();

    let (instance, name) = match path.as_slice() {
        ["v1", "instances", id, below @ ..] => {
            let id = parse_canonical_uuid(id)?;
            let current = api.instances.get(id).await.ok();
            let change = InstanceChange::parse(&parts.method, below, body, current.as_ref())?;

            let name = change.new_name(current.as_ref()).map(str::to_owned);
            (change.derived_id().unwrap_or(id), name)
        }
        ["v1", "deleted-instances", id, "restore"] => {
            let id = parse_canonical_uuid(id)?;
            let former = api.instances.recycle_bin.get(id).map(|deleted| deleted.spec.name);
            (id, parse_json::<RestoreInstance>(body)?.name.or(former))
        }
        ["v1", "rehearsals", id, "copies"] => {
            let request = parse_json::<api::RehearseInstance>(body)?;
            let copy = api::rehearsal_copy_id(parse_canonical_uuid(id)?, request.instance);
            (copy, Some(request.name))
        }
        ["v1", "imports", id] => {
            let spec = parse_json::<StartImport>(body)?.spec;
            (parse_canonical_uuid(id)?, spec.map(|spec| spec.name))
        }
        // The agent chooses the ID of a restored copy later.
        _ => (Uuid::now_v7(), parse_json::<RestoreOptions>(body)?.new_name),
    };
    Ok(name.map(|name| (instance, name)))
}

pub fn has_other_members(api: &ApiState) -> bool {
    let facts = &api.instances.admission.facts;
    facts
        .cluster_config()
        .is_ok_and(|pool| !pool.is_alone(facts.current().id))
}

/// Claims a name, unless an instance on another host has it. The caller [`release`]s it once its request is answered.
pub async fn acquire(api: &ApiState, instance: Uuid, name: String) -> Result<NameClaim, ApiError> {
    let claim = NameClaim {
        name,
        instance,
        is_released: false,
    };

    // In this order: whoever held the name before has created their instance by the time that the claim succeeds.
    send(api, &claim).await?;
    if let Err(error) = check_unused_on_peers(api, &claim).await {
        release(api, claim).await;
        return Err(error);
    }
    Ok(claim)
}

/// The names of one kind of object.
#[derive(Debug, Clone, Copy)]
pub enum Namespace {
    Users,
    Services,
    PublishedNames,
    BackupJobs,
    BackupTargets,
    FixedAddresses,
}

/// While this exists, no other request to a reachable host gives out a name in the namespace.
#[derive(Debug)]
pub struct NamespaceClaim {
    _release: DropGuard,
}

impl Namespace {
    /// Waits until this request alone may give a name, and this host knows those that are taken.
    pub async fn claim(self, api: &ApiState) -> Result<NamespaceClaim, ApiError> {
        let (kind, object) = match self {
            Self::Users => ("users", "user"),
            Self::Services => ("services", "service"),
            Self::PublishedNames => ("names", "published name"),
            Self::BackupJobs => ("backup-jobs", "backup job"),
            Self::BackupTargets => ("backup-targets", "backup target"),
            Self::FixedAddresses => ("fixed-addresses", "fixed address"),
        };
        let claim = NameClaim {
            name: format!("{NAMESPACE_PREFIX}{kind}"),
            instance: Uuid::now_v7(),
            is_released: false,
        };

        // The guard exists before the claim is sent, so that a request which is cancelled meanwhile releases it too.
        let (ended, (grant, granted)) = (CancellationToken::new(), oneshot::channel());
        let held = NamespaceClaim {
            _release: ended.clone().drop_guard(),
        };
        api.tasks.spawn_boxed(hold(api.clone(), claim, grant, ended));
        granted.await.map_err(|_| {
            let message =
                format!("cannot save the {object}: another request that names one has not ended; try again");
            ApiError::new(ErrorCode::WrongState, message)
        })?;

        match self {
            Self::Services => Box::pin(api.cluster_network.fetch_services()).await,
            Self::BackupJobs | Self::BackupTargets => Box::pin(api.backups.fetch_jobs_and_targets()).await,
            // The request before has sent its change to all peers. For addresses, the caller asks them.
            Self::Users | Self::PublishedNames | Self::FixedAddresses => {}
        }
        Ok(held)
    }

    /// Completes an edit from the `stored` settings. Claims the namespace if they are new, or get another `name`.
    pub async fn claim_for<T: Editable, N: PartialEq>(
        self,
        api: &ApiState,
        changes: &Changes<T>,
        stored: impl Fn() -> Option<T>,
        name: impl Fn(&T) -> N,
    ) -> Result<(T, Option<NamespaceClaim>), ErrorResponse> {
        // Any other change, such as withdrawing a name from the Internet, waits for no other host.
        if let Some(current) = stored() {
            let current_name = name(&current);
            let request = changes.apply_to(Some(current))?;
            if name(&request) == current_name {
                return Ok((request, None));
            }
        }

        // The settings may change during the wait.
        let claim = self.claim(api).await?;
        Ok((changes.apply_to(stored())?, Some(claim)))
    }
}

/// Claims a namespace, and renews the claim until the request has `ended`.
async fn hold(api: ApiState, claim: NameClaim, grant: oneshot::Sender<()>, ended: CancellationToken) {
    // No request to the arbiter is cancelled, because it could then arrive after the release.
    let claimed = NAMESPACE_RETRY.run(|| send(&api, &claim), |_| !ended.is_cancelled());
    if claimed.await.is_err() {
        return;
    }

    let _cancelled = grant.send(());
    while timeout(NAMESPACE_RENEWAL_INTERVAL, ended.cancelled())
        .await
        .is_err()
    {
        let _taken_over = send(&api, &claim).await;
    }
    release(&api, claim).await;
}

pub async fn release(api: &ApiState, claim: NameClaim) {
    let released = NameClaim {
        is_released: true,
        ..claim
    };
    let _taken_over = send(api, &released).await;
}

async fn check_unused_on_peers(api: &ApiState, claim: &NameClaim) -> Result<(), ApiError> {
    let network = &api.cluster_network;
    let taken_on = |host, remark: &str| {
        let host = network
            .peer(host)
            .map_or_else(|_| host.to_string(), |peer| peer.name);
        let message = format!(
            "an instance named {} already exists on {host}{remark}",
            claim.name
        );
        ApiError::new(ErrorCode::NameTaken, message).with("name", claim.name.as_str())
    };

    let requests = network
        .reachable_peers()
        .into_iter()
        .map(|(host, client)| async move {
            let (client, context) = (client.for_host(host), RequestContext::generate());
            let request = timeout(PEER_TIMEOUT, client.instances_named(&context, &claim.name));
            Some((host, network.unless_off(host, request).await?.ok()?.ok()?))
        });
    let mut answered = Vec::new();
    for (host, namesakes) in futures::future::join_all(requests).await.into_iter().flatten() {
        if (namesakes.iter()).any(|other| other.id != claim.instance && other.state != RunState::Deleting) {
            return Err(taken_on(host, ""));
        }
        answered.push(host);
    }

    // The register speaks only for the hosts that cannot. For the others it may be a moment behind.
    let is_silent_peer = |host| !answered.contains(&host) && network.client(host).is_some();
    let holder = network
        .instance_register
        .named(&claim.name)
        .into_iter()
        .find(|other| {
            other.id != claim.instance && other.presence == Presence::Existing && is_silent_peer(other.host)
        });
    holder.map_or(Ok(()), |holder| {
        Err(taken_on(holder.host, ", which does not respond"))
    })
}

/// Makes or releases a claim. Fails only if another instance has claimed the name.
async fn send(api: &ApiState, claim: &NameClaim) -> Result<(), ApiError> {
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

    #[test]
    fn namespace_stays_claimed_only_while_its_holder_renews_it() {
        let (claims, start) = (NameClaims::default(), Instant::now());
        let claim = |holder, at| {
            let claim = NameClaim {
                name: format!("{NAMESPACE_PREFIX}users"),
                instance: Uuid::from_u128(holder),
                is_released: false,
            };
            claims.apply(&claim, at).is_ok()
        };

        let mut renewals = (0..200).map(|count| start + NAMESPACE_RENEWAL_INTERVAL * count);
        assert!(renewals.all(|at| claim(1, at) && !claim(2, at + NAMESPACE_RENEWAL_INTERVAL)));
        assert!(claim(
            2,
            start + NAMESPACE_RENEWAL_INTERVAL * 199 + NAMESPACE_LEASE
        ));
    }
}
