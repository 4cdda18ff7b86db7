//! Builds the observable state of the pool.

use super::PracticePool;
use super::group::Group;
use super::host::Host;
use super::ids::{HostId, InstanceId};
use super::instance::Instance;
use super::meters::percent;
use crate::Snapshot;
use crate::setup::Replication;
use crate::snapshot::{GroupStatus, HostStatus, InstanceStatus, MigrationStatus, ServiceStatus, Totals};

impl PracticePool {
    /// Returns the state at the current time.
    pub fn snapshot(&self) -> Snapshot {
        let services = self.services.iter().map(|service| ServiceStatus {
            id: service.id,
            config: service.config.clone(),
            desired_members: service.desired_members,
        });
        Snapshot {
            now_s: self.now_s,
            hosts: self
                .hosts
                .iter()
                .map(|(id, host)| self.host_status(*id, host))
                .collect(),
            instances: self
                .instances
                .iter()
                .map(|(id, instance)| self.instance_status(*id, instance))
                .collect(),
            services: services.collect(),
            groups: self.groups.iter().map(|group| self.group_status(group)).collect(),
            automation: self.automation,
            totals: self.totals(),
        }
    }

    fn host_status(&self, id: HostId, host: &Host) -> HostStatus {
        HostStatus {
            id: id.uuid(),
            config: host.config.clone(),
            power: host.power,
            changed_at_s: host.changed_at_s,
            isolated: host.is_isolated,
            is_voter: self.is_voter(id),
            has_quorum: host.has_quorum(),
            draining: host.is_draining,
            disk_full: host.is_disk_full,
            memory_allocated_mib: self.allocated_memory_mib(id),
            disk_allocated_mib: self.allocated_disk_mib(id),
            used_threads: host.used_threads(),
            watts: host.watts(),
        }
    }

    fn instance_status(&self, id: InstanceId, instance: &Instance) -> InstanceStatus {
        InstanceStatus {
            id: id.uuid(),
            name: instance.name.clone(),
            template: instance.template.clone(),
            host: self.host_name(instance.host),
            service: instance
                .service_revision
                .and_then(|_| instance.template.group.clone()),
            state: instance.state,
            created_at_s: instance.created_at_s,
            changed_at_s: instance.changed_at_s,
            migration: instance.migration.map(|migration| MigrationStatus {
                host: self.host_name(migration.to),
                started_at_s: migration.started_at_s,
                ends_at_s: migration.ends_at_s,
            }),
            replication: instance.replica.map(|replica| Replication {
                host: self.host_name(replica.host),
                every_minutes: replica.every_minutes,
            }),
            replicated_at_s: instance.replicated_at_s(),
            demanded_threads: instance.demanded_threads(),
            used_threads: instance.used_threads,
            downtime_s: instance.downtime.elapsed_s(self.now_s),
            lost_writes_s: instance.lost_writes_s,
        }
    }

    fn group_status(&self, group: &Group) -> GroupStatus {
        GroupStatus {
            name: group.name.clone(),
            demanded_threads: group.demand.value(),
            served_threads: group.served_threads(),
            latency_ms: group.latency_ms,
            shortfall_s: group.shortfall.elapsed_s(self.now_s),
            dropped_percent: percent(group.dropped.hours(self.now_s), group.demand.hours(self.now_s)),
            instance_hours: group.powered_on.hours(self.now_s),
        }
    }

    fn totals(&self) -> Totals {
        let (meters, now_s) = (&self.meters, self.now_s);
        let downtimes = self
            .instances
            .values()
            .map(|instance| instance.downtime.elapsed_s(now_s));
        Totals {
            energy_kwh: meters.watts.hours(now_s) / 1_000.0,
            instance_hours: meters.powered_on.hours(now_s),
            cpu_utilization_percent: percent(
                meters.used_threads.hours(now_s),
                meters.available_threads.hours(now_s),
            ),
            cpu_steal_percent: percent(
                meters.stolen_threads.hours(now_s),
                meters.demanded_threads.hours(now_s),
            ),
            migrations: meters.migrations,
            failovers: meters.failovers,
            downtime_s: meters.deleted_downtime_s + downtimes.sum::<u32>(),
        }
    }
}
