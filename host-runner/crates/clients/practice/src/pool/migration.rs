//! Migration of an instance to another host. A running instance keeps serving throughout.

use super::PracticePool;
use super::ids::{HostId, InstanceId};
use super::instance::{Instance, Migration};
use crate::event::Cause;
use crate::{ActionError, EventKind, Seconds};

/// Throughput of a 10 Gbit/s link after protocol overhead.
pub(super) const NETWORK_MIB_PER_S: u32 = 1_100;

pub(super) fn transfer_s(size_mib: u32) -> Seconds {
    size_mib.div_ceil(NETWORK_MIB_PER_S).max(1)
}

impl PracticePool {
    pub(super) fn start_migration(
        &mut self,
        id: InstanceId,
        to: HostId,
        cause: Cause,
    ) -> Result<(), ActionError> {
        self.check_controllable(id)?;
        let instance = &self.instances[&id];
        let from = instance.host;
        if from == to {
            let (instance, host) = (instance.name.clone(), self.host_name(to));
            return Err(ActionError::SameHost { instance, host });
        }
        if self.lacks_quorum_for_handover(instance) {
            let host = self.host_name(from);
            return Err(ActionError::NoQuorum { host });
        }
        self.check_destination(id, to)?;
        let is_disk_there = instance.has_replica_on(to) && instance.replicated_at_s().is_some();
        let disk_mib = if is_disk_there {
            0
        } else {
            instance.template.disk_mib
        };
        let migration = Migration {
            to,
            started_at_s: self.now_s,
            ends_at_s: self.now_s + transfer_s(instance.allocated_memory_mib() + disk_mib),
        };
        self.refresh_usage();
        self.log(EventKind::MigrationStarted {
            instance: self.instance_name(id),
            from: self.host_name(from),
            to: self.host_name(to),
            cause,
            from_cpu_percent: 100.0 * self.hosts[&from].utilization(),
            to_cpu_percent: 100.0 * self.hosts[&to].utilization(),
        });
        self.meters.migrations += 1;
        self.update_instance(id, |instance| instance.migration = Some(migration));
        Ok(())
    }

    pub(super) fn finish_migrations(&mut self) {
        for (id, migration) in self.migrations(|_, migration| migration.ends_at_s == self.now_s) {
            let (from, now_s) = (self.instances[&id].host, self.now_s);
            self.update_instance(id, |instance| {
                (instance.host, instance.migration) = (migration.to, None);
                // The source keeps its disk as the new replica.
                if let Some(replica) = instance
                    .replica
                    .as_mut()
                    .filter(|replica| replica.host == migration.to)
                {
                    replica.host = from;
                    replica.complete(now_s);
                }
            });
            self.withdraw_from_ha(id);
            self.pause_or_resume(id);
            self.restart_down_instances();
            self.log(EventKind::Migrated {
                instance: self.instance_name(id),
                from: self.host_name(from),
                to: self.host_name(migration.to),
                duration_s: now_s - migration.started_at_s,
            });
        }
    }

    pub(super) fn abort_broken_migrations(&mut self) {
        let broken = self.migrations(|instance, migration| {
            let (source, destination) = (&self.hosts[&instance.host], &self.hosts[&migration.to]);
            !source.is_connected_to(destination)
                || destination.is_disk_full
                || self.lacks_quorum_for_handover(instance)
        });
        for (id, _) in broken {
            self.abort_migration(id);
        }
    }

    pub(super) fn abort_migration(&mut self, id: InstanceId) {
        if let Some(migration) = self.instances[&id].migration {
            self.update_instance(id, |instance| instance.migration = None);
            self.log(EventKind::MigrationFailed {
                instance: self.instance_name(id),
                to: self.host_name(migration.to),
            });
        }
    }

    /// The handover of an HA-protected instance is a write to the cluster store.
    fn lacks_quorum_for_handover(&self, instance: &Instance) -> bool {
        instance.lease_expiry.is_some() && !self.hosts[&instance.host].has_quorum()
    }

    fn migrations(&self, is_wanted: impl Fn(&Instance, Migration) -> bool) -> Vec<(InstanceId, Migration)> {
        let wanted = self.instances.iter().filter_map(|(id, instance)| {
            let migration = instance.migration?;
            is_wanted(instance, migration).then_some((*id, migration))
        });
        wanted.collect()
    }
}
