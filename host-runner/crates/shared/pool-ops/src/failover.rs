//! Manual failover: which of the hosts that list a replica start the instance.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use api::client::{Client, ClientError, RequestContext, Retry};
use api::{Instance, PromoteReplicaOptions, StoredReplica};
use uuid::Uuid;

/// A host that copies a large disk outlasts many requests, of which each waits for the first. These allow two hours.
const ATTEMPTS_MAX: u32 = 240;

/// The ways to fail one instance over. `H` is the caller's name for a host.
#[derive(Debug, Clone)]
pub struct Failover<H> {
    /// The replica on `host`.
    pub replica: StoredReplica,
    pub host: H,
    /// The further hosts that reach the instance's own disks. An older replica is no alternative.
    others: Vec<H>,
}

/// Returns one failover for each instance of which hosts list replicas, in the order of their names.
pub fn plan<H>(mut listed: Vec<(H, StoredReplica)>) -> Vec<Failover<H>> {
    // A stored replica's host was chosen for the instance, and takes disks on shared storage as they are, too.
    listed.sort_by_key(|(_, replica)| (replica.is_shared, Reverse(replica.taken_at)));

    let mut by_instance = BTreeMap::<Uuid, Failover<H>>::new();
    for (host, replica) in listed {
        match by_instance.get_mut(&replica.id) {
            Some(failover) if replica.is_shared => failover.others.push(host),
            Some(_) => {}
            None => {
                let others = Vec::new();
                by_instance.insert(
                    replica.id,
                    Failover {
                        replica,
                        host,
                        others,
                    },
                );
            }
        }
    }

    let mut failovers: Vec<_> = by_instance.into_values().collect();
    failovers.sort_by(|left, right| left.replica.spec.name.cmp(&right.replica.spec.name));
    failovers
}

impl<H> Failover<H> {
    /// Promotes the replica on the first host that accepts it, and returns that host.
    ///
    /// # Errors
    /// Fails with the first host's refusal if all refuse, and at once if a host gives no answer.
    pub async fn run(
        &self,
        client_of: impl Fn(&H) -> Client,
        context: &RequestContext,
        options: PromoteReplicaOptions,
    ) -> Result<(&H, Instance), (&H, ClientError)> {
        let promote = |host| {
            let client = client_of(host);
            async move {
                let request = || client.promote_replica_with_options(context, self.replica.id, options);
                let retry = Retry::attempts(ATTEMPTS_MAX, Duration::ZERO);
                retry.run(request, ClientError::is_timeout).await
            }
        };

        // Only a refusal shows that a host does not run the instance.
        let refusal = match promote(&self.host).await {
            Ok(instance) => return Ok((&self.host, instance)),
            Err(refusal @ ClientError::Refused { .. }) => refusal,
            Err(error) => return Err((&self.host, error)),
        };
        for host in &self.others {
            match promote(host).await {
                Ok(instance) => return Ok((host, instance)),
                Err(ClientError::Refused { .. }) => {}
                Err(error) => return Err((host, error)),
            }
        }
        Err((&self.host, refusal))
    }
}

#[cfg(test)]
mod tests {
    use api::{InstanceSpec, Mib, Timestamp};

    use super::*;

    fn replica(instance: u128, taken_at_ms: i64, is_shared: bool) -> StoredReplica {
        StoredReplica {
            id: Uuid::from_u128(instance),
            spec: InstanceSpec::new(format!("vm-{instance}"), "tiny", 1, Mib(64)),
            from: Uuid::nil(),
            taken_at: Timestamp::from_unix_ms(taken_at_ms).unwrap(),
            occupied_mib: Mib::ZERO,
            storages: Vec::new(),
            is_stopped: false,
            is_deleted: false,
            is_shared,
        }
    }

    #[test]
    fn newest_stored_replica_comes_first_and_only_shared_ones_follow() {
        let failovers = plan(vec![
            ("shared", replica(1, 900, true)),
            ("older", replica(1, 100, false)),
            ("newer", replica(1, 200, false)),
            ("other instance", replica(2, 900, true)),
        ]);

        let hosts: Vec<_> = (failovers.iter())
            .map(|failover| (failover.host, failover.others.as_slice()))
            .collect();
        assert_eq!(hosts, [("newer", &["shared"][..]), ("other instance", &[])]);
    }
}
