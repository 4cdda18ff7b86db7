//! Periodic replication of disks, and starting an instance from its replica.

use planner::ha::lost_writes_s;

use super::PracticePool;
use super::clock::MINUTE_S;
use super::ids::{HostId, InstanceId};
use super::instance::{Instance, Replica};
use super::migration::transfer_s;
use crate::setup::Replication;
use crate::snapshot::RunState;
use crate::{ActionError, EventKind, Seconds};

/// How long a replica's host may be unreachable before replication switches to another host.
const RETARGET_DELAY_S: Seconds = 600;

impl Instance {
    pub(super) fn replicated_at_s(&self) -> Option<Seconds> {
        self.replica?.taken_at_s
    }

    fn begin_replica(&mut self, host: HostId, every_minutes: u32, now_s: Seconds) {
        self.replica = Some(Replica {
            host,
            every_minutes,
            taken_at_s: None,
            due_at_s: now_s + transfer_s(self.template.disk_mib),
        });
    }
}

impl PracticePool {
    pub(super) fn set_replication(
        &mut self,
        id: InstanceId,
        replication: Option<&Replication>,
    ) -> Result<(), ActionError> {
        self.check_controllable(id)?;
        let Some(replication) = replication else {
            self.update_instance(id, |instance| instance.replica = None);
            return Ok(());
        };
        let (instance, host) = (&self.instances[&id], self.find_host(&replication.host)?);
        if host == instance.host {
            let (instance, host) = (instance.name.clone(), self.host_name(host));
            return Err(ActionError::SameHost { instance, host });
        }
        if !instance.has_replica_on(host) {
            self.check_reachable(host)?;
            self.admit_disk(&instance.name, host, instance.template.disk_mib)?;
        }
        let (every_minutes, now_s) = (replication.every_minutes, self.now_s);
        self.update_instance(id, |instance| match &mut instance.replica {
            Some(replica) if replica.host == host => {
                replica.every_minutes = every_minutes;
                if let Some(taken_at_s) = replica.taken_at_s {
                    replica.complete(taken_at_s);
                }
            }
            _ => instance.begin_replica(host, every_minutes, now_s),
        });
        Ok(())
    }

    /// Runs the replications that are due. One whose hosts are disconnected, or whose target is full, stalls.
    pub(super) fn replicate(&mut self) {
        let now_s = self.now_s;
        let (mut has_new_replica, mut stranded) = (false, Vec::new());
        for (id, instance) in &mut self.instances {
            let Some(replica) = instance
                .replica
                .as_mut()
                .filter(|replica| replica.due_at_s <= now_s)
            else {
                continue;
            };
            let (source, target) = (&self.hosts[&instance.host], &self.hosts[&replica.host]);
            if source.is_connected_to(target) && !target.is_disk_full {
                has_new_replica |= replica.taken_at_s.is_none();
                replica.complete(now_s);
            } else if source.is_reachable()
                && !target.is_reachable()
                && now_s - target.changed_at_s >= RETARGET_DELAY_S
                && now_s.is_multiple_of(MINUTE_S)
            {
                stranded.push(*id);
            }
        }
        if has_new_replica {
            self.mark_changed();
        }
        for id in stranded {
            if let Some(host) = self.spare_replica_host(id) {
                self.retarget_replica(id, host);
            }
        }
    }

    /// Moves the replicas off a host that is leaving the pool. Replication ends if no other host has space.
    pub(super) fn evict_replicas(&mut self, leaving: HostId) {
        for id in self.instance_ids(|instance| instance.has_replica_on(leaving)) {
            match self.spare_replica_host(id) {
                Some(host) => self.retarget_replica(id, host),
                None => self.update_instance(id, |instance| instance.replica = None),
            }
        }
    }

    /// Returns the first connected host with space for a new replica of the instance.
    fn spare_replica_host(&self, id: InstanceId) -> Option<HostId> {
        let instance = &self.instances[&id];
        let spare = self.hosts.iter().find(|(id, host)| {
            **id != instance.host
                && !instance.has_replica_on(**id)
                && host.is_connected_to(&self.hosts[&instance.host])
                && self.free_disk_mib(**id) >= instance.template.disk_mib
        });
        spare.map(|(id, _)| *id)
    }

    fn retarget_replica(&mut self, id: InstanceId, host: HostId) {
        let now_s = self.now_s;
        self.update_instance(id, |instance| {
            if let Some(replica) = instance.replica {
                instance.begin_replica(host, replica.every_minutes, now_s);
            }
        });
    }

    /// Starts an instance from its replica on the administrator's word that its host is gone. As on a real
    /// pool, this bypasses fencing.
    pub(super) fn promote_manually(&mut self, id: InstanceId) -> Result<(), ActionError> {
        let instance = &self.instances[&id];
        let failed = &self.hosts[&instance.host];
        if failed.is_reachable() {
            let host = failed.config.name.clone();
            return Err(ActionError::HostReachable { host });
        }
        let replica = instance
            .replica
            .filter(|replica| self.hosts[&replica.host].is_reachable());
        let Some(replica) = replica else {
            let instance = instance.name.clone();
            return Err(ActionError::NoReplica { instance });
        };
        self.promote(id, replica.host, self.now_s - failed.changed_at_s)?;
        self.withdraw_from_ha(id);
        Ok(())
    }

    /// Starts an instance from its replica on `to`, and begins a new replica.
    pub(super) fn promote(
        &mut self,
        id: InstanceId,
        to: HostId,
        waited_s: Seconds,
    ) -> Result<(), ActionError> {
        let (instance, now_s) = (&self.instances[&id], self.now_s);
        let Some(taken_at_s) = instance.replicated_at_s().filter(|_| instance.has_replica_on(to)) else {
            let instance = instance.name.clone();
            return Err(ActionError::NoReplica { instance });
        };
        self.admit_guest(id, to, instance.template.vcpus, instance.template.memory_mib)?;
        let is_writing = matches!(instance.state, RunState::Booting | RunState::Running);
        let last_write_s = if is_writing { now_s } else { instance.changed_at_s };
        let lost_writes_s = lost_writes_s(1_000 * i64::from(taken_at_s), 1_000 * i64::from(last_write_s));
        let from = instance.host;
        self.abort_migration(id);
        self.update_instance(id, |instance| {
            instance.host = to;
            instance.lost_writes_s += lost_writes_s;
        });
        self.retarget_replica(id, self.spare_replica_host(id).unwrap_or(from));
        self.update_host(from, |host| host.orphans.push(id));
        self.boot(id);
        self.meters.failovers += 1;
        self.log(EventKind::FailedOver {
            instance: self.instance_name(id),
            from: self.host_name(from),
            to: self.host_name(to),
            waited_s,
            lost_writes_s,
        });
        Ok(())
    }

    /// Discards the outdated copies on hosts that reach their instance's new host again.
    pub(super) fn discard_orphans(&mut self) {
        let hosts = self.hosts.iter().filter(|(_, host)| !host.orphans.is_empty());
        for id in hosts.map(|(id, _)| *id).collect::<Vec<_>>() {
            let host = &self.hosts[&id];
            let existing = host
                .orphans
                .iter()
                .filter(|orphan| self.instances.contains_key(orphan));
            let (yielded, remaining): (Vec<InstanceId>, _) =
                existing.partition(|orphan| host.is_connected_to(&self.hosts[&self.instances[orphan].host]));
            self.update_host(id, |host| host.orphans = remaining);
            for orphan in yielded {
                self.log(EventKind::InstanceYielded {
                    instance: self.instance_name(orphan),
                    host: self.host_name(id),
                });
            }
        }
    }
}
