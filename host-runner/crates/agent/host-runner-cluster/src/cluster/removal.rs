//! Decides whether a host may be removed from its pool.

use std::collections::BTreeSet;

use api::{ApiError, ClusterConfig, ErrorCode, HostSnapshot, PoolMember};
use uuid::Uuid;

/// Number of names that a refusal lists.
const NAMES_MAX: usize = 5;

/// What the pool knows about a host that is to be removed.
#[derive(Debug, Default)]
pub struct RemovalFacts {
    /// The hosts that respond, including the one that decides.
    reachable: BTreeSet<Uuid>,
    /// The hosts that vote in the cluster store, as the one that decides sees them.
    voting: Option<Vec<Uuid>>,
    /// Names of the instances on the host, of those that replicate to it, and of the jobs that back up to it.
    instances: Vec<String>,
    replicas: Vec<String>,
    backup_jobs: Vec<String>,
    /// Names of the instances whose pinned backups it stores.
    pub pinned_backups: Vec<String>,
    /// Names of the images that only it has, and that cannot be downloaded again.
    pub last_images: Vec<String>,
}

impl RemovalFacts {
    /// Collects the facts about `host` from the snapshots of all reachable hosts, starting with the one that decides.
    pub fn new(host: Uuid, snapshots: &[HostSnapshot], backup_jobs: Vec<String>) -> Self {
        let mut facts = Self {
            backup_jobs,
            voting: snapshots
                .first()
                .and_then(|local| local.host.failover.as_ref()?.voting.clone()),
            ..Self::default()
        };
        for snapshot in snapshots {
            facts.reachable.insert(snapshot.host.id);
            for instance in &snapshot.instances {
                if snapshot.host.id == host {
                    facts.instances.push(instance.spec.name.clone());
                } else if instance.copy.as_ref().is_some_and(|copy| copy.machine == host) {
                    facts.replicas.push(instance.spec.name.clone());
                }
            }
        }
        facts
    }

    pub fn is_reachable(&self, host: Uuid) -> bool {
        self.reachable.contains(&host)
    }

    /// Refuses to remove a host that the pool depends on. `force` admits only an unreachable host: the pool
    /// already does without that one.
    pub fn check(&self, pool: &ClusterConfig, member: &PoolMember, force: bool) -> Result<(), ApiError> {
        let refuse = |why, cause: &str, remedy| Err(refusal(member, why, cause, remedy));
        if !self.is_reachable(member.machine) {
            return if force {
                Ok(())
            } else {
                refuse(
                    "unreachable",
                    "it cannot be reached over the cluster network, so what it holds is unknown",
                    "reconnect it, or force the removal",
                )
            };
        }
        for (why, relation, names, remedy) in [
            (
                "has_instances",
                "it has the instances",
                &self.instances,
                "drain the host or delete them",
            ),
            (
                "has_replicas",
                "it stores the replicas of",
                &self.replicas,
                "replicate them to another host",
            ),
            (
                "has_backups",
                "it is the target of the backup jobs",
                &self.backup_jobs,
                "give them another target",
            ),
            (
                "has_backups",
                "it stores pinned backups of",
                &self.pinned_backups,
                "unpin them, or replace the host instead",
            ),
            (
                "has_images",
                "it has the only copy of",
                &self.last_images,
                "copy each to another host with `millpondctl image download NAME --on HOST`, which takes current agents, or delete it",
            ),
        ] {
            if !names.is_empty() {
                return refuse(why, &format!("{relation} {}", list(names)), remedy);
            }
        }
        let voters = pool.store.as_ref().map_or(&[][..], |store| &store.machines);
        if !voters.contains(&member.machine) {
            return Ok(());
        }
        let witness = pool.joined_witness();
        let others = || {
            self.reachable
                .iter()
                .chain(&witness)
                .filter(|host| **host != member.machine)
        };
        // A replacement that has not caught up yet responds, but has no vote.
        let votes = |host: &&Uuid| {
            voters.contains(host) && self.voting.as_ref().is_none_or(|voting| voting.contains(host))
        };
        if others().filter(votes).count() <= voters.len() / 2 {
            return refuse(
                "needed_for_quorum",
                "HA would lose its quorum, because too few other hosts vote in the cluster store",
                "wait for a voting host that is joining, bring back or replace one that is down, or disable HA",
            );
        }
        if others().all(|host| voters.contains(host)) {
            return refuse(
                "needed_for_quorum",
                "it runs the cluster store, and no other host can replace it",
                "add another host, or disable HA",
            );
        }
        Ok(())
    }
}

/// Returns the error for a refused removal. `why` is a stable code.
pub fn refusal(member: &PoolMember, why: &str, cause: &str, remedy: &str) -> ApiError {
    let message = format!("cannot remove host {}: {cause}; {remedy}", member.name);
    ApiError::new(ErrorCode::WrongState, message)
        .with("action", "remove")
        .with("why", why)
        .with("remedy", remedy)
}

fn list(names: &[String]) -> String {
    match names.split_at_checked(NAMES_MAX) {
        Some((first, rest)) if !rest.is_empty() => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

#[cfg(test)]
mod tests {
    use api::membership::JoiningHost;
    use api::{DetailValue, Timestamp};
    use serde_json::json;

    use super::*;

    /// Returns why host 1 of five cannot be removed. Hosts 1 to 3 run the cluster store if `has_ha` is set.
    fn reason(facts: &RemovalFacts, has_ha: bool, force: bool) -> Option<String> {
        let voters = [1, 2, 3].map(Uuid::from_u128);
        let store = has_ha.then(|| json!({"generation": 1, "machines": voters}));
        let empty = json!({"id": Uuid::nil(), "generation": 1, "name": "pond", "ipv4": "", "ipv6": "", "members": [], "store": store});
        let pool = (1..=5).fold(
            serde_json::from_value(empty).unwrap(),
            |pool: ClusterConfig, host| {
                let joining = JoiningHost {
                    machine: Uuid::from_u128(host),
                    name: format!("host-{host}"),
                    address: None,
                };
                pool.with_host(&joining, Timestamp::default())
            },
        );
        let error = facts.check(&pool, pool.member(voters[0]).unwrap(), force).err()?;
        let DetailValue::Text(why) = &error.details["why"] else {
            panic!("{error:?}");
        };
        Some(why.clone())
    }

    fn reaching(hosts: &[u128]) -> RemovalFacts {
        RemovalFacts {
            reachable: hosts.iter().copied().map(Uuid::from_u128).collect(),
            ..RemovalFacts::default()
        }
    }

    #[test]
    fn force_admits_only_an_unreachable_host() {
        assert_eq!(reason(&reaching(&[2]), false, false).unwrap(), "unreachable");
        assert_eq!(reason(&reaching(&[2]), true, true), None);
        let mut facts = reaching(&[1, 2]);
        assert_eq!(reason(&facts, false, false), None);
        facts.pinned_backups.push("db".to_owned());
        assert_eq!(reason(&facts, false, true).unwrap(), "has_backups");
        facts.pinned_backups.clear();
        facts.backup_jobs.push("nightly".to_owned());
        assert_eq!(reason(&facts, false, true).unwrap(), "has_backups");
        facts.replicas.push("db".to_owned());
        assert_eq!(reason(&facts, false, true).unwrap(), "has_replicas");
        facts.instances.push("web".to_owned());
        assert_eq!(reason(&facts, false, true).unwrap(), "has_instances");
    }

    #[test]
    fn voter_needs_a_remaining_quorum_and_a_replacement() {
        assert_eq!(reason(&reaching(&[1, 2, 3, 4]), true, false), None);
        let mut joining = reaching(&[1, 2, 3, 4]);
        joining.voting = Some([1, 2].map(Uuid::from_u128).to_vec());
        assert_eq!(reason(&joining, true, false).unwrap(), "needed_for_quorum");
        for reachable in [&[1, 2, 3][..], &[1, 2, 4, 5]] {
            assert_eq!(
                reason(&reaching(reachable), true, true).unwrap(),
                "needed_for_quorum"
            );
        }
    }
}
