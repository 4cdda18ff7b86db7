//! Creates several instances, all or none.

use api::ErrorCode;
use api::client::{Client, ClientError, RequestContext};
use planner::Pool;
use planner::inventory::Requirements;
use planner::placement::{BatchFailure, Policy, place_batch};
use uuid::Uuid;

/// Returns a host for each instance, given by ID, name and needs, such that all fit together. One that exists
/// already stays on its host.
pub fn place(
    pool: &mut Pool,
    instances: impl IntoIterator<Item = (Uuid, String, Requirements)>,
    policy: &Policy,
) -> Result<Vec<Uuid>, Box<BatchFailure>> {
    let mut members = Vec::new();
    for (id, name, needs) in instances {
        members.push(pool.instance_by_id(id).unwrap_or_else(|| {
            let needs = pool.resolve(&needs);
            pool.add_instance(id, &name, needs)
        }));
    }
    place_batch(pool, &members, policy)?;
    let hosts = members.iter().filter_map(|member| pool.instance(*member).machine);
    Ok(hosts.map(|host| pool.host(host).id).collect())
}

/// A batch that was rolled back.
#[derive(Debug, PartialEq, Eq)]
pub struct Rollback<T, E> {
    /// Why the instance after those in `created` could not be created.
    pub cause: E,
    /// Each instance that had been created, with the result of deleting it.
    pub created: Vec<(T, Result<(), E>)>,
    /// The result of deleting the failed one, which its host may have created without responding.
    pub cleanup: Result<(), E>,
}

/// Creates the instances with the numbers `0..count` in turn, and deletes them again if one fails.
pub async fn create_all<T, E, C: Future<Output = Result<T, E>>, D: Future<Output = Result<(), E>>>(
    count: usize,
    create: impl Fn(usize) -> C,
    delete: impl Fn(usize) -> D,
) -> Result<Vec<T>, Rollback<T, E>> {
    let mut instances = Vec::with_capacity(count);
    for number in 0..count {
        match create(number).await {
            Ok(instance) => instances.push(instance),
            Err(cause) => {
                let mut created = Vec::new();
                for instance in instances {
                    let deleted = delete(created.len()).await;
                    created.push((instance, deleted));
                }
                let cleanup = delete(number).await;
                return Err(Rollback {
                    cause,
                    created,
                    cleanup,
                });
            }
        }
    }
    Ok(instances)
}

/// Deletes an instance, and succeeds if it does not exist.
pub async fn delete_if_exists(agent: &Client, context: &RequestContext, id: Uuid) -> Result<(), ClientError> {
    match agent.delete(context, id).await {
        Err(error) if error.to_api().code != ErrorCode::InstanceNotFound => Err(error),
        _ => Ok(()),
    }
}
