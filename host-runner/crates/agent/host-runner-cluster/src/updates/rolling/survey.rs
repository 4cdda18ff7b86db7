//! The state of every host at one moment, and the conditions under which one may be taken out of service.

use std::collections::BTreeSet;

use api::{
    HaState, HostSnapshot, HostUpdateStatus, Instance, MigrationPhase, PeerState, PlanExecution,
    PlanExecutionState, Problem, RunState, SyncState,
};
use uuid::Uuid;

use crate::updates::error::UpdateError;

/// Maximum number of names in a message.
const NAMES_MAX: usize = 10;

/// How a host has answered the coordinator.
#[derive(Debug, Clone)]
pub enum Availability {
    Available(HostUpdateStatus),
    Unreachable,
    Suspended,
    /// The host or the coordinator is not on the cluster network.
    OffNetwork,
}

#[derive(Debug, Clone)]
pub struct SurveyedHost {
    pub id: Uuid,
    pub name: String,
    pub availability: Availability,
}

impl SurveyedHost {
    /// Returns the host's update status, or why it cannot be updated.
    pub fn status(&self) -> Result<&HostUpdateStatus, UpdateError> {
        let host = self.name.clone();
        match &self.availability {
            Availability::Available(status) => Ok(status),
            Availability::Unreachable => Err(UpdateError::Unreachable { host }),
            Availability::Suspended => Err(UpdateError::Suspended { host }),
            Availability::OffNetwork => Err(UpdateError::OffNetwork { host }),
        }
    }
}

#[derive(Debug, Clone)]
pub struct PoolSurvey {
    /// All members of the pool.
    pub hosts: Vec<SurveyedHost>,
    /// The snapshots of those that have responded.
    pub snapshots: Vec<HostSnapshot>,
    /// The hosts that store the backups of a job.
    pub backup_targets: BTreeSet<Uuid>,
}

impl PoolSurvey {
    pub fn host(&self, id: Uuid) -> Option<&SurveyedHost> {
        self.hosts.iter().find(|host| host.id == id)
    }

    pub fn snapshot(&self, id: Uuid) -> Option<&HostSnapshot> {
        self.snapshots.iter().find(|snapshot| snapshot.host.id == id)
    }

    /// Returns whether an instance is gone, as a member is when its service scales in.
    pub fn is_deleted(&self, id: Uuid) -> bool {
        let mut instances = self.snapshots.iter().flat_map(|snapshot| &snapshot.instances);
        !self
            .hosts
            .iter()
            .any(|host| matches!(host.availability, Availability::Unreachable))
            && instances.all(|instance| instance.id != id || instance.state == RunState::Deleting)
    }

    fn name(&self, id: Uuid) -> String {
        self.host(id)
            .map_or_else(|| id.to_string(), |host| host.name.clone())
    }

    /// Checks everything that must hold before the update `update` takes a host out of service.
    pub fn check_all(&self, update: Option<Uuid>) -> Result<(), UpdateError> {
        self.check_hosts()?;
        self.check_no_other_update(update)?;
        self.check_no_migration()?;
        self.check_replicas()
    }

    /// Checks that every host that should be up is a healthy part of the cluster. With all voting members in the
    /// cluster store, it keeps its quorum without any one of them.
    pub fn check_hosts(&self) -> Result<(), UpdateError> {
        self.check_agents()?;

        let is_unreachable = |host: &&SurveyedHost| matches!(host.availability, Availability::Unreachable);
        if let Some(host) = self.hosts.iter().find(is_unreachable) {
            return Err(UpdateError::Unreachable {
                host: host.name.clone(),
            });
        }
        for snapshot in &self.snapshots {
            let (info, host) = (&snapshot.host, self.name(snapshot.host.id));
            let mut peers = info.links.iter().flat_map(|status| &status.machines);
            if peers.any(|peer| peer.state != PeerState::Up && self.snapshot(peer.machine).is_some()) {
                return Err(UpdateError::Disconnected { host });
            }
            self.check_rejoined(info.id)?;
            let is_missing = |id: &Uuid| self.snapshot(*id).is_none() && info.voting_witness() != Some(*id);
            let misses_a_voter = (info.failover.as_ref())
                .is_some_and(|ha| !ha.silent.is_empty() || ha.machines.iter().any(is_missing));
            if misses_a_voter {
                return Err(UpdateError::NoQuorum { host });
            }
            if info
                .health
                .iter()
                .flat_map(|health| &health.problems)
                .any(endangers_data)
            {
                return Err(UpdateError::Unhealthy { host });
            }
        }
        Ok(())
    }

    /// Checks that no host has an unsupported agent. One that is not updated itself could still receive instances.
    pub fn check_agents(&self) -> Result<(), UpdateError> {
        let outdated = self
            .snapshots
            .iter()
            .filter(|snapshot| !snapshot.host.is_supported());
        let mut names: Vec<String> = outdated.map(|snapshot| self.name(snapshot.host.id)).collect();
        if names.is_empty() {
            return Ok(());
        }

        names.sort();
        Err(UpdateError::OutdatedAgents {
            hosts: names.join(", "),
        })
    }

    /// Checks that one host responds and, if the pool has HA, reaches the cluster store.
    pub fn check_rejoined(&self, id: Uuid) -> Result<(), UpdateError> {
        let host = self.name(id);
        let Some(snapshot) = self.snapshot(id) else {
            return Err(UpdateError::Unreachable { host });
        };
        // An agent that has just started reports no HA status.
        let has_ha = self.snapshots.iter().any(|other| other.host.failover.is_some());
        let ha = snapshot.host.failover.as_ref();
        if has_ha && !ha.is_some_and(|ha| ha.state == HaState::Ready && ha.trouble.is_none()) {
            return Err(UpdateError::NoQuorum { host });
        }
        Ok(())
    }

    /// Two updates that start at the same moment both wait here, so they never reboot two hosts at once.
    fn check_no_other_update(&self, update: Option<Uuid>) -> Result<(), UpdateError> {
        let coordinates_another = |host: &&SurveyedHost| {
            let coordinated = host.status().ok().and_then(|status| status.coordinates);
            coordinated.is_some() && coordinated != update
        };
        match self.hosts.iter().find(coordinates_another) {
            Some(host) => Err(UpdateError::Busy {
                host: host.name.clone(),
            }),
            None => Ok(()),
        }
    }

    /// Checks that placement is settled, so that a plan can rely on it.
    pub fn check_no_migration(&self) -> Result<(), UpdateError> {
        let is_migrating = |instance: &Instance| {
            (instance.moving.as_ref()).is_some_and(|migration| migration.step != MigrationPhase::Failed)
        };
        let is_busy = |snapshot: &&HostSnapshot| {
            snapshot.plans.iter().any(is_active) || snapshot.instances.iter().any(is_migrating)
        };
        match self.snapshots.iter().find(is_busy) {
            Some(snapshot) => Err(UpdateError::Migrating {
                host: self.name(snapshot.host.id),
            }),
            None => Ok(()),
        }
    }

    /// Checks that every running instance with replication has a current replica and the protection it asks for.
    pub fn check_replicas(&self) -> Result<(), UpdateError> {
        let behind = self.snapshots.iter().flat_map(|snapshot| {
            let has_ha = snapshot.host.failover.is_some();
            (snapshot.instances.iter()).filter(move |instance| is_replica_behind(instance, has_ha))
        });
        match list_names(behind.map(|instance| instance.spec.name.as_str())) {
            Some(instances) => Err(UpdateError::ReplicasBehind { instances }),
            None => Ok(()),
        }
    }

    /// Returns whether a replica that is behind is receiving data, so that waiting for it is worthwhile.
    pub fn is_replica_catching_up(&self) -> bool {
        let instances = self.snapshots.iter().flat_map(|snapshot| &snapshot.instances);
        let mut behind = instances.filter(|instance| is_replica_behind(instance, false));
        behind.any(|instance| {
            (instance.copy.as_ref())
                .is_some_and(|replica| replica.percent.is_some() && replica.problem.is_none())
        })
    }
}

/// Returns whether a plan may still start migrations.
pub fn is_active(plan: &PlanExecution) -> bool {
    matches!(
        plan.progress,
        PlanExecutionState::Running | PlanExecutionState::Paused
    )
}

/// Returns whether a running instance lacks the protection that its replication settings ask for.
pub fn is_replica_behind(instance: &Instance, has_ha: bool) -> bool {
    let replica = instance
        .copy
        .as_ref()
        .filter(|_| instance.state == RunState::Running);
    replica.is_some_and(|replica| {
        replica.taken_at.is_none()
            || replica.problem.is_some()
            || (replica.is_synchronous() && replica.sync != Some(SyncState::InSync))
            || (has_ha && replica.failover && !replica.is_guarded)
    })
}

/// Returns whether taking a host down during this problem risks data.
fn endangers_data(problem: &Problem) -> bool {
    match problem {
        // The hosts may run Ceph's own daemons. Other warnings are often permanent, and harmless here.
        Problem::CephUnhealthy { is_error, checks, .. } => {
            *is_error
                || checks
                    .iter()
                    .any(|check| check.contains("degraded") || check.contains(" down"))
        }
        Problem::StorageLost { .. }
        | Problem::ArrayDegraded { .. }
        | Problem::FilesystemDamaged { .. }
        | Problem::UpsOnBattery { .. }
        | Problem::UpsShutdown { .. } => true,
        _ => false,
    }
}

/// Joins names for a message. Returns `None` if there are none.
pub fn list_names<'a>(names: impl IntoIterator<Item = &'a str>) -> Option<String> {
    let mut names = names.into_iter();
    let mut listed: Vec<&str> = names.by_ref().take(NAMES_MAX).collect();
    listed.extend(names.next().map(|_| "…"));
    (!listed.is_empty()).then(|| listed.join(", "))
}
