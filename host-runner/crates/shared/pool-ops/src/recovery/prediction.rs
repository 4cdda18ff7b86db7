//! Predicts the recovery from each host's failure. Pure: the state and the time are passed in.
//!
//! The delays, the admission check and the measure of lost writes are those that the agents use; see
//! [`api::failover_rules`] and [`api::admission`].

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::failover_rules::{FAILOVER_DELAY, HEARTBEAT_INTERVAL, MISSING_MEMBER_GRACE, lost_writes_s};
use api::protection_rules::ReplicaHostDrawbacks;
use api::storage_choice::display_name;
use api::{
    ApiRevision, DiskSpec, HaState, HypervisorKind, Instance, InstanceProtection, InstanceReplication,
    ProtectionLoss, RunState, STORE_HOSTS_MIN, Safeguard, SyncState, Timestamp,
};
use planner::Refusal;
use uuid::Uuid;

use super::capacity::Survivor;
use super::cluster_health::ClusterHealth;
use super::model::PoolModel;
use super::report::{
    BackupObstacle, DataLoss, Fallback, HostRecovery, InstanceRecovery, RecoveryFix, RecoveryGap,
    RecoveryOutcome, StorageLoss,
};
use super::{ObservedHost, backup_proof};

impl PoolModel<'_> {
    /// Predicts, for each connected host in turn, what would happen if it or one of its storages failed at `now`.
    pub fn forecast(&self, now: Timestamp) -> Vec<HostRecovery> {
        let cluster = ClusterHealth::new(self.hosts);
        let protection = self.protection(None);

        let connected = self.hosts.iter().filter(|host| host.is_connected);
        connected
            .map(|failed| HostFailure::new(&cluster, self, failed, now).predict(&protection))
            .collect()
    }

    /// Predicts, for each instance of a connected host, what would happen if that host failed at `now`.
    pub fn forecast_instances(&self, now: Timestamp) -> impl Iterator<Item = InstanceRecovery> + use<> {
        self.forecast(now)
            .into_iter()
            .flat_map(|failure| failure.instances)
    }
}

/// One host's failure, played through.
struct HostFailure<'a> {
    cluster: &'a ClusterHealth<'a>,
    model: &'a PoolModel<'a>,
    failed: &'a ObservedHost,
    /// The time of the failure, on the failed host's clock.
    failed_at: Timestamp,
    survivors: Vec<Survivor<'a>>,
    /// The storages of the instances that have failed over so far.
    storages: BTreeMap<Uuid, Vec<String>>,
}

/// A complete replica.
#[derive(Clone, Copy)]
struct Replica<'a> {
    agent_id: Uuid,
    /// Absent if the host is in the pool, but has not reported.
    host: Option<&'a ObservedHost>,
    taken_at: Timestamp,
}

/// An instance's outcome, its data loss, and the gap that explains them.
type Assessment = (RecoveryOutcome, DataLoss, Option<RecoveryGap>);

impl<'a> HostFailure<'a> {
    fn new(
        cluster: &'a ClusterHealth<'a>,
        model: &'a PoolModel<'a>,
        failed: &'a ObservedHost,
        now: Timestamp,
    ) -> Self {
        // A host outside the cluster network has no peers that could take over.
        let is_peer = |host: &&ObservedHost| {
            failed.info.links.is_some() && host.id != failed.id && cluster.is_up(host.info.id)
        };
        Self {
            storages: BTreeMap::new(),
            cluster,
            model,
            failed,
            failed_at: failed.local_time(now),
            survivors: model.hosts.iter().filter(is_peer).map(Survivor::new).collect(),
        }
    }

    /// `before` is the instances' present protection.
    fn predict(mut self, before: &[InstanceProtection]) -> HostRecovery {
        let failed = self.failed;
        let is_live = |instance: &&Instance| {
            let is_copy = instance.left_of.is_some() || instance.rehearsal.is_some();
            !is_copy && instance.state != RunState::Deleting
        };
        let mut instances: Vec<&Instance> = failed.instances.iter().filter(is_live).collect();
        // Capacity goes to whichever starts first. HA starts its instances in the order of their ids, services
        // replace their members at about the same time, and a user acts last.
        instances.sort_by_key(|instance| {
            (
                !is_protected(instance) || instance.copy.as_deref().and_then(sync_gap).is_some(),
                !is_stateless_member(instance),
                instance.id,
            )
        });
        let assessments: Vec<Assessment> = instances.iter().map(|instance| self.assess(instance)).collect();
        // Fixes come second, so that they count only on the capacity that the recovery leaves.
        let assessed = instances.into_iter().zip(assessments);
        let instances: Vec<_> = assessed
            .map(|(instance, assessment)| self.describe(instance, assessment))
            .collect();

        HostRecovery {
            host: failed.id,
            fenced: self.fenced_elsewhere(),
            backup_losses: self.backup_losses(before, &instances),
            goes_unnoticed: !self.is_noticed(),
            key_gap: backup_proof::find_key_gap(failed, self.model.saved_keys.as_ref()),
            instances,
        }
    }

    fn describe(&mut self, instance: &Instance, (outcome, data_loss, gap): Assessment) -> InstanceRecovery {
        let failed = self.failed;
        let obstacle =
            backup_proof::find_obstacle(self.model, failed, instance.id, |host| self.survives(host));

        let has_data = self.model.instances.contains_key(&instance.id);
        let replica = (instance.copy.as_deref()).and_then(|copy| self.find_replica(instance, copy).ok());
        let has_replica = replica.is_some_and(|replica| self.is_reachable(replica));

        let disks = instance.spec.disks.iter().filter(|_| has_data);
        let by_storage: BTreeMap<&str, &DiskSpec> = disks
            .map(|disk| (display_name(disk.storage.as_deref()), disk))
            .collect();
        let storage_losses = by_storage.into_iter().map(|(storage, disk)| StorageLoss {
            storage: storage.to_owned(),
            data_loss: self.loss_with_storage(instance, disk, replica),
        });

        InstanceRecovery {
            instance: instance.id,
            outcome,
            storage_losses: storage_losses.collect(),
            storages: self.storages.remove(&instance.id).unwrap_or_default(),
            data_loss,
            fix: (gap.as_ref()).and_then(|gap| self.choose_fix(instance, gap, data_loss)),
            gap,
            fallback: (has_data && !has_replica).then(|| self.fallback(instance, obstacle)),
            backup: (self.usable_backup(instance))
                .and_then(|_| backup_proof::assess(failed, instance, outcome)),
            backup_obstacle: obstacle,
            locked_backup: backup_proof::newest_locked(self.model.hosts, instance.id, self.failed_at),
        }
    }

    /// Returns what an instance would lose if the storage of `disk` failed, and its host stayed up.
    fn loss_with_storage(
        &self,
        instance: &Instance,
        disk: &DiskSpec,
        replica: Option<Replica<'_>>,
    ) -> DataLoss {
        // A replica has no copy of a disk that the two hosts share.
        let replica = replica.filter(|replica| !self.failed.is_on_ceph(disk) && !self.shares(*replica, disk));
        if let Some(replica) = replica.filter(|replica| self.is_reachable(*replica)) {
            return self.loss_with_replica(instance, replica);
        }

        let is_up = |host| host == self.failed.info.id || self.survives(host);
        let storage = display_name(disk.storage.as_deref());
        let backup = self.last_backup_in(instance, |repository| {
            self.failed.reach_of(repository).is_within(is_up)
                && !self.failed.is_on_storage(repository, storage)
        });
        match self.loss_with_backup(instance, backup) {
            DataLoss::Everything if replica.is_some() => DataLoss::Unknown,
            data_loss => data_loss,
        }
    }

    fn fallback(&self, instance: &Instance, obstacle: Option<BackupObstacle>) -> Fallback {
        if self.is_on_shared_storage(instance) {
            return Fallback::SharedStorage;
        }
        let Some(backups) = &self.failed.backups else {
            return Fallback::Unknown;
        };

        let has_backup = self.last_backup_in(instance, |_| true).is_some();
        let off_disk = self.last_backup_in(instance, |repository| !repository.is_on_own_disk);
        if !has_backup && !backups.on_earlier_target.contains(&instance.id) {
            return Fallback::Nothing;
        }
        match obstacle {
            _ if has_backup && off_disk.is_none() => Fallback::OwnDisk,
            _ if has_backup && self.usable_backup(instance).is_none() => Fallback::Unknown,
            Some(BackupObstacle::NotScheduled | BackupObstacle::TargetUnusable) => Fallback::PastBackups,
            _ if has_backup => Fallback::Backups,
            _ => Fallback::EarlierTarget,
        }
    }

    /// Returns whether the host with this agent ID is up after the failure.
    fn survives(&self, host: Uuid) -> bool {
        host != self.failed.info.id && self.cluster.is_up(host)
    }

    fn backup_losses(
        &self,
        before: &[InstanceProtection],
        recoveries: &[InstanceRecovery],
    ) -> Vec<ProtectionLoss> {
        let new_host = |recovery: &InstanceRecovery| match recovery.outcome {
            RecoveryOutcome::Failover { host, .. } | RecoveryOutcome::ManualFailover { host } => {
                let host = self.model.hosts.iter().find(|other| other.id == host)?;
                Some((recovery.instance, host.info.id))
            }
            _ => None,
        };
        let failovers = recoveries.iter().filter_map(new_host).collect();

        let mut losses = self
            .model
            .clone()
            .losses_without(self.failed.info.id, before, &failovers);
        // Replication moves to another host by itself.
        losses.retain(|loss| loss.safeguard != Safeguard::Replica);
        losses
    }

    /// Returns whether a survivor could report the failure. Without survivors, a monitor would miss the heartbeat.
    fn is_noticed(&self) -> bool {
        if self.survivors.is_empty() {
            return self
                .failed
                .notifications()
                .is_some_and(|status| status.has_heartbeat);
        }

        let mut statuses = self
            .survivors
            .iter()
            .filter_map(|survivor| survivor.host.notifications());
        statuses.any(|status| status.can_deliver == Some(true))
    }

    fn assess(&mut self, instance: &Instance) -> Assessment {
        let is_member = is_stateless_member(instance) && !is_protected(instance);
        if !instance.wanted_running && (is_member || instance.spec.disks.is_empty()) {
            return (RecoveryOutcome::Stopped, DataLoss::Nothing, None);
        }
        if is_member {
            return self.assess_member(instance);
        }
        if instance.spec.disks.is_empty() {
            return (RecoveryOutcome::Recreate, DataLoss::Nothing, None);
        }
        let Some(replication) = instance.copy.as_deref() else {
            let gap = if instance.spec.placement.keeps_data {
                RecoveryGap::StatefulMember
            } else {
                RecoveryGap::NoReplica
            };
            return self.assess_without_replica(instance, gap);
        };
        match self.find_replica(instance, replication) {
            Ok(replica) => self.assess_with_replica(instance, replication, replica),
            Err(gap) => self.assess_without_replica(instance, gap),
        }
    }

    fn assess_member(&mut self, instance: &Instance) -> Assessment {
        if self
            .start_on_any(|survivor| survivor.start_member(&instance.spec))
            .is_none()
        {
            return (
                RecoveryOutcome::Down,
                DataLoss::Nothing,
                Some(RecoveryGap::NoHostForMember),
            );
        }
        let back_after_s = back_after_s(MISSING_MEMBER_GRACE, instance);
        (
            RecoveryOutcome::Replaced { back_after_s },
            DataLoss::Nothing,
            None,
        )
    }

    /// Returns the replica that a failover would start from, or the reason why there is none.
    fn find_replica(
        &self,
        instance: &Instance,
        replication: &InstanceReplication,
    ) -> Result<Replica<'a>, RecoveryGap> {
        let incomplete = || replication_gap(replication).unwrap_or(RecoveryGap::ReplicaIncomplete);
        let location = replication.complete_replica().ok_or_else(incomplete)?;
        if !self.model.members.contains(&location.machine) {
            return Err(RecoveryGap::ReplicaHostDown);
        }

        // The owner notices a replica that has disappeared only at its next check.
        let host = self.host_by_agent(location.machine);
        let is_missing = (host.and_then(|host| host.replicas.as_ref()))
            .is_some_and(|stored| stored.iter().all(|replica| replica.id != instance.id));
        if is_missing {
            return Err(incomplete());
        }
        Ok(Replica {
            agent_id: location.machine,
            host,
            taken_at: location.taken_at,
        })
    }

    /// Returns whether the replica's host is up, and it is known what that host could start.
    fn is_reachable(&self, replica: Replica<'_>) -> bool {
        let is_known = replica.host.is_some() || self.failed.refused_replicas.is_some();
        is_known && self.failed.info.links.is_some() && self.survives(replica.agent_id)
    }

    fn shares(&self, replica: Replica<'_>, disk: &DiskSpec) -> bool {
        (replica.host).is_some_and(|host| host.shared_storage(self.failed, disk).is_some())
    }

    /// Takes what the replica needs from its host, or returns that host's refusal.
    fn start_replica(&mut self, instance: &Instance, host: Uuid) -> Result<(), Option<Refusal>> {
        if let Some(survivor) = self
            .survivors
            .iter_mut()
            .find(|survivor| survivor.host.id == host)
        {
            let storages = survivor.start_replica(self.failed, instance)?;
            self.storages.insert(instance.id, storages);
        }

        match &self.failed.refused_replicas {
            Some(refused) if refused.contains(&instance.id) => Err(None),
            _ => Ok(()),
        }
    }

    fn assess_with_replica(
        &mut self,
        instance: &Instance,
        replication: &InstanceReplication,
        replica: Replica<'_>,
    ) -> Assessment {
        let failed = self.failed;
        let disks = &instance.spec.disks;
        let shared_disks = disks.iter().filter(|disk| self.shares(replica, disk)).count();
        let data_loss = if shared_disks == disks.len() {
            DataLoss::Nothing
        } else {
            self.loss_with_replica(instance, replica)
        };
        if !self.is_reachable(replica) {
            return match self.assess_without_replica(instance, RecoveryGap::ReplicaHostDown) {
                // Without a backup, the replica is still there when its host returns.
                (outcome, DataLoss::Everything | DataLoss::Unknown, gap) => (outcome, data_loss, gap),
                from_backup => from_backup,
            };
        }

        let host = replica.host.map_or(replica.agent_id, |host| host.id);
        if !instance.wanted_running {
            return (RecoveryOutcome::Stopped, data_loss, replication_gap(replication));
        }
        if let Err(refusal) = self.start_replica(instance, host) {
            let gap = RecoveryGap::ReplicaCannotStart { host, refusal };
            return (RecoveryOutcome::Down, data_loss, Some(gap));
        }
        if let Some(gap) = self.ha_gap(replication) {
            return (RecoveryOutcome::ManualFailover { host }, data_loss, Some(gap));
        }
        // Hosts do not report whether they have a watchdog, so assume the longer delay.
        let delay = if failed.info.has_fast_failover() {
            planner::ha::fast_failover_delay(true)
        } else {
            FAILOVER_DELAY
        };
        // The others see the last heartbeat up to one interval after it was sent.
        let back_after_s = back_after_s(delay + HEARTBEAT_INTERVAL, instance);
        let is_on_qemu = (instance.engine.as_ref()).is_some_and(|engine| engine.kind == HypervisorKind::Qemu);
        let could_be_synchronous = !replication.is_synchronous() && is_on_qemu && shared_disks == 0;
        let gap =
            replication_gap(replication).or(could_be_synchronous.then_some(RecoveryGap::IntervalReplication));
        (RecoveryOutcome::Failover { host, back_after_s }, data_loss, gap)
    }

    /// Starts a running instance on a host that reaches all its disks, which needs no replica unless they are on Ceph.
    fn start_from_shared_storage(&mut self, instance: &Instance) -> Option<Uuid> {
        let (failed, disks) = (self.failed, &instance.spec.disks);
        let is_capable = |host: &ObservedHost| host.info.revision() >= ApiRevision::V0_5;
        let is_published = is_capable(failed) && !disks.iter().any(|disk| failed.is_on_ceph(disk));
        if !instance.wanted_running || !is_published {
            return None;
        }

        self.start_on_any(|survivor| {
            let reaches_disks =
                (disks.iter()).all(|disk| survivor.host.shared_storage(failed, disk).is_some());
            is_capable(survivor.host) && reaches_disks && survivor.start_replica(failed, instance).is_ok()
        })
    }

    /// Falls back on the instance's disks on shared storage, or else on its last backup.
    fn assess_without_replica(&mut self, instance: &Instance, gap: RecoveryGap) -> Assessment {
        if let Some(host) = self.start_from_shared_storage(instance) {
            // With HA, such an instance gets its replication by itself.
            let needs_only_ha = gap == RecoveryGap::NoReplica && self.cluster.ha_state().is_none();
            let gap = if needs_only_ha {
                RecoveryGap::HaDisabled
            } else {
                gap
            };
            return (
                RecoveryOutcome::ManualFailover { host },
                DataLoss::Nothing,
                Some(gap),
            );
        }

        let backup = self.usable_backup(instance);
        let data_loss = if self.is_on_shared_storage(instance) {
            DataLoss::KeptOnSharedStorage
        } else {
            self.loss_with_backup(instance, backup)
        };
        match (instance.wanted_running, backup) {
            (true, Some(_)) => (RecoveryOutcome::Restore, data_loss, Some(gap)),
            (true, None) => (RecoveryOutcome::Down, data_loss, Some(gap)),
            // A stopped instance needs no replica as long as its data is safe.
            (false, _) => (
                RecoveryOutcome::Stopped,
                data_loss,
                backup.is_none().then_some(gap),
            ),
        }
    }

    fn loss_with_replica(&self, instance: &Instance, replica: Replica<'_>) -> DataLoss {
        match instance.copy.as_ref().and_then(|copy| copy.sync) {
            Some(SyncState::InSync) => DataLoss::Nothing,
            _ => self.writes_since(replica.taken_at),
        }
    }

    fn loss_with_backup(&self, instance: &Instance, backup: Option<Timestamp>) -> DataLoss {
        // No host checks whether an earlier target is still there.
        let may_have_backup = (self.failed.backups.as_ref())
            .is_none_or(|status| status.on_earlier_target.contains(&instance.id));

        match backup {
            // A clock that was ahead has dated the backup, so its age is unknown.
            Some(taken_at) if taken_at.unix_ms() - self.failed_at.unix_ms() > 3_600_000 => DataLoss::Unknown,
            Some(taken_at) => self.writes_since(taken_at),
            None if may_have_backup => DataLoss::Unknown,
            None => DataLoss::Everything,
        }
    }

    /// Returns whether each disk is on Ceph, or on a storage that another host has too.
    fn is_on_shared_storage(&self, instance: &Instance) -> bool {
        instance.spec.disks.iter().all(|disk| {
            let mut others = self.model.hosts.iter().filter(|host| host.id != self.failed.id);
            self.failed.is_on_ceph(disk)
                || others.any(|host| host.shared_storage(self.failed, disk).is_some())
        })
    }

    /// Returns the time of the instance's last backup, unless that is stored on a disk or host that would be
    /// down.
    fn usable_backup(&self, instance: &Instance) -> Option<Timestamp> {
        self.last_backup_in(instance, |repository| {
            self.failed
                .reach_of(repository)
                .is_within(|host| self.survives(host))
        })
    }

    fn last_backup_in(
        &self,
        instance: &Instance,
        is_usable: impl Fn(&api::RepositoryStatus) -> bool,
    ) -> Option<Timestamp> {
        let usable = self.failed.repositories().into_iter().filter(is_usable);
        usable
            .filter_map(|repository| repository.last_backups.get(&instance.id).copied())
            .max()
    }

    /// Returns why HA would not start a replica that is otherwise ready.
    fn ha_gap(&self, replication: &InstanceReplication) -> Option<RecoveryGap> {
        match self.cluster.ha_state() {
            None => Some(RecoveryGap::HaDisabled),
            Some(_) if !replication.failover => Some(RecoveryGap::NotProtected),
            Some(HaState::Preparing) => Some(RecoveryGap::ProtectionPending),
            Some(_) if !self.cluster.fails_over(self.failed.info.id) => Some(RecoveryGap::NoQuorum),
            Some(_) => {
                sync_gap(replication).or((!replication.is_guarded).then_some(RecoveryGap::ProtectionPending))
            }
        }
    }

    fn choose_fix(
        &mut self,
        instance: &Instance,
        gap: &RecoveryGap,
        data_loss: DataLoss,
    ) -> Option<RecoveryFix> {
        // A host that the pool has is a smaller change than a new one.
        let add_host = self.start_peer().unwrap_or(RecoveryFix::AddHosts { count: 1 });
        Some(match gap {
            RecoveryGap::StatefulMember if data_loss == DataLoss::Everything => RecoveryFix::EnableBackups,
            RecoveryGap::StatefulMember
            | RecoveryGap::ReplicaIncomplete
            | RecoveryGap::ProtectionPending
            | RecoveryGap::ReplicaResynchronizing => {
                return None;
            }
            RecoveryGap::ReplicationFailing | RecoveryGap::ReplicaStale => RecoveryFix::RepairReplication,
            RecoveryGap::IntervalReplication => RecoveryFix::ReplicateSynchronously,
            RecoveryGap::NotProtected => RecoveryFix::Protect,
            RecoveryGap::NoHostForMember => add_host,
            RecoveryGap::NoReplica => self.replicate_elsewhere(instance).unwrap_or(match data_loss {
                DataLoss::Everything => RecoveryFix::EnableBackups,
                _ => add_host,
            }),
            RecoveryGap::ReplicaHostDown => {
                let replica = instance.copy.as_ref().and_then(|copy| copy.complete_replica());
                let start_host = replica.and_then(|replica| self.start_host(replica.machine));
                start_host
                    .or_else(|| self.replicate_elsewhere(instance))
                    .unwrap_or(add_host)
            }
            RecoveryGap::ReplicaCannotStart { host, refusal } => {
                self.replicate_elsewhere(instance).unwrap_or(match refusal {
                    Some(Refusal::InsufficientMemory { needed_mib, free_mib }) => RecoveryFix::FreeMemory {
                        host: *host,
                        memory_mib: needed_mib.saturating_sub(*free_mib),
                    },
                    _ => add_host,
                })
            }
            RecoveryGap::HaDisabled => match STORE_HOSTS_MIN.saturating_sub(self.cluster.possible_voters()) {
                0 => RecoveryFix::EnableHa,
                missing => self.start_peer().unwrap_or(RecoveryFix::AddHosts {
                    count: u32::try_from(missing).unwrap_or(u32::MAX),
                }),
            },
            RecoveryGap::NoQuorum => {
                let mut missing = self.cluster.missing_hosts();
                missing.find_map(|host| self.start_host(host)).unwrap_or(add_host)
            }
        })
    }

    /// Proposes a host that could start the instance, and reserves the capacity so that all proposals fit
    /// together.
    fn replicate_elsewhere(&mut self, instance: &Instance) -> Option<RecoveryFix> {
        let failed = self.failed;
        let host = self.start_on_any(|survivor| survivor.start_replica(failed, instance).is_ok())?;
        Some(RecoveryFix::Replicate { host })
    }

    fn start_host(&self, agent_id: Uuid) -> Option<RecoveryFix> {
        // A client that keeps no state has no report of a host that is off.
        let is_down = self.model.members.contains(&agent_id) && !self.cluster.is_up(agent_id);
        let reported = self.host_by_agent(agent_id).map(|host| host.id);

        let host = reported.or(is_down.then_some(agent_id))?;
        Some(RecoveryFix::StartHost { host })
    }

    /// Proposes to bring back a peer that is down, unless it is known to run no instances.
    fn start_peer(&self) -> Option<RecoveryFix> {
        let is_witness = |peer| self.host_by_agent(peer).is_some_and(|host| host.info.witness);
        let peers = &self.failed.info.links.as_ref()?.machines;

        let mut peers = peers.iter().map(|peer| peer.machine);
        self.start_host(peers.find(|peer| !self.cluster.is_up(*peer) && !is_witness(*peer))?)
    }

    /// Tries `start` on the survivors, those with the least drawbacks and the most free memory first, and returns the
    /// one that accepts.
    fn start_on_any(&mut self, mut start: impl FnMut(&mut Survivor<'a>) -> bool) -> Option<Uuid> {
        let jobs = self.model.jobs.values().filter(|job| !job.is_paused);
        let backup_targets: BTreeSet<Uuid> = jobs.filter_map(|job| job.target.machine).collect();
        self.survivors.sort_by_key(|survivor| {
            let drawbacks = ReplicaHostDrawbacks::of(&survivor.host.info, &backup_targets);
            (drawbacks, Reverse(survivor.free_memory))
        });

        self.survivors
            .iter_mut()
            .find_map(|survivor| start(survivor).then_some(survivor.host.id))
    }

    /// Returns the HA-protected instances that the other hosts would fence for lack of quorum.
    fn fenced_elsewhere(&self) -> Vec<Uuid> {
        if self.cluster.ha_state() != Some(HaState::Ready) || self.cluster.keeps_quorum(self.failed.info.id) {
            return Vec::new();
        }
        let instances = self
            .survivors
            .iter()
            .flat_map(|survivor| &survivor.host.instances);
        instances
            .filter(|instance| is_protected(instance))
            .map(|instance| instance.id)
            .collect()
    }

    fn host_by_agent(&self, agent_id: Uuid) -> Option<&'a ObservedHost> {
        self.model.hosts.iter().find(|host| host.info.id == agent_id)
    }

    fn writes_since(&self, copied_at: Timestamp) -> DataLoss {
        let seconds = lost_writes_s(copied_at, self.failed_at);
        DataLoss::RecentWrites { seconds }
    }
}

fn is_protected(instance: &Instance) -> bool {
    instance
        .copy
        .as_ref()
        .is_some_and(|replication| replication.is_guarded)
}

fn is_stateless_member(instance: &Instance) -> bool {
    let placement = &instance.spec.placement;
    placement.service.is_some() && !placement.keeps_data
}

fn replication_gap(replication: &InstanceReplication) -> Option<RecoveryGap> {
    replication
        .problem
        .is_some()
        .then_some(RecoveryGap::ReplicationFailing)
}

/// Returns why HA would not start a synchronous replica.
fn sync_gap(replication: &InstanceReplication) -> Option<RecoveryGap> {
    if !replication.is_synchronous() {
        return None;
    }
    match replication.sync {
        Some(SyncState::InSync) => None,
        // Without a state, the guest is still starting.
        Some(SyncState::Resynchronizing) | None => Some(RecoveryGap::ReplicaResynchronizing),
        Some(SyncState::Stale | SyncState::Unknown) => Some(RecoveryGap::ReplicaStale),
    }
}

/// Returns the seconds until an instance that is started after `delay` is ready.
fn back_after_s(delay: Duration, instance: &Instance) -> u32 {
    let boot_s = instance.boot_ms.unwrap_or(0).div_ceil(1000);
    u32::try_from(delay.as_secs())
        .unwrap_or(u32::MAX)
        .saturating_add(boot_s)
}
