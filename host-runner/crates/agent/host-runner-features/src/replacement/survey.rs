//! The state of the pool at one moment, and what follows from it for a host that is leaving. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use api::migration_rules::MigrationMethod;
use api::{
    ApiError, ClusterConfig, ErrorCode, HaState, HostSnapshot, Instance, PendingFailover, PoolChange,
    ProtectionLoss, ReplaceHost, ReplacementPreview, Safeguard, StoredReplica, Timestamp,
};
use pool_ops::drain::{Drain, plan_drain};
use uuid::Uuid;

use super::error::ReplacementError;
use crate::cluster::view::inventory;
use crate::updates::{is_replica_behind, list_names};

/// A replica, and the host that stores it.
pub type PlacedReplica = (Uuid, StoredReplica);

#[derive(Debug)]
pub struct PoolSurvey {
    /// This host, which is the new one in a replacement.
    pub local: Uuid,
    pub pool: ClusterConfig,
    /// The hosts that respond.
    pub snapshots: Vec<HostSnapshot>,
    /// The hosts that vote in the cluster store.
    pub voting: Vec<Uuid>,
    /// When each host last backed up each instance, by instance and host.
    pub last_backups: BTreeMap<(Uuid, Uuid), Timestamp>,
    /// The hosts that store the backups of a job.
    pub backup_targets: BTreeSet<Uuid>,
}

impl PoolSurvey {
    pub fn snapshot(&self, host: Uuid) -> Option<&HostSnapshot> {
        self.snapshots.iter().find(|snapshot| snapshot.host.id == host)
    }

    /// Plans the migration of the instances of `old` to any host.
    pub fn drain_anywhere(&self, old: Uuid) -> Result<Drain, ApiError> {
        plan_drain(inventory(&self.snapshots, |_| true), old, &self.backup_targets)
    }

    /// Plans the migration of those that fit on this host.
    pub fn drain_here(&self, old: Uuid) -> Result<Drain, ApiError> {
        let only_here = inventory(&self.snapshots, |host| host.host.id == self.local);
        plan_drain(only_here, old, &BTreeSet::new())
    }

    /// Returns the name of a current or former member.
    pub fn name(&self, host: Uuid) -> String {
        let member = self.pool.members.iter().find(|member| member.machine == host);
        member.map_or_else(|| host.to_string(), |member| member.name.clone())
    }

    fn require_known(&self, host: Uuid) -> Result<(), ApiError> {
        if self.pool.members.iter().any(|member| member.machine == host) {
            return Ok(());
        }
        let message = format!("pool {} has never had a host with the ID {host}", self.pool.name);
        Err(ApiError::new(ErrorCode::MachineNotFound, message).with("id", host.to_string()))
    }

    /// Returns the configured voting hosts. There are none if HA is disabled.
    pub fn voters(&self) -> &[Uuid] {
        self.pool.store.as_ref().map_or(&[], |store| &store.machines)
    }

    fn has_quorum(&self) -> bool {
        let mut statuses = self
            .snapshots
            .iter()
            .filter_map(|snapshot| snapshot.host.failover.as_ref());
        statuses.any(|status| status.state == HaState::Ready)
    }

    /// Returns every instance of the hosts that respond, with its host.
    fn instances(&self) -> impl Iterator<Item = (Uuid, &Instance)> {
        let hosts = self.snapshots.iter();
        hosts.flat_map(|snapshot| {
            snapshot
                .instances
                .iter()
                .map(|instance| (snapshot.host.id, instance))
        })
    }

    /// Returns the instances that replicate to `host`, each with its own host.
    pub fn replicated_to(&self, host: Uuid) -> impl Iterator<Item = (Uuid, &Instance)> {
        self.instances()
            .filter(move |(_, instance)| instance.copy.as_ref().is_some_and(|copy| copy.machine == host))
    }

    /// Returns the hosts that could run an instance of `owner` from its replica, this one first.
    pub fn replica_hosts(&self, owner: Uuid, instance: &Instance, leaving: Uuid) -> Vec<Uuid> {
        let hosts = self.snapshots.iter().map(|snapshot| &snapshot.host);
        let hosts = hosts.filter(|host| {
            ![owner, leaving].contains(&host.id)
                && host.could_run(instance.architecture, instance.spec.guaranteed_memory())
        });
        let mut hosts: Vec<Uuid> = hosts.map(|host| host.id).collect();
        hosts.sort_by_key(|host| *host != self.local);
        hosts
    }

    /// Returns the instances whose replica is incomplete, or not yet covered by HA. Those that replicate to another
    /// failed host are left to its replacement.
    pub fn unprotected(&self, leaving: Uuid) -> impl Iterator<Item = &Instance> {
        let has_ha = !self.voters().is_empty();
        self.instances()
            .map(|(_, instance)| instance)
            .filter(move |instance| {
                instance.copy.as_ref().is_some_and(|copy| {
                    let is_behind = copy.taken_at.is_none() || is_replica_behind(instance, has_ha);
                    copy.machine == leaving || (is_behind && self.snapshot(copy.machine).is_some())
                })
            })
    }

    /// Keeps the replicas of instances that existed on the `failed` hosts, and that no other host has taken over.
    pub fn retain_ownerless(&self, replicas: &mut Vec<PlacedReplica>, failed: &[Uuid]) {
        replicas.retain(|(_, replica)| {
            let is_taken_over = self.instances().any(|(_, instance)| instance.id == replica.id);
            failed.contains(&replica.from) && !replica.is_deleted && !is_taken_over
        });
    }

    /// Returns whether this host is to become a voting host in place of `old`.
    pub fn inherits_vote(&self, old: Uuid) -> bool {
        self.voters().contains(&old) && !self.voters().contains(&self.local)
    }

    /// Fails unless the cluster store keeps its quorum without `old`.
    pub fn check_can_spare(&self, old: Uuid) -> Result<(), ReplacementError> {
        let is_witness = |voter: Uuid| self.pool.joined_witness() == Some(voter);
        let members =
            || (self.voters().iter()).filter(|host| self.pool.member(**host).is_some() || is_witness(**host));
        let is_majority = |counts: &dyn Fn(Uuid) -> bool| {
            members().filter(|host| **host != old && counts(**host)).count() > members().count() / 2
        };
        if is_majority(&|host| self.voting.contains(&host)) {
            return Ok(());
        }
        // A voting host answers this one only once it trusts its certificate.
        Err(
            if is_majority(&|host| self.snapshot(host).is_some() || is_witness(host)) {
                ReplacementError::NotVoting {
                    host: self.name(self.local),
                    reason: "the voting hosts restart etcd in turn to trust it".to_owned(),
                }
            } else {
                ReplacementError::VoteNeeded { host: self.name(old) }
            },
        )
    }

    /// Describes a replacement. `ownerless` are the replicas of the old host's instances.
    ///
    /// # Errors
    /// Fails if the pool has never had that host.
    pub fn preview(
        &self,
        request: ReplaceHost,
        ownerless: &[PlacedReplica],
        backup_jobs: Vec<String>,
        losses: &[ProtectionLoss],
    ) -> Result<ReplacementPreview, ApiError> {
        self.require_known(request.host)?;
        let name = |instance: &Instance| instance.spec.name.clone();
        let snapshot = self.snapshot(request.host);
        let failover = |(_, replica): &PlacedReplica| PendingFailover {
            name: replica.spec.name.clone(),
            taken_at: replica.taken_at,
            newer_backup_at: self
                .last_backups
                .get(&(replica.id, request.host))
                .copied()
                .filter(|at| *at > replica.taken_at),
        };
        Ok(ReplacementPreview {
            is_reachable: snapshot.is_some(),
            migrations: snapshot
                .iter()
                .flat_map(|snapshot| &snapshot.instances)
                .map(name)
                .collect(),
            failovers: ownerless
                .iter()
                .filter(|_| snapshot.is_none())
                .map(failover)
                .collect(),
            replicas: self
                .replicated_to(request.host)
                .map(|(_, instance)| name(instance))
                .collect(),
            backup_jobs,
            moves_vote: self.inherits_vote(request.host),
            losses: losses.to_vec(),
            obstacle: self
                .check_replacement(request)
                .and_then(|()| self.check_backups_continue(losses))
                .err(),
        })
    }

    /// Returns the change that replacing `old` makes. `ownerless` are the replicas of its instances.
    pub fn change(&self, old: Uuid, ownerless: &[PlacedReplica]) -> Result<PoolChange, ApiError> {
        let mut destinations = BTreeMap::new();

        if self.snapshot(old).is_none() {
            destinations.extend(ownerless.iter().map(|(host, replica)| (replica.id, *host)));
        } else if old != self.local {
            // As in the evacuation, what fits on this host comes here.
            let anywhere = self.drain_anywhere(old)?;
            let here = self.drain_here(old)?;
            let migrations = anywhere
                .steps
                .iter()
                .chain(&here.steps)
                .flat_map(|step| &step.moves);
            destinations.extend(migrations.map(|migration| (migration.instance, migration.to)));

            // A stranded instance is an obstacle, not a loss.
            destinations.extend(anywhere.stranded.iter().map(|(id, _)| (*id, self.local)));
        }

        Ok(PoolChange {
            destinations,
            removed_host: Some(old),
            successor: Some(self.local),
            ..PoolChange::default()
        })
    }

    /// Refuses to end the backups of an instance on a host that responds. A failover has no other place to go.
    fn check_backups_continue(&self, losses: &[ProtectionLoss]) -> Result<(), ApiError> {
        let avoidable = losses
            .iter()
            .filter(|loss| loss.safeguard == Safeguard::ScheduledBackups)
            .filter(|loss| self.instances().any(|(_, instance)| instance.id == loss.id));

        match list_names(avoidable.map(|loss| loss.name.as_str())) {
            Some(instances) => Err(ReplacementError::EndsBackups { instances }.into()),
            None => Ok(()),
        }
    }

    fn check_replacement(&self, ReplaceHost { host: old, force }: ReplaceHost) -> Result<(), ApiError> {
        let refuse = |error: ReplacementError| Err(error.into());
        let is_on_network = |host| self.pool.member(host).is_some_and(|member| member.link.is_some());
        if old == self.local {
            return refuse(ReplacementError::SameHost);
        }
        // Such a host cannot tell a failed host from a running one.
        let is_cut_off = self.snapshots.len() == 1
            && (self.pool.active_members())
                .any(|member| ![old, self.local].contains(&member.machine) && member.link.is_some());
        if !is_on_network(self.local) || is_cut_off {
            return refuse(ReplacementError::OffNetwork {
                host: self.name(self.local),
            });
        }
        if !self.voters().is_empty() && !self.has_quorum() {
            return refuse(ReplacementError::NoQuorum);
        }
        let host = self.name(old);
        if self.snapshot(old).is_none() {
            return if force {
                Ok(())
            } else {
                refuse(ReplacementError::Unreachable { host })
            };
        }
        let drain = self.drain_anywhere(old)?;
        if let Some(instances) = list_names(drain.stranded.iter().map(|(_, name)| name.as_str())) {
            return refuse(ReplacementError::Stranded { host, instances });
        }

        // As in the evacuation, what fits on this host comes here.
        let here = self.drain_here(old)?;
        let planned = drain.steps.iter().chain(&here.steps).flat_map(|step| &step.moves);
        let migrations: BTreeMap<_, _> = planned.map(|migration| (migration.instance, migration)).collect();

        let restarted = migrations.into_values().filter(|migration| {
            MigrationMethod::of_planned(migration, &self.snapshots).is_some_and(|method| method.is_restart())
        });
        match list_names(restarted.map(|migration| migration.name.as_str())) {
            Some(instances) => refuse(ReplacementError::NeedsRestart { host, instances }),
            None => Ok(()),
        }
    }

    /// Fails unless the cluster store is lost for good without the `failed` hosts: every other voting host responds,
    /// and yet none has quorum.
    pub fn check_recovery(&self, failed: &[Uuid]) -> Result<(), ApiError> {
        let refuse = |error: ReplacementError| Err(error.into());
        if self.voters().is_empty() {
            return refuse(ReplacementError::HaDisabled);
        }
        if self.has_quorum() {
            return refuse(ReplacementError::HasQuorum);
        }
        for host in failed {
            // A voter that has never been a host is, or was, the witness container.
            if !self.voters().contains(host) {
                self.require_known(*host)?;
            }
            if self.snapshot(*host).is_some() {
                return refuse(ReplacementError::HostResponds {
                    host: self.name(*host),
                });
            }
        }
        let is_unaccounted = |host: &&Uuid| {
            self.pool.member(**host).is_some() && self.snapshot(**host).is_none() && !failed.contains(host)
        };
        match self.voters().iter().find(is_unaccounted) {
            Some(host) => refuse(ReplacementError::VoterUnaccounted {
                host: self.name(*host),
            }),
            None => Ok(()),
        }
    }
}
